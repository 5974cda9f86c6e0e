import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { Database, insert, markBlock, outcomeOf } from '../harness/processes/mark-database.ts';
import type { Product } from '../harness/processes/sql-pool.ts';
import { violation } from '../harness/violation.ts';
import { Device } from '../harness/load/table-device.ts';
import { openFeed, read } from '../harness/load/table-feed.ts';

const COPY = 'INSERT INTO copy SELECT * FROM messages';

interface Change {
  readonly title: string;
  /** The table's name after the change. */
  readonly table?: string;
  /** The name that the old table has after the change. That table must stay protected. */
  readonly former?: string;
  readonly postgres?: Steps;
  readonly mysql?: Steps;
}

/** An SQL script or a function. If the function returns a database, the test continues with that database. */
type Steps = string | ((database: Database) => Promise<Database | void>);

const onBoth = (steps: Steps) => ({ postgres: steps, mysql: steps });

const CHANGES: readonly Change[] = [
  { title: 'a rename', table: 'letters', ...onBoth('ALTER TABLE messages RENAME TO letters') },
  {
    title: 'a move to another schema',
    table: 'mail.messages',
    postgres: 'CREATE SCHEMA mail; ALTER TABLE messages SET SCHEMA mail',
  },
  { title: 'a swap that keeps the old table', former: 'messages_old', ...onBoth(swap) },
  {
    title: 'a swap that drops the old table',
    ...onBoth((database) => swap(database).then(() => database.runScript('DROP TABLE messages_old'))),
  },
  {
    title: 'a swap that is rolled back',
    former: 'copy',
    ...onBoth(async (database) => {
      await swap(database).then(() => database.protect());
      await database.runScript('ALTER TABLE messages RENAME TO copy; ALTER TABLE messages_old RENAME TO messages');
    }),
  },
  {
    title: "the manual's swap",
    former: 'messages_old',
    ...onBoth(async (database) => {
      await copy(database);
      await database.shell(markBlock(database.isPostgres ? 'RENAME TO messages_old' : 'RENAME TABLE'));
    }),
  },
  {
    title: 'a new partitioned parent',
    postgres: `ALTER TABLE messages RENAME TO messages_1; ${partitionedAs('messages', 'messages_1')}`,
    mysql: async (database) => {
      await swap(database);
      await database.runScript('DROP TABLE messages_old; ALTER TABLE messages PARTITION BY KEY (inbox) PARTITIONS 4');
    },
  },
  {
    title: 'a new partitioned parent with another name',
    table: 'letters',
    postgres: partitionedAs('letters', 'messages'),
  },
  {
    title: 'a new type of the counter, and the command in the error',
    ...onBoth(async (database) => {
      await database.runScript(
        database.isPostgres
          ? 'ALTER TABLE messages ALTER inbox TYPE char(3)'
          : 'ALTER TABLE messages CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_unicode_520_ci',
      );
      const error = await database.protect().catch(String);
      await database.runScript(/if intended: (ALTER TABLE .*)/.exec(error)![1]!);
    }),
  },
  { title: 'a restore of the usual dump', ...onBoth((database) => restore(database, usualDump(database))) },
  {
    title: "a restore of the manual's backup",
    ...onBoth((database) => restore(database, markBlock(database.isPostgres ? 'pg_dump' : 'mysqldump'))),
  },
  {
    title: 'a restore without the account that had protected the table',
    mysql: async (database) => {
      const user = `gone_${database.address.database}`;
      const everything = `CREATE USER ${user}; GRANT ALL ON *.* TO ${user} WITH GRANT OPTION`;
      await database.runScript(everything);
      await database.shell(markBlock('mysql chat < mark-mysql.sql').replaceAll(/.*GRANT.*/g, ''), { user });
      const restored = await restore(database, markBlock('mysqldump'));
      await database.runScript(`DROP USER ${user}`);
      return restored;
    },
  },
];

/** Tests that a table can be protected again after ordinary maintenance, such as a rename, a swap or a restore. */
export function describeMaintenance(product: Product, current: () => Database): void {
  describe('after maintenance', () => {
    let server: MemorySeqServer;
    let client: SeqClient;

    beforeEach(async () => {
      server = await MemorySeqServer.start();
      client = await SeqClient.connect({ endpoints: [server.address] });
      await current().createTable();
      await current().install();
      await current().protect();
    });

    afterEach(() => client.close().then(() => server.close()));

    const send = ({ admin }: Database, where: { inbox?: string; table?: string } = {}) =>
      client.key(where.inbox ?? 'ada').write((seq) => insert(admin, seq, where));

    for (const { title, table = 'messages', former, ...steps } of CHANGES) {
      const change = product === 'PostgreSQL' ? steps.postgres : steps.mysql;
      if (change === undefined) continue;

      it(`protects the table again, and keeps its marks, after ${title}`, async () => {
        const device = new Device(current().admin, 'ada');
        const skipped = await client.key('ada').write(() => undefined);
        await send(current());
        await device.catchUp(openFeed(client, current().admin));

        await using restored =
          (await (typeof change === 'string' ? current().runScript(change) : change(current()))) ?? undefined;
        const database = restored ?? current();
        const tryLate = (name: string) => outcomeOf(insert(database.admin, skipped, { table: name }));
        await database.install();
        for (let run = 0; run < 2; run++) await database.protect({ table });
        expect(await tryLate(table), violation('a late row was accepted')).to.equal('40001');
        if (former !== undefined) {
          expect(await tryLate(former), 'the former table stays protected').to.equal('40001');
          await database.runScript(`DROP TABLE ${former}`);
        }

        await send(database, { table });
        await device.catchUp(openFeed(client, database.admin, { table }));
        const rows = await read(database.admin, { id: 'ada', after: 0n, limit: 10 }, table);
        expect([...device.messages.keys()], violation('the device differs from the table'))
          .to.deep.equal(rows.map(({ id }) => id))
          .and.have.length(2);
        await database.unprotect(table);
        expect(await tryLate(table)).to.equal('ok');
        expect(await objectsOfTheFeed(database)).to.deep.equal([]);
      });
    }

    it('unprotects a renamed table by either name, also after protecting it again', async () => {
      const database = current();
      const formerName = database.isPostgres ? 'public.messages' : 'messages';
      await database.runScript('ALTER TABLE messages RENAME TO letters');
      await database.protect({ table: 'letters' });
      await database.unprotect(formerName);
      await database.runScript('ALTER TABLE letters RENAME TO messages');
      await database.protect();
      await send(database);
      await new Device(database.admin, 'ada').catchUp(openFeed(client, database.admin));
      await database.runScript('ALTER TABLE messages RENAME TO notes');
      await database.unprotect(formerName);
      expect(await objectsOfTheFeed(database)).to.deep.equal([]);
    });

    if (product === 'PostgreSQL')
      it('names the parent when asked to protect its partition', async () => {
        await current().runScript(partitionedAs('letters', 'messages'));
        await current().protect({ table: 'letters' });
        expect(await current().protect().catch(String)).to.include('a partition of the protected table public.letters');
      });

    it('accepts writes again, and loses no row, after a counter is advanced to its mark', async () => {
      const database = current();
      const [device, stray] = [new Device(database.admin, 'ada'), new Device(database.admin, 'ada')];
      await send(database);
      await device.catchUp(openFeed(client, database.admin));
      for (let count = 0; count < 50; count++) await client.key('ADA').write(() => undefined);
      await stray.catchUp(openFeed(client, database.admin, { counter: () => client.key('ADA') }));
      const error = await send(database).catch((cause: Error & { hint?: string }) => `${cause.message} ${cause.hint}`);
      expect(error).to.match(/a reader has passed.*"A mark above its counter" in mark\.md/);

      const query = markBlock('SELECT mark FROM').split(';')[0]!;
      const [{ mark } = {}] = await database.admin.query(
        database.isPostgres ? query : query.replace('mark.marks', 'marks'),
      );
      await client.key('ada').advance(BigInt(String(mark)));
      await send(database);
      for (const each of [device, stray]) await each.catchUp(openFeed(client, database.admin));
      expect([device.messages.size, stray.messages.size], violation('rows were missed')).to.deep.equal([2, 2]);
    });

    it("protects the manual's counter of two columns", async () => {
      const { admin, isPostgres } = current();
      await admin.query(
        'CREATE TABLE notes (tenant int NOT NULL, inbox varchar(64) NOT NULL, id text, seq bigint, body text)',
      );
      await admin.query(markBlock('GENERATED ALWAYS').split(/^-- .*$/m)[isPostgres ? 1 : 2]!);
      await current().protect({ feed: 'notes', table: 'notes', counter: 'counter' });
      const store = (tenant: number) =>
        outcomeOf(admin.query(`INSERT INTO notes (tenant, inbox, seq) VALUES (${tenant}, 'ada', 5)`));
      expect(await store(7)).to.equal('ok');
      await admin.query(`CALL seqsvr_mark${isPostgres ? '.' : '_'}try_raise_notes('[["7/ada","5"]]')`);
      expect([await store(7), await store(8)]).to.deep.equal(['40001', 'ok']);
      expect(await outcomeOf(admin.query('UPDATE notes SET tenant = 9, seq = 6'))).to.equal('23514');
    });
  });
}

function copy(database: Database): Promise<void> {
  return database.runScript(`CREATE TABLE copy (LIKE messages${database.isPostgres ? ' INCLUDING ALL' : ''}); ${COPY}`);
}

async function swap(database: Database): Promise<void> {
  await copy(database);
  await database.runScript('ALTER TABLE messages RENAME TO messages_old; ALTER TABLE copy RENAME TO messages');
}

function partitionedAs(parent: string, partition: string): string {
  return `CREATE TABLE ${parent} (LIKE ${partition}) PARTITION BY LIST (inbox);
    ALTER TABLE ${parent} ATTACH PARTITION ${partition} DEFAULT`;
}

function usualDump({ isPostgres }: Database): string {
  return `${isPostgres ? 'pg_dump' : 'mysqldump'} chat > chat.sql`;
}

async function restore(database: Database, backup: string): Promise<Database> {
  const dump = await database.shell(backup.replace('> chat.sql', ''));
  const restored = await Database.create(database.server);
  await restored.runScript(dump);
  return restored;
}

function objectsOfTheFeed({ admin, isPostgres }: Database): Promise<unknown[]> {
  return admin.query(
    isPostgres
      ? `SELECT proname FROM pg_proc WHERE proname ~ 'inboxes'
        UNION SELECT relname FROM pg_class WHERE relname ~ 'inboxes'`
      : `SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = DATABASE()
        UNION SELECT routine_name FROM information_schema.routines
          WHERE routine_schema = DATABASE() AND routine_name LIKE '%inboxes'
        UNION SELECT table_name FROM information_schema.tables
          WHERE table_schema = DATABASE() AND table_name LIKE '%inboxes'`,
  );
}
