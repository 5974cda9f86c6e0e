import { getPriority, setPriority } from 'node:os';
import { SeqError } from '../../src/base/errors.ts';
import { type Counter, RolledBack } from '../../src/client/client.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { pause } from '../harness/until.ts';
import { connect, COUNTER_COUNT, counterAt, machineMs } from '../harness/load/reader-service.ts';

/** A network frame or a message to the parent costs more than a record, so many callers are needed to batch them. */
const CALLER_COUNT = 256;
/** The writers use all available CPU. A lower priority keeps them from starving the cluster on a small machine. */
const NICENESS = 5;
const INSERT_MAX_MS = 30;
/** Only the first counters have slow inserts, so that cursors stay close behind the writers on the others. */
const SLOW_COUNTER_COUNT = 4;
const SLOW_SHARE = 0.002;
const ROLLBACK_SHARE = 0.02;
/** The share of writes that go to a counter and its neighbour in one call. */
const PAIR_SHARE = 0.1;

/** The argument of a writer process, as JSON. */
export interface WriterSettings {
  readonly endpoints: readonly string[];
  readonly writeTimeoutMs: number;
  readonly isPlain: boolean;
  readonly seed: number;
}

/** The parent process holds the tables. It confirms an insert by sending `caller` back. Both sides send arrays. */
export type WriterMessage =
  | {
      readonly type: 'insert';
      readonly caller: number;
      readonly counter: number;
      readonly seq: number;
      readonly askedAtMs: number;
    }
  | { readonly type: 'written'; readonly counter: number; readonly seq: number; readonly insertCount: number }
  | { readonly type: 'failed' };

const { endpoints, writeTimeoutMs, isPlain, seed } = JSON.parse(process.argv[2]!) as WriterSettings;
const random = new SeededRandom(seed);
const confirmations: (() => void)[] = [];
const rollback = new Error('the transaction was rolled back');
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
      const counter = random.below(COUNTER_COUNT);
      await writeOne(caller, !isPlain && random.chance(PAIR_SHARE) ? [counter, counter ^ 1] : [counter]);
    } catch (error) {
      if (error === rollback) continue;
      if (!SeqError.is(error)) throw error;
      send({ type: 'failed' });
      await pause(INSERT_MAX_MS);
    }
  }
}

async function writeOne(caller: number, counters: readonly number[]): Promise<void> {
  const askedAtMs = machineMs();
  const inserted = counters.map(() => new Set<bigint>());
  // The insert ignores the abort signal of write(), like a database that cannot be interrupted.
  const insert = async (seqs: readonly bigint[]): Promise<readonly bigint[]> => {
    const isSlow = counters[0]! < SLOW_COUNTER_COUNT && random.chance(SLOW_SHARE);
    await pause(random.below(isSlow ? 2 * writeTimeoutMs : INSERT_MAX_MS));
    if (!isPlain && random.chance(ROLLBACK_SHARE)) throw new RolledBack(rollback);
    for (const [at, seq] of seqs.entries()) {
      // When the client retries a late write, it passes the numbers that were in time again. Do not insert them twice.
      if (inserted[at]!.has(seq)) continue;
      inserted[at]!.add(seq);
      await new Promise<void>((resolve) => {
        confirmations[caller] = resolve;
        send({ type: 'insert', caller, counter: counters[at]!, seq: Number(seq), askedAtMs });
      });
    }
    return seqs;
  };
  const seqs = await write(
    counters.map((counter) => counterAt(client, counter)),
    insert,
  );
  for (const [at, seq] of seqs.entries())
    send({ type: 'written', counter: counters[at]!, seq: Number(seq), insertCount: inserted[at]!.size });
}

async function write(
  counters: readonly Counter[],
  insert: (seqs: readonly bigint[]) => Promise<readonly bigint[]>,
): Promise<readonly bigint[]> {
  if (counters.length > 1) return client.writeMany(counters, insert, { repeatable: true });
  return isPlain
    ? insert([await counters[0]!.next()])
    : [await counters[0]!.write((seq) => insert([seq]), { repeatable: true })];
}

function send(message: WriterMessage): void {
  if (outbox.push(message) === 1) setImmediate(() => process.send!(outbox.splice(0)));
}
