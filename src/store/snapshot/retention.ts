import { readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { isoTime, wallMsOf } from '../../base/clock.js';
import { messageOf, SeqError } from '../../base/errors.js';
import { SnapshotCorruptionError } from '../storage/errors.js';
import { readSnapshotFile, stateOf } from './file.js';
import type { SnapshotHeader } from './metadata.js';

/** Names are timestamps, so they sort in creation order. */
const NAME = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(\d{3})Z\.snap$/;
/** Matches the temporary files of SnapshotWriter. */
const PARTIAL = /^\.\d{8}T\d{9}Z\.snap\.[0-9a-f]{32}\.partial$/;

/** The result of verifying one backup file. */
export type Backup = { readonly path: string } & (
  | { readonly state: 'good'; readonly header: SnapshotHeader }
  /** The file is corrupt or was written by an incompatible version. */
  | { readonly state: 'bad'; readonly why: string }
);

/** Returns a name such as '20260131T120000000Z.snap'. */
export function backupName(wallMs: number): string {
  return `${isoTime(wallMs).replaceAll(/[-:.]/g, '')}.snap`;
}

/**
 * Returns a path that sorts after all existing backups. If the wall clock is behind the newest name, the path uses that
 * name plus 1 ms. The snapshot's header has the real time.
 */
export async function nextBackupPath(folder: string, wallMs: number): Promise<string> {
  const [newest] = await backupsIn(folder);
  const newestMs = newest === undefined ? undefined : timeInName(basename(newest));
  return join(folder, backupName(newestMs === undefined ? wallMs : Math.max(wallMs, newestMs + 1)));
}

/** Lists the paths of a folder's backups, newest first. Other files are ignored. */
export async function backupsIn(folder: string): Promise<string[]> {
  const names = await readdir(folder);
  return names
    .filter((name) => timeInName(name) !== undefined)
    .sort()
    .reverse()
    .map((name) => join(folder, name));
}

/** Reads and verifies the whole file. */
export async function verifyBackup(path: string): Promise<Backup> {
  try {
    const snapshot = await readSnapshotFile(path);
    stateOf(snapshot, path);
    return { path, state: 'good', header: snapshot.header };
  } catch (error) {
    if (!(error instanceof SnapshotCorruptionError) && !SeqError.is(error)) throw error;
    return { path, state: 'bad', why: messageOf(error) };
  }
}

/** Returns the newest backup that can be restored, if any. */
export async function newestGood(folder: string): Promise<Extract<Backup, { state: 'good' }> | undefined> {
  for (const path of await backupsIn(folder)) {
    const backup = await verifyBackup(path);
    if (backup.state === 'good') return backup;
  }
  return undefined;
}

/**
 * Keeps the newest `keep` good backups (at least 1), removes all older backups and returns their paths. The last good
 * backup is thus never removed, and a recent bad one stays for the operator to inspect.
 */
export async function prune(folder: string, keep: number): Promise<readonly string[]> {
  const kept: string[] = [];
  const removed: string[] = [];
  for (const path of await backupsIn(folder)) {
    if (kept.length < keep) {
      if ((await verifyBackup(path)).state === 'good') kept.push(path);
      continue;
    }
    await rm(path, { force: true });
    removed.push(path);
  }
  const oldest = kept[keep - 1];
  if (oldest !== undefined) await removePartials(folder, oldest);
  return removed;
}

/** Returns the Unix time in a backup's name, or `undefined` for any other name. */
function timeInName(name: string): number | undefined {
  const iso = name.replace(NAME, '$1-$2-$3T$4:$5:$6.$7Z');
  const ms = iso === name ? Number.NaN : wallMsOf(iso);
  return Number.isNaN(ms) ? undefined : ms;
}

/** Removes temporary files older than `oldest`, which killed writers left behind. */
async function removePartials(folder: string, oldest: string): Promise<void> {
  for (const name of await readdir(folder)) {
    if (PARTIAL.test(name) && name < `.${basename(oldest)}`) await rm(join(folder, name), { force: true });
  }
}
