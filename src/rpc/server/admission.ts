import type { Clock } from '../../base/clock.ts';
import { FairQueue } from '../../base/scheduler.ts';

/** New connections delay each admission by at most this many turns of the event loop. */
export const ADMISSION_DELAY_TURNS_MAX = 8;
/** They cause no further delay after this time, so that a busy server still admits a connection in every turn. */
export const ADMISSION_DELAY_MAX_MS = 50;
/** They cause none while this many connections are queued, each of which may have buffered 64 KiB. */
export const ACCEPTED_AHEAD_MAX = 512;

/**
 * Admits one connection per turn of the event loop, because each may bring a hundred calls. Addresses take turns.
 *
 * Node also accepts only one connection per turn. Accepting therefore has priority: otherwise a flood would wait in
 * the kernel's backlog, where the connection of another address cannot overtake it.
 */
export class AdmissionQueue {
  readonly #clock: Pick<Clock, 'nowMs' | 'defer'>;
  readonly #queue: FairQueue;
  #prefersAccept = false;

  constructor(clock: Pick<Clock, 'nowMs' | 'defer'>) {
    this.#clock = clock;
    const defer = (fire: () => void): void => this.#afterAccepts(fire);
    this.#queue = new FairQueue({ nowMs: () => clock.nowMs(), defer }, { tasksPerTurn: 1 });
  }

  /** Records that a connection was accepted in this turn, so the backlog may hold more. */
  noteAccepted(): void {
    this.#prefersAccept = this.#queue.waitingCount < ACCEPTED_AHEAD_MAX;
  }

  /** Calls `admit` in a later turn. */
  enqueue(admit: () => void, address: string | undefined): void {
    this.#queue.enqueue(admit, address);
  }

  #afterAccepts(fire: () => void): void {
    const dueMs = this.#clock.nowMs() + ADMISSION_DELAY_MAX_MS;
    let turnCount = 0;
    const check = (): void => {
      const waits = this.#prefersAccept && turnCount < ADMISSION_DELAY_TURNS_MAX && this.#clock.nowMs() < dueMs;
      this.#prefersAccept = false;
      turnCount += 1;
      if (waits) this.#clock.defer(check);
      else fire();
    };
    this.#prefersAccept = false;
    this.#clock.defer(check);
  }
}
