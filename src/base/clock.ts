import { openSync, readSync } from 'node:fs';
import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';
import { clearImmediate, clearTimeout, setImmediate, setTimeout } from 'node:timers';
import { scheduler } from 'node:timers/promises';
import type { CancelSignal } from './cancellation.ts';
import { withoutContext } from './tracing.ts';

/**
 * One reading of a machine's three clocks, in ms. A lease needs all three: the monotonic clock stops during a suspend,
 * the wall clock can be stepped, and uptime keeps counting through a suspend.
 */
export interface Instant {
  readonly monoMs: number;
  readonly wallMs: number;
  readonly uptimeMs: number;
}

/** The source of time and timers. The simulator and unit tests inject a fake that they advance explicitly. */
export interface Clock {
  /** Monotonic milliseconds since an arbitrary origin. Only differences are meaningful. */
  nowMs(): number;
  /** Reads all three clocks. A reading covers requests received before it, so take one per frame, not per number. */
  now(): Instant;
  /** Wall-clock ms since 1970, e.g. for gRPC deadlines. It can be stepped, so no lease depends on it alone. */
  wallMs(): number;
  /**
   * Calls `fire` once, no sooner than `delayMs` from now. The delay may be months, and Infinity never fires. Returns a
   * function that cancels the timer.
   */
  after(delayMs: number, fire: () => void): () => void;
  /** Calls `fire` after pending I/O has been read (the event loop's check phase). */
  defer(fire: () => void): void;
}

/** The longest delay that a Node timer supports (24.8 days). A longer one fires after 1 ms. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

/**
 * Node's own timers. An application's tests may replace the global ones with fakes, while the servers still run in real
 * time. If the fakes were installed before this module, Node's scheduler stands in; its timers cost more to cancel.
 */
const startTimer = ifGenuine(setTimeout, clearTimeout) ?? startSchedulerTimer;
const startImmediate =
  ifGenuine(setImmediate, clearImmediate) ?? ((fire: () => void) => void scheduler.yield().then(fire));

export const systemClock: Clock = {
  nowMs: () => performance.now(),
  now: () => systemReader.now(),
  wallMs: () => Date.now(),
  after(delayMs, fire) {
    if (delayMs > TIMER_MAX_MS) return afterLong(systemClock, delayMs, fire);
    return startTimer(withoutContext(fire), delayMs);
  },
  defer(fire) {
    startImmediate(withoutContext(fire));
  },
};

/** Defers on the real event loop. Use it for work driven by real sockets, which continues under a fake clock. */
export const nextTurn: Clock['defer'] = (fire) => void startImmediate(fire);

export const nodeSetImmediate = setImmediate;

/** For measuring the real event loop. Its timers take at most TIMER_MAX_MS, and do not keep the process alive. */
export const backgroundClock = {
  nowMs: (): number => performance.now(),
  after: (delayMs: number, fire: () => void): void => void setTimeout(fire, delayMs).unref(),
};

/** Does what queueMicrotask() does, which fake timers replace too. An exception becomes an unhandled rejection. */
export function inMicrotask(fire: () => void): void {
  void Promise.resolve().then(fire);
}

/**
 * Returns a function that starts a timer and returns its cancellation, or `undefined` if `set` starts no real timer.
 */
function ifGenuine<Timer>(
  set: (fire: () => void, delayMs?: number) => Timer,
  clear: (timer: Timer) => void,
): ((fire: () => void, delayMs?: number) => () => void) | undefined {
  const start = (fire: () => void, delayMs?: number): (() => void) => {
    const timer = delayMs === undefined ? set(fire) : set(fire, delayMs);
    return () => clear(timer);
  };
  // Bun lists no active resources, and its scheduler cannot stand in.
  if (process.versions['bun'] !== undefined) return start;
  const countBefore = process.getActiveResourcesInfo().length;
  const cancel = start(() => undefined);
  const isGenuine = process.getActiveResourcesInfo().length > countBefore;
  cancel();
  return isGenuine ? start : undefined;
}

function startSchedulerTimer(fire: () => void, delayMs: number): () => void {
  const controller = new AbortController();
  const { signal } = controller;
  // Fake timers replace the method on the object, and leave that of its class.
  const original = Object.getPrototypeOf(scheduler) as typeof scheduler;
  // The wait rejects only when it is cancelled.
  original.wait.call(scheduler, delayMs, { signal }).then(
    () => signal.aborted || fire(),
    () => undefined,
  );
  return () => controller.abort();
}

/** Implements a delay above TIMER_MAX_MS as a chain of shorter timers. */
export function afterLong(clock: Pick<Clock, 'nowMs' | 'after'>, delayMs: number, fire: () => void): () => void {
  const dueMs = clock.nowMs() + delayMs;
  let cancel = clock.after(TIMER_MAX_MS, rearm);
  function rearm(): void {
    const leftMs = dueMs - clock.nowMs();
    if (leftMs <= 0) fire();
    else cancel = clock.after(Math.min(leftMs, TIMER_MAX_MS), rearm);
  }
  return () => cancel();
}

/** Resolves after `delayMs`, or as soon as `signal` is aborted. Never rejects. */
export function sleep(clock: Clock, delayMs: number, signal?: CancelSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const finish = (): void => {
      cancel();
      signal?.removeEventListener('abort', finish);
      resolve();
    };
    const cancel = clock.after(delayMs, finish);
    signal?.addEventListener('abort', finish, { once: true });
  });
}

/**
 * Returns a function that reports the remaining time in ms. It reports at least 1, so that every call has a deadline.
 */
export function budgetOf(timeoutMs: number, clock: Clock): () => number {
  const endMs = clock.nowMs() + timeoutMs;
  return () => Math.max(1, endMs - clock.nowMs());
}

/** Calls `fire` repeatedly, `everyMs` after the previous call began. Returns a function that stops it. */
export function every(clock: Clock, everyMs: number, fire: () => void): () => void {
  let cancel = clock.after(everyMs, repeat);
  function repeat(): void {
    cancel = clock.after(everyMs, repeat);
    fire();
  }
  return () => cancel();
}

/** Converts wall-clock ms for libraries that require a Date. */
export function dateOf(wallMs: number): Date {
  return new Date(wallMs);
}

/** Formats ms since 1970 as ISO 8601, e.g. '2026-01-31T12:00:00.000Z'. */
export function isoTime(wallMs: number): string {
  return new Date(wallMs).toISOString();
}

/** Parses a date such as 'Jan 31 12:00:00 2026 GMT' into ms since 1970. Returns NaN if the text is not a date. */
export function wallMsOf(text: string): number {
  return Date.parse(text);
}

/** How long a cached uptime stays valid, on the monotonic clock. */
const UPTIME_CACHE_MS = 10;
/** The wall clock has a resolution of 1 ms and is not read at the same instant as the monotonic clock. */
const SKEW_TOLERANCE_MS = 2;
/** A reading that took longer is repeated. A shorter pause is within the tolerance of model/clock-jump.ts. */
const READING_MAX_MS = 20;
/** The last attempt counts even if it was interrupted. It may look like a clock jump, which is safe. */
const READING_ATTEMPTS_MAX = 3;

/** The machine's clocks, in ms. */
interface ClockSources extends Pick<Clock, 'nowMs' | 'wallMs'> {
  /** Has a resolution of 10 ms. Returns `undefined` if it is unreadable, and is then not called again. */
  fineUptimeMs(): number | undefined;
  /** May count whole seconds, and from another origin. */
  coarseUptimeMs(): number;
}

/**
 * Reads the three clocks as one instant. Caches the uptime, because it costs more than allocating a hundred numbers.
 *
 * A suspend stops the monotonic clock but not the wall clock, so no suspend has happened while the two advance
 * together. A reading up to 10 ms old is then as good as a new one, whose resolution is also 10 ms. The cache misses
 * one case, for at most 10 ms: a suspend followed by a backward step of the wall clock that cancels it to within 2 ms.
 */
export class ClockReader {
  readonly #sources: ClockSources;
  #cached: Instant | undefined;
  #fallback: WholeSecondUptime | undefined;

  constructor(sources: ClockSources) {
    this.#sources = sources;
  }

  now(): Instant {
    const monoMs = this.#sources.nowMs();
    const wallMs = this.#sources.wallMs();
    const cached = this.#cached;
    if (cached !== undefined) {
      const elapsedMs = monoMs - cached.monoMs;
      // A pause between the two reads above shows as skew, so this path needs no check of its own for it.
      if (elapsedMs < UPTIME_CACHE_MS && Math.abs(wallMs - cached.wallMs - elapsedMs) <= SKEW_TOLERANCE_MS)
        return { monoMs, wallMs, uptimeMs: cached.uptimeMs };
    }
    this.#cached = this.#readAll(1);
    return this.#cached;
  }

  /** Repeats a reading during which the process was paused, because the later clocks would seem to have jumped. */
  #readAll(attempt: number): Instant {
    const sources = this.#sources;
    const monoMs = sources.nowMs();
    const wallMs = sources.wallMs();
    const fineMs = this.#fallback === undefined ? sources.fineUptimeMs() : undefined;
    if (fineMs === undefined) this.#fallback ??= new WholeSecondUptime(this.#cached);
    const uptimeMs = fineMs ?? sources.coarseUptimeMs();
    if (sources.nowMs() - monoMs > READING_MAX_MS && attempt < READING_ATTEMPTS_MAX) return this.#readAll(attempt + 1);
    return { monoMs, wallMs, uptimeMs: this.#fallback?.at(monoMs, uptimeMs) ?? uptimeMs };
  }
}

/** os.uptime() counts whole seconds on macOS, on Windows, and on Linux without /proc/uptime. */
const SECOND_MS = 1000;

/**
 * Derives a fine-grained uptime from one in whole seconds, as monotonic time plus time spent suspended. Whole seconds
 * alone would stall and then jump, and each jump would look like a suspend. A real suspend is under-reported by up to 1
 * s, but the wall clock shows its full length.
 */
class WholeSecondUptime {
  /** Upper bound of uptime minus monotonic time. One reading gives it to within 1 s; further readings tighten it. */
  #aheadMaxMs = Number.POSITIVE_INFINITY;
  /** The result minus monotonic time. Each suspend adds to it. */
  #offsetMs: number;

  /** Continues from `last`, because a step back would prolong the arbiter's waits, and a step forward end a lease. */
  constructor(last: Instant | undefined) {
    this.#offsetMs = last === undefined ? 0 : last.uptimeMs - last.monoMs;
  }

  /** Returns the uptime in ms since an arbitrary origin. Both arguments must be fresh readings. */
  at(monoMs: number, wholeSecondsMs: number): number {
    const aheadMinMs = wholeSecondsMs - monoMs;
    if (aheadMinMs > this.#aheadMaxMs) {
      this.#offsetMs += aheadMinMs - this.#aheadMaxMs;
      this.#aheadMaxMs = aheadMinMs + SECOND_MS;
    }
    this.#aheadMaxMs = Math.min(this.#aheadMaxMs, aheadMinMs + SECOND_MS);
    return monoMs + this.#offsetMs;
  }
}

/** Linux reports the uptime here, in seconds with two decimals. */
const UPTIME_PATH = '/proc/uptime';
const ASCII_DOT = 0x2e;
const ASCII_ZERO = 0x30;
/** Large enough for both numbers in the file. */
const UPTIME_BUFFER_BYTES = 64;

const systemReader = new ClockReader({
  nowMs: () => performance.now(),
  wallMs: () => Date.now(),
  fineUptimeMs,
  coarseUptimeMs: () => uptime() * SECOND_MS,
});

const uptimeBuffer = Buffer.alloc(UPTIME_BUFFER_BYTES);

/** /proc/uptime stays open, because reopening it each time, as os.uptime() does, takes three times as long. */
let uptimeFd: number | undefined;

function fineUptimeMs(): number | undefined {
  if (process.platform !== 'linux') return undefined;
  try {
    uptimeFd ??= openSync(UPTIME_PATH, 'r');
    return parseUptimeMs(uptimeBuffer, readSync(uptimeFd, uptimeBuffer, 0, UPTIME_BUFFER_BYTES, 0));
  } catch {
    // A chroot lacks the file, and Node's permission model hides it. In an LXC container it breaks when lxcfs exits.
    return undefined;
  }
}

/** Parses the first number of `1234.56 5678.90` into ms. Returns `undefined` if the text has another format. */
export function parseUptimeMs(text: Uint8Array, length: number): number | undefined {
  let hundredths = 0;
  let decimals = -1;
  for (let at = 0; at < length && decimals < 2; at++) {
    const byte = text[at] ?? 0;
    if (byte === ASCII_DOT && at > 0 && decimals < 0) decimals = 0;
    else if (byte < ASCII_ZERO || byte > ASCII_ZERO + 9) return undefined;
    else {
      hundredths = hundredths * 10 + byte - ASCII_ZERO;
      if (decimals >= 0) decimals += 1;
    }
  }
  return decimals === 2 ? hundredths * 10 : undefined;
}
