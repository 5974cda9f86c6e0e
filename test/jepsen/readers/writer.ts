import { getPriority, setPriority } from 'node:os';
import { SeqError } from '../../../src/base/errors.js';
import { SeededRandom } from '../../unit/seeded-random.js';
import { pause } from '../until.js';
import { connect, COUNTER_COUNT, counterAt, machineMs } from './service.js';

const CALLER_COUNT = 48;
/** The writers take all the CPU that they get, and must not starve the cluster on a small machine. */
const NICENESS = 5;
const INSERT_MAX_MS = 30;
/** Only these first counters have slow inserts. On the others a cursor stays close behind the writers. */
const SLOW_COUNTER_COUNT = 4;
const SLOW_SHARE = 0.002;

/** The argument of a writer process, as JSON. */
export interface WriterSettings {
  readonly endpoints: readonly string[];
  readonly writeTimeoutMs: number;
  readonly isPlain: boolean;
  readonly seed: number;
}

/** The parent process holds the tables. It confirms an insert by sending `caller` back. Both sides send arrays. */
export type WriterMessage =
  | { readonly type: 'insert'; readonly caller: number; readonly counter: number; readonly seq: number; readonly askedAtMs: number }
  | { readonly type: 'written'; readonly counter: number; readonly seq: number; readonly insertCount: number }
  | { readonly type: 'failed' };

const { endpoints, writeTimeoutMs, isPlain, seed } = JSON.parse(process.argv[2]!) as WriterSettings;
const random = new SeededRandom(seed);
const confirmations: (() => void)[] = [];
const outbox: WriterMessage[] = [];
process.on('disconnect', () => process.exit());
process.on('message', (callers: number[]) => {
  for (const caller of callers) confirmations[caller]!();
});
const client = await connect(endpoints);
setPriority(Math.min(19, getPriority() + NICENESS));
await Promise.all(Array.from({ length: CALLER_COUNT }, (_, caller) => writeForEver(caller)));

async function writeForEver(caller: number): Promise<never> {
  for (;;) {
    try {
      await writeOne(caller, random.below(COUNTER_COUNT));
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      send({ type: 'failed' });
      await pause(INSERT_MAX_MS);
    }
  }
}

async function writeOne(caller: number, counter: number): Promise<void> {
  const askedAtMs = machineMs();
  let insertCount = 0;
  // It ignores the signal of write(), like a database that cannot be interrupted.
  const insert = async (seq: bigint): Promise<bigint> => {
    const isSlow = counter < SLOW_COUNTER_COUNT && random.chance(SLOW_SHARE);
    await pause(random.below(isSlow ? 2 * writeTimeoutMs : INSERT_MAX_MS));
    insertCount += 1;
    await new Promise<void>((resolve) => {
      confirmations[caller] = resolve;
      send({ type: 'insert', caller, counter, seq: Number(seq), askedAtMs });
    });
    return seq;
  };
  const seq = await (isPlain ? counterAt(client, counter).next().then(insert) : counterAt(client, counter).write(insert));
  send({ type: 'written', counter, seq: Number(seq), insertCount });
}

function send(message: WriterMessage): void {
  if (outbox.push(message) === 1) setImmediate(() => process.send!(outbox.splice(0)));
}
