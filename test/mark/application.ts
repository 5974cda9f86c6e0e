// This program is one of several processes that share the sends of a workload. Each process also follows every inbox,
// as a device would. Its argument is ApplicationSettings as JSON.
// It sends 'ready' to its parent, receives the start time, and finally sends an ApplicationLog.
import { once } from 'node:events';
import { messageOf } from '../../src/base/errors.ts';
import { type SqlAddress, SqlPool } from '../harness/processes/sql-pool.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { pause, untilTrue } from '../harness/until.ts';
import { connect, machineMs } from '../harness/load/reader-service.ts';
import type { BusyWorkload } from './busy-workloads.ts';
import { openFeed, send } from '../harness/load/table-feed.ts';

/** Most database drivers default to this pool size. The writers and the feed share one pool. */
const POOL_SIZE = 10;
const ATTEMPTS_MAX = 20;

export interface ApplicationSettings {
  readonly endpoints: readonly string[];
  readonly address: SqlAddress;
  readonly workload: BusyWorkload;
  readonly index: number;
  readonly processCount: number;
}

export interface ApplicationLog {
  readonly sends: { id: string; startMs: number; commitMs: number }[];
  readonly failures: string[];
  /** When each row arrived, and when the cursor passed it. */
  readonly arrivals: { id: string; rowMs: number; cursorMs: number }[];
}

process.on('disconnect', () => process.exit());
const { endpoints, address, workload, index, processCount } = JSON.parse(process.argv[2]!) as ApplicationSettings;
const [client, pool] = [await connect(endpoints), new SqlPool(address, POOL_SIZE)];
const feed = openFeed(client, pool);
const inboxes = Array.from({ length: workload.inboxCount }, (_, at) => `${address.port}/${address.database}/${at}`);
const log: ApplicationLog = { sends: [], failures: [], arrivals: [] };

async function follow(inbox: string): Promise<void> {
  const arrivedMs = new Map<string, number>();
  for await (const { rows, cursor } of feed.follow(inbox))
    for (const { id, seq } of rows as { id: string; seq: string }[]) {
      const rowMs = arrivedMs.get(id) ?? machineMs();
      arrivedMs.set(id, rowMs);
      if (BigInt(seq) <= BigInt(cursor)) log.arrivals.push({ id, rowMs, cursorMs: machineMs() });
    }
}

async function sendAt(at: number, startMs: number): Promise<void> {
  const [id, random, members] = [String(at), new SeededRandom(at), new Set<string>()];
  while (members.size < workload.groupSize) members.add(random.pick(inboxes));
  const entry = { id, startMs, commitMs: 0 };
  const work = () => pause(workload.workMs[at % workload.workMs.length]!).then(() => (entry.commitMs = machineMs()));
  await pause(startMs - machineMs());
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    try {
      await send(client, pool, { id, inboxes: [...members], work });
      return void log.sends.push(entry);
    } catch (error) {
      log.failures.push(messageOf(error));
    }
  }
}

await Promise.all(inboxes.map((inbox) => feed.sync(inbox)));
for (const inbox of inboxes) void follow(inbox);
process.send!('ready');
const [firstMs] = (await once(process, 'message')) as [number];
const own = Array.from({ length: workload.sendCount }, (_, at) => at).filter((at) => at % processCount === index);
await Promise.all(own.map((at) => sendAt(at, firstMs + at * workload.everyMs)));
await untilTrue(() => log.arrivals.length >= workload.sendCount * workload.groupSize).catch(console.error);
process.send!(log);
