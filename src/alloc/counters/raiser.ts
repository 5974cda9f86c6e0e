import type { Clock } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { type Span, Tracing } from '../../base/tracing.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { CEILINGS_PER_SECTION_MAX } from '../../model/ceilings.ts';
import { RAISES_PER_REQUEST_MAX } from '../../rpc/limits.ts';
import type { RaiseItem, RaiseAnswer, RenewalLoad, StoreCall } from '../../store/client/client.ts';
import type { AllocEvent } from '../events.ts';
import { hottest } from './preallocator.ts';
import type { RaiseScheduler, SectionAllocator } from './section-allocator.ts';

/** Maximum number of requests in flight. Each section is in at most one of them. */
const REQUESTS_MAX = 2;
/** Total timeout of one request. The same raises are then retried, with twice the time after each failure. */
const REQUEST_TIMEOUT_MS = 2_000;
const REQUEST_TIMEOUT_MAX_MS = 32_000;
const RETRY_BASE_MS = 50;
const RETRY_MAX_MS = 1_000;
/** Minimum delay before a section retries a refused raise. */
const REFUSED_RETRY_MS = 500;
/** How often the rates are sampled and the hottest sections are determined. */
const SAMPLE_EVERY_MS = 1_000;
/** Sections sampled in one turn of the event loop, which takes under a millisecond. */
const SAMPLES_PER_TURN = 256;

interface RaiseRequest {
  readonly allocator: SectionAllocator;
  readonly item: RaiseItem;
}

interface RaiserOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  readonly raise: (raises: readonly RaiseItem[], call: StoreCall) => Promise<readonly RaiseAnswer[]>;
  /** Called when a request fails or one of its raises is refused. */
  readonly onError: (error: SeqError) => void;
  /** Called when the store denies one of our sections, which suggests that our table is stale. */
  readonly onNotOwner: () => void;
}

/**
 * Sends the allocators' raises to the store, batching all that become due in one turn. An allocator has one raise in
 * flight at a time, so the queue holds at most one entry per section.
 */
export class Raiser implements RaiseScheduler {
  readonly #options: RaiserOptions;
  readonly #clock: Clock;
  readonly #due = new Set<SectionAllocator>();
  /** Allocators with recent calls. Idle ones have a rate of 0 and are not sampled. */
  readonly #active = new Set<SectionAllocator>();
  readonly #abort = new AbortController();
  readonly #failures: EventThrottle;
  /** `undefined` while no allocator is active. */
  #stopSampling: (() => void) | undefined;
  #loads: readonly RenewalLoad[] = [];
  #isScheduled = false;
  /** `undefined` if tracing is disabled. */
  readonly #tracing = Tracing.find();
  /** The span of the first traced call that made a queued raise due. */
  #cause: Span | undefined;
  #requestCount = 0;
  readonly #timeout = new GrowingTimeout({ firstMs: REQUEST_TIMEOUT_MS, maxMs: REQUEST_TIMEOUT_MAX_MS });

  constructor(options: RaiserOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#failures = new EventThrottle({ clock: options.clock });
  }

  /** Queues a raise. Its target is read from the allocator at the end of the turn. */
  due(allocator: SectionAllocator): void {
    if (this.#abort.signal.aborted) return;
    this.#due.add(allocator);
    if (this.#tracing !== undefined) this.#cause ??= this.#tracing.active();
    this.#schedule();
  }

  /** The call rates of the hottest sections at the last sample. */
  get loads(): readonly RenewalLoad[] {
    return this.#loads;
  }

  /** Samples the allocator once a second until it becomes idle. */
  active(allocator: SectionAllocator): void {
    if (this.#abort.signal.aborted) return;
    this.#active.add(allocator);
    this.#stopSampling ??= this.#clock.after(SAMPLE_EVERY_MS, () => this.#sample());
  }

  get underWay(): UnderWay {
    return { dueRaises: this.#due.size, raiseRequests: this.#requestCount };
  }

  stop(): void {
    this.#abort.abort(new SeqError('CLOSED', 'the AllocSvr is stopping'));
    this.#stopSampling?.();
    this.#due.clear();
    this.#active.clear();
  }

  /** A sample that does not fit one turn continues in the next, with the sections and the loads that it has so far. */
  #sample(allocators = [...this.#active], loads: readonly RenewalLoad[] = []): void {
    if (this.#abort.signal.aborted) return;
    const sampled = allocators.splice(-SAMPLES_PER_TURN);
    for (const allocator of sampled) if (!allocator.sample()) this.#active.delete(allocator);
    const hottestSoFar = hottest([...loads, ...sampled.filter((allocator) => this.#active.has(allocator))]);
    if (allocators.length > 0) return this.#clock.defer(() => this.#sample(allocators, hottestSoFar));
    this.#loads = hottestSoFar;
    this.#stopSampling = this.#active.size === 0 ? undefined : this.#clock.after(SAMPLE_EVERY_MS, () => this.#sample());
  }

  #schedule(): void {
    if (this.#isScheduled || this.#due.size === 0 || this.#requestCount >= REQUESTS_MAX) return;
    this.#isScheduled = true;
    this.#clock.defer(() => {
      this.#isScheduled = false;
      const batch = this.#takeBatch();
      // Raises that do not fit go into the next request.
      this.#schedule();
      if (batch.length > 0) void this.#send(batch);
    });
  }

  #takeBatch(): RaiseRequest[] {
    const batch: RaiseRequest[] = [];
    let ceilingCount = 0;
    for (const allocator of this.#due) {
      if (batch.length === RAISES_PER_REQUEST_MAX || ceilingCount + CEILINGS_PER_SECTION_MAX >= RAISES_PER_REQUEST_MAX)
        break;
      this.#due.delete(allocator);
      const to = allocator.takeRaise();
      if (to === undefined) continue;
      const { section, epoch, raisingCeilings } = allocator;
      ceilingCount += raisingCeilings?.length ?? 0;
      batch.push({ allocator, item: { section, epoch, to, ...optional('ceilings', raisingCeilings) } });
    }
    return batch;
  }

  async #send(batch: readonly RaiseRequest[]): Promise<void> {
    const { signal } = this.#abort;
    const sentAtMs = this.#clock.nowMs();
    this.#requestCount += 1;
    try {
      const raises = batch.map(({ item }) => item);
      const timeoutMs = this.#timeout.ms;
      const outcomes = await this.#traced(batch, () => this.#options.raise(raises, { timeoutMs, signal }));
      this.#timeout.reset();
      this.#failures.reset();
      this.#settle(batch, outcomes, this.#clock.nowMs() - sentAtMs);
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      if (!signal.aborted) this.#retryLater(batch, error);
    } finally {
      this.#requestCount -= 1;
      this.#schedule();
    }
  }

  /** A raise serves many calls. Its span is a child of the traced call that made it due, or else starts a new trace. */
  #traced<Value>(batch: readonly RaiseRequest[], raise: () => Promise<Value>): Promise<Value> {
    if (this.#tracing === undefined) return raise();
    const cause = this.#cause;
    this.#cause = undefined;
    const attributes = { 'seqsvr.section': batch[0]?.allocator.section ?? 0, 'seqsvr.section_count': batch.length };
    return this.#tracing.during(this.#tracing.start('alloc.advance', cause, { kind: 'client', attributes }), raise);
  }

  #settle(batch: readonly RaiseRequest[], outcomes: readonly RaiseAnswer[], tookMs: number): void {
    const refused: SectionAllocator[] = [];
    for (const [index, { allocator }] of batch.entries()) {
      const outcome = outcomes[index];
      if (outcome?.type === 'raised') {
        allocator.raised(outcome.maxSeq);
        this.#options.observe({
          type: 'maxSeqRaised',
          section: allocator.section,
          epoch: allocator.epoch,
          maxSeq: outcome.maxSeq,
          tookMs,
        });
      } else if (outcome !== undefined && allocator.isOpen) {
        refused.push(allocator);
        this.#refuse(allocator, outcome.error);
      }
    }
    if (refused.length > 0) this.#resumeAfter(REFUSED_RETRY_MS, refused);
  }

  #refuse(allocator: SectionAllocator, error: SeqError): void {
    const { section, epoch } = allocator;
    this.#options.observe({ type: 'raiseRefused', section, epoch, error });
    this.#options.onError(error);
    // After NOT_OWNER, the next table settles the waiting calls. A non-retryable refusal fails them now.
    if (error.code === 'NOT_OWNER') this.#options.onNotOwner();
    allocator.raiseRefused(error.retryable ? undefined : error.with({ definite: true }));
  }

  /** Retries the identical raises after an unknown outcome. The store applies max(), so a repeat is harmless. */
  #retryLater(batch: readonly RaiseRequest[], error: SeqError): void {
    const allocators = batch.map(({ allocator }) => allocator);
    for (const allocator of allocators) allocator.raiseFailed();
    const delayMs = backoffMs(this.#options.random, {
      attempt: this.#timeout.expiredCount,
      baseMs: RETRY_BASE_MS,
      maxMs: RETRY_MAX_MS,
    });
    this.#timeout.onExpired();
    this.#resumeAfter(delayMs, allocators);
    this.#failures.emit((leftOutCount) =>
      this.#options.observe({ type: 'raiseFailed', sectionCount: batch.length, error, leftOutCount }),
    );
    this.#options.onError(error);
  }

  #resumeAfter(delayMs: number, allocators: readonly SectionAllocator[]): void {
    this.#clock.after(delayMs, () => {
      for (const allocator of allocators) allocator.resumeRaising();
    });
  }
}
