import { createReadStream } from 'node:fs';
import { text as readText } from 'node:stream/consumers';
import { readdir, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { assert } from '../../base/assert.ts';
import { isoTime, wallMsOf } from '../../base/clock.ts';
import { messageOf, SeqError } from '../../base/errors.ts';
import { type ClusterIdentity, foundingMismatch, isSameCluster } from '../../model/identity.ts';
import type { StoreState } from '../state/state.ts';
import { SnapshotCorruptionError } from '../storage/errors.ts';
import { HEADER_BYTES_MAX, readSnapshotFile, stateOf } from './file.ts';
import type { SnapshotHeader } from './metadata.ts';

/** Names are timestamps, so they sort in creation order. */
const NAME = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(\d{3})Z\.snap$/;
/** Matches the temporary files of SnapshotWriter. */
const PARTIAL = /^\.\d{8}T\d{9}Z\.snap\.[0-9a-f]{32}\.partial$/;

/** Finds the cluster in the header of a file that cannot be verified. */
const HEADER_CLUSTER = /\{"clusterId":"([0-9a-f]{32})"/;

/** Where a snapshot comes from. */
export interface History extends ClusterIdentity {
  readonly generation: number;
}

export interface GoodBackup {
  readonly path: string;
  readonly state: 'good';
  readonly header: SnapshotHeader;
  readonly history: History;
}

/** The result of verifying one backup file. */
export type Backup =
  | GoodBackup
  /** The file is corrupt or was written by an incompatible version. */
  | { readonly path: string; readonly state: 'bad'; readonly why: string };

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
    return { path, state: 'good', header: snapshot.header, history: historyOf(stateOf(snapshot, path).state) };
  } catch (error) {
    if (!(error instanceof SnapshotCorruptionError) && !SeqError.is(error)) throw error;
    return { path, state: 'bad', why: messageOf(error) };
  }
}

/** Returns the newest backup that can be restored, if any. */
export async function newestGood(folder: string): Promise<GoodBackup | undefined> {
  for (const path of await backupsIn(folder)) {
    const backup = await verifyBackup(path);
    if (backup.state === 'good') return backup;
  }
  return undefined;
}

/** Verifies all backups of a folder, newest first. A file that cannot be read counts as bad. */
export async function readBackups(folder: string): Promise<Backup[]> {
  const backups: Backup[] = [];
  for (const path of await backupsIn(folder)) {
    const asBad = (error: unknown): Backup => ({ path, state: 'bad', why: messageOf(error) });
    backups.push(await verifyBackup(path).catch(asBad));
  }
  return backups;
}

/**
 * Keeps the newest `keep` good backups (at least 1) of the `current` history, removes its older ones and returns their
 * paths. Its last good backup is thus never removed, and a recent bad one stays for the operator to inspect. Backups of
 * other histories neither count nor are removed. `backups` comes from readBackups().
 */
export async function prune(
  backups: readonly Backup[],
  { keep, current }: { readonly keep: number; readonly current: History },
): Promise<readonly string[]> {
  const oldest = backups.filter((backup) => backup.state === 'good' && continues(current, backup.history))[keep - 1];
  if (oldest === undefined) return [];
  const removed: string[] = [];
  for (const backup of backups.slice(backups.indexOf(oldest) + 1)) {
    if (await isOfOtherHistory(backup, current)) continue;
    await rm(backup.path, { force: true });
    removed.push(backup.path);
  }
  await removePartials(dirname(oldest.path), oldest.path);
  return removed;
}

/** Returns the good backups that `current` does not continue. It defaults to the history of the newest good one. */
export function ofOtherHistories(backups: readonly Backup[], current?: History): GoodBackup[] {
  const good = backups.filter((backup) => backup.state === 'good');
  const own = current ?? good[0]?.history;
  return good.filter(({ history }) => own !== undefined && !continues(own, history));
}

/** Returns one sentence if `current` does not continue every good backup. */
export function otherHistoryWarnings(backups: readonly Backup[], current: History): string[] {
  const others = ofOtherHistories(backups, current);
  const [newest] = others;
  if (newest === undefined) return [];
  const ids = [...new Set(others.map(({ history }) => history.clusterId))];
  const origins = ids.map((id) => (id === current.clusterId ? 'another founding of that id' : `cluster ${id}`));
  return [
    `${dirname(newest.path)} holds another history than that of cluster ${current.clusterId}: ${others.length} ` +
      `of its snapshots, up to ${basename(newest.path)}, are of ${origins.join(' and ')}. ` +
      'Check which cluster has your counters; backups never delete the snapshots of another',
  ];
}

/** Returns the history of a verified snapshot's state. */
export function historyOf({ cluster, lineage }: StoreState): History {
  assert(cluster !== undefined, 'a snapshot that was checked has a cluster');
  const { clusterId, foundingId, version } = cluster;
  return { clusterId, foundingId, formerClusterIds: lineage, generation: version.generation };
}

/** Whether `earlier` is the same cluster or one that `current` was restored from. Another set or a rehearsal is not. */
function continues(current: History, earlier: History): boolean {
  // A snapshot in a format below cluster level 3 has no founding id.
  const isSameFounding =
    foundingMismatch(earlier, current) === undefined ||
    (earlier.foundingId === undefined && earlier.generation === current.generation);
  return isSameCluster(earlier.clusterId, current) && isSameFounding;
}

/** A newer release may be able to restore a bad file, so its header decides. An unreadable file may be anyone's. */
async function isOfOtherHistory(backup: Backup, current: History): Promise<boolean> {
  if (backup.state === 'good') return !continues(current, backup.history);
  const text = await readText(createReadStream(backup.path, { end: HEADER_BYTES_MAX })).catch(() => undefined);
  return text === undefined || !isSameCluster(HEADER_CLUSTER.exec(text)?.[1] ?? current.clusterId, current);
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
