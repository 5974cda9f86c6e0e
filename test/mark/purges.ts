import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { openFeed } from '../harness/load/table-feed.ts';
import { type Database, insert, purge, readMarks, tryRaise } from '../harness/processes/mark-database.ts';
import type { Product, SqlPool } from '../harness/processes/sql-pool.ts';
import { valueOf } from './rules.ts';

const BULK_COUNT = 5_000;

/** Tests how the mark reports purges. Ada begins with the numbers 1, 2 and 3, and Bob with 7. */
export function describePurges(product: Product, current: () => Database): void {
  const isPostgres = product === 'PostgreSQL';
  const allow = (what: string) => `SET ${isPostgres ? 'seqsvr_mark.allow' : '@seqsvr_mark_allow'} = '${what}'`;

  describe('purges', () => {
    let database: Database;
    let admin: SqlPool;
    const purgedNumbers = (db = admin) => tryRaise(db, '[["ada","0"],["bob","0"]]');

    beforeEach(async () => {
      database = current();
      admin = database.admin;
      await database.createTable();
      await database.install().then(() => database.protect());
      for (const seq of [1, 2, 3]) await insert(admin, seq);
      await insert(admin, 7, { inbox: 'bob' });
    });

    it('reports the highest purged number of each counter, negated', async () => {
      expect(await purgedNumbers()).to.equal('0,0');
      for (const condition of ['seq = 2', 'seq = 1', 'FALSE']) await purge(admin, condition);
      expect(await tryRaise(admin, '[["ada","3"],["ada","0"],["bob","7"],["bob","0"]]')).to.equal('3,-2,7,0');
    });

    it('records the DELETE of a tool, unless that only relocates rows', async () => {
      const tool = database.connect();
      await tool.query(`${allow('relocate')}; DELETE FROM messages WHERE seq = 3`);
      expect(await purgedNumbers()).to.equal('0,0');
      await tool.query(`${allow('purge')}; DELETE FROM messages`);
      expect(await purgedNumbers()).to.equal('-2,-7');
    });

    it('blocks neither raises nor writers while a purge is open, and forgets one that rolls back', async () => {
      const tool = database.connect();
      await tool.query('SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN');
      await purge(tool, "id = 'id-2'");
      expect(await tryRaise(admin, '[["ada","3"],["ada","0"]]')).to.equal('3,0');
      await insert(admin, 4);
      await tool.query('ROLLBACK');
      expect(await purgedNumbers()).to.equal('0,0');
    });

    it('reads the marks without raising them', async () => {
      await tryRaise(admin, '[["ada","2"]]');
      await purge(admin, 'seq = 1');
      expect(await readMarks(admin, '[["ada","3"],["ada","1"],["ada","0"],["bob","7"]]')).to.equal('2,1,-1,0');
      expect(await readMarks(admin, '[["ada","3",500]]')).to.equal('2');
    });

    it('makes a device start again that was offline during the purge, and no other', async () => {
      await using server = await MemorySeqServer.start();
      await using client = await SeqClient.connect({ endpoints: [server.address] });
      const feed = openFeed(client, database.connect({ size: 4 }));
      const write = (statement: string) => client.key('eve').write((seq) => admin.query(statement, seq));
      await write("INSERT INTO messages (inbox, id, seq, body) VALUES ('eve', 'secret', ?, 'a secret')");
      const offline = await feed.sync('eve');
      await write("UPDATE messages SET seq = ?, body = NULL WHERE inbox = 'eve'");
      const online = await feed.sync('eve', offline.resume);
      await purge(admin, 'body IS NULL', { inbox: 'eve' });
      await write("INSERT INTO messages (inbox, id, seq, body) VALUES ('eve', 'later', ?, 'hello')");

      const error = await feed.sync('eve', offline.resume).catch((thrown: unknown) => thrown);
      expect(error).to.include({ code: 'OUT_OF_RANGE', argument: 'cursor' });
      for (const resume of [online.resume, (await feed.sync('eve')).resume])
        expect((await feed.sync('eve', resume)).more).to.equal(false);
    });

    if (!isPostgres) return;

    it('records a TRUNCATE that a tool has allowed', async () => {
      await database.connect().query(`${allow('purge')}; TRUNCATE messages`);
      expect(await purgedNumbers()).to.equal('-3,-7');
    });

    it(`keeps one row for a counter, and reads few, in a purge of ${BULK_COUNT} rows`, async () => {
      await admin.query(`INSERT INTO messages (inbox, id, seq)
        SELECT 'ada', n, n FROM generate_series(4, ${BULK_COUNT}) n;
        ANALYZE seqsvr_mark.purges_inboxes`);
      await admin.transaction(async (db) => {
        await purge(db, 'TRUE');
        const entryCount = "pg_stat_get_xact_tuples_returned('seqsvr_mark.purges_inboxes_pkey'::regclass)";
        expect(Number(await valueOf(db, entryCount))).to.be.within(BULK_COUNT, 5 * BULK_COUNT);
      });
      expect(await admin.query('SELECT seq::int FROM seqsvr_mark.purges_inboxes')).to.deep.equal([{ seq: BULK_COUNT }]);
    });
  });
}
