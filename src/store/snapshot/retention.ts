import { readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { isoTime, wallMsOf } from '../../base/clock.js';
import { messageOf, SeqError } from '../../base/errors.js';
import { SnapshotDamageError } from '../storage/errors.js';
import { readSnapshotFile, stateOf } from './file.js';
import type { SnapshotHeader } from './metadata.js';

/** The time first, so that names sort as backups were made. */
const NAME = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(\d{3})Z\.snap$/;
/** As a SnapshotWriter names what is not whole yet. */
const PARTIAL = /^\.\d{8}T\d{9}Z\.snap\.[0-9a-f]{32}\.partial$/;

/** The name of a snapshot of this moment: '20260131T120000000Z.snap'. */
export function backupName(wallMs: number): string {
  return `${isoTime(wallMs).replaceAll(/[-:.]/g, '')}.snap`;
}

/**
 * Where the next backup of a folder goes. Its name sorts after those of all that were made before it, also when a clock was ahead then: the
 * newest name plus 1 ms is taken while the wall clock is behind it. When it was really taken stands in the snapshot.
 */
export async function nextBackupPath(folder: string, wallMs: number): Promise<string> {
  const [newest] = await backupsIn(folder);
  const newestMs = newest === undefined ? undefined : namedMs(basename(newest));
  return join(folder, backupName(newestMs === undefined ? wallMs : Math.max(wallMs, newestMs + 1)));
}

/** The moment that a name says, in ms since 1970. Undefined: no backup has such a name. */
function namedMs(name: string): number | undefined {
  const iso = name.replace(NAME, '$1-$2-$3T$4:$5:$6.$7Z');
  const ms = iso === name ? Number.NaN : wallMsOf(iso);
  return Number.isNaN(ms) ? undefined : ms;
}

/** One backup of a folder, as it is on disk now. */
export type Backup = { readonly path: string } & (
  | { readonly state: 'good'; readonly header: SnapshotHeader }
  /** It was cut short or changed, or another version wrote it. */
  | { readonly state: 'bad'; readonly why: string }
);

/** Paths of the backups in a folder, newest first. Whatever else lies there is not looked at. */
export async function backupsIn(folder: string): Promise<string[]> {
  const names = await readdir(folder);
  return names
    .filter((name) => namedMs(name) !== undefined)
    .sort()
    .reverse()
    .map((name) => join(folder, name));
}

/** Reads all of it: a name and a size say nothing. */
export async function judge(path: string): Promise<Backup> {
  try {
    const snapshot = await readSnapshotFile(path);
    stateOf(snapshot, path);
    return { path, state: 'good', header: snapshot.header };
  } catch (error) {
    if (!(error instanceof SnapshotDamageError) && !SeqError.is(error)) throw error;
    return { path, state: 'bad', why: messageOf(error) };
  }
}

/** The newest that a restore could use; undefined: there is none. */
export async function newestGood(folder: string): Promise<Extract<Backup, { state: 'good' }> | undefined> {
  for (const path of await backupsIn(folder)) {
    const backup = await judge(path);
    if (backup.state === 'good') return backup;
  }
  return undefined;
}

/**
 * Keeps the newest `keep` good backups, at least 1, and removes what is older than all of them. So the last good one is never
 * removed, whatever lies beside it, and what is bad stays until it is old: someone may want to know why. Returns what was removed.
 */
export async function prune(folder: string, keep: number): Promise<readonly string[]> {
  const kept: string[] = [];
  const removed: string[] = [];
  for (const path of await backupsIn(folder)) {
    if (kept.length < keep) {
      if ((await judge(path)).state === 'good') kept.push(path);
      continue;
    }
    await rm(path, { force: true });
    removed.push(path);
  }
  const oldest = kept[keep - 1];
  if (oldest !== undefined) await removePartials(folder, oldest);
  return removed;
}

/** What is half written and older than that: whoever began it was killed. */
async function removePartials(folder: string, oldest: string): Promise<void> {
  for (const name of await readdir(folder)) {
    if (PARTIAL.test(name) && name < `.${basename(oldest)}`) await rm(join(folder, name), { force: true });
  }
}
