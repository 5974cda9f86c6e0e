import type { Clock } from '../../base/clock.ts';
import { ceilingCountMaxOf, type OwnCeiling, SHARED_LEAD_RAISES } from '../../model/ceilings.ts';
import { NO_SEQ, type Seq, type Slot } from '../../model/ids.ts';
import type { SectionCounters } from './counters.ts';
import { max, min, Preallocator } from './preallocator.ts';

/** A counter that has passed the line. It has its own rate, and gets its own ceiling when it nears the cap. */
interface FarCounter {
  /** The committed own ceiling, or 0 if there is none yet. */
  ceiling: Seq;
  prealloc: Preallocator;
  /** False until its first move. That may be one long jump, as in an import, so the rate counts from there. */
  hasMoved: boolean;
}

/** A call that waits for a raise. */
export interface Need {
  readonly slot: Slot;
  readonly needed: Seq;
}

interface OwnCeilingsOptions {
  readonly counters: SectionCounters;
  /** The committed own ceilings with which the epoch began. */
  readonly ceilings: readonly OwnCeiling[] | undefined;
  readonly raiseBy: bigint;
  readonly aheadMs: number;
  readonly clock: Pick<Clock, 'nowMs'>;
}

/**
 * Decides which counters of a key section get a ceiling of their own, and when to raise it.
 *
 * The owner raises the shared ceiling only up to `cap`, which is SHARED_LEAD_RAISES raises above the ordinary counters.
 * The fast path ends halfway there, at `line`, so the counters that run ahead show themselves on the slow path. When
 * too many have done so, they are the ordinary ones, and the cap moves up.
 *
 * Safety needs only that ceilingOf() returns committed values. Everything else here decides the size of gaps.
 */
export class OwnCeilings {
  readonly #options: OwnCeilingsOptions;
  readonly #counters: SectionCounters;
  /** How many own ceilings the store keeps. `#far` has at most twice as many entries. */
  readonly #countMax: number;
  readonly #lead: bigint;
  readonly #far = new Map<Slot, FarCounter>();
  #cap = 0n;
  #line = 0n;

  constructor(options: OwnCeilingsOptions) {
    this.#options = options;
    this.#counters = options.counters;
    this.#countMax = ceilingCountMaxOf(options.counters.uidCount);
    this.#lead = SHARED_LEAD_RAISES * options.raiseBy;
    this.#liftCap(options.counters.defaultSeq + this.#lead);
    this.raised(options.ceilings);
  }

  /** The highest maxSeq that the owner may ask for. */
  get cap(): bigint {
    return this.#cap;
  }

  /** A counter at or above this value must take the slow path, which calls moved(). */
  get line(): bigint {
    return this.#line;
  }

  /** The slot's committed own ceiling, or 0. It may also be 0 for a ceiling at or below maxSeq. */
  ceilingOf(slot: Slot): Seq {
    return this.#far.get(slot)?.ceiling ?? NO_SEQ;
  }

  /** The highest own ceiling, or 0. */
  get highest(): bigint {
    return [...this.#far.values()].reduce((most, { ceiling }) => max(most, ceiling), 0n);
  }

  /**
   * Records that a counter now stands at `seq`, and returns whether its raise is due. `skipped` is the step of an
   * advance.
   */
  moved(slot: Slot, seq: bigint, skipped: bigint): boolean {
    const known = this.#far.get(slot);
    if (known === undefined && seq < this.#line) return false;
    const far = known ?? this.#add(slot);
    if (!far.hasMoved) far.prealloc = this.#newPreallocator(slot);
    else if (skipped > 0n) far.prealloc.excludeAdvance(skipped);
    far.hasMoved = true;
    if (this.#far.size > 2 * this.#countMax) this.#forgetOrdinary();
    return this.#isDue(far, seq);
  }

  /** Whether the raise of any own ceiling is due. */
  get isDue(): boolean {
    return [...this.#far].some(([slot, far]) => this.#isDue(far, this.#seqOf(slot)));
  }

  /** The least remaining window of any far counter, divided by its low water. Infinity if there is none. */
  get headroomRatio(): number {
    const ratios = [...this.#far].map(([slot, { ceiling, prealloc }]) => {
      return Number(max(ceiling, this.#counters.maxSeq) - this.#seqOf(slot)) / Number(prealloc.lowWater || 1n);
    });
    return Math.min(...ratios);
  }

  /** Updates the rate of each far counter. */
  sample(nowMs: number): void {
    for (const [slot, { prealloc }] of this.#far) prealloc.sample({ trueMax: this.#seqOf(slot), nowMs });
  }

  /**
   * Returns the own ceilings to request, or `undefined` if none is due. The shared ceiling serves needs up to the cap.
   */
  targets(waiters: Iterable<Need>): OwnCeiling[] | undefined {
    const needs = new Map<Slot, Seq>();
    for (const [slot, far] of this.#far) if (this.#isDue(far, this.#seqOf(slot))) needs.set(slot, NO_SEQ);
    for (const { slot, needed } of waiters) if (needed > max(this.#cap, needs.get(slot) ?? 0n)) needs.set(slot, needed);
    const targets = [...needs].flatMap(([slot, needed]) => {
      const prealloc = this.#far.get(slot)?.prealloc ?? this.#newPreallocator(slot);
      const maxSeq = max(min(this.#cap, this.#counters.maxSeq), this.ceilingOf(slot)) as Seq;
      const ceiling = prealloc.target({ trueMax: this.#seqOf(slot), maxSeq, needed });
      return ceiling === undefined ? [] : [{ slot, ceiling }];
    });
    if (targets.length === 0) return undefined;
    // One more than the store keeps is enough, because its fold covers all lower ones.
    return targets.sort((one, other) => Number(other.ceiling - one.ceiling)).slice(0, this.#countMax + 1);
  }

  /** Records committed own ceilings. Call it AFTER the counters have learnt the maxSeq that came with them. */
  raised(ceilings: readonly OwnCeiling[] = []): void {
    for (const { slot, ceiling } of ceilings) {
      const far = this.#far.get(slot) ?? this.#add(slot);
      if (ceiling > far.ceiling) far.ceiling = ceiling;
    }
    // A fold or an earlier epoch may have left maxSeq above the cap. A first window must not move the cap, or each
    // planned move would.
    this.#liftCap(this.#counters.maxSeq - this.#options.raiseBy);
    this.#forgetOrdinary();
  }

  #add(slot: Slot): FarCounter {
    const far = { ceiling: NO_SEQ, prealloc: this.#newPreallocator(slot), hasMoved: false };
    this.#far.set(slot, far);
    return far;
  }

  #newPreallocator(slot: Slot): Preallocator {
    const { raiseBy, aheadMs, clock } = this.#options;
    return new Preallocator({ raiseBy, aheadMs, trueMax: this.#seqOf(slot), nowMs: clock.nowMs() });
  }

  #isDue({ ceiling, prealloc }: FarCounter, seq: bigint): boolean {
    // Up to the cap, a counter without an own ceiling is content with the whole shared window.
    const end = ceiling === NO_SEQ && seq <= this.#cap ? this.#counters.maxSeq : ceiling;
    return max(this.#cap, end) - seq <= prealloc.lowWater;
  }

  /**
   * Forgets the counters that the line has passed. If there are too many, the line first passes all but the highest.
   */
  #forgetOrdinary(): void {
    const heights = [...this.#far].map(([slot, { ceiling }]) => ({
      slot,
      ceiling,
      height: max(ceiling, this.#seqOf(slot)),
    }));
    if (heights.length > 2 * this.#countMax) {
      const ordinary = heights.sort((one, other) => Number(other.height - one.height))[this.#countMax];
      this.#liftCap((ordinary?.height ?? 0n) + this.#lead);
    }
    for (const { slot, ceiling, height } of heights)
      if (height < this.#line && ceiling <= this.#counters.maxSeq) this.#far.delete(slot);
  }

  #liftCap(to: bigint): void {
    this.#cap = max(this.#cap, to);
    this.#line = this.#cap - this.#lead / 2n;
  }

  #seqOf(slot: Slot): Seq {
    return this.#counters.current(slot).seq;
  }
}
