import { randomInt, randomUUID } from 'node:crypto';
import { TestCluster } from '../harness/cluster/cluster.ts';
import type { CertificateFiles } from '../harness/cluster/init-certificates.ts';
import { markdownTable, showRounded } from '../harness/markdown.ts';
import { Database } from '../harness/processes/mark-database.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { untilTrue } from '../harness/until.ts';
import { type Method, type Run, SEND_METHODS, WORK_MS } from './send-methods.ts';
import { connect, writeTimeoutConfig } from '../harness/load/reader-service.ts';
import { MESSAGES_TABLE } from './sql-designs.ts';
import { quantileOf } from '../harness/load/reader-trail.ts';

const ROUND_COUNT = 3;
const WARM_UP_MS = 1_000;
const READ_CONNECTION_COUNT = 10;

interface Workload {
  readonly name: string;
  readonly inboxCount: number;
  readonly groupSize: number;
  /** Each writer has its own connection, and sends one message at a time. */
  readonly writerCount: number;
}

const QUIET: Workload = { name: '10,000 inboxes', inboxCount: 10_000, groupSize: 1, writerCount: 32 };
const BUSY: Workload = { name: 'one conversation', inboxCount: 1, groupSize: 1, writerCount: 32 };
const GROUPS: Workload = { name: 'groups of 200 among 2,000', inboxCount: 2_000, groupSize: 200, writerCount: 16 };
const WORKLOADS = { PostgreSQL: [QUIET, BUSY, GROUPS], MySQL: [QUIET, BUSY] } as const;

interface Setup {
  readonly endpoints: readonly string[];
  readonly certificate: CertificateFiles;
  readonly server: SqlServer;
  readonly workload: Workload;
  readonly measureMs: number;
}

interface Result {
  readonly rate: number;
  /** The 99th percentile of the time from the start of a send until its last inbox has the message. */
  readonly p99Ms: number;
}

/** Prints how fast messages are sent and delivered with seqsvr, and with the database alone. Throws if one is lost. */
export async function compareSends(settings: {
  readonly measureMs: number;
  readonly writeTimeoutMs: number;
  /** Only the rows whose names contain this text are measured. */
  readonly workloadText: string;
}): Promise<boolean> {
  const storeConfig = writeTimeoutConfig(settings.writeTimeoutMs);
  const cluster = await TestCluster.start({ small: true, tls: true, storeConfig });
  console.log(`three nodes as init --hosts --tls writes them, on Node ${process.versions.node}`);
  console.log(`${WORK_MS} ms of work in each transaction, medians of ${ROUND_COUNT} rounds`);
  console.log(markdownTable(['sends a second (p99 until delivered, ms)', ...Object.keys(SEND_METHODS)], []));
  try {
    const certificate = await cluster.createClientCertificate('sends');
    for (const product of ['PostgreSQL', 'MySQL'] as const) {
      const workloads = WORKLOADS[product].filter(({ name }) => `${product}, ${name}`.includes(settings.workloadText));
      if (workloads.length === 0) continue;
      const server = await startSqlServer(product);
      try {
        if (server === undefined) console.log(`skipped: ${product} is not installed`);
        else
          for (const workload of workloads)
            await printRow({ ...settings, endpoints: cluster.endpoints, certificate, server, workload });
      } finally {
        await server?.stop();
      }
    }
  } finally {
    await cluster.dispose();
  }
  return true;
}

async function printRow(setup: Setup): Promise<void> {
  const columns = Object.values(SEND_METHODS).map((method) => ({ method, results: [] as (Result | undefined)[] }));
  for (let round = 0; round < ROUND_COUNT; round++)
    for (const { method, results } of columns) results.push(await measure(setup, method));
  const cells = columns.map(({ results }) => {
    const median = (name: keyof Result) =>
      showRounded(
        Math.round(
          quantileOf(
            results.map((it) => it![name]),
            0.5,
          ),
        ),
      );
    return results.includes(undefined) ? '-' : `${median('rate')} (${median('p99Ms')})`;
  });
  console.log(`| ${setup.server.address.product}, ${setup.workload.name} | ${cells.join(' | ')} |`);
}

async function measure(
  { endpoints, certificate, server, workload, measureMs }: Setup,
  method: Method,
): Promise<Result | undefined> {
  const { inboxCount, groupSize, writerCount } = workload;
  await using database = await Database.create(server);
  await using client = await connect(endpoints, certificate);
  await database.admin.query(MESSAGES_TABLE);
  const inboxes = Array.from({ length: inboxCount }, () => randomUUID()).sort();
  const undelivered = new Map<unknown, { readonly startMs: number; readonly members: Set<string> }>();
  const timesMs: number[] = [];
  const deliver: Run['deliver'] = (inbox, rows) => {
    for (const { id } of rows) {
      const message = undelivered.get(id);
      if (!message?.members.delete(inbox) || message.members.size > 0) continue;
      undelivered.delete(id);
      timesMs.push(performance.now() - message.startMs);
    }
  };
  const [writes, reads] = [database.connect({ size: writerCount }), database.connect({ size: READ_CONNECTION_COUNT })];
  const side = await method({ client, database, writes, reads, inboxes, deliver });
  if (side === undefined) return undefined;
  const stride = inboxCount / groupSize;
  /** Returns messages per second. The time runs until the last delivery, so a slow reader lowers the rate. */
  const sendFor = async (forMs: number): Promise<number> => {
    const startMs = performance.now();
    timesMs.length = 0;
    const sendInTurn = async (): Promise<void> => {
      while (performance.now() < startMs + forMs) {
        const id = randomUUID();
        const members = Array.from({ length: groupSize }, (_, at) => inboxes[at * stride + randomInt(stride)]!);
        undelivered.set(id, { startMs: performance.now(), members: new Set(members) });
        await side.send(id, members);
      }
    };
    await Promise.all(Array.from({ length: writerCount }, sendInTurn));
    await untilTrue(() => undelivered.size === 0);
    return (1000 * timesMs.length) / (performance.now() - startMs);
  };
  try {
    await sendFor(WARM_UP_MS);
    return { rate: await sendFor(measureMs), p99Ms: quantileOf(timesMs, 0.99) };
  } finally {
    await side.close();
  }
}
