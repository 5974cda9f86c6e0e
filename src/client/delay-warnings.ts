import type { Clock } from '../base/clock.ts';
import { quote } from '../base/quote.ts';

/** A client warns of each cause at most this often for one counter. */
const WARN_EVERY_MS = 60_000;
/** How many counters it names for one cause in that time. */
export const WARNED_COUNTERS_MAX = 10;
/** A transaction that holds a mark for this long delays messages noticeably. */
export const HELD_MARK_MS = 5_000;
export const SLOW_SLOT_MS = 2_000;

/** Whether the row of a number that stopped a cursor has appeared in the end. */
export type MissingRow = 'late' | 'never';

/** The sections of docs/late-messages.md. */
const SECTIONS = {
  lateRecord: 'a-writer-is-slow',
  heldMark: 'a-transaction-holds-the-mark',
  slowSlot: 'reads-wait-for-a-slot',
  late: 'a-number-has-no-row',
  never: 'a-number-has-no-row',
} as const;

type DelayCause = keyof typeof SECTIONS;

const MISSING_ROW_CAUSES: Readonly<Record<MissingRow, string>> = {
  late:
    'waits often or long for numbers whose rows appear late. Probably a write runs inside a transaction that the ' +
    'client does not know, or the feed reads a replica: use transaction(), and read the primary',
  never:
    'often waits for numbers whose rows never appear. Probably rows are filtered, edited or deleted, or several ids ' +
    'share its counter: early rows with a resume avoid the delay',
};

/** Warns of the causes of late messages that no server can see. */
export class DelayWarnings {
  readonly #clock: Clock;
  readonly #onWarning: ((message: string) => void) | undefined;
  readonly #warned = new Map<DelayCause, { readonly untilMs: number; readonly ids: Set<string> }>();

  constructor(clock: Clock, onWarning: ((message: string) => void) | undefined) {
    this.#clock = clock;
    this.#onWarning = onWarning;
  }

  noteLateRecord(counters: string): void {
    this.#warn(
      'lateRecord',
      counters,
      `a record of ${counters} was late, so it is saved again under a new number. Look for locks and a full ` +
        "connection pool in its database, or allow more time with 'seqctl lease set --write-timeout'",
    );
  }

  /** A device waits for a mark that has not moved for `heldMs`. */
  noteHeldMark(id: unknown, mark: bigint, heldMs: number): void {
    if (heldMs < HELD_MARK_MS) return;
    const shown = showId(id);
    this.#warn(
      'heldMark',
      shown,
      `the mark of ${shown} has stayed at ${mark} for ${Math.floor(heldMs / 1_000)} s, because an open ` +
        'transaction has written to that counter, or because a replica lags. Its cursors wait until you end such a ' +
        'transaction, which seqsvr_mark.holders(id) finds in PostgreSQL, and seqsvr_mark_holders(id) in MySQL',
    );
  }

  noteSlotWait(id: unknown, waitedMs: number): void {
    if (waitedMs < SLOW_SLOT_MS) return;
    const shown = showId(id);
    this.#warn(
      'slowSlot',
      shown,
      `a read of ${shown} waited ${Math.floor(waitedMs / 1_000)} s for a slot of its feed. ` +
        "Make the feed's query faster, or raise its concurrency",
    );
  }

  noteGaps(id: unknown, row: MissingRow): void {
    const shown = showId(id);
    this.#warn(row, shown, `the cursor of ${shown} ${MISSING_ROW_CAUSES[row]}`);
  }

  #warn(cause: DelayCause, id: string, message: string): void {
    const nowMs = this.#clock.nowMs();
    let warned = this.#warned.get(cause);
    if (warned === undefined || nowMs >= warned.untilMs) {
      warned = { untilMs: nowMs + WARN_EVERY_MS, ids: new Set() };
      this.#warned.set(cause, warned);
    }
    if (warned.ids.has(id) || warned.ids.size >= WARNED_COUNTERS_MAX) return;
    warned.ids.add(id);
    this.#onWarning?.(`${message}. See docs/late-messages.md#${SECTIONS[cause]}`);
  }
}

/** Formats the whole id of a feed, so that an operator can look it up. */
export function showId(id: unknown): string {
  if (!ArrayBuffer.isView(id)) return quote(String(id));
  return `0x${Buffer.from(id.buffer, id.byteOffset, id.byteLength).toString('hex')}`;
}
