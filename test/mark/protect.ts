import { expect } from 'chai';
import mysqlWithCallbacks from 'mysql2';
import mysql from 'mysql2/promise';
import pg from 'pg';
import { type MarkDriver, type MarkSession, protect, unprotect } from '../../src/mark/mark.ts';
import { type Database, insert, markBlock, outcomeOf, raise } from '../harness/processes/mark-database.ts';
import type { Product } from '../harness/processes/sql-pool.ts';
import { until } from '../harness/until.ts';

const NAMES = { feed: 'inboxes', table: 'messages', counter: 'inbox' };

/** Tests the functions of `seqsvr/mark`. */
export function describeProtect(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';

  describe('seqsvr/mark', () => {
    const opened: { end(): Promise<void> }[] = [];
    let database: Database;

    beforeEach(async () => {
      database = current();
      await database.createTable();
    });
    afterEach(() => Promise.all(opened.splice(0).map((db) => db.end())));

    const login = () => {
      const { port, user, database: name } = database.address;
      return { host: '127.0.0.1', port, user, database: name };
    };
    const keep = <Db extends (typeof opened)[number]>(db: Db): Db => (opened.push(db), db);
    const sessionOn = (pool = database.connect()): MarkSession => ({
      dialect: isPostgres ? 'postgresql' : 'mysql',
      query: (sql) => pool.query(sql),
    });
    const ways: Record<string, () => Promise<MarkDriver | MarkSession>> = {
      'a pool': async () => keep(isPostgres ? new pg.Pool(login()) : mysql.createPool(login())),
      async 'a connection'() {
        if (!isPostgres) return keep(await mysql.createConnection(login()));
        const client = keep(new pg.Client(login()));
        await client.connect();
        return client;
      },
      'a function': async () => sessionOn(),
    };

    for (const [way, open] of Object.entries(ways))
      it(`protects a table through ${way}, keeps its marks when repeated, and unprotects it`, async () => {
        const [db, { admin }] = [await open(), database];
        await protect(db, NAMES);
        await insert(admin, 1);
        await raise(admin, 5);
        expect(await outcomeOf(admin.query('UPDATE messages SET views = 1'))).to.equal('40001');
        await protect(db, { ...NAMES, ignored: ['views', 'body'] });
        await admin.query("UPDATE messages SET views = 1, body = 'unseen'");
        expect([await outcomeOf(insert(admin, 5)), await outcomeOf(insert(admin, 6))]).to.deep.equal(['40001', 'ok']);
        await unprotect(db, NAMES);
        expect(await outcomeOf(insert(admin, 5))).to.equal('ok');
      });

    it("protects a table with the manual's call", async () => {
      const call = markBlock("from 'seqsvr/mark'").replace(/^import .*/, '');
      const module = `data:text/javascript,${encodeURIComponent(`export default async (protect, pool) => {${call}}`)}`;
      await (await import(module)).default(protect, await ways['a pool']!());
      await raise(database.admin, 5);
      expect(await outcomeOf(insert(database.admin, 5))).to.equal('40001');
    });

    it('lets processes that start together take turns', async () => {
      const dbs = await Promise.all([ways, ways].flatMap(Object.values).map((open) => open()));
      await Promise.all(dbs.map((db) => protect(db, NAMES)));
      await raise(database.admin, 5);
      expect(await outcomeOf(insert(database.admin, 5))).to.equal('40001');
    });

    it('takes exact names, and keeps them text', async () => {
      const quote = (name: string) => (isPostgres ? `"${name.replaceAll('"', '""')}"` : `\`${name}\``);
      const { admin } = database;
      for (const [feed, table, counter, seq] of [
        ['cased', 'Message', 'inboxId', 'Seq'],
        ['odd', `it's "é" 100%`, `a'); --`, isPostgres ? 'b\\$' : 'b?'],
      ] as const) {
        await admin.query(`CREATE TABLE ${quote(table)} (${quote(counter)} varchar(9), ${quote(seq)} bigint)`);
        const schema = isPostgres ? 'public' : database.address.database;
        for (const name of [table, `${schema}.${table}`])
          await protect(sessionOn(), { feed, table: name, counter, seq });
        await raise(admin, 5, { feed });
        const insertLate = () => outcomeOf(admin.query(`INSERT INTO ${quote(table)} VALUES ('ada', 5)`));
        expect(await insertLate()).to.equal('40001');
        await unprotect(sessionOn(), { feed, table });
        expect(await insertLate()).to.equal('ok');
      }
      const counter = "\\'$seqsvr_mark$";
      expect(await protect(sessionOn(), { ...NAMES, counter }).catch(String)).to.include(`has no column ${counter}`);
    });

    it('names a wrong argument', async () => {
      const withCallbacks = mysqlWithCallbacks.createPool(login());
      keep(withCallbacks.promise());
      for (const [db, names, message] of [
        [{ query: () => [] }, NAMES, 'db must be a pool or connection'],
        [withCallbacks, NAMES, 'mysql2/promise'],
        [{ dialect: 'postgres', query: () => [] }, NAMES, "dialect must be 'postgresql' or 'mysql', got 'postgres'"],
        [{ dialect: 'mysql', query: () => undefined }, NAMES, 'query must return rows'],
        [sessionOn(), { feed: 'inboxes', table: 'messages' }, 'counter must be a name, got undefined'],
        [sessionOn(), { ...NAMES, ignored: 'views' }, 'ignored must be a list'],
        [sessionOn(), { ...NAMES, ignored: ['views,body'] }, 'without commas'],
      ] as const)
        expect(await protect(db as never, names as never).catch(String)).to.include(message);
    });

    if (isPostgres)
      it("holds its lock until the caller's transaction commits", async () => {
        let other: Promise<void> | undefined;
        await database.connect().transaction(async (db) => {
          await protect({ dialect: 'postgresql', query: (sql) => db.query(sql) }, NAMES);
          other = protect(sessionOn(), NAMES);
          const waiting = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
          await until('the other call waits', 60_000, async () => (await database.admin.query(waiting))[0]);
        });
        await other;
      });
    else
      it('leaves no lock and no SQL mode on its connection when its script fails', async () => {
        const pool = database.connect();
        const state = () => pool.query('SELECT @@sql_mode, RELEASE_ALL_LOCKS()');
        const before = await state();
        const query = (sql: string) => pool.query(sql.replace(/^\s*CREATE TRIGGER/, 'CREATE TYPO'));
        expect(await protect({ dialect: 'mysql', query }, NAMES).catch(String)).to.include('TYPO');
        expect(await state()).to.deep.equal(before);
        await database.admin.query('SET lock_wait_timeout = 5');
        await insert(database.admin, 1);
      });
  });
}
