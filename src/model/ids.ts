import { assert } from '../base/assert.ts';
import { SeqError, show } from '../base/errors.ts';

declare const brand: unique symbol;
type Brand<Base, Name extends string> = Base & { readonly [brand]: Name };

/** A numeric user id, in [0, 2^64). */
export type Uid = Brand<bigint, 'Uid'>;
/** Identifies a section, a range of uids that share one maxSeq. Sections are numbered from 0 within their set. */
export type SectionId = Brand<number, 'SectionId'>;
/** The index of a uid within its section, in [0, uidsPerSection). */
export type Slot = Brand<number, 'Slot'>;
/** A sequence number. Allocated numbers are in [1, 2^63-1], and 0 means "none yet". */
export type Seq = Brand<bigint, 'Seq'>;
/** The name of an AllocSvr, which is stable across restarts. */
export type AllocId = Brand<string, 'AllocId'>;
/** Identifies one life of an AllocSvr process: 128 random bits as 32 hex digits. */
export type Incarnation = Brand<string, 'Incarnation'>;
/** Counts the owners of a section within a generation. It is 0 if the section has never had an owner. */
export type Epoch = Brand<number, 'Epoch'>;

export const UID_MAX = 2n ** 64n - 1n;
/** The largest sequence number, chosen to fit a signed 64-bit database column. */
export const SEQ_MAX = (2n ** 63n - 1n) as Seq;
export const NO_SEQ = 0n as Seq;

/**
 * Parses a uid from a bigint, a safe integer or a decimal string. All external input must pass through here. Throws
 * INVALID_ARGUMENT for any other type, or for a value outside [0, 2^64).
 */
export function parseUid(value: unknown): Uid {
  const uid = toBigint(value);
  if (uid === undefined) throw invalidUid(value, 'must be a bigint, a safe integer or a decimal string');
  if (uid < 0n || uid > UID_MAX) throw invalidUid(value, `must be in [0, ${UID_MAX}]`);
  return uid as Uid;
}

/** Parses how many numbers a call requests. Throws INVALID_ARGUMENT unless it is an integer in [1, limit]. */
export function parseCount(value: unknown, limit: number): number {
  if (typeof value !== 'number' || !Number.isInteger(value) || value < 1 || value > limit) {
    throw new SeqError('INVALID_ARGUMENT', `count must be a whole number in [1, ${limit}], got ${show(value)}`);
  }
  return value;
}

/** Parses the target of an advance. Throws INVALID_ARGUMENT unless it is a bigint in [1, 2^63-1]. */
export function parseSeq(value: unknown): Seq {
  if (typeof value !== 'bigint' || value < 1n || value > SEQ_MAX) {
    throw new SeqError('INVALID_ARGUMENT', `a number must be a bigint in [1, ${SEQ_MAX}], got ${show(value)}`);
  }
  return value as Seq;
}

/**
 * Throws INVALID_ARGUMENT for a floor above SEQ_MAX. No counter can exceed SEQ_MAX, so such a floor is a caller's
 * mistake and not evidence of a second owner.
 */
export function parseFloor(floor: bigint): bigint {
  if (floor > SEQ_MAX)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a floor must be an allocated number, at most ${SEQ_MAX} (2^63-1), got ${floor}`,
    );
  return floor;
}

/** Parses a node name, which must be safe in file names, metric labels and terminals. Throws INVALID_ARGUMENT. */
export function parseName(value: string, what: string): string {
  if (!isName(value)) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${what} must be 1 to 63 of [A-Za-z0-9._-], starting with a letter or digit, got ${show(value)}`,
    );
  }
  return value;
}

/** Validates a name without throwing, for callers that must not reveal the value in an error. */
export function isName(value: string): boolean {
  return /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/.test(value);
}

export function parseAllocId(value: string): AllocId {
  return parseName(value, 'alloc id') as AllocId;
}

export function parseIncarnation(value: string): Incarnation {
  if (!/^[0-9a-f]{32}$/.test(value)) {
    throw new SeqError('INVALID_ARGUMENT', `incarnation must be 32 hex digits, got ${show(value)}`);
  }
  return value as Incarnation;
}

/** The to...() functions brand values that this program computed, so an invalid value is a bug. */
export function toSeq(value: bigint): Seq {
  assert(value >= 0n && value <= SEQ_MAX, 'seq outside [0, 2^63-1]');
  return value as Seq;
}

export function toUid(value: bigint): Uid {
  assert(value >= 0n && value <= UID_MAX, 'uid outside [0, 2^64)');
  return value as Uid;
}

export function toEpoch(value: number): Epoch {
  assert(Number.isSafeInteger(value) && value >= 0, 'epoch is not a whole number');
  return value as Epoch;
}

export function toSectionId(value: number): SectionId {
  assert(Number.isSafeInteger(value) && value >= 0, 'section is not a whole number');
  return value as SectionId;
}

function toBigint(value: unknown): bigint | undefined {
  if (typeof value === 'bigint') return value;
  if (typeof value === 'number') return Number.isSafeInteger(value) ? BigInt(value) : undefined;
  if (typeof value === 'string') return /^-?\d{1,40}$/.test(value) ? BigInt(value) : undefined;
  return undefined;
}

function invalidUid(value: unknown, rule: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', `uid ${rule}, got ${show(value)}`);
}
