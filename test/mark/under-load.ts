import { randomInt, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import {
  type Database,
  MARK_FOLDER,
  insert,
  moveStep,
  outcomeOf,
  purge,
  readMarks,
  tryRaise,
} from '../harness/processes/mark-database.ts';
import { run } from '../harness/processes/run.ts';
import { type Product, type Sql, sqlStateOf } from '../harness/processes/sql-pool.ts';
import { hasCommit, RELEASES } from '../harness/releases/released.ts';
import { skip } from '../harness/skip.ts';
import { pause, untilTrue } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Device } from '../harness/load/table-device.ts';
import { openFeed } from '../harness/load/table-feed.ts';

const WRITER_COUNT = 8;
/** How many rows are stored between two steps of the upgrade. */
const ROWS_PER_STEP = 60;

/** Tests the mark while writers and readers run. */
export function describeUnderLoad(product: Product, current: () => Database): void {
  describe('under load', () => {
    let server: MemorySeqServer;
    let client: SeqClient;
    let stop: AbortController;

    beforeEach(async () => {
      server = await MemorySeqServer.start();
      [client, stop] = [await SeqClient.connect({ endpoints: [server.address] }), new AbortController()];
      await current().createTable();
    });

    afterEach(async () => {
      stop.abort();
      await client.close();
      await server.close();
    });

    const store = (db: Sql, inbox: string) => client.key(inbox).write((seq) => insert(db, seq, { inbox }));

    it('fails none of 400 correct transactions that read before they write', async () => {
      const database = current();
      await database.install().then(() => database.protect());
      const [writes, reads] = [database.connect({ size: WRITER_COUNT }), database.connect({ size: 4 })];
      const device = new Device(reads, 'ada');
      await store(writes, 'ada');
      const reading = device.followFeed(openFeed(client, reads), stop.signal);
      const work = (db: Sql) =>
        db.query('SELECT id FROM messages LIMIT 1').then(() => pause(2).then(() => store(db, 'ada')));
      const writeAll = async () => {
        for (let count = 0; count < 400 / WRITER_COUNT; count++) {
          await pause(randomInt(60));
          await client.transaction((attempt) => writes.transaction(attempt), work);
        }
      };
      await Promise.all(Array.from({ length: WRITER_COUNT }, writeAll));
      await Promise.all([reading, untilTrue(() => device.cursor === 401n).finally(() => stop.abort())]);
      expect(device.messages.size, violation('rows were missed')).to.equal(401);
    });

    for (const version of ['0.7.0', '0.8.0', '0.11.0', '0.12.0'])
      it(`upgrades from ${version} with all rows and grants, also if its file runs again`, async function () {
        const database = current();
        const { admin, isPostgres } = database;
        const released = await releasedFile(this, database, version);
        const migrate = (sql?: string) => database.install((own) => sql ?? own).then(() => database.protect());
        const user = `reader_${randomUUID().slice(0, 8)}`;
        const grant = (procedure: string) =>
          admin.query(
            `GRANT ${isPostgres ? 'USAGE ON SCHEMA seqsvr_mark' : `EXECUTE ON PROCEDURE ${procedure}`} TO ${user}`,
          );
        await migrate(released);
        await admin.query(`CREATE USER ${user}; GRANT SELECT ON messages TO ${user}`);
        await grant('seqsvr_mark_raise_inboxes');
        if (version !== '0.7.0') await grant('seqsvr_mark_try_raise_inboxes');

        const [writes, reads] = [database.connect({ size: WRITER_COUNT }), database.connect({ size: 6, user })];
        // Only on MySQL does the upgrade briefly drop a procedure, so that calls to it fail with 42000.
        const alsoRetries = product === 'MySQL' ? ['42000'] : [];
        const onError = (error: unknown) => void (alsoRetries.includes(sqlStateOf(error)!) || Promise.reject(error));
        const [looping, following] = [new Device(reads, 'ada'), new Device(reads, 'bob')];
        const readers = [looping.follow(client.key('ada'), { hasMark: true, signal: stop.signal, alsoRetries })];
        const follow = () => readers.push(following.followFeed(openFeed(client, reads, { onError }), stop.signal));
        if (version !== '0.7.0') follow();
        const load = { isRunning: true, storedCount: 0 };
        // These writers settle before they insert, so only the trigger keeps readers from missing their rows.
        const writers = Array.from({ length: WRITER_COUNT }, async (_, at) => {
          for (const inbox = at % 2 === 0 ? 'ada' : 'bob'; load.isRunning;) {
            const seq = await client.key(inbox).write(() => undefined);
            await pause(randomInt(40));
            const outcome = await outcomeOf(writes.transaction((db) => insert(db, seq, { inbox })));
            // The trigger of 0.7.0 fails with 1020 under MariaDB's snapshot isolation.
            expect(outcome).to.be.oneOf(['ok', '40001', '1020']);
            load.storedCount += Number(outcome === 'ok');
          }
        });
        const moreRows = (goal = load.storedCount + ROWS_PER_STEP) => untilTrue(() => load.storedCount >= goal);
        try {
          await moreRows().then(() => migrate());
          if (version === '0.7.0') await grant('seqsvr_mark_try_raise_inboxes').then(follow);
          for (const sql of [released, undefined]) {
            await moreRows().then(() => migrate(sql));
            if (!isPostgres) expect(await revisedCount(database), 'the new procedures stay').to.equal(3);
          }
          await moreRows();
        } finally {
          load.isRunning = false;
          await Promise.all(writers);
        }
        const isDone = () => [looping, following].every(({ inbox, cursor }) => cursor === server.lastSeqOfKey(inbox));
        await Promise.all([...readers, untilTrue(isDone).finally(() => stop.abort())]);
        expect(looping.messages.size + following.messages.size, violation('rows were missed')).to.equal(
          load.storedCount,
        );
      });

    it('keeps the marks of 0.11.0, and moves a counter only once all tables are upgraded', async function () {
      const database = current();
      const { admin } = database;
      const tables = ['messages', 'receipts'];
      const released = await releasedFile(this, database, '0.11.0');
      const leave = () => moveStep(admin, 'leave', `expected ${'0'.repeat(36)}`);
      await database.createTable('receipts');
      await database.install(() => released);
      for (const table of tables) await database.protect({ table }).then(() => insert(admin, 1, { table }));
      await tryRaise(admin, '[["ada","100"],["bob","9007199254740993"]]');
      await database.install();
      for (const table of tables) {
        expect(await leave().catch(String)).to.include('has an older trigger: repeat protect');
        await database.protect({ table });
        for (const each of tables) expect(await outcomeOf(insert(admin, 100, { table: each }))).to.equal('40001');
      }
      expect(await outcomeOf(insert(admin, 9007199254740993n, { inbox: 'bob' }))).to.equal('40001');
      await insert(admin, 9007199254740994n, { inbox: 'bob' });
      expect(await leave()).to.match(/ 100 2$/);
    });

    it('keeps the marks of 0.12.0, and records purges once its table is upgraded', async function () {
      const database = current();
      const { admin } = database;
      const released = await releasedFile(this, database, '0.12.0');
      const batch = '[["ada","100"],["ada","0"],["bob","9007199254740993"],["bob","0"]]';
      await database.install(() => released).then(() => database.protect());
      for (const seq of [1, 2]) await insert(admin, seq);
      await purge(admin, 'seq = 1');
      expect(await tryRaise(admin, batch)).to.equal('100,0,9007199254740993,0');
      await database.install().then(() => database.protect());
      await purge(admin, 'seq = 2');
      expect(await readMarks(admin, batch)).to.equal('100,-2,9007199254740993,0');
      expect(await outcomeOf(insert(admin, 100))).to.equal('40001');
    });

    if (product === 'MySQL')
      it('never loses a grant in an upgrade by an account with few rights', async function () {
        const database = current();
        const { admin, address } = database;
        const [migrator, reader] = ['upgrader', 'upgraded'];
        const migrate = async (sql: string) => {
          await database.shell('mysql chat <<< "$SQL"', { sql, user: migrator });
          const call = "CALL seqsvr_mark_protect('inboxes', 'messages', 'inbox', 'seq', '')";
          return database.shell('mysql chat --raw -e "$SQL" | mysql chat', { sql: call, user: migrator });
        };
        const own = readFileSync(join(MARK_FOLDER, 'mark-mysql.sql'), 'utf8');
        await admin.query(`SET GLOBAL log_bin_trust_function_creators = 1; CREATE USER ${migrator}, ${reader};
        GRANT ALL ON ${address.database}.* TO ${migrator}`);
        await migrate(await releasedFile(this, database, '0.8.0'));
        await admin.query(`GRANT EXECUTE ON PROCEDURE seqsvr_mark_try_raise_inboxes TO ${reader}`);
        const pool = database.connect({ user: reader });
        const state = async () => [await revisedCount(database), await tryRaise(pool, '[["ada","1"]]')];

        expect(await migrate(own).catch(String)).to.include('this account needs SELECT on mysql.procs_priv');
        expect(await state()).to.deep.equal([0, '1']);
        await admin.query(`GRANT SELECT ON mysql.procs_priv TO ${migrator}`);
        expect(await migrate(own).catch(String)).to.match(/grant command denied/i);
        expect((await state())[1]).to.equal('1');
        await admin.query(`GRANT GRANT OPTION ON ${address.database}.* TO ${migrator}`);
        expect(await migrate(own)).to.equal('');
        expect(await state()).to.deep.equal([3, '1']);
        await admin.query('SET GLOBAL log_bin_trust_function_creators = DEFAULT');
      });
  });
}

async function releasedFile(test: Mocha.Context, { isPostgres }: Database, release: string): Promise<string> {
  const { commit } = RELEASES.find(({ version }) => version === release)!;
  if (!(await hasCommit('.', commit))) skip(test, `this clone lacks the history of ${release}`);
  return run(['git', 'show', `${commit}:examples/fence/mark-${isPostgres ? 'postgresql' : 'mysql'}.sql`]);
}

/** Counts the readers' procedures that are newer than release 0.12.0. */
async function revisedCount({ admin }: Database): Promise<number> {
  const sql = `SELECT 1 FROM information_schema.routines
    WHERE routine_schema = DATABASE() AND routine_type = 'PROCEDURE' AND routine_comment LIKE '%revision 4'`;
  return (await admin.query(sql)).length;
}
