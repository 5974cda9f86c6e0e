import type { Clock } from '../base/clock.js';
import { quote } from '../base/quote.js';

/** A client warns of each cause at most this often. */
const WARN_EVERY_MS = 60_000;
/** Ordinary transactions end within the write timeout, which is 10 s by default. */
export const HELD_MARK_MS = 15_000;
export const SLOW_SLOT_MS = 2_000;

/** Whether the row of a number that stopped a cursor has appeared in the end. */
export type MissingRow = 'late' | 'never';

type DelayCause = 'lateRecord' | 'heldMark' | 'slowSlot' | MissingRow;

const MISSING_ROW_CAUSES: Readonly<Record<MissingRow, string>> = {
  late:
    'appear late. Probably a write runs inside a transaction that the client does not know, or the feed reads a ' +
    'replica: use transaction(), and read the primary',
  never:
    'never appear. Probably rows are filtered, edited or deleted, or several ids share its counter: early rows ' +
    'with a resume avoid the delay',
};

/** Warns of the causes of late messages that no server can see. */
export class DelayWarnings {
  readonly #clock: Clock;
  readonly #onWarning: ((message: string) => void) | undefined;
  readonly #quietUntilMs = new Map<DelayCause, number>();

  constructor(clock: Clock, onWarning: ((message: string) => void) | undefined) {
    this.#clock = clock;
    this.#onWarning = onWarning;
  }

  noteLateRecord(counters: string): void {
    if (!this.#isDue('lateRecord')) return;
    this.#onWarning?.(
      `a record of ${counters} was late, so it is stored again under a new number. Look for locks and a full ` +
        "connection pool in its database, or allow more time with 'seqctl lease set --write-timeout'",
    );
  }

  /** A device waits for a mark that has not moved for `heldMs`. */
  noteHeldMark(id: unknown, mark: bigint, heldMs: number): void {
    if (heldMs < HELD_MARK_MS || !this.#isDue('heldMark')) return;
    this.#onWarning?.(
      `the mark of ${showId(id)} has stayed at ${mark} for ${Math.floor(heldMs / 1_000)} s, because an open ` +
        'transaction has written to that counter. Its cursors wait until you end that transaction, which ' +
        'seqsvr_mark.holders(id) finds in PostgreSQL, and seqsvr_mark_holders(id) in MySQL',
    );
  }

  noteSlotWait(id: unknown, waitedMs: number): void {
    if (waitedMs < SLOW_SLOT_MS || !this.#isDue('slowSlot')) return;
    this.#onWarning?.(
      `a read of ${showId(id)} waited ${Math.floor(waitedMs / 1_000)} s for a slot of its feed. ` +
        "Make the feed's query faster, or raise its concurrency",
    );
  }

  noteFrequentGaps(id: unknown, row: MissingRow): void {
    if (!this.#isDue(row)) return;
    this.#onWarning?.(`the cursor of ${showId(id)} often waits for numbers whose rows ${MISSING_ROW_CAUSES[row]}`);
  }

  #isDue(cause: DelayCause): boolean {
    const nowMs = this.#clock.nowMs();
    if (nowMs < (this.#quietUntilMs.get(cause) ?? nowMs)) return false;
    this.#quietUntilMs.set(cause, nowMs + WARN_EVERY_MS);
    return true;
  }
}

/** Formats the whole id of a feed, so that an operator can look it up. */
export function showId(id: unknown): string {
  if (!ArrayBuffer.isView(id)) return quote(String(id));
  return `0x${Buffer.from(id.buffer, id.byteOffset, id.byteLength).toString('hex')}`;
}
