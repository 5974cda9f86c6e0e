import type { Arbiter } from '../arbiter/arbiter.ts';
import { SeqError } from '../base/errors.ts';
import { activeAllocsOf } from '../model/active.ts';
import { bareHostOf } from '../model/address.ts';
import { keepsTogether } from '../store/api/store-service.ts';
import type { MemberView } from '../store/membership.ts';
import type { StoreNode } from '../store/node.ts';
import { wasRemoved } from '../store/state/lift.ts';
import type { Alloc } from '../store/state/state.ts';

export const PLACEMENT_CHECK_EVERY_MS = 1_000;
/** How long the cluster must stay healthy and free of moves first. */
export const LEAVE_AFTER_MS = 5_000;
/** The least time between two attempts of one process. */
export const LEAVE_EVERY_MIN_MS = 600_000;
const VOTERS_MIN = 3;
/** One silent AllocSvr has probably failed by itself. */
const SILENT_MIN = 2;

type PlacedStore = Pick<StoreNode, 'isLeading' | 'raft' | 'state' | 'members'>;

/** The store of a combined process. */
export interface CombinedStore {
  readonly node: StoreNode;
  readonly arbiter: Pick<Arbiter, 'heardMsAgo' | 'isSilent' | 'isUnreachable'>;
}

/**
 * Decides when the store of a combined process gives up its leadership because its own AllocSvr is the only active
 * one. Losing that machine would cost an election before the lease wait could begin. The caller passes the time.
 */
export class LeaderPlacement {
  readonly #allocId: string;
  /** The last term in which this store led while another AllocSvr was active. */
  #standbyTerm: number | undefined;
  #dueAtMs: number | undefined;
  #leftAtMs = Number.NEGATIVE_INFINITY;

  constructor(allocId: string) {
    this.#allocId = allocId;
  }

  /** Call every PLACEMENT_CHECK_EVERY_MS. If it returns true, the caller transfers the leadership. */
  shouldLeave(node: PlacedStore, nowMs: number): boolean {
    const { term, transferTerm } = node.raft;
    const active = node.isLeading ? soleActiveOf(node)?.id : undefined;
    if (active !== undefined && active !== this.#allocId) this.#standbyTerm = term;
    // An operator chose this leader, or its predecessor had a slow disk.
    const isChosen = transferTerm === term && this.#standbyTerm !== term;
    const isMisplaced = active === this.#allocId && !isChosen && isCalm(node);
    this.#dueAtMs = isMisplaced ? (this.#dueAtMs ?? nowMs + LEAVE_AFTER_MS) : undefined;
    if (this.#dueAtMs === undefined || nowMs < Math.max(this.#dueAtMs, this.#leftAtMs + LEAVE_EVERY_MIN_MS))
      return false;
    this.#leftAtMs = nowMs;
    return true;
  }
}

/**
 * Decides when the store of a combined process gives up its leadership because no AllocSvr but its own can reach it, as
 * behind a firewall. It would otherwise assign all sections to its own machine. The caller passes the time.
 */
export class LeaderIsolation {
  readonly #allocId: string;
  #isolatedSinceMs: number | undefined;
  #leftAtMs = Number.NEGATIVE_INFINITY;

  constructor(allocId: string) {
    this.#allocId = allocId;
  }

  /** Call every PLACEMENT_CHECK_EVERY_MS. If it returns true, the caller transfers the leadership. */
  shouldLeave({ node, arbiter }: CombinedStore, nowMs: number): boolean {
    const allocs = node.isLeading ? node.state.allocs.filter((alloc) => !wasRemoved(alloc)) : [];
    const own = allocs.find(({ id }) => id === this.#allocId);
    const others = allocs.filter((alloc) => alloc !== own);
    // In a new cluster, only the policy knows the AllocSvrs that could never register.
    const unregistered = node.state.cluster?.policy.standbys.filter((id) => node.state.alloc(id) === undefined) ?? [];
    const isIsolated =
      own !== undefined &&
      arbiter.heardMsAgo(own.incarnation) !== undefined &&
      !arbiter.isSilent(own.incarnation) &&
      others.length + unregistered.length >= SILENT_MIN &&
      others.every(({ incarnation }) => arbiter.isSilent(incarnation)) &&
      healthyFollowersOf(node).length >= SILENT_MIN;
    this.#isolatedSinceMs = isIsolated ? (this.#isolatedSinceMs ?? nowMs) : undefined;
    if (this.#isolatedSinceMs === undefined) return false;
    // Those that have joined are about to lose their sections. Any other may only be starting.
    const waitMs = others.filter(({ state }) => state === 'joined').length >= SILENT_MIN ? 0 : LEAVE_AFTER_MS;
    if (nowMs < Math.max(this.#isolatedSinceMs + waitMs, this.#leftAtMs + LEAVE_EVERY_MIN_MS)) return false;
    this.#leftAtMs = nowMs;
    return true;
  }
}

/**
 * Chooses the next leader among the healthy followers that probes reach, preferably on another host than the only
 * active AllocSvr. Returns `undefined` if Raft may choose any. Throws UNAVAILABLE if probes rule out all.
 */
export function nextLeaderOf({ node, arbiter }: CombinedStore): string | undefined {
  const active = soleActiveOf(node);
  const closed = node.state.allocs.filter(
    ({ state, incarnation }) => state === 'joined' && arbiter.isUnreachable(incarnation, 1),
  );
  const reachable = healthyFollowersOf(node).filter((voter) => !closed.some((alloc) => shareHost(voter, alloc)));
  const standby = active && reachable.find((voter) => !shareHost(voter, active));
  if (closed.length === 0) return standby?.name;
  if (reachable.length === 0) throw new SeqError('UNAVAILABLE', 'probes reach the machine of no healthy voter');
  return (standby ?? reachable[0])?.name;
}

function healthyFollowersOf({ members }: PlacedStore): readonly MemberView[] {
  return members.list().filter(({ role, isLeader, fault }) => role === 'voter' && !isLeader && !fault);
}

function shareHost(voter: MemberView, alloc: Alloc): boolean {
  return bareHostOf(voter.address) === bareHostOf(alloc.address);
}

function soleActiveOf({ state }: PlacedStore): Alloc | undefined {
  const table = keepsTogether(state) ? state.table() : undefined;
  const [id] = table === undefined ? [] : activeAllocsOf(table, true);
  return id && state.alloc(id);
}

function isCalm({ state, members }: PlacedStore): boolean {
  const all = members.list();
  return (
    all.filter(({ role }) => role === 'voter').length >= VOTERS_MIN &&
    all.every(({ role, fault }) => role !== 'leaving' && fault === undefined) &&
    state.cluster?.policy.isPaused === false &&
    state.ownedRanges().every(({ next }) => next === undefined)
  );
}
