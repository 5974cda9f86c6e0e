import { Canceller, type CancelSignal, onAbort } from '../../base/cancellation.js';
import { type Clock, sleep } from '../../base/clock.js';
import { optional, SeqError } from '../../base/errors.js';
import { backoffMs, type Random } from '../../base/random.js';
import type { Counter } from '../counter.js';
import { abortedError, closedError } from '../errors.js';
import type { StableRange } from '../reading/reader.js';
import { higherOf } from '../reading/stable-tracker.js';
import type { Marks } from './marks.js';
import { type Page, Paging, type PagingOptions } from './paging.js';

/** A waiting sync holds an unmoved cursor back for this long, because the device would ask again immediately. */
const HOLD_BACK_MS = 1_000;
/** The backoff of a follow after a failed callback. */
const RETRY_BACKOFF = { baseMs: 200, maxMs: 5_000 };

/** What the readers of one feed share. */
export interface FeedParts<Row, Id> extends PagingOptions<Row> {
  readonly clock: Clock;
  readonly random: Random;
  readonly closing: CancelSignal;
  readonly marks: Marks<Id> | undefined;
  readonly report: (error: unknown, id: Id) => void;
}

interface Device<Row, Id> {
  readonly id: Id;
  /** The id as JSON. */
  readonly key: string;
  readonly counter: Counter;
  readonly cursor: bigint;
  readonly signal: AbortSignal | undefined;
  readonly read: (after: bigint, limit: number, signal: CancelSignal) => Promise<readonly Row[]>;
}

/** Serves one call of sync() or follow(). It learns the stable number, THEN raises the mark, and THEN reads. */
export class DeviceReader<Row, Id> {
  readonly #feed: FeedParts<Row, Id>;
  readonly #device: Device<Row, Id>;
  readonly #paging: Paging<Row>;
  readonly #ended = new Canceller();
  #detach: (() => void) | undefined;
  #ranges: AsyncIterableIterator<StableRange> | undefined;
  /** The stable number, or the device's first cursor while that is higher. */
  #upTo: bigint;
  /** How far the cursor may go: `upTo`, or the mark if that is lower. */
  #safe: bigint;
  /** A row may have been committed since the last read began. */
  #hasHint = false;
  /** Something has happened since the last raise began. */
  #isDue = false;
  #resume: (() => void) | undefined;
  /** The error that ends a follow, until next() has thrown it. */
  #failure: unknown;

  constructor(feed: FeedParts<Row, Id>, device: Device<Row, Id>) {
    this.#feed = feed;
    this.#device = device;
    this.#paging = new Paging(device.cursor, feed);
    this.#upTo = device.cursor;
    this.#safe = device.cursor;
  }

  async sync(waitMs: number): Promise<Page<Row>> {
    const { clock, closing } = this.#feed;
    const { counter, cursor, signal } = this.#device;
    const startedAtMs = clock.nowMs();
    this.#attach(() => this.end(closing.aborted ? closedError() : abortedError(signal).with({ definite: true })));
    try {
      this.#upTo = await counter.stable({ after: cursor, waitMs: 0, ...optional('signal', signal) });
      for (;;) {
        await this.#raise();
        const waitedMs = clock.nowMs() - startedAtMs;
        if (this.#safe > cursor || waitedMs >= waitMs) return await this.#read();
        if (this.#ranges === undefined) void this.#listen();
        if (waitedMs >= HOLD_BACK_MS && this.#expectsEarlyRows) {
          const page = await this.#read();
          if (page.rows.length > 0) return page;
        }
        const untilMs = startedAtMs + (this.#expectsEarlyRows ? Math.min(HOLD_BACK_MS, waitMs) : waitMs);
        const cancelTimer = clock.after(Math.max(0, Math.ceil(untilMs - clock.nowMs())), this.#wake);
        await this.#untilDue();
        cancelTimer();
      }
    } finally {
      this.end();
    }
  }

  /** Returns the next page of a follow, or `undefined` once that has ended. Calls must not overlap. */
  async next(): Promise<Page<Row> | undefined> {
    const { clock, random, report } = this.#feed;
    if (this.#detach === undefined && !this.#ended.aborted) this.#attach(() => this.end());
    if (this.#ranges === undefined && !this.#ended.aborted) void this.#listen();
    for (let attempt = 0; !this.#ended.aborted; ) {
      try {
        if (attempt === 0 && !this.#paging.hasRest) await this.#untilDue();
        await this.#raise();
        const after = this.#paging.cursor;
        if (this.#safe > after || this.#expectsEarlyRows || this.#paging.hasRest) {
          const page = await this.#read();
          if (page.rows.length > 0 || this.#paging.cursor > after) return page;
        }
        attempt = 0;
      } catch (error) {
        if (SeqError.is(error, 'INVALID_ARGUMENT')) this.#fail(error);
        if (this.#ended.aborted) break;
        this.#hasHint = true;
        report(error, this.#device.id);
        await sleep(clock, backoffMs(random, { attempt: attempt++, ...RETRY_BACKOFF }), this.#ended);
      }
    }
    const failure = this.#failure;
    this.#failure = undefined;
    if (failure !== undefined) throw failure;
    return undefined;
  }

  /** Stops all work. A running sync rejects with `reason`. Idempotent. */
  end(reason?: unknown): void {
    this.#ended.abort(reason);
    this.#detach?.();
    this.#feed.marks?.removeListener(this.#device.key, this.#wake);
    void this.#ranges?.return?.();
    this.#wake();
  }

  get #expectsEarlyRows(): boolean {
    return this.#hasHint && this.#paging.acceptsEarlyRows;
  }

  #attach(stop: () => void): void {
    const { closing } = this.#feed;
    const { signal } = this.#device;
    this.#detach = onAbort([closing, signal], stop);
    if (closing.aborted || signal?.aborted) stop();
  }

  #fail(error: unknown): void {
    if (!this.#ended.aborted) this.#failure = error;
    this.end(error);
  }

  /** Keeps only the newest range, so a slow device costs no memory. */
  async #listen(): Promise<void> {
    try {
      this.#ranges = this.#device.counter.follow(this.#device.cursor, { early: this.#feed.early });
      for await (const { upTo } of this.#ranges) {
        this.#upTo = higherOf(this.#upTo, upTo);
        this.#hasHint = true;
        this.#wake();
      }
    } catch (error) {
      this.#fail(error);
    }
  }

  readonly #wake = (): void => {
    this.#isDue = true;
    this.#resume?.();
    this.#resume = undefined;
  };

  #untilDue(): Promise<void> | undefined {
    return this.#isDue ? undefined : new Promise((resolve) => (this.#resume = resolve));
  }

  async #raise(): Promise<void> {
    if (this.#ended.aborted) throw this.#ended.reason;
    const { marks } = this.#feed;
    const { id, key } = this.#device;
    const upTo = this.#upTo;
    this.#isDue = false;
    // `safe` begins at the device's own cursor, so that is never raised. It could lock timely writers out.
    if (marks === undefined || upTo <= this.#safe) this.#safe = upTo;
    else this.#safe = higherOf(this.#safe, await marks.raise({ id, key, upTo }, this.#ended, this.#wake));
  }

  async #read(): Promise<Page<Row>> {
    this.#hasHint = false;
    for (;;) {
      const rows = await this.#device.read(this.#paging.cursor, this.#paging.limit, this.#ended);
      const page = this.#paging.cut(rows, this.#safe);
      if (page !== undefined) return page;
    }
  }
}
