import { invalid, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { parseUid, SEQ_MAX } from '../../model/ids.ts';
import { checkKeyBytes } from '../../model/keys.ts';
import type { Words } from './words.ts';

/** Java's serialization begins with these bytes. Spring's RedisTemplate writes keys in it by default. */
const JAVA_MAGIC = '\xac\xed';
/** The digits of the largest uint64. */
const DIGITS_MAX = 20;
const ZERO = 0x30;

/** Throws INVALID_ARGUMENT unless the word is a valid key. Lenient decoding would give different keys one counter. */
export function checkKeyAt(words: Words, index: number): void {
  try {
    checkKeyBytes(words.bytes, words.from(index), words.to(index));
  } catch (error) {
    if (!words.text(index).startsWith(JAVA_MAGIC)) throw error;
    throw invalid(
      'a key must be UTF-8, got a serialized Java object: use StringRedisTemplate, or a StringRedisSerializer for keys',
    );
  }
}

export function keyAt(words: Words, index: number): string {
  checkKeyAt(words, index);
  return words.bytes.toString('utf8', words.from(index), words.to(index));
}

/** Throws INVALID_ARGUMENT unless the bytes are a valid key. */
export function keyOf(bytes: Buffer): string {
  checkKeyBytes(bytes);
  return bytes.toString();
}

/** Reads the name at `index` as a key or as a uid, whichever the word at `kindIndex` says. */
export function targetAt(words: Words, kindIndex: number, index = kindIndex + 1): Target {
  if (words.isKeyword(kindIndex, 'KEY')) return keyAt(words, index);
  if (words.isKeyword(kindIndex, 'UID')) return parseUid(words.text(index));
  throw invalid(`KEY or UID must come before the name of a counter, got ${show(words.text(kindIndex))}`);
}

/** Reads a word as a decimal number in [min, max]. `what` names it in the error. */
export function wholeAt(
  words: Words,
  index: number,
  what: string,
  { min = 0n, max = SEQ_MAX }: { readonly min?: bigint; readonly max?: bigint } = {},
): bigint {
  const value = digitsAt(words, index);
  if (value < min || value > max)
    throw invalid(`${what} must be a whole number in [${min}, ${max}], got ${show(words.text(index))}`);
  return value;
}

/** Returns -1 unless the word has 1 to DIGITS_MAX digits. Only a number above 2^53 is parsed from a string. */
function digitsAt(words: Words, index: number): bigint {
  const from = words.from(index);
  const to = words.to(index);
  if (index >= words.count || to === from || to - from > DIGITS_MAX) return -1n;
  let value = 0;
  for (let at = from; at < to; at++) {
    const digit = (words.bytes[at] ?? 0) - ZERO;
    if (digit < 0 || digit > 9) return -1n;
    value = value * 10 + digit;
  }
  return BigInt(Number.isSafeInteger(value) ? value : words.text(index));
}
