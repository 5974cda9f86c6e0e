// `npm start`, `npm test` and every `npm run` that needs the build, on a fresh clone: installs and compiles when
// needed, then goes on. Plain Node without a dependency, for it runs before there are any.
import { spawn } from 'node:child_process';
import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, bundledMain, dist, exitCodeOf, isProgramBuilt, root, stop } from './build.mjs';

/**
 * What `npm test` runs, below `test`: the unit tests but the slowest, and one live cluster. `npm run test:full` runs
 * the rest.
 */
const QUICK_TESTS = /^((\w+\/)?unit\/(?!.*(-sweep|\/heap|\/dev)\.test)|harness\/|jepsen\/e2e\.)/;

const [task, ...args] = process.argv.slice(2);
const TASKS = {
  build: () => undefined,
  start: () => runHere(bundledMain, ['dev', ...args]),
  test: () => runTests('quick'),
  'test:full': () => runTests('long'),
  'test:matrix': runMatrix,
  'test:security': () => runHere(built('security/main')),
  'test:clients': () => runHere(built('clients/main')),
  'test:procedures': () =>
    runHere(join(root, 'node_modules', 'mocha', 'bin', 'mocha.js'), [built('deploy/procedures.long'), ...args]),
  'test:kubernetes': () => runHere(built('kubernetes/main')),
  'docs:api': apiDocs,
  bench: () => runHere(built('bench/main')),
  readers: () => runHere(built('jepsen/readers/main')),
  scale: () => runHere(built('scale/main')),
  'scale:sets': () => runHere(built('scale/two-sets')),
  jepsen: () => runHere(built('jepsen/main')),
  failover: () => runHere(built('clients/failover')),
  compat: () => runHere(built('compat/main')),
  mutants: () => runHere(built('mutants/main')),
  sim: () => runChild(built('sim/main'), ['--max-semi-space-size=64']),
  model: () => runChild(built('model-checker/main'), ['--max-old-space-size=8192']),
  fuzz: () => runChild(built('fuzz/main')),
  conformance: () => runChild(built('conformance/main')),
  'check-histories': () => runChild(built('linearizability/main')),
};
if (!Object.hasOwn(TASKS, task ?? ''))
  stop(`usage: node scripts/boot.mjs ${Object.keys(TASKS).join('|')} [arguments]`, 2);
checkNode();
process.chdir(root);
if (task !== 'start' || !isProgramBuilt()) await build();
await TASKS[task]();

function checkNode() {
  const [major, minor] = process.versions.node.split('.').map(Number);
  // As `engines` in package.json: these versions can `require` an ES module.
  if (major > 22 || (major === 22 && minor >= 12) || (major === 20 && minor >= 19)) return;
  stop(
    `seqsvr needs Node 20.19, or 22.12 or newer, and this is ${process.versions.node} (${process.execPath}). ` +
      'Get one from https://nodejs.org',
    1,
  );
}

/** The built form of a program below `test`. */
function built(name) {
  return join(dist, 'test', `${name}.js`);
}

/** Runs a program in this process, so that Ctrl-C and npm's signals reach the process that has to clean up. */
async function runHere(program, programArgs = args) {
  process.argv = [process.argv[0], program, ...programArgs];
  await import(pathToFileURL(program).href);
}

/** Runs a program that needs flags for Node in a child process. */
async function runChild(program, nodeFlags = []) {
  process.exitCode = await exitCodeOf(
    spawn(process.execPath, ['--enable-source-maps', ...nodeFlags, program, ...args], { stdio: 'inherit' }),
  );
}

/** Every test file is in exactly one of the two suites. */
function filesOf(suite) {
  return readdirSync(join(dist, 'test'), { recursive: true })
    .map((name) => name.replaceAll('\\', '/'))
    .filter((name) => name.endsWith('.test.js') && QUICK_TESTS.test(name) === (suite === 'quick'))
    .sort((one, other) => one.localeCompare(other))
    .map((name) => `dist/test/${name}`);
}

async function runTests(suite) {
  const summary = join(dist, '.test-summary');
  rmSync(summary, { force: true });
  const files = args.some((arg) => arg.endsWith('.test.js') && !arg.startsWith('-')) ? [] : filesOf(suite);
  const mocha = join('node_modules', 'mocha', 'bin', 'mocha.js');
  const child = spawn(
    process.execPath,
    ['--enable-source-maps', mocha, ...files, '--reporter', './test/harness/reporter.mjs', ...args],
    {
      stdio: 'inherit',
      env: { ...process.env, SEQSVR_TEST_SUMMARY: summary },
    },
  );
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
