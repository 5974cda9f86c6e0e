import { type Clock, sleep } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import { backoffMs, type Random } from '../base/random.js';
import type { Caller, Registration, StoreClient } from '../store/client/client.js';
import type { AllocEvent } from './events.js';

/** Timeout of one attempt. Registration is retried until it succeeds or is aborted. */
const REGISTER_TIMEOUT_MS = 5_000;
const RETRY_BASE_MS = 50;
const RETRY_MAX_MS = 1_000;

/**
 * Registers an incarnation. It retries without limit, because the whole cluster may still be starting. Rejects with the
 * signal's reason if aborted, or with a non-retryable store error.
 */
export async function register(options: {
  readonly store: StorePort;
  readonly caller: Caller;
  readonly address: string;
  readonly zone: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  readonly signal: AbortSignal;
}): Promise<Registration> {
  const { store, caller, address, zone, clock, random, observe, signal } = options;
  for (let attempt = 0; ; attempt++) {
    signal.throwIfAborted();
    try {
      const registration = await store.register(
        { ...caller, address, zone, clusterId: '' },
        { timeoutMs: REGISTER_TIMEOUT_MS, signal },
      );
      signal.throwIfAborted();
      return registration;
    } catch (error) {
      signal.throwIfAborted();
      if (!SeqError.is(error) || !error.retryable || isSuperseded(error)) throw error;
      observe({ type: 'registerFailed', error });
    }
    await sleep(clock, backoffMs(random, { attempt, baseMs: RETRY_BASE_MS, maxMs: RETRY_MAX_MS }), signal);
  }
}

/** The store calls that an AllocSvr makes. StoreClient implements them; tests and the simulator use fakes. */
export type StorePort = Pick<
  StoreClient,
  'register' | 'renewOnce' | 'raise' | 'release' | 'drain' | 'load' | 'confirm' | 'watch'
>;

/** Whether the store reported that this incarnation is over. Any other NOT_OWNER concerns only a section. */
export function isSuperseded(error: unknown): error is SeqError {
  return SeqError.is(error) && error.superseded === true;
}
