/** An unsigned 64-bit integer as two 32-bit parts. */

export interface Uint64Parts {
  readonly low: number;
  readonly high: number;
}

/** Two views of one value. V8 inlines their accesses, whereas BigInt() and Number() call into its runtime. */
const WHOLE = BigUint64Array.of(1n);
const PARTS = new Uint32Array(WHOLE.buffer);
/** The indexes of the parts depend on the machine's byte order. */
const LOW = PARTS.indexOf(1);
const HIGH = 1 - LOW;

/** Joins two parts in [0, 2^32). */
export function toBigInt(low: number, high: number): bigint {
  PARTS[LOW] = low;
  PARTS[HIGH] = high;
  return WHOLE[0] ?? 0n;
}

/** True if the first unsigned 64-bit value is greater than the second. */
export function isAbove(low: number, high: number, otherLow: number, otherHigh: number): boolean {
  return high > otherHigh || (high === otherHigh && low > otherLow);
}

export function lowOf(value: bigint): number {
  WHOLE[0] = value;
  return PARTS[LOW] ?? 0;
}

export function highOf(value: bigint): number {
  WHOLE[0] = value;
  return PARTS[HIGH] ?? 0;
}
