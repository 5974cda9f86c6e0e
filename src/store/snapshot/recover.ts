import { assert } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import { decodeConfChange } from '../../raft/conf-change.ts';
import { EMPTY_CONF_STATE, type Index } from '../../raft/types.ts';
import { generationAfter } from '../state/lift.ts';
import { Replica } from '../state/replica.ts';
import { recordAudit } from '../state/result.ts';
import {
  dataDirOf,
  drawJoiningId,
  type Identity,
  readIdentityFile,
  readQuarantine,
  replaceIdentityFile,
} from '../storage/data-dir.ts';
import { CorruptionError } from '../storage/errors.ts';
import { DiskStorage, type OpenedStorage } from '../storage/raft-storage.ts';
import { recoverState, recoveryBump } from './restart-state.ts';

export interface RecoverOptions {
  readonly dataDir: string;
  readonly clusterId: string;
  /** The name and addresses of this node after the recovery. */
  readonly member: { readonly name: string; readonly peerAddress: string; readonly address: string };
  /** Defaults to `recoveryBump`. */
  readonly bump: bigint | undefined;
  readonly wallMs: number;
  readonly random: Random;
  /** Gets the addresses of the members in the data. If it rejects, the directory stays unchanged. */
  readonly checkMembers?: (addresses: readonly string[]) => Promise<void>;
}

export interface RecoveryReport {
  readonly clusterId: string;
  readonly oldGeneration: number;
  readonly newGeneration: number;
  readonly bump: bigint;
  readonly sectionsLifted: number;
  /** Entries that the recovery applied although this node did not know them to be committed. */
  readonly uncommittedEntriesTaken: number;
  readonly lastIndex: Index;
  readonly membersDropped: readonly string[];
  readonly nodeId: number;
  readonly nodeUuid: string;
}

/**
 * Converts a member's data directory into a single-node cluster after the majority is permanently lost. This offline
 * step is a last resort. The member's whole log counts as committed, and entries that it lacks are lost. An interrupted
 * recovery can be repeated. Throws INVALID_ARGUMENT if the directory is in use, and CorruptionError if it is corrupt.
 */
export async function recoverStore(options: RecoverOptions): Promise<RecoveryReport> {
  const { dataDir, clusterId, random } = options;
  const next: Identity = { clusterId, nodeId: drawJoiningId(random), nodeUuid: random.id128() };
  let report: RecoveryReport | undefined;
  const change = async (opened: OpenedStorage, target: Identity): Promise<void> => {
    report = await recover(opened, target, options);
  };
  const check = ({ state }: OpenedStorage) =>
    options.checkMembers?.(new Replica(state, () => undefined).state.members.map(({ address }) => address));
  const identity = await reidentify(dataDir, next, change, check);
  assert(report !== undefined, 'a recovery produces a report');
  return { ...report, nodeId: identity.nodeId, nodeUuid: identity.nodeUuid };
}

/**
 * Gives an offline data directory the identity `next`, after `change` has rewritten its contents. An interrupted call
 * can be repeated, and no store starts on the directory until it completes. The repeat keeps the identity of the first
 * attempt, and `change` may see its own earlier result. `check` can reject before any write. Returns the final
 * identity.
 *
 * Throws INVALID_ARGUMENT if the directory is in use or empty, and CorruptionError if it is corrupt.
 */
export async function reidentify(
  path: string,
  next: Identity,
  change: (opened: OpenedStorage, target: Identity) => Promise<void>,
  check?: (opened: OpenedStorage) => Promise<void> | undefined,
): Promise<Identity> {
  const quarantine = await readQuarantine(path);
  if (quarantine !== undefined)
    throw new CorruptionError(`data directory ${path} is quarantined: ${quarantine.reason}`);
  const found = await readIdentityFile(path);
  if (found?.state !== 'ready') throw new SeqError('INVALID_ARGUMENT', `data directory ${path} contains no store data`);
  const target = found.next ?? next;
  const dataDir = dataDirOf(path, found, target);
  const failures: unknown[] = [];
  // Open BEFORE writing anything, so that a directory that is in use or corrupt stays untouched.
  const opened = await DiskStorage.open(dataDir, { type: 'joining' }, (error) => failures.push(error));
  try {
    await check?.(opened);
    // The database lock is held. From here on, a starting store reports an interrupted recovery.
    await replaceIdentityFile(path, { ...found, next: target });
    await change(opened, target);
    await opened.storage.reidentify(target);
  } finally {
    await opened.storage.close();
  }
  if (failures.length > 0) throw failures[0];
  await replaceIdentityFile(path, {
    clusterId: target.clusterId,
    nodeId: target.nodeId,
    nodeUuid: target.nodeUuid,
    format: 1,
    state: 'ready',
  });
  return target;
}

async function recover(opened: OpenedStorage, identity: Identity, options: RecoverOptions): Promise<RecoveryReport> {
  const { storage, hardState, appliedIndex } = opened;
  const replica = applyAll(opened);
  const { cluster, members } = replica.state;
  const oldGeneration = cluster?.version.generation ?? 0;
  const newGeneration = generationAfter(oldGeneration, options.wallMs);
  const bump = options.bump ?? recoveryBump(cluster?.raiseBy ?? 0n);
  const member = { id: identity.nodeId, nodeUuid: identity.nodeUuid, ...options.member };
  const at = { index: storage.lastIndex + 1, term: hardState.term + 1 };
  const sectionsLifted = replica.amend(at, (state) => {
    const sectionCount = recoverState(state, { generation: newGeneration, bump, member });
    // A jump may follow at once, and would otherwise hide the recovery.
    const reason = `forced on ${member.name}, with a jump of ${bump}`;
    recordAudit(state, { kind: 'recover', reason, atMs: Math.round(options.wallMs), term: at.term, sectionCount });
    return sectionCount;
  });
  const state = replica.parseSnapshot(replica.snapshot());
  assert(state !== undefined, 'a snapshot made here can be read here');
  const lastIndex = storage.lastIndex;
  await storage.install({
    ...at,
    confState: { ...EMPTY_CONF_STATE, voters: [identity.nodeId] },
    hardState: { term: at.term, votedFor: undefined, commitIndex: at.index },
    state,
  });
  return {
    clusterId: identity.clusterId,
    oldGeneration,
    newGeneration,
    bump,
    sectionsLifted,
    uncommittedEntriesTaken: lastIndex - Math.max(hardState.commitIndex, appliedIndex),
    lastIndex,
    membersDropped: members.filter(({ id }) => id !== identity.nodeId).map(({ name, id }) => `${name} (${id})`),
    nodeId: identity.nodeId,
    nodeUuid: identity.nodeUuid,
  };
}

/** Applies the whole log, because no majority is left to decide which entries were committed. */
export function applyAll({
  state,
  storage,
  appliedIndex,
}: Pick<OpenedStorage, 'state' | 'storage' | 'appliedIndex'>): Replica {
  const replica = new Replica(state, () => undefined);
  for (let index = appliedIndex + 1; index <= storage.lastIndex; index += 1) {
    const [entry] = storage.entries(index, index, 0);
    assert(entry !== undefined, 'the log has every entry up to its last');
    if (entry.type === 'confChange') {
      const change = decodeConfChange(entry.data);
      assert(change !== undefined, 'a membership change in the log can be read');
      replica.applyConfChange(entry, change);
    } else if (entry.data.length > 0) replica.apply(entry);
  }
  return replica;
}
