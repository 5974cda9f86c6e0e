import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { EXCERPT } from '../harness/blocks.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { portOf } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import { run } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { projectRoot } from '../harness/project-root.ts';
import { QUICK_GO } from './languages/go.ts';
import { FETCH_LIMIT_MS, HERE, LIBRARIES } from './languages/language.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const LIBRARY = join(LIBRARIES, 'go');
const APPLICATION = join(HERE, 'go/application');
const GO_REDIS = 'github.com/redis/go-redis/v9';
/** The race detector needs cgo. */
const WITH_RACE = { ...QUICK_GO, CGO_ENABLED: '1' };
const GO_TEST = ['go', 'test', '-race', '-vet=off'] as const;

describe('the Go library', function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);

  it('has a README with the tested versions, and with links to the code that the GORM and pgx applications run', () => {
    const page = readFileSync(join(projectRoot, 'clients/go/README.md'), 'utf8');
    for (const file of ['gorm.go', 'pgx.go']) expect(page).to.include(`](../../examples/go-postgresql/${file})`);
    // test/unit/docs.test.ts compares each excerpt with its file.
    expect(page.replaceAll(EXCERPT, '')).not.to.match(/^func /m);
    const goMod = readFileSync(join(LIBRARY, 'go.mod'), 'utf8');
    const go = /^go (\d+\.\d+)/m.exec(goMod)![1];
    const goRedis = new RegExp(`${GO_REDIS} v(\\S+)`).exec(goMod)![1];
    expect(page).to.include(`Go ${go} with go-redis ${goRedis}`);
  });

  it('has recipes that handle SQL errors, late commits and edits, and find wrong writes (long)', async function () {
    const program = findProgram('postgres') ?? skip(this, 'PostgreSQL is not installed');
    await run(['go', 'mod', 'download'], { cwd: APPLICATION, limitMs: FETCH_LIMIT_MS }).catch((error: unknown) =>
      skip(this, `the libraries of Go could not be fetched: ${messageOf(error)}`),
    );
    const cluster = await startCluster('6s');
    // PostgreSQL may run under another account, which cannot enter the cluster's folder.
    const folder = temporaryFolder();
    let postgres: PostgresServer | undefined;
    try {
      postgres = await startPostgresServer(program, folder);
      const env = {
        ...WITH_RACE,
        PGHOST: '127.0.0.1',
        PGPORT: String(postgres.port),
        PGUSER: postgres.user,
        PGDATABASE: 'postgres',
        SEQSVR_URL: `redis://127.0.0.1:${portOf(cluster.addressOf('gateway-1', 'redisListen'))}`,
      };
      await run([...GO_TEST, '-count=1', '.'], { cwd: APPLICATION, env }).catch((error: unknown) =>
        expect.fail(messageOf(error).replace('the device missed', violation)),
      );
    } finally {
      await Promise.all([cluster.dispose(), postgres?.stop()]);
      rmSync(folder, { recursive: true, force: true });
    }
  });

  describe('with the race detector (long)', () => {
    let copy: string;
    let cluster: TestCluster | undefined;

    before(async function () {
      copy = temporaryFolder({ isInProject: true });
      cpSync(LIBRARY, copy, { recursive: true });
      cpSync(join(HERE, 'go/live_test.go'), join(copy, 'live/live_test.go'));
      await run(['go', 'mod', 'download'], { cwd: copy, limitMs: FETCH_LIMIT_MS }).catch((error: unknown) =>
        skip(this, `the libraries of Go could not be fetched: ${messageOf(error)}`),
      );
    });

    after(async () => {
      await cluster?.dispose();
    });

    it('passes its unit tests', () => run([...GO_TEST, '.'], { cwd: copy, env: WITH_RACE }));

    it("runs the README's fixture", async () => {
      const [fixture] = /^node := exec[^`]+/m.exec(readFileSync(join(projectRoot, 'clients/go/README.md'), 'utf8'))!;
      writeFileSync(
        join(copy, 'readme_test.go'),
        `package seqsvr_test
        import ("encoding/json"; "errors"; "os/exec"; "testing"; "${GO_REDIS}"; "seqsvr")
        func TestReadme(t *testing.T) { ${fixture} is(t, errorOf(client.Next(t.Context(), inbox)), nil) }`,
      );
      const PATH = `${join(projectRoot, 'bin')}:${process.env['PATH']}`;
      await run([...GO_TEST, '-run', 'Readme', '.'], { cwd: copy, env: { ...WITH_RACE, PATH } });
    });

    it('passes its tests against a cluster', async () => {
      cluster = await startCluster('2s');
      const nodes = {
        SEQSVR_URL: `redis://${cluster.addressOf('gateway-1', 'redisListen')}`,
        OWNER_PID: String(cluster.pidOf('alloc-1')),
      };
      await run([...GO_TEST, './live'], { cwd: copy, env: { ...WITH_RACE, ...nodes } });
    });
  });
});

function startCluster(writeTimeout: string): Promise<TestCluster> {
  const storeConfig = { geometry: { firstUid: 0, lastUid: 599, uidsPerSection: 100 }, writeTimeout };
  return TestCluster.start({ stores: 1, allocs: 1, gateways: 1, extraPorts: ['redisListen'], storeConfig });
}
