import { AsyncLocalStorage } from 'node:async_hooks';
import { type CancelSignal, onAbort } from '../../base/cancellation.ts';
import type { Clock } from '../../base/clock.ts';
import type { SeqError } from '../../base/errors.ts';
import { abortedError, busyError, closedError } from '../errors.ts';

/** Writes are limited once late saves lead by this many, so that a few slow records do not limit the others. */
export const LATE_SCORE_MAX = 8;
/** How many rounds a new window admits at once. */
export const FIRST_LIMIT = 4;
/** The longest that a new write waits for a permit. It is then refused. */
export const NEW_WAIT_MAX_MS = 5_000;
/** The longest that a late record waits to be saved again. It covers the backlog of a stall of several minutes. */
export const REPEAT_WAIT_MAX_MS = 600_000;
/** While this many new writes wait, further ones are refused. */
export const WAITING_MAX = 10_000;

/** One attempt to find how many rounds the database can take. Rounds that began before it do not count against it. */
interface LimitWindow {
  /** The write timeout when the window began. */
  readonly lastsMs: number;
  limit: number;
  runningCount: number;
  fastestMs: number;
  admittedAtMs: number;
}

/** The window that admitted a round, or `undefined` if the round is not limited. */
export type Permit = LimitWindow | undefined;

/** One call of an application's `save`. */
export interface SaveRun {
  readonly permit: Permit;
  readonly beganAtMs: number;
  readonly lastsMs: number;
  /** Whether the writes inside it are recognised after an `await`. */
  readonly isTracked: boolean;
  hasEnded: boolean;
}

interface PermitRequest {
  /** Whether the record is committed already, but late. */
  readonly isRepeat: boolean;
  /** Shortens the wait of a new write. */
  readonly timeoutMs: number;
  readonly signal: CancelSignal | undefined;
}

/**
 * Limits the concurrent rounds of a client's writes while its database is slow. Each late record is saved again, so
 * without a limit one stall multiplies the load, and all later records are late too. Like TCP's slow start, the limit
 * begins low and rises with each prompt save.
 */
export class WriteLimiter {
  readonly #clock: Clock;
  readonly #closing: CancelSignal;
  readonly #repeats = new Set<(permit: Permit) => void>();
  readonly #fresh = new Set<(permit: Permit) => void>();
  /** In use only while writes are limited, so that other writes do not pay for a new context. */
  readonly #context = new AsyncLocalStorage<SaveRun>();
  /** The save that is on the call stack. */
  #calling: SaveRun | undefined;
  #trackedCount = 0;
  #untrackedCount = 0;
  #lateScore = 0;
  #window: LimitWindow | undefined;
  #cancelTimer: (() => void) | undefined;

  constructor({ clock, closing }: { readonly clock: Clock; readonly closing: CancelSignal }) {
    this.#clock = clock;
    this.#closing = closing;
  }

  get isLimiting(): boolean {
    return this.#window !== undefined;
  }

  get savingCount(): number {
    return this.#trackedCount + this.#untrackedCount;
  }

  /** Whether the caller is known to run inside a save. It may hold what the others need, so it takes no permit. */
  get isInsideSave(): boolean {
    return (this.#calling ?? this.#context.getStore())?.hasEnded === false;
  }

  /**
   * Waits for a permit, which end() or release() must return. Call it only while `isLimiting`. Rejects with
   * RESOURCE_EXHAUSTED, ABORTED or CLOSED.
   */
  acquire({ isRepeat, timeoutMs, signal }: PermitRequest): Promise<Permit> {
    const closing = this.#closing;
    const queue = isRepeat ? this.#repeats : this.#fresh;
    return new Promise((resolve, reject) => {
      const leave = (): void => {
        queue.delete(grant);
        cancelTimer();
        detach();
      };
      const grant = (permit: Permit): void => {
        leave();
        resolve(permit);
      };
      const fail = (error: SeqError): void => {
        leave();
        this.#admit();
        reject(error.with({ definite: true }));
      };
      const refuse = (): void => fail(busyError('write rejected because the database is slow'));
      const abort = (): void => fail(closing.aborted ? closedError() : abortedError(signal));
      const waitMs = isRepeat ? REPEAT_WAIT_MAX_MS : Math.min(timeoutMs, NEW_WAIT_MAX_MS);
      const cancelTimer = this.#clock.after(waitMs, refuse);
      const detach = onAbort([closing, signal], abort);
      if (closing.aborted || signal?.aborted) return abort();
      queue.add(grant);
      this.#admit();
      // While an untracked save runs, any new write may be inside it, and so must not wait.
      if (this.#fresh.has(grant) && (this.#untrackedCount > 0 || this.#fresh.size > WAITING_MAX)) refuse();
    });
  }

  /** Returns the permit of a round whose save did not run. */
  release(permit: Permit): void {
    if (permit !== undefined) permit.runningCount -= 1;
    this.#admit();
  }

  /** Starts to time a save whose round has `lastsMs` in all. */
  begin(permit: Permit, lastsMs: number): SaveRun {
    const isTracked = this.isLimiting;
    if (isTracked) this.#trackedCount += 1;
    else this.#untrackedCount += 1;
    return { permit, lastsMs, isTracked, beganAtMs: this.#clock.nowMs(), hasEnded: false };
  }

  /** Calls `save` so that the writes inside it are recognised. */
  within(run: SaveRun, save: () => unknown): unknown {
    this.#calling = run;
    try {
      return run.isTracked ? this.#context.run(run, save) : save();
    } finally {
      this.#calling = undefined;
    }
  }

  /** Adjusts the limit to the time that a save took, and returns its permit. */
  end(run: SaveRun, hasCommitted: boolean): void {
    const { permit, lastsMs } = run;
    const saveMs = this.#clock.nowMs() - run.beganAtMs;
    const isCurrent = permit === this.#window;
    run.hasEnded = true;
    if (run.isTracked) this.#trackedCount -= 1;
    else this.#untrackedCount -= 1;
    if (saveMs >= lastsMs) {
      this.#lateScore = Math.min(LATE_SCORE_MAX, this.#lateScore + 1);
      if (this.#lateScore === LATE_SCORE_MAX && isCurrent) this.#openWindow(lastsMs);
    } else if (hasCommitted) {
      this.#lateScore = Math.max(0, this.#lateScore - 1);
      if (permit !== undefined && isCurrent) this.#widen(permit, saveMs);
    }
    this.release(permit);
  }

  get #hasWaiting(): boolean {
    return this.#repeats.size + this.#fresh.size > 0;
  }

  #openWindow(lastsMs: number): LimitWindow {
    const admittedAtMs = this.#clock.nowMs();
    this.#window = { lastsMs, limit: FIRST_LIMIT, runningCount: 0, fastestMs: lastsMs, admittedAtMs };
    return this.#window;
  }

  #widen(window: LimitWindow, saveMs: number): void {
    window.fastestMs = Math.min(window.fastestMs, saveMs);
    // The database's queue doubles before a save can show it, so growth stops at a quarter of the spare time.
    if (saveMs < window.fastestMs + (window.lastsMs - window.fastestMs) / 4) window.limit += 1;
    if (this.#lateScore === 0 && !this.#hasWaiting) this.#window = undefined;
  }

  #admit(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    let window = this.#window;
    if (window === undefined || !this.#hasWaiting) return;
    const nowMs = this.#clock.nowMs();
    // Saves that hang must not keep the permits.
    if (nowMs >= window.admittedAtMs + window.lastsMs) window = this.#openWindow(window.lastsMs);
    for (const queue of [this.#repeats, this.#fresh]) {
      for (const grant of queue) {
        if (window.runningCount >= window.limit) break;
        window.runningCount += 1;
        window.admittedAtMs = nowMs;
        grant(window);
      }
    }
    if (this.#hasWaiting)
      this.#cancelTimer = this.#clock.after(Math.ceil(window.admittedAtMs + window.lastsMs - nowMs), () =>
        this.#admit(),
      );
  }
}
