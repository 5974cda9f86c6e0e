import { type CounterPages, SectionCounters } from '../../src/alloc/counters/counters.ts';
import { HASH_BYTES, KEY_PAGES } from '../../src/alloc/counters/page.ts';
import { LONG_AGO, Timeline } from '../../src/alloc/readers/timeline.ts';
import { InvariantError } from '../../src/base/assert.ts';
import { ceilingOf, CEILINGS_LEVEL, type OwnCeiling } from '../../src/model/ceilings.ts';
import { type Seq, type Slot, toEpoch, toSectionId } from '../../src/model/ids.ts';
import { DEFAULT_LEASE_TERMS } from '../../src/model/lease.ts';
import type { WindowRange } from '../../src/model/window.ts';
import { windowFromWire } from '../../src/rpc/codec/model.ts';
import { assignmentOf } from '../../src/store/api/store-service.ts';
import { recoverState } from '../../src/store/snapshot/restart-state.ts';
import type { Command } from '../../src/store/state/command.ts';
import { UNTOUCHED } from '../../src/store/state/section-table.ts';
import { apply } from '../../src/store/state/state-machine.ts';
import { type Section, StoreState } from '../../src/store/state/state.ts';
import { encodedPage } from '../harness/encoded-page.ts';
import { callerOf } from './store-values.ts';
import { Violation } from './world.ts';

export interface CeilingBounds {
  /** The slots in use. The section has room for one own ceiling fewer, so that folds occur. */
  readonly slots: number;
  readonly epochs: number;
  /** The highest ceiling that a raise may request. */
  readonly seqMax: number;
  /** Whether a snapshot is taken and later restored. */
  readonly restores: boolean;
}

export const CEILING_SCOPES = {
  folds: { slots: 2, epochs: 3, seqMax: 4, restores: false },
  'two ceilings': { slots: 3, epochs: 2, seqMax: 3, restores: false },
  restores: { slots: 2, epochs: 2, seqMax: 3, restores: true },
} satisfies Readonly<Record<string, CeilingBounds>>;

export const CEILING_MUTANTS = {
  'release-undoes-fold': 'a release lowers maxSeq to trueMax after a fold',
  'fold-drops-ceiling': 'a fold does not lift maxSeq',
  'open-at-base': 'a takeover starts a key with an own ceiling at base',
  'ceiling-before-commit': 'the owner uses an own ceiling before it is committed',
  'bump-shared-only': 'a restore bumps only the shared ceiling',
  'unused-by-base': 'readers skip the wait for a section whose base is 0',
} as const;

export type CeilingMutant = keyof typeof CEILING_MUTANTS;

/**
 * Returns the smallest bounds that expose the mutant. A release leaves a base of 0 only in a section that is not full.
 */
export function ceilingBoundsOf(mutant: CeilingMutant): CeilingBounds {
  if (mutant === 'bump-shared-only') return CEILING_SCOPES.restores;
  return { slots: mutant === 'unused-by-base' ? 3 : 2, epochs: 2, seqMax: 2, restores: false };
}

/** The committed section. `own` has each slot's own ceiling, or 0. */
interface Stored {
  readonly isOwned: boolean;
  readonly epoch: number;
  readonly base: number;
  readonly maxSeq: number;
  readonly own: readonly number[];
}

interface Counters {
  readonly defaultSeq: number;
  readonly cur: readonly number[];
}

/** What the owner of the current epoch knows. */
interface Owner extends Counters {
  readonly sharedMax: number;
  readonly maxSeq: number;
  readonly own: readonly number[];
}

/** A request that may be committed late or repeatedly. Slot -1 is the shared ceiling. */
interface Raise {
  readonly epoch: number;
  readonly slot: number;
  readonly to: number;
  /** The maxSeq in the reply that is in flight, or 0 if there is no reply. */
  readonly reply: number;
}

interface State {
  readonly stored: Stored;
  /** `null` until the current epoch is opened. */
  readonly owner: Owner | null;
  readonly raise: Raise | null;
  /** The counters that the previous epoch handed off. */
  readonly handoff: Counters | null;
  readonly snapshot: Stored | null;
  /** The last number handed out for each slot. */
  readonly last: readonly number[];
}

type Step = readonly [what: string, next: State];

/** The model uses section 1 for keys, because section 0 holds the uids. */
const SECTION = toSectionId(1);
const CALLER = callerOf(0, 0);
const MEMBER = { id: 1, name: 'store', nodeUuid: '', peerAddress: '', address: '' };

/**
 * Visits every state of one key section with own ceilings. The owner may raise any ceiling at any time, which covers
 * every policy. The state machine, the windows, the restore, the counters and the readers' timeline are the product's.
 * Leases are left out: a former owner that goes on serving could have handed out the same numbers before it lost the
 * section.
 */
export function exploreCeilings(
  bounds: CeilingBounds,
  mutant?: CeilingMutant,
): { stateCount: number; violation?: { what: string; trace: string[] } } {
  const model = new CeilingModel(bounds, mutant);
  const zeros = Array.from({ length: bounds.slots }, () => 0);
  const stored = { isOwned: true, epoch: 1, base: 0, maxSeq: 1, own: zeros };
  const first: State = { stored, owner: null, raise: null, handoff: null, snapshot: null, last: zeros };
  // A Map visits the entries that are added during its iteration, so this is breadth first.
  const visited = new Map<string, readonly [parent: string, what: string] | undefined>([
    [JSON.stringify(first), undefined],
  ]);
  for (const text of visited.keys()) {
    try {
      for (const [what, next] of model.stepsFrom(JSON.parse(text) as State)) {
        const key = JSON.stringify(next);
        if (!visited.has(key)) visited.set(key, [text, what]);
      }
    } catch (error) {
      if (!(error instanceof Violation) && !(error instanceof InvariantError)) throw error;
      const trace: string[] = [];
      for (let step = visited.get(text); step !== undefined; step = visited.get(step[0])) trace.unshift(step[1]);
      return { stateCount: visited.size, violation: { what: error.message, trace } };
    }
  }
  return { stateCount: visited.size };
}

class CeilingModel {
  readonly #bounds: CeilingBounds;
  readonly #mutant: CeilingMutant | undefined;
  /** The number of slots in the section. A section has room for one own ceiling per eight slots. */
  readonly #slotCount: number;
  readonly #results = new Map<string, unknown>();

  constructor(bounds: CeilingBounds, mutant: CeilingMutant | undefined) {
    this.#bounds = bounds;
    this.#mutant = mutant;
    this.#slotCount = 8 * (bounds.slots - 1);
  }

  *stepsFrom(state: State): Generator<Step> {
    const { stored, owner, snapshot } = state;
    if (owner !== null) yield* this.#ownerSteps(state, owner);
    else if (stored.isOwned) yield* this.#openSteps(state);
    yield* this.#raiseSteps(state);
    if (stored.epoch >= this.#bounds.epochs) return;
    yield [
      'the section is granted',
      { ...state, stored: this.#granted(stored), owner: null, handoff: stored.isOwned ? null : state.handoff },
    ];
    if (this.#bounds.restores && snapshot === null) yield ['a snapshot is taken', { ...state, snapshot: stored }];
    if (snapshot !== null) yield ['the snapshot is restored', this.#restored(state, snapshot)];
  }

  *#openSteps(state: State): Generator<Step> {
    const { stored, handoff, last } = state;
    const opened = (owner: Owner): State => ({ ...state, owner, handoff: null });
    const window = this.#windowOf(stored);
    if (window === undefined) throw new Violation('the owner receives no window');
    const { ceilings: _, ...withoutCeilings } = window;
    if (last.some((seq) => seq > 0) && !waitsForWriters(this.#mutant === 'unused-by-base' ? withoutCeilings : window))
      throw new Violation('R. Readers wait for the writers of earlier epochs');
    yield [
      'the owner opens without counters',
      opened(this.#open(this.#mutant === 'open-at-base' ? withoutCeilings : window, null)),
    ];
    if (handoff !== null) yield ['the owner installs the counters', opened(this.#open(window, handoff))];
  }

  *#ownerSteps(state: State, owner: Owner): Generator<Step> {
    const { stored, last } = state;
    for (const [slot, before] of last.entries()) {
      if (Math.max(owner.maxSeq, owner.own[slot] ?? 0) > ceilingOf(this.#sectionOf(stored), slot))
        throw new Violation(`2. curSeq <= maxSeq in memory <= maxSeq committed by Raft: slot ${slot}`);
      const after = this.#take(owner, slot);
      const seq = after?.cur[slot];
      if (after === undefined || seq === undefined) continue;
      if (seq <= before)
        throw new Violation(`0. No number is handed out twice for a uid: ${seq} after ${before} in slot ${slot}`);
      yield [`slot ${slot} gets ${seq}`, { ...state, owner: after, last: last.with(slot, seq) }];
    }
    for (let slot = -1; slot < last.length && state.raise?.epoch !== stored.epoch; slot++) {
      for (let to = (owner.own[slot] ?? owner.maxSeq) + 1; to <= this.#bounds.seqMax; to++) {
        const own = this.#mutant === 'ceiling-before-commit' && slot >= 0 ? owner.own.with(slot, to) : owner.own;
        yield [
          `the owner asks for ${to} in slot ${slot}`,
          { ...state, owner: { ...owner, own }, raise: { epoch: stored.epoch, slot, to, reply: 0 } },
        ];
      }
    }
    const handoff = { defaultSeq: owner.defaultSeq, cur: owner.cur };
    yield ['the owner releases', { ...state, stored: this.#released(stored, owner.sharedMax), owner: null, handoff }];
  }

  *#raiseSteps(state: State): Generator<Step> {
    const { stored, owner, raise } = state;
    if (raise === null) return;
    const { epoch, slot, to, reply } = raise;
    const ceilings = slot < 0 ? {} : { ceilings: [{ slot: slot as Slot, ceiling: seqOf(to) }] };
    const item = { section: SECTION, epoch: toEpoch(epoch), to: seqOf(slot < 0 ? to : 0), ...ceilings };
    const applied = this.#apply(stored, { type: 'raise', ...CALLER, raises: [item] });
    const after = this.#mutant === 'fold-drops-ceiling' && slot >= 0 ? { ...applied, maxSeq: stored.maxSeq } : applied;
    const isOwn = owner !== null && epoch === stored.epoch;
    // A lost reply needs no step of its own, because the reply may stay in flight forever.
    yield [
      `the raise to ${to} is applied`,
      { ...state, stored: after, raise: isOwn ? { ...raise, reply: after.maxSeq } : null },
    ];
    if (!isOwn || reply === 0) return;
    const own = slot < 0 ? owner.own : owner.own.with(slot, to);
    yield [
      'the reply arrives',
      { ...state, owner: { ...owner, maxSeq: Math.max(owner.maxSeq, reply), own }, raise: null },
    ];
  }

  #granted(stored: Stored): Stored {
    const runs = [{ ...CALLER, firstSection: SECTION, sectionCount: 1 }];
    return this.#apply(stored, {
      type: 'assign',
      arbiterTerm: 1,
      basedOn: { generation: 1, value: 1 },
      runs,
      reason: '',
      atMs: 0,
    });
  }

  #released(stored: Stored, trueMax: number): Stored {
    const releases = [
      { firstSection: SECTION, sectionCount: 1, epoch: toEpoch(stored.epoch), trueMax: seqOf(trueMax) },
    ];
    const after = this.#apply(stored, { type: 'release', ...CALLER, generation: 1, releases });
    if (after.isOwned) throw new Violation('the release of an owner is refused');
    return this.#mutant === 'release-undoes-fold' ? { ...after, base: trueMax, maxSeq: trueMax } : after;
  }

  /**
   * Uses the least bump that GUARANTEES.md allows: the largest growth of any counter above its ceiling in the snapshot.
   */
  #restored(state: State, snapshot: Stored): State {
    const section = this.#sectionOf(snapshot);
    const bump = Math.max(0, ...state.last.map((seq, slot) => seq - Number(ceilingOf(section, slot))));
    const restored = this.#once(['restore', snapshot, bump], () => {
      const store = this.#storeOf(snapshot);
      recoverState(store, { member: MEMBER, generation: 2, bump: BigInt(bump) });
      return this.#read(store);
    });
    // The restore itself is not counted as an epoch. The new generation makes every earlier request stale.
    const stored = {
      ...restored,
      epoch: state.stored.epoch,
      own: this.#mutant === 'bump-shared-only' ? snapshot.own : restored.own,
    };
    return { ...state, stored, owner: null, raise: null, handoff: null, snapshot: null };
  }

  #open({ base, maxSeq, ceilings }: WindowRange, handoff: Counters | null): Owner {
    const installed = handoff === null ? undefined : pagesOf(handoff);
    const counters = new SectionCounters({
      uidCount: this.#slotCount,
      isKeySection: true,
      base,
      maxSeq,
      ceilings,
      installed,
    });
    return this.#ownerOf(counters, this.#ownOf(ceilings));
  }

  #take(owner: Owner, slot: number): Owner | undefined {
    return this.#once(['take', owner, slot], () => {
      const window = { base: seqOf(owner.sharedMax), maxSeq: seqOf(owner.maxSeq) };
      const counters = new SectionCounters({
        uidCount: this.#slotCount,
        isKeySection: true,
        ...window,
        installed: pagesOf(owner),
      });
      return counters.next(slot as Slot, 1, seqOf(owner.own[slot] ?? 0)) === undefined
        ? undefined
        : this.#ownerOf(counters, owner.own);
    });
  }

  #ownerOf(counters: SectionCounters, own: readonly number[]): Owner {
    const cur = own.map((_, slot) => Number(counters.current(slot as Slot).seq));
    return {
      defaultSeq: Number(counters.defaultSeq),
      cur,
      sharedMax: Number(counters.sharedMax),
      maxSeq: Number(counters.maxSeq),
      own,
    };
  }

  #windowOf(stored: Stored): WindowRange | undefined {
    return this.#once(['window', stored], () => {
      const state = this.#storeOf(stored);
      const [window] = assignmentOf({ state }, CALLER, { since: undefined, firstBlock: 0 })?.windows ?? [];
      return window && state.cluster && windowFromWire(window, state.cluster);
    });
  }

  #apply(stored: Stored, command: Command): Stored {
    return this.#once([stored, command], () => {
      const store = this.#storeOf(stored);
      apply(store, command, 1);
      return this.#read(store);
    });
  }

  #storeOf(stored: Stored): StoreState {
    const store = new StoreState();
    const keySlots = { slotCount: this.#slotCount, slotsPerSection: this.#slotCount, secret: new Uint8Array(16) };
    const geometry = { firstUid: 0n, lastUid: 0n, uidsPerSection: 1 };
    const settings = {
      clusterId: 'model',
      generation: 1,
      lease: DEFAULT_LEASE_TERMS,
      raiseBy: 1n,
      members: [],
      level: CEILINGS_LEVEL,
    };
    apply(store, { type: 'init', geometry, keySlots, ...settings }, 1);
    store.setAlloc({
      id: CALLER.allocId,
      incarnation: CALLER.incarnation,
      address: 'a:1',
      zone: '',
      state: 'joined',
      former: [],
      dead: [],
    });
    store.setSection(SECTION, this.#sectionOf(stored));
    return store;
  }

  #sectionOf({ isOwned, epoch, base, maxSeq, own }: Stored): Section {
    const ceilings = own.flatMap((ceiling, slot) =>
      ceiling === 0 ? [] : [{ slot: slot as Slot, ceiling: seqOf(ceiling) }],
    );
    const numbers = {
      base: seqOf(base),
      maxSeq: seqOf(maxSeq),
      ceilings: ceilings.length === 0 ? undefined : ceilings,
    };
    return { ...UNTOUCHED, owner: isOwned ? CALLER : undefined, epoch: toEpoch(epoch), ...numbers };
  }

  #read(store: StoreState): Stored {
    const { owner, epoch, base, maxSeq, ceilings = [] } = store.sections[SECTION] ?? UNTOUCHED;
    if (ceilings.length >= this.#bounds.slots) throw new Violation('a section keeps more own ceilings than its limit');
    return {
      isOwned: owner !== undefined,
      epoch,
      base: Number(base),
      maxSeq: Number(maxSeq),
      own: this.#ownOf(ceilings),
    };
  }

  #ownOf(ceilings: readonly OwnCeiling[] = []): number[] {
    return Array.from({ length: this.#bounds.slots }, (_, slot) =>
      Number(ceilings.find((own) => own.slot === slot)?.ceiling ?? 0n),
    );
  }

  /** Runs the product's code once for each distinct input. */
  #once<Result>(input: readonly unknown[], compute: () => Result): Result {
    const key = JSON.stringify(input, (_, value: unknown) => (typeof value === 'bigint' ? Number(value) : value));
    if (!this.#results.has(key)) this.#results.set(key, compute());
    return this.#results.get(key) as Result;
  }
}

function waitsForWriters(window: WindowRange): boolean {
  const timeline = new Timeline();
  timeline.adopt({}, [window], { monoMs: 0, wallMs: 0, uptimeMs: 0 });
  return timeline.grantOf(SECTION) !== LONG_AGO;
}

function pagesOf({ defaultSeq, cur }: Counters): CounterPages {
  const page = {
    bytes: encodedPage(
      Uint32Array.from(cur, (seq) => seq - defaultSeq),
      KEY_PAGES,
    ),
    hash: new Uint8Array(HASH_BYTES),
  };
  return { defaultSeq: seqOf(defaultSeq), isKeySection: true, touchedPages: () => [0], copyPage: () => page };
}

function seqOf(value: number): Seq {
  return BigInt(value) as Seq;
}
