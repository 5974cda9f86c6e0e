import { Arbiter } from '../arbiter/arbiter.ts';
import type { Candidate, ClusterView, OwnedRange, Move } from '../arbiter/cluster-view.ts';
import type { ArbiterOptions, ArbiterPort, Decision } from '../arbiter/port.ts';
import type { Clock } from '../base/clock.ts';
import { sectionCountOf } from '../model/geometry.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import { stableAfterMsOf } from '../model/stable.ts';
import { isSame, type Version } from '../model/version.ts';
import type { PlacementPort, PlannedMove } from '../store/arbiter-port.ts';
import type { StoreNode } from '../store/node.ts';
import type { ApplyResult } from '../store/state/result.ts';
import type { Alloc, StoreState } from '../store/state/state.ts';

/** Maximum ranges in one decision. At about 100 bytes each, the entry stays far below a peer's frame limit. */
const RANGES_PER_DECISION_MAX = 10_000;
/**
 * Maximum sections in one decision, where equal neighbours count as one. Every store applies an entry in one turn, at
 * about 10 µs for each, and must not miss an election timeout meanwhile.
 */
export const WINDOWS_PER_DECISION_MAX = 16_384;

/** The part of the cluster view that changes only with the routing version. */
interface CachedView {
  readonly version: Version;
  readonly ownedRanges: readonly OwnedRange[];
  readonly firstKeySection: number | undefined;
  readonly allocs: readonly Candidate[];
  readonly draining: readonly Candidate[];
  readonly addresses: ReadonlyMap<Incarnation, string>;
  readonly exited: readonly AllocId[];
  readonly dead: ReadonlySet<Incarnation>;
}

/** Creates a StoreSvr's arbiter and the port through which operators reach it. */
export function arbiterRole(
  node: StoreNode,
  options: Omit<ArbiterOptions, 'port'>,
): { readonly authority: Arbiter; readonly placement: PlacementPort } {
  const authority = new Arbiter({ ...options, port: arbiterPortOf(node, options.clock) });
  return { authority, placement: placementPortOf(authority) };
}

/** Adapts the arbiter to the placement service, because the store does not import the arbiter. */
function placementPortOf(arbiter: Arbiter): PlacementPort {
  return {
    get blockedBy() {
      return arbiter.blockedBy;
    },
    plan: () => {
      const { step } = arbiter.plan();
      return step.kind === 'none' ? [] : toPlanned(step.moves, step.reason);
    },
    move: async (range, to, options) => toPlanned(await arbiter.move(range, to, options), 'operator'),
    rebalance: async (options) => toPlanned(await arbiter.rebalance(options), 'operator: spread evenly'),
    waitLeftMs: (incarnation) => arbiter.waitLeftMs(incarnation) ?? 0,
    callsPerSecond: (incarnation) => arbiter.callsPerSecond(incarnation),
    loweringLeftMs: () => arbiter.loweringLeftMs(),
  };
}

function toPlanned(moves: readonly Move[], reason: string): readonly PlannedMove[] {
  return moves.map(({ firstSection, sectionCount, to }) => ({ firstSection, sectionCount, toAllocId: to.id, reason }));
}

/** Adapts a StoreSvr to the arbiter's port. Neither imports the other. */
export function arbiterPortOf(node: StoreNode, clock: Clock): ArbiterPort {
  let cached: CachedView | undefined;
  return {
    view(): ClusterView | undefined {
      const { state, raft } = node;
      const { cluster } = state;
      if (!node.isLeading || cluster === undefined) return undefined;
      if (cached === undefined || !isSame(cached.version, state.version)) cached = viewOf(state);
      const { lease, leaseNumber, waitMs, policy } = cluster;
      const oldWriteWaitMs =
        cluster.grantMs === undefined
          ? undefined
          : stableAfterMsOf({ ...lease, writeTimeoutMs: cluster.writeTimeoutMs });
      return { ...cached, term: raft.term, lease, leaseNumber, waitMs, oldWriteWaitMs, policy };
    },
    assign: (decision) => propose(node, clock, 'assign', decision),
    planMove: (decision) => propose(node, clock, 'planMove', decision),
    settleWait: async (settled) => refusalOf(await node.propose({ type: 'settleWait', ...settled })),
    settleWriteTimeout: async (settled) => refusalOf(await node.propose({ type: 'settleWriteTimeout', ...settled })),
  };
}

function viewOf(state: StoreState): CachedView {
  const { allocs, version, cluster } = state;
  const candidatesIn = (wanted: Alloc['state']): readonly Candidate[] =>
    allocs.filter((alloc) => alloc.state === wanted).map(({ id, incarnation, zone }) => ({ id, incarnation, zone }));
  const present = allocs.filter((alloc) => alloc.state !== 'gone');
  const ownedRanges = state.ownedRanges();
  return {
    version,
    ownedRanges,
    firstKeySection: cluster?.keySlots && sectionCountOf(cluster.geometry),
    allocs: candidatesIn('joined'),
    draining: candidatesIn('draining'),
    addresses: new Map(present.map(({ incarnation, address }) => [incarnation, address])),
    exited: allocs.filter(({ dead, incarnation }) => dead.includes(incarnation)).map(({ id }) => id),
    dead: deadIn(state, ownedRanges),
  };
}

/**
 * An AllocSvr is authorized only for its name, and may report or even register any incarnation under it. A death
 * therefore counts only if it was reported under every name that uses the incarnation (allocation rule 27).
 */
function deadIn(state: StoreState, ownedRanges: readonly OwnedRange[]): ReadonlySet<Incarnation> {
  const dead = new Set(state.allocs.flatMap((alloc) => alloc.dead));
  if (dead.size === 0) return dead;
  const requireReport = (id: AllocId, incarnation: Incarnation): void => {
    if (dead.has(incarnation) && !state.alloc(id)?.dead.includes(incarnation)) dead.delete(incarnation);
  };
  for (const { id, incarnation } of state.allocs) requireReport(id, incarnation);
  for (const { ownerId, ownerIncarnation } of ownedRanges)
    if (ownerId !== undefined && ownerIncarnation !== undefined) requireReport(ownerId, ownerIncarnation);
  return dead;
}

/** Resolves with the reason if the entry was refused, otherwise with `undefined`. */
async function propose(
  node: StoreNode,
  clock: Clock,
  type: 'assign' | 'planMove',
  { arbiterTerm, basedOn, moves, cause, reason }: Decision,
): Promise<string | undefined> {
  // Moves that do not fit into one entry are planned again on the next version.
  const runs = movesThatFit(node.state, moves).map(({ firstSection, sectionCount, to }) => ({
    firstSection,
    sectionCount,
    allocId: to.id,
    incarnation: to.incarnation,
  }));
  return refusalOf(await node.propose({ type, arbiterTerm, basedOn, runs, reason, atMs: clock.wallMs() }, cause));
}

/** Returns the first moves, of which the last may be cut short. */
function movesThatFit(state: StoreState, moves: readonly Move[]): readonly Move[] {
  const fitting: Move[] = [];
  let room = WINDOWS_PER_DECISION_MAX;
  for (const move of moves.slice(0, RANGES_PER_DECISION_MAX)) {
    const ranges = state.uniformRanges(move);
    const end = ranges[room]?.firstSection;
    if (end !== undefined)
      return room === 0 ? fitting : [...fitting, { ...move, sectionCount: end - move.firstSection }];
    fitting.push(move);
    room -= ranges.length;
  }
  return fitting;
}

function refusalOf({ result }: { readonly result: ApplyResult }): string | undefined {
  return result.type === 'refused' ? result.why : undefined;
}
