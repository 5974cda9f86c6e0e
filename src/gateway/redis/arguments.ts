import { invalid, show } from '../../base/errors.js';
import type { Target } from '../../client/routing/table.js';
import { parseUid, SEQ_MAX } from '../../model/ids.js';
import { checkKeyBytes } from '../../model/keys.js';
import type { Words } from './parser.js';

/** Java's serialization begins with these bytes. Spring's RedisTemplate writes keys in it by default. */
const JAVA_MAGIC = '\xac\xed';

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
  const kind = words.keyword(kindIndex);
  if (kind === 'KEY') return keyAt(words, index);
  if (kind === 'UID') return parseUid(words.text(index));
  throw invalid(`KEY or UID must come before the name of a counter, got ${show(words.text(kindIndex))}`);
}

/** Parses a decimal number in [min, max]. `what` names it in the error. */
export function parseWhole(
  text: string,
  what: string,
  { min = 0n, max = SEQ_MAX }: { readonly min?: bigint; readonly max?: bigint } = {},
): bigint {
  const value = /^\d{1,20}$/.test(text) ? BigInt(text) : -1n;
  if (value < min || value > max)
    throw invalid(`${what} must be a whole number in [${min}, ${max}], got ${show(text)}`);
  return value;
}
