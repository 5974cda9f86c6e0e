import { SeqError } from '../../base/errors.js';
import { NEWEST_LEVEL } from '../../model/cluster-level.js';
import { type Incarnation, SEQ_MAX, toEpoch, toSeq } from '../../model/ids.js';
import { RAISE_AHEAD_MAX } from '../../model/window.js';
import type { Member } from '../state/command.js';
import type { Cluster, Section, StoreState } from '../state/state.js';
import type { Growth } from './growth.js';

/** Nobody's run: it stands in for the run of an AllocSvr that was retired. */
const NO_INCARNATION = '0'.repeat(32) as Incarnation;

/** What a forced recovery and a restore do alike. */
interface Beginning {
  /** Higher than the one before: clients of the old cluster accept the new one, and never the reverse. */
  readonly generation: number;
  /** Added to every maxSeq: more than what this state does not know of can have granted. */
  readonly bump: bigint;
}

export interface Recovery extends Beginning {
  /** The only member from now on. */
  readonly member: Member;
}

export interface Restoration extends Beginning {
  /** Of the new cluster. */
  readonly clusterId: string;
  /** Its founding voters. */
  readonly members: readonly Member[];
  /** Beside the living cluster, for practice: nobody who knows that one may take this for it. */
  readonly isRehearsal: boolean;
}

/**
 * The state of a cluster that begins anew from what one member had (DESIGN 3.1): every owner and every run is retired, every
 * section is lifted, and nobody but `member` is a member. Returns how many sections were lifted. Throws INVALID_ARGUMENT
 * when there is nothing to recover or the generation does not grow, OUT_OF_RANGE when a section would pass 2^63-1.
 */
export function recoverState(state: StoreState, { member, ...beginning }: Recovery): number {
  const cluster = foundedIn(state, beginning);
  const liftedCount = retire(state, beginning);
  for (const { id } of state.members) state.removeMember(id);
  setFounders(state, [member]);
  state.setCluster({ ...cluster, version: { generation: beginning.generation, value: 1 } });
  return liftedCount;
}

/** The same for another cluster, which begins from a snapshot of this one. Its members may have the ids of the old ones. Throws as `recoverState`. */
export function restoreState(state: StoreState, { clusterId, members, isRehearsal, ...beginning }: Restoration): number {
  const cluster = foundedIn(state, beginning);
  const liftedCount = retire(state, beginning);
  for (const { id } of state.members) state.removeMember(id);
  // Former members are former only where they were members: ids and directories of another cluster say nothing here.
  state.setRemoved([]);
  setFounders(state, members);
  // This program made it, and it must be able to prove whose successor it is.
  state.setLevel(NEWEST_LEVEL);
  state.setLineage(isRehearsal ? [] : [cluster.clusterId, ...state.lineage]);
  const sets = cluster.sets.sets.map((set) => (set.clusterId === cluster.clusterId ? { ...set, clusterId } : set));
  state.setCluster({ ...cluster, clusterId, sets: { ...cluster.sets, sets }, version: { generation: beginning.generation, value: 1 } });
  return liftedCount;
}

function foundedIn({ cluster }: StoreState, { generation }: Beginning): Cluster {
  if (cluster === undefined) throw new SeqError('INVALID_ARGUMENT', 'this cluster was never founded: there is nothing to recover');
  if (generation <= cluster.version.generation)
    throw new SeqError('INVALID_ARGUMENT', `the generation must be above ${cluster.version.generation}, got ${generation}`);
  return cluster;
}

/** One that never had an owner by this state may have had one since: it is lifted too. */
function retire(state: StoreState, { bump }: Beginning): number {
  // Neighbours that share a value share the lifted one.
  const known = new Map<Section, Section>();
  for (const [number, section] of state.sections.entries()) {
    const lifted = known.get(section) ?? liftedFrom(section, { bump, number });
    known.set(section, lifted);
    state.setSection(number, lifted);
  }
  for (const alloc of state.allocs) {
    // Its runs are former ones now: none of them can come back, and a new one registers as ever.
    state.setAlloc({ ...alloc, incarnation: NO_INCARNATION, former: [alloc.incarnation, ...alloc.former], state: 'gone' });
  }
  return state.sections.length;
}

function liftedFrom(section: Section, { bump, number }: { readonly bump: bigint; readonly number: number }): Section {
  const { epoch, maxSeq, isPinned } = section;
  const lifted = maxSeq + bump;
  if (lifted > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `section ${number} is at ${maxSeq}: with ${bump} more it would pass ${SEQ_MAX}`);
  // What any former epoch handed out lies at or below it.
  const base = toSeq(lifted);
  return { owner: undefined, epoch: toEpoch(epoch + 1), base, maxSeq: base, next: undefined, handoff: undefined, isPinned };
}

function setFounders(state: StoreState, members: readonly Member[]): void {
  for (const member of members) state.setMember({ ...member, wantsVote: false, replacesId: undefined, isLeaving: false });
}

/** A bump beyond it would only use up numbers: 2^63 of them are all there are. */
export const BUMP_MAX = 2n ** 48n;
/** In a forced recovery, unless the operator knows better: above so many raises of the largest size. */
const RECOVERY_RAISES = 100n;
/** In a restore: so much faster may numbers have been used since the snapshot than ever before it. */
export const SAFETY_FACTOR = 10;

/**
 * What a forced recovery lifts by. Lost are raises that the others committed after this node's last entry, and nobody is left to say how
 * many or how large: a busy section opens RAISE_AHEAD_MAX with a single one. Numbers cost nothing, so it is a hundred of those.
 */
export function recoveryBump(raiseBy: bigint): bigint {
  return RECOVERY_RAISES * largest(raiseBy, RAISE_AHEAD_MAX);
}

/** The generation of whatever begins anew: higher than the one before, and than that of anything begun anew earlier from the same state. */
export function generationAfter(oldGeneration: number, wallMs: number): number {
  return Math.max(oldGeneration + 1, Math.floor(wallMs / 1000));
}

/** What is known of the cluster that a snapshot was taken of. */
export interface Past {
  readonly raiseBy: bigint;
  /** The highest of any section in the snapshot. */
  readonly maxSeq: bigint;
  /** Unix seconds of the founding, or of what it last began anew from. */
  readonly generation: number;
  readonly takenAtMs: number;
  readonly growth: Growth | undefined;
  /** Of whoever restores. */
  readonly nowMs: number;
}

/** How the bump of a restore is worked out, in its parts. */
export interface BumpSum {
  readonly ageMs: number;
  /** Numbers a second of the busiest section, in its busiest minute that a leader saw. Undefined: none did. */
  readonly observedPerSecond: number | undefined;
  /** Numbers a second of the highest section, on average since the founding. */
  readonly meanPerSecond: number;
  readonly safetyFactor: number;
  readonly byRate: bigint;
  /** One window of a section: what a single raise may have opened right after the snapshot. */
  readonly least: bigint;
  readonly bump: bigint;
}

/**
 * max(one window of a section, age x rate x safety factor): more than what can have been handed out since the snapshot, if numbers
 * were not used ten times as fast as ever seen. Undefined: it cannot be worked out, for by the clock here the snapshot, or the
 * founding, lies in the future.
 */
export function safeBump({ raiseBy, maxSeq, generation, takenAtMs, growth, nowMs }: Past): BumpSum | undefined {
  const ageMs = nowMs - takenAtMs;
  const lifeMs = takenAtMs - generation * 1000;
  if (ageMs < 0 || lifeMs < 0) return undefined;
  // A cluster that is younger than a second has its first window and no more.
  const meanPerSecond = Math.ceil(Number(maxSeq) / Math.max(1, lifeMs / 1000));
  const perSecond = Math.max(growth?.maxSeqPerSecond ?? 0, meanPerSecond);
  const byRate = BigInt(Math.ceil((ageMs / 1000) * perSecond * SAFETY_FACTOR));
  const least = largest(raiseBy, RAISE_AHEAD_MAX);
  const rates = { observedPerSecond: growth?.maxSeqPerSecond, meanPerSecond };
  return { ageMs, ...rates, safetyFactor: SAFETY_FACTOR, byRate, least, bump: largest(byRate, least) };
}

function largest(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}
