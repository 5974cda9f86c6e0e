import { formatAge } from '../base/duration.ts';

/** A write needs at most four syncs, so a disk that takes the tolerated 1 s for each stays below this limit. */
export const DISK_WAIT_MAX_MS = 5_000;
/** The time in which a member must store an entry. It may have to finish an earlier write first. */
export const REPLICATION_WAIT_MAX_MS = 2 * DISK_WAIT_MAX_MS;
/** A store that lags by at most this many entries has caught up. The next appends carry the rest. */
const LAG_MAX = 100;

/** Why a store is unhealthy. */
export interface StoreFault {
  readonly kind:
    | 'unreachable'
    | 'quarantined'
    | 'empty'
    | 'replaced'
    | 'diskStalled'
    | 'disconnected'
    | 'behind'
    | 'catchingUp';
  /** Completes a sentence that begins with the store's name. */
  readonly text: string;
}

/** What is known about one store. Facts that a caller lacks are not checked. */
export interface StoreFacts {
  /** Why the store did not answer a request for its status. */
  readonly error?: string | undefined;
  readonly own?: OwnStatus | undefined;
  /** Its entry in the member list. An empty `nodeUuid` is unknown. */
  readonly member?: { readonly id: number; readonly nodeUuid?: string };
  /** The leader that it should follow. */
  readonly leader?: Leadership | undefined;
  readonly progress?: MemberProgress | undefined;
}

interface Leadership {
  readonly term: bigint;
  /** 0 if no leader is known. */
  readonly leaderId: number;
}

/** What a store reports about itself. */
interface OwnStatus extends Leadership {
  readonly nodeId: number;
  readonly nodeUuid: string;
  readonly quarantine?: { readonly reason: string } | undefined;
  readonly awaitsCreation?: boolean | undefined;
  readonly standing?: string;
  readonly diskWaitMs?: bigint | undefined;
  readonly commitIndex: bigint;
  readonly appliedIndex: bigint;
}

/** What the leader reports about a member. */
interface MemberProgress {
  readonly isActive: boolean;
  readonly matchIndex: number | bigint;
  /** In entries. Negative or `undefined` if unknown. */
  readonly lag: number | bigint | undefined;
  /** The member has not stored an entry within REPLICATION_WAIT_MAX_MS. */
  readonly isBehind?: boolean | undefined;
}

/**
 * The health rule that all commands, the console, the stop hook and the leader share. A store is healthy if it persists
 * and replicates. Answering is not enough, because heartbeats need no disk. Returns `undefined` for a healthy store,
 * and otherwise its first fault, with causes before their effects.
 */
export function storeFaultOf({ error, own, member, leader, progress }: StoreFacts): StoreFault | undefined {
  if (error !== undefined) return { kind: 'unreachable', text: `does not answer: ${error}` };
  if (own?.quarantine !== undefined) return { kind: 'quarantined', text: `is quarantined: ${own.quarantine.reason}` };
  if (own?.awaitsCreation)
    return { kind: 'empty', text: 'has no data: its directory is empty; is its volume mounted?' };
  if (own && member && (own.nodeId !== member.id || (member.nodeUuid && own.nodeUuid !== member.nodeUuid))) {
    if (own.standing === 'joining')
      return { kind: 'replaced', text: 'has no data: it waits with an empty directory to rejoin the cluster' };
    const expected = `node ${member.id} with directory ${member.nodeUuid || 'unknown'}`;
    const found = `node ${own.nodeId} with directory ${own.nodeUuid}`;
    return { kind: 'replaced', text: `answers with another data directory: expected ${expected}, found ${found}` };
  }
  const diskWaitMs = Number(own?.diskWaitMs ?? 0n);
  if (diskWaitMs > DISK_WAIT_MAX_MS)
    return { kind: 'diskStalled', text: `cannot persist: a write to its disk has taken ${formatAge(diskWaitMs)}` };
  if (own?.leaderId === 0 && leader === undefined) return { kind: 'disconnected', text: 'knows no leader' };
  // The leader remembers a member as active for a while, so a store that has just restarted must confirm it.
  if (own && leader && !isFollowing(own, leader))
    return { kind: 'disconnected', text: 'runs, but has not rejoined the leader' };
  return (progress && replicationFaultOf(progress)) ?? (own && applyFaultOf(own));
}

export function isFollowing(own: Leadership, leader: Leadership): boolean {
  return own.term === leader.term && own.leaderId === leader.leaderId;
}

function replicationFaultOf({ isActive, isBehind, matchIndex, lag = -1 }: MemberProgress): StoreFault | undefined {
  if (!isActive) return { kind: 'disconnected', text: 'does not answer the leader' };
  if (isBehind) return { kind: 'behind', text: `does not replicate in time: its disk lacks ${lag} entries` };
  if (lag < 0 || (lag > 0 && Number(matchIndex) === 0))
    return { kind: 'catchingUp', text: 'is still catching up: it has acknowledged no entry yet' };
  return lag > LAG_MAX ? { kind: 'catchingUp', text: `is still catching up: it is ${lag} entries behind` } : undefined;
}

function applyFaultOf({ commitIndex, appliedIndex }: OwnStatus): StoreFault | undefined {
  const count = commitIndex - appliedIndex;
  return count > LAG_MAX ? { kind: 'catchingUp', text: `has still to apply ${count} committed entries` } : undefined;
}
