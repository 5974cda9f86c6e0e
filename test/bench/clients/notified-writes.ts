import { Redis } from 'ioredis';
import { portOf } from '../../harness/ports.ts';
import { pause, until } from '../../harness/until.ts';
import type { Target } from '../servers/server.ts';
import type { Stage } from '../stage.ts';
import type { Generator } from './generators.ts';

const WRITES_PER_SECOND = 300;
const INBOX_COUNT = 3_000;
/** The time that the writer's database takes. */
const STORE_MS = 2;
/** At the measured rate, V8 would still be compiling in the last round. */
const WARM_UP = { writesPerSecond: 2_000, seconds: 8 };
/** Readers wait about 12 s after a failover. */
const NOTIFIED_LIMIT_MS = 30_000;

/**
 * Reserves and settles at a fixed rate on the Redis port, while a second connection subscribes to every inbox. A run
 * ends when the subscriber has heard of all its writes, and rejects if it does not.
 */
export async function notifiedWrites(stage: Stage, { addresses }: Target): Promise<Generator> {
  const connect = () => new Redis({ host: '127.0.0.1', port: portOf(addresses[0] ?? '') });
  const [writer, subscriber] = [connect(), connect()];
  await stage.keep({ stop: async () => [writer.disconnect(), subscriber.disconnect()] });
  /** The number that each channel has yet to announce. */
  const owed = new Map(Array.from({ length: INBOX_COUNT }, (_, at) => [`stable:key:inbox/${at}`, 0]));
  let onNotified = (): void => undefined;
  subscriber.on('message', (channel: string, upTo: string) => {
    if (Number(upTo) >= (owed.get(channel) ?? 0)) owed.delete(channel);
    if (owed.size === 0) onNotified();
  });
  const untilNotified = () =>
    Promise.race([
      new Promise<void>((resolve) => (onNotified = resolve)),
      until('every write is announced', NOTIFIED_LIMIT_MS, () => owed.size === 0 || undefined),
    ]);
  await subscriber.subscribe(...owed.keys());
  await untilNotified();

  let writeCount = 0;
  const write = async (): Promise<void> => {
    const key = `inbox/${++writeCount % INBOX_COUNT}`;
    const [ticket, seq] = (await writer.call('SEQ.RESERVE', 'ID', `w${writeCount}`, 'KEY', key)) as [string, string];
    owed.set(`stable:key:${key}`, Number(seq));
    await pause(STORE_MS);
    await writer.call('SEQ.SETTLE', ticket, STORE_MS);
  };
  const run = async (seconds: number, writesPerSecond = WRITES_PER_SECOND): Promise<number> => {
    const count = Math.ceil(seconds * writesPerSecond);
    await Promise.all(Array.from({ length: count }, (_, at) => pause((at * 1_000) / writesPerSecond).then(write)));
    await untilNotified();
    return count;
  };
  await run(WARM_UP.seconds, WARM_UP.writesPerSecond);
  return { run, pids: [] };
}
