import { Canceller, type CancelSignal } from '../../base/cancellation.ts';
import { SeqError } from '../../base/errors.ts';
import { shortestMs } from '../../model/lease.ts';
import type { StabilityResult } from '../../model/operation.ts';
import { recentAfter, type RecentRange } from '../../model/recent.ts';
import { showId } from '../delay-warnings.ts';
import { withArgument } from '../errors.ts';
import type { HeardAnswer } from '../reading/shared-watches.ts';
import { higherOf, type StableTracker } from '../reading/stable-tracker.ts';
import { rowAboveError } from './counter-check.ts';
import { skipMsOf } from './gaps.ts';
import { lowestOf, type Page, Paging } from './paging.ts';
import type { Device, FeedParts } from './parts.ts';
import { mustRestartError, type Skip } from './position.ts';
import { Scan } from './scan.ts';

/** While a waiting device gets nothing new behind a gap, it checks this often that a short result is the end. */
const FULL_SCAN_EVERY_MS = 1_000;
const NAMED_CODES: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'RESOURCE_EXHAUSTED', 'TIMEOUT']);

/**
 * Has the steps of one device, which a poll, a push or a batch poll takes in this order: it learns the stable number
 * and the recent numbers, THEN raises the mark, and THEN reads.
 */
export class DeviceReader<Row, Id> {
  readonly #feed: FeedParts<Row, Id>;
  readonly #device: Device<Row, Id>;
  /** The cursor with which the call began. */
  readonly #start: bigint;
  readonly #ended = new Canceller();
  readonly #onMarkRisen: () => void;
  #paging: Paging<Row>;
  /** The answer with the highest number that this device has heard. */
  #heard: HeardAnswer | undefined;
  /** The token of the answer with which a sync began. */
  #askedToken: bigint | undefined;
  /** The stable number, or the device's first cursor while that is higher. */
  #upTo: bigint;
  /** How far the cursor may go: `upTo`, or the mark if that is lower. */
  #safe: bigint;
  /** The highest purged number that the mark has reported. */
  #purged = 0n;
  /** A row may have been committed since the last read began. */
  #hasHint = false;
  #gapDueAtMs = Number.POSITIVE_INFINITY;
  #scannedAtMs = Number.NEGATIVE_INFINITY;

  /** `onMarkRisen` is called when a raise that a writer had blocked has succeeded. */
  constructor(feed: FeedParts<Row, Id>, device: Device<Row, Id>, onMarkRisen: () => void = () => undefined) {
    this.#feed = feed;
    this.#device = device;
    this.#onMarkRisen = onMarkRisen;
    this.#start = device.position.cursor;
    this.#paging = new Paging(device, feed);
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

  get cursor(): bigint {
    return this.#paging.cursor;
  }

  /** Whether the last page has left out rows that the device may receive now. */
  get hasRest(): boolean {
    return this.#paging.hasRest;
  }

  get expectsEarlyRows(): boolean {
    return this.#hasHint && this.#paging.acceptsEarlyRows;
  }

  /** Whether a read may find rows, or move the cursor beyond the last page. */
  get expectsRows(): boolean {
    return this.#safe > this.cursor || this.expectsEarlyRows || this.hasRest;
  }

  /** When to read again for a row that is missing at a recent number, or Infinity. */
  get gapDueAtMs(): number {
    return this.#gapDueAtMs;
  }

  get ended(): CancelSignal {
    return this.#ended;
  }

  /** Stops all work. A running step rejects with `reason`. Idempotent. */
  end(reason?: unknown): void {
    this.#ended.abort(reason);
    this.#feed.marks?.removeListener(this.#device.key, this.#onMarkRisen);
  }

  get heard(): HeardAnswer | undefined {
    return this.#heard;
  }

  /** `first` is the owner's answer, if the call has one already. */
  async ask(first?: StabilityResult): Promise<void> {
    const { stable } = await this.#askOwner(this.#start, { strict: false, first });
    this.#upTo = higherOf(this.#upTo, stable);
    this.#askedToken = this.#heard?.answer.token;
    this.#hasHint = this.#latest > this.#start;
  }

  /** Takes an event of the counter's watch, and returns whether it is news. A slow device keeps only the newest. */
  hearNews(upTo: bigint, heard: HeardAnswer): boolean {
    // The first event of a watch mostly repeats the answer with which the call began.
    const isNews = upTo > this.#upTo || (this.#feed.early && (heard.answer.token ?? 0n) !== this.#askedToken);
    this.#upTo = higherOf(this.#upTo, upTo);
    this.#hear(heard);
    this.#hasHint ||= isNews;
    return isNews;
  }

  async raise(): Promise<void> {
    if (this.#ended.aborted) throw this.#ended.reason;
    const { marks } = this.#feed;
    const { id, key } = this.#device;
    const upTo = this.#upTo;
    // `safe` begins at the device's own cursor, so that is never raised. It could lock timely writers out.
    if (marks === undefined || upTo <= this.#safe) return void (this.#safe = upTo);
    const { mark, purged } = await this.#naming(marks.raise({ id, key, upTo }, this.#ended, this.#onMarkRisen));
    this.#safe = higherOf(this.#safe, mark);
    this.#purged = higherOf(this.#purged, purged);
  }

  /**
   * Returns the `resume` just below the recent numbers of the `first` answer. Returns `undefined` while a takeover or a
   * busy mark keeps the cursor more than a page away from there.
   */
  resumeAtPresent(first: HeardAnswer): string | undefined {
    const { pageSize } = this.#feed;
    const { latest } = first.answer;
    const goal = lowestOf(this.#upTo, (this.#namedIn(first)[0]?.first ?? latest + 1n) - 1n);
    if ((goal === 0n ? latest : goal - this.#safe) > pageSize) return undefined;
    this.#requireNoMissedPurge();
    return this.#paging.startAt(lowestOf(goal, this.#safe));
  }

  /** `isWaiting` says that the caller will read again if the page has nothing new. */
  read({ isWaiting = false } = {}): Promise<Page<Row>> {
    return this.#naming(this.#read(isWaiting));
  }

  /** Returns to the first position, because the device does not get the pages that were read. */
  discardPages(): void {
    this.#paging = new Paging(this.#device, this.#feed);
    this.#hasHint = true;
  }

  async #askOwner(
    after: bigint,
    { strict, first }: { readonly strict: boolean; readonly first?: StabilityResult | undefined },
  ): Promise<StableTracker> {
    const { reader, clock, terms: usual } = this.#feed;
    try {
      const terms = { ...usual, strict: strict || usual.strict, signal: this.#ended };
      const { answer, tracker } = await reader.ask(this.#device.target, after, terms, first);
      this.#hear({ answer, at: clock.now() });
      return tracker;
    } catch (error) {
      throw this.#ended.aborted ? this.#ended.reason : withArgument(error);
    }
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

  /** Returns the ranges of an answer that have not ended. */
  #namedIn({ answer, at }: HeardAnswer): RecentRange[] {
    return recentAfter(answer.recent, Math.max(0, shortestMs(at, this.#feed.clock.now())));
  }

  /** Adds the id to the errors of the feed's own rules and limits. A database's error passes unchanged. */
  #naming<Result>(step: Promise<Result>): Promise<Result> {
    return step.catch((error: unknown) => {
      if (!SeqError.is(error) || !NAMED_CODES.has(error.code)) throw error;
      throw error.with({ message: `${error.message} (in the feed of ${showId(this.id)})` });
    });
  }

  async #read(isWaiting: boolean): Promise<Page<Row>> {
    const { clock } = this.#feed;
    this.#hasHint = false;
    for (;;) {
      const skip = this.#paging.skipAt(clock.now().wallMs);
      const scan = await this.#scan(skip, isWaiting);
      if (scan.groups.length > 0) await this.#requireAllocated(scan.after);
      await this.#askForPurge(scan);
      if (this.#ended.aborted) throw this.#ended.reason;
      this.#requireNoMissedPurge();
      const page = this.#paging.cut(scan, skip?.untilMs ?? this.#skipUntilMs(scan));
      if (page === undefined) continue;
      if (this.#paging.cursor > scan.terms.cursor) this.#notePassed(scan);
      this.#noteGap(scan, skip);
      return page;
    }
  }

  /** A purge between the raise and the read would otherwise go unseen. */
  async #askForPurge(scan: Scan<Row>): Promise<void> {
    const { marks } = this.#feed;
    if (marks === undefined || this.#heard === undefined) return;
    const isNextRecent = this.#namedIn(this.#heard).some(({ first }) => first <= this.cursor + 1n);
    if (this.#paging.mayPassPurge(scan, { isNextRecent }))
      this.#purged = higherOf(this.#purged, await marks.purgedOf(this.#device, this.#ended));
  }

  #requireNoMissedPurge(): void {
    if (this.#paging.hasMissedPurge({ purged: this.#purged, safe: this.#safe }))
      throw mustRestartError(
        `the rows of ${showId(this.id)} were purged up to number ${this.#purged}, but the cursor is ${this.cursor}`,
      );
  }

  #skipUntilMs({ gap }: Scan<Row>): number | undefined {
    const skipMs = gap && this.#heard && skipMsOf(gap, this.#heard.answer.recent);
    return skipMs && Math.floor(this.#feed.clock.now().wallMs) + skipMs;
  }

  /** Sets the time of the next read for a missing row. A read that has skipped rows has seen only the newest gaps. */
  #noteGap({ gap }: Scan<Row>, skip: Skip | undefined): void {
    const { clock, gaps } = this.#feed;
    const [first, heard, now] = [this.cursor + 1n, this.#heard, clock.now()];
    // The numbers beyond a full page are missing only because they were not read.
    const isStopped = gap !== undefined && heard !== undefined && (skip !== undefined || gap.first === first);
    const pauseMs = isStopped ? gaps?.note(this.#device.target, { ...gap, first }, { heard, now }) : undefined;
    this.#gapDueAtMs = now.monoMs + Math.min(pauseMs ?? Infinity, (skip?.untilMs ?? Infinity) - now.wallMs);
  }

  #notePassed({ groups, terms: { cursor } }: Scan<Row>): void {
    const { clock, gaps, delays } = this.#feed;
    const row = groups[0]?.seq === cursor + 1n ? 'late' : 'never';
    if (gaps?.notePassed(this.#device.target, cursor, { row, nowMs: clock.nowMs() })) delays.noteGaps(this.id, row);
  }

  async #scan(skip: Skip | undefined, isWaiting: boolean): Promise<Scan<Row>> {
    const { clock, seqOf } = this.#feed;
    const [cursor, limit] = [skip?.upTo ?? this.cursor, this.#paging.limit];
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
