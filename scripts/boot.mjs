// `npm start`, `npm test` and every `npm run` that needs the build, on a fresh clone: installs and compiles when needed, then goes on.
// Plain Node without a dependency, for it runs before there are any.
import { spawn } from 'node:child_process';
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, dist, exitCodeOf, main, root, stop } from './build.mjs';

const NODE_MIN = [20, 19];

const [task, ...args] = process.argv.slice(2);
const TASKS = {
  start: startDev,
  test: runTests,
  'test:matrix': runMatrix,
  'docs:api': apiDocs,
  build: () => undefined,
  conformance: runConformance,
  bench,
  'bench:raft': benchRaft,
  'bench:micro': benchMicro,
  scale,
  fuzz,
  mutants,
  model,
  'check-histories': checkHistories,
  jepsen,
  compat,
  sim,
  'test:security': testSecurity,
};
if (!Object.hasOwn(TASKS, task ?? '')) stop(`usage: node scripts/boot.mjs ${Object.keys(TASKS).join('|')} [arguments]`, 2);
checkNode();
process.chdir(root);
await build();
await TASKS[task]();

function checkNode() {
  const [major, minor] = process.versions.node.split('.').map(Number);
  if (major > NODE_MIN[0] || (major === NODE_MIN[0] && minor >= NODE_MIN[1])) return;
  stop(
    `seqsvr needs Node ${NODE_MIN.join('.')} or newer, and this is ${process.versions.node} (${process.execPath}). Get one from https://nodejs.org`,
    1,
  );
}

/** In this very process: then npm's child is the supervisor itself, and a signal to it is one to the cluster. */
async function startDev() {
  process.argv = [process.argv[0], main, 'dev', ...args];
  await import(pathToFileURL(main).href);
}

/** Our cluster beside Redis, etcd and PostgreSQL; see docs/performance.md. In this very process, as startDev: a Ctrl-C and a SIGTERM are for the one that has to clean up. */
async function bench() {
  const runner = join(dist, 'test', 'bench', 'rivals', 'main.js');
  process.argv = [process.argv[0], runner, ...args];
  await import(pathToFileURL(runner).href);
}

/** As bench. */
async function benchRaft() {
  const bench = join(dist, 'test', 'bench', 'raft.js');
  process.argv = [process.argv[0], bench, ...args];
  await import(pathToFileURL(bench).href);
}

/** Inner parts alone, each beside a baseline; see test/bench/micro. */
async function benchMicro() {
  const bench = join(dist, 'test', 'bench', 'micro', 'main.js');
  process.argv = [process.argv[0], bench, ...args];
  await import(pathToFileURL(bench).href);
}

/** The article's size, on paper and in memory; see test/scale. */
async function scale() {
  await import(pathToFileURL(join(dist, 'test', 'scale', 'main.js')).href);
}

/** Real processes and everything that can befall them; see test/jepsen. In this very process: a Ctrl-C is for the one that has to clean up. */
async function jepsen() {
  const runner = join(dist, 'test', 'jepsen', 'main.js');
  process.argv = [process.argv[0], runner, ...args];
  await import(pathToFileURL(runner).href);
}

/** This program beside the released one; see test/compat. In this very process, as jepsen. */
async function compat() {
  const runner = join(dist, 'test', 'compat', 'main.js');
  process.argv = [process.argv[0], runner, ...args];
  await import(pathToFileURL(runner).href);
}

/** Hostile clients, each on a server of its own; see test/security. In this very process, as jepsen. */
async function testSecurity() {
  const runner = join(dist, 'test', 'security', 'main.js');
  process.argv = [process.argv[0], runner, ...args];
  await import(pathToFileURL(runner).href);
}

/** Seeded bugs, and the tests that must notice them; see test/mutants. */
async function mutants() {
  const runner = join(dist, 'test', 'mutants', 'main.js');
  process.argv = [process.argv[0], runner, ...args];
  await import(pathToFileURL(runner).href);
}

/** The whole cluster in virtual time; see test/sim. */
async function sim() {
  const main = join('dist', 'test', 'sim', 'main.js');
  process.exitCode = await exitCodeOf(
    spawn(process.execPath, ['--enable-source-maps', '--max-semi-space-size=64', main, ...args], { stdio: 'inherit' }),
  );
}

/** The protocol of leases, epochs and hand-offs in every order within bounds; see docs/model.md. */
async function model() {
  const runner = join('dist', 'test', 'model-checker', 'main.js');
  const child = spawn(process.execPath, ['--enable-source-maps', '--max-old-space-size=8192', runner, ...args], { stdio: 'inherit' });
  process.exitCode = await exitCodeOf(child);
}

/** Bytes from outside that nobody should send, at every door; see test/fuzz. */
async function fuzz() {
  process.exitCode = await exitCodeOf(
    spawn(process.execPath, ['--enable-source-maps', join('dist', 'test', 'fuzz', 'main.js'), ...args], { stdio: 'inherit' }),
  );
}

/** Data files over the Raft core; see test/conformance. */
async function runConformance() {
  const runner = join('dist', 'test', 'conformance', 'main.js');
  process.exitCode = await exitCodeOf(spawn(process.execPath, ['--enable-source-maps', runner, ...args], { stdio: 'inherit' }));
}

/** Recorded histories with known verdicts; see test/linearizability. */
async function checkHistories() {
  const checker = join('dist', 'test', 'linearizability', 'main.js');
  process.exitCode = await exitCodeOf(spawn(process.execPath, ['--enable-source-maps', checker, ...args], { stdio: 'inherit' }));
}

async function runTests() {
  const summary = join(dist, '.test-summary');
  rmSync(summary, { force: true });
  const files = args.some((arg) => arg.endsWith('.test.js')) ? [] : ['dist/test/**/*.test.js'];
  const mocha = join('node_modules', 'mocha', 'bin', 'mocha.js');
  const child = spawn(process.execPath, ['--enable-source-maps', mocha, ...files, '--reporter', './test/reporter.mjs', ...args], {
    stdio: 'inherit',
    env: { ...process.env, SEQSVR_TEST_SUMMARY: summary },
  });
  // Ctrl-C reaches both; a SIGTERM only this process.
  process.on('SIGTERM', () => child.kill('SIGTERM')).on('SIGINT', () => undefined);
  const code = await exitCodeOf(child);
  // A test file that cannot even be loaded ends mocha without a word to its reporter.
  if (!existsSync(summary)) console.log('0 passed, 1 failed');
  process.exitCode = existsSync(summary) ? code : code || 1;
}

/** The unit tests under each Node that counts; see scripts/matrix.mjs. */
async function runMatrix() {
  const { testMatrix } = await import('./matrix.mjs');
  process.exitCode = await testMatrix(args);
}

/** The client's interface as pages; see scripts/api-docs.mjs. */
async function apiDocs() {
  const { makeApiDocs } = await import('./api-docs.mjs');
  process.exitCode = makeApiDocs();
}
