import { execFile } from 'node:child_process';
import {
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { isDeepStrictEqual, promisify } from 'node:util';
import type * as Client from '../../../src/client/client.ts';
import { NEWEST_LEVEL } from '../../../src/model/cluster-level.ts';
import { isAlive } from '../processes/is-alive.ts';
import { projectRoot } from '../project-root.ts';
import { skip } from '../skip.ts';

/** A released version. Its stored data opens in every later one. */
export interface Release {
  readonly version: string;
  readonly commit: string;
  /** The highest cluster level that it supports. */
  readonly level: number;
}

/** Oldest first. */
export const RELEASES: readonly Release[] = [
  { version: '0.1.0', commit: '81356cf852ded814018c8caf56ed5aebbbc98aff', level: 0 },
  { version: '0.2.0', commit: 'abcb392273ddb543e70c1fd9251ef66ccd48c584', level: 2 },
  { version: '0.3.0', commit: '88a4836fa192c2d713762111715ec886ce73a3c6', level: 3 },
  { version: '0.4.0', commit: '760c0857ca9e72bb133a5b3d094dddec85b296ea', level: 3 },
  { version: '0.5.0', commit: 'a84846636b7e86f680d9b12f00c5530fba710432', level: 3 },
  { version: '0.6.0', commit: 'f94ccecec26170d913a5e84b45c5766ef2225ef8', level: 3 },
  { version: '0.7.0', commit: '9b74658456496c8a8057dffa54ca442f4be2ce47', level: 3 },
  { version: '0.8.0', commit: 'b5b846d9e615303d14c8a85b21674f3a66a7a9b1', level: 3 },
  { version: '0.9.0', commit: '1dc35b99b5ca34252017c216562bfd202ef96004', level: 3 },
  { version: '0.10.0', commit: '304daec06469d1cbac929ff55e084d582a373d5d', level: 3 },
  { version: '0.11.0', commit: '1d7477a1021d125b0214c8fe72d2dc09e588861a', level: 3 },
  { version: '0.12.0', commit: '193983760305fa9c0cbbdf583acd0609b20799aa', level: 4 },
];

/** The release whose programs and scripts must keep working, and from which a rolling upgrade is supported. */
export const PREVIOUS_RELEASE = RELEASES.at(-1)!;
export const NEWEST_RELEASE = PREVIOUS_RELEASE.version;

/** Data of a lower cluster level is raised to exactly this one, and nodes that do not support it are refused. */
export const MIGRATED_LEVEL = 3;

/** `node test/compat/main.ts --release VERSION` passes its choice to the suites in this variable. */
export const RELEASE_VARIABLE = 'SEQSVR_COMPAT_RELEASE';

/** The time limit for installing and compiling a release. It allows for a slow registry. */
const BUILD_LIMIT_MS = 600_000;
/**
 * The name of a folder with an unfinished build begins with this prefix, followed by the pid of the building process.
 */
const UNFINISHED = 'unfinished-';

const run = promisify(execFile);

export interface Released {
  /** The checkout of the released commit, installed and built. */
  readonly root: string;
  /** The path of the release's main.js, which is both seqsvr and seqctl. */
  readonly main: string;
}

export interface ReleasedSource {
  /** A folder of the git repository that has the commit. */
  readonly repository: string;
  readonly commit: string;
  /** Where builds are kept. Git, linters and formatters ignore it. */
  readonly cacheFolder: string;
  /**
   * The folder in which builds run. It must be on the cache's file system, but not below `node_modules`, where the
   * compiler cannot write all typings.
   */
  readonly workFolder: string;
  /** Installs and compiles a checkout. */
  readonly build: (root: string) => Promise<void>;
}

export function sourceOf({ commit }: Release): ReleasedSource {
  return {
    repository: projectRoot,
    commit,
    cacheFolder: join(projectRoot, 'node_modules', '.cache'),
    workFolder: join(projectRoot, 'dist'),
    build: installAndCompile,
  };
}

/** Defines one suite for each chosen release. Its title begins with the version. */
export function describeEachRelease(
  title: string,
  define: (this: Mocha.Suite, release: Release) => void,
  applies = (_release: Release) => true,
): void {
  const chosen = process.env[RELEASE_VARIABLE];
  for (const release of RELEASES.filter(applies)) {
    if (chosen !== undefined && chosen !== release.version) continue;
    describe(`${release.version}: ${title}`, function () {
      define.call(this, release);
    });
  }
}

/** Defines a suite for the previous release, unless another one is chosen. */
export function describePreviousRelease(title: string, define: (this: Mocha.Suite, release: Release) => void): void {
  describeEachRelease(title, define, (release) => release === PREVIOUS_RELEASE);
}

/** Whether the release has keys, `write` and `follow`. */
export function hasKeys({ level }: Release): boolean {
  return level >= 2;
}

/** Whether the release gives a large key a ceiling of its own. */
export function hasOwnCeilings({ level }: Release): boolean {
  return level >= 3;
}

/** Whether the release is the one of that version, or a later one. */
export function isAtLeast(release: Pick<Release, 'version'>, version: string): boolean {
  return release.version.localeCompare(version, 'en', { numeric: true }) >= 0;
}

/** Whether the cluster level rises after an upgrade from the release. A rollback is impossible after that. */
export function isOfLowerLevel({ level }: Release): boolean {
  return level < NEWEST_LEVEL;
}

/** The release's `seqsvr/client`. It is typed as today's, so the caller must use only what that release has. */
export function clientOf({ root }: Pick<Released, 'root'>): Promise<typeof Client> {
  return import(pathToFileURL(join(root, 'dist', 'src', 'client', 'client.js')).href);
}

/**
 * Returns a release's program, which is built from this repository's history on first use and then cached. It fetches
 * no commits, so it returns undefined in a shallow clone or an unpacked tarball that lacks the history.
 */
export async function releasedProgram(source: ReleasedSource): Promise<Released | undefined> {
  const { repository, commit, cacheFolder, workFolder, build } = source;
  const root = join(cacheFolder, `seqsvr-${commit.slice(0, 7)}`);
  const released = { root, main: join(root, 'dist', 'src', 'cli', 'main.js') };
  if (existsSync(root)) return released;
  if (!(await hasCommit(repository, commit))) return undefined;
  mkdirSync(cacheFolder, { recursive: true });
  removeAbandoned(workFolder);
  const unfinished = mkdtempSync(join(workFolder, `${UNFINISHED}${process.pid}-`));
  try {
    await checkOut(repository, commit, unfinished);
    await build(unfinished);
    publish(unfinished, root);
  } finally {
    rmSync(unfinished, { recursive: true, force: true });
  }
  return released;
}

/** Returns a release's program, or skips the suite if the clone lacks its commit. Call it from a `before` hook. */
export async function releasedOrSkip(context: Mocha.Context, release: Release): Promise<Released> {
  context.timeout(BUILD_LIMIT_MS);
  return (
    (await releasedProgram(sourceOf(release))) ??
    skip(context, `this clone lacks the history to build ${release.version}`)
  );
}

/** Whether the clone contains the commit. A shallow clone or an unpacked archive may not. */
export async function hasCommit(repository: string, commit: string): Promise<boolean> {
  try {
    await run('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: repository });
    return true;
  } catch (error) {
    // The error has a code if the commit or the repository is missing, and also if Git is not installed.
    if (error instanceof Error && 'code' in error) return false;
    throw error;
  }
}

/**
 * Moves a finished build into the cache atomically. If two processes build at once, the second uses the first's result.
 */
function publish(folder: string, root: string): void {
  try {
    renameSync(folder, root);
  } catch (error) {
    if (!existsSync(root)) throw error;
  }
}

/** Removes the folders of unfinished builds whose processes were killed. */
function removeAbandoned(workFolder: string): void {
  for (const name of readdirSync(workFolder)) {
    if (name.startsWith(UNFINISHED) && !isAlive(Number.parseInt(name.slice(UNFINISHED.length), 10)))
      rmSync(join(workFolder, name), { recursive: true });
  }
}

async function checkOut(repository: string, commit: string, folder: string): Promise<void> {
  const archive = join(folder, 'archive.tar');
  await run('git', ['archive', '--format=tar', `--output=${archive}`, commit], { cwd: repository });
  await run('tar', ['-xf', archive, '-C', folder]);
  rmSync(archive);
}

/** Compiles only what the suites load. The release passed its type check when it was made, so this build skips it. */
async function installAndCompile(root: string): Promise<void> {
  console.error('building a released version (once)...');
  const options = { cwd: root, timeout: BUILD_LIMIT_MS };
  if (isDeepStrictEqual(lockedPackagesOf(root), lockedPackagesOf(projectRoot))) {
    linkFiles(join(projectRoot, 'node_modules'), join(root, 'node_modules'));
  } else {
    const quiet = ['--no-audit', '--no-fund', '--loglevel=error'];
    await run('npm', ['ci', '--include=dev', '--ignore-scripts', '--prefer-offline', ...quiet], options);
  }
  const config = 'tsconfig.released.json';
  const compilerOptions = { noCheck: true, sourceMap: false, declarationMap: false };
  const include = ['src', 'test/**/json-shapes.ts', 'test/harness/interfaces/commands.ts'];
  writeFileSync(join(root, config), JSON.stringify({ extends: './tsconfig.json', compilerOptions, include }));
  await run(process.execPath, [join('node_modules', 'typescript', 'bin', 'tsc'), '-p', config], options);
  // Releases since 0.2.0 have a script that builds the web console's files.
  if (existsSync(join(root, 'scripts', 'assets.mjs')))
    await run(process.execPath, [join('scripts', 'assets.mjs')], options);
}

/** Returns the packages that `npm ci` installs. It omits the unnamed entry, which holds the project's own version. */
function lockedPackagesOf(root: string): readonly unknown[] {
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
    readonly packages: object;
  };
  return Object.entries(packages).filter(([name]) => name !== '');
}

/** Makes hard links, which outlast a later update of the originals. It omits `.cache`, which holds other builds. */
function linkFiles(from: string, to: string): void {
  mkdirSync(to);
  for (const entry of readdirSync(from, { withFileTypes: true })) {
    if (entry.name === '.cache') continue;
    const link = entry.isDirectory() ? linkFiles : linkSync;
    link(join(from, entry.name), join(to, entry.name));
  }
}
