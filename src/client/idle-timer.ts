import { backgroundClock } from '../base/clock.ts';

/** A client disconnects after one to two of these periods without a call or a reader. */
const IDLE_CHECK_EVERY_MS = 60_000;

/**
 * Frees the sockets of a client that was dropped without close(). A finalizer could not do that, because a socket keeps
 * the context in which it was opened, and with that the application's references to the client.
 */
export class IdleTimer {
  #client: { isBusy(): boolean; disconnect(): void } | undefined;
  #isRunning = false;
  #wasUsed = false;

  constructor(client: { isBusy(): boolean; disconnect(): void }) {
    this.#client = client;
  }

  noteUse(): void {
    this.#wasUsed = this.#isRunning;
    if (this.#isRunning) return;
    this.#isRunning = true;
    backgroundClock.after(IDLE_CHECK_EVERY_MS, () => {
      this.#isRunning = false;
      if (this.#wasUsed || this.#client?.isBusy()) this.noteUse();
      else this.#client?.disconnect();
    });
  }

  stop(): void {
    this.#client = undefined;
  }
}
