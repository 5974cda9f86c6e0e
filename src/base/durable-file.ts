import {
  closeSync,
  constants,
  copyFileSync,
  existsSync,
  fsync,
  fsyncSync,
  linkSync,
  openSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { type FileHandle, lstat, open, readdir, realpath, rename, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { sleep, systemClock } from './clock.ts';
import { hasCode } from './errors.ts';

/** Windows refuses to rename a file that a virus scanner or a reader has open. After the last pause, it is an error. */
const BUSY_PAUSES_MS = [10, 30, 100, 300, 1_000];

export interface DurableFileOptions {
  /** The permissions. The umask applies unless the file gets an `owner`. */
  readonly mode?: number;
  readonly owner?: { readonly uid: number; readonly gid: number };
  /** A path in the same directory, by default `PATH.new`. Concurrent writers of one file each need their own. */
  readonly temporary?: string;
}

/** Creates or replaces a file. A power cut leaves the old or the new content, and only the new once this resolves. */
export async function writeFileDurably(
  path: string,
  data: string | Uint8Array | Iterable<Uint8Array>,
  { mode, owner, temporary = `${path}.new` }: DurableFileOptions = {},
): Promise<void> {
  // A leftover may have other permissions, or be a link to another file.
  await rm(temporary, { force: true });
  const file = await open(temporary, 'wx', mode);
  try {
    try {
      for (const piece of typeof data === 'string' || data instanceof Uint8Array ? [data] : data)
        await file.writeFile(piece);
      if (owner !== undefined) await file.chown(owner.uid, owner.gid);
      if (owner !== undefined && mode !== undefined) await file.chmod(mode);
      await syncFile(file);
    } finally {
      await file.close();
    }
    await renameDurably(temporary, path);
  } catch (error) {
    await rm(temporary, { force: true });
    throw error;
  }
}

/**
 * Replaces an existing file, or the target of a link. It keeps its owner and mode, so that a service can still read it.
 * Rejects, and changes nothing, if this user cannot give a file to that owner.
 */
export async function overwriteFile(path: string, text: string): Promise<void> {
  const target = await realpath(path);
  const { uid, gid, mode } = await lstat(target);
  await writeFileDurably(target, text, { mode, owner: { uid, gid }, temporary: `${target}.${process.pid}.new` });
}

/** Renames a file or directory whose content is ALREADY synced. */
export async function renameDurably(from: string, to: string): Promise<void> {
  for (let attempt = 0; ; attempt += 1) {
    try {
      await rename(from, to);
      break;
    } catch (error) {
      await sleep(systemClock, pauseMsIfBusy(error, attempt));
    }
  }
  await syncDirectory(dirname(to));
  if (dirname(from) !== dirname(to)) await syncDirectory(dirname(from));
}

/** Syncs an open file. Yarn's Plug'n'Play substitutes handles that cannot sync, but their descriptors are real. */
export function syncFile(file: FileHandle, method: 'sync' | 'datasync' = 'sync'): Promise<void> {
  return process.versions['pnp'] === undefined ? file[method]() : promisify(fsync)(file.fd);
}

/** Makes the creation, renaming and removal of a directory's entries durable. */
export function syncDirectory(path: string): Promise<void> {
  return syncPath(path).catch(rethrowDirectoryError);
}

/** Makes a file, or a directory with all below it, durable, including owners and modes. Follows no symbolic link. */
export async function syncTree(path: string): Promise<void> {
  const stats = await lstat(path);
  if (stats.isFile()) await syncPath(path);
  if (!stats.isDirectory()) return;
  for (const name of await readdir(path)) await syncTree(join(path, name));
  await syncDirectory(path);
}

/**
 * Completes the fsync calls of a native library in `folder`. On macOS they leave the data in the drive's cache. Node's
 * own fsync uses F_FULLFSYNC there, which flushes the whole drive (fcntl(2)).
 */
export async function flushDrive(folder: string): Promise<void> {
  if (process.platform === 'darwin') await syncDirectory(folder);
}

/** Replaces a file atomically, and blocks. A file that means nothing after a reboot need not be durable. */
export function replaceFileSync(
  path: string,
  text: string,
  { isDurable, mode, temporary = `${path}.new` }: Omit<DurableFileOptions, 'owner'> & { readonly isDurable: boolean },
): void {
  writeFileSync(temporary, text, { mode, flush: isDurable });
  for (let attempt = 0; ; attempt += 1) {
    try {
      renameSync(temporary, path);
      break;
    } catch (error) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, pauseMsIfBusy(error, attempt));
    }
  }
  if (isDurable) syncDirectorySync(dirname(path));
}

/**
 * Creates a file durably, and blocks. Returns false if it exists, so exactly one of several processes succeeds. On a
 * file system without hard links, a reader or a crash may find the file incomplete.
 */
export function createFileSync(
  path: string,
  text: string,
  { temporary = `${path}.new` }: Pick<DurableFileOptions, 'temporary'> = {},
): boolean {
  // An interrupted call may have left a hard link to the file itself, which must not be overwritten.
  rmSync(temporary, { force: true });
  let isCreated = true;
  try {
    writeFileSync(temporary, text, { flag: 'wx', flush: true });
    linkOrCopy(temporary, path);
  } catch (error) {
    if (!hasCode(error, 'EEXIST') || !existsSync(path)) throw error;
    isCreated = false;
  } finally {
    rmSync(temporary, { force: true });
  }
  syncDirectorySync(dirname(path));
  return isCreated;
}

function linkOrCopy(from: string, to: string): void {
  try {
    linkSync(from, to);
  } catch (error) {
    if (hasCode(error, 'EEXIST')) throw error;
    copyFileSync(from, to, constants.COPYFILE_EXCL);
    syncPathSync(to);
  }
}

/** Throws `error` unless another attempt may succeed. */
function pauseMsIfBusy(error: unknown, attempt: number): number {
  const pauseMs = BUSY_PAUSES_MS[attempt];
  if (process.platform !== 'win32' || !hasCode(error, 'EBUSY', 'EPERM', 'EACCES') || pauseMs === undefined) throw error;
  return pauseMs;
}

async function syncPath(path: string): Promise<void> {
  const handle = await open(path, flagsForSync());
  try {
    await syncFile(handle);
  } finally {
    await handle.close();
  }
}

function syncDirectorySync(path: string): void {
  try {
    syncPathSync(path);
  } catch (error) {
    rethrowDirectoryError(error);
  }
}

function syncPathSync(path: string): void {
  const descriptor = openSync(path, flagsForSync());
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** Windows flushes only a handle that may write, and POSIX opens a directory only for reading. */
function flagsForSync(): string {
  return process.platform === 'win32' ? 'r+' : 'r';
}

/** Windows does not promise that a directory can be flushed, so a refusal is no error there. An I/O error is one. */
function rethrowDirectoryError(error: unknown): void {
  if (process.platform !== 'win32' || !hasCode(error, 'EISDIR', 'EINVAL', 'ENOTSUP', 'EPERM', 'EBUSY')) throw error;
}
