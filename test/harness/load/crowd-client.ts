import { once } from 'node:events';
import { optional } from '../../../src/base/errors.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { pause } from '../until.ts';

/** The instructions for one of the processes that connect many clients at once. */
export interface CrowdOrder {
  readonly endpoints: readonly string[];
  /** The clients use consecutive uids, starting with this one. */
  readonly firstUid: number;
  readonly clientCount: number;
  /** The clients arrive evenly over this time. 0 means all at once. */
  readonly overMs: number;
  /** Defaults to the client's own default. */
  readonly timeoutMs?: number;
}

/** The outcome of one client's first call. */
export interface FirstNumber {
  /** The duration counts from the client's scheduled start, so that a busy process cannot hide a delay. */
  readonly tookMs: number;
  readonly error?: string;
}

process.once('disconnect', () => process.exit(0));
process.send?.('ready');
const [{ endpoints, firstUid, clientCount, overMs, timeoutMs }] = (await once(process, 'message')) as [CrowdOrder];
const clients: SeqClient[] = [];
const startMs = performance.now();
process.send?.(await Promise.all(Array.from({ length: clientCount }, (_, at) => arrive(at))));

async function arrive(at: number): Promise<FirstNumber> {
  const dueMs = startMs + (overMs * at) / clientCount;
  if (overMs > 0) await pause(Math.max(0, dueMs - performance.now()));
  try {
    const client = await SeqClient.connect({ endpoints, ...optional('timeoutMs', timeoutMs) });
    clients.push(client);
    await client.next(firstUid + at);
    return { tookMs: performance.now() - dueMs };
  } catch (error) {
    return { tookMs: performance.now() - dueMs, error: String(error) };
  }
}
