import { Canceller, type CancelSignal, onAbort } from '../../base/cancellation.js';
import { type Clock, sleep } from '../../base/clock.js';
import { SeqError, show } from '../../base/errors.js';
import { backoffMs, type Random } from '../../base/random.js';
import { abortedError, closedError } from '../errors.js';
import type { Reader } from '../reading/reader.js';
import type { SharedWatches, WatchReader } from '../reading/shared-watches.js';
import { higherOf } from '../reading/stable-tracker.js';
import type { Target } from '../routing/table.js';
import { type CounterCheck, FOLLOW_IDLE_AFTER_MS, SAMPLE_EVERY_MS } from './counter-check.js';
import type { Marks } from './marks.js';
import { withArgument } from './options.js';
import { type Page, Paging, type PagingOptions } from './paging.js';

/** A waiting sync holds an unmoved cursor back for this long, because the device would ask again immediately. */
const HOLD_BACK_MS = 1_000;
/** The backoff of a follow after a failed callback. */
const RETRY_BACKOFF = { baseMs: 200, maxMs: 5_000 };

/** What the readers of one feed share. */
export interface FeedParts<Row, Id> extends PagingOptions<Row> {
  readonly clock: Clock;
  readonly random: Random;
  readonly reader: Reader;
  readonly watches: SharedWatches;
  readonly check: CounterCheck;
  readonly clientClosing: CancelSignal;
  readonly feedClosing: CancelSignal;
  readonly marks: Marks<Id> | undefined;
  readonly timeoutMs: number;
  readonly report: (error: unknown, id: Id) => void;
  readonly warn: (message: string) => void;
}

interface Device<Row, Id> {
  readonly id: Id;
  /** The id as JSON. */
  readonly key: string;
  readonly target: Target;
  readonly cursor: bigint;
  readonly signal: AbortSignal | undefined;
  readonly read: (after: bigint, limit: number, signal: CancelSignal) => Promise<readonly Row[]>;
}

/**
 * Serves one call of sync() or follow(), or one id of syncMany(). It learns the stable number, THEN raises the mark,
 * and THEN reads.
 */
export class DeviceReader<Row, Id> implements WatchReader {
  readonly #feed: FeedParts<Row, Id>;
  readonly #device: Device<Row, Id>;
  readonly #paging: Paging<Row>;
  readonly #ended = new Canceller();
  #detach: (() => void) | undefined;
  #leaveWatch: (() => void) | undefined;
  /** The counter's highest number, as far as this device has heard. */
  #latest = 0n;
  /** The stable number, or the device's first cursor while that is higher. */
  #upTo: bigint;
  /** How far the cursor may go: `upTo`, or the mark if that is lower. */
  #safe: bigint;
  /** A row may have been committed since the last read began. */
  #hasHint = false;
  /** Something has happened since the last raise began. */
  #isDue = false;
  #resume: (() => void) | undefined;
  /** This follow must read once without news, in case its rows are above the counter. */
  #isSample = false;
  #cancelSample: (() => void) | undefined;
  /** The error that ends a follow, until next() has thrown it. */
  #failure: unknown;

  constructor(feed: FeedParts<Row, Id>, device: Device<Row, Id>) {
    this.#feed = feed;
    this.#device = device;
    this.#paging = new Paging(device.cursor, feed);
    this.#upTo = device.cursor;
    this.#safe = device.cursor;
  }

  get id(): Id {
    return this.#device.id;
  }

  /** No row is above a cursor that equals `latest`. */
  get isIdle(): boolean {
    const { cursor } = this.#device;
    return this.#latest === cursor && this.#safe === cursor;
  }

  get hasStableNews(): boolean {
    return this.#upTo > this.#device.cursor;
  }

  /** Whether the stable number and the mark are both above the first cursor. */
  get canMove(): boolean {
    return this.#safe > this.#device.cursor;
  }

  get hasMoved(): boolean {
    return this.#paging.cursor > this.#device.cursor;
  }

  async sync(waitMs: number): Promise<Page<Row>> {
    const { clock } = this.#feed;
    const startedAtMs = clock.nowMs();
    this.#attach(() => this.end(stopErrorOf(this.#feed, this.#device.signal)));
    try {
      await this.ask();
      for (;;) {
        await this.raise();
        const waitedMs = clock.nowMs() - startedAtMs;
        if (this.canMove || waitedMs >= waitMs) return await this.#readUnlessIdle();
        this.#listen({ isChecked: true });
        if (waitedMs >= HOLD_BACK_MS && this.#expectsEarlyRows) {
          const page = await this.read();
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
    if (this.#detach === undefined && !this.#ended.aborted) {
      this.#offerSample(FOLLOW_IDLE_AFTER_MS);
      this.#attach(() => this.end());
    }
    this.#listen({ isChecked: false });
    for (let attempt = 0; !this.#ended.aborted; ) {
      try {
        if (attempt === 0 && !this.#paging.hasRest) await this.#untilDue();
        await this.raise();
        const after = this.#paging.cursor;
        if (this.#safe > after || this.#expectsEarlyRows || this.#paging.hasRest || this.#isSample) {
          const page = await this.read();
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
    this.#cancelSample?.();
    this.#feed.marks?.removeListener(this.#device.key, this.#wake);
    this.#leaveWatch?.();
    this.#wake();
  }

  /** Keeps only the newest numbers, so a slow device costs no memory. */
  onNews(upTo: bigint, latest: bigint): void {
    this.#upTo = higherOf(this.#upTo, upTo);
    this.#latest = higherOf(this.#latest, latest);
    this.#hasHint = true;
    this.#cancelSample?.();
    this.#wake();
  }

  onError(error: unknown): void {
    this.#fail(withArgument(error));
  }

  #fail(error: unknown): void {
    if (!this.#ended.aborted) this.#failure = error;
    this.end(error);
  }

  get #expectsEarlyRows(): boolean {
    return this.#hasHint && this.#paging.acceptsEarlyRows;
  }

  /** Competes for the feed's samples until this follow gets one, or has news and so reads anyway. */
  #offerSample(afterMs: number): void {
    this.#cancelSample = this.#feed.clock.after(afterMs, () => {
      this.#isSample = this.#feed.check.takeSample();
      if (this.#isSample) this.#wake();
      else this.#offerSample(SAMPLE_EVERY_MS);
    });
  }

  /** A closed feed is an error for a follow too, so that its endpoint can send the device to another process. */
  #attach(stop: () => void): void {
    const { clientClosing, feedClosing } = this.#feed;
    const { signal } = this.#device;
    const onClose = (): void => (feedClosing.aborted ? this.#fail(feedClosing.reason) : stop());
    this.#detach = onAbort([clientClosing, feedClosing, signal], onClose);
    if (clientClosing.aborted || feedClosing.aborted || signal?.aborted) onClose();
  }

  async ask(): Promise<void> {
    const { reader } = this.#feed;
    const { target, cursor } = this.#device;
    try {
      const { answer, tracker } = await reader.ask(target, cursor, { ...reader.termsOf({}), signal: this.#ended });
      this.#upTo = higherOf(cursor, tracker.stable);
      this.#latest = answer.latest;
    } catch (error) {
      throw this.#ended.aborted ? this.#ended.reason : withArgument(error);
    }
  }

  #listen({ isChecked }: { readonly isChecked: boolean }): void {
    if (this.#leaveWatch !== undefined || this.#ended.aborted) return;
    const { target, cursor } = this.#device;
    try {
      this.#leaveWatch = this.#feed.watches.join(target, this, { cursor, isChecked });
    } catch (error) {
      this.onError(error);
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

  async raise(): Promise<void> {
    if (this.#ended.aborted) throw this.#ended.reason;
    const { marks } = this.#feed;
    const { id, key } = this.#device;
    const upTo = this.#upTo;
    this.#isDue = false;
    // `safe` begins at the device's own cursor, so that is never raised. It could lock timely writers out.
    if (marks === undefined || upTo <= this.#safe) this.#safe = upTo;
    else this.#safe = higherOf(this.#safe, await marks.raise({ id, key, upTo }, this.#ended, this.#wake));
  }

  /** A new device reads anyway, in case its rows are above the counter. */
  #readUnlessIdle(): Page<Row> | Promise<Page<Row>> {
    const { cursor } = this.#device;
    const mustRead = cursor === 0n || !this.isIdle || this.#feed.check.takeSample();
    return mustRead ? this.read() : { rows: [], cursor: String(cursor), more: false };
  }

  async read(): Promise<Page<Row>> {
    this.#hasHint = false;
    this.#isSample = false;
    for (;;) {
      const scan = this.#paging.newScan(this.#safe);
      let state;
      do state = scan.add(await this.#device.read(scan.after, scan.terms.limit, this.#ended));
      while (state === 'incomplete');
      if (state === 'repeated')
        this.#feed.warn(
          `a read of ${show(this.#device.id)} above ${scan.after} repeated its rows: it must use \`after\``,
        );
      if (scan.groups.length > 0 && scan.after > this.#latest) await this.#feed.check.confirm(this.#device, scan.after);
      if (this.#ended.aborted) throw this.#ended.reason;
      const page = this.#paging.cut(scan);
      if (page !== undefined) return page;
    }
  }
}

/** Returns the error that ends a call of this feed, or `undefined` while the call may go on. */
export function stopErrorOf<Row, Id>(feed: FeedParts<Row, Id>, signal: AbortSignal | undefined): unknown {
  if (feed.feedClosing.aborted) return feed.feedClosing.reason;
  if (feed.clientClosing.aborted) return closedError();
  return signal?.aborted ? abortedError(signal).with({ definite: true }) : undefined;
}
