import pg from 'pg';
import type { SeqClient } from '../../src/client/client.ts';
import { type Database, outcomeOf, raise } from '../harness/processes/mark-database.ts';
import type { SqlPool } from '../harness/processes/sql-pool.ts';
import { pause } from '../harness/until.ts';
import { WRITER_IS_OPEN } from '../harness/load/table-device.ts';
import { type Message, openFeed, read, send } from '../harness/load/table-feed.ts';
import {
  COUNTERS_TABLE,
  rowFirst,
  rowLast,
  rowWithCommit,
  rowWithNotify,
  type SqlDesign,
  transactionIds,
} from './sql-designs.ts';

/** This delay simulates the application's other work in the transaction. */
export const WORK_MS = 2;
/** Readers without a feed do not paginate, so they use a limit that they never reach. */
const NO_LIMIT = 1_000_000;
/** The designs without seqsvr batch their reads as a feed does. A batch must fit in a notification of 8,000 bytes. */
const BATCH_MAX = 100;
const BATCH_EVERY_MS = 10;

export interface Run {
  readonly client: SeqClient;
  readonly database: Database;
  readonly writes: SqlPool;
  readonly reads: SqlPool;
  readonly inboxes: readonly string[];
  readonly deliver: (inbox: string, rows: readonly Message[]) => void;
}

/** A started instance of one method of sending and delivering messages. */
interface Side {
  /** Resolves once the message is committed to all its inboxes. `inboxes` must be in ascending order. */
  send(id: string, inboxes: readonly string[]): Promise<unknown>;
  close(): Promise<unknown>;
}

/** Starts a reader for each inbox. Returns `undefined` if the database does not support the method. */
export type Method = (run: Run) => Promise<Side | undefined>;

export const SEND_METHODS: Readonly<Record<string, Method>> = {
  'mark, own loop': (run) => protect(run).then(() => withSeqsvr(run, (inbox) => loop(run, inbox))),
  'mark, `read`': (run) => protect(run).then(() => withFeed(run, {})),
  'mark, `readMany`': (run) => protect(run).then(() => withFeed(run, { isBatched: true })),
  'no mark, `readMany`': async (run) => withFeed(run, { isBatched: true, hasMark: false }),
  'row first': (run) => withDesign(run, rowFirst),
  'row last': (run) => withDesign(run, rowLast),
  'row with `COMMIT`': (run) => withDesign(run, rowWithCommit),
  'row with `NOTIFY` and `COMMIT`': async (run) =>
    run.database.isPostgres ? withDesign(run, rowWithNotify) : undefined,
  'transaction ids': async (run) => (run.database.isPostgres ? withDesign(run, transactionIds) : undefined),
};

/** Creates the mark or the counter row of every inbox in advance, because a running service would have them. */
function fill({ database, inboxes }: Run, table: string): Promise<unknown> {
  const analyze = `ANALYZE ${database.isPostgres ? '' : 'TABLE'} ${table}`;
  return database.admin.query(
    `INSERT INTO ${table} VALUES ${inboxes.map((inbox) => `('${inbox}', 0)`).join()}; ${analyze}`,
  );
}

async function protect(run: Run): Promise<void> {
  await run.database.install();
  await run.database.protect();
  await fill(run, run.database.isPostgres ? 'seqsvr_mark.marks_inboxes' : 'seqsvr_marks_inboxes');
}

function withSeqsvr({ client, writes, inboxes }: Run, follow: (inbox: string) => Promise<void>): Side {
  const readers = Promise.all(inboxes.map(follow));
  return {
    send: (id, members) => send(client, writes, { id, inboxes: members, work: () => pause(WORK_MS) }),
    close: () => client.close().then(() => readers),
  };
}

function withFeed(run: Run, options: Parameters<typeof openFeed>[2]): Side {
  const feed = openFeed(run.client, run.reads, options);
  return withSeqsvr(run, async (inbox) => {
    for await (const { rows } of feed.follow(inbox)) run.deliver(inbox, rows);
  });
}

/** Follows an inbox without a feed. For each stable range, it raises the mark and then reads the rows. */
async function loop({ client, reads, deliver }: Run, inbox: string): Promise<void> {
  for await (const { after, upTo } of client.key(inbox).follow(0n)) {
    for (let outcome; (outcome = await outcomeOf(raise(reads, upTo, { inbox }))) !== 'ok';)
      if (!WRITER_IS_OPEN.includes(outcome)) throw new Error(`a raise failed with ${outcome}`);
    deliver(inbox, await read(reads, { id: inbox, after, limit: NO_LIMIT }));
  }
}

/**
 * Numbers messages with the database alone. Unless the design notifies in its transaction, the sender does so
 * afterwards in batches. That is faster, but the notification is lost if the sender dies in between. MySQL has no
 * NOTIFY, so its results include no notification cost.
 */
async function withDesign(run: Run, design: SqlDesign): Promise<Side> {
  const { database, reads, writes, deliver } = run;
  await database.admin.query(COUNTERS_TABLE);
  await fill(run, 'counters');
  const cursors = new Map<string, bigint>();
  const changed = new Batches(async (inboxes) => {
    const requests = inboxes.map((id) => ({ id, after: cursors.get(id) ?? 0n, limit: NO_LIMIT }));
    for (const [at, { rows, cursor }] of (await design.read(reads, requests)).entries()) {
      cursors.set(inboxes[at]!, cursor);
      deliver(inboxes[at]!, rows);
    }
  });
  const listener = database.isPostgres ? new pg.Client({ host: '127.0.0.1', ...database.address }) : undefined;
  const news = listener
    ? new Batches((inboxes) => reads.query("SELECT pg_notify('news', ?)", inboxes.join()))
    : changed;
  await listener?.on('notification', ({ payload = '' }) => changed.add(payload.split(','))).connect();
  await listener?.query('LISTEN news');
  return {
    async send(id, inboxes) {
      await design.send(writes, { id, inboxes, work: () => pause(WORK_MS) });
      if (design !== rowWithNotify) news.add(inboxes);
    },
    async close() {
      await news.idle;
      await listener?.end();
      await changed.idle;
    },
  };
}

/** Handles one batch of inboxes at a time. Inboxes that are added meanwhile go into later batches. */
class Batches {
  idle: Promise<void> | undefined;
  readonly #waiting = new Set<string>();
  readonly #handle: (inboxes: readonly string[]) => Promise<unknown>;

  constructor(handle: (inboxes: readonly string[]) => Promise<unknown>) {
    this.#handle = handle;
  }

  add(inboxes: readonly string[]): void {
    for (const inbox of inboxes) this.#waiting.add(inbox);
    this.idle ??= this.#run();
  }

  async #run(): Promise<void> {
    while (this.#waiting.size > 0) {
      const batch = [...this.#waiting].slice(0, BATCH_MAX);
      for (const inbox of batch) this.#waiting.delete(inbox);
      await Promise.all([this.#handle(batch), batch.length < BATCH_MAX ? pause(BATCH_EVERY_MS) : Promise.resolve()]);
    }
    this.idle = undefined;
  }
}
