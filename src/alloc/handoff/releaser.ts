import { assert } from '../../base/assert.ts';
import { Canceller } from '../../base/cancellation.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { appendRange } from '../../model/window.ts';
import type { Assignment, ReleasedRun, ReleaseOutcome, StoreCall } from '../../store/client/client.ts';
import { bySection, type IdleRange, type OwnedSectionRange } from '../counters/owned-sections.ts';
import type { SectionAllocator } from '../counters/section-allocator.ts';
import type { AllocEvent } from '../events.ts';
import { BATCH_IDLE_SECTIONS, BATCH_SECTIONS_MAX } from './limits.ts';

/** Total timeout of one request. The identical request is then retried, with twice the time after each failure. */
const REQUEST_TIMEOUT_MS = 1_000;
const REQUEST_TIMEOUT_MAX_MS = 8_000;
/** A request is not sent again before this many times the duration of the last, because a batch is costly to resend. */
const RESEND_FACTOR = 3;
const RETRY_BASE_MS = 50;
const RETRY_MAX_MS = 500;
/** A further batch is sent after this time without an answer, so that slow disks commit several with one sync. */
export const OVERLAP_AFTER_MS = 150;
export const RELEASES_IN_FLIGHT_MAX = 8;

interface ReleaserOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  readonly release: (releases: readonly ReleasedRun[], call: StoreCall) => Promise<ReleaseOutcome>;
  readonly load: (call: StoreCall) => Promise<Assignment>;
  /** Called after a release whose table has not arrived yet. The store usually pushes it before it answers. */
  readonly onReleased: () => void;
  /** Called with the newest table and the whole batch if the store refused part of that batch. */
  readonly onRefused: (assignment: Assignment, refused: ReleaseBatch) => void;
  /** Whether the newest table still assigns us part of the range. */
  readonly isGivenUp: (range: IdleRange) => boolean;
  /** Whether every number of earlier owners is stable in these sections. By default that is not known. */
  readonly isPastGrant?: (range: OwnedSectionRange) => boolean;
  readonly onError: (error: SeqError) => void;
}

/** The sections of one release request: sealed allocators and ranges that were never used. */
export interface ReleaseBatch {
  readonly sealed: readonly SectionAllocator[];
  readonly idle: readonly IdleRange[];
}

/**
 * Releases sections in requests of at most BATCH_SECTIONS_MAX ranges, and retries each until the store answers. The
 * requests are sequential unless commits are slow. They share no section, so their order does not matter.
 */
export class Releaser {
  readonly #options: ReleaserOptions;
  readonly #failures: EventThrottle;
  readonly #abort = new AbortController();
  #waiting: SectionAllocator[] = [];
  #idle: IdleRange[] = [];
  #running: Promise<void> | undefined;
  /** Resolves when the next request may be sent. */
  #pause: Promise<unknown> | undefined;
  /** Whether the present run of requests includes unused ranges. */
  #hasIdle = false;
  /** How long the last answered release of the present run took. */
  #tookMs = 0;

  constructor(options: ReleaserOptions) {
    this.#options = options;
    this.#failures = new EventThrottle({ clock: options.clock });
  }

  /** Releases sealed sections. Their trueMax is final, so every retry sends the same values. */
  release(sealed: readonly SectionAllocator[]): void {
    if (sealed.length === 0) return;
    for (const allocator of sealed) assert(!allocator.isOpen, 'only a sealed section is released');
    this.#waiting = this.#waiting.concat(sealed);
    this.#running ??= this.#run();
  }

  /** Releases ranges that were given up for good, so every retry sends the same values. */
  releaseIdle(ranges: readonly IdleRange[]): void {
    if (ranges.length === 0) return;
    this.#idle = this.#idle.concat(ranges);
    this.#hasIdle = true;
    this.#running ??= this.#run();
  }

  /** Resolves when all queued releases are answered, or after stop(). */
  async idle(): Promise<void> {
    await this.#running;
  }

  /**
   * Resolves when sections may be sealed without waiting long for their release: less than a full batch is queued, and
   * no unused ranges are, which may take many commits.
   */
  async room(): Promise<void> {
    while (this.isRunning && (this.#hasIdle || this.#waiting.length >= BATCH_SECTIONS_MAX)) await this.#pause;
  }

  get isRunning(): boolean {
    return this.#running !== undefined;
  }

  stop(): void {
    this.#abort.abort(new SeqError('CLOSED', 'the AllocSvr is stopping'));
  }

  async #run(): Promise<void> {
    // Let all releases of this turn join one request.
    await Promise.resolve();
    const inFlight = new Set<Promise<unknown>>();
    let sentCount = 0;
    while (this.#queuedCount + inFlight.size > 0 && !this.#abort.signal.aborted) {
      const hasBacklog = this.#idle.length > 0 || this.#waiting.length >= BATCH_SECTIONS_MAX;
      // Before the first answer, the stores may be stuck instead of slow, and more sections would only pause.
      const mayOverlap = hasBacklog && sentCount > inFlight.size && inFlight.size < RELEASES_IN_FLIGHT_MAX;
      if (inFlight.size === 0 || mayOverlap) {
        sentCount += 1;
        const request: Promise<unknown> = this.#send(this.#nextBatch()).then(() => inFlight.delete(request));
        inFlight.add(request);
      }
      const timer = new Canceller();
      this.#pause = Promise.race([Promise.all(inFlight), sleep(this.#options.clock, OVERLAP_AFTER_MS, timer)]);
      await this.#pause;
      timer.abort(undefined);
    }
    this.#running = undefined;
    this.#hasIdle = false;
    this.#tookMs = 0;
  }

  get #queuedCount(): number {
    return this.#waiting.length + this.#idle.length;
  }

  async #send(batch: ReleaseBatch): Promise<void> {
    const { clock, isPastGrant } = this.#options;
    const idle = batch.idle.map(({ base, ...range }) => ({
      ...range,
      trueMax: base,
      ...optional('isQuiet', isPastGrant?.(range) || undefined),
    }));
    const releases = [...idle, ...toRanges(batch.sealed, isPastGrant)].sort(bySection);
    // Stop retrying once the table no longer assigns us any of these sections.
    const isOver = (): boolean =>
      batch.sealed.every(({ isLost }) => isLost) && !batch.idle.some(this.#options.isGivenUp);
    const sentAtMs = clock.nowMs();
    const outcome = await this.#retry((call) => this.#options.release(releases, call), isOver);
    if (outcome === undefined) return;
    this.#tookMs = clock.nowMs() - sentAtMs;
    this.#options.observe({ type: 'sectionsReleased', ...outcome });
    if (outcome.refusedCount === 0 && isOver()) return;
    if (outcome.refusedCount === 0) return this.#options.onReleased();
    // The store also refuses the retry of a successful release, so only the table shows the outcome.
    const assignment = await this.#retry((call) => this.#options.load(call), isOver);
    if (assignment !== undefined) this.#options.onRefused(assignment, batch);
  }

  /**
   * Fills one request from both queues in section order, so that released neighbours stay one range of the routing
   * table.
   */
  #nextBatch(): ReleaseBatch {
    let [idleCount, idleSectionCount, sealedCount] = [0, 0, 0];
    while (idleCount + sealedCount < BATCH_SECTIONS_MAX && idleSectionCount < BATCH_IDLE_SECTIONS) {
      const range = this.#idle[idleCount];
      const sealedAt = this.#waiting[sealedCount]?.section ?? Number.POSITIVE_INFINITY;
      if (range !== undefined && range.firstSection < sealedAt) {
        idleCount += 1;
        idleSectionCount += range.sectionCount;
      } else sealedCount += 1;
    }
    return { idle: this.#idle.splice(0, idleCount), sealed: this.#waiting.splice(0, sealedCount) };
  }

  /** Retries until the store answers. Returns `undefined` after stop(), or once `isOver` returns true. */
  async #retry<Answer>(
    request: (call: StoreCall) => Promise<Answer>,
    isOver: () => boolean,
  ): Promise<Answer | undefined> {
    const { clock, random, observe, onError } = this.#options;
    const { signal } = this.#abort;
    const timeout = new GrowingTimeout({ firstMs: REQUEST_TIMEOUT_MS, maxMs: REQUEST_TIMEOUT_MAX_MS });
    for (let attempt = 0; !signal.aborted && !isOver(); attempt++) {
      try {
        const attemptMinMs = RESEND_FACTOR * this.#tookMs;
        const timeoutMs = Math.min(REQUEST_TIMEOUT_MAX_MS, attemptMinMs + timeout.ms);
        const answer = await request({ timeoutMs, attemptMinMs, signal });
        this.#failures.reset();
        return answer;
      } catch (error) {
        if (!SeqError.is(error)) throw error;
        if (signal.aborted) break;
        this.#failures.emit((leftOutCount) => observe({ type: 'releaseFailed', error, leftOutCount }));
        timeout.onExpired();
        onError(error);
      }
      await sleep(clock, backoffMs(random, { attempt, baseMs: RETRY_BASE_MS, maxMs: RETRY_MAX_MS }), signal);
    }
    return undefined;
  }
}

/** Merges neighbouring sections into one range if their releases are equal and they hand off no counters. */
export function toRanges(
  sealed: readonly SectionAllocator[],
  isPastGrant?: ReleaserOptions['isPastGrant'],
): ReleasedRun[] {
  const ranges: ReleasedRun[] = [];
  for (const allocator of sealed.toSorted((one, other) => one.section - other.section)) {
    const { section: firstSection, epoch, sharedMax: trueMax, digest } = allocator;
    // A digest covers exactly one section.
    if (digest !== undefined) {
      ranges.push({ firstSection, sectionCount: 1, epoch, trueMax, digest });
      continue;
    }
    const bounds = { firstSection, sectionCount: 1 };
    // A missing digest proves nothing, because counters may be withheld.
    const isQuiet = allocator.residentUidCount === 0 && isPastGrant?.(bounds);
    appendRange(
      ranges,
      { ...bounds, epoch, trueMax, ...optional('isQuiet', isQuiet || undefined) },
      (last, next) =>
        last.epoch === next.epoch &&
        last.trueMax === next.trueMax &&
        last.isQuiet === next.isQuiet &&
        last.digest === undefined,
    );
  }
  return ranges;
}
