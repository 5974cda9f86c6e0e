import { expect } from 'chai';
import { type Database, insert, markBlock, outcomeOf, raise, tryRaise } from '../harness/processes/mark-database.ts';
import type { Product, SqlPool } from '../harness/processes/sql-pool.ts';
import { valueOf } from './rules.ts';

const UNUSUAL_NAMES = 'loop|new|state|a b|o\'brien|a"b|a`b|a,b|100%s|a?|a;b|--|/*|//|$$|é'.split('|');
const REFUSED_BY_POSTGRES = ['$body$'];
const REFUSED_BY_INNODB = ['{seq}', '{table}', 'a\\', 'a//\nb', '(seqsvr_marks_shops)'];

const roleOf = ({ address }: Database) => `owner_of_${address.database}`;

/** Tests that the mark covers or refuses each way in which a device could miss a change. */
export function describeCoverage(product: Product, current: () => Database, version?: string): void {
  const isPostgres = product === 'PostgreSQL';
  const allow = (value: string) => `SET ${isPostgres ? 'seqsvr_mark.allow' : '@seqsvr_mark_allow'} = '${value}'`;
  let database: Database;
  let admin: SqlPool;
  const tryQuery = (sql: string) => outcomeOf(admin.query(sql));
  /** MySQL looks at its catalog once a second on each connection, so this takes a new one. */
  const raiseAnew = () => tryRaise(database.connect(), '[["ada","200"]]').catch(String);

  describe('coverage', () => {
    beforeEach(async () => {
      database = current();
      admin = database.admin;
      await database.createTable();
      await database.install().then(() => database.protect({ ignored: 'views' }));
      await insert(admin, 1);
      await raise(admin, 100);
    });

    describeDeletes();
    describeColumns();
    if (isPostgres) describePostgres();
    else describeInnoDb();
  });

  function describeDeletes(): void {
    it("rejects DELETE, but purges the rows that the manual's call names", async () => {
      await insert(admin, 101);
      await insert(admin, 1, { inbox: 'bob' });
      await admin.query("UPDATE messages SET body = NULL, seq = 102 WHERE id = 'id-1'");
      expect(await tryQuery('DELETE FROM messages')).to.equal('23514');
      const call = markBlock('purge(').split(';')[0]!;
      await admin.transaction(async (db) => {
        await db.query(isPostgres ? call : call.replace('.', '_'));
        expect(await db.query('SELECT inbox, id FROM messages ORDER BY inbox')).to.deep.equal([
          { inbox: 'ada', id: 'id-101' },
          { inbox: 'bob', id: 'id-1' },
        ]);
        expect(await outcomeOf(db.query('DELETE FROM messages'))).to.equal('23514');
      });
    });

    it('treats the id of a purge as text, and allows no DELETE after a purge that failed', async () => {
      const purge = (id: string, condition: string) =>
        admin.query(`CALL seqsvr_mark${isPostgres ? '.' : '_'}purge('inboxes', 'messages', ?, ?)`, id, condition);
      await purge("x' OR 'a' = 'a", 'TRUE OR TRUE');
      expect(await outcomeOf(purge('ada', '(SELECT 1 UNION SELECT 2) = 1'))).to.equal('21000');
      expect(await tryQuery('DELETE FROM messages')).to.equal('23514');
      await purge('ada', "id = 'id-1'");
      expect(await admin.query('SELECT * FROM messages')).to.deep.equal([]);
    });

    it('lets only a session that relocates rows insert their old numbers again', async () => {
      const tool = database.connect();
      await tool.query(`${allow('purge')}; DELETE FROM messages`);
      expect(await outcomeOf(insert(tool, 1))).to.equal('40001');
      await tool.query(allow('relocate'));
      await insert(tool, 1);
      expect(await outcomeOf(tool.query("UPDATE messages SET body = 'late'"))).to.equal('40001');
      expect([await outcomeOf(insert(admin, 2)), await tryQuery('DELETE FROM messages')]).to.eql(['40001', '23514']);
    });
  }

  function describeColumns(): void {
    it('keeps open connections working when the number, the counter and an ignored column are widened', async () => {
      await admin.query('CREATE TABLE narrow (inbox int, seq int, views int, body text)');
      await database.protect({ feed: 'narrow', table: 'narrow', ignored: 'views' });
      await admin.query('INSERT INTO narrow VALUES (7, 1, 0, NULL); UPDATE narrow SET seq = 2');
      await raise(admin, 5, { feed: 'narrow', inbox: 7 });
      for (const [at, column] of ['views', 'seq', 'inbox'].entries()) {
        await database.runScript(
          `ALTER TABLE narrow ${isPostgres ? `ALTER ${column} TYPE` : `MODIFY ${column}`} bigint`,
        );
        const outcomes = [
          `INSERT INTO narrow VALUES (7, ${column === 'views' ? 6 : 2 ** 40 + at}, 0, NULL)`,
          'UPDATE narrow SET views = views + 1',
          'INSERT INTO narrow VALUES (7, 5, 0, NULL)',
          "UPDATE narrow SET body = 'late' WHERE seq = 2",
          'UPDATE narrow SET inbox = 8',
        ].map(tryQuery);
        expect(await Promise.all(outcomes), column).to.deep.equal(['ok', 'ok', '40001', '40001', '23514']);
      }
    });

    // The system's PostgreSQL is too old for virtual columns.
    if (!isPostgres || version !== undefined)
      it('refuses a virtual column as the counter or the number', async () => {
        await admin.query(
          `CREATE TABLE notes (owner bigint, seq bigint, copied bigint GENERATED ALWAYS AS (owner) VIRTUAL)`,
        );
        const table = { feed: 'notes', table: 'notes' };
        for (const columns of [{ counter: 'copied' }, { counter: 'owner', seq: 'copied' }])
          expect(await database.protect({ ...table, ...columns }).catch(String)).to.include('must not be virtual');
        expect(await database.protect({ ...table, counter: 'owner' })).to.equal('');
      });

    it('covers a table and columns of any name, or refuses the name', async () => {
      const mark = isPostgres ? '"' : '`';
      const quote = (name: string) => `${mark}${name.replaceAll(mark, mark + mark)}${mark}`;
      const refused: string[] = [];
      for (const [at, name] of [...UNUSUAL_NAMES, ...REFUSED_BY_POSTGRES, ...REFUSED_BY_INNODB].entries()) {
        const [feed, table, counter, seq] = [`odd_${at}`, quote(name), quote(name), quote(`${name}2`)];
        await admin.query(`CREATE TABLE ${table} (${counter} varchar(9), ${seq} int, ${quote(`${name}3`)} int)`);
        const output = await database.protect({ feed, table, counter, seq }).catch(String);
        if (output.includes('a name must not contain')) {
          refused.push(name);
          continue;
        }
        expect(output, name).to.equal('');
        await admin.query(`INSERT INTO ${table} VALUES ('ada', 1, 0)`);
        await tryRaise(admin, '[["ada","1"]]', { feed });
        expect(await tryQuery(`UPDATE ${table} SET ${quote(`${name}3`)} = 1`), name).to.equal('40001');
        await admin.query(`CALL seqsvr_mark${isPostgres ? '.' : '_'}purge(?, ?, 'ada', 'TRUE')`, feed, table);
        expect(await admin.query(`SELECT * FROM ${table}`), name).to.deep.equal([]);
      }
      expect(refused).to.deep.equal(isPostgres ? REFUSED_BY_POSTGRES : REFUSED_BY_INNODB);
    });
  }

  function describePostgres(): void {
    it("rejects TRUNCATE, and a foreign key's actions", async () => {
      expect(await tryQuery('TRUNCATE messages')).to.equal('23514');
      await admin.query("CREATE TABLE bodies (body text PRIMARY KEY); INSERT INTO bodies VALUES ('hello')");
      for (const [action, state] of Object.entries({ CASCADE: '23514', 'SET NULL': '40001' })) {
        await admin.query(`ALTER TABLE messages DROP CONSTRAINT IF EXISTS own,
          ADD CONSTRAINT own FOREIGN KEY (body) REFERENCES bodies ON DELETE ${action}`);
        expect(await database.protect()).to.equal('');
        expect(await tryQuery('DELETE FROM bodies')).to.equal(state);
      }
      expect(await tryQuery('TRUNCATE bodies CASCADE')).to.equal('23514');
    });

    it('allows TRUNCATE of an empty table, unless a snapshot or a policy hides its rows', async () => {
      await admin.query("CALL seqsvr_mark.purge('inboxes', 'messages', 'ada', 'TRUE')");
      expect(await tryQuery('TRUNCATE messages')).to.equal('ok');
      const old = database.connect();
      await old.query('BEGIN ISOLATION LEVEL REPEATABLE READ; TRUNCATE messages; COMMIT');
      await old.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
      await insert(admin, 101);
      expect(await outcomeOf(old.query('TRUNCATE messages'))).to.equal('23514');
      await old.query('ROLLBACK');
      const owner = await ownerUnderPolicy();
      expect(await outcomeOf(owner.query('TRUNCATE messages'))).to.equal('23514');
    });

    it('refuses a purge from which a policy could hide rows', async () => {
      const owner = await ownerUnderPolicy();
      const purge = "CALL seqsvr_mark.purge('inboxes', 'messages', 'ada', 'TRUE')";
      expect(await owner.query(purge).catch(String)).to.include('call purge as a role with BYPASSRLS');
      await owner.query('RESET ROLE').then(() => owner.query(`ALTER ROLE ${roleOf(database)} BYPASSRLS`));
      await owner.query(`SET ROLE ${roleOf(database)}`).then(() => owner.query(purge));
      expect(await admin.query('SELECT FROM messages')).to.have.length(0);
    });

    it('does not let a purge cascade to rows that it did not name', async () => {
      await database.createTable('receipts');
      await admin.query(
        'ALTER TABLE receipts ADD FOREIGN KEY (inbox, id) REFERENCES messages (inbox, id) ON DELETE CASCADE',
      );
      await database.protect({ table: 'receipts' });
      for (const table of ['messages', 'receipts']) await insert(admin, 101, { table });
      const purge = (table: string) => tryQuery(`CALL seqsvr_mark.purge('inboxes', '${table}', 'ada', 'TRUE')`);
      expect([await purge('messages'), await purge('receipts'), await purge('messages')]).to.eql(['23514', 'ok', 'ok']);
    });

    it('lets an edit move its row to another partition, but rejects a DELETE there', async () => {
      await admin.query(`CREATE TABLE parts (LIKE messages) PARTITION BY RANGE (seq);
        CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (200)`);
      await database.protect({ table: 'parts' });
      await admin.query('CREATE TABLE high PARTITION OF parts DEFAULT');
      for (const seq of [101, 102]) await insert(admin, seq, { table: 'parts' });
      await admin.query('UPDATE parts SET seq = seq + 100');
      for (const sql of ['DELETE FROM high', 'UPDATE parts SET seq = 300; DELETE FROM parts', 'TRUNCATE parts'])
        expect(await tryQuery(sql), sql).to.equal('23514');
      await insert(admin, 103, { table: 'parts' });
      expect(await tryQuery('TRUNCATE low')).to.equal('23514');
    });

    it('refuses a table with a child that inherits, until that is protected too', async () => {
      await admin.query('CREATE TABLE child () INHERITS (messages)');
      const refusal = /child inherits from \S*messages, and has no mark/;
      for (const attempt of [raiseAnew, () => raise(admin, 200), () => database.protect()])
        expect(await attempt().catch(String)).to.match(refusal);
      await database.protect({ table: 'child' });
      await database.protect();
      expect(await raiseAnew()).to.equal('200');
      expect(await outcomeOf(insert(admin, 200, { table: 'child' }))).to.equal('40001');
    });

    it('refuses a partition on another server', async () => {
      await admin.query('CREATE TABLE parts (LIKE messages) PARTITION BY LIST (inbox)');
      await database.protect({ table: 'parts' });
      await admin.query(`CREATE FOREIGN DATA WRAPPER none; CREATE SERVER far FOREIGN DATA WRAPPER none;
        CREATE FOREIGN TABLE far PARTITION OF parts DEFAULT SERVER far`);
      expect(await raiseAnew()).to.include('another server can write the rows of public.parts');
    });
  }

  /** Returns a session of a role that owns the table and its trigger, and from which a policy hides every row. */
  async function ownerUnderPolicy(): Promise<SqlPool> {
    const [role, session] = [roleOf(database), database.connect()];
    const trigger = await valueOf(admin, "(SELECT tgfoid::regproc FROM pg_trigger WHERE tgname ~ '^seqsvr_keep')");
    await admin.query(`CREATE ROLE ${role}; GRANT USAGE ON SCHEMA seqsvr_mark TO ${role};
      GRANT ALL ON ALL TABLES IN SCHEMA seqsvr_mark TO ${role}; ALTER FUNCTION ${trigger} OWNER TO ${role};
      ALTER TABLE messages OWNER TO ${role}, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`);
    await session.query(`SET ROLE ${role}`);
    return session;
  }

  function describeInnoDb(): void {
    it('rejects a REPLACE that deletes a row', async () => {
      expect(await tryQuery("REPLACE messages (inbox, id, seq) VALUES ('ada', 'id-1', 101)")).to.equal('23514');
    });

    it('refuses a foreign key with an action on deletion, also one that is added later', async () => {
      await admin.query('CREATE TABLE users (id int PRIMARY KEY)');
      for (const action of ['DELETE CASCADE', 'DELETE SET NULL', 'DELETE RESTRICT']) {
        await admin.query(
          `ALTER TABLE messages ADD CONSTRAINT own FOREIGN KEY (views) REFERENCES users (id) ON ${action}`,
        );
        const outputs = [await raiseAnew(), await database.protect().catch(String)];
        if (action === 'DELETE RESTRICT') expect(outputs).to.deep.equal(['200', '']);
        else for (const output of outputs) expect(output).to.include('foreign key own changes rows ON DELETE');
        await admin.query('ALTER TABLE messages DROP FOREIGN KEY own');
      }
    });

    it("covers a foreign key with an action on update, by rejecting a change of the parent's key", async () => {
      await admin.query(`CREATE TABLE users (name varchar(9) PRIMARY KEY, age int); INSERT INTO users VALUES ('ada', 1);
        ALTER TABLE messages ADD sender varchar(9) DEFAULT 'ada'`);
      await admin.query(
        'ALTER TABLE messages ADD CONSTRAINT own FOREIGN KEY (sender) REFERENCES users (name) ON UPDATE CASCADE',
      );
      expect(await raiseAnew()).to.include('foreign key own acts ON UPDATE: repeat protect');
      for (let run = 0; run < 2; run++) await database.protect();
      expect(await raiseAnew()).to.equal('200');
      for (const name of ['bob', 'ADA']) expect(await tryQuery(`UPDATE users SET name = '${name}'`)).to.equal('23514');
      expect(await tryQuery('UPDATE users SET age = 2')).to.equal('ok');
      expect(await admin.query("SHOW TRIGGERS LIKE 'users'")).to.have.length(1);

      await admin.query('RENAME TABLE messages TO notes; ALTER TABLE users RENAME COLUMN name TO login');
      await database.protect({ table: 'notes' });
      expect([await raiseAnew(), await tryQuery('UPDATE users SET age = 3')]).to.deep.equal(['200', 'ok']);
      await database.createTable('receipts').then(() => database.protect({ table: 'receipts' }));
      expect(await tryQuery("UPDATE users SET login = 'bob'"), 'another table keeps the guard').to.equal('23514');
      await database.unprotect('notes');
      expect(await tryQuery("UPDATE users SET login = 'bob'")).to.equal('ok');
    });

    it('refuses an action on update if another foreign key can change the parent', async () => {
      await admin.query(`CREATE TABLE users (id int PRIMARY KEY); CREATE TABLE profiles (id int PRIMARY KEY);
        ALTER TABLE messages ADD CONSTRAINT own FOREIGN KEY (views) REFERENCES profiles (id) ON UPDATE CASCADE`);
      await database.protect();
      await admin.query('ALTER TABLE profiles ADD FOREIGN KEY (id) REFERENCES users (id) ON UPDATE CASCADE');
      for (const output of [await raiseAnew(), await database.protect().catch(String)])
        expect(output).to.include('foreign key own changes rows ON UPDATE: use RESTRICT');
    });

    it('refuses to raise while a recreated table lacks its triggers', async () => {
      await admin.query('DROP TABLE messages').then(() => database.createTable());
      expect(await raiseAnew()).to.include('table messages has lost its trigger');
      expect(await raise(database.connect(), 200).catch(String)).to.include('table messages has lost its trigger');
      await database.protect();
      expect(await raiseAnew()).to.equal('200');
    });

    it('rejects an update of only a column that was added after protect', async () => {
      await admin.query('UPDATE messages SET views = 1; ALTER TABLE messages ADD extra int');
      expect(await admin.query('UPDATE messages SET extra = 1').catch(String)).to.include('new column: repeat protect');
      expect(await tryQuery('UPDATE messages SET extra = 1, seq = 101')).to.equal('ok');
    });
  }
}
