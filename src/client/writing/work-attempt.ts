import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { Expired } from '../errors.ts';

/** The part of a number's time that must be left for the COMMIT. */
export const COMMIT_SHARE = 0.1;

/** The numbers under which a `save` runs. */
export interface SaveTime {
  /** Names their counters in an error. */
  readonly name: string;
  readonly lastsMs: number;
  readonly leftMs: () => number;
}

/** A thrown value, which may itself be `undefined`. */
export interface Failure {
  readonly error: unknown;
}

/** Watches the writes in one run of a transaction's work, including those of nested scopes and of other clients. */
export class WorkAttempt {
  readonly #clock: Clock;
  readonly #running = new Set<WatchedWrite>();
  /** Omits the writes of nested transactions, which await them. They may be waiting for the locks of this one. */
  readonly #awaited = new Set<WatchedWrite>();
  #writeFailure: Failure | undefined;
  /** The numbers whose time for the commit ends first. */
  #mostUrgent: SaveTime | undefined;
  #isStopped = false;
  #onChange: (() => void) | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** Takes note of a write that has begun, has got its numbers, or has ended. */
  update(write: WatchedWrite): void {
    if (write.hasEnded) this.#running.delete(write);
    else this.#running.add(write);
    if (!write.hasEnded && write.attempts[0] === this) this.#awaited.add(write);
    else if (this.#awaited.delete(write)) this.#writeFailure ??= write.failure;
    if (spareMsOf(write.time) < spareMsOf(this.#mostUrgent)) this.#mostUrgent = write.time;
    this.#onChange?.();
  }

  /** Resolves once the work may commit. Rejects with the error of a write that was still running, or with Expired. */
  async awaitWrites(): Promise<void> {
    this.#writeFailure = undefined;
    while (!this.#mayCommit()) await this.#awaitChange(spareMsOf(this.#mostUrgent));
  }

  #mayCommit(): boolean {
    if (this.#writeFailure !== undefined) throw this.#writeFailure.error;
    if (this.#mostUrgent !== undefined && spareMsOf(this.#mostUrgent) <= 0) throw new Expired(this.#mostUrgent);
    return this.#awaited.size === 0;
  }

  /** Refuses every further `save`, which could commit by itself after the ROLLBACK. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Waits for the running saves, at most until their numbers have expired. */
  async awaitSaves(): Promise<void> {
    for (const write of this.#running)
      while (!write.hasEnded && write.time !== undefined && write.time.leftMs() > 0)
        await this.#awaitChange(write.time.leftMs());
  }

  /** The limit is infinite while no write has a number. Their own timeouts then end the wait. */
  #awaitChange(limitMs: number): Promise<void> {
    return new Promise((resolve) => {
      const cancelTimer = Number.isFinite(limitMs) ? this.#clock.after(Math.max(1, limitMs), resolve) : undefined;
      this.#onChange = () => {
        cancelTimer?.();
        resolve();
      };
    });
  }
}

/** Reports the steps of one write to the attempts around it. */
export class WatchedWrite {
  /** Innermost first. */
  readonly attempts: readonly WorkAttempt[];
  time: SaveTime | undefined;
  failure: Failure | undefined;
  hasEnded = false;

  constructor(attempts: readonly WorkAttempt[]) {
    this.attempts = attempts;
    this.#report();
  }

  /** Throws ABORTED if the work of a transaction around the write has failed. */
  checkAllowed(): void {
    if (this.attempts.some(({ isStopped }) => isStopped))
      throw new SeqError(
        'ABORTED',
        'nothing was saved, because the transaction of this write has failed. ' +
          'For work that commits by itself, pass { independent: true }',
        { definite: true },
      );
  }

  beginSave(time: SaveTime): void {
    this.time = time;
    this.#report();
  }

  end(failure?: Failure): void {
    this.hasEnded = true;
    this.failure = failure;
    this.#report();
  }

  #report(): void {
    for (const attempt of this.attempts) attempt.update(this);
  }
}

function spareMsOf(time: SaveTime | undefined): number {
  return time === undefined ? Number.POSITIVE_INFINITY : time.leftMs() - COMMIT_SHARE * time.lastsMs;
}
