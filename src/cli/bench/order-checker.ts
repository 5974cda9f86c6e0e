import { toBigInt, highOf, isAbove, lowOf } from '../../base/uint64.ts';

/** How many violations are kept as examples. All violations are counted. */
const EXAMPLES_MAX = 10;

/** A duplicate number, or one that does not exceed a number returned before its call began. */
export interface OrderViolation {
  readonly uid: bigint;
  readonly seq: bigint;
  /** The number that `seq` should have exceeded. */
  readonly after: bigint;
}

/**
 * Checks, as replies arrive, that the numbers of each uid only grow. A number must exceed the highest one returned
 * before its call began, and must not be a duplicate. The checker uses 8 bytes per uid and allocates nothing per call.
 */
export class BenchOrderChecker {
  readonly #firstUid: bigint;
  /** The highest number received for each uid, as (low, high) pairs of 32 bits. */
  readonly #highest: Uint32Array;
  readonly examples: OrderViolation[] = [];
  violationCount = 0;

  constructor({ firstUid, uidCount }: { readonly firstUid: bigint; readonly uidCount: number }) {
    this.#firstUid = firstUid;
    this.#highest = new Uint32Array(uidCount * 2);
  }

  /** Stores the lower bound of a call that is starting. `index` is the uid's offset from `firstUid`. */
  begin(index: number, { parts }: LowerBounds, callIndex: number): void {
    parts[callIndex * 2] = this.#highest[index * 2] ?? 0;
    parts[callIndex * 2 + 1] = this.#highest[index * 2 + 1] ?? 0;
  }

  /** Checks and records the number that a call returned. */
  record(index: number, seq: bigint, { parts }: LowerBounds, callIndex: number): void {
    const [low, high] = [lowOf(seq), highOf(seq)];
    const [boundLow, boundHigh] = [parts[callIndex * 2] ?? 0, parts[callIndex * 2 + 1] ?? 0];
    const [highestLow, highestHigh] = [this.#highest[index * 2] ?? 0, this.#highest[index * 2 + 1] ?? 0];
    // Concurrent calls may return in any order, but must never return the same number.
    const isDuplicate = low === highestLow && high === highestHigh && (low !== 0 || high !== 0);
    if (isDuplicate || !isAbove(low, high, boundLow, boundHigh))
      return this.#violated(index, seq, isDuplicate ? seq : toBigInt(boundLow, boundHigh));
    if (!isAbove(low, high, highestLow, highestHigh)) return;
    this.#highest[index * 2] = low;
    this.#highest[index * 2 + 1] = high;
  }

  #violated(index: number, seq: bigint, after: bigint): void {
    this.violationCount += 1;
    if (this.examples.length < EXAMPLES_MAX) this.examples.push({ uid: this.#firstUid + BigInt(index), seq, after });
  }
}

/** The number that each call in flight must exceed, stored by call index as (low, high) pairs of 32 bits. */
export class LowerBounds {
  readonly parts: Uint32Array;

  constructor(capacity: number) {
    this.parts = new Uint32Array(capacity * 2);
  }
}
