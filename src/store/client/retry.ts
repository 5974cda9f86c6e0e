import { assert, unreachable } from '../../base/assert.ts';
import { AttemptErrors } from '../../base/attempt-errors.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { isDialable } from '../../model/address.ts';
import type { ChannelCallOptions, Channel } from '../../rpc/client/channel.ts';

const BACKOFF_BASE_MS = 50;
const BACKOFF_MAX_MS = 500;
/** The longest timeout of an attempt. A slower commit is not lost, because the retry waits for the same entry. */
const ATTEMPT_TIMEOUT_MAX_MS = 2_000;
/** A retry with less time than this would time out and only turn a definite failure into an indefinite one. */
const RETRY_MIN_MS = 20;
/** The pause before the cluster is probed for a leader again. */
const DISCOVERY_PAUSE_MS = 200;

/** Makes one attempt on a channel. */
export type Send<Response> = (channel: Channel, options: ChannelCallOptions) => Promise<Response>;

/** The limits of one call, including retries and pauses. */
export interface StoreCall {
  /** Must be above 0. */
  readonly timeoutMs: number;
  /** Gives the first attempt at least this long, up to ATTEMPT_TIMEOUT_MAX_MS, if a slow reply is expected. */
  readonly attemptMinMs?: number;
  readonly signal?: AbortSignal | undefined;
}

/** How a caller of `callLeader` locates the leader, and which of its failures are safe to retry. */
export interface LeaderSearch {
  /** The store to try next, or `undefined` if `discover` must find one. */
  target(): string | undefined;
  /** Probes the cluster. Resolves with `undefined` if there is no leader. */
  discover?(): Promise<string | undefined>;
  onReply?(address: string): void;
  /** Updates the target after the request sent at `askedMs` failed. */
  onError(address: string, error: SeqError, sentAtMs: number): void;
  mayRetry(error: SeqError): boolean;
  /** Replaces the budget's own error when time runs out. */
  timeoutError?(): SeqError;
}

/**
 * Sends a request until the leader replies, an error must not be retried, or the budget is spent. StoreClient and the
 * command line's StoreFinder both call the leader through this loop.
 */
export async function callLeader<Response>(
  search: LeaderSearch,
  budget: CallBudget,
  send: (address: string, timeoutMs: number) => Promise<Response>,
): Promise<Response> {
  const { clock, signal } = budget;
  while (budget.attemptMs > 0 && !budget.signal?.aborted) {
    const address = search.target() ?? (await search.discover?.());
    const { attemptMs } = budget;
    if (address !== undefined && attemptMs > 0) {
      const sentAtMs = clock.nowMs();
      try {
        const response = await send(address, attemptMs);
        search.onReply?.(address);
        return response;
      } catch (error) {
        if (!(error instanceof SeqError)) throw error;
        budget.failed(error);
        search.onError(address, error, sentAtMs);
        if (!search.mayRetry(error)) throw budget.refusal(error);
      }
    }
    const pauseMs = search.target() === undefined ? budget.discoveryPauseMs() : budget.pauseMs();
    if (pauseMs > 0) await sleep(clock, pauseMs, signal);
  }
  throw search.timeoutError?.() ?? budget.spent();
}

/** The leader's address from a NOT_LEADER error, or `undefined` if it names none that can be dialed. */
export function leaderAddressIn({ code, redirect }: SeqError): string | undefined {
  return code === 'NOT_LEADER' && redirect !== undefined && isDialable(redirect.address) ? redirect.address : undefined;
}

/**
 * Tracks one call's remaining time, its attempts, and whether any may have taken effect. If one may have, no later
 * error of the call is definite.
 */
export class CallBudget {
  readonly clock: Clock;
  readonly errors = new AttemptErrors();
  readonly #what: string;
  readonly #random: Random;
  readonly #call: StoreCall;
  readonly #attemptTimeout: GrowingTimeout;
  /** Attempts made in quick succession before the call pauses. */
  readonly #triesPerRound: number;
  readonly #deadlineMs: number;
  #attempts = 0;
  #rounds = 0;
  #mayHaveHappened = false;
  #last: SeqError | undefined;

  /** `what` names the call in error messages. */
  constructor(options: {
    readonly what: string;
    readonly clock: Clock;
    readonly random: Random;
    readonly call: StoreCall;
    readonly attemptTimeoutMs: number;
    readonly triesPerRound: number;
  }) {
    this.#what = options.what;
    this.clock = options.clock;
    this.#random = options.random;
    this.#call = options.call;
    const firstMs = Math.max(options.attemptTimeoutMs, options.call.attemptMinMs ?? 0);
    this.#attemptTimeout = new GrowingTimeout({ firstMs, maxMs: ATTEMPT_TIMEOUT_MAX_MS });
    this.#triesPerRound = options.triesPerRound;
    this.#deadlineMs = options.clock.nowMs() + options.call.timeoutMs;
  }

  /**
   * The timeout of the next attempt, or 0 if the budget is spent. It doubles after each timeout, so that a leader with
   * a slow disk can still reply.
   */
  get attemptMs(): number {
    if (this.#attempts > 0 && this.#leftMs < RETRY_MIN_MS) return 0;
    return Math.max(0, Math.min(this.#attemptTimeout.ms, this.#leftMs));
  }

  get signal(): AbortSignal | undefined {
    return this.#call.signal;
  }

  get lastError(): SeqError | undefined {
    return this.#last;
  }

  get isRoundOver(): boolean {
    return this.#attempts % this.#triesPerRound === 0;
  }

  failed(error: SeqError): void {
    this.#attempts += 1;
    if (error.code === 'TIMEOUT') this.#attemptTimeout.onExpired();
    if (!error.definite) this.#mayHaveHappened = true;
    this.#last = error;
    this.errors.record(error);
  }

  /** How long to pause before the next attempt, in ms: 0 within a round, backoff with jitter between rounds. */
  pauseMs(): number {
    return this.#boundedPauseMs(
      this.isRoundOver
        ? backoffMs(this.#random, { attempt: this.#rounds++, baseMs: BACKOFF_BASE_MS, maxMs: BACKOFF_MAX_MS })
        : 0,
    );
  }

  discoveryPauseMs(): number {
    return this.#boundedPauseMs(DISCOVERY_PAUSE_MS);
  }

  /** The error for the caller when `error` ends the call. */
  refusal(error: SeqError): SeqError {
    return error.with({ definite: error.definite && !this.#mayHaveHappened, attempts: this.#attempts });
  }

  /** The error for a call that ran out of time or was aborted. It is never NOT_LEADER. */
  spent(): SeqError {
    const { signal, timeoutMs } = this.#call;
    const definite = !this.#mayHaveHappened;
    if (signal?.aborted) {
      const reason = optional('cause', signal.reason as unknown);
      return new SeqError('ABORTED', `${this.#what} was aborted by its signal`, {
        definite,
        attempts: this.#attempts,
        ...reason,
      });
    }
    const code = this.#last === undefined || this.#last.code === 'TIMEOUT' ? 'TIMEOUT' : 'UNAVAILABLE';
    const why = this.#last === undefined ? 'no attempt was made' : `last: ${this.errors.message}`;
    return new SeqError(
      code,
      `no StoreSvr leader answered ${this.#what} within ${timeoutMs}ms (${this.#attempts} attempts, ${why})`,
      {
        definite,
        attempts: this.#attempts,
        ...optional('cause', this.#last),
        ...optional('endpoint', this.#last?.endpoint),
      },
    );
  }

  /** Extends a pause to the last error's retry hint and limits it to the remaining time. */
  #boundedPauseMs(pauseMs: number): number {
    return Math.max(0, Math.min(this.#leftMs, Math.max(this.#last?.retryAfterMs ?? 0, pauseMs)));
  }

  get #leftMs(): number {
    return this.#deadlineMs - this.clock.nowMs();
  }
}

/** Whether the same request may succeed later or at another StoreSvr. */
export function isRetryable(error: SeqError): boolean {
  switch (error.code) {
    case 'NOT_LEADER':
    case 'UNAVAILABLE':
    case 'TIMEOUT':
    case 'RESOURCE_EXHAUSTED':
      return true;
    // After a bare gRPC status or a closing server, another store may work. An error without an endpoint is local.
    case 'PROTOCOL':
    case 'CLOSED':
      return error.endpoint !== undefined;
    case 'INVALID_ARGUMENT':
    case 'OUT_OF_RANGE':
    case 'NOT_OWNER':
    case 'ABORTED':
    case 'UNAUTHENTICATED':
    case 'PERMISSION_DENIED':
    case 'WOULD_LOSE_QUORUM':
      return false;
    default:
      return unreachable(error.code);
  }
}

/**
 * Chooses the next StoreSvr to call: the leader if known, otherwise the endpoints round-robin. All calls of a
 * StoreClient share it, and their results arrive in any order, especially under load. A result is therefore judged by
 * whether a leader has replied since its request was sent. Times are from one monotonic clock.
 */
export class LeaderFinder {
  /** Never empty. */
  #endpoints: readonly string[];
  #next: number;
  #leader: string | undefined;
  #lastConfirmed: string | undefined;
  /** When a leader last answered. */
  #leaderRepliedAtMs = Number.NEGATIVE_INFINITY;

  /** `endpoints` holds at least one `host:port`; the search begins at index `start`. */
  constructor(options: { readonly endpoints: readonly string[]; readonly start: number }) {
    assert(options.endpoints.length > 0, 'a leader is searched among at least one endpoint');
    this.#endpoints = options.endpoints;
    this.#next = options.start % options.endpoints.length;
  }

  get target(): string {
    const target = this.#leader ?? this.#endpoints[this.#next];
    assert(target !== undefined, 'the next endpoint exists');
    return target;
  }

  /** Replaces the endpoints with a newer, non-empty list. */
  learn(endpoints: readonly string[]): void {
    const target = this.target;
    this.#endpoints = endpoints;
    const at = endpoints.indexOf(target);
    this.#next = at === -1 ? 0 : at;
  }

  /** Records a reply that only a leader can give. Returns true if the leader has changed. */
  confirm(address: string, nowMs: number): boolean {
    const hasChanged = this.#lastConfirmed !== address;
    this.#lastConfirmed = address;
    this.#leader = address;
    this.#leaderRepliedAtMs = nowMs;
    return hasChanged;
  }

  /** Records that `from` redirected the request sent at `askedMs` to `to`. */
  redirect({ from, to, sentAtMs }: { readonly from: string; readonly to: string; readonly sentAtMs: number }): void {
    if (from === this.target) this.fail(from);
    else if (this.#leaderRepliedAtMs >= sentAtMs) return;
    this.#leader = to;
  }

  /** Records that the request sent at `askedMs` got no reply. A leader that has replied since is only slow. */
  silent(address: string, sentAtMs: number): void {
    if (this.#lastConfirmed !== address || this.#leaderRepliedAtMs < sentAtMs) this.fail(address);
  }

  /** Records that the store is not the leader or is unreachable. */
  fail(address: string): void {
    if (address !== this.target) return;
    this.#leader = undefined;
    // Skip the failed store if it is also the next endpoint, or the search would stall.
    if (address === this.#endpoints[this.#next]) this.#next = (this.#next + 1) % this.#endpoints.length;
  }
}
