import { assert } from '../base/assert.ts';
import { invalid, type SeqError, show } from '../base/errors.ts';
import type { Random } from '../base/random.ts';
import { type Geometry, sectionCountOf, uidCountOf, UIDS_PER_SECTION_MAX } from './geometry.ts';
import type { SectionId, Slot } from './ids.ts';

/** The maximum length of a key, in bytes of UTF-8. */
export const KEY_BYTES_MAX = 512;
export const KEY_SECRET_BYTES = 16;
export const KEY_SLOTS_MAX = 2 ** 31;
export const DEFAULT_KEY_SLOT_COUNT = 2 ** 26;
/** The highest number above which new slots may start. It leaves half of all numbers. */
export const KEY_BUMP_MAX = 2n ** 62n;
/** The maximum key sections of a set. They do not count towards SECTIONS_MAX. */
export const KEY_SECTIONS_MAX = 4_096;
/** New slots are divided into this many sections, so that many AllocSvrs can share them evenly. */
const KEY_SECTION_COUNT = 256;
const SLOTS_PER_SECTION_MIN = 16;

/**
 * The counters of a set's keys. A key is hashed to a slot, and keys in one slot share its counter, which costs gaps but
 * never order or uniqueness. The sizes and the secret NEVER change: a key would move to another counter and repeat.
 */
export interface KeySlots {
  /** In [1, 2^31]. */
  readonly slotCount: number;
  /** Neighbouring slots that share one maxSeq. The last section may be shorter. */
  readonly slotsPerSection: number;
  /** The 16 random bytes that key the hash, so that an end user cannot pick a name for its slot. Never print them. */
  readonly secret: Uint8Array;
  /** Present once the set has left all keys to the home set of a set map. The sections remain but serve no key. */
  readonly isRetired?: true;
}

/** All sections of a set: those of the uids, followed by those of the keys. A routing table is a SectionLayout. */
export interface SectionLayout {
  readonly geometry: Geometry;
  readonly keySlots?: KeySlots | undefined;
}

/** Creates slots with a new secret. Throws like makeKeySlots(). */
export function drawKeySlots(slotCount: number, random: Random): KeySlots {
  return makeKeySlots(slotCount, Buffer.from(random.id128(), 'hex'));
}

/** Divides `slotCount` slots into at most 256 sections. Throws INVALID_ARGUMENT if an argument is out of range. */
export function makeKeySlots(slotCount: number, secret: Uint8Array): KeySlots {
  const slotsPerSection = Math.max(SLOTS_PER_SECTION_MIN, Math.ceil(slotCount / KEY_SECTION_COUNT));
  const slots = { slotCount, slotsPerSection, secret: Uint8Array.from(secret) };
  checkKeySlots(slots);
  return slots;
}

/** Throws INVALID_ARGUMENT if a field or the resulting section count is out of range. */
export function checkKeySlots(slots: KeySlots): void {
  const { slotCount, slotsPerSection, secret } = slots;
  checkKeySlotCount(slotCount);
  if (!Number.isInteger(slotsPerSection) || slotsPerSection < 1 || slotsPerSection > UIDS_PER_SECTION_MAX)
    throw invalid(`slotsPerSection must be a whole number in [1, ${UIDS_PER_SECTION_MAX}], got ${slotsPerSection}`);
  if (keySectionCountOf(slots) > KEY_SECTIONS_MAX)
    throw invalid(`a set must have at most ${KEY_SECTIONS_MAX} key sections, got ${showKeySlots(slots)}`);
  if (secret.length !== KEY_SECRET_BYTES)
    throw invalid(`the secret of the key hash must have ${KEY_SECRET_BYTES} bytes, got ${secret.length}`);
}

/** Throws INVALID_ARGUMENT unless the count is an integer in [1, 2^31]. */
function checkKeySlotCount(slotCount: number): void {
  if (!Number.isInteger(slotCount) || slotCount < 1 || slotCount > KEY_SLOTS_MAX)
    throw invalid(`the number of key slots must be a whole number in [1, ${KEY_SLOTS_MAX}], got ${slotCount}`);
}

/** Whether both map every key to the same counter, or both are absent. Retirement is not compared. */
export function isSameKeySlots(one: KeySlots | undefined, other: KeySlots | undefined): boolean {
  if (one === undefined || other === undefined) return one === other;
  return (
    one.slotCount === other.slotCount &&
    one.slotsPerSection === other.slotsPerSection &&
    one.secret.every((byte, at) => byte === other.secret[at])
  );
}

export function showKeySlots(slots: KeySlots): string {
  return `${slots.slotCount} key slots in ${keySectionCountOf(slots)} sections of ${slots.slotsPerSection}`;
}

export function keySectionCountOf(slots: KeySlots | undefined): number {
  return slots === undefined ? 0 : Math.ceil(slots.slotCount / slots.slotsPerSection);
}

/** Counts the uid sections and the key sections. The first key section has the number `sectionCountOf(geometry)`. */
export function totalSectionCountOf({ geometry, keySlots }: SectionLayout): number {
  return sectionCountOf(geometry) + keySectionCountOf(keySlots);
}

/** Returns the number of uids or key slots in a section. */
export function counterCountOf({ geometry, keySlots }: SectionLayout, section: SectionId): number {
  const keySection = section - sectionCountOf(geometry);
  if (keySlots === undefined || keySection < 0) return uidCountOf(geometry, section);
  return Math.min(keySlots.slotsPerSection, keySlots.slotCount - keySection * keySlots.slotsPerSection);
}

/** Returns the number of key slots in a section, which is 0 for a section of uids. */
export function keySlotCountOf(layout: SectionLayout, section: number): number {
  return section < sectionCountOf(layout.geometry) ? 0 : counterCountOf(layout, section as SectionId);
}

/** Returns the slots in which this set may count keys, or `undefined` if it has none or has retired them. */
export function servedKeySlotsOf({ keySlots }: SectionLayout): KeySlots | undefined {
  return keySlots?.isRetired ? undefined : keySlots;
}

/** The INVALID_ARGUMENT error for a key that was sent to a set that serves none. */
export function keysNotServedError({ keySlots }: SectionLayout): SeqError {
  return invalid(
    keySlots === undefined
      ? "this cluster has no key slots yet: run 'seqctl keys enable' once"
      : "this set serves no keys: they belong to the home set, which 'seqctl set list' shows",
  );
}

/** Returns the key unchanged. Throws INVALID_ARGUMENT unless it is well-formed text of 1 to 512 bytes in UTF-8. */
export function parseKey(value: unknown): string {
  if (typeof value !== 'string') throw invalid(`a key must be a string, got ${show(value)}`);
  // A UTF-16 code unit takes at most three bytes, so most keys need not be measured.
  if (value.length === 0 || value.length * 3 > KEY_BYTES_MAX) checkKeyLength(Buffer.byteLength(value));
  // An encoder would replace a lone surrogate, and each language does that differently.
  if (LONE_SURROGATE.test(value)) throw invalid('a key must be well-formed Unicode, got text with a lone surrogate');
  return value;
}

const LONE_SURROGATE = /\p{Surrogate}/u;

/** Returns the UTF-8 bytes of a key, without normalising it. Throws like parseKey(). */
export function encodeKey(value: unknown): Buffer {
  return Buffer.from(parseKey(value));
}

/** Writes a key or id into `target` as UTF-8, and returns the offset after it. The text must fit. */
export function writeText(text: string, target: Buffer, from: number): number {
  let to = from;
  // For short ASCII text, this loop is cheaper than a call into Node's encoder.
  for (let at = 0, end = text.length <= SHORT_TEXT_MAX ? text.length : 0; at < end; at++) {
    const unit = text.charCodeAt(at);
    if (unit >= 0x80) break;
    target[to++] = unit;
  }
  if (to - from < text.length) {
    target.write(text, from);
    to = from + Buffer.byteLength(text);
  }
  assert(to <= target.length, 'a text fits its buffer, because a truncated key would name another counter');
  return to;
}

const SHORT_TEXT_MAX = 48;

/** Throws INVALID_ARGUMENT unless [from, to) holds 1 to 512 bytes of well-formed UTF-8. Allocates nothing otherwise. */
export function checkKeyBytes(bytes: Uint8Array, from = 0, to = bytes.length): void {
  checkKeyLength(to - from);
  for (let at = from; at < to;) {
    const size = (bytes[at] ?? 0xff) < 0x80 ? 1 : sequenceSizeAt(bytes, at);
    if (size === 0 || at + size > to)
      throw invalid(`a key must be well-formed UTF-8, got an invalid sequence at byte ${at - from}`);
    at += size;
  }
}

function checkKeyLength(sizeBytes: number): void {
  if (sizeBytes < 1 || sizeBytes > KEY_BYTES_MAX)
    throw invalid(`a key must have 1 to ${KEY_BYTES_MAX} bytes of UTF-8, got ${sizeBytes}`);
}

/** Returns the size of a multi-byte UTF-8 sequence, or 0 if it is ill-formed (Unicode, table 3-7). */
function sequenceSizeAt(bytes: Uint8Array, at: number): number {
  const lead = bytes[at] ?? 0;
  if (lead < 0xc2 || lead > 0xf4) return 0;
  const size = Math.clz32(~lead << 24);
  let point = lead & (0x7f >> size);
  for (let next = at + 1; next < at + size; next += 1) {
    const byte = bytes[next] ?? 0;
    if ((byte & 0xc0) !== 0x80) return 0;
    point = (point << 6) | (byte & 0x3f);
  }
  if (size === 3) return point >= 0x800 && (point < 0xd800 || point > 0xdfff) ? size : 0;
  return size === 2 || (point >= 0x1_0000 && point <= 0x10_ffff) ? size : 0;
}

/** Where a key is counted. */
export interface KeyLocation {
  /** The slot among all of the set, in [0, slotCount). */
  readonly keySlot: number;
  readonly section: SectionId;
  /** The slot within the section. */
  readonly slot: Slot;
}

/** Finds the counter of a key. Throws INVALID_ARGUMENT if the key is invalid or the set serves no keys. */
export function locateKey(layout: SectionLayout, key: Uint8Array, sizeBytes = key.length): KeyLocation {
  checkKeyBytes(key, 0, sizeBytes);
  const slots = servedKeySlotsOf(layout);
  if (slots === undefined) throw keysNotServedError(layout);
  const keySlot = keySlotOf(slots, key, 0, sizeBytes);
  const section = sectionCountOf(layout.geometry) + Math.floor(keySlot / slots.slotsPerSection);
  return { keySlot, section: section as SectionId, slot: (keySlot % slots.slotsPerSection) as Slot };
}

/** Names a counter without its key, which may be personal data: by its uid, or else by its key slot. */
export function publicNameOf(
  { geometry, keySlots }: SectionLayout,
  { section, slot }: Pick<KeyLocation, 'section' | 'slot'>,
): { readonly uid?: bigint; readonly keySlot?: number } {
  const keySection = section - sectionCountOf(geometry);
  if (keySlots !== undefined && keySection >= 0) return { keySlot: keySection * keySlots.slotsPerSection + slot };
  return { uid: geometry.firstUid + BigInt(section) * BigInt(geometry.uidsPerSection) + BigInt(slot) };
}

/** Hashes the key in [from, to) to a slot in [0, slotCount). It neither validates the key nor allocates. */
export function keySlotOf({ secret, slotCount }: KeySlots, bytes: Uint8Array, from = 0, to = bytes.length): number {
  return ((sipHashLow(secret, bytes, from, to) >>> 0) % (slotCount >>> 0)) | 0;
}

/**
 * Returns the low 32 bits of SipHash-2-4 (Aumasson and Bernstein, 2012) as a signed integer. Each 64-bit word is a pair
 * of 32-bit locals, and the round is written out in place, so that the state stays out of the heap.
 */
export function sipHashLow(secret: Uint8Array, bytes: Uint8Array, from: number, to: number): number {
  let low0 = wordAt(secret, 0, 4) ^ 0x70736575;
  let high0 = wordAt(secret, 4, 8) ^ 0x736f6d65;
  let low1 = wordAt(secret, 8, 12) ^ 0x6e646f6d;
  let high1 = wordAt(secret, 12, 16) ^ 0x646f7261;
  let low2 = low0 ^ 0x70736575 ^ 0x6e657261;
  let high2 = high0 ^ 0x736f6d65 ^ 0x6c796765;
  let low3 = low1 ^ 0x6e646f6d ^ 0x79746573;
  let high3 = high1 ^ 0x646f7261 ^ 0x74656462;
  // The last block ends with the length. One more pass, with an empty block, is the finalisation.
  const lastBlock = to - ((to - from) & 7);
  for (let at = from; at <= lastBlock + 8; at += 8) {
    const blockLow = wordAt(bytes, at, to);
    const blockHigh = wordAt(bytes, at + 4, to) | (at === lastBlock ? (to - from) << 24 : 0);
    low3 ^= blockLow;
    high3 ^= blockHigh;
    if (at > lastBlock) low2 ^= 0xff;
    for (let round = at > lastBlock ? 4 : 2, word = 0; round > 0; round -= 1) {
      word = (low0 + low1) | 0;
      high0 = (high0 + high1 + Number(word >>> 0 < low0 >>> 0)) | 0;
      low0 = word;
      word = (low1 << 13) | (high1 >>> 19);
      high1 = ((high1 << 13) | (low1 >>> 19)) ^ high0;
      low1 = word ^ low0;
      word = (low2 + low3) | 0;
      high2 = (high2 + high3 + Number(word >>> 0 < low2 >>> 0)) | 0;
      low2 = word;
      word = (low3 << 16) | (high3 >>> 16);
      high3 = ((high3 << 16) | (low3 >>> 16)) ^ high2;
      low3 = word ^ low2;
      word = low0;
      low0 = high0;
      high0 = word;
      word = (low2 + low1) | 0;
      high2 = (high2 + high1 + Number(word >>> 0 < low2 >>> 0)) | 0;
      low2 = word;
      word = (low1 << 17) | (high1 >>> 15);
      high1 = ((high1 << 17) | (low1 >>> 15)) ^ high2;
      low1 = word ^ low2;
      word = (low0 + low3) | 0;
      high0 = (high0 + high3 + Number(word >>> 0 < low0 >>> 0)) | 0;
      low0 = word;
      word = (low3 << 21) | (high3 >>> 11);
      high3 = ((high3 << 21) | (low3 >>> 11)) ^ high0;
      low3 = word ^ low0;
      word = low2;
      low2 = high2;
      high2 = word;
    }
    low0 ^= blockLow;
    high0 ^= blockHigh;
  }
  return low0 ^ low1 ^ low2 ^ low3;
}

/** Reads 32 bits in little-endian order. Bytes from `to` on count as 0. */
function wordAt(bytes: Uint8Array, at: number, to: number): number {
  if (at + 4 <= to)
    return (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8) | ((bytes[at + 2] ?? 0) << 16) | ((bytes[at + 3] ?? 0) << 24);
  let word = 0;
  for (let next = to - 1; next >= at; next -= 1) word = (word << 8) | (bytes[next] ?? 0);
  return word;
}
