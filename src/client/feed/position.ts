import { invalid, show } from '../../base/errors.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import { withArgument } from '../errors.ts';
import { cursorOf, parseCursor, type SeqLike } from '../options.ts';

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
  readonly early: readonly bigint[];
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
  const early: bigint[] = [];
  let last = cursor;
  for (const range of ranges) {
    const [skipped = 0n, count = 0n] = range.split('-').map(BigInt);
    const end = last + skipped + count;
    if (end > SEQ_MAX || early.length + Number(count) > SENT_ROWS_MAX) throw refusal();
    for (last += skipped; last < end;) early.push(++last);
  }
  return { cursor, early, resume: given };
}

/** `early` has at most SENT_ROWS_MAX numbers, all above the cursor, in ascending order. */
export function resumeOf(cursor: bigint, early: readonly bigint[]): string {
  const ranges: { readonly skipped: bigint; count: number }[] = [];
  let last = cursor;
  for (const seq of early) {
    const current = ranges.at(-1);
    if (current !== undefined && seq === last + 1n) current.count += 1;
    else if (ranges.length < RESUME_RANGES_MAX) ranges.push({ skipped: seq - last - 1n, count: 1 });
    else break;
    last = seq;
  }
  return `r${cursor}${ranges.map(({ skipped, count }) => `.${skipped}-${count}`).join('')}`;
}
