// Installs dependencies and compiles. Uses only Node built-ins, because it runs before anything is installed.
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { npmCommand } from './npm.mjs';

export const root = fileURLToPath(new URL('..', import.meta.url));
export const dist = join(root, 'dist');
/** The built program. */
export const main = join(dist, 'src', 'cli', 'main.js');
const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
const lock = join(dist, '.boot-lock');
/** Records which lockfile was installed. */
const stamp = join(root, 'node_modules', '.seqsvr-lock');

/** The lock's owner touches it periodically. A lock that stays untouched for too long counts as abandoned. */
const LOCK_TOUCH_EVERY_MS = 2_000;
const LOCK_STALE_AFTER_MS = 15_000;
const LOCK_CHECK_EVERY_MS = 200;
/** How long to wait for another process to finish installing and compiling. */
const LOCK_WAIT_LIMIT_MS = 600_000;

/** Brings the build up to date with the lockfile and the sources. Exits the process on failure. */
export async function build() {
  await withLock(async () => {
    await install();
    await compile();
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
  removeStaleOutputs();
  await run(process.execPath, [compiler, '-p', '.'], 'the sources do not compile');
  chmodSync(main, 0o755);
}

/** Installs from the lockfile unless that was already done, so a second start needs no network. */
async function install() {
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === lockfileHash()) return;
  console.error('installing dependencies (once)...');
  // --include=dev: NODE_ENV=production or omit=dev would leave the compiler out.
  const flags = ['ci', '--include=dev', '--no-audit', '--no-fund', '--loglevel=error'];
  const npm = npmCommand(flags);
  // Hide npm's stdout, which shows only the package count and the `prepare` command.
  await run(npm.command, npm.args, 'npm ci failed', { ...npm.options, stdio: ['inherit', 'ignore', 'inherit'] });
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
    if (Date.now() > giveUpAt) stop(`still locked after ${LOCK_WAIT_LIMIT_MS / 60_000} minutes; if nothing runs here, remove ${lock}`, 1);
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
