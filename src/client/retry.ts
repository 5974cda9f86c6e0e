import { unreachable } from '../base/assert.ts';
import { Canceller, type CancelSignal, onAbort } from '../base/cancellation.ts';
import { type Clock, sleep } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import type { Random } from '../base/random.ts';
import { isSame } from '../model/version.ts';
import { afterReading } from '../rpc/client/keepalive.ts';
import { abortedError } from './errors.ts';
import type { ClientStats } from './metrics.ts';
import type { RetryOptions } from './options.ts';
import { CallFailures, RetryPolicy } from './retry-policy.ts';
import type { RouteRefresh } from './routing/route-refresh.ts';
import { type RoutingCache, showTarget, type Target } from './routing/table.ts';
import { ROUTE_POLL_MS, type FailedCall, type WaitingCalls } from './waiting-calls.ts';

/** The timeout of a single attempt, so that a hung server leaves time to try another. */
export const ATTEMPT_MAX_MS = 1_000;

/** What every call needs from its client. */
export interface CallDependencies {
  readonly cache: RoutingCache;
  readonly route: Pick<RouteRefresh, 'refresh'>;
  readonly retry: Required<RetryOptions>;
  readonly random: Random;
  readonly stats: Pick<ClientStats, 'retried'>;
  readonly waiting: WaitingCalls;
  /** Called before each wait for an unavailable owner. Returns an error if too many calls are waiting already. */
  readonly onWait?: () => SeqError | undefined;
}

interface RetryTerms {
  /** The error of an attempt made before the call had a scope. */
  readonly failed?: SeqError | undefined;
  /** Returns the owners' errors behind a failed attempt. Omit it if the attempts only fetch the routing table. */
  readonly errorsOf?: (error: SeqError) => readonly SeqError[];
}

/**
 * Sends a call to the counter's owner, retrying and following redirects until it succeeds or times out. `send` makes
 * one attempt. Rejects with a SeqError other than NOT_OWNER. See RetryTerms for `failed`.
 */
export function callOwner<Value>(
  deps: CallDependencies,
  scope: CallScope,
  target: Target,
  send: (address: string) => Promise<Value>,
  failed?: SeqError,
): Promise<Value> {
  const attempt = async (redirect: string | undefined): Promise<Value> => {
    const address = redirect ?? deps.cache.pick(target) ?? (await findOwner(deps, scope, target));
    return send(address);
  };
  return retry(deps, scope, attempt, { failed, errorsOf: (error) => (deps.cache.table === undefined ? [] : [error]) });
}

/**
 * Runs `attempt` until it succeeds or `scope` ends. After a retryable SeqError it backs off or passes a redirect to the
 * next attempt; any other error ends the call.
 */
export async function retry<Value>(
  deps: CallDependencies,
  scope: CallScope,
  attempt: (redirect: string | undefined) => Promise<Value>,
  { failed, errorsOf = () => [] }: RetryTerms = {},
): Promise<Value> {
  const recovery = new CallRecovery(deps, scope, errorsOf);
  let hasSucceeded = false;
  try {
    let redirect = failed === undefined ? undefined : await recovery.after(failed);
    for (;;) {
      recovery.beginAttempt();
      try {
        const value = await attempt(redirect);
        hasSucceeded = true;
        return value;
      } catch (thrown) {
        if (!(thrown instanceof SeqError)) throw thrown;
        redirect = await recovery.after(thrown);
      }
    }
  } finally {
    recovery.leaveGroup(hasSucceeded);
  }
}

/** Fetches the routing table if none is cached. Throws a SeqError if no node returns one in time. */
export async function ensureTable(deps: CallDependencies, scope: CallScope): Promise<void> {
  if (deps.cache.table !== undefined) return;
  const error = await scope.wait(deps.route.refresh());
  if (error !== undefined) throw error;
  if (deps.cache.table === undefined) throw new SeqError('UNAVAILABLE', 'no routing table yet', { definite: true });
}

/** What one call does between its attempts. */
class CallRecovery {
  readonly #deps: CallDependencies;
  readonly #scope: CallScope;
  readonly #errorsOf: Required<RetryTerms>['errorsOf'];
  readonly #policy: RetryPolicy;
  readonly #failures = new CallFailures();
  readonly #call: FailedCall;
  #attemptAtMs: number;

  constructor(deps: CallDependencies, scope: CallScope, errorsOf: Required<RetryTerms>['errorsOf']) {
    this.#deps = deps;
    this.#scope = scope;
    this.#call = { scope, resume: undefined };
    this.#errorsOf = errorsOf;
    this.#policy = new RetryPolicy(deps);
    this.#attemptAtMs = scope.startedMs;
  }

  /** Throws if the call has been stopped. */
  beginAttempt(): void {
    const { stopError, clock } = this.#scope;
    if (stopError !== undefined) throw this.#failures.stopped(stopError);
    this.#attemptAtMs = clock.nowMs();
  }

  /** Applies the retry policy to `error` and returns the redirect address, if any. Throws if the call must end. */
  async after(error: SeqError): Promise<string | undefined> {
    const { stopError } = this.#scope;
    this.#failures.record(error, stopError !== undefined);
    if (stopError !== undefined) throw this.#failures.stopped(stopError);
    const decision = this.#policy.after(error, this.#scope.leftMs());
    if (decision.type !== 'giveUp') this.#deps.stats.retried(error);
    switch (decision.type) {
      case 'follow':
        return decision.address;
      case 'giveUp':
        // A refusal of this call alone, such as of a wrong floor, shows that the owner serves again.
        this.leaveGroup(!error.retryable || !this.#deps.waiting.isGroupFailure(this.#call, this.#errorsOf(error)));
        throw this.#failures.exhausted(error);
      case 'wait':
        if (decision.refresh) await this.#waitForOwner(error, decision.waitMs);
        else {
          this.leaveGroup(true);
          await this.#scope.sleep(decision.waitMs);
        }
        return undefined;
      default:
        return unreachable(decision);
    }
  }

  /** See WaitingCalls.leave(). */
  leaveGroup(isCauseOver: boolean): void {
    this.#deps.waiting.leave(this.#call, isCauseOver);
  }

  /** Waits for at least `waitMs`, unless the routing table changes. */
  async #waitForOwner(error: SeqError, waitMs: number): Promise<void> {
    const [deps, scope] = [this.#deps, this.#scope];
    const refusal = deps.onWait?.();
    if (refusal !== undefined) throw this.#failures.exhausted(refusal);
    const { version } = deps.cache;
    const dueMs = scope.clock.nowMs() + waitMs;
    // Each call must find out by itself whether the whole cluster was replaced, because it then fails at once.
    const isAlone = error.misdirected === 'cluster';
    const role = isAlone ? undefined : deps.waiting.join(this.#call, this.#errorsOf(error), this.#attemptAtMs);
    if (role === undefined) this.leaveGroup(true);
    // The table has changed during the attempt, which has waited long enough.
    if (role === undefined && error.code === 'TIMEOUT') return;
    if (role === 'waiter') {
      const attemptMs = error.code === 'TIMEOUT' ? ATTEMPT_MAX_MS : Math.max(ROUTE_POLL_MS, error.retryAfterMs ?? 0);
      const limitMs = waitMs + this.#policy.remainingMs(attemptMs);
      if (await deps.waiting.suspend(this.#call, limitMs)) this.#policy.skipToLastAttempt();
      if (!isSame(deps.cache.version, version) || scope.clock.nowMs() > dueMs) return;
    }
    const wrongCluster = await waitForRoute(deps, scope, Math.max(0, dueMs - scope.clock.nowMs()));
    if (wrongCluster === undefined) return;
    this.leaveGroup(true);
    this.#failures.record(wrongCluster, false);
    const context = deps.cache.clusterId === undefined ? '' : 'this is not the cluster that this client began with: ';
    throw this.#failures.exhausted(wrongCluster).with({ message: `${context}${wrongCluster.message}` });
  }
}

/**
 * Backs off while polling the routing table. A newer table ends the wait early because it may name the successor.
 * Resolves with an error if every known node belongs to another cluster, since waiting cannot help then.
 */
async function waitForRoute(deps: CallDependencies, scope: CallScope, waitMs: number): Promise<SeqError | undefined> {
  const before = deps.cache.version;
  let leftMs = waitMs;
  do {
    const sliceMs = Math.min(leftMs, ROUTE_POLL_MS);
    leftMs -= sliceMs;
    await scope.sleep(sliceMs);
    // Other fetch errors are ignored; the next attempt uses the cached table.
    const error = scope.stopError === undefined ? await scope.wait(deps.route.refresh()) : undefined;
    if (error?.misdirected === 'cluster') return error;
  } while (leftMs > 0 && scope.stopError === undefined && isSame(deps.cache.version, before));
  return undefined;
}

async function findOwner(deps: CallDependencies, scope: CallScope, target: Target): Promise<string> {
  await ensureTable(deps, scope);
  const address = deps.cache.pick(target);
  if (address === undefined)
    throw new SeqError('UNAVAILABLE', `no AllocSvr serves the section of ${showTarget(target)} now`, {
      definite: true,
    });
  return address;
}

/**
 * The lifetime of one call. Combines its deadline, the caller's AbortSignal and the closing of the client into one
 * signal. Every wait observes that signal, so nothing outlives the call. The creator must call end().
 */
export class CallScope {
  readonly timeoutMs: number;
  /** The number of attempts so far; counted only for traced calls. */
  attemptCount = 0;
  readonly clock: Clock;
  /** When the call began, on the monotonic clock. */
  readonly startedMs: number;
  readonly #deadlineMs: number;
  readonly #canceller = new Canceller();
  readonly #cleanUp: () => void;
  #stopError: SeqError | undefined;
  #stopped: Promise<undefined> | undefined;

  /** `spentMs` is the part of the timeout that the call has already used. */
  constructor(options: {
    readonly clock: Clock;
    readonly timeoutMs: number;
    readonly signal: CancelSignal | undefined;
    readonly spentMs?: number;
  }) {
    const { clock, timeoutMs, signal, spentMs = 0 } = options;
    this.timeoutMs = timeoutMs;
    this.clock = clock;
    const leftMs = Math.max(0, timeoutMs - spentMs);
    const nowMs = clock.nowMs();
    this.startedMs = nowMs - spentMs;
    this.#deadlineMs = nowMs + leftMs;
    const cancelTimer = afterReading(clock, leftMs, () => this.#timeOut());
    const abort = (): void => this.stop(abortedError(signal));
    const detach = onAbort([signal], abort);
    this.#cleanUp = () => {
      cancelTimer();
      detach();
    };
    if (signal?.aborted) abort();
  }

  /** Why the call must end (TIMEOUT, ABORTED or CLOSED), or `undefined` if it may continue. */
  get stopError(): SeqError | undefined {
    // Check the clock as well, because timers fire late in a busy process.
    if (this.#stopError === undefined && this.leftMs() === 0) this.#timeOut();
    return this.#stopError;
  }

  /** Stops the call. Only the first reason is kept. */
  stop(error: SeqError): void {
    if (this.#stopError !== undefined) return;
    this.#stopError = error;
    this.#canceller.abort(error);
  }

  leftMs(): number {
    return Math.max(0, this.#deadlineMs - this.clock.nowMs());
  }

  /** Aborted once the call has to end. */
  get signal(): CancelSignal {
    return this.#canceller;
  }

  /** Returns the RPC options for an attempt that starts now. */
  attempt(): { readonly timeoutMs: number; readonly signal: CancelSignal } {
    return { timeoutMs: Math.min(ATTEMPT_MAX_MS, this.leftMs()), signal: this.#canceller };
  }

  /** Resolves after `waitMs`, or as soon as the call is stopped. */
  sleep(waitMs: number): Promise<void> {
    return sleep(this.clock, waitMs, this.#canceller);
  }

  /** Waits for work that several calls share, until it is done or this call is stopped. Does not stop the work. */
  wait<Value>(shared: Promise<Value>): Promise<Value | undefined> {
    // Register only one listener, however often the call waits.
    this.#stopped ??= new Promise((resolve) => {
      if (this.#canceller.aborted) resolve(undefined);
      else this.#canceller.addEventListener('abort', () => resolve(undefined));
    });
    return Promise.race([shared, this.#stopped]);
  }

  /** Cancels the timer and detaches from the caller's signal. */
  end(): void {
    this.#cleanUp();
  }

  #timeOut(): void {
    this.stop(new SeqError('TIMEOUT', `the call did not finish within its budget of ${this.timeoutMs} ms`));
  }
}
