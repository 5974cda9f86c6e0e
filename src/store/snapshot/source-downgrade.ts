import { highestOf } from '../../model/ceilings.js';
import { KEYS_LEVEL } from '../../model/cluster-level.js';
import { setMapToWire } from '../../rpc/codec/model.js';
import type { SetMap } from '../../rpc/gen/seqsvr/v1/common.js';
import { ClusterRecord, LevelRecord, StateSnapshot } from '../../rpc/gen/seqsvr/v1/log.js';
import { encodeBlock } from '../state/records.js';
import { BLOCK_PREFIX, LEVEL_KEY, type Section, type Cluster, type StoreState } from '../state/state.js';

/** The kinds of record that both releases read as they are. */
const UNCHANGED_KINDS = new Set(['alloc', 'member', 'removed', 'audit', 'hash']);

/**
 * Rewrites the snapshot `data` of `state` for seqctl 0.1.0 or 0.2.0, which reject a state that has anything unknown in
 * it. The result has the formats of 0.1.0 if those can hold the state, and otherwise those of 0.2.0.
 *
 * It omits what cluster level 3 adds, so it restores like a backup of 0.2.0. Nothing that bounds a counter may be
 * omitted here.
 */
export function downgradeSnapshot(
  data: Uint8Array,
  state: { readonly cluster: Cluster } & Pick<StoreState, 'lineage' | 'block'>,
): { readonly data: Uint8Array; readonly level: number } {
  const { keySlots, writeTimeoutMs, sets: map } = state.cluster;
  const level = keySlots === undefined && writeTimeoutMs === undefined && state.lineage.length === 0 ? 0 : KEYS_LEVEL;
  const entries = map.sets.map(({ name, firstUid, lastUid, seeds, clusterId }) => ({
    name,
    firstUid,
    lastUid,
    seeds,
    clusterId,
  }));
  const sets = map.version === 0 ? undefined : setMapToWire({ version: map.version, home: map.home, sets: entries });
  const records = StateSnapshot.decode(data).records.flatMap(({ key, value }) => {
    if (key === LEVEL_KEY)
      return level === 0 ? [] : [{ key, value: Buffer.from(LevelRecord.encode({ level }).finish()) }];
    if (key === 'cluster') return [{ key, value: downgradeCluster(value, sets) }];
    if (key.startsWith(BLOCK_PREFIX))
      return [{ key, value: downgradeBlock(state.block(Number(key.slice(BLOCK_PREFIX.length)))) }];
    const isKept = key === 'lineage' ? state.lineage.length > 0 : UNCHANGED_KINDS.has(key.split('/')[0] ?? '');
    return isKept ? [{ key, value }] : [];
  });
  return { data: StateSnapshot.encode({ records }).finish(), level };
}

/** Keeps only the fields that 0.2.0 knows, and folds all own ceilings into maxSeq. */
function downgradeBlock(sections: readonly Section[]): Buffer {
  // Equal neighbours stay one object, which is encoded once.
  const known = new Map<Section, Section>();
  for (const section of new Set(sections)) {
    const { owner, epoch, base, maxSeq, ceilings, next, handoff, isPinned } = section;
    known.set(section, { owner, epoch, base, maxSeq: highestOf(maxSeq, ceilings), next, handoff, isPinned });
  }
  return Buffer.from(encodeBlock(sections.map((section) => known.get(section) ?? section)));
}

/** Keeps only the fields that 0.2.0 knows. */
function downgradeCluster(value: Uint8Array, sets: SetMap | undefined): Buffer {
  const {
    clusterId,
    routingVersion,
    geometry,
    lease,
    raiseBy,
    policy,
    auditCount,
    leaseNumber,
    keySlots,
    writeTimeoutMs,
  } = ClusterRecord.decode(value);
  const known = {
    clusterId,
    routingVersion,
    geometry,
    lease,
    raiseBy,
    policy,
    sets,
    auditCount,
    leaseNumber,
    keySlots,
    writeTimeoutMs,
  };
  return Buffer.from(ClusterRecord.encode({ ...ClusterRecord.decode(new Uint8Array()), ...known }).finish());
}
