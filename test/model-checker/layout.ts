import type { Bounds } from './bounds.ts';

/** The lifecycle states of a run (one incarnation of an AllocSvr). */
export const ABSENT = 0;
export const ALIVE = 1;
export const DEAD = 2;

/** The stages of a lease renewal. */
export const NO_RENEWAL = 0;
export const SENT = 1;
export const CONFIRMED = 2;
export const ANSWERED = 3;

const RUN_CELLS = 9;
const RENEWAL_CELLS = 4;
const SECTION_CELLS = 5;
const HEAD_CELLS = 13;

/**
 * A model state is an array of 16-bit cells, and this class gives the index of each cell. An age is in ticks of the
 * clock of the node that measures it. An id is the number that an Interner gave to a value.
 */
export class Layout {
  readonly runCount: number;
  readonly sectionCount: number;
  readonly uidCount: number;
  readonly renewalCount: number;
  readonly cellCount: number;
  readonly #runSize: number;

  /** The id of the stores' committed state. */
  readonly store = 0;
  readonly term = 1;
  /** The id of the takeover decision that is proposed but not yet applied, or 0 if there is none. */
  readonly decision = 2;
  /** 1 if the routing version has not changed since the pending decision was made. */
  readonly isDecisionCurrent = 3;
  /** The id of a decision from an earlier term that may still reach a leader's log. */
  readonly oldDecision = 4;
  readonly isOldCurrent = 5;
  readonly movesLeft = 6;
  readonly crashesLeft = 7;
  readonly spawnsLeft = 8;
  readonly stopsLeft = 9;
  readonly leaseChangesLeft = 10;
  /** How long this leader has waited since it first saw a lowered lease, or 0 if no lowering is pending. */
  readonly settleAge = 11;
  /** Only mutants use this cell. It holds 1 + the id of the stale state that an unready or deposed leader serves. */
  readonly staleStore = 12;

  constructor({ allocs, spawns, sections, uids, renewals }: Bounds) {
    this.runCount = allocs + spawns;
    this.sectionCount = sections;
    this.uidCount = uids;
    this.renewalCount = renewals;
    this.#runSize = RUN_CELLS + RENEWAL_CELLS * renewals + SECTION_CELLS * sections;
    this.cellCount = HEAD_CELLS + this.runCount * (1 + this.#runSize) + sections * uids + allocs * sections;
  }

  /**
   * The ticks on the leader's clock since it last answered this run, or since it became leader. The value is capped at
   * the longest lease wait.
   */
  waitAge(run: number): number {
    return HEAD_CELLS + run;
  }

  status(run: number): number {
    return this.#run(run);
  }

  /** The index of the AllocSvr that this run belongs to. */
  name(run: number): number {
    return this.#run(run) + 1;
  }

  /**
   * The ticks on the run's clock since it sent the renewal that gave it its lease. A full lease length means that it
   * has no lease.
   */
  leaseAge(run: number): number {
    return this.#run(run) + 2;
  }

  /** The ticks on the run's clock since the leader began to wait for it, capped at one lease. */
  sinceAnswer(run: number): number {
    return this.#run(run) + 3;
  }

  /**
   * The routing version that the run has seen. Only its order relative to `newest` and to the versions of replies in
   * flight matters.
   */
  seen(run: number): number {
    return this.#run(run) + 4;
  }

  newest(run: number): number {
    return this.#run(run) + 5;
  }

  /** The call that the run is about to answer, encoded by callOf, or 0. The process is paused while this is set. */
  call(run: number): number {
    return this.#run(run) + 6;
  }

  /** The length of the run's current lease, in ticks. */
  leaseTicks(run: number): number {
    return this.#run(run) + 7;
  }

  /**
   * The most that the leader's clock has gained on the run's clock since any grant of a lease that is still valid. This
   * is needed when leases differ in length, because an earlier lease may then outlast the latest one.
   */
  skew(run: number): number {
    return this.#run(run) + 8;
  }

  renewal(run: number, slot: number): number {
    return this.#run(run) + RUN_CELLS + slot * RENEWAL_CELLS;
  }

  renewalAge(run: number, slot: number): number {
    return this.renewal(run, slot) + 1;
  }

  /** The version of the routing table in the reply to the renewal. */
  renewalVersion(run: number, slot: number): number {
    return this.renewal(run, slot) + 2;
  }

  /** The id of the reply to the renewal. */
  renewalAnswer(run: number, slot: number): number {
    return this.renewal(run, slot) + 3;
  }

  /** The id of the run's in-memory state for the section. */
  memory(run: number, section: number): number {
    return this.#section(run, section);
  }

  /** The id of the counters that the run has sealed and keeps for a successor. */
  kept(run: number, section: number): number {
    return this.#section(run, section) + 1;
  }

  /** The id of the counters that the run has copied from an owner. */
  staged(run: number, section: number): number {
    return this.#section(run, section) + 2;
  }

  /** The id of the run's raise, while the request or its reply is in flight. */
  raise(run: number, section: number): number {
    return this.#section(run, section) + 3;
  }

  /** The id of the run's release request that is in flight. */
  release(run: number, section: number): number {
    return this.#section(run, section) + 4;
  }

  /** A bit set of the numbers allocated for a uid: bit n is set once number n has been allocated. */
  issued(section: number, uid: number): number {
    return HEAD_CELLS + this.runCount * (1 + this.#runSize) + section * this.uidCount + uid;
  }

  /** The id of the counters that an AllocSvr has saved to its file. */
  file(name: number, section: number): number {
    return (
      HEAD_CELLS +
      this.runCount * (1 + this.#runSize) +
      this.sectionCount * this.uidCount +
      name * this.sectionCount +
      section
    );
  }

  #run(run: number): number {
    return HEAD_CELLS + this.runCount + run * this.#runSize;
  }

  #section(run: number, section: number): number {
    return this.#run(run) + RUN_CELLS + RENEWAL_CELLS * this.renewalCount + section * SECTION_CELLS;
  }
}

/** The cells of one model state. A function that receives a state must copy it before changing it. */
export class State {
  readonly cells: number[];

  constructor(cells: number[]) {
    this.cells = cells;
  }

  get(place: number): number {
    return this.cells[place] ?? 0;
  }

  set(place: number, value: number): void {
    this.cells[place] = value;
  }

  copy(): State {
    return new State(this.cells.slice());
  }
}
