import type { SealedCounters } from '../../../../src/alloc/counters/counters.ts';
import type { AllocEvent } from '../../../../src/alloc/events.ts';
import type { SavedCounters } from '../../../../src/alloc/handoff/handoff.ts';
import type { PullCounters, PullSection } from '../../../../src/alloc/handoff/receiver.ts';
import type { CounterChunk } from '../../../../src/alloc/handoff/sender.ts';
import { AllocNode } from '../../../../src/alloc/node.ts';
import type { StorePort } from '../../../../src/alloc/registration.ts';
import type { WaitContext } from '../../../../src/alloc/types.ts';
import { sleep } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { NEWEST_LEVEL } from '../../../../src/model/cluster-level.ts';
import type { Geometry } from '../../../../src/model/geometry.ts';
import { type AllocId, type Incarnation, type SectionId, type Slot, toSectionId } from '../../../../src/model/ids.ts';
import type { Current } from '../../../../src/model/operation.ts';
import type { Assignment, Caller, ReleasedRun, WatchHandlers } from '../../../../src/store/client/client.ts';
import type { Command } from '../../../../src/store/state/command.ts';
import type { ApplyResult } from '../../../../src/store/state/result.ts';
import { refusalError } from '../../../../src/store/state/result.ts';
import { apply } from '../../../../src/store/state/state-machine.ts';
import { type Section, StoreState } from '../../../../src/store/state/state.ts';
import { expectIdle, standing } from '../../../harness/idle.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const TERM = 1;
const CLUSTER_ID = 'c'.repeat(32);
const MOTIVE = { reason: 'test', atMs: 0 };
const LOST = new SeqError('TIMEOUT', 'no answer');
export const GEOMETRY: Geometry = { firstUid: 0n, lastUid: 11_999n, uidsPerSection: 3000 };

export type StoreKind = 'register' | 'renew' | 'raise' | 'release' | 'drain' | 'load';

/** What a test may do to a pull. */
export interface PullFaults {
  /** Nobody answers at the address. */
  isDown: boolean;
  /** The stream breaks off before its message of this number, counted from 0. */
  breakAt: number;
  /** Changes what travels. */
  tamper: ((chunk: CounterChunk) => CounterChunk) | undefined;
  /** The stream breaks off with the first trailer: it was sealed, and that is not known. */
  isBrokenAtSeal: boolean;
  /** Each message takes this long, in ms. */
  delayMs: number;
}

const NO_FAULTS: PullFaults = {
  isDown: false,
  breakAt: Number.POSITIVE_INFINITY,
  tamper: undefined,
  isBrokenAtSeal: false,
  delayMs: 0,
};

/** One AllocSvr, across its incarnations. */
export interface TestAlloc {
  readonly id: AllocId;
  node: AllocNode;
  incarnation: Incarnation;
  isUp: boolean;
  /** Its disk; undefined: it has none. */
  file: { readonly sealed: readonly SealedCounters[]; readonly clusterId: string } | undefined;
  readonly events: AllocEvent[];
  readonly fatal: SeqError[];
}

/**
 * Real AllocNodes on a store that is the real state machine, and an in-memory port between them. Whatever goes wrong is
 * the test's doing; time moves when it says so.
 */
export class HandoffFixture {
  readonly clock = new VirtualClock();
  readonly random: SeededRandom;
  readonly state = new StoreState();
  readonly allocs = new Map<string, TestAlloc>();
  /** Releases that were carried out, and those that were asked for. */
  readonly releases: ReleasedRun[][] = [];
  readonly asked: ReleasedRun[][] = [];
  readonly pulls: { readonly address: string; readonly wanted: readonly PullSection[] }[] = [];
  /** Fails the next requests of a kind, before they are carried out. */
  readonly failures = new Map<StoreKind, SeqError>();
  /** Kinds that are carried out while their replies are lost. */
  readonly lost = new Set<StoreKind>();
  readonly faults: PullFaults = { ...NO_FAULTS };
  /** AllocSvrs that the store and they themselves cannot reach each other. */
  readonly cutOff = new Set<string>();
  /** When the store last answered a renewal of an incarnation. */
  readonly heardAtMs = new Map<Incarnation, number>();
  /** Tables are pushed at once, unless a test takes them in by hand. */
  isPushing = true;
  successorCount: number | undefined;
  /** How long saving counters takes, in ms. */
  saveMs = 0;
  saveError: Error | undefined;
  readonly #watchers = new Map<Incarnation, WatchHandlers>();
  #incarnations: Record<string, number> = {};

  constructor(seed = 1, { geometry = GEOMETRY } = {}) {
    this.random = new SeededRandom(seed);
    const lease = { leaseMs: 3000, driftPpm: 10_000, marginMs: 100 };
    this.apply({
      type: 'init',
      clusterId: CLUSTER_ID,
      generation: 1000,
      geometry,
      lease,
      raiseBy: 100n,
      members: [],
      level: NEWEST_LEVEL,
    });
  }

  apply(command: Command): ApplyResult {
    const before = this.state.version.value;
    const result = apply(this.state, command, TERM);
    if (this.isPushing && this.state.version.value !== before) this.push();
    return result;
  }

  /** What the newest table means, for everybody who watches. */
  push(): void {
    for (const alloc of this.allocs.values()) {
      if (alloc.isUp && !this.cutOff.has(alloc.id))
        this.#watchers.get(alloc.incarnation)?.onAssignment(this.assignmentOf(alloc));
    }
  }

  /** A new incarnation of an AllocSvr; resolves when it serves. */
  async start(id: string, options: { file?: boolean } = {}): Promise<TestAlloc> {
    const number = (this.#incarnations[id] ?? 0) + 1;
    this.#incarnations[id] = number;
    const former = this.allocs.get(id);
    const incarnation =
      `${Buffer.from(id).toString('hex')}${'0'.repeat(32)}`.slice(0, 28) + String(number).padStart(4, '0');
    const alloc: TestAlloc = former ?? {
      id: id as AllocId,
      node: undefined as unknown as AllocNode,
      incarnation: '' as Incarnation,
      isUp: false,
      file: undefined,
      events: [],
      fatal: [],
    };
    this.allocs.set(id, alloc);
    const node = new AllocNode({
      id: alloc.id,
      zone: '',
      renewEveryMs: 500,
      store: this.#storeFor(alloc.id, incarnation as Incarnation),
      clock: this.clock,
      random: { below: (below) => this.random.below(below), id128: () => incarnation },
      observe: (event) => alloc.events.push(event),
      onFatal: (error) => {
        alloc.fatal.push(error);
        if (alloc.node === node) alloc.isUp = false;
      },
      pull: this.#pull(alloc.id),
      ...(options.file === true && { saved: this.#disk(alloc) }),
    });
    Object.assign(alloc, { node, incarnation, isUp: true });
    const started = node.start({ address: `${id}:1` });
    await this.clock.elapse(1);
    await started;
    return alloc;
  }

  /** Ends a test: heals all faults, takes a number from each served section, expects all counts at zero, and stops. */
  async expectRecoveryAndStop(): Promise<void> {
    this.failures.clear();
    this.lost.clear();
    this.cutOff.clear();
    Object.assign(this.faults, NO_FAULTS);
    this.isPushing = true;
    await this.clock.elapse(3_000);
    const allocs = [...this.allocs.values()];
    const goodCalls = async (): Promise<void> => {
      for (const [section, { owner }] of this.state.sections.entries()) {
        const alloc = allocs.find(
          ({ isUp, incarnation, node }) => isUp && !node.guard.isDraining && incarnation === owner?.incarnation,
        );
        if (alloc !== undefined) await alloc.node.serve(request(section, 0, 1), this.context());
      }
    };
    await expectIdle(goodCalls, ...allocs.map(({ node }) => node), standing(this.clock));
    for (const { node } of allocs) node.stop();
  }

  /** As kill -9. */
  crash(alloc: TestAlloc): void {
    alloc.isUp = false;
    this.#watchers.delete(alloc.incarnation);
    alloc.node.stop();
  }

  assign(alloc: Caller, ...sections: number[]): ApplyResult {
    return this.apply({
      type: 'assign',
      arbiterTerm: TERM,
      basedOn: this.state.version,
      runs: this.#runs(alloc, sections),
      ...MOTIVE,
    });
  }

  planMove(alloc: Caller, ...sections: number[]): ApplyResult {
    return this.apply({
      type: 'planMove',
      arbiterTerm: TERM,
      basedOn: this.state.version,
      runs: this.#runs(alloc, sections),
      ...MOTIVE,
    });
  }

  caller(alloc: TestAlloc): Caller {
    return { allocId: alloc.id, incarnation: alloc.incarnation };
  }

  section(section: number): Section {
    return this.state.sections[section]!;
  }

  /** Numbers at once, or the error code, or 'waits'. */
  next(alloc: TestAlloc, section: number, { slot = 0, count = 1 } = {}): bigint | string {
    const taken = caught(() => alloc.node.serve(request(section, slot, count), this.context()));
    if (!(taken instanceof Promise)) return typeof taken === 'string' ? taken : taken.first;
    taken.catch(() => undefined);
    return 'waits';
  }

  /** The first number of a call that may wait, or the error code. */
  async later(alloc: TestAlloc, section: number, { slot = 0, count = 1 } = {}): Promise<bigint | string> {
    const taken = await caught(() => alloc.node.serve(request(section, slot, count), this.context()));
    return typeof taken === 'string' ? taken : taken.first;
  }

  current(alloc: TestAlloc, section: number, slot = 0) {
    const untagged = ({ seq, exact, epoch }: Current) => ({ seq, exact, epoch });
    return caught(() => {
      const answer = alloc.node.serve({ ...request(section, slot, 1), type: 'current' }, this.context());
      return answer instanceof Promise ? answer.then(untagged) : untagged(answer);
    });
  }

  context(waitMs = 2000): WaitContext {
    return { deadlineMs: this.clock.nowMs() + waitMs, isCancelled: () => false };
  }

  assignmentOf({ id, incarnation }: { readonly id: AllocId; readonly incarnation: Incarnation }): Assignment {
    const caller = { allocId: id, incarnation };
    const { sets } = this.state.cluster!;
    return {
      table: this.state.table()!,
      windows: this.state.windowsOf(caller),
      incoming: this.state.incomingOf(caller),
      sets,
    };
  }

  #runs({ allocId, incarnation }: Caller, sections: readonly number[]) {
    return sections.map((section) => ({ firstSection: toSectionId(section), sectionCount: 1, allocId, incarnation }));
  }

  #storeFor(allocId: AllocId, incarnation: Incarnation): StorePort {
    const caller = { allocId, incarnation };
    const run = async <Reply>(kind: StoreKind, act: () => Reply): Promise<Reply> => {
      const failure = this.failures.get(kind) ?? (this.cutOff.has(allocId) ? LOST : undefined);
      if (failure !== undefined) throw failure;
      const reply = act();
      if (this.lost.has(kind)) throw LOST;
      return reply;
    };
    const done = (result: ApplyResult): ApplyResult => {
      if (result.type === 'refused') throw refusalError(result);
      return result;
    };
    const current = (): void => {
      if (!this.state.isCurrent(caller))
        throw new SeqError('NOT_OWNER', `incarnation ${incarnation} of ${allocId} is a former one`, {
          superseded: true,
        });
    };
    const { lease, raiseBy, geometry } = this.state.cluster!;
    return {
      register: ({ address, zone }) =>
        run('register', () => {
          done(this.apply({ type: 'register', ...caller, address, zone }));
          return { clusterId: CLUSTER_ID, geometry, raiseBy, lease };
        }),
      renewOnce: ({ routingVersion }) =>
        run('renew', () => {
          current();
          this.heardAtMs.set(incarnation, this.clock.nowMs());
          const isNew = routingVersion === undefined || routingVersion.value < this.state.version.value;
          return { lease, assignment: isNew ? this.assignmentOf({ id: allocId, incarnation }) : undefined };
        }),
      raise: ({ raises }) =>
        run('raise', () => {
          const result = done(this.apply({ type: 'raise', ...caller, raises }));
          if (result.type !== 'raises') throw new Error('a raise is answered with raises');
          return result.outcomes.map((outcome) =>
            outcome.type === 'raised' ? outcome : { type: 'refused' as const, error: refusalError(outcome) },
          );
        }),
      release: ({ generation, releases }) => {
        this.asked.push([...releases]);
        return run('release', () => {
          this.releases.push([...releases]);
          const result = done(this.apply({ type: 'release', ...caller, generation, releases }));
          if (result.type !== 'released') throw new Error('a release is answered with counts');
          return { releasedCount: result.releasedCount, refusedCount: result.refusedCount };
        });
      },
      drain: () =>
        run('drain', () => {
          done(this.apply({ type: 'drain', ...caller, ...MOTIVE }));
          const joined = this.state.allocs.filter(({ state }) => state === 'joined').length;
          return {
            assignment: this.assignmentOf({ id: allocId, incarnation }),
            successorCount: this.successorCount ?? joined,
          };
        }),
      load: () =>
        run('load', () => {
          current();
          return this.assignmentOf({ id: allocId, incarnation });
        }),
      confirm: ({ sections }) =>
        run('load', () => {
          current();
          return sections.map(({ section, epoch }) => {
            const known = this.state.sections[section]!;
            return known.owner?.incarnation === incarnation && known.epoch === epoch;
          });
        }),
      watch: (_ask, handlers) => {
        this.#watchers.set(incarnation, handlers);
        return () => {
          this.#watchers.delete(incarnation);
        };
      },
    };
  }

  /** Streams of counters from one AllocSvr to another, with the faults that a test wants. */
  #pull(by: AllocId): PullCounters {
    return async (address, wanted, handlers, signal) => {
      this.pulls.push({ address, wanted });
      const broken = (): SeqError => new SeqError('UNAVAILABLE', `${address} broke off`);
      const from = this.allocs.get(address.split(':')[0]!);
      if (from?.isUp !== true || this.faults.isDown) throw broken();
      const { incarnation } = from;
      let number = 0;
      let isBroken = false;
      // Whoever reads is gone when the signal says so, and never hears of what the owner does after that.
      await new Promise<void>((resolve, reject) => {
        const fail = (error: unknown): void => {
          isBroken = true;
          reject(error);
        };
        signal.addEventListener('abort', () => fail(broken()), { once: true });
        const write = async (sent: CounterChunk): Promise<void> => {
          if (this.faults.delayMs > 0) await new Promise<void>((wake) => this.clock.after(this.faults.delayMs, wake));
          if (!from.isUp || from.incarnation !== incarnation || number++ >= this.faults.breakAt || this.faults.isDown)
            fail(broken());
          if (this.faults.isBrokenAtSeal && sent.sealed.length > 0) fail(broken());
          if (isBroken) return;
          const chunk = this.faults.tamper?.(sent) ?? sent;
          try {
            handlers.onPages(chunk.pages);
            handlers.onSealed(
              chunk.sealed.map(({ section, epoch, defaultSeq, trueMax, digest, holds }) => ({
                section,
                epoch,
                defaultSeq,
                trueMax,
                digest,
                holds,
              })),
            );
          } catch (error) {
            fail(error);
          }
        };
        from.node.sender
          .pull({ allocId: by, sections: wanted }, { write, isCancelled: () => isBroken })
          .then(resolve, fail);
      });
    };
  }

  #disk(alloc: TestAlloc): SavedCounters {
    return {
      save: async (sealed, clusterId) => {
        if (this.saveMs > 0) await sleep(this.clock, this.saveMs);
        if (this.saveError !== undefined) throw this.saveError;
        alloc.file = { sealed, clusterId };
        return 1;
      },
      load: async ({ clusterId }) => {
        if (alloc.file === undefined) return [];
        return alloc.file.clusterId === clusterId
          ? alloc.file.sealed
          : { refused: `it is of cluster ${alloc.file.clusterId}` };
      },
      remove: async () => {
        alloc.file = undefined;
        return undefined;
      },
    };
  }
}

function request(section: number, slot: number, count: number) {
  return { type: 'next', counter: { section: section as SectionId, slot: slot as Slot }, count, floor: 0n } as const;
}

/** The outcome, or the code of a SeqError. */
function caught<Outcome>(act: () => Outcome | Promise<Outcome>): Outcome | string | Promise<Outcome | string> {
  const codeOf = (error: unknown): string => {
    if (SeqError.is(error)) return error.code;
    throw error;
  };
  try {
    const outcome = act();
    return outcome instanceof Promise ? outcome.catch(codeOf) : outcome;
  } catch (error) {
    return codeOf(error);
  }
}
