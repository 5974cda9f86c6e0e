import { type Clock, sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { fraction, type Random } from '../../base/random.ts';
import type { SeqClient } from '../../client/client.ts';
import type { KeyOperation, RecordedOutcome } from '../../verify/history.ts';

const CALLER_COUNT = 6;
/**
 * Half of the callers get a new client this often, as restarted applications do. A client stays with the cluster that
 * it found first, so only a new one can show that an address leads to another cluster too.
 */
const NEW_CLIENT_EVERY_MS = 2_000;
/** The share of the calls that read a counter, instead of taking a number. */
const CURRENT_SHARE = 0.1;

export interface RecorderOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly keys: readonly string[];
  /** Returns a client that connects at its first call. */
  readonly newClient: () => Pick<SeqClient, 'key' | 'close'>;
  /** Calls per second of all callers together. They make fewer while calls are slow. */
  readonly rate: number;
  /** Ends the run. The calls in flight are recorded as they end. */
  readonly signal: AbortSignal;
  /** Receives each call when it has returned. Its times count from the start of the run. */
  readonly onOperation: (operation: KeyOperation) => void;
}

/** Lets several callers take and read the numbers of the keys until the signal. Rejects only if a callback throws. */
export async function recordCalls(options: RecorderOptions): Promise<void> {
  const { clock, random, keys, newClient, rate, onOperation } = options;
  const failure = new AbortController();
  const signal = AbortSignal.any([options.signal, failure.signal]);
  const startMs = clock.nowMs();
  const nowNs = (): number => Math.round((clock.nowMs() - startMs) * 1e6);
  const intervalMs = (1_000 * CALLER_COUNT) / rate;
  let nextId = 0;

  async function runCaller(index: number): Promise<void> {
    const lifetimeMs = index % 2 === 0 ? Number.POSITIVE_INFINITY : NEW_CLIENT_EVERY_MS;
    let dueMs = startMs + intervalMs * fraction(random);
    while (!signal.aborted) {
      const [client, endMs] = [newClient(), clock.nowMs() + lifetimeMs];
      try {
        do {
          await sleep(clock, Math.max(0, Math.ceil(dueMs - clock.nowMs())), signal);
          if (signal.aborted) return;
          await record(client, `caller-${index + 1}`);
          dueMs = Math.max(dueMs + intervalMs, clock.nowMs());
        } while (clock.nowMs() < endMs);
      } finally {
        await client.close();
      }
    }
  }

  async function record(client: Pick<SeqClient, 'key'>, caller: string): Promise<void> {
    const key = keys[Math.floor(fraction(random) * keys.length)] ?? '';
    const call = fraction(random) < CURRENT_SHARE ? 'current' : 'next';
    const invokedNs = nowNs();
    const outcome = await outcomeOf(client, { key, call, signal });
    const count = Number(call === 'next');
    onOperation({ id: nextId++, client: caller, call, key, count, invokedNs, returnedNs: nowNs(), outcome });
  }

  const callers = Array.from({ length: CALLER_COUNT }, (_, index) => runCaller(index));
  await Promise.all(callers.map((caller) => caller.catch((error: unknown) => failure.abort(error))));
  failure.signal.throwIfAborted();
}

async function outcomeOf(
  client: Pick<SeqClient, 'key'>,
  { key, call, signal }: { readonly key: string; readonly call: 'next' | 'current'; readonly signal: AbortSignal },
): Promise<RecordedOutcome> {
  try {
    // A retry or another key on the same counter may have taken numbers that the history lacks, so none is exact.
    if (call === 'current')
      return { type: 'value', seq: (await client.key(key).current({ signal })).seq, exact: false };
    const seq = await client.key(key).next({ signal });
    return { type: 'numbers', first: seq, last: seq };
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return { type: error.definite ? 'refused' : 'unknown', error: `${error.code}: ${error.message}` };
  }
}
