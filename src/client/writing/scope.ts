import { AsyncLocalStorage } from 'node:async_hooks';
import { invalid, SeqError, show } from '../../base/errors.ts';
import { RolledBack } from '../errors.ts';
import type { WorkAttempt } from './work-attempt.ts';

/** The maximum number of reservations in a scope, including those of nested scopes. */
export const SCOPE_RESERVATIONS_MAX = 10_000;

/** One transaction of the application; see SeqClient.scope(). */
export interface Scope {
  /** True until the scope's function has ended. */
  readonly isOpen: boolean;
}

/** How a `save` or the function of a scope ended. After `failed`, its records may still be committed. */
export type WorkOutcome = 'succeeded' | 'failed' | 'rolledBack';

/** A `plain` scope is that of scope(). transaction() has one around `begin`, and one for each attempt of its work. */
export type ScopeKind = 'plain' | 'begin' | WorkAttempt;

/** A write whose `save` has ended, and whose reservations wait for scopes. */
interface HeldWrite<Write> {
  readonly write: Write;
  readonly scope: WriteScope<Write>;
  readonly saved: WorkOutcome;
}

/** Holds writes until this scope, and all that were open around it when it began, have ended. */
export class WriteScope<Write> implements Scope {
  /** Whether the scope is part of a transaction(), and so holds the writes of every client. */
  readonly isShared: boolean;
  readonly #kind: ScopeKind;
  /** This scope and those around it, innermost first. */
  readonly #chain: readonly WriteScope<Write>[];
  readonly #held: HeldWrite<Write>[] = [];
  #outcome: WorkOutcome | undefined;
  #reservationCount = 0;

  constructor(outer: WriteScope<Write> | undefined, kind: ScopeKind) {
    this.#kind = kind;
    this.#chain = outer === undefined ? [this] : [this, ...outer.#chain.filter((scope) => scope.isOpen)];
    this.isShared = this.#chain.some((scope) => scope.#kind !== 'plain');
  }

  /** The attempts that this scope is part of, innermost first. */
  get attempts(): WorkAttempt[] {
    return this.#chain.map((scope) => scope.#kind).filter((kind) => typeof kind === 'object');
  }

  get isOpen(): boolean {
    return this.#outcome === undefined;
  }

  /** Whether this scope or one around it is open. */
  get isInTransaction(): boolean {
    return this.#chain.some((scope) => scope.isOpen);
  }

  /** Whether this scope or one around it has ended with an error. */
  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  /** Adds to the count of reservations. Throws RESOURCE_EXHAUSTED, and adds nothing, above the limit. */
  count(addedCount: number): void {
    const open = this.#chain.filter((scope) => scope.isOpen);
    const total = addedCount + Math.max(0, ...open.map((scope) => scope.#reservationCount));
    if (total > SCOPE_RESERVATIONS_MAX)
      throw new SeqError(
        'RESOURCE_EXHAUSTED',
        `a scope must hold at most ${SCOPE_RESERVATIONS_MAX} reservations, got ${total}: use smaller transactions`,
      );
    for (const scope of open) scope.#reservationCount += addedCount;
  }

  /** Takes over a write whose `save` has ended. Returns false if the scope ended first. */
  tryHold(write: Write, saved: WorkOutcome): boolean {
    if (!this.isOpen) return false;
    this.#held.push({ write, scope: this, saved });
    return true;
  }

  /** Ends the scope, and returns the writes that wait for no other scope, by their final outcome. */
  end(outcome: WorkOutcome): Record<WorkOutcome, Write[]> {
    this.#outcome = outcome;
    const due: Record<WorkOutcome, Write[]> = { succeeded: [], failed: [], rolledBack: [] };
    const outer = this.#chain.find((scope) => scope.isOpen);
    for (const held of this.#held.splice(0)) {
      if (outer === undefined) due[held.scope.#outcomeOf(held.saved)].push(held.write);
      else outer.#held.push(held);
    }
    return due;
  }

  /** The innermost error decides, because an outer rollback says nothing about an inner commit that timed out. */
  get #failure(): WorkOutcome | undefined {
    return this.#chain.map((scope) => scope.#outcome).find((end) => end === 'failed' || end === 'rolledBack');
  }

  #outcomeOf(saved: WorkOutcome): WorkOutcome {
    // A save runs in its scope's transaction, so the rollback also covers a statement that failed.
    if (this.#outcome === 'rolledBack') return 'rolledBack';
    return saved === 'succeeded' ? (this.#failure ?? saved) : saved;
  }
}

/** What all clients of a process share. The first copy of this package that is loaded supplies it to the others. */
interface ProcessScopes<Write> {
  readonly WriteScope: typeof WriteScope<Write>;
  /** It is never disabled, because a transaction can outlive the client that began it. */
  readonly innermost: AsyncLocalStorage<WriteScope<Write>>;
}

/** Raise its number with any change to the public members of WriteScope, WorkAttempt or the held writes. */
const PROCESS_SCOPES = Symbol.for('seqsvr.scopes.1');

/** The innermost scope of each client. */
const byClient = new AsyncLocalStorage<ReadonlyMap<object, Scope>>();

/** The scopes of one client, and which of them the running code has inherited. */
export class Scopes<Write> {
  readonly #own = new WeakSet<Scope>();
  readonly #process = processScopes<Write>();

  /** The innermost scope of any client. */
  get innermost(): WriteScope<Write> | undefined {
    return this.#process.innermost.getStore();
  }

  get inherited(): WriteScope<Write> | undefined {
    const { innermost } = this;
    return innermost?.isShared ? innermost : (byClient.getStore()?.get(this) as WriteScope<Write> | undefined);
  }

  /** Returns the scope that the options select. Throws INVALID_ARGUMENT unless this client can join it. */
  select(choice: Scope | 'independent' | undefined): WriteScope<Write> | undefined {
    if (choice === undefined) return this.inherited;
    if (choice === 'independent') return undefined;
    const isShared = choice instanceof this.#process.WriteScope && choice.isShared;
    if (isShared || this.#own.has(choice)) return choice as WriteScope<Write>;
    throw invalid(`scope must come from scope() of the same client, got ${show(choice)}`);
  }

  open(outer: WriteScope<Write> | undefined, kind: ScopeKind): WriteScope<Write> {
    const scope = new this.#process.WriteScope(outer, kind);
    // Any client accepts a shared scope.
    if (!scope.isShared) this.#own.add(scope);
    return scope;
  }

  /** Calls `work` so that the writes inside it inherit the scope. */
  within<Result>(scope: WriteScope<Write>, work: () => Result | PromiseLike<Result>): Promise<Result> {
    // A query builder starts its work only when it is awaited, so that must happen inside too.
    const awaited = async (): Promise<Result> => await work();
    const outer = byClient.getStore();
    if (this.innermost === scope && outer?.get(this) === scope) return awaited();
    return this.#process.innermost.run(scope, () => byClient.run(new Map(outer).set(this, scope), awaited));
  }
}

export function outcomeOf(error: unknown): WorkOutcome {
  return RolledBack.is(error) ? 'rolledBack' : 'failed';
}

function processScopes<Write>(): ProcessScopes<Write> {
  const globals = globalThis as { [PROCESS_SCOPES]?: ProcessScopes<Write> };
  return (globals[PROCESS_SCOPES] ??= { WriteScope, innermost: new AsyncLocalStorage() });
}
