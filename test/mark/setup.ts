import { expect } from 'chai';
import { Database, insert, markBlock, outcomeOf, raise, tryRaise } from '../harness/processes/mark-database.ts';
import type { Product, SqlValue } from '../harness/processes/sql-pool.ts';

const UUID = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11';
const UUID_BYTES = Buffer.from(UUID.replaceAll('-', ''), 'hex');
const WIDE_COLUMN_COUNT = 100;

/**
 * One test case: a column type, a stored counter id, the same id as a reader may spell it, a different id, and an id
 * that must be rejected.
 */
type Spellings = readonly [type: string, stored: SqlValue, same: SqlValue, other: SqlValue, invalid?: SqlValue];

const COMMON_TYPES: readonly Spellings[] = [
  ['int', 7, '007', 8, 'inbox/7'],
  ['numeric(20)', 2n ** 64n - 1n, '18446744073709551615', 2n ** 64n - 2n],
];
const UUID_TYPE: Spellings = ['uuid', UUID, UUID.toUpperCase().replaceAll('-', ''), UUID.replace('a', 'b'), 'ada'];
const INNODB_TYPES: readonly Spellings[] = [
  ...COMMON_TYPES,
  ['bigint unsigned', 2n ** 64n - 1n, '18446744073709551615', 2n ** 64n - 2n],
  ['varchar(64) COLLATE utf8mb4_unicode_ci', 'Café', 'cafe ', 'cafes'],
  ['varchar(64) COLLATE utf8mb4_bin', 'a🎉', 'a🎉 ', 'A🎉'],
  ['varchar(64) CHARSET latin1', 'café', 'CAFÉ', 'cafés'],
  ['char(36)', UUID, UUID.toUpperCase(), 'ada'],
  ['varbinary(64)', 'ada', 'ada', 'ada '],
  ['binary(16)', UUID_BYTES, UUID_BYTES, Buffer.alloc(16, 255), UUID],
];
export const TYPES: Readonly<Record<Product, readonly Spellings[]>> = {
  PostgreSQL: [
    ...COMMON_TYPES,
    UUID_TYPE,
    ['text', 'a🎉', 'a🎉', 'A🎉'],
    ['char(8)', 'ada', 'ada ', 'adam'],
    ['bytea', UUID_BYTES, UUID_BYTES, Buffer.alloc(16, 255)],
    ['citext_domain', 'Ada', 'ADA', 'adam'],
    ['text COLLATE caseless', 'Ada', 'ADA', 'adam'],
  ],
  MySQL: [...INNODB_TYPES, ['varchar(64) COLLATE utf8mb4_0900_ai_ci', 'Ada', 'ADA', 'Ada ']],
  MariaDB: [...INNODB_TYPES, UUID_TYPE],
};
export const POSTGRES_TYPES = `CREATE EXTENSION citext; CREATE DOMAIN citext_domain AS citext;
  CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)`;

/** Tests how tables are protected and unprotected. */
export function describeSetup(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';

  it("follows the manual's commands with accounts that are not administrators", async () => {
    const database = current();
    const { admin, address } = database;
    const text = markBlock(isPostgres ? 'psql' : 'mysql chat <');
    await database.createTable();
    await admin.query('CREATE USER migrator; CREATE USER app; CREATE USER sender; GRANT INSERT ON messages TO sender');
    await admin.query(
      isPostgres
        ? `ALTER DATABASE ${address.database} OWNER TO migrator; ALTER TABLE messages OWNER TO migrator`
        : `GRANT ALL ON ${address.database}.* TO migrator WITH GRANT OPTION`,
    );
    const migrate = () => database.shell(text, { user: 'migrator' });
    if (product === 'MySQL') {
      expect(await migrate().catch(String)).to.include('log_bin_trust_function_creators');
      await admin.query('SET GLOBAL log_bin_trust_function_creators = 1');
    }
    await migrate();
    if (product === 'MySQL') await admin.query('SET GLOBAL log_bin_trust_function_creators = DEFAULT');
    const [app, sender] = [database.connect({ user: 'app' }), database.connect({ user: 'sender' })];
    await raise(app, 100);
    await insert(sender, 101);
    expect(await outcomeOf(insert(sender, 100))).to.equal('40001');
    expect(await raise(sender, 200).catch(String)).to.include('denied');
    expect(await tryRaise(sender, '[["ada","200"]]').catch(String)).to.include('denied');

    await admin.query(isPostgres ? 'GRANT pg_read_all_stats TO migrator' : 'GRANT PROCESS ON *.* TO migrator');
    await sender.transaction(async (db) => {
      await insert(db, 500);
      const call = isPostgres ? "SELECT * FROM seqsvr_mark.holders('ada')" : "CALL seqsvr_mark_holders('ada')";
      const [holder] = (await database.connect({ user: 'migrator' }).query(call)).flat();
      expect(holder!['open_for'], "the mark's owner sees a writer").not.to.equal(null);
    });

    await database.install();
    await database.protect();
    expect(await outcomeOf(insert(sender, 100)), 'a second run keeps the marks').to.equal('40001');
    expect(await outcomeOf(raise(app, 101)), 'a second run keeps the grants').to.equal('ok');
    expect(await tryRaise(app, '[["ada","102"]]')).to.equal('102');
  });

  describe('setup', () => {
    let database: Database;
    const tryInsert = (seq: number | null, where: Parameters<typeof insert>[2] = {}) =>
      outcomeOf(insert(database.admin, seq, where));
    const tryQuery = (sql: string) => outcomeOf(database.admin.query(sql));

    beforeEach(async () => {
      database = current();
      await database.install();
      await database.createTable();
    });

    for (const [type, stored, same, other, invalid = null] of TYPES[product]) {
      it(`compares counters as a column of type ${type} does`, async () => {
        const [{ admin }, reader, table] = [database, database.connect(), 'typed'];
        if (isPostgres) await admin.query(POSTGRES_TYPES);
        else await reader.query("SET sql_mode = ''");
        await database.createTable(table, type);
        await database.protect({ table });
        await admin.transaction(async (db) => {
          await insert(db, 1, { table, inbox: stored });
          expect(await outcomeOf(raise(reader, 100, { inbox: same }))).to.be.oneOf(['55P03', '1205']);
        });
        await raise(reader, 100, { inbox: same });
        expect(await tryInsert(100, { table, inbox: stored })).to.equal('40001');
        expect(await tryInsert(100, { table, inbox: other })).to.equal('ok');
        expect(await outcomeOf(raise(reader, 100, { inbox: invalid }))).not.to.equal('ok');
      });
    }

    it('shares marks within a feed only, and removes a feed with its last table', async () => {
      await database.createTable('receipts', 'varchar(20)');
      await database.createTable('orders');
      await database.protect();
      await database.protect({ table: 'receipts' });
      await database.protect({ table: 'orders', feed: 'shops' });
      await raise(database.admin, 100);
      const tryAll = (seq: number) =>
        Promise.all(['messages', 'receipts', 'orders'].map((table) => tryInsert(seq, { table })));
      expect(await tryAll(1)).to.deep.equal(['40001', '40001', 'ok']);
      await database.unprotect('messages');
      await raise(database.admin, 100, { feed: 'shops' });
      expect(await tryAll(2)).to.deep.equal(['ok', '40001', '40001']);
      await database.unprotect('receipts');
      expect(await tryAll(3)).to.deep.equal(['ok', 'ok', '40001']);
      expect(await raise(database.admin, 100).catch(String)).to.include('does not exist');
      expect(await tryRaise(database.admin, '[["ada","1"]]').catch(String)).to.match(/try_raise.* does not exist/);
    });

    it('unprotects a table that has been dropped', async () => {
      await database.protect();
      await database.admin.query('DROP TABLE messages');
      await database.unprotect(isPostgres ? 'public.messages' : 'messages');
      expect(await raise(database.admin, 100).catch(String)).to.include('does not exist');
    });

    it('accepts quoted and qualified names', async () => {
      const quote = (name: string): string => (isPostgres ? `"${name}"` : `\`${name}\``);
      const table = `${quote(isPostgres ? 'My App' : database.address.database)}.${quote("Ada's Mail")}`;
      if (isPostgres) await database.admin.query('CREATE SCHEMA "My App"');
      await database.admin.query(`CREATE TABLE ${table}
        (${quote('inbox Id')} text, ${quote('order')} int, ${quote('Seen At')} int, mark int, wanted json)`);
      await database.protect({ table, counter: 'inbox Id', seq: quote('order'), ignored: 'mark, Seen At' });
      await database.admin.query(`INSERT INTO ${table} VALUES ('ada', 1, 0, 0, '[]')`);
      await raise(database.admin, 1);
      expect(await tryQuery(`UPDATE ${table} SET mark = 1, ${quote('Seen At')} = 1`)).to.equal('ok');
      expect(await tryQuery(`UPDATE ${table} SET wanted = '[1]'`)).to.equal('40001');
      await database.unprotect(table);
      expect(await tryQuery(`UPDATE ${table} SET wanted = '[1]'`)).to.equal('ok');
    });

    it('checks added columns, on MySQL and MariaDB after protecting again', async () => {
      await database.protect();
      await insert(database.admin, 1);
      await raise(database.admin, 1);
      const additions = Array.from({ length: WIDE_COLUMN_COUNT }, (_, at) => `ADD extra_${at + 1} int`);
      await database.admin.query(`ALTER TABLE messages ${additions.join()}`);
      if (!isPostgres) await database.protect();
      expect(await tryQuery(`UPDATE messages SET extra_${WIDE_COLUMN_COUNT} = 1`)).to.equal('40001');
    });

    it('rejects rows without a counter or a number, but lets old ones be numbered', async () => {
      await insert(database.admin, null, { inbox: null });
      await database.protect();
      await database.admin.query("UPDATE messages SET inbox = 'ada', id = 'old', seq = 1");
      const attempts = [
        tryInsert(null),
        tryInsert(0),
        tryInsert(2, { inbox: null }),
        tryQuery('UPDATE messages SET seq = NULL'),
        tryQuery('UPDATE messages SET inbox = NULL'),
      ];
      expect(await Promise.all(attempts)).to.deep.equal(attempts.map(() => '23514'));
    });

    it('explains wrong names and types, and keeps the existing trigger', async () => {
      await database.createTable('days', 'date');
      await database.protect();
      await raise(database.admin, 1);
      const mistakes = [
        [{ feed: 'Inboxes' }, /a feed name has .* got Inboxes/],
        [{ table: 'massages' }, /massages"? does not exist/],
        [{ counter: 'outbox' }, /messages has no column outbox/],
        [{ seq: 'sequence' }, /messages has no column sequence/],
        [{ ignored: 'views,likes' }, /messages has no column likes/],
        [{ ignored: 'seq' }, /must differ/],
        [{ counter: 'seq' }, /must differ/],
        [{ seq: 'body' }, /number column must be an integer/],
        [{ table: 'days' }, /counter column must be .* got date/],
        [{ counter: 'views' }, /type.*; if intended: ALTER TABLE \S+marks_inboxes/],
      ] as const;
      for (const [names, message] of mistakes) expect(await database.protect(names).catch(String)).to.match(message);
      expect(await database.unprotect('days').catch(String)).to.include('feed inboxes has no table days');
      expect(await tryInsert(1)).to.equal('40001');
    });

    it("keeps the triggers, the procedures and the marks through the manual's backup", async () => {
      await database.protect();
      await insert(database.admin, 1);
      await raise(database.admin, 100);
      const sql = await database.shell(markBlock(isPostgres ? 'pg_dump' : 'mysqldump').replace('> chat.sql', ''));
      await using restored = await Database.create(database.server);
      await restored.runScript(sql);
      await raise(restored.admin, 50);
      expect(await tryRaise(restored.admin, '[["bob","7"]]')).to.equal('7');
      expect(await outcomeOf(insert(restored.admin, 100))).to.equal('40001');
      expect(await outcomeOf(restored.admin.query("UPDATE messages SET body = 'late'"))).to.equal('40001');
    });

    if (isPostgres) return;

    it('works in a database with another collation than the table', async () => {
      const collation = product === 'MySQL' ? 'utf8mb4_0900_ai_ci' : 'utf8mb4_unicode_ci';
      await database.admin.query(`ALTER DATABASE COLLATE ${collation}`);
      await database.install();
      await database.protect({ ignored: 'views' });
      await raise(database.admin, 1);
      expect(await tryInsert(1)).to.equal('40001');
      expect(await tryRaise(database.admin, '[["ada","2"]]')).to.equal('2');
      await database.unprotect('messages');
    });

    it('refuses a table without transactions, and a server that does not flush commits', async () => {
      await database.admin.query('SET GLOBAL innodb_flush_log_at_trx_commit = 2');
      const refusal = await database.protect().catch(String);
      await database.admin.query('SET GLOBAL innodb_flush_log_at_trx_commit = 1; ALTER TABLE messages ENGINE = MyISAM');
      expect(refusal).to.include('innodb_flush_log_at_trx_commit must be 1');
      expect(await database.protect().catch(String)).to.include('must use InnoDB, got MyISAM');
    });
  });
}
