import { join } from 'node:path';
import { expect } from 'chai';
import { Database, MARK_FOLDER, insert, outcomeOf, raise, tryRaise } from '../harness/processes/mark-database.ts';
import type { Product, SqlPool } from '../harness/processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import {
  describeEachRelease,
  isAtLeast,
  PREVIOUS_RELEASE,
  type Release,
  releasedOrSkip,
} from '../harness/releases/released.ts';
import { skip } from '../harness/skip.ts';

const CASE_LIMIT_MS = 120_000;

for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const) {
  describeEachRelease(
    `a ${product} database with the released trigger`,
    function (release) {
      this.timeout(CASE_LIMIT_MS);
      defineSuite(product, release);
    },
    (release) => isAtLeast(release, '0.7.0'),
  );
}

function defineSuite(product: Product, release: Release): void {
  const isPostgres = product === 'PostgreSQL';
  let releasedFolder: string;
  let server: SqlServer;
  let database: Database;

  before(async function () {
    const { root } = await releasedOrSkip(this, release);
    releasedFolder = join(root, isAtLeast(release, '0.13.0') ? 'mark' : 'examples/fence');
    server = (await startSqlServer(product)) ?? skip(this, `${product} is not installed`);
  });
  beforeEach(async () => {
    database = await Database.create(server);
    await database.createTable();
    await protectWith(releasedFolder);
  });
  afterEach(() => database[Symbol.asyncDispose]());
  after(() => server?.stop());

  it('keeps marks and grants, and fences with both raises', async () => {
    const { admin } = database;
    const privilege = isPostgres ? 'USAGE ON SCHEMA seqsvr_mark' : 'EXECUTE ON PROCEDURE seqsvr_mark_raise_inboxes';
    await admin.query(`CREATE USER app; GRANT ${privilege} TO app`);
    const app = database.connect({ user: 'app' });
    await insert(admin, 1);
    await raise(app, 100);

    await protectWith(MARK_FOLDER);
    if (!isPostgres) await admin.query('GRANT EXECUTE ON PROCEDURE seqsvr_mark_try_raise_inboxes TO app');
    await expectFences(app, { from: 100, to: 200 });
    if (release === PREVIOUS_RELEASE) {
      await protectWith(releasedFolder);
      await expectFences(app, { from: 200, to: 300 });
      await protectWith(MARK_FOLDER);
      await expectFences(app, { from: 300, to: 400 });
    }
    expect(await outcomeOf(admin.query("UPDATE messages SET body = 'late' WHERE seq = 1"))).to.equal('40001');
  });

  it('is unprotected by the current file', async () => {
    await database.install();
    await raise(database.admin, 100);
    await database.unprotect('messages');
    expect(await outcomeOf(insert(database.admin, 1))).to.equal('ok');
  });

  it('can change the type of a feed that the released file has unprotected', async () => {
    const raiseBytes = () => tryRaise(database.admin, '[[{"hex":"ff"},"7"]]');
    await protectWith(MARK_FOLDER);
    await database.install(undefined, releasedFolder);
    await database.unprotect('messages');
    await database.admin.query('DROP TABLE messages');
    await database.createTable('messages', isPostgres ? 'bytea' : 'varbinary(64)');
    if (isPostgres && release.version === '0.7.0') {
      await database.protect();
      expect(await tryRaise(database.admin, '[["ada","7"]]').catch(String)).to.include('has changed its type');
    }
    await protectWith(MARK_FOLDER);
    expect(await raiseBytes()).to.equal('7');
  });

  async function protectWith(folder: string): Promise<void> {
    await database.install(undefined, folder);
    await database.protect();
  }

  /** Checks that the mark is at `from`, and then moves it with each raise. */
  async function expectFences(app: SqlPool, { from, to }: { from: number; to: number }): Promise<void> {
    const { admin } = database;
    const batch = `[["ada","${to}"]]`;
    expect(await outcomeOf(insert(admin, from))).to.equal('40001');
    await admin.transaction(async (db) => {
      await insert(db, from + 1);
      expect(await tryRaise(app, batch)).to.equal(`${from}`);
    });
    await raise(app, to - 1);
    expect(await outcomeOf(insert(admin, to - 1))).to.equal('40001');
    expect(await tryRaise(app, batch)).to.equal(`${to}`);
    expect(await outcomeOf(insert(admin, to))).to.equal('40001');
  }
}
