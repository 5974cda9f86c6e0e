import { type AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import pg, { type Pool, type PoolClient } from 'pg';
import {
  type Feed,
  type Page,
  resumeAt,
  type RowsRequest,
  type SeqClient,
  type SyncEndpoint,
} from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { blocksOf } from '../harness/blocks.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { findMySql, startMySql } from '../harness/processes/mysql.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { eventually, pause, untilTrue } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { compileRecipes } from '../harness/compile-recipes.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const BLOCKS = ['readers.md', 'client-reference.md', 'endpoints.md'].flatMap((page) =>
  blocksOf(readFileSync(join(projectRoot, 'docs', page), 'utf8')),
);
const OWN_BLOCKS = BLOCKS.filter(({ reason }) => reason?.includes('reader-recipes.test.ts'));
/** The timeout is so long that no reservation expires during a test, so only a recipe can unblock the readers. */
const WRITE_TIMEOUT_MS = 3_600_000;
const REPLICA_PAUSE_MS = 60_000;

type Database = Pick<Pool, 'query'>;
type Write = (db: Database, inbox: string, id: string, body: string | null) => Promise<bigint>;

/** The exports of the manual's code blocks. */
interface Recipes {
  readonly client: SeqClient;
  readonly primary: Pool;
  readonly insert: Write;
  readonly edit: Write;
  transaction<Result>(work: (db: PoolClient) => Promise<Result>): Promise<Result>;
  readonly SELECT: string;
  readonly inboxes: Feed<object>;
  feedOnReplica(replica: Pool): Feed<object>;
  readonly readMany: (requests: RowsRequest[]) => Promise<object[][]>;
  applyOnDevice(messages: Map<string, string>, rows: readonly object[]): void;
  endpointFor(nameOf: () => Promise<string>): SyncEndpoint<IncomingMessage>;
  readonly tenants: AsyncLocalStorage<string>;
  readonly tenantInboxes: Feed<{ id: string }>;
}

describe('the recipes of docs/readers.md on PostgreSQL', function () {
  this.timeout(120_000);
  const cleanUps: (() => unknown)[] = [];
  let recipes: Recipes;
  let inbox: string;
  /** One device's messages, and every cursor that it has saved. */
  let messages: Map<string, string>;
  let cursors: bigint[];
  let resume: string | undefined;
  let server: MemorySeqServer;
  let startDatabase: (primary?: PostgresServer) => Promise<PostgresServer>;
  let primary: PostgresServer;
  let replica: PostgresServer;

  before(async function () {
    const postgres = findProgram('postgres') ?? skip(this, 'postgres is not installed');
    const folder = temporaryFolder();
    startDatabase = async (source) => {
      const database = await startPostgresServer(postgres, folder, source);
      cleanUps.push(database.stop);
      return database;
    };
    primary = await startDatabase();
    await asAdmin(
      primary,
      'CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app; GRANT CREATE ON DATABASE postgres TO app',
    );
    replica = await startDatabase(primary);
    server = await MemorySeqServer.start({ writeTimeoutMs: WRITE_TIMEOUT_MS });
    cleanUps.push(() => server.close());
    recipes = await connect(primary);
    await recipes.primary.query(sqlWith('CREATE TABLE users'));
    await recipes.primary.query(readFileSync(join(projectRoot, 'mark/mark-postgresql.sql'), 'utf8'));
    await recipes.primary.query("CALL seqsvr_mark.protect('inboxes', 'messages', 'inbox', 'seq', '')");
  });

  async function connect(to: PostgresServer, { address } = server): Promise<Recipes> {
    const own = await compileRecipes<Recipes>(OWN_BLOCKS, {
      '127.0.0.1:7070': address,
      'process.env.DATABASE_URL': `'postgresql://app@127.0.0.1:${to.port}/postgres'`,
    });
    cleanUps.push(() => Promise.all([own.client.close(), own.primary.end()]));
    return own;
  }

  beforeEach(function () {
    [inbox, messages, cursors, resume] = [this.currentTest!.title, new Map(), [], undefined];
  });

  after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });

  const insert = (id: string) => recipes.transaction((db) => recipes.insert(db, inbox, id, 'first'));
  const edit = (id: string, body: string | null) => recipes.transaction((db) => recipes.edit(db, inbox, id, body));
  const stable = () => recipes.client.key(inbox).stable({ after: 0n, waitMs: 0 });
  const errorOf = (call: Promise<unknown>) => call.catch((error: unknown) => error);

  function receive(page: Page<object>): void {
    recipes.applyOnDevice(messages, page.rows);
    cursors.push(BigInt(page.cursor));
    ({ resume } = page);
  }

  /** Syncs the device until it has caught up. */
  async function read(feed = recipes.inboxes): Promise<void> {
    for (let more = true; more;) {
      const page = await feed.sync(inbox, resume);
      receive(page);
      more = page.more;
    }
  }

  function feedWithoutMark(db: Database): Feed<object> {
    return recipes.client.feed({ read: async (...values) => (await db.query<object>(recipes.SELECT, values)).rows });
  }

  function expectMessages(expected: Record<string, string>): void {
    expect(Object.fromEntries(messages), violation('the device missed a change')).to.deep.equal(expected);
  }

  it('releases readers after a duplicate key or an edit of a missing row, and throws the original error', async () => {
    await insert('a');
    expect(await errorOf(insert('a'))).to.include({ code: '23505' });
    expect(await errorOf(edit('x', 'second'))).to.include({ message: 'no message has the id x' });
    const last = await insert('b');
    await eventually('the last record is stable', async () => expect(await stable()).to.equal(last));
  });

  it('holds readers until the commit, and after a COMMIT that failed', async () => {
    const failed = recipes.transaction(async (db) => {
      await recipes.insert(db, inbox, 'a', 'first');
      await db.query('CREATE TABLE twins (id int UNIQUE INITIALLY DEFERRED); INSERT INTO twins VALUES (1), (1)');
    });
    expect(await errorOf(failed)).to.include({ code: '23505' });
    await insert('b');
    expect(await stable(), violation('readers passed a write of unknown outcome')).to.equal(0n);
  });

  it('rejects and releases readers if the work has ignored an SQL error', async () => {
    const failed = recipes.transaction(async (db) => {
      await recipes.insert(db, inbox, 'a', 'first');
      await errorOf(db.query('SELECT 1/0'));
    });
    expect(String(await errorOf(failed))).to.include('PostgreSQL rolled the transaction back');
    expect(await stable()).to.equal(1n);
  });

  it('holds readers and discards the connection if the ROLLBACK is dropped', async () => {
    const failed = recipes.transaction(async (db) => {
      await recipes.insert(db, inbox, 'a', 'first');
      db.query = () => (Reflect.deleteProperty(db, 'query'), Promise.reject(new Error('dropped')));
      throw new Error('the work failed');
    });
    expect(await errorOf(failed)).to.include({ message: 'dropped' });
    await insert('b');
    await read();
    expect([[...messages.keys()], cursors]).to.deep.equal([['b'], [0n]]);
  });

  it('rolls back and releases readers if the client closes between two writes', async () => {
    const own = await connect(primary);
    const failed = own.transaction(async (db) => {
      await own.insert(db, inbox, 'a', 'first');
      void own.client.close();
      await own.insert(db, inbox, 'b', 'first');
    });
    expect(await errorOf(failed)).to.include({ code: 'CLOSED' });
    await read();
    expect([messages.size, cursors]).to.deep.equal([0, [1n]]);
  });

  it('delivers a write in a transaction that the client does not run, also without the mark', async () => {
    const [db, feed] = [await recipes.primary.connect(), feedWithoutMark(recipes.primary)];
    try {
      await db.query('BEGIN');
      await recipes.insert(db, inbox, 'a', 'first');
      await insert('b');
      await read(feed);
      await db.query('COMMIT');
    } finally {
      db.release(true);
    }
    await read(feed);
    expectMessages({ a: 'first', b: 'first' });
    expect(cursors).to.deep.equal([0n, 2n]);
  });

  it('delivers an edit that commits after one with a higher number, and keeps the higher number', async () => {
    await insert('a');
    const readOutside = AsyncResource.bind(() => read());
    await recipes.transaction((db) => {
      const query = async (sql: string, values: unknown[]) => {
        await edit('a', 'higher');
        await readOutside();
        expectMessages({ a: 'higher' });
        return db.query(sql, values);
      };
      return recipes.edit({ query } as Database, inbox, 'a', 'later');
    });
    // The early row would come again when the cursor passes the gap, which takes an hour here.
    resume = resumeAt(cursors.at(-1));
    await read();
    expectMessages({ a: 'later' });
    const { rows } = await recipes.primary.query('SELECT seq FROM messages WHERE inbox = $1', [inbox]);
    expect(rows).to.deep.equal([{ seq: '3' }]);
  });

  it('delivers a deletion, which a later edit does not undo', async () => {
    await Promise.all([insert('a'), insert('b')]);
    await read();
    await edit('a', null);
    await edit('a', 'second');
    await read();
    expectMessages({ b: 'first' });
  });

  it('pages through rows above the stable number without moving the cursor past it', async () => {
    const fill = (prefix: string) =>
      recipes.transaction(async (db) => {
        for (let at = 0; at < 510; at++) await recipes.insert(db, inbox, `${prefix}${at}`, 'first');
      });
    await fill('a');
    await recipes.client.key(inbox).reserve();
    await fill('b');
    await edit('a509', 'moved');
    for await (const page of recipes.inboxes.follow(inbox)) {
      receive(page);
      if (cursors.length === 3) break;
    }
    expect([messages.size, messages.get('a509'), cursors], violation('paging skips rows')).to.deep.equal([
      1_020,
      'moved',
      [500n, 509n, 509n],
    ]);
  });

  it('answers a long poll without holding a connection, and raises the mark', async () => {
    await recipes.primary.query('INSERT INTO users (name) VALUES ($1)', [inbox]);
    const endpoint = recipes.endpointFor(async () => inbox.toUpperCase());
    await using http = createServer((request, response) => void endpoint(request, response));
    await once(http.listen(0, '127.0.0.1'), 'listening');
    const get = async (from: string) =>
      (await fetch(`http://127.0.0.1:${(http.address() as AddressInfo).port}/?resume=${from}`)).json() as Promise<
        Page<object>
      >;
    const synced = get((await get('')).resume);
    await untilTrue(() => recipes.client.underWay['subscriptions'] === 1);
    expect(recipes.primary.idleCount, 'no transaction is open').to.equal(recipes.primary.totalCount);
    await insert('a');
    expect(await synced).to.deep.include({
      rows: [{ id: 'a', body: 'first', deleted: false }],
      more: false,
      reset: false,
    });
    const unnumbered = recipes.primary.query("UPDATE messages SET body = '' WHERE inbox = $1", [inbox]);
    expect(await errorOf(unnumbered)).to.include({ code: '40001' });
  });

  it("gives each tenant's sync and follow its own rows under row-level security, and fails without one", async () => {
    const { primary: db, tenants, tenantInboxes } = recipes;
    for (const id of ['acme', 'zenith']) await insert(id);
    await db.query(sqlWith('ROW LEVEL SECURITY'));
    try {
      await asAdmin(primary, `SET session_replication_role = replica; UPDATE messages SET tenant = id`);
      const pages = ['acme', 'zenith'].flatMap((tenant) => {
        // The pages are read outside the tenant's context, as a server's own loop would read them.
        const follow = tenants.run(tenant, () => tenantInboxes.follow(inbox));
        const first = follow.next().finally(() => void follow.return?.());
        return [
          tenants.run(tenant, () => tenantInboxes.sync(inbox)),
          first.then(({ value }): Page<{ id: string }> => value),
        ];
      });
      const ids = (await Promise.all(pages)).map(({ rows }) => rows.map(({ id }) => id).join());
      expect(ids).to.deep.equal(['acme', 'acme', 'zenith', 'zenith']);
      expect(await errorOf(tenantInboxes.sync(inbox))).to.include({ message: 'a read needs a tenant' });
    } finally {
      await db.query('DROP POLICY own_rows ON messages; ALTER TABLE messages DROP tenant, DISABLE ROW LEVEL SECURITY');
    }
  });

  it('resets a waiting device when its version changes, so that hidden rows leave and shown ones arrive', async () => {
    const { primary: db } = recipes;
    for (const id of ['old', 'new']) await insert(id);
    await db.query(`ALTER TABLE messages ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
      CREATE POLICY member ON messages USING (id = 'old')`);
    try {
      let version = 0;
      const endpoint = recipes.inboxes.endpoint({
        authorize: () => ({ user: 'ada', id: inbox, version }),
        toJson: (row) => row,
      });
      const poll = async () => {
        const response = await endpoint(new Request(`http://service/?resume=${resume}`));
        const page = (await response.json()) as Page<object> & { reset: boolean };
        if (page.reset) messages.clear();
        if (response.ok) receive({ ...page, cursor: '0' });
        return [response.status, ...messages.keys()];
      };
      expect(await poll()).to.deep.equal([200, 'old']);
      const waiting = poll();
      await untilTrue(() => recipes.client.underWay['subscriptions'] === 1);
      await db.query("ALTER POLICY member ON messages USING (id = 'new')");
      version += 1;
      await edit('new', 'second');
      expect([await waiting, await poll()]).to.deep.equal([
        [503, 'old'],
        [200, 'new'],
      ]);
    } finally {
      await db.query('DROP POLICY member ON messages; ALTER TABLE messages DISABLE ROW LEVEL SECURITY');
    }
  });

  it('gives each request of readMany its own rows and limit', async () => {
    for (const id of 'abc') await insert(id);
    const requests = [0n, 3n, 1n].map((after) => ({ id: inbox, after, limit: 2 }));
    const singles = requests.map(async (one) => (await recipes.primary.query(recipes.SELECT, Object.values(one))).rows);
    const answers = await recipes.readMany(requests);
    expect(answers).to.deep.equal(await Promise.all(singles));
    expect(answers.map(({ length }) => length)).to.deep.equal([2, 0, 2]);
  });

  it('holds the cursor while a replica is behind, and then delivers its row', async () => {
    const db = new pg.Pool({ host: '127.0.0.1', port: replica.port, user: 'app', database: 'postgres' });
    cleanUps.push(() => db.end());
    const feed = feedWithoutMark(db);
    await whileReplicaPauses(db, async () => {
      await insert('a');
      await read(feed);
      expect([messages.size, cursors], violation('a cursor passed an unseen row')).to.deep.equal([0, [0n]]);
    });
    receive(await feed.sync(inbox, 0, { waitMs: 60_000 }));
    expectMessages({ a: 'first' });
  });

  it('loses no row in a pause of a minute if it reads the mark on its replica, and otherwise does', async () => {
    await using ordinary = await MemorySeqServer.start();
    const own = await connect(primary, ordinary);
    const db = new pg.Pool({ host: '127.0.0.1', port: replica.port, user: 'app', database: 'postgres' });
    cleanUps.push(() => db.end());
    const raiseMarks = async (batch: string): Promise<string> =>
      (await own.primary.query('CALL seqsvr_mark.try_raise_inboxes($1)', [batch])).rows[0].marks;
    const unbounded = own.client.feed({
      read: async (...values) => (await db.query(own.SELECT, values)).rows,
      raiseMarks,
    });
    const copies = [own.feedOnReplica(db), unbounded].map(async (feed) => {
      const copy = new Map<string, string>();
      for await (const { rows, cursor } of feed.follow(inbox)) {
        own.applyOnDevice(copy, rows);
        if (cursor === '5') break;
      }
      return [...copy.keys()].sort().join('');
    });
    const send = (id: string) => own.transaction((tx) => own.insert(tx, inbox, id, 'first'));
    await send('a');
    await eventually('the replica has the first row', async () =>
      expect((await db.query(own.SELECT, [inbox, 0, 1])).rowCount).to.equal(1),
    );
    await whileReplicaPauses(db, async () => {
      for (const id of 'bcd') await send(id);
      await pause(REPLICA_PAUSE_MS);
    });
    await send('e');
    expect(await Promise.all(copies), violation('a replica lost rows')).to.deep.equal(['abcde', 'ae']);
  });

  async function whileReplicaPauses(db: Pool, work: () => Promise<void>): Promise<void> {
    await eventually('the replica has the table', () => db.query('SELECT FROM messages'));
    await asAdmin(replica, 'SELECT pg_wal_replay_pause()');
    try {
      await eventually('the replica has paused', async () => {
        const { rows } = await db.query('SELECT pg_get_wal_replay_pause_state() AS state');
        expect(rows).to.deep.equal([{ state: 'paused' }]);
      });
      await work();
    } finally {
      // After a long pause, the replay cancels every conflicting statement at once, even the one that resumes it.
      await eventually('the replay resumes', () => asAdmin(replica, 'SELECT pg_wal_replay_resume()'));
    }
  }

  describe('after a promotion that loses commits', () => {
    let former: Recipes;
    let promoted: PostgresServer;

    beforeEach(async () => {
      former = recipes;
      await insert('kept');
      await read();
      promoted = await startDatabase(primary);
      await asAdmin(promoted, 'SELECT pg_promote()');
      await Promise.all([insert('lost'), edit('kept', 'lost')]);
      await read();
    });

    afterEach(() => (recipes = former));

    it('delivers new records to an old cursor, but removes lost ones only after a reset', async () => {
      recipes = await connect(promoted);
      await insert('new');
      await read();
      expectMessages({ kept: 'lost', lost: 'first', new: 'first' });
      [messages, resume] = [new Map(), undefined];
      await read();
      expectMessages({ kept: 'first', new: 'first' });
    });
  });
});

describe('the statements of docs/readers.md for MySQL', function () {
  this.timeout(180_000);
  const [table = '', update = ''] = BLOCKS.find(({ text }) => text.includes('varbinary'))!.text.split(';');
  const editWithText = (sql: string, seq: bigint) =>
    [seq, 'edited', 'ada', 'a'].reduce<string>((text, value) => text.replace('?', `'${value}'`), sql);

  for (const product of ['MySQL', 'MariaDB'] as const)
    it(`keep the higher number of an edit on ${product}, also if the driver sends it as a string`, async function () {
      const programs = findMySql(product) ?? skip(this, `${product} is not installed`);
      const folder = temporaryFolder();
      const database = await startMySql(programs, folder);
      const seqAfter = async (sql: string) =>
        BigInt((await database.run(`USE app; ${sql}; SELECT seq FROM messages WHERE inbox = 'ada'`)).split('\n')[1]!);
      try {
        await database.run(`CREATE DATABASE app; USE app; ${table}`);
        expect(await seqAfter("INSERT INTO messages VALUES ('Ada', 'a', 1, ''), ('ada', 'a', 9, '')")).to.equal(9n);
        if (product === 'MySQL')
          expect(await seqAfter(editWithText(update.replace(/CAST.*?\)/, '?'), 100n)), 'without the cast').to.equal(9n);
        for (const seq of [100n, 2n ** 62n + 1n]) {
          expect(await seqAfter(editWithText(update, seq)), violation('an edit kept its old number')).to.equal(seq);
          expect(await seqAfter(editWithText(update, 99n))).to.equal(seq);
        }
      } finally {
        await database.stop();
      }
    });
});

function sqlWith(words: string): string {
  return BLOCKS.find(({ language, text }) => language === 'sql' && text.includes(words))!.text;
}

async function asAdmin({ port, user }: PostgresServer, sql: string): Promise<void> {
  const client = new pg.Client({ host: '127.0.0.1', port, user, database: 'postgres' });
  await client.connect();
  try {
    await client.query(sql);
  } finally {
    await client.end();
  }
}
