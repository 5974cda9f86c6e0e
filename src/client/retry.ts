import { unreachable } from '../base/assert.js';
import { Canceller, type CancelSignal, onAbort } from '../base/cancellation.js';
import { type Clock, sleep } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { Random } from '../base/random.js';
import { isSame } from '../model/version.js';
import { afterReading } from '../rpc/client/keepalive.js';
import { abortedError } from './errors.js';
import type { ClientStats } from './metrics.js';
import type { RetryOptions } from './options.js';
import { CallFailures, RetryPolicy } from './retry-policy.js';
import type { RouteRefresh } from './routing/route-refresh.js';
import { type RoutingCache, showTarget, type Target } from './routing/table.js';

/** How often a waiting call polls for a newer routing table. This bounds the time to notice a takeover. */
const ROUTE_POLL_MS = 100;

/** The timeout of a single attempt, so that a hung server leaves time to try another. */
export const ATTEMPT_MAX_MS = 1_000;

/** What every call needs from its client. */
export interface CallDependencies {
  readonly cache: RoutingCache;
  readonly route: Pick<RouteRefresh, 'refresh'>;
  readonly retry: Required<RetryOptions>;
  readonly random: Random;
  readonly stats: Pick<ClientStats, 'retried'>;
}

/**
 * Sends a call to the counter's owner, retrying and following redirects until it succeeds or times out. `send` makes
 * one attempt. Rejects with a SeqError other than NOT_OWNER. See retry() for `failed`.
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
  return retry(deps, scope, attempt, failed);
}

/**
 * Runs `attempt` until it succeeds or `scope` ends. After a retryable SeqError it backs off or passes a redirect to the
 * next attempt; any other error ends the call. `failed` is the error of an attempt made before the call had a scope.
 */
export async function retry<Value>(
  deps: CallDependencies,
  scope: CallScope,
  attempt: (redirect: string | undefined) => Promise<Value>,
  failed?: SeqError,
): Promise<Value> {
  const policy = new RetryPolicy(deps);
  const failures = new CallFailures();
  let redirect = failed === undefined ? undefined : await recover({ deps, scope, policy, failures }, failed);
  for (;;) {
    if (scope.stopError !== undefined) throw failures.stopped(scope.stopError);
    try {
      return await attempt(redirect);
    } catch (thrown) {
      if (!(thrown instanceof SeqError)) throw thrown;
      redirect = await recover({ deps, scope, policy, failures }, thrown);
    }
  }
}

/** Fetches the routing table if none is cached. Throws a SeqError if no node returns one in time. */
export async function ensureTable(deps: CallDependencies, scope: CallScope): Promise<void> {
  if (deps.cache.table !== undefined) return;
  const error = await scope.wait(deps.route.refresh());
  if (error !== undefined) throw error;
  if (deps.cache.table === undefined) throw new SeqError('UNAVAILABLE', 'no routing table yet', { definite: true });
}

/** Applies the retry policy to `error` and returns the redirect address, if any. Throws if the call must end. */
async function recover(
  {
    deps,
    scope,
    policy,
    failures,
  }: { deps: CallDependencies; scope: CallScope; policy: RetryPolicy; failures: CallFailures },
  error: SeqError,
): Promise<string | undefined> {
  failures.record(error, scope.stopError !== undefined);
  if (scope.stopError !== undefined) throw failures.stopped(scope.stopError);
  const decision = policy.after(error, scope.leftMs());
  if (decision.type !== 'giveUp') deps.stats.retried(error);
  switch (decision.type) {
    case 'follow':
      return decision.address;
    case 'giveUp':
      throw failures.exhausted(error);
    case 'wait':
      if (decision.refresh) {
        const wrongCluster = await waitForRoute(deps, scope, decision.waitMs);
        if (wrongCluster === undefined) return undefined;
        failures.record(wrongCluster, false);
        throw failures
          .exhausted(wrongCluster)
          .with({ message: `this is not the cluster that this client began with: ${wrongCluster.message}` });
      }
      await scope.sleep(decision.waitMs);
      return undefined;
    default:
      return unreachable(decision);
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
  readonly #clock: Clock;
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
    this.#clock = clock;
    const leftMs = Math.max(0, timeoutMs - spentMs);
    this.#deadlineMs = clock.nowMs() + leftMs;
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
    return Math.max(0, this.#deadlineMs - this.#clock.nowMs());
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
    return sleep(this.#clock, waitMs, this.#canceller);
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
