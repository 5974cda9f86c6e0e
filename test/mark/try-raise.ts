import { expect } from 'chai';
import { Database, insert, outcomeOf, raise, tryRaise } from '../harness/processes/mark-database.ts';
import { type Product, SqlPool, type SqlValue } from '../harness/processes/sql-pool.ts';
import { startSqlServer } from '../harness/processes/sql-server.ts';
import { pause, until } from '../harness/until.ts';
import { FLUSH_CHECK_COUNT, valueOf } from './rules.ts';
import { POSTGRES_TYPES, TYPES } from './setup.ts';

const ENTRY_COUNT_MAX = 1_000;
const WAIT_MAX_MS = 60_000;
const SEQ_MAX = 2n ** 63n - 1n;
const CONDITION_LIMIT_MS = 30_000;
/** This delay exceeds the lock timeout that try_raise uses when the caller does not ask it to wait. */
const SLOW_WRITER_MS = 2_200;

const UNUSUAL_IDS = [
  'team/🎉',
  '𠀀𝒜',
  'é',
  'a"b',
  "a'b",
  'a\\b',
  'a\\',
  '\\u0041',
  'a  ',
  ' a',
  'a\nb',
  '<&>',
  'null',
  '{}',
];
const INNODB_TYPES = [
  'varbinary(64)',
  ...['utf8mb4_bin', 'utf8mb3_bin', 'latin1_bin'].map((name) => `varchar(64) COLLATE ${name}`),
];
const EXACT_TYPES = {
  PostgreSQL: ['text'],
  MySQL: [...INNODB_TYPES, 'varchar(64) COLLATE utf8mb4_0900_bin'],
  MariaDB: [...INNODB_TYPES, 'varchar(64) COLLATE utf8mb4_nopad_bin'],
};

const INVALID_BATCHES = [
  '',
  '[["ada","200"]',
  'null',
  '{"ada":"200"}',
  '[]',
  '["ada"]',
  '[null]',
  '[["ada"]]',
  '[["ada","200",1,1]]',
  ...['null', '7', '["ada"]', '{}', '{"hex":"61"}'].map((id) => `[["ada","200"],[${id},"1"]]`),
  ...['null', '7', '""', '"-1"', '"1.5"', '"1e3"', '"1\\n"', `"${SEQ_MAX + 1n}"`].map((upTo) => `[["ada",${upTo}]]`),
  ...['null', '0', '-1', '1.5', '"5"', WAIT_MAX_MS + 1].map((waitMs) => `[["ada","200",${waitMs}]]`),
  '[["ada","200",5],["bob","1"]]',
  '[["ada","200"],["bob","1",5]]',
  JSON.stringify(Array.from({ length: ENTRY_COUNT_MAX + 1 }, () => ['ada', '200'])),
];

/** Tests the procedure that raises a batch of marks. Each test begins with the marks of ada and bob at 100. */
export function describeTryRaise(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';
  const marksTable = isPostgres ? 'seqsvr_mark.marks_inboxes' : 'seqsvr_marks_inboxes';
  let database: Database;
  let writer: SqlPool;
  let reader: SqlPool;

  describe('try_raise', () => {
    beforeEach(() => prepare(current()));
    describeBatches();
    describeWriters();
    if (isPostgres) describePostgres();
    else describeInnoDb();
  });

  function describeBatches(): void {
    it('answers each entry in order, never lowers a mark, and fences late writers', async () => {
      const batch = `[["eve","${SEQ_MAX}"],["ada","120"],["bob","7"],["ada","110"],["new","0"]]`;
      expect(await tryRaise(reader, batch)).to.equal(`${SEQ_MAX},120,7,110,0`);
      expect(await storedMarks()).to.equal(`ada 120, bob 100, eve ${SEQ_MAX}`);
      expect(await outcomeOf(insert(writer, 120))).to.equal('40001');
      expect(await outcomeOf(insert(writer, 121))).to.equal('ok');
    });

    it('raises the largest batch', async () => {
      const entries = Array.from({ length: ENTRY_COUNT_MAX }, (_, at) => [`inbox ${at}`, `${SEQ_MAX - BigInt(at)}`]);
      expect(await tryRaise(reader, JSON.stringify(entries))).to.equal(entries.map(([, upTo]) => upTo).join());
      expect(await valueOf(writer, `(SELECT COUNT(*) FROM ${marksTable})`)).to.equal(`${ENTRY_COUNT_MAX + 2}`);
    });

    it('reads the escapes of JSON', async () => {
      await tryRaise(reader, String.raw`[ ["\"\\'\u00e9\ud83c\udf89", "1"], ["null", "2"], ["", "3"] ]`);
      expect(await storedMarks()).to.equal(` 3, "\\'é🎉 1, ada 100, bob 100, null 2`);
    });

    for (const type of EXACT_TYPES[product])
      it(`protects exactly the id that it is given in a column of type ${type}, or fails`, async () => {
        const [table, feed] = ['exact', 'exact'];
        await database.createTable(table, type);
        await database.protect({ table, feed });
        const isNarrow = /latin1|utf8mb3/.test(type);
        for (const [at, inbox] of UNUSUAL_IDS.entries()) {
          const json = JSON.stringify([[inbox, `${3 * at + 2}`]]);
          const raises = [
            () => raise(reader, 3 * at + 1, { inbox, feed }),
            () => tryRaise(reader, json, { feed }),
            () => tryRaise(reader, asAscii(JSON.stringify([[inbox, `${3 * at + 3}`]])), { feed }),
          ];
          for (const [step, call] of raises.entries()) {
            const outcome = await outcomeOf(call());
            if (isNarrow && /[\u{10000}-\u{10ffff}]/u.test(inbox)) expect(outcome, json).not.to.equal('ok');
            else
              expect(
                [outcome, await outcomeOf(insert(writer, 3 * at + step + 1, { table, inbox }))],
                json,
              ).to.deep.equal(['ok', '40001']);
          }
        }
        for (const inbox of ['team/?', 'team/????', 'team/', 'ab']) await insert(writer, 1, { table, inbox });
      });

    it('rejects an invalid batch as a whole', async () => {
      for (const batch of INVALID_BATCHES) expect(await outcomeOf(tryRaise(reader, batch)), batch).not.to.equal('ok');
      expect(await tryRaise(reader, '[["ada","-1"]]').catch(String)).to.match(/decimal string.* got .*-1/);
      expect(await storedMarks()).to.equal('ada 100, bob 100');
    });

    for (const [type, stored, same, other, invalid = null] of TYPES[product]) {
      it(`converts ids to ${type}, in a feed with the longest name`, async () => {
        const [table, feed] = ['typed', 'f'.repeat(40)];
        const raiseAll = (...ids: SqlValue[]) =>
          tryRaise(reader, JSON.stringify(ids.map((id, at) => [jsonOf(id), `${10 + at}`])), { feed });
        await reader.query(isPostgres ? POSTGRES_TYPES : "SET sql_mode = ''");
        await database.createTable(table, type);
        await database.protect({ table, feed });
        await writer.transaction(async (db) => {
          await insert(db, 1, { table, inbox: stored });
          expect(await raiseAll(same, other)).to.equal('0,11');
        });
        expect(await raiseAll(stored, same)).to.equal('10,11');
        expect(await outcomeOf(raiseAll(other, other, same, invalid))).not.to.equal('ok');
        if (type === 'int') expect(await outcomeOf(raiseAll('7.4'))).not.to.equal('ok');
        expect(await outcomeOf(tryRaise(reader, '[[{"hex":"abc"},"1"]]', { feed }))).not.to.equal('ok');
        expect(await outcomeOf(insert(writer, 11, { table, inbox: stored }))).to.equal('40001');
        expect(await outcomeOf(insert(writer, 12, { table, inbox: stored }))).to.equal('ok');
      });
    }

    it("refuses a caller's transaction, and does not commit it", async () => {
      await openWriter();
      expect(await outcomeOf(tryRaise(writer, '[["bob","1"]]'))).to.equal(isPostgres ? '2D000' : '25001');
      expect(await reader.query('SELECT * FROM messages')).to.deep.equal([]);
    });

    it("restores the session's settings after a raise, a timeout and an error", async () => {
      const settings = isPostgres
        ? 'SHOW ALL'
        : "SHOW VARIABLES WHERE variable_name REGEXP 'timeout|isolation|sql_mode|in_transaction'";
      const before = await reader.query(settings);
      await openWriter();
      for (const batch of ['[["bob","200"]]', '[["ada","200",1]]', '[["bob","300"],[]]']) {
        await outcomeOf(tryRaise(reader, batch));
        expect(await reader.query(settings), batch).to.deep.equal(before);
      }
    });
  }

  function describeWriters(): void {
    for (const level of ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE']) {
      it(`skips the old and new counters of a ${level} writer, and raises the others`, async () => {
        const setLevel = `SET SESSION ${isPostgres ? 'CHARACTERISTICS AS' : ''} TRANSACTION ISOLATION LEVEL ${level}`;
        await Promise.all([writer.query(setLevel), reader.query(setLevel)]);
        await expectSkips();
      });
    }

    it('writes nothing if every counter is busy or high enough', async () => {
      const writes = isPostgres
        ? `SELECT xmin::text, xmax::text FROM ${marksTable}`
        : "SHOW GLOBAL STATUS LIKE 'Handler_update'";
      await openWriter();
      const before = await writer.query(writes);
      expect(await tryRaise(reader, '[["ada","200"],["bob","100"],["new","0"]]')).to.equal('100,100,0');
      expect(await writer.query(writes)).to.deep.equal(before);
      expect(await storedMarks()).to.equal('ada 100, bob 100');
    });

    it('waits for a slow writer if asked to', async () => {
      await openWriter();
      const raising = tryRaise(reader, `[["ada","200",${WAIT_MAX_MS}]]`);
      expect(await Promise.race([raising, pause(SLOW_WRITER_MS).then(() => 'waiting')])).to.equal('waiting');
      await writer.query('COMMIT');
      expect(await raising).to.equal('200');
      expect(await storedMarks()).to.equal('ada 200, bob 100');
    });

    it('answers a wait that times out with the old mark', async () => {
      await openWriter();
      expect(await tryRaise(reader, '[["ada","200",50]]')).to.equal('100');
    });

    it('never answers with an uncommitted mark', async () => {
      await writer.query(`BEGIN; UPDATE ${marksTable} SET mark = 300 WHERE counter = 'bob'`);
      const [ada, bob] = (await tryRaise(reader, '[["ada","200"],["bob","200"]]')).split(',');
      expect(await storedMarks()).to.equal(`ada ${ada}, bob ${bob}`);
    });

    it('counts a deadlock as busy', async () => {
      // The raise must be the victim. PostgreSQL aborts the session that checks for a deadlock first, and InnoDB aborts
      // the session that has written less.
      if (isPostgres) await writer.query(`SET deadlock_timeout = ${WAIT_MAX_MS}`);
      await openWriter();
      const raising = tryRaise(reader, `[["ada","200",${WAIT_MAX_MS}]]`);
      await untilWaiting(1);
      if (isPostgres) {
        await writer.query(`LOCK ${marksTable}; ROLLBACK`);
      } else {
        // The second writer queues behind the raise. The first writer then waits for the second writer's row.
        const second = insert(database.connect(), 102);
        await untilWaiting(2);
        await Promise.all([
          second,
          writer.query("SELECT 1 FROM messages WHERE inbox = 'ada' AND id = 'id-102' FOR UPDATE"),
        ]);
      }
      expect(await raising).to.equal('100');
    });
  }

  function describePostgres(): void {
    it('flushes although the session has synchronous_commit off', async () => {
      await reader.query('SET synchronous_commit = off');
      for (let at = 1; at <= FLUSH_CHECK_COUNT; at++) {
        const before = await valueOf(writer, 'pg_current_wal_insert_lsn()');
        await tryRaise(reader, `[["ada","${100 + at}"]]`);
        expect(await valueOf(writer, `pg_current_wal_flush_lsn() > '${before}'`)).to.equal('true');
      }
    });

    it('answers on a physical replica only for marks that it has replayed', async () => {
      const { port, stop } = await database.server.startReplica!();
      try {
        await using replica = new SqlPool({ ...database.address, port });
        expect(await tryRaise(replica, '[["ada","100"]]')).to.equal('100');
        expect(await outcomeOf(tryRaise(replica, '[["ada","101"]]'))).to.equal('25006');
      } finally {
        await stop();
      }
    });

    it('refuses a table that has lost its trigger', async () => {
      await writer.query('ALTER TABLE messages DISABLE TRIGGER USER');
      expect(await tryRaise(reader, '[["ada","1"]]').catch(String)).to.include('has lost its trigger');
    });

    it('does not scan the marks although it planned for a tiny table', async () => {
      const scanCount = async (): Promise<string> => {
        await reader.query('SELECT pg_stat_force_next_flush()');
        return valueOf(reader, `pg_stat_get_numscans('${marksTable}'::regclass)`);
      };
      await reader.query(`VACUUM ANALYZE ${marksTable}`);
      await openWriter();
      const before = await scanCount();
      await tryRaise(reader, '[["ada","200"],["bob","200"]]');
      expect(await scanCount()).to.equal(before);
    });
  }

  function describeInnoDb(): void {
    it('refuses a read-only server', async () => {
      await writer.query('SET GLOBAL read_only = 1');
      const outcome = await outcomeOf(tryRaise(reader, '[["ada","200"]]'));
      await writer.query('SET GLOBAL read_only = 0');
      expect(outcome).to.equal('25006');
    });

    it('raises existing marks while a gap lock blocks a new one', expectGapSkipped);

    it('works with innodb_rollback_on_timeout, snapshot isolation and no autocommit', async () => {
      const flags = ['--innodb-rollback-on-timeout', '--loose-innodb-snapshot-isolation'];
      const server = (await startSqlServer(product, { flags }))!;
      try {
        for (const check of [expectSkips, expectGapSkipped]) {
          await using strict = await Database.create(server);
          await prepare(strict);
          expect(await valueOf(reader, '@@innodb_rollback_on_timeout')).to.equal('1');
          await reader.query('SET autocommit = 0');
          await check();
        }
      } finally {
        await server.stop();
      }
    });
  }

  async function prepare(empty: Database): Promise<void> {
    database = empty;
    [writer, reader] = [database.connect(), database.connect()];
    await database.install();
    await database.createTable('messages', isPostgres ? 'text' : 'varchar(64) CHARSET utf8mb4');
    await database.protect();
    await tryRaise(reader, '[["ada","100"],["bob","100"]]');
  }

  async function openWriter(): Promise<void> {
    await writer.query('BEGIN');
    await insert(writer, 101);
  }

  /**
   * Checks that try_raise skips the counters of an open writer. A lock wait would end in a rollback, so the raised
   * marks of the other counters also prove that the call did not wait.
   */
  async function expectSkips(): Promise<void> {
    const batch = '[["abe","5"],["ada","200"],["bob","200"],["new","7"],["ada","50"],["zoe","9"]]';
    await openWriter();
    await insert(writer, 1, { inbox: 'new' });
    expect(await tryRaise(reader, batch)).to.equal('5,100,200,0,50,9');
    expect(await storedMarks()).to.equal('abe 5, ada 100, bob 200, zoe 9');
    await writer.query('COMMIT');
    expect(await tryRaise(reader, batch)).to.equal('5,200,200,7,50,9');
  }

  async function expectGapSkipped(): Promise<void> {
    await writer.query(`BEGIN; SELECT * FROM ${marksTable} WHERE counter = 'new' LOCK IN SHARE MODE`);
    expect(await tryRaise(reader, '[["ada","200"],["new","7"],["bob","200"]]')).to.equal('200,0,200');
    expect(await storedMarks()).to.equal('ada 200, bob 200');
  }

  async function storedMarks(): Promise<string> {
    const rows = await database.admin.query(`SELECT CONCAT(counter, ' ', mark) AS pair FROM ${marksTable}`);
    const pairs = rows.map((row) => String(row['pair']));
    return pairs.sort().join(', ');
  }

  async function untilWaiting(count: number): Promise<void> {
    await until(`${count} sessions wait`, CONDITION_LIMIT_MS, async () => (await waiterCount()) === count || undefined);
  }

  async function waiterCount(): Promise<number> {
    if (isPostgres) return (await database.admin.query('SELECT FROM pg_locks WHERE NOT granted')).length;
    const [row] = await database.admin.query("SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'");
    return Number(row!['Value']);
  }
}

/** Escapes non-ASCII characters in JSON, as Python does by default. */
function asAscii(json: string): string {
  return json.replaceAll(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

function jsonOf(id: SqlValue): unknown {
  if (id === null) return null;
  return Buffer.isBuffer(id) ? { hex: id.toString('hex') } : String(id);
}
