import { randomInt, randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import type { SeqClient } from '../../src/client/client.ts';
import { freeServePort, ServedNode } from '../harness/cluster/served-node.ts';
import { times } from '../harness/feed/scene.ts';
import { markdownTable, showRounded } from '../harness/markdown.ts';
import { cpuMicrosOf } from '../harness/processes/process-figures.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { findMongod } from './stacks/mongod.ts';
import { buildDatabaseRecipes, importRecipe } from './databases/recipes.ts';
import { cassandraWays, mongoDbWays, type Way } from './databases/send-ways.ts';
import { fetchCassandra, DatabaseServers } from './databases/servers.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const DELIVERY_LIMIT_MS = 60_000;
const INBOX_COUNT = 10_000;
const ROUND_COUNT = 3;
const MEASURE_MS = 2_000;
/** Cassandra's JVM needs this long to compile each way. */
const WARM_UP_MS = 6_000;
const WORKLOADS = [
  { name: '10,000 inboxes', writerCount: 32, inboxCount: INBOX_COUNT, groupSize: 1 },
  { name: 'one conversation', writerCount: 32, inboxCount: 1, groupSize: 1 },
  { name: 'groups of 50', writerCount: 8, inboxCount: INBOX_COUNT, groupSize: 50 },
] as const;

type Measure = (workload: (typeof WORKLOADS)[number], forMs: number) => Promise<{ rate: number; cpuMicros: number }>;

describe('whole sends in other databases (long)', function () {
  this.timeout(LIMIT_MS);
  const rows: string[][] = [];
  let folder: string;
  let node: ServedNode | undefined;
  let client: SeqClient | undefined;
  let servers: DatabaseServers;

  before(async function () {
    if (process.platform !== 'linux') skip(this, 'only Linux tells the CPU time of the databases');
    await buildDatabaseRecipes();
    folder = temporaryFolder();
    const port = await freeServePort();
    node = new ServedNode(['serve', '--data', join(folder, 'seqsvr'), '--port', String(port)]);
    ({ client } = await importRecipe('seq', { SEQSVR_ENDPOINTS: `127.0.0.1:${port}` }));
    await until('seqsvr is ready', DELIVERY_LIMIT_MS, () => client!.next(1));
  });

  beforeEach(() => void (servers = new DatabaseServers(folder)));
  afterEach(() => servers.stop());

  after(async () => {
    await client?.close();
    await node?.stop();
    console.log(
      `\nSends a second (the database's CPU time for a send, in µs), ` +
        `medians of ${ROUND_COUNT} rounds, on Node ${process.versions.node}`,
    );
    console.log(markdownTable(['way', ...WORKLOADS.map(({ name }) => name)], rows));
  });

  it('deliver every message in Cassandra', async function () {
    await fetchCassandra().catch((error: unknown) => skip(this, `Cassandra could not be fetched: ${messageOf(error)}`));
    await servers.startCassandra({ count: 1, isTuned: true });
    const recipe = await importRecipe('cassandra', servers.env);
    await compare('Cassandra', cassandraWays(recipe)).finally(() => recipe.db.shutdown());
  });

  it('deliver every message in MongoDB', async function () {
    await servers.startMongoDb(findMongod() ?? skip(this, 'MongoDB is not installed'), { count: 1 });
    const recipe = await importRecipe('mongodb', servers.env);
    await compare('MongoDB', mongoDbWays(recipe)).finally(() => recipe.mongo.close());
  });

  /** The ways take turns in each round, so that a change of the machine's speed affects them alike. */
  async function compare(database: string, ways: Record<string, Way>): Promise<void> {
    const stop = new AbortController();
    setMaxListeners(0, stop.signal);
    try {
      const sides = [];
      for (const [name, way] of Object.entries(ways)) {
        const measure = await start(way, stop.signal);
        await measure(WORKLOADS[0], WARM_UP_MS);
        sides.push({ name, measure, results: WORKLOADS.map((): Awaited<ReturnType<Measure>>[] => []) });
      }
      for (let round = 0; round < ROUND_COUNT; round++)
        for (const [at, workload] of WORKLOADS.entries())
          for (const { measure, results } of sides) results[at]!.push(await measure(workload, MEASURE_MS));
      for (const { name, results } of sides) {
        const cells = results.map(
          (rounds) => `${median(rounds.map(({ rate }) => rate))} (${median(rounds.map(({ cpuMicros }) => cpuMicros))})`,
        );
        rows.push([`${database}, ${name}`, ...cells]);
      }
    } finally {
      stop.abort();
    }
  }

  /** The time runs until the last message is delivered, so a reader that falls behind lowers the rate. */
  async function start(way: Way, signal: AbortSignal): Promise<Measure> {
    const inboxes = times(INBOX_COUNT, () => randomUUID()).sort();
    const undelivered = new Map<string, Set<string>>();
    let deliveredAtMs = 0;
    const send = await way({
      inboxes,
      signal,
      deliver(inbox, delivered) {
        for (const { id } of delivered) {
          if (!undelivered.get(id)?.delete(inbox) || undelivered.get(id)!.size > 0) continue;
          undelivered.delete(id);
          deliveredAtMs = performance.now();
        }
      },
    });
    return async ({ writerCount, inboxCount, groupSize }, forMs) => {
      const [startMs, startMicros, stride] = [performance.now(), cpuMicrosOf(servers.pids), inboxCount / groupSize];
      let sendCount = 0;
      const sendInTurn = async () => {
        for (; performance.now() < startMs + forMs; sendCount++) {
          const [id, members] = [randomUUID(), times(groupSize, (at) => inboxes[at * stride + randomInt(stride)]!)];
          undelivered.set(id, new Set(members));
          await send(members, id);
        }
      };
      await Promise.all(times(writerCount, sendInTurn));
      await until('every message is delivered', DELIVERY_LIMIT_MS, () => undelivered.size === 0 || undefined);
      return {
        rate: (1000 * sendCount) / (deliveredAtMs - startMs),
        cpuMicros: (cpuMicrosOf(servers.pids) - startMicros) / sendCount,
      };
    };
  }
});

function median(values: number[]): string {
  return showRounded(Math.round(values.sort((one, other) => one - other)[values.length >> 1]!));
}
