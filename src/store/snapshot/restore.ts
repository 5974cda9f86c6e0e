import { existsSync, statSync } from 'node:fs';
import { mkdir, readdir, rename, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { assert } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import { EMPTY_CONF_STATE } from '../../raft/types.js';
import type { ConfiguredMember } from '../bootstrap.js';
import type { Replica } from '../state/replica.js';
import { recordAudit } from '../state/result.js';
import { type DataDir, openDataDir, syncDirectory } from '../storage/data-dir.js';
import type { Disk } from '../storage/database.js';
import { DiskStorage } from '../storage/raft-storage.js';
import { generationAfter, restoreState } from './restart-state.js';

export interface RestoreOptions {
  /** The verified state of a snapshot (`stateOf` in file.ts), taken at log position `at`. The restore modifies it. */
  readonly replica: Replica;
  readonly at: { readonly index: number; readonly term: number };
  /** The id of the new cluster, which must differ from the old id. */
  readonly clusterId: string;
  /** The initial voters of the new cluster. */
  readonly members: readonly ConfiguredMember[];
  readonly bump: bigint;
  /** See BumpEstimate. Absent: 0. */
  readonly importedPercent?: number | undefined;
  /** The restore is for practice, and the old cluster is still live. */
  readonly isRehearsal: boolean;
  /** The set belongs to another set's map, so its key slots are retired. */
  readonly isMember?: boolean | undefined;
  /** A missing or empty folder. It receives one data directory per member, named after the member. */
  readonly folder: string;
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
}

/**
 * Creates the data directories of a new cluster from a snapshot, atomically by renaming a temporary folder. All members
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
  await requireEmptyFolder(folder);
  const partial = join(dirname(folder), `.restore-${random.id128()}`);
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
    await syncDirectory(partial);
    await rename(partial, folder);
    await syncDirectory(dirname(folder));
    const created = { dataDirs: members.map(({ name }) => join(folder, name)), sectionsLifted, bump: options.bump };
    return { oldClusterId: old.clusterId, clusterId, oldGeneration: old.version.generation, newGeneration, ...created };
  } catch (error) {
    await rm(partial, { recursive: true, force: true });
    throw error;
  }
}

type StateOptions = Omit<RestoreOptions, 'folder' | 'random'>;

/** The empty data directory of one member. `disk` replaces the real disk in the simulator. */
interface RestoreTarget {
  readonly dataDir: DataDir;
  readonly disk?: Disk;
}

/** Rewrites the snapshot's state for the new cluster, and installs it in the directory of every member. */
export async function restoreInto(
  options: StateOptions,
  targets: readonly RestoreTarget[],
): Promise<Pick<RestoreReport, 'newGeneration' | 'sectionsLifted'>> {
  const result = rewriteState(
    options,
    targets.map(({ dataDir }) => dataDir),
  );
  for (const target of targets) await installState(target, options);
  return result;
}

async function requireEmptyFolder(folder: string): Promise<void> {
  if (!existsSync(dirname(folder))) throw new SeqError('INVALID_ARGUMENT', `there is no folder ${dirname(folder)}`);
  if (!existsSync(folder)) return;
  // A rename cannot replace a mount point.
  if (statSync(folder).dev !== statSync(dirname(folder)).dev)
    throw new SeqError('INVALID_ARGUMENT', `folder ${folder} is a volume of its own: choose a new folder in it`);
  const names = await readdir(folder);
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
  const generation = generationAfter(old.version.generation, wallMs);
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
    });
    const reason = `from a snapshot of cluster ${old.clusterId} at index ${at.index}, lifted by ${bump}`;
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
async function installState({ dataDir, disk }: RestoreTarget, options: StateOptions): Promise<void> {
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
