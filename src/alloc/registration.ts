import { type Clock, sleep } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { backoffMs, type Random } from '../base/random.ts';
import type { Caller, Registration, StoreClient } from '../store/client/client.ts';
import type { StoreCall } from '../store/client/retry.ts';
import type { AllocEvent } from './events.ts';

/** Timeout of one attempt. Registration is retried until it succeeds or is aborted. */
const REGISTER_TIMEOUT_MS = 5_000;
const RETRY_BASE_MS = 50;
const RETRY_MAX_MS = 1_000;
/** How long a registration waits for another process to give up its name. */
export const NAME_WAIT_MS = 10_000;

/** Another process has a better claim to this AllocSvr's name. */
export class NameInUseError extends SeqError {
  constructor(message: string) {
    super('UNAVAILABLE', message, { definite: true });
  }
}

/** A jump, a recovery or a restore has begun another generation, which ends this incarnation. */
export class RetiredError extends SeqError {
  constructor(message: string) {
    super('NOT_OWNER', message);
  }
}

/** Rejects if the AllocSvr must not register at `address` now. */
export type CheckName = (address: string, call: StoreCall) => Promise<void>;

/**
 * Registers an incarnation. It retries without limit, because the whole cluster may still be starting. Rejects with the
 * signal's reason if aborted, with NameInUseError after NAME_WAIT_MS, or with a non-retryable store error.
 */
export async function register(options: {
  readonly store: StorePort;
  readonly caller: Caller;
  readonly address: string;
  readonly zone: string;
  readonly checkName?: CheckName | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  readonly signal: AbortSignal;
}): Promise<Registration> {
  const { store, caller, address, zone, checkName, clock, random, observe, signal } = options;
  const call = { timeoutMs: REGISTER_TIMEOUT_MS, signal };
  let inUseSinceMs: number | undefined;
  for (let attempt = 0; ; attempt++) {
    signal.throwIfAborted();
    try {
      if (checkName !== undefined) await checkName(address, call);
      const registration = await store.register({ ...caller, address, zone, clusterId: '' }, call);
      signal.throwIfAborted();
      return registration;
    } catch (error) {
      signal.throwIfAborted();
      if (!SeqError.is(error) || !error.retryable) throw error;
      if (isNameInUse(error)) {
        inUseSinceMs ??= clock.nowMs();
        if (clock.nowMs() - inUseSinceMs >= NAME_WAIT_MS) throw new NameInUseError(error.message);
      } else if (isSuperseded(error)) throw error;
      observe({ type: 'registerFailed', error });
    }
    await sleep(clock, backoffMs(random, { attempt, baseMs: RETRY_BASE_MS, maxMs: RETRY_MAX_MS }), signal);
  }
}

/** The store adds a retry hint if it refuses a machine that was replaced. */
function isNameInUse(error: SeqError): boolean {
  return (error.superseded === true && error.retryAfterMs !== undefined) || error instanceof NameInUseError;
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
