import { closeSync, openSync, readSync } from 'node:fs';
import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';
import { clearImmediate, clearTimeout, setImmediate, setTimeout } from 'node:timers';
import { scheduler } from 'node:timers/promises';
import type { CancelSignal } from './cancellation.js';
import { hasCode } from './errors.js';
import { withoutContext } from './tracing.js';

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
  now() {
    const monoMs = performance.now();
    const wallMs = Date.now();
    return { monoMs, wallMs, uptimeMs: cachedUptime.at(monoMs, wallMs) };
  },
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

/**
 * Caches the uptime, because reading it costs more than allocating a hundred numbers.
 *
 * A suspend stops the monotonic clock but not the wall clock, so no suspend has happened while the two advance
 * together. A reading up to 10 ms old is then as good as a new one, whose resolution is also 10 ms. The cache misses
 * one case, for at most 10 ms: a suspend followed by a backward step of the wall clock that cancels it to within 2 ms.
 */
export class CachedUptime {
  readonly #read: (monoMs: number) => number;
  #uptimeMs = 0;
  #monoMs = Number.NEGATIVE_INFINITY;
  #wallMs = 0;

  constructor(read: (monoMs: number) => number) {
    this.#read = read;
  }

  /** Returns the uptime in ms. Both arguments must be fresh readings. */
  at(monoMs: number, wallMs: number): number {
    const elapsedMs = monoMs - this.#monoMs;
    if (elapsedMs >= UPTIME_CACHE_MS || Math.abs(wallMs - this.#wallMs - elapsedMs) > SKEW_TOLERANCE_MS) {
      this.#uptimeMs = this.#read(monoMs);
      this.#monoMs = monoMs;
      this.#wallMs = wallMs;
    }
    return this.#uptimeMs;
  }
}

/** os.uptime() counts whole seconds on macOS, on Windows, and on Linux without /proc/uptime. */
const SECOND_MS = 1000;

/**
 * Derives a fine-grained uptime from one in whole seconds, as monotonic time plus time spent suspended. Whole seconds
 * alone would stall and then jump, and each jump would look like a suspend. A real suspend is under-reported by up to 1
 * s, but the wall clock shows its full length.
 */
export class WholeSecondUptime {
  /** Upper bound of uptime minus monotonic time. One reading gives it to within 1 s; further readings tighten it. */
  #aheadMaxMs = Number.POSITIVE_INFINITY;
  #suspendedMs = 0;

  /** Returns the uptime in ms since an arbitrary origin. Both arguments must be fresh readings. */
  at(monoMs: number, wholeSecondsMs: number): number {
    const aheadMinMs = wholeSecondsMs - monoMs;
    if (aheadMinMs > this.#aheadMaxMs) {
      this.#suspendedMs += aheadMinMs - this.#aheadMaxMs;
      this.#aheadMaxMs = aheadMinMs + SECOND_MS;
    }
    this.#aheadMaxMs = Math.min(this.#aheadMaxMs, aheadMinMs + SECOND_MS);
    return monoMs + this.#suspendedMs;
  }
}

/** Linux reports the uptime here, in seconds with two decimals. */
const UPTIME_PATH = '/proc/uptime';
const ASCII_DOT = 0x2e;
const ASCII_ZERO = 0x30;
/** Large enough for both numbers in the file. */
const UPTIME_BUFFER_BYTES = 64;

const cachedUptime = new CachedUptime(uptimeMs);

const wholeSeconds = new WholeSecondUptime();

const uptimeBuffer = Buffer.alloc(UPTIME_BUFFER_BYTES);

/**
 * The descriptor of /proc/uptime, or `null` if the file is unusable. It stays open after the first reading, because
 * reopening the file each time, as os.uptime() does, takes three times as long.
 */
let uptimeFd: number | null | undefined;

/**
 * Returns ms since an arbitrary origin, including time spent suspended. The resolution is 10 ms on Linux. `monoMs` must
 * be a fresh reading.
 */
export function uptimeMs(monoMs: number): number {
  if (uptimeFd === undefined) uptimeFd = openUptime();
  return (
    (uptimeFd === null
      ? undefined
      : parseUptimeMs(uptimeBuffer, readSync(uptimeFd, uptimeBuffer, 0, UPTIME_BUFFER_BYTES, 0))) ??
    wholeSeconds.at(monoMs, uptime() * SECOND_MS)
  );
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

/** Returns `null` if this system has no /proc/uptime, or if the file has an unknown format. */
function openUptime(): number | null {
  if (process.platform !== 'linux') return null;
  const fd = openFile();
  if (fd === null) return null;
  if (parseUptimeMs(uptimeBuffer, readSync(fd, uptimeBuffer, 0, UPTIME_BUFFER_BYTES, 0)) !== undefined) return fd;
  closeSync(fd);
  return null;
}

/** Returns `null` if /proc is not accessible, as in a bare chroot or under Node's permission model. */
function openFile(): number | null {
  try {
    return openSync(UPTIME_PATH, 'r');
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'EACCES', 'EPERM', 'ERR_ACCESS_DENIED')) return null;
    throw error;
  }
}
