import { Canceller, type CancelSignal, onAbort } from '../../base/cancellation.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { noRecentError, type RecentRange } from '../../model/recent.ts';
import { type DelayWarnings, showId } from '../delay-warnings.ts';
import { abortedError, closedError, withArgument } from '../errors.ts';
import type { Reader } from '../reading/reader.ts';
import type { HeardAnswer, SharedWatches, WatchReader } from '../reading/shared-watches.ts';
import { higherOf, type StableTracker } from '../reading/stable-tracker.ts';
import type { Target } from '../routing/table.ts';
import { type CounterCheck, FOLLOW_IDLE_AFTER_MS, rowAboveError, SAMPLE_EVERY_MS } from './counter-check.ts';
import type { Gaps } from './gaps.ts';
import type { Marks } from './marks.ts';
import { type Page, Paging, type PagingOptions } from './paging.ts';
import type { Position } from './position.ts';
import { Scan } from './scan.ts';

/** A waiting sync holds an unmoved cursor back for this long, because the device would ask again immediately. */
const HOLD_BACK_MS = 1_000;
/** While a waiting device gets nothing new behind a gap, it checks this often that a short result is the end. */
const FULL_SCAN_EVERY_MS = 1_000;
/** The backoff of a follow after a failed callback. */
const RETRY_BACKOFF = { baseMs: 200, maxMs: 5_000 };
const NAMED_CODES: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'RESOURCE_EXHAUSTED', 'TIMEOUT']);

/** What the readers of one feed share. */
export interface FeedParts<Row, Id> extends PagingOptions<Row> {
  readonly clock: Clock;
  readonly random: Random;
  readonly reader: Reader;
  readonly watches: SharedWatches;
  readonly check: CounterCheck;
  readonly delays: DelayWarnings;
  /** `undefined` if the feed trusts settles. */
  readonly gaps: Gaps | undefined;
  readonly clientClosing: CancelSignal;
  readonly feedClosing: CancelSignal;
  readonly marks: Marks<Id> | undefined;
  readonly timeoutMs: number;
  readonly report: (error: unknown, id: Id) => void;
}

/** What one call reads, and from where. */
export interface Device<Row, Id> {
  readonly id: Id;
  /** The id as JSON. */
  readonly key: string;
  readonly target: Target;
  readonly position: Position;
  readonly signal: AbortSignal | undefined;
  readonly read: (after: bigint, limit: number, signal: CancelSignal) => Promise<readonly Row[]>;
}

/**
 * Serves one call of sync() or follow(), or one id of syncMany(). It learns the stable number and the recent
 * numbers, THEN raises the mark, and THEN reads.
 */
export class DeviceReader<Row, Id> implements WatchReader {
  readonly #feed: FeedParts<Row, Id>;
  readonly #device: Device<Row, Id>;
  /** The cursor with which the call began. */
  readonly #start: bigint;
  #paging: Paging<Row>;
  readonly #ended = new Canceller();
  #detach: (() => void) | undefined;
  #leaveWatch: (() => void) | undefined;
  /** The answer with the highest number that this device has heard. */
  #heard: HeardAnswer | undefined;
  /** The token of the answer with which a sync began. */
  #askedToken: bigint | undefined;
  /** The stable number, or the device's first cursor while that is higher. */
  #upTo: bigint;
  /** How far the cursor may go: `upTo`, or the mark if that is lower. */
  #safe: bigint;
  /** A row may have been committed since the last read began. */
  #hasHint = false;
  /** Something has happened since the last raise began. */
  #isDue = false;
  #resume: (() => void) | undefined;
  /** This follow must read without news: after a failure, or in case its rows are above the counter. */
  #mustRead = false;
  #cancelSample: (() => void) | undefined;
  /** When to read again for a row that is missing at a recent number. */
  #gapDueAtMs = Number.POSITIVE_INFINITY;
  #scannedAtMs = Number.NEGATIVE_INFINITY;
  /** The error that ends a follow, until next() has thrown it. */
  #failure: unknown;

  constructor(feed: FeedParts<Row, Id>, device: Device<Row, Id>) {
    this.#feed = feed;
    this.#device = device;
    this.#start = device.position.cursor;
    this.#paging = new Paging(device.position, feed);
    this.#upTo = this.#start;
    this.#safe = this.#start;
  }

  get id(): Id {
    return this.#device.id;
  }

  /** No row is above a cursor that equals `latest`. */
  get isIdle(): boolean {
    return this.#latest === this.#start && this.#safe === this.#start;
  }

  get hasStableNews(): boolean {
    return this.#upTo > this.#start;
  }

  /** Whether the stable number and the mark are both above the first cursor. */
  get canMove(): boolean {
    return this.#safe > this.#start;
  }

  /** Whether the number after the first cursor is recent, and whether an earlier read has found no row for it. */
  get nextNumber(): 'old' | 'recent' | 'missing' {
    const { target } = this.#device;
    if (!this.#recent().some(({ first, last }) => first <= this.#start + 1n && last > this.#start)) return 'old';
    return this.#feed.gaps?.hasStopped(target, this.#start) ? 'missing' : 'recent';
  }

  get hasMoved(): boolean {
    return this.#paging.cursor > this.#start;
  }

  async sync(waitMs: number): Promise<Page<Row>> {
    const { clock } = this.#feed;
    const startedAtMs = clock.nowMs();
    this.#attach(() => this.end(stopErrorOf(this.#feed, this.#device.signal)));
    try {
      await this.ask();
      const page = await this.#poll(startedAtMs, waitMs);
      const pauseMs = startedAtMs + HOLD_BACK_MS - clock.nowMs();
      if (page.more && !this.#isProgress(page) && pauseMs > 0) await sleep(clock, Math.ceil(pauseMs), this.#ended);
      if (this.#ended.aborted) throw this.#ended.reason;
      return page;
    } finally {
      this.end();
    }
  }

  async #poll(startedAtMs: number, waitMs: number): Promise<Page<Row>> {
    const { clock } = this.#feed;
    for (;;) {
      await this.raise();
      const waitedMs = clock.nowMs() - startedAtMs;
      if (waitedMs >= waitMs) return this.#readUnlessIdle();
      const isHeldBack = waitedMs < HOLD_BACK_MS;
      if (this.canMove || (!isHeldBack && this.#expectsEarlyRows)) {
        const page = await this.read({ isWaiting: true });
        if (this.#isProgress(page) || (page.rows.length > 0 && !isHeldBack)) return page;
        // The device does not get this page.
        if (page.rows.length > 0) [this.#paging, this.#hasHint] = [new Paging(this.#device.position, this.#feed), true];
      }
      this.#listen({ isChecked: true });
      await this.#untilDue(startedAtMs + (this.#expectsEarlyRows ? Math.min(HOLD_BACK_MS, waitMs) : waitMs));
    }
  }

  /**
   * Whether the device would ask for something else after this page. One that passes plain cursors ignores `resume`.
   */
  #isProgress(page: Page<Row>): boolean {
    const { resume } = this.#device.position;
    return this.hasMoved || (resume !== undefined && page.rows.length > 0 && page.resume !== resume);
  }

  /** Returns the next page of a follow, or `undefined` once that has ended. Calls must not overlap. */
  async next(): Promise<Page<Row> | undefined> {
    const { clock, random, report } = this.#feed;
    if (this.#detach === undefined && !this.#ended.aborted) {
      this.#offerSample(FOLLOW_IDLE_AFTER_MS);
      this.#attach(() => this.end());
    }
    this.#listen({ isChecked: false });
    for (let attempt = 0; !this.#ended.aborted;) {
      try {
        if (attempt === 0 && !this.#paging.hasRest) await this.#untilDue();
        await this.raise();
        const after = this.#paging.cursor;
        if (this.#safe > after || this.#expectsEarlyRows || this.#paging.hasRest || this.#mustRead) {
          const page = await this.read({ isWaiting: true });
          if (page.rows.length > 0 || this.#paging.cursor > after) return page;
        }
        attempt = 0;
      } catch (error) {
        if (SeqError.is(error, 'INVALID_ARGUMENT') || SeqError.is(error, 'PROTOCOL')) this.#fail(error);
        if (this.#ended.aborted) break;
        this.#mustRead = true;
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
  onNews(upTo: bigint, heard: HeardAnswer): void {
    // The first event of a watch mostly repeats the answer with which the call began.
    const isNews = upTo > this.#upTo || (this.#feed.early && (heard.answer.token ?? 0n) !== this.#askedToken);
    this.#upTo = higherOf(this.#upTo, upTo);
    this.#hear(heard);
    if (!isNews) return;
    this.#hasHint = true;
    this.#cancelSample?.();
    this.#wake();
  }

  #hear(heard: HeardAnswer): void {
    if (heard.answer.latest >= this.#latest) this.#heard = heard;
  }

  get #latest(): bigint {
    return this.#heard?.answer.latest ?? 0n;
  }

  #recent(): RecentRange[] {
    const { gaps, clock } = this.#feed;
    return (this.#heard && gaps?.recentAt(this.#device.target, this.#heard, clock.now())) ?? [];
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
      if (!this.#feed.check.takeSample()) return this.#offerSample(SAMPLE_EVERY_MS);
      this.#mustRead = true;
      this.#wake();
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
    const { stable } = await this.#askOwner(this.#start, { strict: false });
    this.#upTo = higherOf(this.#start, stable);
    this.#askedToken = this.#heard?.answer.token;
    this.#hasHint = this.#latest > this.#start;
    if (this.#feed.gaps !== undefined && this.#heard?.answer.recent === undefined) throw noRecentError();
  }

  async #askOwner(after: bigint, { strict }: { readonly strict: boolean }): Promise<StableTracker> {
    const { reader, clock } = this.#feed;
    try {
      const terms = { ...reader.termsOf(strict ? { strict } : {}), signal: this.#ended };
      const { answer, tracker } = await reader.ask(this.#device.target, after, terms);
      this.#hear({ answer, at: clock.now() });
      return tracker;
    } catch (error) {
      throw this.#ended.aborted ? this.#ended.reason : withArgument(error);
    }
  }

  #listen({ isChecked }: { readonly isChecked: boolean }): void {
    if (this.#leaveWatch !== undefined || this.#ended.aborted) return;
    try {
      this.#leaveWatch = this.#feed.watches.join(this.#device.target, this, { cursor: this.#start, isChecked });
    } catch (error) {
      this.onError(error);
    }
  }

  readonly #wake = (): void => {
    this.#isDue = true;
    this.#resume?.();
    this.#resume = undefined;
  };

  /** Waits for news, for the next read at a gap, or until `untilMs`. */
  async #untilDue(untilMs = Number.POSITIVE_INFINITY): Promise<void> {
    if (this.#isDue) return;
    const { clock } = this.#feed;
    const delayMs = Math.max(0, Math.ceil(Math.min(untilMs, this.#gapDueAtMs) - clock.nowMs()));
    const cancelTimer = Number.isFinite(delayMs) ? clock.after(delayMs, this.#wake) : undefined;
    await new Promise<void>((resolve) => (this.#resume = resolve));
    cancelTimer?.();
  }

  async raise(): Promise<void> {
    if (this.#ended.aborted) throw this.#ended.reason;
    const { marks } = this.#feed;
    const { id, key } = this.#device;
    const upTo = this.#upTo;
    this.#isDue = false;
    // `safe` begins at the device's own cursor, so that is never raised. It could lock timely writers out.
    if (marks === undefined || upTo <= this.#safe) this.#safe = upTo;
    else this.#safe = higherOf(this.#safe, await this.#naming(marks.raise({ id, key, upTo }, this.#ended, this.#wake)));
  }

  /** A new device reads anyway, in case its rows are above the counter. */
  #readUnlessIdle(): Page<Row> | Promise<Page<Row>> {
    const mustRead = this.#start === 0n || !this.isIdle || this.#feed.check.takeSample();
    return mustRead ? this.read() : this.#paging.emptyPage();
  }

  /** `isWaiting` says that the caller will read again if the page has nothing new. */
  read({ isWaiting = false } = {}): Promise<Page<Row>> {
    return this.#naming(this.#read(isWaiting));
  }

  /** Adds the id to the errors of the feed's own rules and limits. A database's error passes unchanged. */
  #naming<Result>(step: Promise<Result>): Promise<Result> {
    return step.catch((error: unknown) => {
      if (!SeqError.is(error) || !NAMED_CODES.has(error.code)) throw error;
      throw error.with({ message: `${error.message} (in the feed of ${showId(this.id)})` });
    });
  }

  async #read(isWaiting: boolean): Promise<Page<Row>> {
    const { clock, gaps } = this.#feed;
    this.#hasHint = false;
    this.#mustRead = false;
    for (;;) {
      const scan = await this.#scan(isWaiting);
      if (scan.groups.length > 0) await this.#requireAllocated(scan.after);
      if (this.#ended.aborted) throw this.#ended.reason;
      const page = this.#paging.cut(scan);
      if (page === undefined) continue;
      if (this.#paging.cursor > scan.terms.cursor) this.#notePassed(scan);
      const [gap, heard, now] = [scan.gap, this.#heard, clock.now()];
      // The numbers beyond a full page are missing only because they were not read.
      const isStopped = gap !== undefined && heard !== undefined && gap.first === this.#paging.cursor + 1n;
      const pauseMs = isStopped ? gaps?.note(this.#device.target, gap, { heard, now }) : undefined;
      this.#gapDueAtMs = now.monoMs + (pauseMs ?? Number.POSITIVE_INFINITY);
      return page;
    }
  }

  #notePassed({ groups, terms: { cursor } }: Scan<Row>): void {
    const { clock, gaps, delays } = this.#feed;
    const row = groups[0]?.seq === cursor + 1n ? 'late' : 'never';
    if (gaps?.notePassed(this.#device.target, cursor, { row, nowMs: clock.nowMs() })) delays.noteGaps(this.id, row);
  }

  async #scan(isWaiting: boolean): Promise<Scan<Row>> {
    const { clock, seqOf } = this.#feed;
    const { cursor, limit } = this.#paging;
    const scan = new Scan({ cursor, limit, safe: this.#safe, recent: this.#recent(), latest: this.#latest, seqOf });
    while (scan.add(await this.#device.read(scan.after, limit, this.#ended)) === 'incomplete') {
      const maySkip = isWaiting && clock.nowMs() - this.#scannedAtMs < FULL_SCAN_EVERY_MS;
      if (maySkip && scan.gap !== undefined && this.#paging.findsNothingNew(scan)) return scan;
    }
    this.#scannedAtMs = clock.nowMs();
    return scan;
  }

  /** A row may be newer than the last answer. Only a STRICT answer denies it, as it does a cursor. */
  async #requireAllocated(seq: bigint): Promise<void> {
    for (const strict of [false, true]) if (seq > this.#latest) await this.#askOwner(0n, { strict });
    if (seq > this.#latest) throw rowAboveError(this.#device, { seq, latest: this.#latest });
  }
}

/** Returns the error that ends a call of this feed, or `undefined` while the call may go on. */
export function stopErrorOf<Row, Id>(feed: FeedParts<Row, Id>, signal: AbortSignal | undefined): unknown {
  if (feed.feedClosing.aborted) return feed.feedClosing.reason;
  if (feed.clientClosing.aborted) return closedError();
  return signal?.aborted ? abortedError(signal).with({ definite: true }) : undefined;
}
