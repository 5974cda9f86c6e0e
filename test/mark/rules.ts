import { expect } from 'chai';
import { type Database, insert, outcomeOf, raise } from '../harness/processes/mark-database.ts';
import { type Product, SqlPool } from '../harness/processes/sql-pool.ts';
import { pause, until } from '../harness/until.ts';

/** This limit exceeds the lock timeout for raising a mark on both PostgreSQL and MySQL. */
const RAISE_LIMIT_MS = 4_000;
const REPLAY_LIMIT_MS = 30_000;
/** The flush check is repeated, because the WAL writer can flush a single asynchronous commit by chance. */
export const FLUSH_CHECK_COUNT = 20;

interface Scene {
  readonly database: Database;
  readonly writer: SqlPool;
  readonly reader: SqlPool;
}

interface Expectation {
  readonly outcome: string;
  /** The edit that takes the rule out of the SQL file. */
  readonly without: readonly [text: string, replacement: string];
}

interface Rule {
  readonly title: string;
  readonly postgres?: Expectation;
  readonly mysql?: Expectation;
  /** Runs the scenario and returns its outcome. The table starts protected, with row 100 and the mark at 100. */
  play(scene: Scene): Promise<string>;
}

const RULES: readonly Rule[] = [
  {
    title: 'rejects an insert at the mark, and accepts one above it',
    postgres: { outcome: '40001 ok', without: ['passed >= new_seq', 'passed > new_seq'] },
    mysql: { outcome: '40001 ok', without: ['> passed', '>= passed'] },
    async play({ writer, reader }) {
      await raise(reader, 101);
      await raise(reader, 5);
      return `${await outcomeOf(insert(writer, 101))} ${await outcomeOf(insert(writer, 102))}`;
    },
  },
  {
    title: 'rejects a late edit that leaves the number unchanged',
    postgres: { outcome: '40001', without: ['NEW *= OLD', 'NEW.seq = OLD.seq'] },
    mysql: { outcome: '40001', without: ['NOT ({same})', 'NEW.seq <> OLD.seq'] },
    play: ({ writer }) => outcomeOf(writer.query("UPDATE messages SET seq = GREATEST(seq, 99), body = 'late'")),
  },
  {
    title: 'rejects a late edit that only changes case',
    mysql: { outcome: '40001', without: ['collation_name IS NULL', 'TRUE'] },
    play: ({ writer }) => outcomeOf(writer.query("UPDATE messages SET body = 'Hello'")),
  },
  {
    title: 'rejects a stale save that restores an old number',
    postgres: { outcome: '40001', without: ['passed >= new_seq', 'passed >= GREATEST(new_seq, old_seq)'] },
    mysql: { outcome: '40001', without: ['NOT ({same})', 'NEW.seq >= OLD.seq'] },
    async play({ writer }) {
      await writer.query("UPDATE messages SET seq = 101, body = 'edited'");
      return outcomeOf(writer.query("UPDATE messages SET seq = 100, body = 'stale'"));
    },
  },
  {
    title: 'accepts an update that changes only an ignored column',
    postgres: { outcome: 'ok', without: ['{undo_ignored}', ''] },
    mysql: { outcome: 'ok', without: ["CONCAT(ignored, ',', name)", "''"] },
    play: ({ writer }) => outcomeOf(writer.query("UPDATE messages SET views = 1, body = 'hello'")),
  },
  {
    title: 'accepts a repeated insert that stores nothing',
    postgres: {
      outcome: 'ok',
      without: [
        'AFTER INSERT OR UPDATE',
        'AFTER UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {check}(); CREATE TRIGGER early BEFORE INSERT',
      ],
    },
    mysql: { outcome: 'ok', without: ['AFTER INSERT', 'BEFORE INSERT'] },
    play({ database, writer }) {
      const upsert = database.isPostgres ? 'ON CONFLICT DO NOTHING' : 'ON DUPLICATE KEY UPDATE id = id';
      return outcomeOf(writer.query(`INSERT INTO messages (inbox, id, seq) VALUES ('ada', 'id-100', 100) ${upsert}`));
    },
  },
  {
    title: 'rejects a late INSERT IGNORE or REPLACE',
    mysql: { outcome: '40001 40001', without: ["'40001'", "'01000'"] },
    async play({ writer }) {
      const store = (verb: string) => outcomeOf(writer.query(`${verb} messages (inbox, seq) VALUES ('ada', 99)`));
      return `${await store('INSERT IGNORE')} ${await store('REPLACE')}`;
    },
  },
  {
    title: 'rejects a change of the counter',
    postgres: { outcome: '23514', without: ['wanted <> old_counter', 'FALSE'] },
    mysql: { outcome: '23514', without: ['NEW.{counter} <> OLD.{counter}', 'FALSE'] },
    play: ({ writer }) => outcomeOf(writer.query("UPDATE messages SET inbox = 'bob', seq = 200")),
  },
  {
    title: 'rejects a change of the counter that moves the row to another partition',
    postgres: { outcome: '23514', without: ["THEN 'OR UPDATE'", "THEN ''"] },
    async play({ database, writer }) {
      await writer.query(`CREATE TABLE parts (LIKE messages) PARTITION BY LIST (inbox);
        CREATE TABLE ada PARTITION OF parts FOR VALUES IN ('ada'); CREATE TABLE rest PARTITION OF parts DEFAULT`);
      await database.protect({ table: 'parts' });
      await insert(writer, 101, { table: 'parts' });
      await writer.query('UPDATE parts SET seq = 102');
      // The check of DELETE would reject it too.
      await writer.query("SET seqsvr_mark.allow = 'purge'");
      return outcomeOf(writer.query("UPDATE parts SET inbox = 'bob' WHERE seq = 102"));
    },
  },
  {
    title: 'checks a mark that row-level security hides from the writer',
    postgres: { outcome: '40001', without: ['trigger SECURITY DEFINER', 'trigger'] },
    async play({ writer }) {
      await writer.query(`ALTER TABLE seqsvr_mark.marks_inboxes ENABLE ROW LEVEL SECURITY;
        GRANT INSERT ON messages TO pg_read_all_data; SET ROLE pg_read_all_data`);
      return outcomeOf(insert(writer, 99));
    },
  },
  {
    title: 'rejects a writer whose REPEATABLE READ snapshot is older than the raise',
    postgres: { outcome: '40001', without: ["<> 'read committed'", 'IS NULL'] },
    mysql: { outcome: '40001', without: [' LOCK IN SHARE MODE', ''] },
    async play({ database, writer, reader }) {
      await writer.query(
        `BEGIN ${database.isPostgres ? 'ISOLATION LEVEL REPEATABLE READ' : ''}; SELECT * FROM messages`,
      );
      await raise(reader, 101);
      return outcomeOf(insert(writer, 101));
    },
  },
  {
    title: 'lets two writers of one counter work concurrently',
    postgres: { outcome: 'ok', without: ['_lock_shared', '_lock'] },
    mysql: { outcome: 'ok', without: ['LOCK IN SHARE MODE', 'FOR UPDATE'] },
    play: ({ writer, reader }) => besideOpenWriter(writer, 'ada', () => insert(reader, 102)),
  },
  {
    title: 'does not raise past the open first writer of a counter',
    postgres: { outcome: '55P03', without: ['pg_advisory_xact_lock_shared', ''] },
    mysql: { outcome: '1205', without: ['passed IS NULL OR ', ''] },
    play: ({ writer, reader }) => besideOpenWriter(writer, 'bob', () => raise(reader, 101, { inbox: 'bob' })),
  },
  {
    title: 'times out a raise that waits for a writer, and raises after the commit',
    postgres: { outcome: '55P03 ok', without: ["'250ms'", '0'] },
    mysql: { outcome: '1205 ok', without: ['timeout = 1;', 'timeout = 50;'] },
    async play({ writer, reader }) {
      const whileOpen = await besideOpenWriter(writer, 'ada', () => raise(reader, 101));
      return `${whileOpen} ${await outcomeOf(raise(reader, 101))}`;
    },
  },
  {
    title: "restores the session's lock timeout after a raise",
    mysql: { outcome: '50', without: ['ROLLBACK; SET innodb_lock_wait_timeout = old_timeout;', 'ROLLBACK;'] },
    async play({ writer, reader }) {
      await besideOpenWriter(writer, 'ada', () => raise(reader, 101));
      return valueOf(reader, '@@innodb_lock_wait_timeout');
    },
  },
  {
    title: "refuses to raise in a caller's transaction, even to a number already passed",
    postgres: {
      outcome: '2D000',
      without: ['{begin_raise}\n', 'PERFORM seqsvr_mark._raise_{feed}(counter, up_to); RETURN;'],
    },
    mysql: {
      outcome: '25001',
      without: ['would commit. */\n      SET TRANSACTION ISOLATION LEVEL READ COMMITTED;', '*/'],
    },
    async play({ reader }) {
      await reader.query('BEGIN');
      return outcomeOf(raise(reader, 100));
    },
  },
  {
    title: 'flushes a raise although the session has synchronous_commit off',
    postgres: { outcome: 'flushed', without: ['SET LOCAL synchronous_commit = on;\n    SET', 'SET'] },
    async play({ writer, reader }) {
      await reader.query('SET synchronous_commit = off');
      for (let at = 1; at <= FLUSH_CHECK_COUNT; at++) {
        const before = await valueOf(writer, 'pg_current_wal_insert_lsn()');
        await raise(reader, 100 + at);
        if ((await valueOf(writer, `pg_current_wal_flush_lsn() > '${before}'`)) !== 'true') return 'in memory';
      }
      return 'flushed';
    },
  },
  {
    title: 'fails on a physical replica until it has replayed the raise',
    postgres: { outcome: '25006 ok', without: ['mark >= up_to', 'FALSE'] },
    async play({ database, reader }) {
      const { port, stop } = await database.server.startReplica!();
      try {
        await using replica = new SqlPool({ ...database.address, port });
        const untilHolds = (condition: string) =>
          until(condition, REPLAY_LIMIT_MS, async () => (await valueOf(replica, condition)) === 'true' || undefined);
        await replica.query('SELECT pg_wal_replay_pause()');
        await untilHolds("pg_get_wal_replay_pause_state() = 'paused'");
        await raise(reader, 101);
        const behind = await outcomeOf(raise(replica, 101));
        await replica.query('SELECT pg_wal_replay_resume()');
        await untilHolds('(SELECT mark = 101 FROM seqsvr_mark.marks_inboxes)');
        return `${behind} ${await outcomeOf(raise(replica, 101))}`;
      } finally {
        await stop();
      }
    },
  },
  {
    title: 'refuses to raise on a read-only server',
    mysql: { outcome: '25006', without: ['@@read_only', '0'] },
    async play({ writer, reader }) {
      await writer.query('SET GLOBAL read_only = 1');
      const outcome = await outcomeOf(raise(reader, 101));
      await writer.query('SET GLOBAL read_only = 0');
      return outcome;
    },
  },
  {
    title: 'refuses to raise while a recreated table lacks its trigger',
    postgres: { outcome: 'P0001 ok', without: ["PERFORM seqsvr_mark._require_triggers('{feed}');", ''] },
    async play({ database, reader }) {
      await database.admin.query('DROP TABLE messages');
      await database.createTable();
      const unguarded = await outcomeOf(raise(reader, 100));
      await database.protect();
      return `${unguarded} ${await outcomeOf(raise(reader, 100))}`;
    },
  },
];

/** Tests each rule with the SQL file as shipped, and checks that the outcome changes if the rule is removed. */
export function describeRules(product: Product, current: () => Database): void {
  describe('rules', () => {
    for (const rule of RULES) {
      const expected = product === 'PostgreSQL' ? rule.postgres : rule.mysql;
      if (expected === undefined) continue;

      it(rule.title, async () => {
        await current().install();
        expect(await play(rule, current())).to.equal(expected.outcome);
      });

      it(`detects the removal of the rule that ${rule.title}`, async () => {
        await current().install((sql) => sql.replace(...expected.without));
        expect(await play(rule, current())).not.to.equal(expected.outcome);
      });
    }
  });
}

async function play(rule: Rule, database: Database): Promise<string> {
  const [writer, reader] = [database.connect(), database.connect()];
  await database.createTable();
  await insert(writer, 100);
  await database.protect({ ignored: 'views' });
  await raise(reader, 100);
  return rule.play({ database, writer, reader });
}

/** Runs a statement while row 101 is uncommitted, then commits the row. Returns the outcome, or 'blocked'. */
async function besideOpenWriter(writer: SqlPool, inbox: string, statement: () => Promise<unknown>): Promise<string> {
  await writer.query('BEGIN');
  await insert(writer, 101, { inbox });
  const running = outcomeOf(statement());
  const outcome = await Promise.race([running, pause(RAISE_LIMIT_MS).then(() => 'blocked')]);
  await writer.query('COMMIT');
  await running;
  return outcome;
}

export async function valueOf(db: Pick<SqlPool, 'query'>, expression: string): Promise<string> {
  const [row] = await db.query(`SELECT ${expression} AS result`);
  return String(row!['result']);
}
