import { RetiredError } from '../alloc/registration.ts';
import type { AllocServer } from '../alloc/server.ts';
import { sleep } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import type { ProcessContext } from './process.ts';
import { STARTING_GRACE_MS } from './stop-limits.ts';

/** The pause before each new incarnation. It keeps two AllocSvrs with one name from superseding each other rapidly. */
export const RESTART_AFTER_MS = 1_000;

type StoppableAlloc = Pick<AllocServer, 'cut' | 'drainAndStop'>;

interface IncarnationsOptions<Server> extends Pick<ProcessContext, 'clock' | 'log' | 'fail'> {
  /** Starts an AllocSvr with a new incarnation id. It calls `onEnded` once it has stopped serving for good. */
  readonly start: (onEnded: (error: SeqError) => void) => Promise<Server>;
}

/**
 * Replaces an AllocSvr whose incarnation has ended, as a service manager would. The new one shares no counter and no
 * lease with it, and the arbiter waits out the old lease as it does after a crash.
 */
export class Incarnations<Server extends StoppableAlloc> {
  readonly #options: IncarnationsOptions<Server>;
  /** `undefined` between two incarnations. */
  #server: Server | undefined;
  #restarting: Promise<void> = Promise.resolve();
  #isStopping = false;

  constructor(options: IncarnationsOptions<Server>) {
    this.#options = options;
  }

  /** Resolves when an incarnation serves. Rejects like AllocServer.start(), unless that one was only retired. */
  start(): Promise<void> {
    return this.#startOne().catch((error: unknown) => {
      if (!(error instanceof RetiredError)) throw error;
      return this.#restart(error);
    });
  }

  /** Drains the current incarnation for at most about `withinMs`, and starts no other. */
  async stop(withinMs: number): Promise<void> {
    const { clock } = this.#options;
    const endMs = clock.nowMs() + withinMs;
    this.#isStopping = true;
    if (this.#server === undefined) await Promise.race([this.#restarting, sleep(clock, STARTING_GRACE_MS)]);
    await this.#server?.drainAndStop(endMs - clock.nowMs());
  }

  async #startOne(): Promise<void> {
    this.#server = await this.#options.start((error) => this.#onEnded(error));
  }

  #onEnded(error: SeqError): void {
    // An incarnation that ends while it starts rejects its start instead.
    if (this.#server === undefined) return;
    this.#server.cut();
    this.#server = undefined;
    this.#restarting = this.#restart(error).catch(this.#options.fail);
  }

  /** Retries until the stop, because giving up would end the process, and any store in it. */
  async #restart(reason: SeqError): Promise<void> {
    const { clock, log } = this.#options;
    for (let error = reason; !this.#isStopping;) {
      log.write('warn', 'allocRestarting', { error, restartInMs: RESTART_AFTER_MS });
      await sleep(clock, RESTART_AFTER_MS);
      try {
        return this.#isStopping ? undefined : await this.#startOne();
      } catch (failure) {
        if (!SeqError.is(failure)) throw failure;
        error = failure;
      }
    }
  }
}
