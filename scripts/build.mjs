// Installs dependencies and compiles. Uses only Node built-ins, because it runs before anything is installed.
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve as resolvePath } from 'node:path';
import { fileURLToPath } from 'node:url';
import { npmCommand } from './npm.mjs';

export const root = fileURLToPath(new URL('..', import.meta.url));
export const dist = join(root, 'dist');
/** The built program. */
export const main = join(dist, 'src', 'cli', 'main.js');
/** The same program as a bundle, which starts faster. */
export const bundledMain = join(dist, 'bundle', 'main.js');
const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
const lock = join(dist, '.boot-lock');
/** Records which lockfile was installed. */
const stamp = join(root, 'node_modules', '.seqsvr-lock');
/** Records which sources were compiled. */
const builtStamp = join(dist, '.built-from');
const testsStamp = join(dist, '.tests-built-from');
/** The folders and files from which the program is built, and the further ones that the compiler reads. */
const PROGRAM = [
  'src',
  'docs/runbooks.md',
  'scripts/bundle.mjs',
  'scripts/assets.mjs',
  'tsconfig.json',
  'package-lock.json',
];
const TESTS = ['test', 'examples'];

const PROGRESS_EVERY_MS = 1_000;
const PROGRESS_LINE_EVERY_MS = 5_000;

/** The lock's owner touches it periodically. A lock that stays untouched for too long counts as abandoned. */
const LOCK_TOUCH_EVERY_MS = 2_000;
const LOCK_STALE_AFTER_MS = 15_000;
const LOCK_CHECK_EVERY_MS = 200;
/** How long to wait for another process to finish installing and compiling. */
const LOCK_WAIT_LIMIT_MS = 600_000;

/** Brings the build up to date with the lockfile and the sources. Exits the process on failure. */
export async function build() {
  // A job of a stage must test the build with which its run began, even if a file was edited since.
  if (process.env['SEQSVR_TEST_KEEP_BUILD'] === resolvePath(root)) return;
  await withLock(async () => {
    await install();
    // Tests may be running from this build, and compiling again would replace its bundle under them.
    if (!isProgramBuilt() || !holds(testsStamp, hashOf(TESTS))) await compile();
  });
}

/**
 * Implements npm's `prepare` hook: compiles if nothing is built yet, so that a git dependency has a program to pack. It
 * does nothing during the `npm ci` of build(), which holds the lock and compiles next. It also does nothing without the
 * compiler (`--omit=dev`) or the sources (an image may install before it copies them).
 */
export async function prepare() {
  if (existsSync(lock) || !existsSync(compiler) || !existsSync(join(root, 'src', 'cli', 'main.ts'))) return;
  if (process.env['npm_command'] === 'ci') writeFileSync(stamp, lockfileHash());
  if (!existsSync(main)) await withLock(compile);
}

async function compile() {
  rmSync(builtStamp, { force: true });
  // Read BEFORE compiling, so that a file saved meanwhile is compiled next time.
  const [sources, tests] = [hashOf(PROGRAM), hashOf(TESTS)];
  removeStaleOutputs();
  // The stages' compiled code would otherwise grow with every build.
  rmSync(join(dist, '.compile-cache'), { recursive: true, force: true });
  const compiling = () => run(process.execPath, [compiler, '-p', '.'], 'the sources do not compile');
  await (existsSync(main) ? compiling() : withProgress('compiling (once)', compiling));
  await import('./assets.mjs');
  const { bundleProgram } = await import('./bundle.mjs');
  await bundleProgram(dist);
  chmodSync(main, 0o755);
  writeFileSync(testsStamp, tests);
  writeFileSync(builtStamp, sources);
}

/**
 * Whether the program was built from the present sources. This takes milliseconds, whereas the compiler takes a second.
 */
export function isProgramBuilt() {
  return existsSync(bundledMain) && holds(stamp, lockfileHash()) && holds(builtStamp, hashOf(PROGRAM));
}

/** Hashes the names, sizes and times of files, and of everything in folders. An image's context lacks some paths. */
function hashOf(paths) {
  const names = paths.flatMap((path) => {
    if (!statSync(join(root, path), { throwIfNoEntry: false })?.isDirectory()) return [path];
    return readdirSync(join(root, path), { recursive: true }).map((name) => join(path, name));
  });
  const hash = createHash('sha256');
  for (const name of names) {
    const stat = statSync(join(root, name), { throwIfNoEntry: false });
    hash.update(`${name} ${stat?.size} ${stat?.mtimeMs}\n`);
  }
  return hash.digest('hex');
}

function holds(file, text) {
  return existsSync(file) && readFileSync(file, 'utf8') === text;
}

/** Shows the elapsed time of a long step: in place on a terminal, otherwise as an occasional line. */
async function withProgress(title, work) {
  const { isTTY } = process.stderr;
  const startedMs = performance.now();
  const elapsed = () => `${Math.round((performance.now() - startedMs) / 1000)} s`;
  const show = (text) => process.stderr.write(isTTY ? `\r${title}...${text}` : `${title}...${text}\n`);
  show('');
  const ticking = setInterval(() => show(` ${elapsed()}`), isTTY ? PROGRESS_EVERY_MS : PROGRESS_LINE_EVERY_MS);
  await work();
  clearInterval(ticking);
  show(` done in ${elapsed()}${isTTY ? '\n' : ''}`);
}

/** Installs from the lockfile unless that was already done, so a second start needs no network. */
async function install() {
  if (holds(stamp, lockfileHash())) return;
  // --include=dev: NODE_ENV=production or omit=dev would leave the compiler out.
  const flags = ['ci', '--include=dev', '--no-audit', '--no-fund', '--no-progress', '--loglevel=error'];
  const npm = npmCommand(flags);
  // Hide npm's stdout, which shows only the package count and the `prepare` command.
  const options = { ...npm.options, stdio: ['inherit', 'ignore', 'inherit'] };
  await withProgress('installing dependencies (once)', () => run(npm.command, npm.args, 'npm ci failed', options));
  writeFileSync(stamp, lockfileHash());
}

function lockfileHash() {
  return createHash('sha256')
    .update(readFileSync(join(root, 'package-lock.json')))
    .digest('hex');
}

/** Removes the output of deleted sources. Otherwise old tests would still run and old modules would still resolve. */
function removeStaleOutputs() {
  for (const folder of ['src', 'test', 'examples']) {
    if (!existsSync(join(dist, folder))) continue;
    for (const name of readdirSync(join(dist, folder), { recursive: true })) {
      const source = /^(.+)\.(?:js|d\.ts)(?:\.map)?$/.exec(name)?.[1];
      if (source !== undefined && !existsSync(join(root, folder, `${source}.ts`))) rmSync(join(dist, folder, name));
    }
  }
}

/** Serializes concurrent builds. Waits for the lock, or takes it over if it is abandoned. */
async function withLock(work) {
  mkdirSync(dist, { recursive: true });
  const giveUpAt = Date.now() + LOCK_WAIT_LIMIT_MS;
  for (let isTold = false; !tryLock(); isTold = true) {
    if (!isTold) console.error('another start is installing or compiling here; waiting for it...');
    if (Date.now() > giveUpAt)
      stop(`still locked after ${LOCK_WAIT_LIMIT_MS / 60_000} minutes; if nothing runs here, remove ${lock}`, 1);
    await new Promise((resolve) => setTimeout(resolve, LOCK_CHECK_EVERY_MS));
  }
  const touching = setInterval(() => utimesSync(lock, new Date(), new Date()), LOCK_TOUCH_EVERY_MS);
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
  process.once('exit', unlock);
  try {
    await work();
  } finally {
    clearInterval(touching);
    unlock();
    process.off('SIGINT', interrupt).off('SIGTERM', interrupt).off('exit', unlock);
  }
}

function tryLock() {
  try {
    mkdirSync(lock);
    return true;
  } catch (error) {
    if (error.code !== 'EEXIST') throw error;
    const age = Date.now() - (statSync(lock, { throwIfNoEntry: false })?.mtimeMs ?? Date.now());
    if (age > LOCK_STALE_AFTER_MS) unlock();
    return false;
  }
}

function unlock() {
  rmSync(lock, { recursive: true, force: true });
}

function interrupt() {
  process.exit(130);
}

async function run(command, commandArgs, failure, options = {}) {
  const code = await exitCodeOf(spawn(command, commandArgs, { stdio: 'inherit', cwd: root, ...options }));
  if (code !== 0) stop(failure, code);
}

export function exitCodeOf(child) {
  return new Promise((resolve) => {
    child.once('error', (error) => stop(`${child.spawnfile} cannot be run: ${error.message}`, 1));
    child.once('exit', (code) => resolve(code ?? 1));
  });
}

export function stop(message, code) {
  console.error(message);
  process.exit(code);
}
