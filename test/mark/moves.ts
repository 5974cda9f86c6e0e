import { expect } from 'chai';
import { Database, insert, moveStep, outcomeOf, purge, raise, tryRaise } from '../harness/processes/mark-database.ts';
import type { Product, Sql } from '../harness/processes/sql-pool.ts';
import { pause } from '../harness/until.ts';
import { POSTGRES_TYPES, TYPES } from './setup.ts';

const MOVED = '55000';
const TABLES = ['messages', 'receipts'];
/** A step that has not returned by then counts as waiting. */
const WAITS_AFTER_MS = 500;

/** Tests the steps of a move. Ada begins in the old database, with three rows in two tables and her mark at 100. */
export function describeMoves(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';
  const marks = isPostgres ? 'seqsvr_mark.marks_inboxes' : 'seqsvr_marks_inboxes';
  const serves = `seqsvr_mark${isPostgres ? '.' : '_'}serves_inboxes(?)`;

  describe('a move', () => {
    let old: Database;
    let fresh: Database;

    beforeEach(async () => {
      [old, fresh] = [current(), await Database.create(current().server)];
      for (const database of [old, fresh]) {
        await database.install();
        for (const table of TABLES) await database.createTable(table);
        await database.admin.query('ALTER TABLE receipts ADD FOREIGN KEY (inbox, id) REFERENCES messages (inbox, id)');
        for (const table of TABLES) await database.protect({ table });
      }
      for (const table of TABLES) await insert(old.admin, 1, { table });
      await insert(old.admin, 2);
      await insert(old.admin, 1, { inbox: 'bob' });
      await raise(old.admin, 100);
    });

    afterEach(() => fresh[Symbol.asyncDispose]());

    it('closes the old database to writes, raises and reads, also after its rows are deleted', async () => {
      const left = await leave(old, fresh);
      await expectClosed(old);
      for (const change of ["body = 'x', seq = 200", 'body = body'])
        expect(await outcomeOf(old.admin.query(`UPDATE messages SET ${change} WHERE inbox = 'ada'`))).to.equal(MOVED);
      await moveStep(old.admin, 'forget', await arrive(old, fresh, left));
      await expectClosed(old);
      expect([await idsIn(old), await idsIn(fresh)]).to.deep.equal(['bob id-1', 'ada id-1, ada id-2']);
    });

    it('opens the new database only when the copy commits, and carries the mark over', async () => {
      const left = await leave(old, fresh);
      await expectClosed(fresh);
      await fresh.connect().transaction(async (db) => {
        await moveStep(db, 'receive', left);
        await copy(old, db);
        await moveStep(db, 'arrive', left);
        expect(await tryRaise(fresh.admin, '[["ada","200"],["bob","200"]]')).to.equal('0,200');
        expect(await outcomeOf(tryRaise(fresh.admin, '[["ada","200"]]'))).to.equal(MOVED);
        await insert(fresh.admin, 201, { inbox: 'bob' });
      });
      expect(await outcomeOf(insert(fresh.admin, 100))).to.equal('40001');
      await insert(fresh.admin, 101);
      expect(await tryRaise(fresh.admin, '[["ada","101"]]')).to.equal('101');
    });

    it('brings a counter back with the mark that it has reached', async () => {
      await move(old, fresh);
      await insert(fresh.admin, 101);
      await raise(fresh.admin, 200);
      await move(fresh, old);
      await expectClosed(fresh);
      expect([await outcomeOf(insert(old.admin, 200)), await outcomeOf(insert(old.admin, 201))]).to.eql([
        '40001',
        'ok',
      ]);
      expect(await idsIn(old)).to.equal('ada id-1, ada id-101, ada id-2, ada id-201, bob id-1');
    });

    it('carries the purged number over, and is itself no purge', async () => {
      await purge(old.admin, 'seq = 1', { table: 'receipts' });
      await move(old, fresh);
      expect(await tryRaise(fresh.admin, '[["ada","100"],["ada","0"]]')).to.equal('100,-1');
      expect(await outcomeOf(tryRaise(old.admin, '[["ada","100"],["ada","0"]]'))).to.equal(MOVED);
      await move(fresh, old);
      expect(await tryRaise(old.admin, '[["ada","100"],["ada","0"]]')).to.equal('100,-1');
    });

    for (const [stop, prepare] of Object.entries({
      expect: () => moveStep(fresh.admin, 'expect', ''),
      leave: () => leave(old, fresh),
      'a copy that committed without arriving': async () => {
        const left = await leave(old, fresh);
        await fresh.admin.transaction((db) => moveStep(db, 'receive', left).then(() => copy(old, db)));
      },
      arrive: async () => arrive(old, fresh, await leave(old, fresh)),
      forget: () => move(old, fresh),
    }))
      it(`finishes when it is run again after ${stop}`, async () => {
        await prepare();
        await move(old, fresh);
        await insert(fresh.admin, 101);
        await move(old, fresh);
        expect([await idsIn(old), await idsIn(fresh)]).to.deep.equal(['bob id-1', 'ada id-1, ada id-101, ada id-2']);
      });

    it('waits for an open writer, and counts its row', async () => {
      const [writer, expected] = [old.connect(), await moveStep(fresh.admin, 'expect', '')];
      await writer.query('BEGIN');
      await insert(writer, 101);
      const leaving = moveStep(old.connect(), 'leave', expected);
      expect(await Promise.race([leaving, pause(WAITS_AFTER_MS).then(() => 'waiting')])).to.equal('waiting');
      await insert(old.admin, 2, { inbox: 'bob' });
      await writer.query('COMMIT');
      expect(await leaving).to.match(/ 100 4$/);
    });

    it('rejects a writer whose snapshot is older than the move', async () => {
      const writer = old.connect();
      await writer.query(`BEGIN ${isPostgres ? 'ISOLATION LEVEL REPEATABLE READ' : ''}; SELECT * FROM messages`);
      await leave(old, fresh);
      expect(await outcomeOf(insert(writer, 101))).to.equal(isPostgres ? '40001' : MOVED);
    });

    it('refuses a copy that lacks a table', async () => {
      const left = await leave(old, fresh);
      expect(await arrive(old, fresh, left, ['messages']).catch(String)).to.include('must have 3 rows, got 2');
      await expectClosed(fresh);
    });

    it('refuses steps out of order, a second destination and a wrong ticket', async () => {
      const failure = (database: Database, step: string, ticket: string) =>
        moveStep(database.admin, step, ticket).catch(String);
      expect(await failure(old, 'expect', '')).to.include('already has rows here');
      expect(await failure(old, 'go', '')).to.include("got 'go'");
      const left = await leave(old, fresh);
      const other = '0'.repeat(36);
      for (const ticket of ['', left, "x'; DROP TABLE receipts; --"])
        expect(await failure(old, 'forget', ticket)).to.include('needs the ticket of the step before it');
      expect(await failure(old, 'forget', `arrived ${other}`)).to.include('does not fit');
      expect(await failure(old, 'leave', `expected ${other}`)).to.include('does not fit');
      expect(await failure(old, 'expect', '')).to.include('does not fit');
      expect(await failure(fresh, 'arrive', left)).to.match(/does not fit|in the transaction of the copy/);
      const inTransaction = old.admin.transaction((db) => moveStep(db, 'expect', ''));
      expect(await outcomeOf(inTransaction)).to.equal(isPostgres ? '2D000' : '25001');
      await arrive(old, fresh, left);
      expect(await arrive(old, fresh, left).catch(String), 'a mover that was overtaken').to.include('does not fit');
      expect(await failure(fresh, 'cancel', '')).to.include('does not fit');
    });

    it('is not confirmed for the copy of an earlier move, and succeeds once that is discarded', async () => {
      await move(old, fresh);
      const [{ move_id: earlier } = {}] = await fresh.admin.query(`SELECT move_id FROM ${marks}`);
      await move(fresh, old);
      // This is what a restore from before the second move leaves.
      await fresh.admin.query(`UPDATE ${marks} SET state = NULL, move_id = ?`, earlier as string);
      await insert(fresh.admin, 101);
      expect(await move(old, fresh).catch(String)).to.match(/step confirm does not fit/);

      const discarded = '0'.repeat(36);
      await moveStep(fresh.admin, 'leave', `expected ${discarded}`);
      await moveStep(fresh.admin, 'forget', `arrived ${discarded}`);
      await move(old, fresh);
      expect(await idsIn(fresh)).to.equal('ada id-1, ada id-2');
    });

    it('does not begin if it would delete the rows of a table outside the feed', async () => {
      await old.createTable('files');
      await old.admin.query(
        'ALTER TABLE files ADD FOREIGN KEY (inbox, id) REFERENCES messages (inbox, id) ON DELETE CASCADE',
      );
      expect(await move(old, fresh).catch(String)).to.match(/would change the rows of files/);
      await insert(old.admin, 101);
    });

    it('is cancelled in the new database first, and can begin again', async () => {
      const left = await leave(old, fresh);
      expect(await moveStep(old.admin, 'cancel', '').catch(String)).to.include('does not fit');
      for (let run = 0; run < 2; run++) await moveStep(old.admin, 'cancel', await moveStep(fresh.admin, 'cancel', ''));
      await insert(old.admin, 101);
      expect(await arrive(old, fresh, left).catch(String)).to.include('does not fit');
      await move(old, fresh);
      expect(await idsIn(fresh)).to.equal('ada id-1, ada id-101, ada id-2');
    });

    it('compares ids as each type of column does', async () => {
      if (isPostgres) await old.admin.query(POSTGRES_TYPES);
      for (const [at, [type, stored, same, other]] of TYPES[product].entries()) {
        const [feed, table] = [`typed_${at}`, `typed_${at}`];
        await old.createTable(table, type);
        await old.protect({ feed, table });
        for (const inbox of [stored, other]) await insert(old.admin, 1, { table, inbox });
        const id = isPostgres && Buffer.isBuffer(same) ? `\\x${same.toString('hex')}` : same;
        const step = (name: string, word: string) =>
          moveStep(old.admin, name, `${word} ${'0'.repeat(36)}`, { feed, id });
        expect(await step('leave', 'expected'), type).to.match(/ 0 1$/);
        await step('forget', 'arrived');
        const outcomes = [stored, other].map((inbox) => outcomeOf(insert(old.admin, 2, { table, inbox })));
        expect(await Promise.all(outcomes), type).to.deep.equal([MOVED, 'ok']);
        expect(await old.admin.query(`SELECT * FROM ${table}`), type).to.have.length(2);
      }
    });
  });

  /** Checks that a database serves bob, but not ada. */
  async function expectClosed({ admin }: Database): Promise<void> {
    const rows = (table: string) => `(SELECT id, seq FROM ${table} WHERE inbox = ? AND seq > 500 ORDER BY seq LIMIT 9)`;
    const union = TABLES.map(rows).join(' UNION ALL ');
    const read = (id: string) =>
      outcomeOf(
        isPostgres
          ? admin.query(`SELECT * FROM (${union}) AS changes WHERE ${serves} ORDER BY seq`, id, id, id)
          : admin.transaction((db) => db.query(union, id, id).then(() => db.query(`SELECT ${serves}`, id))),
      );
    expect([await read('ada'), await read('bob')]).to.deep.equal([MOVED, 'ok']);
    for (const upTo of [50, 200]) {
      expect(await outcomeOf(insert(admin, upTo))).to.equal(MOVED);
      expect(await outcomeOf(raise(admin, upTo))).to.equal(MOVED);
      for (const wait of ['', ',5'])
        expect(await outcomeOf(tryRaise(admin, `[["ada","${upTo}"${wait}]]`))).to.equal(MOVED);
      expect(await tryRaise(admin, `[["ada","${upTo}"],["bob","1"]]`)).to.equal('0,1');
    }
  }
}

async function move(from: Database, to: Database): Promise<void> {
  let ticket = await moveStep(to.admin, 'expect', '');
  if (ticket.startsWith('expected')) ticket = await arrive(from, to, await moveStep(from.admin, 'leave', ticket));
  await moveStep(from.admin, 'forget', await moveStep(from.admin, 'confirm', ticket));
}

async function leave(from: Database, to: Database): Promise<string> {
  return moveStep(from.admin, 'leave', await moveStep(to.admin, 'expect', ''));
}

async function arrive(from: Database, to: Database, left: string, tables = TABLES): Promise<string> {
  let ticket = left;
  await to.admin.transaction(async (db) => {
    await moveStep(db, 'receive', left);
    await copy(from, db, tables);
    ticket = await moveStep(db, 'arrive', left);
  });
  return ticket;
}

async function copy(from: Database, to: Sql, tables = TABLES): Promise<void> {
  for (const table of tables)
    for (const { seq } of await from.admin.query(`SELECT seq FROM ${table} WHERE inbox = ?`, 'ada'))
      await insert(to, Number(seq), { table });
}

async function idsIn({ admin }: Database): Promise<string> {
  const rows = await admin.query('SELECT inbox, id FROM messages');
  const ids = rows.map(({ inbox, id }) => [inbox, id].join(' '));
  return ids.sort().join(', ');
}
