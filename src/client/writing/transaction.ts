import { sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { backoffMs } from '../../base/random.ts';
import type { ClientCore } from '../core.ts';
import type { Counter } from '../counter.ts';
import { causeOf, closedError, Expired, RolledBack } from '../errors.ts';
import { isConflict } from './conflict.ts';
import { LateCommit } from './late-commit.ts';
import {
  checkFunction,
  parseScopeOptions,
  parseTransactionOptions,
  type ScopeOptions,
  type TransactionOptions,
} from '../options.ts';
import { beginOf, type Mysql2Pool, type PgPool } from './pools.ts';
import { outcomeOf, type Scope, type WorkOutcome, type WriteScope } from './scope.ts';
import { WorkAttempt, type Failure } from './work-attempt.ts';
import type { ScopedWrite } from './writer.ts';

/** How often repeatable work runs at most. */
const RUNS_MAX = 5;
const REPEAT_BACKOFF = { baseMs: 20, maxMs: 200 };

/** The statements of a transaction. `tx` is what the database library passes to its own callback. */
export type Work<Tx, Result> = (tx: Tx) => Result | PromiseLike<Result>;

/**
 * Runs a transaction of the database library. It must commit only after `run` has resolved. If `run` rejects, it must
 * roll back, and then reject with the same error or call `run` again.
 */
export type Begin<Tx, Result = unknown> = (run: (tx: Tx) => Promise<Result>) => PromiseLike<unknown>;

type ClientScope = WriteScope<ScopedWrite<Counter>>;

/** One call of `run`. Its scope stays open until `begin` shows what became of it. */
interface Run<Result> {
  readonly attempt: WorkAttempt;
  readonly scope: ClientScope;
  success?: { readonly result: Result };
  failure?: Failure;
}

/** Does SeqClient.scope(). */
export async function runScope<Result>(
  core: ClientCore,
  work: Work<Scope, Result>,
  options: ScopeOptions,
): Promise<Result> {
  checkFunction(work, 'the argument of scope');
  const { scopes } = core.writer;
  const scope = open(core, scopes.select(parseScopeOptions(options)), 'plain');
  return runIn(core, scope, () => work(scope));
}

/** Does SeqClient.transaction(). */
export async function runTransaction<Tx, Result>(
  core: ClientCore,
  { begin, work }: { begin: Begin<Tx, Result> | PgPool<Tx> | Mysql2Pool<Tx>; work: Work<Tx, Result> },
  options: TransactionOptions,
): Promise<Result> {
  checkFunction(work, 'work');
  const isPool = typeof begin !== 'function';
  const start = isPool ? beginOf(begin) : begin;
  const { choice = isPool ? 'independent' : undefined, isRepeatable, hasMark } = parseTransactionOptions(options);
  const { scopes } = core.writer;
  const { clock, random } = core.config;
  const outer = choice === undefined ? scopes.innermost : scopes.select(choice);
  const runsMax = isRepeatable && !outer?.isInTransaction ? RUNS_MAX : 1;
  for (let attempt = 0; ; attempt++) {
    const transaction = new Transaction(core, work);
    try {
      return await transaction.run(start, outer);
    } catch (error) {
      if (hasMark && LateCommit.is(error)) return error.result as Result;
      const mayPass = transaction.isRolledBack && (Expired.is(error) || isConflict(error));
      if (!mayPass || attempt + 1 === runsMax) throw error;
    }
    await sleep(clock, Math.ceil(backoffMs(random, { attempt, ...REPEAT_BACKOFF })));
  }
}

/** One call of `begin`. */
class Transaction<Tx, Result> {
  /** Whether it certainly did not commit. */
  isRolledBack = false;
  readonly #core: ClientCore;
  readonly #work: Work<Tx, Result>;
  #last: Run<Result> | undefined;
  #hasEnded = false;

  constructor(core: ClientCore, work: Work<Tx, Result>) {
    this.#core = core;
    this.#work = work;
  }

  run(begin: Begin<Tx, Result>, outer: ClientScope | undefined): Promise<Result> {
    const scope = open(this.#core, outer, 'begin');
    return runIn(this.#core, scope, () => this.#begin(begin, scope));
  }

  /** Rejects with a RolledBack only if the transaction certainly did not commit. */
  async #begin(begin: Begin<Tx, Result>, scope: ClientScope): Promise<Result> {
    try {
      await begin((tx) => {
        const running = this.#attempt(tx, scope);
        // If `begin` drops this promise, the caller gets the error below, and the process must live on.
        running.catch(() => undefined);
        return running;
      });
    } catch (error) {
      this.isRolledBack = provesRollback(error, this.#last?.failure);
      this.#endLast(this.isRolledBack ? 'rolledBack' : 'failed');
      throw this.isRolledBack ? new RolledBack(reportOf(error)) : reportOf(error);
    } finally {
      this.#hasEnded = true;
    }
    const { success, failure } = this.#last ?? {};
    this.#endLast(success === undefined ? 'failed' : 'succeeded');
    if (success !== undefined) return success.result;
    throw failure === undefined ? unawaitedRunError() : reportOf(failure.error);
  }

  async #attempt(tx: Tx, outer: ClientScope): Promise<Result> {
    // A synchronous driver has ended within these two microtasks. None of the work may run outside its transaction.
    await Promise.resolve().then();
    if (this.#hasEnded) throw unawaitedRunError();
    // If work that succeeded runs again, its COMMIT has failed, and may still take effect.
    this.#endLast(this.#last?.failure === undefined ? 'failed' : 'rolledBack');
    const { scopes } = this.#core.writer;
    const attempt = new WorkAttempt(this.#core.config.clock);
    const run: Run<Result> = { attempt, scope: scopes.open(outer, attempt) };
    this.#last = run;
    try {
      const result = await scopes.within(run.scope, () => withItemsAwaited(this.#work(tx)));
      await attempt.awaitWrites();
      if (canFlush(tx)) {
        await scopes.within(run.scope, () => tx.flush());
        await attempt.awaitWrites();
      }
      if (attempt.isStopped) throw unawaitedRunError();
      run.success = { result };
      return result;
    } catch (error) {
      attempt.stop();
      await attempt.awaitSaves();
      run.failure = { error };
      throw error;
    }
  }

  /** The scope around `begin` is still open, and takes the writes over. */
  #endLast(outcome: WorkOutcome): void {
    if (outcome !== 'succeeded') this.#last?.attempt.stop();
    this.#last?.scope.end(outcome);
  }
}

function open(core: ClientCore, outer: ClientScope | undefined, kind: 'plain' | 'begin'): ClientScope {
  if (core.isClosed && !outer?.isInTransaction) throw closedError();
  return core.writer.scopes.open(outer, kind);
}

async function runIn<Result>({ writer }: ClientCore, scope: ClientScope, work: Work<void, Result>): Promise<Result> {
  let result: Result;
  try {
    result = await writer.scopes.within(scope, work);
  } catch (error) {
    await finish(scope.end(outcomeOf(error)));
    throw causeOf(error);
  }
  const due = scope.end('succeeded');
  if (scope.hasFailed && due.failed.length + due.rolledBack.length > 0)
    writer.warnOfUnsettled('a scope outlived a scope around it that failed');
  const late = await finish(due);
  if (late.length > 0) throw new LateCommit({ result, late });
  return result;
}

/** Has each client end its own writes, and returns the late records. */
async function finish(due: Record<WorkOutcome, ScopedWrite<Counter>[]>): Promise<LateCommit['late']> {
  const writers = new Set(due.succeeded.concat(due.failed, due.rolledBack).map(({ writer }) => writer));
  if (writers.size <= 1) return writers.values().next().value?.finish(due) ?? [];
  const ends = [...writers].map((writer) => {
    const own = (outcome: WorkOutcome): ScopedWrite<Counter>[] => due[outcome].filter((it) => it.writer === writer);
    return writer.finish({ succeeded: own('succeeded'), failed: own('failed'), rolledBack: own('rolledBack') });
  });
  return (await Promise.all(ends)).flat();
}

/** An error that only wraps that of the work proves nothing, because it may report a failed ROLLBACK. */
function provesRollback(error: unknown, ofWork: Failure | undefined): boolean {
  return RolledBack.is(error) || (ofWork !== undefined && error === ofWork.error) || isConflict(error, ofWork?.error);
}

/** The LateCommit of an independent transaction inside the work would claim that this one has committed. */
function reportOf(error: unknown): unknown {
  const cause = causeOf(error);
  if (!LateCommit.is(cause)) return cause;
  return new SeqError('ABORTED', 'the transaction failed, because another one inside it committed late', { cause });
}

/** postgres.js runs the queries of an array that its callback returns, but it sees only the promise of `run`. */
function withItemsAwaited<Result>(result: Result | PromiseLike<Result>): Result | PromiseLike<Result> {
  return Array.isArray(result) ? Promise.all(result).then(() => result) : result;
}

function canFlush(tx: unknown): tx is { flush(): unknown } {
  return typeof (tx as { flush?: unknown } | undefined)?.flush === 'function';
}

function unawaitedRunError(): SeqError {
  const rule = 'begin must call run, and end only after it, as in (run) => db.transaction(run)';
  const advice = 'To roll back, throw from the work. With a synchronous driver, run its transaction inside write()';
  return new SeqError('INVALID_ARGUMENT', `${rule}. ${advice}`, { definite: false });
}
