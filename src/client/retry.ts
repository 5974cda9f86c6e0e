import { setMaxListeners } from 'node:events';
import { unreachable } from '../base/assert.js';
import { Stopper, type StopSignal } from '../base/cancellation.js';
import { type Clock, sleep } from '../base/clock.js';
import { optional, SeqError } from '../base/errors.js';
import { backoffMs, type Random } from '../base/random.js';
import type { Uid } from '../model/ids.js';
import { isSame } from '../model/version.js';
import type { ClientFigures } from './metrics.js';
import type { RetryOptions } from './options.js';
import type { RouteRefresh, RoutingCache } from './routing/table.js';

/** How often a call that waits looks for a newer table, in ms: a takeover is noticed within this time. */
const ROUTE_POLL_MS = 100;

/** What every call needs from its client. */
export interface Way {
  readonly cache: RoutingCache;
  readonly route: Pick<RouteRefresh, 'refresh'>;
  readonly retry: Required<RetryOptions>;
  readonly random: Random;
  readonly figures: Pick<ClientFigures, 'retried'>;
}

/**
 * Sends a call to the AllocSvr that serves the uid, again and elsewhere until it is answered or its budget is over.
 * `send` makes one attempt at an address. Rejects with a SeqError, never NOT_OWNER. `failed`: as in persist().
 */
export function callOwner<Value>(way: Way, scope: CallScope, uid: Uid, send: (address: string) => Promise<Value>, failed?: SeqError): Promise<Value> {
  const attempt = async (redirect: string | undefined): Promise<Value> => {
    const address = redirect ?? way.cache.pick(uid) ?? (await findOwner(way, scope, uid));
    return send(address);
  };
  return persist(way, scope, attempt, failed);
}

/**
 * Runs `attempt` until it succeeds. A retryable SeqError makes it wait (or follow a redirect, which the next attempt
 * is given) within the budget of `scope`; every other one ends it. `failed`: what the first attempt came to, when it was made before.
 */
export async function persist<Value>(
  way: Way,
  scope: CallScope,
  attempt: (redirect: string | undefined) => Promise<Value>,
  failed?: SeqError,
): Promise<Value> {
  const course = new Course(way);
  const trouble = new Trouble();
  let redirect = failed === undefined ? undefined : await recover({ way, scope, course, trouble }, failed);
  for (;;) {
    if (scope.stopError !== undefined) throw trouble.stopped(scope.stopError);
    try {
      return await attempt(redirect);
    } catch (thrown) {
      if (!(thrown instanceof SeqError)) throw thrown;
      redirect = await recover({ way, scope, course, trouble }, thrown);
    }
  }
}

/** Makes sure that there is a table. Throws a SeqError when no node told one in time. */
export async function needTable(way: Way, scope: CallScope): Promise<void> {
  if (way.cache.table !== undefined) return;
  const error = await scope.wait(way.route.refresh());
  if (error !== undefined) throw error;
  if (way.cache.table === undefined) throw new SeqError('UNAVAILABLE', 'no routing table yet', { definite: true });
}

/** Does what the course says after `error`, and returns the address to follow, if any. Throws when the call is over. */
async function recover(
  { way, scope, course, trouble }: { way: Way; scope: CallScope; course: Course; trouble: Trouble },
  error: SeqError,
): Promise<string | undefined> {
  trouble.note(error, scope.stopError !== undefined);
  if (scope.stopError !== undefined) throw trouble.stopped(scope.stopError);
  const step = course.after(error, scope.leftMs());
  if (step.type !== 'giveUp') way.figures.retried(error);
  switch (step.type) {
    case 'follow':
      return step.address;
    case 'giveUp':
      throw trouble.gaveUp(error);
    case 'wait':
      if (step.refresh) {
        const stranger = await waitForRoute(way, scope, step.waitMs);
        if (stranger === undefined) return undefined;
        trouble.note(stranger, false);
        throw trouble.gaveUp(stranger).with({ message: `this is not the cluster that this client began with: ${stranger.message}` });
      }
      await scope.sleep(step.waitMs);
      return undefined;
    default:
      return unreachable(step);
  }
}

/**
 * Waits, and learns the newest route meanwhile; a newer table ends the wait, for whoever takes over is in it. Resolves with an error when every node that
 * this client knows is one of another cluster: then no wait helps.
 */
async function waitForRoute(way: Way, scope: CallScope, waitMs: number): Promise<SeqError | undefined> {
  const before = way.cache.version;
  let leftMs = waitMs;
  do {
    const sliceMs = Math.min(leftMs, ROUTE_POLL_MS);
    leftMs -= sliceMs;
    await scope.sleep(sliceMs);
    // Any other failure is no news for this call: the next try goes by the table there is.
    const error = scope.stopError === undefined ? await scope.wait(way.route.refresh()) : undefined;
    if (error?.misdirected === 'cluster') return error;
  } while (leftMs > 0 && scope.stopError === undefined && isSame(way.cache.version, before));
  return undefined;
}

async function findOwner(way: Way, scope: CallScope, uid: Uid): Promise<string> {
  await needTable(way, scope);
  const address = way.cache.pick(uid);
  if (address === undefined) throw new SeqError('UNAVAILABLE', `nobody serves the section of uid ${uid} now`, { definite: true });
  return address;
}

/** How many redirects in a row one try follows: two nodes that point at each other must not keep a call busy. */
export const HOPS_MAX = 3;

/** What to do after a failed try. */
export type Step =
  /** Ask `address` at once: a server that knows better named it. */
  | { readonly type: 'follow'; readonly address: string }
  /** Wait, and learn the newest route before the next try when `refresh` is set. */
  | { readonly type: 'wait'; readonly waitMs: number; readonly refresh: boolean }
  | { readonly type: 'giveUp' };

/** The decisions of one call, in order: pure but for the dice of the backoff. */
export class Course {
  readonly #retry: Required<RetryOptions>;
  readonly #random: Random;
  #tries = 1;
  #hops = 0;

  constructor(options: { readonly retry: Required<RetryOptions>; readonly random: Random }) {
    this.#retry = options.retry;
    this.#random = options.random;
  }

  /** `leftMs`: what is left of the whole call's budget. */
  after(error: SeqError, leftMs: number): Step {
    if (!error.retryable) return { type: 'giveUp' };
    const address = redirectOf(error);
    if (address !== undefined && this.#hops < HOPS_MAX) {
      this.#hops++;
      return { type: 'follow', address };
    }
    if (this.#tries >= this.#retry.maxAttempts) return { type: 'giveUp' };
    const adviceMs = error.retryAfterMs ?? 0;
    // Sleeping through the whole budget helps nobody: the caller learns now when to come back.
    if (adviceMs >= leftMs) return { type: 'giveUp' };
    const jitterMs = backoffMs(this.#random, { attempt: this.#tries - 1, baseMs: this.#retry.baseMs, maxMs: this.#retry.maxMs });
    this.#tries++;
    this.#hops = 0;
    // A full queue says nothing about the route.
    return { type: 'wait', waitMs: Math.max(jitterMs, adviceMs), refresh: error.code !== 'RESOURCE_EXHAUSTED' };
  }
}

/** Where a refusal sends its caller; undefined when it names nobody, or the node that refused. */
export function redirectOf(error: SeqError | undefined): string | undefined {
  if (error?.code !== 'NOT_OWNER' || error.redirect?.address === error.endpoint) return undefined;
  return error.redirect?.address;
}

/** What went wrong in one call so far; makes the error that its caller sees. */
export class Trouble {
  #attempts = 0;
  #isDefinite = true;
  #last: SeqError | undefined;

  /** `isCut`: the call itself ended this attempt, so its error is only an echo of that end. */
  note(error: SeqError, isCut: boolean): void {
    this.#attempts += error.attempts;
    // One attempt that may have taken a number is enough: the call as a whole may have taken one.
    this.#isDefinite &&= error.definite;
    if (!isCut) this.#last = toShown(error);
  }

  /** The error of a call that gave up after `error`, the last one noted. */
  gaveUp(error: SeqError): SeqError {
    return toShown(error).with({ definite: this.#isDefinite, attempts: this.#attempts });
  }

  /** The error of a call that was stopped: TIMEOUT, ABORTED or CLOSED, with the last failure as its cause unless it has one. */
  stopped(stop: SeqError): SeqError {
    const last = this.#last;
    return new SeqError(stop.code, last === undefined ? stop.message : `${stop.message}; the last failure was ${last.code}: ${last.message}`, {
      definite: this.#isDefinite,
      attempts: this.#attempts,
      ...optional('cause', stop.cause ?? last),
      ...optional('endpoint', last?.endpoint),
    });
  }
}

/** NOT_OWNER and NOT_LEADER are words between our own parts: the caller of a client cannot act on them. */
function toShown(error: SeqError): SeqError {
  if (error.code !== 'NOT_OWNER' && error.code !== 'NOT_LEADER') return error;
  return new SeqError('UNAVAILABLE', error.message, {
    definite: error.definite,
    attempts: error.attempts,
    ...optional('cause', error.cause),
    ...optional('endpoint', error.endpoint),
    ...optional('retryAfterMs', error.retryAfterMs),
  });
}

/** No single attempt gets more than this, in ms: a peer that hangs must leave time to ask another one. */
export const ATTEMPT_MAX_MS = 1_000;

/**
 * The frame of one call: its budget, the caller's AbortSignal and the client's close in one signal. Everything that
 * the call waits for heeds `signal`, so nothing outlives the call. End it with end().
 */
export class CallScope {
  readonly timeoutMs: number;
  /** Attempts of a traced call, so far. */
  attemptCount = 0;
  readonly #clock: Clock;
  readonly #deadlineMs: number;
  readonly #stopper = new Stopper();
  readonly #cleanUp: () => void;
  #stopError: SeqError | undefined;
  #stopped: Promise<undefined> | undefined;

  /** `spentMs`: what the call has taken of its budget before. */
  constructor(options: { readonly clock: Clock; readonly timeoutMs: number; readonly signal: AbortSignal | undefined; readonly spentMs?: number }) {
    const { clock, timeoutMs, signal, spentMs = 0 } = options;
    this.timeoutMs = timeoutMs;
    this.#clock = clock;
    const leftMs = Math.max(0, timeoutMs - spentMs);
    this.#deadlineMs = clock.nowMs() + leftMs;
    const cancelTimer = clock.after(leftMs, () => this.#timeOut());
    const onAbort = (): void =>
      this.stop(new SeqError('ABORTED', 'the call was aborted by its signal', optional('cause', signal?.reason as unknown)));
    // Many calls may share the caller's signal: no leak that Node should warn of.
    if (signal !== undefined) setMaxListeners(0, signal);
    signal?.addEventListener('abort', onAbort, { once: true });
    this.#cleanUp = () => {
      cancelTimer();
      signal?.removeEventListener('abort', onAbort);
    };
    if (signal?.aborted) onAbort();
  }

  /** Why the call has to end: TIMEOUT, ABORTED or CLOSED. Undefined while it may go on. */
  get stopError(): SeqError | undefined {
    // A busy process may be late with its timers; the budget is over when the clock says so.
    if (this.#stopError === undefined && this.leftMs() === 0) this.#timeOut();
    return this.#stopError;
  }

  /** The first reason counts. */
  stop(error: SeqError): void {
    if (this.#stopError !== undefined) return;
    this.#stopError = error;
    this.#stopper.abort(error);
  }

  leftMs(): number {
    return Math.max(0, this.#deadlineMs - this.#clock.nowMs());
  }

  /** Aborted once the call has to end. */
  get signal(): StopSignal {
    return this.#stopper;
  }

  /** What one attempt on the wire gets when it is sent now. */
  attempt(): { readonly timeoutMs: number; readonly signal: StopSignal } {
    return { timeoutMs: Math.min(ATTEMPT_MAX_MS, this.leftMs()), signal: this.#stopper };
  }

  /** Resolves after `waitMs`, or as soon as the call is stopped. */
  sleep(waitMs: number): Promise<void> {
    return sleep(this.#clock, waitMs, this.#stopper);
  }

  /** Waits for work that several calls share, until it is done or this call is stopped. Does not stop the work. */
  wait<Value>(shared: Promise<Value>): Promise<Value | undefined> {
    // One listener for the whole call, however often it waits.
    this.#stopped ??= new Promise((resolve) => {
      if (this.#stopper.aborted) resolve(undefined);
      else this.#stopper.addEventListener('abort', () => resolve(undefined));
    });
    return Promise.race([shared, this.#stopped]);
  }

  /** Frees the timer and the caller's signal. */
  end(): void {
    this.#cleanUp();
  }

  #timeOut(): void {
    this.stop(new SeqError('TIMEOUT', `the call was not done within its budget of ${this.timeoutMs} ms`));
  }
}
