import { optional, SeqError } from '../../base/errors.ts';
import { ceilingOf, slotsOf } from '../../model/ceilings.ts';
import { NEWEST_LEVEL } from '../../model/cluster-level.ts';
import type { AllocId } from '../../model/ids.ts';
import { DEFAULT_JUMP_RATE } from '../../model/jump.ts';
import { LINEAGE_MAX, NO_SETS, SEEDS_MAX, type SetMap } from '../../model/sets.ts';
import { RAISE_AHEAD_MAX } from '../../model/window.ts';
import type { Member } from '../state/command.ts';
import { type AgeOrigin, firstAge, jumpRateOf, SAFETY_FACTOR } from '../state/data-age.ts';
import { importedInto } from '../state/imports.ts';
import { type Lift, liftAll } from '../state/lift.ts';
import { AUDIT_MAX, type Cluster, type StoreState } from '../state/state.ts';
import { isJoiningMember } from '../storage/data-dir.ts';
import type { Growth } from './growth.ts';

/** By default, a forced recovery allows for this many lost raises of the largest size. */
const RECOVERY_RAISES = 100n;
/** The parameters that a forced recovery and a restore share. */
interface RestartOptions extends Lift {
  /** Must exceed the old generation, so that clients move to the new cluster and never back. */
  readonly generation: number;
}

export interface Recovery extends RestartOptions {
  /** The only member from now on. */
  readonly member: Member;
}

export interface Restoration extends RestartOptions {
  /** The id of the new cluster. */
  readonly clusterId: string;
  /** The time of the restore, in Unix ms. The data ages from then on. */
  readonly wallMs: number;
  /** The initial voters of the new cluster. */
  readonly members: readonly Member[];
  /** The old cluster is still live, so its clients must not accept the new cluster as its successor. */
  readonly isRehearsal: boolean;
  /** The set belongs to another set's map, which an old snapshot may not know. Its key slots are retired. */
  readonly isMember?: boolean | undefined;
}

/** The facts from which the bump of a restore is estimated. */
export interface BumpInput {
  readonly raiseBy: bigint;
  /** How far traffic has lifted the highest ceiling since `generation` began (`trafficOf`). */
  readonly maxSeq: bigint;
  /** The Unix time in seconds of the bootstrap, or of the oldest generation that the snapshot knows. */
  readonly generation: number;
  /** See `restoreRateOf`. */
  readonly jumpRate: number;
  readonly takenAtMs: number;
  readonly growth: Growth | undefined;
  /** The wall clock of the machine that performs the restore. */
  readonly nowMs: number;
}

/** The bump of a restore and the terms of its calculation. */
export interface BumpEstimate {
  readonly ageMs: number;
  /** The peak growth that the leader measured, or `undefined` if it had no measurement. */
  readonly observedPerSecond: number | undefined;
  /** The average growth of the highest section since the bootstrap. */
  readonly meanPerSecond: number;
  readonly safetyFactor: number;
  readonly byRate: bigint;
  /** One window, which a single raise may have added right after the snapshot. */
  readonly least: bigint;
  readonly jumpRate: number;
  /** The age times `jumpRate`. */
  readonly byAge: bigint;
  readonly bump: bigint;
  /**
   * The traffic of counters below an imported one does not show in maxSeq, and one of them may be about to overtake it.
   * Such a section therefore also rises by this percentage of its imports, at most 100. That covers a counter that
   * keeps its average rate, unless the snapshot is older than the cluster was when it was taken.
   */
  readonly importedPercent: number;
}

/**
 * Rewrites the state for a forced recovery (allocation rule 8). It retires all owners and incarnations, bumps every
 * section, and makes `member` the only member. Returns the number of sections. Throws INVALID_ARGUMENT if the state is
 * empty or the generation does not grow, and OUT_OF_RANGE if a section would exceed 2^63-1.
 */
export function recoverState(state: StoreState, { member, ...options }: Recovery): number {
  const cluster = requireCluster(state, options);
  const liftedCount = liftAll(state, options);
  for (const { id } of state.members) state.removeMember(id);
  setInitialMembers(state, [member]);
  state.setCluster({ ...cluster, version: { generation: options.generation, value: 1 } });
  return liftedCount;
}

/** Rewrites a snapshot's state for a new cluster, which may reuse member ids. Otherwise works like `recoverState`. */
export function restoreState(
  state: StoreState,
  { clusterId, members, isRehearsal, isMember, wallMs, ...options }: Restoration,
): number {
  const cluster = requireCluster(state, options);
  const servedAtMs = Math.round(wallMs);
  state.setAge({ ...(state.age ?? firstAge(ageOriginOf(state, servedAtMs))), servedAtMs, servedInTerm: 0 });
  const oldAddresses = new Set([...state.members, ...state.allocs].map(({ address }) => address));
  const liftedCount = liftAll(state, options);
  for (const { id } of state.members) state.removeMember(id);
  // A rehearsal would take production's AllocSvrs for stray nodes until its own have registered.
  if (isRehearsal) for (const { id } of state.allocs) state.removeAlloc(id);
  // Members removed from the old cluster are not banned from the new one.
  state.setRemoved([]);
  setInitialMembers(state, members);
  // The new cluster starts at the newest cluster level, which lets it record its lineage.
  state.setLevel(NEWEST_LEVEL);
  state.setLineage(isRehearsal ? [] : [cluster.clusterId, ...state.lineage], { isRehearsal });
  // A rehearsal has no map, which would lead its callers to the other sets in production.
  const sets = isRehearsal ? NO_SETS : restoredMap(state, { cluster, clusterId, oldAddresses });
  const keySlots = isMember && cluster.keySlots ? { ...cluster.keySlots, isRetired: true as const } : cluster.keySlots;
  state.setCluster({
    ...cluster,
    clusterId,
    sets,
    ...optional('keySlots', keySlots),
    version: { generation: options.generation, value: 1 },
  });
  return liftedCount;
}

/** Forgets the other AllocSvrs of a restored state, which would count as absent. New ones become standbys. */
export function keepAllocs(state: StoreState, ids: readonly AllocId[]): void {
  const { cluster, allocs } = state;
  for (const { id } of allocs) if (!ids.includes(id)) state.removeAlloc(id);
  if (cluster?.policy.placement !== 'primary-standby') return;
  const standbys = ids.filter((id) => cluster.policy.standbys.includes(id) || allocs.every((one) => one.id !== id));
  if (standbys.length > 0) state.setCluster({ ...cluster, policy: { ...cluster.policy, standbys: standbys.sort() } });
}

/** Gives the set's own entry the new id and the new stores. Seeds that named no node, such as a load balancer, stay. */
function restoredMap(
  { lineage, members }: StoreState,
  {
    cluster,
    clusterId,
    oldAddresses,
  }: { readonly cluster: Cluster; readonly clusterId: string; readonly oldAddresses: ReadonlySet<string> },
): SetMap {
  const sets = cluster.sets.sets.map((set) => {
    if (set.clusterId !== cluster.clusterId) return set;
    const seeds = new Set([
      ...members.map(({ address }) => address),
      ...set.seeds.filter((seed) => !oldAddresses.has(seed)),
    ]);
    const formerClusterIds = [...new Set([...lineage, ...(set.formerClusterIds ?? [])])].slice(0, LINEAGE_MAX);
    return { ...set, clusterId, formerClusterIds, seeds: [...seeds].slice(0, SEEDS_MAX) };
  });
  return { ...cluster.sets, sets };
}

/**
 * Whether a restore or a forced recovery may have dropped entries from this state's history. Neither may add a record
 * at cluster level 0, so this reads their traces. Where the audit trail cannot rule them out, it errs towards true.
 */
export function mayHaveLostEntries(state: StoreState): boolean {
  const { cluster, removed, members } = state;
  if (wasBumped(state)) return true;
  // A recovery before the first decision leaves no trace in the audit trail, but it replaces every initial member.
  const isReplaced = removed.length > 0 && members.every(({ id }) => isJoiningMember({ nodeId: id }));
  const isInDoubt = isReplaced || (cluster?.auditCount ?? 0) > AUDIT_MAX;
  // Both lift every section, and a base never decreases.
  return isInDoubt && state.uniformRanges().every(({ value }) => value.base > 0n);
}

/** Whether the state records a restore, a forced recovery or a jump. */
function wasBumped({ audit, version, lineage, age }: StoreState): boolean {
  return (
    (age?.liftedBy ?? 0n) > 0n ||
    lineage.length > 0 ||
    audit.some((entry) => entry.kind === 'restore' || entry.version.generation !== version.generation)
  );
}

/** Whether the audit trail shows a forced recovery since the last restore. Jumps begin generations too. */
export function isRecovered({ audit, version }: StoreState): boolean {
  if (audit.length > 0 && audit.at(-1)?.version.generation !== version.generation) return true;
  const firstOfGenerations = audit.filter(
    ({ kind, version: { generation } }, at) =>
      kind === 'recover' || (at > 0 && kind !== 'jump' && generation !== audit[at - 1]?.version.generation),
  );
  return (firstOfGenerations.at(-1)?.kind ?? 'restore') !== 'restore';
}

/** Derives the first age of data below cluster level 4, which last served at `servedAtMs`. */
export function ageOriginOf(state: StoreState, servedAtMs: number): AgeOrigin {
  const { maxSeq, generation } = trafficOf(state);
  return { foundedAtMs: generation * 1000, servedAtMs, liftedBy: highestTraffic(state) - maxSeq };
}

/** The least numbers that a restore adds for each second of age: those of a jump, even if jumps are off. */
export function restoreRateOf(state: StoreState, takenAtMs: number): number {
  const age = state.age ?? firstAge(ageOriginOf(state, takenAtMs));
  return jumpRateOf(state, age, Math.max(DEFAULT_JUMP_RATE, age.jumpRate));
}

/**
 * The default bump of a forced recovery. The number and size of the lost raises are unknown, and a single raise of a
 * busy section can add RAISE_AHEAD_MAX. Numbers are plentiful, so the margin is generous.
 */
export function recoveryBump(raiseBy: bigint): bigint {
  return RECOVERY_RAISES * largest(raiseBy, RAISE_AHEAD_MAX);
}

/**
 * Computes one window + age x max(rate x safety factor, jump rate). That covers the numbers issued since the snapshot
 * unless the rate grew by more than the safety factor, and a later restore starts above an earlier one by as much.
 * Returns `undefined` if the clocks put the snapshot in the future or before the bootstrap.
 */
export function safeBump({
  raiseBy,
  maxSeq,
  generation,
  jumpRate,
  takenAtMs,
  growth,
  nowMs,
}: BumpInput): BumpEstimate | undefined {
  const ageMs = nowMs - takenAtMs;
  const lifeMs = takenAtMs - generation * 1000;
  if (ageMs < 0 || lifeMs < 0) return undefined;
  // Count at least one second, because even a brand-new cluster has its first window.
  const meanPerSecond = Math.ceil(Number(maxSeq) / Math.max(1, lifeMs / 1000));
  const perSecond = Math.max(growth?.maxSeqPerSecond ?? 0, meanPerSecond);
  const byRate = BigInt(Math.ceil((ageMs / 1000) * perSecond * SAFETY_FACTOR));
  const least = largest(raiseBy, RAISE_AHEAD_MAX);
  const rates = { observedPerSecond: growth?.maxSeqPerSecond, meanPerSecond };
  const importedPercent = Math.min(100, Math.ceil((100 * SAFETY_FACTOR * ageMs) / Math.max(1000, lifeMs)));
  const byAge = BigInt(Math.floor(ageMs / 1000)) * BigInt(jumpRate);
  const bump = least + largest(byRate, byAge);
  return { ageMs, ...rates, safetyFactor: SAFETY_FACTOR, byRate, least, jumpRate, byAge, bump, importedPercent };
}

/**
 * The growth and the period of the average rate, without bumps and jumps. Below cluster level 4 their sum is not
 * stored, but they lift all sections alike, so the least used one shows it. Once the audit trail has lost the time of
 * the bootstrap, that rate errs upwards.
 */
export function trafficOf(state: StoreState): Pick<BumpInput, 'maxSeq' | 'generation'> {
  const { sections, imports, audit, version, age } = state;
  const highest = highestTraffic(state);
  if (age !== undefined) return { maxSeq: largest(0n, highest - age.liftedBy), generation: age.foundedAtMs / 1000 };
  if (!wasBumped(state)) return { maxSeq: highest, generation: version.generation };
  const bases = sections.map(({ base }, at) => largest(0n, base - importedInto(imports, at)));
  const lowest = bases.reduce((least, base) => (base < least ? base : least));
  return { maxSeq: highest - lowest, generation: (audit[0]?.version ?? version).generation };
}

/** The highest ceiling, shared or own, without the growth that is known to come from imports. */
export function highestTraffic({ sections, imports }: StoreState): bigint {
  let most = 0n;
  for (const [at, section] of sections.entries())
    for (const slot of slotsOf(section))
      most = largest(most, ceilingOf(section, slot) - importedInto(imports, at, slot));
  return most;
}

function requireCluster({ cluster }: StoreState, { generation }: RestartOptions): Cluster {
  if (cluster === undefined)
    throw new SeqError('INVALID_ARGUMENT', 'this cluster was never founded: there is nothing to recover');
  if (generation <= cluster.version.generation)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the generation must be above ${cluster.version.generation}, got ${generation}`,
    );
  return cluster;
}

function setInitialMembers(state: StoreState, members: readonly Member[]): void {
  for (const member of members)
    state.setMember({ ...member, wantsVote: false, replacesId: undefined, isLeaving: false });
}

function largest(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}
