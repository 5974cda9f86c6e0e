import { randomUUID } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { SeqClient } from '../../../src/client/client.js';
import { findProgram } from '../../harness/processes/find-program.js';
import { startPostgresServer } from '../../harness/processes/postgres.js';
import { TestCluster } from '../../harness/cluster/cluster.js';
import { pause, until } from '../../harness/until.js';
import { writeTimeoutConfig } from './service.js';
import { quantileOf } from './trail.js';

const WARM_UP_MS = 1_000;
const DELIVERY_LIMIT_MS = 60_000;
const BODY = 'x'.repeat(100);
/** How many inboxes one query reads, and one notification names. A notification has at most 8,000 bytes. */
const BATCH_MAX = 1_000;
const SEQ_MAX = 2n ** 63n - 1n;
/** Spreads the inboxes over the default range of uids, and so over all AllocSvrs. */
const UID_STEP = 400_000;

interface Workload {
  readonly name: string;
  readonly inboxCount: number;
  readonly groupSize: number;
  /** Each has a connection of its own, and one send at a time. */
  readonly writerCount: number;
}

const WORKLOADS: readonly Workload[] = [
  { name: '10,000 quiet inboxes, 64 writers', inboxCount: 10_000, groupSize: 1, writerCount: 64 },
  { name: 'One conversation, 64 writers', inboxCount: 1, groupSize: 1, writerCount: 64 },
  { name: 'Groups of 200 among 2,000 inboxes, 16 writers', inboxCount: 2_000, groupSize: 200, writerCount: 16 },
];

// Both sides use this table, prepared statements, one round trip to PostgreSQL for a send, and one query for a batch of
// inboxes.
const SCHEMA = `DROP TABLE IF EXISTS counters, messages;
  CREATE TABLE counters (inbox int PRIMARY KEY, seq bigint NOT NULL) WITH (fillfactor = 50);
  CREATE TABLE messages (inbox int, seq bigint, id uuid NOT NULL, body text NOT NULL,
    PRIMARY KEY (inbox, seq), UNIQUE (id, inbox))`;
/** OFFSET 0 keeps the planner at one index scan for each inbox, although the table has no statistics yet. */
const READ = `SELECT wanted.inbox, found.* FROM unnest($1::int[], $2::bigint[], $3::bigint[]) AS wanted (inbox,
  after, up_to),
  LATERAL (SELECT seq, id, body FROM messages WHERE inbox = wanted.inbox AND seq > after AND seq <= up_to
    ORDER BY seq OFFSET 0) AS found`;
const UPSERT = 'ON CONFLICT (id, inbox) DO UPDATE SET seq = excluded.seq WHERE messages.seq < excluded.seq';
const INSERT_ONE = `INSERT INTO messages VALUES ($1, $2, $3, $4) ${UPSERT}`;
const INSERT_MANY =
  'INSERT INTO messages SELECT inbox, seq, $3, $4 FROM unnest($1::int[], ' +
  `$2::bigint[]) AS taken (inbox, seq) ${UPSERT}`;
const TAKE_ONE = 'taken AS (UPDATE counters SET seq = seq + 1 WHERE inbox = $1 RETURNING inbox, seq)';
/** It locks the rows in order, because overlapping groups would deadlock otherwise. */
const TAKE_MANY = `locked AS (SELECT inbox FROM counters WHERE inbox = ANY ($1::int[])
  ORDER BY inbox FOR NO KEY UPDATE),
  taken AS (UPDATE counters SET seq = seq + 1 WHERE inbox = ANY (ARRAY(SELECT inbox FROM locked))
    RETURNING inbox, seq)`;
const INSERT_TAKEN = 'INSERT INTO messages SELECT inbox, seq, $2, $3 FROM taken ON CONFLICT (id, inbox) DO NOTHING';

interface Range {
  readonly inbox: number;
  readonly after: bigint;
  readonly upTo: bigint;
}

/** One way to send and deliver. */
interface Side {
  /** Resolves once the message is committed to all its inboxes. */
  send(db: pg.Client, inboxes: readonly number[], id: string): Promise<unknown>;
  close(): Promise<void>;
}

interface Run {
  readonly workload: Workload;
  /** Opens a connection that is closed after the run. */
  readonly connect: () => Promise<pg.Client>;
  /** Reads the ranges and delivers their messages. */
  readonly deliver: (ranges: readonly Range[]) => Promise<readonly { readonly inbox: number; readonly seq: string }[]>;
}

interface Result {
  readonly rate: number;
  /** From the start of a send until its last inbox has the message. */
  readonly p99Ms: number;
}

/**
 * Prints how fast messages are sent and delivered with seqsvr, and with a counter row. Throws if either side loses one.
 */
export async function compareSends(settings: {
  readonly measureMs: number;
  readonly writeTimeoutMs: number;
}): Promise<boolean> {
  const program = findProgram('postgres');
  if (program === undefined) {
    console.log('skipped: the sends need PostgreSQL');
    return true;
  }
  const folder = mkdtempSync(join(tmpdir(), 'seqsvr-sends-'));
  const { port, user, stop } = await startPostgresServer(program, folder);
  const measureOn = (workload: Workload, open: (run: Run) => Promise<Side>): Promise<Result> =>
    measure({
      workload,
      open,
      measureMs: settings.measureMs,
      database: { host: '127.0.0.1', port, user, database: 'postgres' },
    });
  try {
    console.log(
      '| sends a second (p99 until delivered) | seqsvr | row, NOTIFY in the transaction | row, NOTIFY afterwards |',
    );
    console.log('|---|---|---|---|');
    for (const workload of WORKLOADS) {
      const inside = await measureOn(workload, (run) => openRow(run, 'inside'));
      const afterwards = await measureOn(workload, (run) => openRow(run, 'afterwards'));
      const ours = await measureOn(workload, (run) => openSeqsvr(run, settings.writeTimeoutMs));
      const show = ({ rate, p99Ms }: Result): string =>
        `${Math.round(rate).toLocaleString('en')} (${p99Ms.toFixed(0)} ms)`;
      const beside = (row: Result): string => `${show(row)}: ${(ours.rate / row.rate).toFixed(2)} x`;
      console.log(`| ${workload.name} | ${show(ours)} | ${beside(inside)} | ${beside(afterwards)} |`);
    }
    return true;
  } finally {
    await stop();
    rmSync(folder, { recursive: true, force: true });
  }
}

interface MeasureOptions {
  readonly workload: Workload;
  readonly open: (run: Run) => Promise<Side>;
  readonly measureMs: number;
  readonly database: pg.ClientConfig;
}

async function measure({ workload, open, measureMs, database }: MeasureOptions): Promise<Result> {
  const connections: pg.Client[] = [];
  const connect = async (): Promise<pg.Client> => {
    const db = new pg.Client({
      ...database,
      options: '-c jit=off -c enable_seqscan=off -c plan_cache_mode=force_generic_plan',
    });
    connections.push(db);
    await db.connect();
    return db;
  };
  const reading = await connect();
  await reading.query(
    `${SCHEMA}; INSERT INTO counters SELECT generate_series(0, ` +
      `${workload.inboxCount - 1}), 0; ANALYZE counters; CHECKPOINT`,
  );
  const undelivered = new Map<string, { readonly startMs: number; leftCount: number }>();
  const timesMs: number[] = [];
  const deliver: Run['deliver'] = async (ranges) => {
    const values = [ranges.map(({ inbox }) => inbox), ranges.map(({ after }) => after), ranges.map(({ upTo }) => upTo)];
    const { rows } = await reading.query<{ inbox: number; seq: string; id: string }>({
      name: 'read',
      text: READ,
      values,
    });
    for (const { id } of rows) {
      const message = undelivered.get(id);
      if (message === undefined || --message.leftCount > 0) continue;
      undelivered.delete(id);
      timesMs.push(performance.now() - message.startMs);
    }
    return rows;
  };
  const writers = await Promise.all(Array.from({ length: workload.writerCount }, connect));
  const side = await open({ workload, connect, deliver });
  const nextGroup = groupsOf(workload);
  /** Returns the rate. The time runs until the last message is delivered, so a reader that falls behind lowers it. */
  const sendFor = async (forMs: number): Promise<number> => {
    const startMs = performance.now();
    timesMs.length = 0;
    const sendInTurn = async (db: pg.Client): Promise<void> => {
      while (performance.now() < startMs + forMs) {
        const id = randomUUID();
        undelivered.set(id, { startMs: performance.now(), leftCount: workload.groupSize });
        await side.send(db, nextGroup(), id);
      }
    };
    await Promise.all(writers.map(sendInTurn));
    await until('every message is delivered', DELIVERY_LIMIT_MS, () => undelivered.size === 0 || undefined);
    return (1000 * timesMs.length) / (performance.now() - startMs);
  };
  try {
    await sendFor(WARM_UP_MS);
    return { rate: await sendFor(measureMs), p99Ms: quantileOf(timesMs, 0.99) };
  } finally {
    await side.close();
    await Promise.all(connections.map((db) => db.end()));
  }
}

/** Returns a function that draws distinct inboxes, in ascending order. */
function groupsOf({ inboxCount, groupSize }: Workload): () => number[] {
  const stride = inboxCount / groupSize;
  return () => Array.from({ length: groupSize }, (_, at) => at * stride + Math.floor(Math.random() * stride));
}

async function openSeqsvr({ workload, deliver }: Run, writeTimeoutMs: number): Promise<Side> {
  const cluster = await TestCluster.start({ allocs: 2, storeConfig: writeTimeoutConfig(writeTimeoutMs) });
  const client = await SeqClient.connect({ endpoints: cluster.endpoints });
  const counters = Array.from({ length: workload.inboxCount }, (_, inbox) => client.uid(inbox * UID_STEP));
  const watch = client.watch(counters.map((counter) => ({ counter, after: 0n })));
  const following = (async () => {
    for await (const ranges of watch.batches(BATCH_MAX))
      await deliver(ranges.map(({ counter, after, upTo }) => ({ inbox: Number(counter.uid) / UID_STEP, after, upTo })));
  })();
  // The nodes have only just started, and finish their first work.
  await pause(WARM_UP_MS);
  return {
    send(db, inboxes, id) {
      const [inbox = 0] = inboxes;
      if (inboxes.length === 1)
        return counters[inbox]!.write((seq) =>
          db.query({ name: 'one', text: INSERT_ONE, values: [inbox, seq, id, BODY] }),
        );
      const members = inboxes.map((member) => counters[member]!);
      return client.writeMany(members, (seqs) =>
        db.query({ name: 'many', text: INSERT_MANY, values: [inboxes, seqs, id, BODY] }),
      );
    },
    async close() {
      await client.close();
      await following;
      await cluster.dispose();
    },
  };
}

/**
 * NOTIFY inside the transaction is reliable, but takes a global lock through the commit. Afterwards and in batches it
 * is faster, but a sender that dies in between leaves its message unannounced, so a real service would also have to
 * poll.
 */
async function openRow({ workload, connect, deliver }: Run, notify: 'inside' | 'afterwards'): Promise<Side> {
  const [listening, notifying] = [await connect(), await connect()];
  const cursors = Array.from({ length: workload.inboxCount }, () => 0n);
  const reads = new Batches(async (inboxes) => {
    const rows = await deliver(inboxes.map((inbox) => ({ inbox, after: cursors[inbox]!, upTo: SEQ_MAX })));
    for (const { inbox, seq } of rows) cursors[inbox] = BigInt(seq);
  });
  const notifications = new Batches((inboxes) =>
    notifying.query({ name: 'notify', text: "SELECT pg_notify('news', $1)", values: [inboxes.join()] }),
  );
  listening.on('notification', ({ payload = '' }) => reads.add(payload.split(',').map(Number)));
  await listening.query('LISTEN news');
  const take = workload.groupSize === 1 ? TAKE_ONE : TAKE_MANY;
  const text =
    notify === 'inside'
      ? `WITH ${take}, stored AS (${INSERT_TAKEN}) SELECT pg_notify('news', $4)`
      : `WITH ${take} ${INSERT_TAKEN}`;
  return {
    async send(db, inboxes, id) {
      const values = [inboxes.length === 1 ? inboxes[0] : inboxes, id, BODY];
      await db.query({ name: 'send', text, values: notify === 'inside' ? [...values, inboxes.join()] : values });
      if (notify === 'afterwards') notifications.add(inboxes);
    },
    async close() {
      await notifications.idle;
      listening.removeAllListeners('notification');
      await reads.idle;
    },
  };
}

/** Handles one batch of inboxes at a time. Those that are added meanwhile form the next ones. */
class Batches {
  idle: Promise<void> | undefined;
  readonly #waiting = new Set<number>();
  readonly #handle: (inboxes: readonly number[]) => Promise<unknown>;

  constructor(handle: (inboxes: readonly number[]) => Promise<unknown>) {
    this.#handle = handle;
  }

  add(inboxes: readonly number[]): void {
    for (const inbox of inboxes) this.#waiting.add(inbox);
    this.idle ??= this.#run();
  }

  async #run(): Promise<void> {
    while (this.#waiting.size > 0) {
      const batch = [...this.#waiting].slice(0, BATCH_MAX);
      for (const inbox of batch) this.#waiting.delete(inbox);
      await this.#handle(batch);
    }
    this.idle = undefined;
  }
}
