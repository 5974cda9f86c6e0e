// Installs the dependencies and builds the package. Uses only Node built-ins, because it runs before anything is
// installed.
import { spawn, type SpawnOptions } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { npmCommand } from './npm.ts';

export const root = join(import.meta.dirname, '..');
const dist = join(root, 'dist');
const bundledMain = join(dist, 'bundle', 'main.js');
const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
const lock = join(dist, '.build-lock');
/** Records which lockfile was installed. */
const stamp = join(root, 'node_modules', '.seqsvr-lock');
/** Records which sources were compiled. */
const builtStamp = join(dist, '.built-from');
/** The folders and files from which the package is built. */
const SOURCES = [
  'src',
  'mark',
  'docs/runbooks.md',
  'scripts/bundle.ts',
  'scripts/compile.ts',
  'tsconfig.json',
  'tsconfig.package.json',
  'package-lock.json',
];

const PROGRESS_EVERY_MS = 1_000;
const PROGRESS_LINE_EVERY_MS = 5_000;

/** The lock's owner touches it periodically. A lock that stays untouched for too long counts as abandoned. */
const LOCK_TOUCH_EVERY_MS = 2_000;
const LOCK_STALE_AFTER_MS = 15_000;
const LOCK_CHECK_EVERY_MS = 200;
/** How long to wait for another process to finish installing and compiling. */
const LOCK_WAIT_LIMIT_MS = 600_000;

/** Brings the build up to date with the lockfile and the sources. Exits the process on failure. */
export async function build(): Promise<void> {
  if (isBuilt()) return;
  await withLock(async () => {
    await install();
    // Another process may have built meanwhile, and compiling again would replace the files under it.
    if (!isBuilt()) await compile();
  });
}

/**
 * Implements npm's `prepare` hook: compiles if nothing is built yet, so that a git dependency has a program to pack. It
 * does nothing during the `npm ci` of build(), which holds the lock and compiles next. It also does nothing without the
 * compiler (`--omit=dev`) or the sources (an image may install before it copies them).
 */
export async function prepare(): Promise<void> {
  if (existsSync(lock) || !existsSync(compiler) || !existsSync(join(root, 'src', 'cli', 'main.ts'))) return;
  if (process.env['npm_command'] === 'ci') writeFileSync(stamp, lockfileHash());
  if (!existsSync(builtStamp)) await withLock(compile);
}

async function compile(): Promise<void> {
  rmSync(builtStamp, { force: true });
  // Read BEFORE compiling, so that a file saved meanwhile is compiled next time.
  const sources = sourcesHash();
  const compiling = () => run(process.execPath, [join('scripts', 'compile.ts')], 'the sources do not compile');
  await withProgress('building the package', compiling);
  writeFileSync(builtStamp, sources);
}

function isBuilt(): boolean {
  return existsSync(bundledMain) && holds(stamp, lockfileHash()) && holds(builtStamp, sourcesHash());
}

/** Hashes the names, sizes and times of the sources, which takes milliseconds. */
function sourcesHash(): string {
  const names = SOURCES.flatMap((path) => {
    if (!statSync(join(root, path)).isDirectory()) return [path];
    return readdirSync(join(root, path), { recursive: true, encoding: 'utf8' }).map((name) => join(path, name));
  });
  const hash = createHash('sha256');
  for (const name of names) {
    const stat = statSync(join(root, name), { throwIfNoEntry: false });
    hash.update(`${name} ${stat?.size} ${stat?.mtimeMs}\n`);
  }
  return hash.digest('hex');
}

function holds(file: string, text: string): boolean {
  return existsSync(file) && readFileSync(file, 'utf8') === text;
}

/** Shows the elapsed time of a long step: in place on a terminal, otherwise as an occasional line. */
async function withProgress(title: string, work: () => Promise<void>): Promise<void> {
  const { isTTY } = process.stderr;
  const startedMs = performance.now();
  const elapsed = () => `${Math.round((performance.now() - startedMs) / 1000)} s`;
  const show = (text: string) => process.stderr.write(isTTY ? `\r${title}...${text}` : `${title}...${text}\n`);
  show('');
  const ticking = setInterval(() => show(` ${elapsed()}`), isTTY ? PROGRESS_EVERY_MS : PROGRESS_LINE_EVERY_MS);
  await work();
  clearInterval(ticking);
  show(` done in ${elapsed()}${isTTY ? '\n' : ''}`);
}

/** Installs from the lockfile unless that was already done, so a second start needs no network. */
async function install(): Promise<void> {
  if (holds(stamp, lockfileHash())) return;
  // --include=dev: NODE_ENV=production or omit=dev would leave the compiler out.
  const flags = ['ci', '--include=dev', '--no-audit', '--no-fund', '--no-progress', '--loglevel=error'];
  const npm = npmCommand(flags);
  // Hide npm's stdout, which shows only the package count and the `prepare` command.
  const options: SpawnOptions = { ...npm.options, stdio: ['inherit', 'ignore', 'inherit'] };
  await withProgress('installing dependencies (once)', () => run(npm.command, npm.args, 'npm ci failed', options));
  writeFileSync(stamp, lockfileHash());
}

function lockfileHash(): string {
  return createHash('sha256')
    .update(readFileSync(join(root, 'package-lock.json')))
    .digest('hex');
}

/** Serializes concurrent builds. Waits for the lock, or takes it over if it is abandoned. */
async function withLock(work: () => Promise<void>): Promise<void> {
  mkdirSync(dist, { recursive: true });
  const giveUpAt = Date.now() + LOCK_WAIT_LIMIT_MS;
  for (let isTold = false; !tryLock(); isTold = true) {
    if (!isTold) console.error('another start is installing or compiling here; waiting for it...');
    if (Date.now() > giveUpAt)
      stop(`still locked after ${LOCK_WAIT_LIMIT_MS / 60_000} minutes; if nothing runs here, remove ${lock}`);
    await sleep(LOCK_CHECK_EVERY_MS);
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

function tryLock(): boolean {
  try {
    mkdirSync(lock);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    const age = Date.now() - (statSync(lock, { throwIfNoEntry: false })?.mtimeMs ?? Date.now());
    if (age > LOCK_STALE_AFTER_MS) unlock();
    return false;
  }
}

function unlock(): void {
  rmSync(lock, { recursive: true, force: true });
}

function interrupt(): never {
  process.exit(130);
}

async function run(command: string, args: string[], failure: string, options: SpawnOptions = {}): Promise<void> {
  const child = spawn(command, args, { stdio: 'inherit', cwd: root, ...options });
  const [code] = await once(child, 'exit').catch((error: Error) => stop(`${command} cannot be run: ${error.message}`));
  if (code !== 0) stop(failure, code ?? 1);
}

/** Prints the message to stderr and exits. */
export function stop(message: string, code = 1): never {
  console.error(message);
  process.exit(code);
}
