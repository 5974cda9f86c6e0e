// `npm start`, `npm test` and every `npm run` that needs the build, on a fresh clone: installs and compiles when
// needed, then goes on. Plain Node without a dependency, for it runs before there are any.
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, bundledMain, dist, exitCodeOf, isProgramBuilt, root, stop } from './build.mjs';

const [task, ...args] = process.argv.slice(2);
const TASKS = {
  build: () => undefined,
  start: () => runHere(bundledMain, ['dev', ...args]),
  test: () => runStages('test'),
  'test:full': () => runStages('full'),
  gate: () => runStages('gate'),
  release: () => runLongStages('release'),
  soak: () => runLongStages('soak'),
  'check:image': checkImage,
  'test:security': () => runHere(built('security/main')),
  'test:clients': () => runHere(built('clients/main')),
  'test:procedures': () => runMocha('deploy/procedures.long'),
  'test:docker': () => runMocha('machines/docker.test'),
  'test:kubernetes': () => runHere(built('kubernetes/main')),
  'docs:api': apiDocs,
  site,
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

/** npm only warns about `engines` in package.json. */
function checkNode() {
  const [major, minor] = process.versions.node.split('.').map(Number);
  if (major > 26 || (major === 26 && minor >= 1)) return;
  stop(
    `seqsvr needs Node 26.1 or newer, and this is ${process.versions.node} (${process.execPath}). ` +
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
  const child = spawn(process.execPath, ['--enable-source-maps', ...nodeFlags, program, ...args], { stdio: 'inherit' });
  // Ctrl-C reaches both processes, but a SIGTERM only this one.
  process.on('SIGTERM', () => child.kill('SIGTERM'));
  process.exitCode = await exitCodeOf(child);
}

/** Runs one file of tests, and ends with the line that tells a stage how many were skipped. */
function runMocha(name) {
  const mocha = join(root, 'node_modules', 'mocha', 'bin', 'mocha.js');
  return runHere(mocha, ['--reporter', join(root, 'test', 'harness', 'reporter.mjs'), built(name), ...args]);
}

/** Takes `--base IMAGE`, and passes all other arguments to mocha. */
function checkImage() {
  if (args[0] === '--base')
    process.env.NODE_IMAGE = args.splice(0, 2)[1] ?? stop('usage: npm run check:image [-- --base IMAGE]', 2);
  return runMocha('machines/image.test');
}

/** Runs one of the plans in test/stages/table.ts. */
function runStages(plan) {
  return runHere(built('stages/main'), [plan, ...args]);
}

/** The gate installs only its own tools, so a release or a soak installs the rest before it runs a stage. */
async function runLongStages(plan) {
  if (process.platform === 'linux' && !args.some((arg) => ['--status', '--list', '--help'].includes(arg))) {
    const code = await exitCodeOf(spawn('bash', ['.ci/install'], { stdio: 'inherit' }));
    if (code !== 0) console.error('.ci/install failed, so the tests that lack a tool are skipped');
  }
  await runStages(plan);
}

/** Generates the libraries' API references; see scripts/api-docs.mjs. */
async function apiDocs() {
  const { makeApiDocs } = await import('./api-docs.mjs');
  makeApiDocs();
}

/** Builds the manual as a static site; see scripts/site/build.mjs. */
async function site() {
  const { buildSite } = await import('./site/build.mjs');
  buildSite();
}
