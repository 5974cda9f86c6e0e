/** An unsigned 64-bit integer as two 32-bit parts. */

export interface Uint64Parts {
  readonly low: number;
  readonly high: number;
}

const TWO_32 = 2 ** 32;
/** With a high part below this, the value is below 2^53 and so exact as a number. */
const EXACT_HIGH_MAX = 2 ** 21;

/** Joins the parts. Creating a bigint is expensive, so this creates as few as possible. */
export function toBigInt(low: number, high: number): bigint {
  if (high === 0) return BigInt(low);
  return high < EXACT_HIGH_MAX ? BigInt(high * TWO_32 + low) : (BigInt(high) << 32n) | BigInt(low);
}

/** True if the first unsigned 64-bit value is greater than the second. */
export function isAbove(low: number, high: number, otherLow: number, otherHigh: number): boolean {
  return high > otherHigh || (high === otherHigh && low > otherLow);
}

export function lowOf(value: bigint): number {
  return value <= 0xffff_ffffn ? Number(value) : Number(value & 0xffff_ffffn);
}

export function highOf(value: bigint): number {
  return value <= 0xffff_ffffn ? 0 : Number(value >> 32n);
}
