import { randomInt } from 'node:crypto';
import { expect } from 'chai';
import { type Page, positionOf } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { importWith, statementsOf } from '../harness/examples.ts';
import { Database } from '../harness/processes/mark-database.ts';
import { startPgBouncer } from '../harness/processes/pgbouncer.ts';
import { startSqlServer } from '../harness/processes/sql-server.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { skip } from '../harness/skip.ts';
import { eventually, pause } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { KILLED, RemoteRecipes, type SchemaRecipes } from './remote-recipes.ts';
import type { Change, Home } from './schema-recipes.ts';

const SEED = Number(process.env['SEQSVR_MARK_SEED'] ?? randomInt(2 ** 31));
const RUN_MS = 1_000 * Number(process.env['SEQSVR_MARK_SECONDS'] ?? 60);
/** The run goes on until it has had this many moves, and kills of each kind. */
const EVENT_COUNT_MIN = 2;
const WORKSPACE_COUNT = 4;
const SQLSTATE = /^\d\w{4}$/;
const COLUMNS = { projects: 'name', issues: 'title', comments: 'body' };
const OTHER_HOME = { east: 'west', west: 'east' } as const;

interface Device {
  readonly workspace: string;
  readonly copy: Map<string, object>;
  cursor: string;
}

describe('the recipes of examples/existing-schema, on two servers behind PgBouncer', function () {
  this.timeout(RUN_MS + 300_000);
  const cleanUps: (() => unknown)[] = [];
  const databases = {} as Record<Home, Database>;
  let cluster: TestCluster;
  let settings: Record<string, string>;
  let recipes: SchemaRecipes;

  before(async function () {
    const urls = {} as Record<Home, string>;
    for (const home of ['east', 'west'] as const) {
      const server = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
      cleanUps.push(server.stop);
      const pooler = (await startPgBouncer(server.address)) ?? skip(this, 'PgBouncer is not installed');
      cleanUps.push(pooler.stop);
      databases[home] = await Database.create(server);
      cleanUps.push(() => databases[home].admin[Symbol.asyncDispose]());
      const { user, database } = databases[home].address;
      urls[home] = `postgresql://${user}@127.0.0.1:${pooler.port}/${database}`;
      await adopt(databases[home]);
    }
    await databases.east.admin.query('CREATE TABLE workspaces (name text PRIMARY KEY, home text)');
    cluster = await TestCluster.start({ stores: 1, allocs: 1 });
    cleanUps.push(() => cluster.dispose());
    const endpoints = cluster.endpoints.join();
    settings = { SEQSVR_ENDPOINTS: endpoints, DATABASE_URL: urls.east, EAST_URL: urls.east, WEST_URL: urls.west };
    recipes = await importWith(settings, () => import('./schema-recipes.ts'));
    const pools = [recipes.primary, ...Object.values(recipes.shards)];
    cleanUps.push(() => Promise.all([recipes.client.close(), ...pools.map((pool) => pool.end())]));
  });

  after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });

  it('delivers the old rows of three tables, and the deletion of a parent with 10,001 children', async () => {
    const device = await openWorkspace('old', { commentCount: 10_001 });
    await expectEqual(device, 10_003);
    await recipes.deleteIssue('old', 'i0');
    expect(await recipes.addComment('old', 'late', 'i0', 'text')).to.equal(0);
    await expectEqual(device, 1);
  });

  it('fails reads, edits without a row and inserts without a parent where a workspace has left', async () => {
    const { east } = recipes.shards;
    const device = await openWorkspace('gone', { commentCount: 1 });
    await recipes.move('gone', 'east', 'west');
    const edit = 'UPDATE issues SET seq = $2 WHERE workspace = $1';
    const insert = "INSERT INTO issues (workspace, seq, id, project) VALUES ($1, $2, 'new', 'p0')";
    const changes = [edit, insert].map((statement) => () => recipes.changeIn(east, 'gone', statement));
    for (const stale of [() => recipes.sourceOf(east, recipes.TABLES).read('gone', 0n, 9), ...changes])
      expect(await stale().catch((error: unknown) => error)).to.include({ code: '55000' });
    expect(await recipes.renameIssue('gone', 'i0', 'renamed')).to.equal(1);
    await expectEqual(device, 3);
  });

  it('moves every value unchanged, and does not begin if the columns differ', async () => {
    const { east, west } = databases;
    const added = `page jsonb DEFAULT 'null', ADD size float8[] DEFAULT '[2:3]={-0,NaN}', ADD raw json DEFAULT ' 1.0 ',
      ADD lowered text GENERATED ALWAYS AS (lower(id)) STORED, ADD place int GENERATED ALWAYS AS IDENTITY`;
    await east.admin.query(`ALTER TABLE projects ADD ${added}`);
    await openWorkspace('typed', { commentCount: 0 });
    expect(await recipes.move('typed', 'east', 'west').catch(String)).to.include('projects has the columns');
    expect(await recipes.renameIssue('typed', 'i0', 'still here')).to.equal(1);
    await west.admin.query(`ALTER TABLE projects ADD ${added}`);
    const select = "SELECT projects::text FROM projects WHERE workspace = 'typed'";
    const rows = await east.admin.query(select);
    await recipes.move('typed', 'east', 'west');
    expect(await west.admin.query(select))
      .to.deep.equal(rows)
      .and.have.length(1);
    for (const { admin } of [east, west])
      await admin.query('ALTER TABLE projects DROP page, DROP size, DROP raw, DROP lowered, DROP place');
  });

  it('merges the rows of two databases, and passes no open writer in either', async () => {
    const { east, west } = recipes.shards;
    const feed = recipes.feedOver(recipes.sourceOf(east, ['projects']), recipes.sourceOf(west, ['issues']));
    const insertInto = (table: string) =>
      `INSERT INTO ${table} (workspace, seq, id) SELECT $1, $2, $3 || n FROM generate_series(1, 300) AS n`;
    for (const prefix of 'abc') {
      await recipes.changeIn(east, 'split', insertInto('projects'), prefix);
      await recipes.changeIn(west, 'split', insertInto('issues'), prefix);
    }
    const device: Device = { workspace: 'split', copy: new Map(), cursor: '0' };
    for (let more = true; more;) more = receive(device, await feed.sync('split', device.cursor));
    expect([device.copy.size, positionOf(device.cursor)], violation('rows were missed')).to.deep.equal([1_800, '6']);
    await databases.west.admin.transaction(async (db) => {
      await db.query(
        "INSERT INTO issues (workspace, id, seq) VALUES ('split', 'slow', ?)",
        await recipes.client.key('split').next(),
      );
      await recipes.changeIn(east, 'split', insertInto('projects'), 'd');
      await recipes.client.key('split').stable({ after: 7n, waitMs: 30_000 });
      await pause(1_000);
      receive(device, await feed.sync('split', device.cursor));
      expect(positionOf(device.cursor), violation('the cursor passed an open writer')).to.equal('6');
    });
  });

  it('moves 100,000 rows while another workspace goes on', async () => {
    const device = await openWorkspace('large', { commentCount: 99_998 });
    await openWorkspace('bystander', { commentCount: 0 });
    for (const from of ['east', 'west'] as const) {
      const to = OTHER_HOME[from];
      const moved = new AbortController();
      const longestWaitMs = async (workspace: string): Promise<number> => {
        let longestMs = 0;
        for (; !moved.signal.aborted; await pause(20)) {
          const startMs = performance.now();
          await eventually('a write succeeds', () => recipes.renameIssue(workspace, 'i0', `${startMs}`));
          longestMs = Math.max(longestMs, performance.now() - startMs);
        }
        return Math.round(longestMs);
      };
      const waits = Promise.all(['large', 'bystander'].map(longestWaitMs));
      await recipes.move('large', from, to).finally(() => moved.abort());
      const [ownMs, otherMs] = await waits;
      console.log(`      to ${to}: the workspace's writes stopped for ${ownMs} ms, and another's for ${otherMs} ms`);
      expect(otherMs).to.be.below(ownMs!);
    }
    await expectEqual(device, 100_000);
  });

  it('keeps devices equal to the tables through moves and kills of the node, a process and the mover', async () => {
    console.log(`      SEQSVR_MARK_SEED=${SEED}`);
    const random = new SeededRandom(SEED);
    const workspaces = Array.from({ length: WORKSPACE_COUNT }, (_, at) => `team/${at}`);
    const devices: Device[] = [];
    for (const workspace of workspaces) {
      const first = await openWorkspace(workspace, { commentCount: 1_500 });
      devices.push(first, { ...first, copy: new Map() });
    }
    const [busy, late, mover] = [0, 1, 2].map(() => new RemoteRecipes(settings)) as [
      RemoteRecipes,
      RemoteRecipes,
      RemoteRecipes,
    ];
    // Both processes keep a home until a database refuses it. One gets few requests, so it learns of moves late.
    const anyProcess = () => (random.chance(0.1) ? late : busy);
    const counts = { writes: 0, pages: 0, moves: 0, nodeKills: 0, processKills: 0, moverKills: 0 };
    const [acknowledged, failures] = [new Set<string>(), new Set<string>()];
    const endMs = performance.now() + RUN_MS;
    let hasEnded = false;
    const isRunning = () =>
      !(hasEnded ||= performance.now() > endMs && Math.min(...Object.values(counts)) >= EVENT_COUNT_MIN);
    const repeat = async (pauseMaxMs: number, step: () => Promise<unknown>): Promise<void> => {
      for (; isRunning(); await pause(random.below(pauseMaxMs))) await step();
    };
    const tolerate = (call: Promise<unknown>) =>
      call.catch((error: Error & { code?: string }) => {
        if (SQLSTATE.test(error.code ?? '')) failures.add(error.message);
      });

    async function write(workspace: string): Promise<void> {
      const [app, id, issue] = [anyProcess(), random.id128(), `i${random.below(1 + counts.writes / 100)}`];
      const add = `INSERT INTO issues (workspace, seq, id, project) VALUES ($1, $2, $3, 'p0') ON CONFLICT DO NOTHING`;
      const rename = 'UPDATE projects SET seq = GREATEST(seq, $2), name = $3 WHERE workspace = $1';
      const comment = async () => {
        if ((await app.call('addComment', workspace, id, issue, id)) === 1) acknowledged.add(id);
      };
      const changes = [
        comment,
        comment,
        () => app.call('renameIssue', workspace, issue, id),
        () => app.call('change', workspace, add, issue),
        () => app.call('change', workspace, rename, id),
      ];
      await (random.chance(0.01) ? app.call('deleteIssue', workspace, issue) : random.pick(changes)());
      counts.writes += 1;
    }

    async function sync(device: Device): Promise<void> {
      receive(device, await anyProcess().call('syncWorkspace', device.workspace, device.cursor, 1_000));
      counts.pages += 1;
    }

    async function move(): Promise<void> {
      const workspace = random.pick(workspaces);
      const from = await homeOf(workspace);
      const run = () => mover.call('move', workspace, from, OTHER_HOME[from]);
      if (random.chance(0.5)) {
        const killing = pause(random.below(300)).then(async () => (counts.moverKills += await mover.kill()));
        await Promise.all([run().catch((error: Error) => expect(error.message).to.equal(KILLED)), killing]);
      }
      await run();
      counts.moves += 1;
    }

    async function kill(): Promise<void> {
      await pause(3_000);
      if (random.chance(0.7))
        return void (await random
          .pick([busy, late])
          .kill()
          .then(() => counts.processKills++));
      await cluster.kill('alloc-1');
      await cluster.start('alloc-1');
      await cluster.untilServing();
      counts.nodeKills += 1;
    }

    try {
      await Promise.all([
        ...workspaces.flatMap((workspace) => [0, 1].map(() => repeat(100, () => tolerate(write(workspace))))),
        ...devices.map((device, at) => repeat(at % 2 === 0 ? 50 : 3_000, () => tolerate(sync(device)))),
        repeat(1_000, move),
        repeat(3_000, kill),
      ]);
    } finally {
      hasEnded = true;
      await Promise.all([busy, late, mover].map((each) => each.kill()));
    }
    console.log(`      ${JSON.stringify(counts)}`);
    for (const device of devices) await expectEqual(device);
    for (const { admin } of Object.values(databases))
      for (const { id } of await admin.query('SELECT id FROM comments')) acknowledged.delete(String(id));
    expect([...acknowledged], violation('a move lost acknowledged comments')).to.deep.equal([]);
    expect([...failures], 'errors of the database that reached a caller').to.deep.equal([]);
  });

  /** Creates a workspace in the east whose rows are older than the mark, numbers them, and returns a new device. */
  async function openWorkspace(workspace: string, { commentCount }: { commentCount: number }): Promise<Device> {
    await databases.east.admin.query(`SET LOCAL session_replication_role = replica;
      INSERT INTO workspaces VALUES ('${workspace}', 'east');
      INSERT INTO projects (workspace, id) VALUES ('${workspace}', 'p0');
      INSERT INTO issues (workspace, id, project) VALUES ('${workspace}', 'i0', 'p0');
      INSERT INTO comments (workspace, id, issue, body)
        SELECT '${workspace}', 'c' || n, 'i0', repeat('text ', 20) FROM generate_series(1, ${commentCount}) AS n;
      ANALYZE comments`);
    await recipes.backfill(workspace);
    return { workspace, copy: new Map(), cursor: '0' };
  }

  async function homeOf(workspace: string): Promise<Home> {
    const [row] = await databases.east.admin.query('SELECT home FROM workspaces WHERE name = ?', workspace);
    return row!['home'] as Home;
  }

  function receive(device: Device, page: Page<Change>): boolean {
    recipes.applyChanges(device.copy, page.rows);
    device.cursor = page.resume;
    return page.more;
  }

  /** Syncs a device until its cursor has passed every number, and compares it with both databases. */
  async function expectEqual(device: Device, rowCount?: number): Promise<void> {
    const { workspace } = device;
    const counter = recipes.client.key(workspace);
    const { id, seq: last } = await counter.reserve();
    await counter.settle(id, { seq: last, cancel: true });
    await eventually('the device has caught up', async () => {
      let page: Page<Change>;
      do page = await recipes.syncWorkspace(workspace, device.cursor, 0);
      while (receive(device, page));
      expect(BigInt(page.cursor)).to.equal(last);
    });
    const home = await homeOf(workspace);
    const rowsIn = async ({ admin }: Database) => {
      const select = (table: string) => `SELECT '${table}/' || id AS key, to_jsonb(${table}) - 'seq' AS fields
        FROM ${table} WHERE workspace = $1 AND NOT is_deleted`;
      return admin.query(recipes.TABLES.map(select).join(' UNION ALL '), workspace);
    };
    const rows = await rowsIn(databases[home]);
    const wrong = rows.filter(
      ({ key, fields }) => JSON.stringify(device.copy.get(String(key))) !== JSON.stringify(fields),
    );
    expect([wrong.slice(0, 5), device.copy.size], violation('a device differs from the tables')).to.deep.equal([
      [],
      rows.length,
    ]);
    expect(rows).to.have.length(rowCount ?? rows.length);
    expect(await rowsIn(databases[OTHER_HOME[home]])).to.deep.equal([]);
  }
});

/** Creates the tracker's tables as they are before seqsvr, and then runs the example's statements for each. */
async function adopt(database: Database): Promise<void> {
  const parents = { projects: '', issues: 'project', comments: 'issue' };
  await database.install();
  for (const [table, parent] of Object.entries(parents)) {
    const key = parent && `${parent} text, FOREIGN KEY (workspace, ${parent}) REFERENCES ${parent}s ON DELETE CASCADE,`;
    const own = COLUMNS[table as keyof typeof COLUMNS];
    await database.admin.query(
      `CREATE TABLE ${table} (workspace text, id text, ${own} text, ${key} PRIMARY KEY (workspace, id))`,
    );
    for (const statement of statementsOf('existing-schema/prepare.sql'))
      await database.admin.query(statement.replaceAll('issues', table));
  }
}
