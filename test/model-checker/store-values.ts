import { rangeAt } from '../../src/alloc/counters/owned-sections.ts';
import { type AllocId, type Incarnation, NO_SEQ, toEpoch, toSectionId, toSeq } from '../../src/model/ids.ts';
import { type LeaseTerms, waitMsOf } from '../../src/model/lease.ts';
import { DEFAULT_POLICY } from '../../src/model/policy.ts';
import { NO_SETS } from '../../src/model/sets.ts';
import type { Handoff, WindowRange } from '../../src/model/window.ts';
import type { Caller, Command } from '../../src/store/state/command.ts';
import type { ApplyResult } from '../../src/store/state/result.ts';
import { apply } from '../../src/store/state/state-machine.ts';
import { type Alloc, type Section, StoreState } from '../../src/store/state/state.ts';
import { type Bounds, leaseTermsOf } from './bounds.ts';
import { Interner, Memo } from './interner.ts';
import type { Mutant } from './mutants.ts';
import { spoiltCommand, spoiltState } from './spoilt-store.ts';

/** Runs are numbered in the order in which they start, and AllocSvrs by their names. -1 stands for none. */
export const NOBODY = -1;

/** A section of the replicated state, in a form that JSON can represent exactly. */
export interface SectionValue {
  readonly owner: number;
  readonly epoch: number;
  readonly base: number;
  readonly maxSeq: number;
  /** The run that a planned move transfers the section to. */
  readonly next: number;
  readonly handoff: HandoffValue | null;
}

export interface HandoffValue {
  readonly epoch: number;
  readonly digest: string;
  /** The index of the AllocSvr (not of the run) that handed the counters off. */
  readonly from: number;
}

export interface AllocValue {
  readonly run: number;
  readonly state: Alloc['state'];
  readonly former: readonly number[];
  readonly dead: readonly number[];
}

/** The replicated state without its version. Only the order of versions matters, and the model's cells track that. */
export interface StoreValue {
  readonly sections: readonly SectionValue[];
  readonly allocs: readonly AllocValue[];
  readonly leaseMs: number;
  readonly waitMs: number;
  readonly isSettling: boolean;
}

/** The window of one section, as a routing table gives it to one run. */
export interface WindowValue {
  readonly epoch: number;
  readonly base: number;
  readonly maxSeq: number;
  /** The AllocSvr that a planned move transfers the section to, or -1 if no move is planned. */
  readonly next: number;
  readonly handoff: HandoffValue | null;
}

export interface Applied {
  readonly store: number;
  readonly result: ApplyResult;
  /** True if the command changed the routing version that clients see. */
  readonly isNewVersion: boolean;
}

const GENERATION = 1;
/** An arbitrary routing version. A current decision is based on it, and a stale one on the version before it. */
const VERSION = 10;

export function allocIdOf(name: number): AllocId {
  return `a${name}` as AllocId;
}

export function incarnationOf(run: number): Incarnation {
  return String(run).padStart(32, '0') as Incarnation;
}

export function runOf(incarnation: string | undefined): number {
  return incarnation === undefined ? NOBODY : Number(incarnation);
}

export function callerOf(run: number, name: number): Caller {
  return { allocId: allocIdOf(name), incarnation: incarnationOf(run) };
}

export function basedOn(isCurrent: boolean): { readonly generation: number; readonly value: number } {
  return { generation: GENERATION, value: isCurrent ? VERSION : VERSION - 1 };
}

/**
 * Holds every replicated state reached so far, and applies the REAL state machine to them. `apply` runs once per state
 * and command, on a StoreState rebuilt from the value.
 */
export class Stores {
  readonly values = new Interner<StoreValue | null>(null);
  readonly #bounds: Bounds;
  readonly #terms: LeaseTerms;
  readonly #applied = new Memo<Applied>();
  readonly #states = new Memo<StoreState>();
  readonly #windows = new Memo<readonly (WindowValue | null)[]>();
  readonly #mutant: Mutant | undefined;

  constructor(bounds: Bounds, mutant?: Mutant) {
    this.#bounds = bounds;
    this.#mutant = mutant;
    this.#terms = leaseTermsOf(bounds);
  }

  /** Returns the initial state, in which all AllocSvrs have registered and the first one owns every section. */
  first(): number {
    const { allocs, sections, raiseBy } = this.#bounds;
    const owned: SectionValue = { owner: 0, epoch: 1, base: 0, maxSeq: raiseBy, next: NOBODY, handoff: null };
    return this.values.numberOf({
      sections: Array.from({ length: sections }, () => owned),
      allocs: Array.from({ length: allocs }, (_, name) => ({
        run: name,
        state: 'joined' as const,
        former: [],
        dead: [],
      })),
      leaseMs: this.#terms.leaseMs,
      waitMs: waitMsOf(this.#terms),
      isSettling: false,
    });
  }

  valueOf(store: number): StoreValue {
    const value = this.values.valueOf(store);
    if (value === null) throw new RangeError('0 is no replicated state');
    return value;
  }

  apply(store: number, command: Command, entryTerm: number): Applied {
    const key =
      `${store} ${entryTerm} ` +
      JSON.stringify(command, (_, value: unknown) => (typeof value === 'bigint' ? Number(value) : value));
    return this.#applied.get(key, () => {
      const before = this.valueOf(store);
      const state = this.make(before);
      const result = apply(state, spoiltCommand(this.#mutant, { command, state, entryTerm }), entryTerm);
      return {
        store: this.values.numberOf(spoiltState(this.#mutant, { command, before, after: this.#read(state) })),
        result,
        isNewVersion: state.version.value !== VERSION,
      };
    });
  }

  /** Returns a cached StoreState. It is shared, so callers must not modify it. */
  stateOf(store: number): StoreState {
    return this.#states.get(store, () => this.make(this.valueOf(store)));
  }

  /** Returns the run's window for each section, as a routing table built from this state would give it. */
  windowsOf(store: number, run: number, name: number): readonly (WindowValue | null)[] {
    return this.#windows.get(store * 64 + run, () => {
      const windows = this.stateOf(store).windowsOf(callerOf(run, name));
      return Array.from({ length: this.#bounds.sections }, (_, section) => {
        const found = rangeAt(windows, toSectionId(section));
        return found === undefined ? null : windowValueOf(found);
      });
    });
  }

  /** Builds a new StoreState, which the caller may modify. */
  make({ sections, allocs, leaseMs, waitMs, isSettling }: StoreValue): StoreState {
    const state = new StoreState();
    const { uids, raiseBy } = this.#bounds;
    state.setCluster({
      clusterId: 'model',
      geometry: { firstUid: 0n, lastUid: BigInt(sections.length * uids - 1), uidsPerSection: uids },
      lease: { ...this.#terms, leaseMs },
      leaseNumber: isSettling ? 1 : 0,
      waitMs,
      // The arbiter normally stops takeovers when too many AllocSvrs are silent. The model disables that limit, because
      // it could not otherwise check that those takeovers are safe.
      policy: { ...DEFAULT_POLICY, silentShareMaxPercent: 100 },
      sets: NO_SETS,
      auditCount: 0,
      raiseBy: BigInt(raiseBy),
      version: { generation: GENERATION, value: VERSION },
    });
    for (const [name, { run, state: standing, former, dead }] of allocs.entries()) {
      state.setAlloc({
        id: allocIdOf(name),
        incarnation: incarnationOf(run),
        address: `${allocIdOf(name)}:1`,
        zone: '',
        state: standing,
        former: former.map(incarnationOf),
        dead: dead.map(incarnationOf),
      });
    }
    const nameOf = (run: number): number =>
      allocs.findIndex(({ run: newest, former }) => newest === run || former.includes(run));
    const caller = (run: number): Caller | undefined => (run === NOBODY ? undefined : callerOf(run, nameOf(run)));
    for (const [section, { owner, epoch, base, maxSeq, next, handoff }] of sections.entries()) {
      state.setSection(section, {
        owner: caller(owner),
        epoch: toEpoch(epoch),
        base: toSeq(BigInt(base)),
        maxSeq: toSeq(BigInt(maxSeq)),
        next: caller(next),
        handoff: handoff === null ? undefined : handoffOf(handoff),
        isPinned: false,
      });
    }
    return state;
  }

  #read(state: StoreState): StoreValue {
    const { cluster } = state;
    if (cluster === undefined) throw new RangeError('the cluster is initialised');
    return {
      sections: state.sections.map(sectionValueOf),
      allocs: state.allocs.map(({ incarnation, state: standing, former, dead }) => ({
        run: runOf(incarnation),
        state: standing,
        former: former.map(runOf),
        dead: dead.map(runOf),
      })),
      leaseMs: cluster.lease.leaseMs,
      waitMs: cluster.waitMs,
      isSettling: cluster.waitMs > waitMsOf(cluster.lease),
    };
  }
}

export function handoffOf({ epoch, digest, from }: HandoffValue): Handoff {
  return { epoch: toEpoch(epoch), digest, from: allocIdOf(from) };
}

export function windowRunOf(window: WindowValue): WindowRange {
  const { epoch, base, maxSeq, next, handoff } = window;
  return {
    firstSection: toSectionId(0),
    sectionCount: 1,
    epoch: toEpoch(epoch),
    base: base === 0 ? NO_SEQ : toSeq(BigInt(base)),
    maxSeq: toSeq(BigInt(maxSeq)),
    leaving: next !== NOBODY,
    ...(next === NOBODY ? {} : { next: allocIdOf(next) }),
    ...(handoff === null ? {} : { handoff: handoffOf(handoff) }),
  };
}

function windowValueOf({ epoch, base, maxSeq, next, handoff }: WindowRange): WindowValue {
  return {
    epoch,
    base: Number(base),
    maxSeq: Number(maxSeq),
    next: nameOf(next),
    handoff:
      handoff === undefined ? null : { epoch: handoff.epoch, digest: handoff.digest, from: nameOf(handoff.from) },
  };
}

function sectionValueOf({ owner, epoch, base, maxSeq, next, handoff }: Section): SectionValue {
  return {
    owner: runOf(owner?.incarnation),
    epoch,
    base: Number(base),
    maxSeq: Number(maxSeq),
    next: runOf(next?.incarnation),
    handoff:
      handoff === undefined ? null : { epoch: handoff.epoch, digest: handoff.digest, from: nameOf(handoff.from) },
  };
}

function nameOf(id: AllocId | undefined): number {
  return id === undefined ? NOBODY : Number(id.slice(1));
}
