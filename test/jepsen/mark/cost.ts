import { randomInt, randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import type { SeqClient } from '../../../src/client/client.js';
import { TestCluster } from '../../harness/cluster/cluster.js';
import { markdownTable, showRounded } from '../../harness/markdown.js';
import { Database, insert } from '../../harness/processes/mark-database.js';
import type { Sql, SqlPool } from '../../harness/processes/sql-pool.js';
import { type SqlServer, startSqlServer } from '../../harness/processes/sql-server.js';
import { pause, untilTrue } from '../../harness/until.js';
import { connect } from '../readers/service.js';
import { quantileOf } from '../readers/trail.js';
import { Device } from './device.js';

const WORKLOADS = { 'one busy counter': 1, '1,000 quiet inboxes': 1_000 };
const METHODS = ['no trigger', 'the mark', 'counter row'] as const;
const ROUND_COUNT = 3;
const WRITER_COUNT = 32;
const READ_CONNECTION_COUNT = 16;
/** Stands for the application's other work between the insert and the commit. */
const WORK_MS = 2;
const WARM_UP_MS = 700;

interface Run {
  readonly server: SqlServer;
  readonly client: SeqClient;
  readonly method: (typeof METHODS)[number];
  readonly inboxCount: number;
  readonly measureMs: number;
}

/** Prints how many messages reach their readers with each method. Throws if one never does. */
export async function compareMarks({ measureMs }: { readonly measureMs: number }): Promise<boolean> {
  const cluster = await TestCluster.start({ stores: 1, allocs: 1 });
  const rows: string[][] = [];
  try {
    await using client = await connect(cluster.endpoints);
    for (const product of ['PostgreSQL', 'MySQL'] as const) {
      const server = await startSqlServer(product);
      try {
        if (server === undefined) console.log(`skipped: ${product} is not installed`);
        else rows.push(...(await compareOn({ server, client, measureMs })));
      } finally {
        await server?.stop();
      }
    }
  } finally {
    await cluster.dispose();
  }
  console.log(`${WRITER_COUNT} writers, ${WORK_MS} ms of work in each transaction, medians of ${ROUND_COUNT} rounds`);
  console.log(markdownTable(['messages delivered per second', ...METHODS], rows));
  return true;
}

async function compareOn(run: Omit<Run, 'method' | 'inboxCount'>): Promise<string[][]> {
  const rows: string[][] = [];
  for (const [name, inboxCount] of Object.entries(WORKLOADS)) {
    const results = METHODS.map((method) => ({ method, rates: [] as number[] }));
    for (let round = 0; round < ROUND_COUNT; round++)
      for (const { method, rates } of results) rates.push(await measure({ ...run, method, inboxCount }));
    const medians = results.map(({ rates }) => showRounded(quantileOf(rates, 0.5)));
    rows.push([`${run.server.address.product}, ${name}`, ...medians]);
  }
  return rows;
}

async function measure({ server, client, method, inboxCount, measureMs }: Run): Promise<number> {
  await using database = await Database.create(server);
  const [writes, reads] = [database.connect({ size: WRITER_COUNT }), database.connect({ size: READ_CONNECTION_COUNT })];
  const devices = Array.from({ length: inboxCount }, () => new Device(reads, randomUUID()));
  await prepare(database, method, devices);
  if (method === 'counter row') return await rateOf(counterRowSender(writes), devices, measureMs);
  // A new owner knows no stable number at first.
  await Promise.all(devices.map(({ inbox }) => client.key(inbox).stable({ after: 0n })));
  const stop = new AbortController();
  setMaxListeners(0, stop.signal);
  const options = { hasMark: method === 'the mark', signal: stop.signal };
  const reading = devices.map((device) => device.follow(client.key(device.inbox), options));
  const send = ({ inbox }: Device) =>
    client.transaction(
      (run) => writes.transaction(run),
      async (db: Sql) => {
        await client.key(inbox).write((seq) => insert(db, seq, { inbox }));
        await pause(WORK_MS);
      },
    );
  const [rate] = await Promise.all([rateOf(send, devices, measureMs).finally(() => stop.abort()), ...reading]);
  return rate;
}

/** Every inbox already has its counter row or its mark, as in a running service. */
async function prepare(database: Database, method: Run['method'], devices: readonly Device[]): Promise<void> {
  const zeros = devices.map(({ inbox }) => `('${inbox}', 0)`).join();
  await database.createTable();
  if (method === 'counter row') {
    await database.admin.query(`CREATE TABLE counters (inbox varchar(64) PRIMARY KEY, seq bigint NOT NULL);
      INSERT INTO counters VALUES ${zeros}`);
  } else if (method === 'the mark') {
    await database.install();
    await database.protect();
    const marks = database.isPostgres ? 'seqsvr_mark.marks_inboxes' : 'seqsvr_marks_inboxes';
    await database.admin.query(`INSERT INTO ${marks} VALUES ${zeros}`);
  }
}

/** The writer reads for the device after its commit, so the counter row pays nothing for a notification. */
function counterRowSender(pool: SqlPool): (device: Device) => Promise<void> {
  const take = 'UPDATE counters SET seq = seq + 1 WHERE inbox = ?';
  const store = "INSERT INTO messages (inbox, id, seq, body) SELECT inbox, CONCAT('id-', seq), seq, 'hello' FROM";
  const statements =
    pool.product === 'PostgreSQL'
      ? [`WITH taken AS (${take} RETURNING *) ${store} taken`]
      : [take, `${store} counters WHERE inbox = ?`];
  return async (device) => {
    await pool.transaction(async (db) => {
      for (const sql of statements) await db.query(sql, device.inbox);
      await pause(WORK_MS);
    });
    device.cursor = await device.read();
  };
}

/** The time includes the readers' catching up, so writers gain nothing by running ahead of them. */
async function rateOf(
  send: (device: Device) => Promise<unknown>,
  devices: readonly Device[],
  measureMs: number,
): Promise<number> {
  let sentCount = 0;
  const sendAndDeliver = async (durationMs: number): Promise<number> => {
    const [startMs, startCount] = [performance.now(), sentCount];
    const keepSending = async (): Promise<void> => {
      for (; performance.now() < startMs + durationMs; sentCount++) await send(devices[randomInt(devices.length)]!);
    };
    await Promise.all(Array.from({ length: WRITER_COUNT }, keepSending));
    await untilTrue(() => devices.reduce((sum, { messages }) => sum + messages.size, 0) === sentCount);
    return (1_000 * (sentCount - startCount)) / (performance.now() - startMs);
  };
  await sendAndDeliver(WARM_UP_MS);
  return sendAndDeliver(measureMs);
}
