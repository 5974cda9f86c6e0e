import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { isConflict } from '../../src/client/writing/conflict.ts';
import {
  type Database,
  MARK_FOLDER,
  insert,
  markBlock,
  outcomeOf,
  raise,
  tryRaise,
} from '../harness/processes/mark-database.ts';
import type { Product, SqlPool } from '../harness/processes/sql-pool.ts';

const LONGEST_FEED = 'f'.repeat(40);

/** Tests everyday use of the mark: installation through a driver, error messages and resets. */
export function describeMigrations(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';
  const marksOf = (feed: string) => (isPostgres ? `seqsvr_mark.marks_${feed}` : `seqsvr_marks_${feed}`);

  describe('in migrations', () => {
    let database: Database;
    let admin: SqlPool;

    beforeEach(async () => {
      database = current();
      admin = database.admin;
      await database.createTable();
    });

    for (const collation of isPostgres ? [''] : ['utf8mb4_unicode_ci', 'utf8mb4_bin', 'utf8mb3_general_ci'])
      it(`is installed and removed through a driver${collation && ` with ${collation}`}`, async () => {
        if (collation) await admin.query(`SET NAMES ${collation.split('_')[0]} COLLATE ${collation}`);
        const settings = () => admin.query(isPostgres ? 'SHOW ALL' : 'SELECT @@sql_mode, @@collation_connection');
        const file = join(MARK_FOLDER, isPostgres ? 'mark-postgresql.json' : 'mark-mysql.json');
        const before = await settings();
        for (const statement of JSON.parse(readFileSync(file, 'utf8')) as string[]) await admin.query(statement);
        for (let run = 0; run < 2; run++) await call('protect', "'inboxes', 'messages', 'inbox', 'seq', 'views'");
        expect(await tryRaise(admin, '[["ada","5"]]')).to.equal('5');
        await raise(admin, 6);
        expect([await outcomeOf(insert(admin, 6)), await outcomeOf(insert(admin, 7))]).to.deep.equal(['40001', 'ok']);
        await call('unprotect', "'inboxes', 'messages'");
        await insert(admin, 5);
        expect(await settings()).to.deep.include.members(before);
      });

    it('says what to do in each rejection, and the client knows which to repeat', async () => {
      await database.install().then(() => database.protect({ feed: LONGEST_FEED }));
      await insert(admin, 1);
      await raise(admin, 5, { feed: LONGEST_FEED });
      for (const [sql, state, advice] of [
        ["INSERT INTO messages (inbox, seq) VALUES ('ada', 2)", '40001', /a reader has passed.*with a new number/],
        ['UPDATE messages SET seq = 2', '40001', /a reader has passed.*with a new number/],
        ["UPDATE messages SET body = 'filled'", '40001', /a reader has passed.*late edit.*backfill/],
        ["UPDATE messages SET inbox = 'bob'", '23514', /leave a tombstone/],
        ['UPDATE messages SET seq = NULL', '23514', /store it with write/],
        ['DELETE FROM messages', '23514', /leave a tombstone, or call purge/],
      ] as const) {
        const statement = admin.query(sql);
        expect(await outcomeOf(statement), sql).to.equal(state);
        expect(await statement.catch(String))
          .to.match(advice)
          .and.include(marksOf(LONGEST_FEED));
        expect(await statement.catch(isConflict)).to.equal(state === '40001');
      }
    });

    it('accepts a timely writer whose first read came before a raise', async () => {
      await database.install().then(() => database.protect());
      // The first raise creates the mark, and the second one moves it.
      for (const upTo of [5, 10])
        await database.connect().transaction(async (db) => {
          await db.query('SELECT * FROM messages');
          await raise(admin, upTo);
          await insert(db, upTo + 1);
        });
      expect(await admin.query('SELECT * FROM messages')).to.have.length(2);
    });

    it("accepts low numbers again after the manual's reset", async () => {
      await database.install().then(() => database.protect());
      await insert(admin, 1);
      await raise(admin, 100);
      const sql = markBlock('DELETE FROM messages');
      await admin.query(
        isPostgres
          ? sql
          : sql
              .replace('seqsvr_mark.allow', '@seqsvr_mark_allow')
              .replace('mark.marks', 'marks')
              .replace('mark.purges', 'mark_purges'),
      );
      expect(await outcomeOf(insert(admin, 1))).to.equal('ok');
    });

    if (product === 'MariaDB')
      it("leaves snapshot isolation on for the application's own rows", async () => {
        await database.install().then(() => database.protect());
        await insert(admin, 1);
        const writer = database.connect();
        await writer.query('SET innodb_snapshot_isolation = ON; BEGIN; SELECT * FROM messages');
        await admin.query('UPDATE messages SET seq = 2');
        await raise(admin, 2);
        await insert(writer, 3);
        expect(await outcomeOf(writer.query("UPDATE messages SET seq = 4 WHERE id = 'id-1'"))).to.equal('1020');
      });

    async function call(procedure: string, args: string): Promise<void> {
      if (isPostgres) return void (await admin.query(`CALL seqsvr_mark.${procedure}(${args})`));
      const [rows] = await admin.query(`CALL seqsvr_mark_${procedure}_statements(${args})`);
      for (const { statement } of rows as unknown as { statement: string }[]) await admin.query(statement);
    }
  });
}
