import { existsSync } from 'node:fs';
import { mkdir, readdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { assert } from '../../base/assert.ts';
import { renameDurably, syncDirectory, syncTree } from '../../base/durable-file.ts';
import { SeqError } from '../../base/errors.ts';
import { statIfExists } from '../../base/file-stats.ts';
import type { Random } from '../../base/random.ts';
import type { AllocId } from '../../model/ids.ts';
import { EMPTY_CONF_STATE } from '../../raft/types.ts';
import type { ConfiguredMember } from '../bootstrap.ts';
import { generationAfter } from '../state/lift.ts';
import type { Replica } from '../state/replica.ts';
import { recordAudit } from '../state/result.ts';
import { type DataDir, isVolumeEntry, openDataDir } from '../storage/data-dir.ts';
import type { Disk } from '../storage/database.ts';
import { DiskStorage } from '../storage/raft-storage.ts';
import { keepAllocs, restoreState } from './restart-state.ts';

/** The prefix of the folder in which the data directories are built. An interrupted restore leaves it behind. */
const PARTIAL = '.restore-';

export interface RestoreOptions {
  /** The verified state of a snapshot (`stateOf` in file.ts), taken at log position `at`. The restore modifies it. */
  readonly replica: Replica;
  readonly at: { readonly index: number; readonly term: number };
  /** The id of the new cluster, which must differ from the old id. */
  readonly clusterId: string;
  /** The initial voters of the new cluster. */
  readonly members: readonly ConfiguredMember[];
  /** The AllocSvrs of the new cluster. Absent: those of the snapshot. */
  readonly allocs?: readonly AllocId[];
  readonly bump: bigint;
  /** The generation of the data that is replaced, which the new one must exceed too. */
  readonly replacedGeneration?: number;
  /** See BumpEstimate. Absent: 0. */
  readonly importedPercent?: number | undefined;
  /** The restore is for practice, and the old cluster is still live. */
  readonly isRehearsal: boolean;
  /** The set belongs to another set's map, so its key slots are retired. */
  readonly isMember?: boolean | undefined;
  /** A missing or empty folder or volume. It receives one data directory per member, named after the member. */
  readonly folder: string;
  /** The folder may hold other entries, such as backups. */
  readonly isFolderShared?: boolean;
  readonly wallMs: number;
  readonly random: Random;
}

export interface RestoreReport {
  readonly oldClusterId: string;
  readonly clusterId: string;
  readonly oldGeneration: number;
  readonly newGeneration: number;
  readonly bump: bigint;
  readonly sectionsLifted: number;
  readonly dataDirs: readonly string[];
  /** Where the data that was replaced is now, if there was any. */
  readonly oldData?: string;
}

/**
 * Creates the data directories of a new cluster from a snapshot. Each appears complete or not at all. All members
 * must use directories from the same call, because they must start with identical state. Throws INVALID_ARGUMENT if the
 * folder is not empty or the cluster id is unchanged, and OUT_OF_RANGE like `restoreState`.
 */
export async function restoreStores(options: RestoreOptions): Promise<RestoreReport> {
  const { folder, members, clusterId, random, replica } = options;
  const old = replica.state.cluster;
  assert(old !== undefined, 'a snapshot that was checked has a cluster');
  if (old.clusterId === clusterId)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `cluster ${clusterId} is the one the snapshot was taken of: a restored cluster must have a new id`,
    );
  if (options.isFolderShared !== true) await requireEmptyFolder(folder);
  // An existing folder stays, because it may be a mount point, and its parent may be read-only.
  const isInPlace = existsSync(folder);
  const partial = join(isInPlace ? folder : dirname(folder), PARTIAL + random.id128());
  await mkdir(partial);
  try {
    // Create all identities first, because every directory's state lists all of them.
    const dataDirs: DataDir[] = [];
    for (const { id, name } of members)
      dataDirs.push(await openDataDir(join(partial, name), { clusterId, nodeId: id, random }));
    const { newGeneration, sectionsLifted } = await restoreInto(
      options,
      dataDirs.map((dataDir) => ({ dataDir })),
    );
    await syncTree(partial);
    if (isInPlace) await moveInto(folder, partial);
    else await renameDurably(partial, folder);
    const created = { dataDirs: members.map(({ name }) => join(folder, name)), sectionsLifted, bump: options.bump };
    return { oldClusterId: old.clusterId, clusterId, oldGeneration: old.version.generation, newGeneration, ...created };
  } catch (error) {
    await rm(partial, { recursive: true, force: true });
    throw error;
  }
}

/** Moves the finished directories up, and removes what this restore and interrupted ones have left. */
async function moveInto(folder: string, partial: string): Promise<void> {
  for (const name of await readdir(partial)) await renameDurably(join(partial, name), join(folder, name));
  for (const name of await readdir(folder))
    if (name.startsWith(PARTIAL)) await rm(join(folder, name), { recursive: true });
  await syncDirectory(folder);
}

type StateOptions = Omit<RestoreOptions, 'folder' | 'random'>;

/** The empty data directory of one member. `disk` replaces the real disk in the simulator. */
interface EmptyStore {
  readonly dataDir: DataDir;
  readonly disk?: Disk;
}

/** Rewrites the snapshot's state for the new cluster, and installs it in the directory of every member. */
export async function restoreInto(
  options: StateOptions,
  targets: readonly EmptyStore[],
): Promise<Pick<RestoreReport, 'newGeneration' | 'sectionsLifted'>> {
  const result = rewriteState(
    options,
    targets.map(({ dataDir }) => dataDir),
  );
  for (const target of targets) await installState(target, options);
  return result;
}

async function requireEmptyFolder(folder: string): Promise<void> {
  if (statIfExists(dirname(folder)) === undefined)
    throw new SeqError('INVALID_ARGUMENT', `there is no folder ${dirname(folder)}`);
  if (!existsSync(folder)) return;
  const names = (await readdir(folder)).filter((name) => !isVolumeEntry(name) && !name.startsWith(PARTIAL));
  if (names.length > 0)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `folder ${folder} is not empty (it holds ${names.slice(0, 3).join(', ')}): choose another one`,
    );
}

function rewriteState(options: StateOptions, dataDirs: readonly DataDir[]) {
  const { replica, members, clusterId, bump, importedPercent, wallMs, at, isRehearsal, isMember } = options;
  const old = replica.state.cluster;
  assert(old !== undefined, 'a snapshot that was checked has a cluster');
  const generation = generationAfter(Math.max(old.version.generation, options.replacedGeneration ?? 0), wallMs);
  const known = members.map(({ id, name, peerAddress, address }) => {
    const nodeUuid = dataDirs.find(({ identity }) => identity.nodeId === id)?.identity.nodeUuid;
    assert(nodeUuid !== undefined, 'every member has a data directory');
    return { id, name, peerAddress, address, nodeUuid };
  });
  const sectionsLifted = replica.amend(startPosition(options), (state) => {
    const sectionCount = restoreState(state, {
      generation,
      bump,
      importedPercent,
      clusterId,
      members: known,
      isRehearsal,
      isMember,
      wallMs,
    });
    if (options.allocs !== undefined) keepAllocs(state, options.allocs);
    const reason = `from a snapshot of cluster ${old.clusterId} at index ${at.index}, with a jump of ${bump}`;
    recordAudit(state, {
      kind: 'restore',
      reason,
      atMs: Math.round(wallMs),
      term: startPosition(options).term,
      sectionCount,
    });
    return sectionCount;
  });
  return { newGeneration: generation, sectionsLifted };
}

/** Installs the state as a joining member would, so that an unfinished directory can never bootstrap a cluster. */
async function installState({ dataDir, disk }: EmptyStore, options: StateOptions): Promise<void> {
  const { replica, members } = options;
  const state = replica.parseSnapshot(replica.snapshot());
  assert(state !== undefined, 'a snapshot made here can be read here');
  const failures: unknown[] = [];
  const { storage } = await DiskStorage.open(dataDir, { type: 'joining' }, (error) => failures.push(error), disk);
  const at = startPosition(options);
  const voters = members.map(({ id }) => id).sort((one, other) => one - other);
  try {
    const hardState = { term: at.term, votedFor: undefined, commitIndex: at.index };
    await storage.install({ ...at, confState: { ...EMPTY_CONF_STATE, voters }, hardState, state });
  } finally {
    await storage.close();
  }
  if (failures.length > 0) throw failures[0];
}

/** The log position at which the new cluster starts, just above the snapshot. */
function startPosition({ at }: StateOptions): { readonly index: number; readonly term: number } {
  return { index: at.index + 1, term: at.term + 1 };
}
