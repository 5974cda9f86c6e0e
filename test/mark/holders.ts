import { expect } from 'chai';
import { Database, insert, moveStep, outcomeOf, raise, tryRaise } from '../harness/processes/mark-database.ts';
import { type Product, SqlPool } from '../harness/processes/sql-pool.ts';
import { eventually, pause } from '../harness/until.ts';
import { valueOf } from './rules.ts';

const LONG_ID = `tenant/${'0123456789'.repeat(12)}`;
/** InnoDB gives the start of a transaction in whole seconds. */
const START_GAP_MS = 1_100;

/** Tests prepared transactions, and the call that finds what holds a mark. */
export function describeHolders(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';

  describe('the holders of a mark', () => {
    let database: Database;

    beforeEach(async () => {
      database = await protect(current());
    });

    it('include a prepared transaction, which no raise and no move passes', async () => {
      const { admin } = database;
      await raise(admin, 100);
      await prepare(database, 'order');
      try {
        expect(await tryRaise(admin, '[["abe","5"],["ada","200"],["bob","7"]]')).to.equal('5,100,7');
        expect(await tryRaise(admin, '[["ada","200",1]]')).to.equal('100');
        expect(await outcomeOf(raise(admin, 200))).to.be.oneOf(['55P03', '1205']);
        expect(await outcomeOf(moveStep(admin, 'leave', `expected ${'0'.repeat(36)}`))).to.be.oneOf(['55P03', '1205']);
        await insert(admin, 102);
        const found = (await holdersOf(database, 'ada')).map(({ state, to_end }) => [state, to_end]);
        expect(found).to.deep.equal([['prepared', isPostgres ? "ROLLBACK PREPARED 'order'" : 'XA RECOVER']]);
        expect(await holdersOf(database, 'abe')).to.deep.equal([]);
      } finally {
        await admin.query(isPostgres ? "COMMIT PREPARED 'order'" : "XA COMMIT 'order'");
      }
      expect(await tryRaise(admin, '[["ada","200"]]')).to.equal('200');
      expect(await holdersOf(database, 'ada')).to.deep.equal([]);
    });

    it('are found by any id, in this database only, oldest first, with the statement that ends each', async () => {
      await database.createTable('orders', 'int');
      await database.protect({ feed: 'shops', table: 'orders' });
      await using elsewhere = await protect(await Database.create(database.server));
      const open = async (inside: Database, inbox: string, seq: number) => {
        const writer = inside.connect();
        await writer.query('BEGIN');
        await insert(writer, seq, { inbox });
        return { writer, id: await valueOf(writer, isPostgres ? 'pg_backend_pid()' : 'CONNECTION_ID()') };
      };
      const idsOf = async (inbox: string) => (await holdersOf(database, inbox)).map(({ pid, id }) => String(pid ?? id));
      await open(elsewhere, 'ada', 1);
      expect(await idsOf('ada')).to.deep.equal([]);
      for (const inbox of ["o'brien@example.com", LONG_ID, 'a\\🎉?', '7']) {
        const { id } = await open(database, inbox, 1);
        expect(await idsOf(inbox), inbox).to.deep.equal([id]);
      }
      await raise(database.admin, 1);
      const older = await open(database, 'ada', 2);
      await pause(START_GAP_MS);
      const newer = await open(database, 'ada', 3);
      expect(await idsOf('ada')).to.deep.equal([older.id, newer.id]);
      const [first] = await holdersOf(database, 'ada');
      expect(first).to.include({ feed: 'inboxes' });
      await database.admin.query(String(first!['to_end']));
      await newer.writer.query('COMMIT');
      await eventually('the mark is free', async () =>
        expect(await tryRaise(database.admin, '[["ada","5"]]')).to.equal('5'),
      );
    });
  });

  async function protect(database: Database): Promise<Database> {
    await database.createTable('messages', isPostgres ? 'text' : 'varchar(200) CHARSET utf8mb4');
    await database.install().then(() => database.protect());
    return database;
  }

  /** Prepares a transaction with row 101, and loses its connection. */
  async function prepare({ address, admin }: Database, name: string): Promise<void> {
    const writer = new SqlPool(address);
    await writer.query(isPostgres ? 'BEGIN' : `XA START '${name}'`);
    await insert(writer, 101);
    const id = isPostgres ? undefined : await valueOf(writer, 'CONNECTION_ID()');
    await writer.query(isPostgres ? `PREPARE TRANSACTION '${name}'` : `XA END '${name}'; XA PREPARE '${name}'`);
    await writer[Symbol.asyncDispose]();
    if (isPostgres) return;
    await eventually('the connection has ended', async () =>
      expect(await admin.query(`SELECT 1 FROM information_schema.processlist WHERE id = ${id}`)).to.deep.equal([]),
    );
  }

  async function holdersOf({ admin }: Database, id: string): Promise<Record<string, unknown>[]> {
    if (isPostgres) return admin.query('SELECT * FROM seqsvr_mark.holders(?)', id);
    return (await admin.query('CALL seqsvr_mark_holders(?)', id))[0] as unknown as Record<string, unknown>[];
  }
}
