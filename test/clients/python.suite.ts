import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { portOf } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { startPostgresServer } from '../harness/processes/postgres.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { Database } from './applications/database.ts';
import { HERE, installOnce, LIBRARIES, WORK } from './languages/language.ts';
import { buildRecipeTests, python } from './languages/python.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const SOURCE = join(LIBRARIES, 'python');

describe('the Python library', function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);
  const stops: (() => unknown)[] = [];
  let port: string;

  before(async () => {
    const storeConfig = { geometry: { firstUid: 0, lastUid: 599, uidsPerSection: 100 } };
    const cluster = await TestCluster.start({ stores: 1, allocs: 1, extraPorts: ['redisListen'], storeConfig });
    stops.push(() => cluster.dispose());
    port = String(portOf(cluster.addressOf('alloc-1', 'redisListen')));
  });

  after(async () => {
    for (const stop of stops.toReversed()) await stop();
  });

  it('runs the recipes of its README for Flask, FastAPI and Django, and a preloaded gevent worker', async function () {
    const program = findProgram('postgres') ?? skip(this, 'PostgreSQL is not installed');
    const language = python();
    const why = await language.fetch().then(() => undefined, messageOf);
    if (why !== undefined) skip(this, `the libraries of Python could not be fetched: ${why}`);
    const [command] = await Promise.all([buildRecipeTests(), language.build?.()]);
    const folder = temporaryFolder();
    const postgres = await startPostgresServer(program, folder);
    stops.push(() => postgres.stop());
    const database = await Database.create(postgres, 'readme');
    stops.push(() => database.close());
    const env = {
      ...database.env,
      SEQSVR_PORT: port,
      SEQSVR_URL: `redis://127.0.0.1:${port}`,
      MISSED_MESSAGE: violation('a reader missed a record'),
    };
    await run(command, { env });
  });

  for (const [index, versions] of ['oldest', 'newest'].entries()) {
    it(`passes its unit tests and live operations on the ${versions} redis-py and Django`, async () => {
      const interpreter = await installVersions(versions);
      await run([interpreter, '-B', '-m', 'pytest', '--quiet'], { cwd: SOURCE });
      await runReadmeFixture(interpreter);
      const firstUid = String(2 * index);
      await run([interpreter, '-B', join(HERE, 'python/operations.py'), port, firstUid], {
        env: { PYTHONPATH: SOURCE },
      });
    });
  }
});

/** Runs a test with the README's fixture, which starts `seqsvr serve`. */
async function runReadmeFixture(interpreter: string): Promise<void> {
  const [fixture] = /^import json\n[^`]+/m.exec(readFileSync(join(projectRoot, 'clients/python/README.md'), 'utf8'))!;
  const cwd = temporaryFolder();
  writeFileSync(join(cwd, 'test_it.py'), `${fixture}\ndef test_next(seq_client): assert seq_client.next("a") == 1\n`);
  const env = { PYTHONPATH: SOURCE, PATH: `${join(projectRoot, 'bin')}:${process.env['PATH']}` };
  await run([interpreter, '-B', '-m', 'pytest'], { cwd, env });
}

/** Returns the interpreter of a virtual environment with the pinned packages. */
async function installVersions(versions: string): Promise<string> {
  const [folder, pins] = [join(WORK, `python-${versions}`), join(HERE, 'python', `${versions}.txt`)];
  const interpreter = join(folder, 'env/bin/python');
  await installOnce(folder, [pins], async () => {
    await run(['python3', '-m', 'venv', join(folder, 'env')]);
    await run([interpreter, '-m', 'pip', 'install', '--quiet', '--no-compile', '-r', pins]);
  });
  return interpreter;
}
