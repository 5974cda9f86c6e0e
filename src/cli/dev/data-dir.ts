import { accessSync, constants, mkdirSync, readdirSync, rmdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { type Clock, every } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { rotateLog } from '../../daemon/supervisor.ts';
import { isVolumeEntry } from '../../store/storage/data-dir.ts';
import type { PidFile } from './pid-file.ts';
import { OWNER_ONLY } from '../../base/private-files.ts';

/** Files without data: those of a start that ended before it wrote cluster.json, and one that `rm DIR/*` leaves. */
const LEFTOVER = /^(pid|local-token)(\.|$)|^cluster\.json\.new$|^\.gitignore$/;
/** The entries by which each command recognises a directory of its own. */
const MARKERS = { dev: ['cluster.json'], serve: ['store-1', 'alloc-1'] } as const;
type DataCommand = keyof typeof MARKERS;
/** How many file names an error lists. */
const NAMES_LISTED_MAX = 3;

/** How often the data directory of a running dev cluster is checked. */
export const CHECK_EVERY_MS = 1_000;

/** File system errors that indicate a wrong path. Other errors, such as a full disk, are passed on unchanged. */
const REASONS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied (EACCES)',
  EEXIST: 'a file with that name exists (EEXIST)',
  EISDIR: 'expected a file but found a folder (EISDIR)',
  ELOOP: 'its symbolic links form a loop (ELOOP)',
  ENAMETOOLONG: 'the name is too long (ENAMETOOLONG)',
  ENOENT: 'a part of it does not exist and cannot be made (ENOENT)',
  ENOTDIR: 'a part of it is not a folder (ENOTDIR)',
  EPERM: 'not permitted (EPERM)',
  EROFS: 'the file system is read-only (EROFS)',
};

/**
 * Returns the absolute path of a command's data directory. Creates nothing, so that a rejected start leaves no
 * files. Throws INVALID_ARGUMENT unless the path is writable and is missing, is empty or was made by `command`.
 */
export function checkDataDir(data: string, command: DataCommand = 'dev'): string {
  const refusal = (why: string): SeqError => invalidDataDir({ data, command }, why);
  // resolve('') would silently select the current directory.
  if (data === '') throw refusal('the path is empty');
  const check = (): string => {
    const folder = resolve(data);
    const stat = statSync(folder, { throwIfNoEntry: false });
    if (stat === undefined) {
      checkCreatable(folder, refusal);
      return folder;
    }
    if (!stat.isDirectory()) throw refusal('it is not a folder (ENOTDIR)');
    accessSync(folder, constants.R_OK | constants.W_OK | constants.X_OK);
    const names = readdirSync(folder);
    const unexpected = MARKERS[command].some((marker) => names.includes(marker))
      ? []
      : names.filter((name) => !LEFTOVER.test(name) && !isVolumeEntry(name) && !isUnusedBackup(folder, name));
    if (unexpected.length === 0) return folder;
    const listed = unexpected.slice(0, NAMES_LISTED_MAX).join(', ');
    throw refusal(`it is not empty and has no ${MARKERS[command][0]} (it holds ${listed})`);
  };
  return withPathErrors(data, check, command);
}

/** The backup unit may create its folder before the first start. A snapshot in it shows that data was lost. */
function isUnusedBackup(folder: string, name: string): boolean {
  return name === 'backup' && !readdirSync(join(folder, name)).some((file) => file.includes('.snap'));
}

/**
 * Creates the directory, for its owner only, and its missing parents. It removes them again on failure. Node's
 * recursive mkdir is not used because it hangs if the kernel returns ENOENT although the parent exists, as under /proc.
 */
export function makeFolder(folder: string): { readonly created: readonly string[] } {
  const created: string[] = [];
  try {
    for (const path of missingDirectories(folder)) {
      mkdirSync(path, path === folder ? { mode: OWNER_ONLY.folder } : {});
      created.push(path);
    }
    return { created };
  } catch (error) {
    for (const path of created.reverse()) rmdirSync(path);
    throw error;
  }
}

/** Runs `use`, and converts file system errors caused by a wrong path into INVALID_ARGUMENT. */
export function withPathErrors<Value>(data: string, use: () => Value, command: DataCommand = 'dev'): Value {
  try {
    return use();
  } catch (cause) {
    const why = cause instanceof Error && 'code' in cause ? REASONS[String(cause.code)] : undefined;
    if (why === undefined) throw cause;
    throw invalidDataDir({ data, command }, why, cause);
  }
}

export interface DataDirWatch {
  /** Resolves with a shutdown reason if the directory is deleted or taken over by another cluster. */
  readonly gone: Promise<string>;
  stop(): void;
}

/** Periodically limits the size of the node logs and checks that the data directory still exists. */
export function watchDataDir(options: {
  readonly clock: Clock;
  readonly pidFile: Pick<PidFile, 'isOwned'>;
  readonly logFiles: readonly string[];
}): DataDirWatch {
  const { promise: gone, resolve } = Promise.withResolvers<string>();
  const stop = every(options.clock, CHECK_EVERY_MS, () => {
    for (const file of options.logFiles) rotateLog(file);
    if (!options.pidFile.isOwned) resolve('its data folder was deleted');
  });
  return { gone, stop };
}

/**
 * Throws unless the nearest existing ancestor is a writable directory. Node reports a path below a regular file as
 * missing, so the ancestor may be a file.
 */
function checkCreatable(folder: string, refusal: (why: string) => SeqError): void {
  const [outermost = folder] = missingDirectories(folder);
  const parent = dirname(outermost);
  if (!statSync(parent).isDirectory()) throw refusal('a part of it is not a folder (ENOTDIR)');
  accessSync(parent, constants.W_OK | constants.X_OK);
}

/** Returns the directories of the path that do not exist, outermost first. */
function missingDirectories(folder: string): string[] {
  const missing: string[] = [];
  for (let path = folder; statSync(path, { throwIfNoEntry: false }) === undefined; path = dirname(path))
    missing.unshift(path);
  return missing;
}

function invalidDataDir({ data, command }: Record<'data' | 'command', string>, why: string, cause?: unknown): SeqError {
  const message = `--data must name a new or empty folder, or one that seqsvr ${command} made, got '${data}': ${why}`;
  return new SeqError('INVALID_ARGUMENT', message, { cause });
}
