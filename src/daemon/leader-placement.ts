import { activeAllocsOf } from '../model/active.js';
import { bareHostOf } from '../model/address.js';
import { keepsTogether } from '../store/api/store-service.js';
import type { StoreNode } from '../store/node.js';
import type { Alloc } from '../store/state/state.js';

export const PLACEMENT_CHECK_EVERY_MS = 1_000;
/** How long the cluster must stay healthy and free of moves first. */
export const LEAVE_AFTER_MS = 5_000;
/** The least time between two attempts of one process. */
export const LEAVE_EVERY_MIN_MS = 600_000;
const VOTERS_MIN = 3;

type PlacedStore = Pick<StoreNode, 'isLeading' | 'raft' | 'state' | 'members'>;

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

/** Names a healthy follower on another host than the only active AllocSvr, or returns `undefined` if none is known. */
export function standbyVoterOf(node: PlacedStore): string | undefined {
  const active = soleActiveOf(node);
  const followers = node.members.list().filter(({ role, isLeader, fault }) => role === 'voter' && !isLeader && !fault);
  return active && followers.find(({ address }) => bareHostOf(address) !== bareHostOf(active.address))?.name;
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
