import pg from 'pg';
import type { SeqClient } from '../../../src/client/client.js';
import { type Database, outcomeOf, raise } from '../../harness/processes/mark-database.js';
import type { Sql, SqlPool } from '../../harness/processes/sql-pool.js';
import { pause } from '../../harness/until.js';
import { WRITER_IS_OPEN } from '../mark/device.js';
import { type Message, openFeed, read, readMany, send } from '../mark/table-feed.js';

/** This delay simulates the application's other work between the insert and the commit. */
export const WORK_MS = 2;
/** Readers without a feed do not paginate, so they use a limit that they never reach. */
const NO_LIMIT = 1_000_000;
/** The counter-row variant batches its reads as a feed does. A batch must fit in a notification of 8,000 bytes. */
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
  'row, `NOTIFY` inside': async (run) => (run.database.isPostgres ? withRow(run, 'inside') : undefined),
  'row, notified afterwards': (run) => withRow(run, 'afterwards'),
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
    for (let outcome; (outcome = await outcomeOf(raise(reads, upTo, { inbox }))) !== 'ok'; )
      if (!WRITER_IS_OPEN.includes(outcome)) throw new Error(`a raise failed with ${outcome}`);
    deliver(inbox, await read(reads, { id: inbox, after, limit: NO_LIMIT }));
  }
}

/**
 * Numbers messages with a counter row in the database instead of seqsvr. NOTIFY inside the transaction is reliable, but
 * holds a global lock during the commit. Notifying afterwards in batches is faster, but the notification is lost if the
 * sender dies in between. MySQL has no NOTIFY, so its results include no notification cost.
 */
async function withRow(run: Run, notify: 'inside' | 'afterwards'): Promise<Side> {
  const { database, reads, writes, deliver } = run;
  await database.admin.query('CREATE TABLE counters (inbox varchar(64) PRIMARY KEY, seq bigint NOT NULL)');
  await fill(run, 'counters');
  const cursors = new Map<string, bigint>();
  const changed = new Batches(async (inboxes) => {
    const answers = await readMany(
      reads,
      inboxes.map((id) => ({ id, after: cursors.get(id) ?? 0n, limit: NO_LIMIT })),
    );
    for (const [at, rows] of answers.entries()) {
      if (rows.length > 0) cursors.set(inboxes[at]!, BigInt(rows.at(-1)!['seq'] as string));
      deliver(inboxes[at]!, rows);
    }
  });
  const listener = database.isPostgres ? new pg.Client({ host: '127.0.0.1', ...database.address }) : undefined;
  const news = listener
    ? new Batches((inboxes) => reads.query("SELECT pg_notify('news', ?)", inboxes.join()))
    : changed;
  await listener?.on('notification', ({ payload = '' }) => changed.add(payload.split(','))).connect();
  await listener?.query('LISTEN news');
  const store = database.isPostgres ? storeOnPostgres : storeOnMySql;
  return {
    async send(id, inboxes) {
      await writes.transaction((db) => store(db, { id, inboxes, notify }).then(() => pause(WORK_MS)));
      if (notify === 'afterwards') news.add(inboxes);
    },
    async close() {
      await news.idle;
      await listener?.end();
      await changed.idle;
    },
  };
}

type RowMessage = { readonly id: string; readonly inboxes: readonly string[]; readonly notify: string };

const INSERT_TAKEN = "INSERT INTO messages (inbox, id, seq, body) SELECT inbox, ?, seq, 'hello' FROM";

/** The upsert locks the rows in the given order, because overlapping groups would deadlock otherwise. */
function storeOnPostgres(db: Sql, { id, inboxes, notify }: RowMessage): Promise<unknown> {
  const take = `WITH taken AS (INSERT INTO counters VALUES ${inboxes.map(() => '(?, 1)').join()}
    ON CONFLICT (inbox) DO UPDATE SET seq = counters.seq + 1 RETURNING *)`;
  if (notify !== 'inside') return db.query(`${take} ${INSERT_TAKEN} taken`, ...inboxes, id);
  return db.query(
    `${take}, stored AS (${INSERT_TAKEN} taken) SELECT pg_notify('news', ?)`,
    ...inboxes,
    id,
    inboxes.join(),
  );
}

async function storeOnMySql(db: Sql, { id, inboxes }: RowMessage): Promise<unknown> {
  const where = `WHERE inbox IN (${inboxes.map(() => '?').join()})`;
  await db.query(`UPDATE counters SET seq = seq + 1 ${where}`, ...inboxes);
  return db.query(`${INSERT_TAKEN} counters ${where}`, id, ...inboxes);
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
