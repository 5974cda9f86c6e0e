import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { RAISES_PER_REQUEST_MAX } from '../../rpc/limits.ts';
import type { OwnedSection, StoreCall } from '../../store/client/client.ts';
import type { AllocEvent } from '../events.ts';
import type { WaitContext } from '../types.ts';

/** Maximum number of calls waiting for a round. Further calls are rejected with a retry hint. */
export const STRICT_WAITERS_MAX = 10_000;
/** Retry hint when the queue is full: a few rounds. */
const QUEUE_FULL_RETRY_AFTER_MS = 50;
/** Retry hint after a failed round: about one attempt of the next round. */
const FAILED_RETRY_AFTER_MS = 100;
/** Maximum duration of a round. It outlasts an election; callers with a later deadline retry. */
const ROUND_TIMEOUT_MAX_MS = 5_000;

/** Minimum interval between the confirmations of SelfFence, however many callers trigger them. */
const FENCE_EVERY_MS = 1_000;

/** A (section, epoch) to confirm. It is compared by identity, so each pair must have only one object. */
export type SectionEpoch = OwnedSection;

interface OwnershipConfirmerOptions {
  readonly clock: Clock;
  readonly observe: Observer<AllocEvent>;
  /**
   * Returns which sections are ours, according to a quorum read that starts after this call. Takes at most
   * RAISES_PER_REQUEST_MAX sections.
   */
  readonly confirm: (sections: readonly OwnedSection[], call: StoreCall) => Promise<readonly boolean[]>;
  readonly onError: (error: SeqError) => void;
  /** Called when the store denies one of our sections, which means that our table is stale. */
  readonly onDisowned: () => void;
}

interface WaitingCall {
  readonly claims: readonly SectionEpoch[];
  readonly context: WaitContext;
  confirmed(owned: ReadonlySet<SectionEpoch>): void;
  fail(error: SeqError): void;
}

/**
 * Confirms ownership for STRICT calls, with one round at a time for all waiting calls. A call that arrives during a
 * round waits for the NEXT one, because the store may have answered the current round before the call began (allocation
 * rule 29).
 */
export class OwnershipConfirmer {
  readonly #options: OwnershipConfirmerOptions;
  readonly #clock: Clock;
  readonly #abort = new AbortController();
  readonly #failures: EventThrottle;
  #queue = new Set<WaitingCall>();
  /** Failed calls that no event has reported yet. */
  #failedCallCount = 0;
  #isScheduled = false;
  #isInFlight = false;

  constructor(options: OwnershipConfirmerOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#failures = new EventThrottle(options);
  }

  /**
   * Resolves with the `claims` (at most RAISES_PER_REQUEST_MAX) that a round starting after this call confirms. All
   * errors are definite: UNAVAILABLE if the round fails, TIMEOUT at the call's deadline, and RESOURCE_EXHAUSTED
   * immediately if STRICT_WAITERS_MAX calls are already waiting.
   */
  confirm(claims: readonly SectionEpoch[], context: WaitContext): Promise<ReadonlySet<SectionEpoch>> {
    if (this.#abort.signal.aborted) return Promise.reject(unconfirmed('this AllocSvr is stopping'));
    if (this.#queue.size >= STRICT_WAITERS_MAX) {
      const message = `${STRICT_WAITERS_MAX} calls are already waiting for a confirmation`;
      return Promise.reject(new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: QUEUE_FULL_RETRY_AFTER_MS }));
    }
    return new Promise((resolve, reject) => {
      const leftMs = Math.max(0, context.deadlineMs - this.#clock.nowMs());
      const cancel = this.#clock.after(leftMs, () => {
        this.#queue.delete(waiting);
        reject(new SeqError('TIMEOUT', 'ownership was not confirmed by the StoreSvrs in time', { definite: true }));
      });
      const waiting: WaitingCall = {
        claims,
        context,
        confirmed: (owned) => {
          cancel();
          resolve(owned);
        },
        fail: (error) => {
          cancel();
          reject(error);
        },
      };
      this.#queue.add(waiting);
      this.#schedule();
    });
  }

  get underWay(): UnderWay {
    return { strictWaiters: this.#queue.size, strictRounds: Number(this.#isInFlight) };
  }

  /** Rejects all waiting calls. */
  stop(): void {
    this.#abort.abort(new SeqError('CLOSED', 'the AllocSvr is stopping'));
    for (const waiting of this.#queue) waiting.fail(unconfirmed('this AllocSvr is stopping'));
    this.#queue.clear();
  }

  #schedule(): void {
    if (this.#isScheduled || this.#isInFlight || this.#queue.size === 0 || this.#abort.signal.aborted) return;
    this.#isScheduled = true;
    // All calls of one turn share the round.
    this.#clock.defer(() => {
      this.#isScheduled = false;
      const batch = this.#takeBatch();
      if (batch.calls.length > 0) void this.#run(batch);
    });
  }

  /** Dequeues as many calls as fit into one request, oldest first. */
  #takeBatch(): { readonly calls: WaitingCall[]; readonly claims: ReadonlySet<SectionEpoch> } {
    const calls: WaitingCall[] = [];
    const claims = new Set<SectionEpoch>();
    for (const waiting of this.#queue) {
      if (calls.length > 0 && claims.size + waiting.claims.length > RAISES_PER_REQUEST_MAX) break;
      this.#queue.delete(waiting);
      if (waiting.context.isCancelled()) {
        waiting.fail(new SeqError('ABORTED', 'the caller cancelled while the call was waiting', { definite: true }));
        continue;
      }
      calls.push(waiting);
      for (const claim of waiting.claims) claims.add(claim);
    }
    return { calls, claims };
  }

  async #run({
    calls,
    claims,
  }: {
    readonly calls: readonly WaitingCall[];
    readonly claims: ReadonlySet<SectionEpoch>;
  }): Promise<void> {
    const sentAtMs = this.#clock.nowMs();
    const longestMs = calls.reduce((largest, { context }) => Math.max(largest, context.deadlineMs - sentAtMs), 1);
    this.#isInFlight = true;
    try {
      const requested = [...claims];
      const answers = await this.#options.confirm(requested, {
        timeoutMs: Math.min(longestMs, ROUND_TIMEOUT_MAX_MS),
        signal: this.#abort.signal,
      });
      const owned = new Set(requested.filter((_, index) => answers[index] === true));
      this.#failures.reset();
      this.#options.observe({
        type: 'ownershipConfirmed',
        callCount: calls.length,
        sectionCount: requested.length,
        tookMs: this.#clock.nowMs() - sentAtMs,
      });
      for (const call of calls) call.confirmed(owned);
      if (owned.size < requested.length) this.#options.onDisowned();
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      for (const call of calls) call.fail(unconfirmed(error.message, error));
      if (this.#abort.signal.aborted) return;
      this.#failedCallCount += calls.length;
      this.#failures.emit((leftOutCount) => {
        this.#options.observe({ type: 'confirmationFailed', callCount: this.#failedCallCount, error, leftOutCount });
        this.#failedCallCount = 0;
      });
      this.#options.onError(error);
    } finally {
      this.#isInFlight = false;
      this.#schedule();
    }
  }
}

/** The error is definite because no number was taken. The next round may succeed. */
function unconfirmed(why: string, cause?: SeqError): SeqError {
  const retryAfterMs = cause?.retryAfterMs ?? FAILED_RETRY_AFTER_MS;
  return new SeqError('UNAVAILABLE', `ownership was not confirmed by the StoreSvrs: ${why}`, {
    definite: true,
    retryAfterMs,
    cause,
  });
}

/** A served section whose ownership is in doubt. */
export interface Suspect extends OwnedSection {
  /** False once the section is no longer served, which leaves nothing to fence. */
  readonly isOpen: boolean;
}

interface SelfFenceOptions<Served extends Suspect> {
  readonly clock: Clock;
  readonly confirm: (sections: readonly OwnedSection[], call: StoreCall) => Promise<readonly boolean[]>;
  readonly onError: (error: SeqError) => void;
  /** Called when the store definitely denies a section that we serve. This incarnation must then end. */
  readonly onDisowned: (served: Served) => void;
}

/**
 * Asks the store, at most once a second, about sections for which a caller reported a floor above the counter. Either
 * the caller is wrong or a second owner exists. Only a definite denial has any effect, so that a lying client cannot
 * take a section down (allocation rule 25).
 */
export class SelfFence<Served extends Suspect> {
  readonly #options: SelfFenceOptions<Served>;
  readonly #clock: Clock;
  readonly #abort = new AbortController();
  readonly #suspects = new Set<Served>();
  #isScheduled = false;
  #startedAtMs = Number.NEGATIVE_INFINITY;
  #cancel: () => void = () => {};

  constructor(options: SelfFenceOptions<Served>) {
    this.#options = options;
    this.#clock = options.clock;
  }

  /** Schedules a confirmation. Suspects beyond one request are dropped; a real conflict will be reported again. */
  suspect(served: Served): void {
    if (this.#suspects.size >= RAISES_PER_REQUEST_MAX || this.#abort.signal.aborted) return;
    this.#suspects.add(served);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    const waitMs = this.#startedAtMs + FENCE_EVERY_MS - this.#clock.nowMs();
    if (waitMs <= 0) void this.#confirm();
    else this.#cancel = this.#clock.after(waitMs, () => void this.#confirm());
  }

  /** Sections that wait for their confirmation. */
  get suspectCount(): number {
    return this.#suspects.size;
  }

  stop(): void {
    this.#abort.abort(new SeqError('CLOSED', 'the AllocSvr is stopping'));
    this.#cancel();
    this.#suspects.clear();
  }

  async #confirm(): Promise<void> {
    this.#isScheduled = false;
    this.#startedAtMs = this.#clock.nowMs();
    const suspects = [...this.#suspects].filter(({ isOpen }) => isOpen);
    this.#suspects.clear();
    if (suspects.length === 0) return;
    try {
      const owned = await this.#options.confirm(suspects, {
        timeoutMs: ROUND_TIMEOUT_MAX_MS,
        signal: this.#abort.signal,
      });
      // Ignore sections that were sealed or lost while the request was in flight.
      const disowned = suspects.find(({ isOpen }, index) => owned[index] === false && isOpen);
      if (disowned !== undefined && !this.#abort.signal.aborted) this.#options.onDisowned(disowned);
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      if (!this.#abort.signal.aborted) this.#options.onError(error);
    }
  }
}
