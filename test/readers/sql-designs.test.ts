import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { Database, outcomeOf } from '../harness/processes/mark-database.ts';
import type { Sql, SqlPool } from '../harness/processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { openFeed, read, send } from '../harness/load/table-feed.ts';
import {
  COUNTERS_TABLE,
  MESSAGES_TABLE,
  rowFirst,
  rowLast,
  rowWithCommit,
  type SqlDesign,
  transactionIds,
} from './sql-designs.ts';

const LIMIT = 100;
const CURSOR_LIMIT_MS = 10_000;
const LOCK_NOT_AVAILABLE = '55P03';
const SERIALIZATION_FAILURE = '40001';
const ROW_DESIGNS = { 'taken first': rowFirst, 'taken last': rowLast, 'taken with COMMIT': rowWithCommit };

/** Shows the limits that docs/comparison.md gives for each design. Each shard is a PostgreSQL server of its own. */
describe('numbering with the database alone', function () {
  this.timeout(120_000);
  const servers: SqlServer[] = [];
  let cluster: TestCluster | undefined;
  let client: SeqClient;
  let shards: Database[] = [];
  let inbox: string;
  let inboxCount = 0;

  before(async function () {
    while (servers.length < 2)
      servers.push((await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed'));
    cluster = await TestCluster.start({ stores: 1, allocs: 1 });
    client = await SeqClient.connect({ endpoints: cluster.endpoints });
  });

  beforeEach(async () => {
    inbox = `inbox-${++inboxCount}`;
    shards = await Promise.all(servers.map((server) => Database.create(server)));
    for (const { admin } of shards) await admin.query(`${MESSAGES_TABLE}; ${COUNTERS_TABLE}`);
  });

  afterEach(() => Promise.all(shards.map((shard) => shard[Symbol.asyncDispose]())));

  after(async () => {
    await client?.close();
    await Promise.all([cluster?.dispose(), ...servers.map((server) => server.stop())]);
  });

  describe('beside a slow writer of the same inbox', () => {
    it('blocks other writers on a row that is taken first, but not on one that is taken last', async () => {
      const outcomes: Record<string, string> = {};
      for (const [name, design] of Object.entries(ROW_DESIGNS)) {
        const other = shards[0]!.connect();
        await other.query("SET lock_timeout = '100ms'");
        await store(design, `slow, ${name}`, {
          work: async () => (outcomes[name] = await outcomeOf(store(design, `quick, ${name}`, { pool: other }))),
        });
      }
      expect(Object.values(outcomes)).to.deep.equal([LOCK_NOT_AVAILABLE, 'ok', 'ok']);
    });

    it('misses no late commit with transaction ids', async () => {
      let first = { ids: [] as unknown[], cursor: 0n };
      await store(transactionIds, 'slow', {
        async work(db) {
          await db.query('SELECT pg_current_xact_id()');
          await store(transactionIds, 'quick');
          first = await sync(transactionIds, 0n);
        },
      });
      expect(first.ids).to.deep.equal(['quick']);
      expect((await sync(transactionIds, first.cursor)).ids).to.deep.equal(['slow', 'quick']);
    });
  });

  describe('beside a long transaction that writes to another database of the server', () => {
    it('repeats every new row with transaction ids, until that transaction ends', async () => {
      await duringUnrelatedWrite(async () => {
        await store(transactionIds, 'a');
        await store(transactionIds, 'b');
        expect(await repeatedIds(transactionIds)).to.deep.equal(['a', 'b']);
      });
      // Autovacuum can hold an id for a moment too.
      await until('the cursor moves', CURSOR_LIMIT_MS, async () =>
        (await repeatedIds(transactionIds)).length === 0 ? true : undefined,
      );
    });

    it('moves the cursor with a counter row', () =>
      duringUnrelatedWrite(async () => {
        await store(rowLast, 'a');
        expect(await repeatedIds(rowLast)).to.deep.equal([]);
      }));

    it('moves the cursor with seqsvr and the mark', async () => {
      await protect();
      await duringUnrelatedWrite(async () => {
        await storeWithSeqsvr('a');
        const feed = openFeed(client, shards[0]!.admin);
        await until(
          'the cursor moves',
          CURSOR_LIMIT_MS,
          async () => (await feed.sync(inbox)).cursor !== '0' || undefined,
        );
      });
    });
  });

  describe('at REPEATABLE READ, when another writer commits after the snapshot', () => {
    /** Returns the outcome of a send during whose work `storeOther` commits. */
    const outcomeBeside = (design: SqlDesign, storeOther: () => Promise<unknown>) =>
      outcomeOf(
        store(design, 'slow', {
          work: (db) => db.query('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1').then(storeOther),
        }),
      );

    for (const name of ['taken last', 'taken with COMMIT'] as const)
      it(`aborts the transaction with a row that is ${name}`, async () => {
        const design = ROW_DESIGNS[name];
        expect(await outcomeBeside(design, () => store(design, 'quick'))).to.equal(SERIALIZATION_FAILURE);
      });

    it('commits with transaction ids', async () => {
      expect(await outcomeBeside(transactionIds, () => store(transactionIds, 'quick'))).to.equal('ok');
    });
  });

  describe('when the messages of an inbox lie on two shards', () => {
    for (const [name, design] of Object.entries({ 'counter rows': rowLast, 'transaction ids': transactionIds }))
      it(`misses a message with ${name}, because each shard counts by itself`, async () => {
        await makeFirstShardBusier();
        await store(design, 'a');
        const { cursor } = await sync(design, 0n);
        await store(design, 'b', { pool: shards[1]!.admin });
        expect((await sync(design, 0n, shards[1])).ids).to.deep.equal(['b']);
        expect((await sync(design, cursor, shards[1])).ids).to.deep.equal([]);
      });

    it('misses none with seqsvr', async () => {
      const feed = client.feed({
        async read(id, after, limit) {
          const rows = await Promise.all(shards.map(({ admin }) => read(admin, { id, after, limit })));
          return rows.flat().sort((one, other) => Number(one['seq']) - Number(other['seq']));
        },
      });
      await storeWithSeqsvr('a');
      const resume = await until('the cursor moves', CURSOR_LIMIT_MS, async () => {
        const page = await feed.sync(inbox);
        return page.cursor === '0' ? undefined : page.resume;
      });
      await storeWithSeqsvr('b', shards[1]);
      expect((await feed.sync(inbox, resume)).rows.map(({ id }) => id)).to.deep.equal(['b']);
    });
  });

  function store(
    design: SqlDesign,
    id: string,
    { pool = shards[0]!.connect(), work = () => Promise.resolve() }: StoreOptions = {},
  ): Promise<void> {
    return design.send(pool, { id, inboxes: [inbox], work });
  }

  function storeWithSeqsvr(id: string, shard = shards[0]!): Promise<void> {
    return send(client, shard.connect(), { id, inboxes: [inbox], work: () => Promise.resolve() });
  }

  async function sync(design: SqlDesign, after: bigint, shard = shards[0]!) {
    const [page] = await design.read(shard.admin, [{ id: inbox, after, limit: LIMIT }]);
    return { ids: page!.rows.map(({ id }) => id), cursor: page!.cursor };
  }

  /** Returns what a second sync delivers again. */
  async function repeatedIds(design: SqlDesign): Promise<unknown[]> {
    return (await sync(design, (await sync(design, 0n)).cursor)).ids;
  }

  async function protect(): Promise<void> {
    await shards[0]!.install();
    await shards[0]!.protect();
  }

  async function duringUnrelatedWrite(act: () => Promise<void>): Promise<void> {
    await using other = await Database.create(servers[0]!);
    await other.admin.transaction((db) => db.query('CREATE TABLE reports (total int)').then(act));
  }

  /** No two servers use their transaction ids at the same pace. */
  async function makeFirstShardBusier(): Promise<void> {
    await shards[0]!.admin.query('BEGIN; SELECT pg_current_xact_id(); COMMIT;'.repeat(1_000));
  }
});

interface StoreOptions {
  readonly pool?: SqlPool;
  readonly work?: (db: Sql) => Promise<unknown>;
}
