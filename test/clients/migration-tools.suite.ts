import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { type MigrationTool, TOOLS } from '../../src/cli/mark/formats.ts';
import { Database, insert, markBlock, outcomeOf, raise } from '../harness/processes/mark-database.ts';
import { run } from '../harness/processes/run.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { QUICK_GO } from './languages/go.ts';
import { QUICK_JVM } from './languages/java.ts';
import { HERE, installNodePackages, installOnce, WORK } from './languages/language.ts';

const LIMIT_MS = 900_000;
const SEQCTL = join(projectRoot, 'bin/seqctl');
const PINS = join(HERE, 'migration-tools');
const [DRIZZLE, GOOSE] = [join(WORK, 'drizzle-kit'), join(WORK, 'goose')];
const GOOSE_PACKAGE = 'github.com/pressly/goose/v3/cmd/goose@v3.30.2';
const GOOSE_TAGS = 'no_clickhouse,no_libsql,no_mssql,no_sqlite3,no_vertica,no_ydb,no_azuresql';
const MAVEN_ENV = { MAVEN_OPTS: `${process.env['MAVEN_OPTS'] ?? ''} ${QUICK_JVM.join(' ')}` };

interface Tool {
  readonly name: string;
  /** Throws if the toolchain or the registry is absent. */
  readonly fetch?: () => Promise<unknown>;
  /** Applies the migrations in order. `folder` is empty. */
  readonly migrate: (migrations: readonly string[], database: Database, folder: string) => Promise<unknown>;
}

const RUNNERS: Readonly<Record<MigrationTool, Tool>> = {
  plain: {
    name: "the database's own client",
    async migrate(migrations, database) {
      for (const sql of migrations) await database.runScript(sql);
    },
  },
  prisma: {
    // The engine that runs Prisma's migrations is in no package registry.
    name: 'one query for each file, as Prisma sends it',
    async migrate(migrations, database) {
      for (const sql of migrations) await database.connect().query(sql);
    },
  },
  drizzle: {
    name: 'drizzle-kit',
    fetch: () => installNodePackages(DRIZZLE, join(PINS, 'package.json')),
    migrate(migrations, { address: { user, port, database }, isPostgres }, cwd) {
      const dialect = isPostgres ? 'postgresql' : 'mysql';
      const entries = migrations.map((_, idx) => ({ idx, when: idx + 1, tag: `${idx}`, breakpoints: true }));
      const config = {
        dialect,
        out: '.',
        dbCredentials: { url: `${dialect}://${user}@127.0.0.1:${port}/${database}` },
      };
      for (const [at, sql] of migrations.entries()) writeFileSync(join(cwd, `${at}.sql`), sql);
      mkdirSync(join(cwd, 'meta'));
      writeFileSync(join(cwd, 'meta/_journal.json'), JSON.stringify({ version: '7', dialect, entries }));
      writeFileSync(join(cwd, 'drizzle.config.json'), JSON.stringify(config));
      symlinkSync(join(DRIZZLE, 'node_modules'), join(cwd, 'node_modules'));
      return run([join(cwd, 'node_modules/.bin/drizzle-kit'), 'migrate'], { cwd });
    },
  },
  flyway: {
    name: 'Flyway',
    fetch: () => run(['mvn', '-B', '-q', '-f', join(PINS, 'pom.xml'), 'dependency:go-offline'], { env: MAVEN_ENV }),
    migrate(migrations, { address: { user, port, database }, isPostgres }, cwd) {
      for (const [at, sql] of migrations.entries()) writeFileSync(join(cwd, `V${at + 1}__mark.sql`), sql);
      cpSync(join(PINS, 'pom.xml'), join(cwd, 'pom.xml'));
      const url = `jdbc:${isPostgres ? 'postgresql' : 'mysql'}://127.0.0.1:${port}/${database}`;
      const settings = { url, user, locations: `filesystem:${cwd}`, baselineOnMigrate: true, baselineVersion: 0 };
      const flags = Object.entries(settings).map(([name, value]) => `-Dflyway.${name}=${value}`);
      const env = { ...MAVEN_ENV, REDGATE_DISABLE_TELEMETRY: 'true' };
      return run(['mvn', '-B', '-q', ...flags, 'flyway:migrate'], { cwd, env });
    },
  },
  goose: {
    name: 'goose',
    fetch: () =>
      installOnce(GOOSE, [import.meta.filename], async () => {
        await run(['go', 'install', '-tags', GOOSE_TAGS, GOOSE_PACKAGE], { env: { ...QUICK_GO, GOBIN: GOOSE } });
      }),
    migrate(migrations, { address: { user, port, database }, isPostgres }, cwd) {
      for (const [at, sql] of migrations.entries()) writeFileSync(join(cwd, `${at + 1}_mark.sql`), sql);
      const login = isPostgres
        ? ['postgres', `postgresql://${user}@127.0.0.1:${port}/${database}`]
        : ['mysql', `${user}@tcp(127.0.0.1:${port})/${database}?parseTime=true`];
      return run([join(GOOSE, 'goose'), ...login, 'up'], { cwd });
    },
  },
};

for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const)
  describe(`the migrations that seqctl prints for ${product} (long)`, function () {
    this.timeout(LIMIT_MS);
    let server: SqlServer;

    before(async function () {
      server = (await startSqlServer(product)) ?? skip(this, `${product} is not installed`);
    });
    after(() => server?.stop());

    for (const tool of TOOLS) {
      const { name, fetch, migrate } = RUNNERS[tool];
      it(`protect a table through ${name}`, async function () {
        await fetch?.().catch((error: unknown) => skip(this, messageOf(error)));
        await using database = await Database.create(server);
        await database.createTable();
        await migrate(await migrationsFor(tool), database, temporaryFolder());
        const { admin } = database;
        await insert(admin, 1);
        await raise(admin, 5);
        expect([await outcomeOf(insert(admin, 5)), await outcomeOf(insert(admin, 6))]).to.deep.equal(['40001', 'ok']);
      });
    }

    /** On MySQL, the manual's command prints the second migration from another database. */
    async function migrationsFor(tool: MigrationTool): Promise<string[]> {
      const flags = `--database ${product === 'PostgreSQL' ? 'postgresql' : 'mysql'} --for ${tool}`;
      const names = '--feed inboxes --table messages --counter inbox';
      const first = await run([SEQCTL, ...`mark migration ${flags} ${names}`.split(' ')]);
      if (product === 'PostgreSQL') return [first];
      await using development = await Database.create(server);
      await development.createTable();
      await development.install();
      const command = markBlock('--triggers').replace('seqctl', `'${SEQCTL}'`).replace('goose', tool);
      return [first, await development.shell(command.replace(/> \S+/, ''))];
    }
  });
