import { crc32 } from 'node:zlib';
import { invalid, SeqError, show } from '../../base/errors.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import { withArgument } from '../errors.ts';
import { cursorOf, parseCursor, type SeqLike } from '../options.ts';
import type { NumberRange } from './sent-rows.ts';

/** How many early rows a device may have in all, with those that wait only for a recent gap. */
export const SENT_ROWS_MAX = 10_000;
/** How many ranges a `resume` lists, which keeps it at about 1 kB. The rows of later ones are sent again. */
export const RESUME_RANGES_MAX = 200;
/** "The format of `resume`" in docs/reader-protocol.md explains the parts. */
const RESUME = new RegExp(
  String.raw`^r(\d{1,19})((?:\.\d{1,19}-[1-9]\d{0,4}){0,${RESUME_RANGES_MAX}})` +
    String.raw`(?:~([\da-f]{8})(?:~p(\d{1,19}))?(?:~s(\d{1,19})-(\d{1,15}))?)?$`,
);
const VOUCHED = /^r(\d{1,19})~v$/;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

/** Until a time, a device's reads may begin above its early rows instead of at its cursor. */
export interface Skip {
  readonly upTo: bigint;
  /** On the wall clock, because the next poll may reach another process. It decides only when rows are read again. */
  readonly untilMs: number;
}

/** What a `resume` says. */
export interface Resume {
  /** The device has all rows up to this number. */
  readonly cursor: bigint;
  /** The numbers of its early rows, ascending. They only spare it a repeat, and never move the cursor. */
  readonly early: readonly NumberRange[];
  /** The checksum of its id. A plain cursor and a `resume` without a suffix have none. */
  readonly checksum?: string | undefined;
  /** The device never had a row whose tombstone is at or below this number. */
  readonly purged: bigint;
  readonly skip?: Skip | undefined;
}

/** What a device has. */
export interface Position extends Resume {
  /** The text that the device has passed, unless that was a number or came from resumeAt(). */
  readonly resume?: string | undefined;
}

/**
 * Returns the decimal cursor in the `resume` of a page. It also accepts a number, and throws INVALID_ARGUMENT with the
 * argument 'cursor' for any other value.
 */
export function positionOf(resume: SeqLike | null | undefined): string {
  return String(parsePosition(resume).cursor);
}

/**
 * Turns a number into a `resume`, and returns a `resume` unchanged. You vouch that the device has ALL rows of its id up
 * to that number, as it does for the `cursor` of a page. The highest number of its rows does not prove that. Throws
 * INVALID_ARGUMENT with the argument 'cursor' for any other value.
 */
export function resumeAt(cursor: SeqLike | null | undefined): string {
  const position = parsePosition(cursor);
  return position.resume ?? `r${position.cursor}~v`;
}

/** Returns eight hexadecimal digits that are the same in all libraries. Text counts as its UTF-8. */
export function checksumOf(id: unknown): string {
  const bytes = ArrayBuffer.isView(id) ? (id as Uint8Array) : String(id);
  const sum = crc32(bytes);
  // toString(16) alone would take a fifth of an idle poll.
  return `${HEX[sum >>> 24]}${HEX[(sum >>> 16) & 255]}${HEX[(sum >>> 8) & 255]}${HEX[sum & 255]}`;
}

/** Parses what a device has passed to a feed. Throws INVALID_ARGUMENT, or OUT_OF_RANGE for another id's `resume`. */
export function parseDevicePosition(given: unknown, feed: { checksum: string; early: boolean }): Position {
  const position = parsePosition(given);
  if (feed.early && position.cursor > 0n && !isResumeText(given))
    throw refusal(
      `a feed with early rows takes the resume of a page, or 0, got the number ${position.cursor}: ` +
        'if the device has all rows up to that number, pass it through resumeAt',
    );
  if (position.checksum !== undefined && position.checksum !== feed.checksum)
    throw mustRestartError(`the resume ${show(given)} belongs to another id`);
  return position;
}

/** Throws INVALID_ARGUMENT with the argument 'cursor' unless the value is a number, a `resume` or absent. */
export function parsePosition(given: unknown): Position {
  const number = isResumeText(given) ? given.endsWith('v') && VOUCHED.exec(given)?.[1] : (given ?? 0n);
  if (isResumeText(given) && !number) return parseResume(given);
  try {
    return { cursor: parseCursor(number, 'a cursor'), early: [], purged: 0n };
  } catch (error) {
    throw withArgument(error, 'cursor');
  }
}

/** `early` has at most SENT_ROWS_MAX numbers, all above the cursor, in ascending order. */
export function resumeOf({ cursor, early, checksum, purged, skip }: Resume): string {
  const ranges = early
    .slice(0, RESUME_RANGES_MAX)
    .map(({ first, last }, at) => `.${first - (early[at - 1]?.last ?? cursor) - 1n}-${last - first + 1n}`);
  const purge = purged > cursor ? `~p${purged}` : '';
  const skipped = skip && early.length <= RESUME_RANGES_MAX ? `~s${skip.upTo}-${skip.untilMs}` : '';
  return `r${cursor}${ranges.join('')}~${checksum}${purge}${skipped}`;
}

/** The error that tells a device to discard its copy. */
export function mustRestartError(cause: string): SeqError {
  const options = { definite: true, argument: 'cursor' } as const;
  return new SeqError('OUT_OF_RANGE', `${cause}: the device must discard its rows, and start from 0`, options);
}

function isResumeText(given: unknown): given is string {
  return typeof given === 'string' && given.startsWith('r');
}

function parseResume(resume: string): Position {
  const fail = (): never => {
    throw refusal(`a resume must be that of a page, unchanged, got ${show(resume)}`);
  };
  const [, head, ranges = '', checksum, purged, skipUpTo, untilMs] = RESUME.exec(resume) ?? fail();
  const cursor = BigInt(head ?? 0);
  const early: NumberRange[] = [];
  let last = cursor;
  let total = 0n;
  for (const range of ranges === '' ? [] : ranges.split('.').slice(1)) {
    const [skipped = 0n, count = 0n] = range.split('-').map(BigInt);
    last += skipped + count;
    total += count;
    early.push({ first: last - count + 1n, last });
  }
  if (last > SEQ_MAX || total > SENT_ROWS_MAX) fail();
  const skip = skipUpTo === undefined ? undefined : { upTo: cursorOf(skipUpTo) ?? fail(), untilMs: Number(untilMs) };
  return { cursor, early, checksum, purged: purged === undefined ? 0n : (cursorOf(purged) ?? fail()), skip, resume };
}

function refusal(message: string): unknown {
  return withArgument(invalid(message), 'cursor');
}
