/** Below this many keys, a comparison sort is faster than eight counting passes. */
const COUNTING_MIN = 256;
const DIGITS = 8;
const DIGIT_VALUES = 256;
/** The offset of the low word of a 64-bit value, which depends on endianness. */
const LOW_WORD = new Uint8Array(Uint32Array.of(1).buffer)[0] === 1 ? 0 : 1;
const SIGN = 0x8000_0000;

/** Returns the indexes of the keys in ascending key order, using a stable O(n) radix sort. No key may be NaN. */
export function orderOf(keys: Float64Array | BigInt64Array): Uint32Array {
  // Plain loops are ten times faster than TypedArray.from, which uses an iterator.
  const indexes = new Uint32Array(keys.length);
  for (let at = 0; at < indexes.length; at += 1) indexes[at] = at;
  if (keys.length < COUNTING_MIN) return indexes.sort((one, other) => compare(keys[one], keys[other]) || one - other);
  const { low, high } = sortableWords(keys);
  let [from, to] = [indexes, new Uint32Array(keys.length)];
  for (let digit = 0; digit < DIGITS; digit += 1) {
    const starts = startsOf(digit < 4 ? low : high, (digit % 4) * 8);
    if (starts === undefined) continue;
    scatter(from, { to, starts, words: digit < 4 ? low : high, shift: (digit % 4) * 8 });
    [from, to] = [to, from];
  }
  return from;
}

/** Returns each key's rank among the distinct keys, starting at 0. */
export function ranksOf(keys: BigInt64Array): { readonly ranks: Uint32Array; readonly rankCount: number } {
  const ranks = new Uint32Array(keys.length);
  let rankCount = 0;
  let last: bigint | undefined;
  for (const at of orderOf(keys)) {
    const key = keys[at];
    if (key !== last) rankCount += 1;
    last = key;
    ranks[at] = rankCount - 1;
  }
  return { ranks, rankCount };
}

/** Maps keys to unsigned words in the same order. Flips all bits of a negative double, and otherwise the sign. */
function sortableWords(keys: Float64Array | BigInt64Array): { readonly low: Uint32Array; readonly high: Uint32Array } {
  const words = new Uint32Array(keys.buffer, keys.byteOffset, keys.length * 2);
  const low = new Uint32Array(keys.length);
  const high = new Uint32Array(keys.length);
  const isDouble = keys instanceof Float64Array;
  for (let at = 0; at < keys.length; at += 1) {
    const lowWord = words[at * 2 + LOW_WORD] as number;
    const highWord = words[at * 2 + 1 - LOW_WORD] as number;
    const isNegative = isDouble && highWord >= SIGN;
    low[at] = isNegative ? ~lowWord : lowWord;
    high[at] = isNegative ? ~highWord : highWord ^ SIGN;
  }
  return { low, high };
}

/** Returns the output offset for each value of a digit, or `undefined` if all keys have the same digit. */
function startsOf(words: Uint32Array, shift: number): Uint32Array | undefined {
  const starts = new Uint32Array(DIGIT_VALUES);
  for (const word of words) starts[(word >>> shift) & 0xff] = (starts[(word >>> shift) & 0xff] as number) + 1;
  let sum = 0;
  for (let value = 0; value < DIGIT_VALUES; value += 1) {
    const count = starts[value] as number;
    if (count === words.length) return undefined;
    starts[value] = sum;
    sum += count;
  }
  return starts;
}

function scatter(
  from: Uint32Array,
  {
    to,
    starts,
    words,
    shift,
  }: { readonly to: Uint32Array; readonly starts: Uint32Array; readonly words: Uint32Array; readonly shift: number },
): void {
  for (const at of from) {
    const value = ((words[at] as number) >>> shift) & 0xff;
    const start = starts[value] as number;
    to[start] = at;
    starts[value] = start + 1;
  }
}

function compare(one: number | bigint | undefined, other: number | bigint | undefined): number {
  if (one === undefined || other === undefined || one === other) return 0;
  return one < other ? -1 : 1;
}
