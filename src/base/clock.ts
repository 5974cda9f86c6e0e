import { closeSync, openSync, readSync } from 'node:fs';
import { uptime } from 'node:os';
import type { StopSignal } from './cancellation.js';
import { hasCode } from './errors.js';
import { apart } from './tracing.js';

/**
 * One moment as the three clocks of a machine show it, all in milliseconds. A lease needs all three: the monotonic
 * clock stops while a machine is suspended, the wall clock can be set, uptime goes on through a suspend.
 */
export interface Instant {
  readonly monoMs: number;
  readonly wallMs: number;
  readonly uptimeMs: number;
}

/** Time and turns. The simulator and the unit tests bring a twin that moves only when told. */
export interface Clock {
  /** Monotonic milliseconds since an arbitrary origin. Only differences mean anything. */
  nowMs(): number;
  /** All three clocks, for what was received before this call. Read it once per frame, not once per number. */
  now(): Instant;
  /** The wall clock alone, ms since 1970: for what gRPC wants as a date. Someone may set it, so no lease rests on it alone. */
  wallMs(): number;
  /** Calls `fire` once, no sooner than `delayMs` from now, which may be months; Infinity never comes. The returned function cancels it. */
  after(delayMs: number, fire: () => void): () => void;
  /** Calls `fire` after the input that is already waiting has been read (the event loop's check phase). */
  defer(fire: () => void): void;
}

/**
 * The uptime for many readings of the clocks in a row: reading it costs more than a hundred numbers do. A suspend stops the
 * monotonic clock and not the wall clock, so while those two move together there was none, and a reading of up to 10 ms ago is as good as a
 * new one, which has steps of 10 ms itself. What it misses for 10 ms: a suspend that somebody took off the date again, to within 2 ms.
 */
export class SteadyUptime {
  readonly #read: (monoMs: number) => number;
  #uptimeMs = 0;
  #monoMs = Number.NEGATIVE_INFINITY;
  #wallMs = 0;

  constructor(read: (monoMs: number) => number) {
    this.#read = read;
  }

  /** In ms; both clocks were read just now. */
  at(monoMs: number, wallMs: number): number {
    const passedMs = monoMs - this.#monoMs;
    if (passedMs >= FRESH_MS || Math.abs(wallMs - this.#wallMs - passedMs) > TOGETHER_MS) {
      this.#uptimeMs = this.#read(monoMs);
      this.#monoMs = monoMs;
      this.#wallMs = wallMs;
    }
    return this.#uptimeMs;
  }
}

/** A reading serves this long, in ms of the monotonic clock. */
const FRESH_MS = 10;
/** The wall clock is read in whole ms, and not in the same instant as the monotonic one. */
const TOGETHER_MS = 2;

/** Open from the first reading on: os.uptime() opens the same file for each, which takes three times as long. null: there is none. */
let file: number | null | undefined;

/** Linux tells it here, in seconds with two decimals. */
const PATH = '/proc/uptime';
const POINT = 0x2e;
const ZERO = 0x30;
/** Longer than both numbers of the file. */
const ROOM_BYTES = 64;

const room = Buffer.alloc(ROOM_BYTES);

/**
 * A fine uptime made of one in whole seconds: the monotonic clock, and what the machine was suspended for beside it. The seconds alone would stand still
 * and then jump, each time as if the machine had slept. A suspend shows with up to 1 s less than it took; the wall clock shows all of it.
 */
export class WholeSecondUptime {
  /** By how much the uptime is ahead of the monotonic clock, at most: each reading says it to within a second, and all of them better. */
  #aheadMaxMs = Number.POSITIVE_INFINITY;
  #sleptMs = 0;

  /** In ms; both were read just now. Only differences mean anything. */
  at(monoMs: number, wholeSecondsMs: number): number {
    const aheadMinMs = wholeSecondsMs - monoMs;
    if (aheadMinMs > this.#aheadMaxMs) {
      this.#sleptMs += aheadMinMs - this.#aheadMaxMs;
      this.#aheadMaxMs = aheadMinMs + SECOND_MS;
    }
    this.#aheadMaxMs = Math.min(this.#aheadMaxMs, aheadMinMs + SECOND_MS);
    return monoMs + this.#sleptMs;
  }
}

/** os.uptime() counts whole seconds on macOS, on Windows, and on a Linux without that file. */
const SECOND_MS = 1000;

const wholeSeconds = new WholeSecondUptime();

const steadyUptime = new SteadyUptime(uptimeMs);

/** The longest delay that a timer of Node takes, in ms: 24.8 days. A longer one fires after 1 ms. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

export const systemClock: Clock = {
  nowMs: () => performance.now(),
  now() {
    const monoMs = performance.now();
    const wallMs = Date.now();
    return { monoMs, wallMs, uptimeMs: steadyUptime.at(monoMs, wallMs) };
  },
  wallMs: () => Date.now(),
  after(delayMs, fire) {
    if (delayMs > TIMER_MAX_MS) return afterLong(systemClock, delayMs, fire);
    const timer = setTimeout(apart(fire), delayMs);
    return () => clearTimeout(timer);
  },
  defer(fire) {
    setImmediate(apart(fire));
  },
};

/** Turns of the real event loop, for work that real sockets bring about: they do not stand still when a test stops the clock. */
export const nextTurn: Clock['defer'] = (fire) => void setImmediate(fire);

/** A delay past TIMER_MAX_MS, on timers of `clock` that are no longer than that. */
export function afterLong(clock: Pick<Clock, 'nowMs' | 'after'>, delayMs: number, fire: () => void): () => void {
  const dueMs = clock.nowMs() + delayMs;
  let cancel = clock.after(TIMER_MAX_MS, goOn);
  function goOn(): void {
    const leftMs = dueMs - clock.nowMs();
    if (leftMs <= 0) fire();
    else cancel = clock.after(Math.min(leftMs, TIMER_MAX_MS), goOn);
  }
  return () => cancel();
}

/** Resolves after `delayMs`, or at once when `signal` is aborted; never rejects. */
export function sleep(clock: Clock, delayMs: number, signal?: StopSignal): Promise<void> {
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

/** Calls `fire` again and again, `everyMs` after the last call began. The returned function ends it. */
export function every(clock: Clock, everyMs: number, fire: () => void): () => void {
  let cancel = clock.after(everyMs, again);
  function again(): void {
    cancel = clock.after(everyMs, again);
    fire();
  }
  return () => cancel();
}

/** For libraries that ask for one. */
export function dateOf(wallMs: number): Date {
  return new Date(wallMs);
}

/** A moment of a wall clock for people and programs: '2026-01-31T12:00:00.000Z'. `wallMs` counts from 1970. */
export function isoTime(wallMs: number): string {
  return new Date(wallMs).toISOString();
}

/** The moment that a text such as 'Jan 31 12:00:00 2026 GMT' names, in ms since 1970; NaN when it names none. */
export function wallMsOf(text: string): number {
  return Date.parse(text);
}

/** Milliseconds of which only differences mean anything, suspended ones too; whole hundredths of a second on Linux. `monoMs` was read just now. */
export function uptimeMs(monoMs: number): number {
  if (file === undefined) file = open();
  return (file === null ? undefined : parseUptimeMs(room, readSync(file, room, 0, ROOM_BYTES, 0))) ?? wholeSeconds.at(monoMs, uptime() * SECOND_MS);
}

/** The first number of `1234.56 5678.90`, in milliseconds; undefined when there is none. */
export function parseUptimeMs(text: Uint8Array, length: number): number | undefined {
  let hundredths = 0;
  let decimals = -1;
  for (let at = 0; at < length && decimals < 2; at++) {
    const sign = text[at] ?? 0;
    if (sign === POINT && at > 0 && decimals < 0) decimals = 0;
    else if (sign < ZERO || sign > ZERO + 9) return undefined;
    else {
      hundredths = hundredths * 10 + sign - ZERO;
      if (decimals >= 0) decimals += 1;
    }
  }
  return decimals === 2 ? hundredths * 10 : undefined;
}

/** Null: this system has no such file, or another kind of it. */
function open(): number | null {
  if (process.platform !== 'linux') return null;
  const opened = openFile();
  if (opened === null) return null;
  if (parseUptimeMs(room, readSync(opened, room, 0, ROOM_BYTES, 0)) !== undefined) return opened;
  closeSync(opened);
  return null;
}

/** Null: /proc is not there, as in a bare chroot. */
function openFile(): number | null {
  try {
    return openSync(PATH, 'r');
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'EACCES')) return null;
    throw error;
  }
}
