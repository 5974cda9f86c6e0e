import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { Database } from '../harness/processes/mark-database.ts';
import { type Command, run } from '../harness/processes/run.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { HERE } from './languages/language.ts';
import { buildMigrations, python } from './languages/python.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const PROJECTS = [
  { tool: 'Django', product: 'MySQL', drivers: ['mysqlclient', 'PyMySQL'] },
  { tool: 'Django', product: 'MariaDB', drivers: ['mysqlclient'] },
  { tool: 'Alembic', product: 'PostgreSQL', drivers: ['psycopg', 'asyncpg'] },
] as const;

describe("the recipes of the mark's page (long)", function () {
  this.timeout(LIMIT_MS);
  let cluster: TestCluster;
  let project: string;
  let command: Command;

  before(async function () {
    const language = python();
    command = await language
      .fetch()
      .then(buildMigrations)
      .catch((error: unknown) => skip(this, messageOf(error)));
    await language.build?.();
    project = temporaryFolder({ isInProject: true });
    cpSync(join(HERE, 'python/migrations'), project, { recursive: true });
    cpSync(join(projectRoot, 'docs/mark.md'), join(project, 'mark.md'));
    cluster = await TestCluster.start({ stores: 1, allocs: 1, extraPorts: ['redisListen'] });
  });

  after(async () => {
    await cluster?.dispose();
  });

  const envOf = ({ address }: Database) => ({
    DATABASE_PORT: String(address.port),
    DATABASE_USER: address.user,
    DATABASE_NAME: address.database,
    SEQSVR_URL: `redis://${cluster.addressOf('alloc-1', 'redisListen')}`,
  });

  for (const { tool, product, drivers } of PROJECTS)
    describe(`with ${tool} on ${product}`, () => {
      let server: SqlServer;

      before(async function () {
        server = (await startSqlServer(product)) ?? skip(this, `${product} is not installed`);
      });
      after(() => server?.stop());

      if (product !== 'PostgreSQL')
        it("hide the mark's tables from Alembic's autogenerate", async () => {
          await using database = await Database.create(server);
          await database.createTable();
          await database.install().then(() => database.protect());
          const printed = await run([...command, 'autogenerate.py'], { cwd: project, env: envOf(database) });
          expect(printed.trim().split('\n')).to.deep.equal([
            'messages seqsvr_mark_purges_inboxes seqsvr_mark_tables seqsvr_mark_writers_inboxes seqsvr_marks_inboxes',
            'messages',
          ]);
        });

      it('protect and unprotect a table through each kind of connection, in several threads at once', async () => {
        await using database = await Database.create(server);
        const env = { ...envOf(database), PRODUCT: product };
        const printed = await run([...command, 'connections.py'], { cwd: project, env });
        expect(printed).to.equal(`passed with ${product === 'PostgreSQL' ? 4 : 5} connections\n`);
      });

      for (const driver of drivers)
        it(`install the mark, fill a column for a device, and run tests, through ${driver}`, async () => {
          await using database = await Database.create(server);
          const env = {
            DRIVER: driver,
            ...envOf(database),
            ...(tool === 'Django' && { DJANGO_SETTINGS_MODULE: 'settings' }),
          };
          const runPython = (...args: string[]) => run([...command, ...args], { cwd: project, env });
          const lines = (await runPython(`with_${tool.toLowerCase()}.py`)).split('\n');
          expect(lines, violation('the device missed the backfill')).to.include('languages: en en en');
          expect(lines).to.include('retryable: True False');
          expect(lines).to.include(tool === 'Django' ? 'senders: None None None' : 'rows in and after a test: 1 0');
          if (tool === 'Django') expect(await runPython('-m', 'django', 'test')).to.include('Found 1 test');
        });
    });
});
