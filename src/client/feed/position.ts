import { invalid, show } from '../../base/errors.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import { withArgument } from '../errors.ts';
import { cursorOf, parseCursor, type SeqLike } from '../options.ts';
import type { NumberRange } from './sent-rows.ts';

/** How many early rows a device may have in all, with those that wait only for a recent gap. */
export const SENT_ROWS_MAX = 10_000;
/** How many ranges a `resume` lists, which keeps it at about 1 kB. The rows of later ones are sent again. */
export const RESUME_RANGES_MAX = 200;
/** `r` and the cursor. Each range adds the count of the numbers that were skipped before it, and its own count. */
const RESUME = new RegExp(`^r\\d{1,19}(\\.\\d{1,19}-[1-9]\\d{0,4}){0,${RESUME_RANGES_MAX}}$`);

/** What a device has. */
export interface Position {
  /** It has all rows up to this number. */
  readonly cursor: bigint;
  /** The numbers of its early rows, ascending. They only spare it a repeat, and never move the cursor. */
  readonly early: readonly NumberRange[];
  /** The text that the device has passed, unless that was a plain cursor. */
  readonly resume: string | undefined;
}

/**
 * Returns the decimal cursor in the `resume` of a page. It also accepts the other cursors that a feed does, and
 * throws INVALID_ARGUMENT with the argument 'cursor' for any other value.
 */
export function positionOf(resume: SeqLike | null | undefined): string {
  try {
    return String(parsePosition(resume ?? 0n).cursor);
  } catch (error) {
    throw withArgument(error, 'cursor');
  }
}

/** Throws INVALID_ARGUMENT unless the value is a cursor or a `resume`. */
export function parsePosition(given: unknown): Position {
  if (typeof given !== 'string' || !given.startsWith('r'))
    return { cursor: parseCursor(given, 'a cursor'), early: [], resume: undefined };
  const refusal = (): unknown => invalid(`a resume must be that of a page, unchanged, got ${show(given)}`);
  if (!RESUME.test(given)) throw refusal();
  const [head, ...ranges] = given.slice(1).split('.');
  const cursor = cursorOf(head);
  if (cursor === undefined) throw refusal();
  const early: NumberRange[] = [];
  let [last, total] = [cursor, 0n];
  for (const range of ranges) {
    const [skipped = 0n, count = 0n] = range.split('-').map(BigInt);
    last += skipped + count;
    total += count;
    early.push({ first: last - count + 1n, last });
  }
  if (last > SEQ_MAX || total > SENT_ROWS_MAX) throw refusal();
  return { cursor, early, resume: given };
}

/** `early` has at most SENT_ROWS_MAX numbers, all above the cursor, in ascending order. */
export function resumeOf(cursor: bigint, early: readonly NumberRange[]): string {
  const ranges = early
    .slice(0, RESUME_RANGES_MAX)
    .map(({ first, last }, at) => `.${first - (early[at - 1]?.last ?? cursor) - 1n}-${last - first + 1n}`);
  return `r${cursor}${ranges.join('')}`;
}
