import { DrainDeadline } from '../alloc/drain-deadline.ts';
import { type Clock, every, sleep } from '../base/clock.ts';
import { refusalOf, SeqError } from '../base/errors.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import type { StoreNode } from '../store/node.ts';
import type { AllocContext } from './alloc.ts';
import { QUARANTINED } from './exit.ts';
import {
  type CombinedStore,
  LeaderIsolation,
  LeaderPlacement,
  nextLeaderOf,
  PLACEMENT_CHECK_EVERY_MS,
} from './leader-placement.ts';
import type { ProcessContext, Running } from './process.ts';
import { HAND_OVER_MS, STARTING_GRACE_MS, STOP_LIMIT_MS, stopLimitsOf } from './stop-limits.ts';
import type { StoreContext } from './store.ts';

/** Processes that are told to stop within this time of each other count as stopping together. */
const STOP_SKEW_MS = 1_000;
const DRAIN_POLL_EVERY_MS = 100;
/** How long a starting AllocSvr waits for a peer to accept the store beside it. After that, it registers anyway. */
export const PEER_WAIT_MS = 10_000;
const PEER_POLL_EVERY_MS = 10;
const CREATION_POLL_EVERY_MS = 100;

/** Starts each role with the given context. */
interface CombinedRoles {
  readonly store: (context: StoreContext) => Promise<Running>;
  readonly alloc: (context: AllocContext) => Promise<Running>;
  /** The AllocSvr's name. If it is given, the store avoids leading while only that one is active or heard. */
  readonly allocId?: string;
}

/**
 * Runs a store and an AllocSvr in one process. They talk through their services, as separate processes do. Resolves as
 * soon as the store listens, because the AllocSvr may wait for a quorum for ever, and a stop must work meanwhile.
 */
export async function serveCombined(roles: CombinedRoles, context: ProcessContext): Promise<Running> {
  const { clock, fail, stopLimitMs = STOP_LIMIT_MS } = context;
  /** `undefined` while the store is quarantined. */
  let own: CombinedStore | undefined;
  let startingAlloc = roles.allocId;
  let isAllocStarting = true;
  let whyNotStarted: string | undefined;
  let stopBeganMs = 0;
  let stopPlacing: (() => void) | undefined;

  const stopStore = once(async () => {
    if (own !== undefined && own.node.state.members.length > 1) {
      await outlastDrains(own.node, stopBeganMs, context);
      await Promise.race([handOver(own, context), sleep(clock, HAND_OVER_MS)]);
    }
    await store.stop();
  });
  const stop = once(async () => {
    stopBeganMs = clock.nowMs();
    stopPlacing?.();
    const started = await Promise.race([alloc, sleep(clock, STARTING_GRACE_MS)]);
    await started?.stop();
    await stopStore();
  });

  const store = await roles.store({
    ...context,
    startingAlloc: () => startingAlloc,
    onOpened: (node, arbiter) => {
      own = { node, arbiter };
      whyNotStarted = undefined;
    },
    onQuarantined: () => (whyNotStarted = QUARANTINED),
    onRemoved: (refusal) => {
      clock.after(stopLimitMs, () => fail(refusal));
      stop().then(() => fail(refusal), fail);
    },
  });
  if (roles.allocId !== undefined) {
    const placement = new LeaderPlacement(roles.allocId);
    const isolation = new LeaderIsolation(roles.allocId);
    stopPlacing = every(clock, PLACEMENT_CHECK_EVERY_MS, () => {
      const nowMs = clock.nowMs();
      if (own !== undefined && (isolation.shouldLeave(own, nowMs) || placement.shouldLeave(own.node, nowMs)))
        handOver(own, context).catch(fail);
    });
  }
  const peerWaitEndMs = clock.nowMs() + PEER_WAIT_MS;
  const besideStore = {
    // The store stops while the gateways close, so that callers who stay long cannot use up its time.
    onDrained: () => void stopStore().catch(fail),
    requireMember: async () => own && requireMember(own.node, { clock, endMs: peerWaitEndMs }),
  };
  const obstacle = (): string | undefined => (isAllocStarting && own?.node.awaitsCreation ? NO_CLUSTER : whyNotStarted);
  const alloc = roles.alloc({ ...context, besideStore, whyNotStarted: obstacle });
  const ready = alloc.then(({ address }) => {
    startingAlloc = undefined;
    isAllocStarting = false;
    whyNotStarted = undefined;
    return address;
  });
  return { address: store.address, ready, stop };
}

/**
 * A machine that was replaced while it was off learns that from the first peer that it reaches, and then exits. If its
 * AllocSvr had registered by then, the cluster would wait for it to come back. Throws UNAVAILABLE for a removed store.
 */
async function requireMember(node: StoreNode, { clock, endMs }: { clock: Clock; endMs: number }): Promise<void> {
  // A sole store has no peer to register with, and failed attempts would bury its question under warnings.
  while (node.awaitsCreation && node.raft.voters[0].length === 1) await sleep(clock, CREATION_POLL_EVERY_MS);
  const isAccepted = (): boolean => {
    const peers = node.state.members.filter(({ id }) => id !== node.identity.nodeId);
    return peers.length === 0 || peers.some(({ id }) => node.transport.isConnected(id));
  };
  while (!node.isRemoved && clock.nowMs() < endMs && !isAccepted()) await sleep(clock, PEER_POLL_EVERY_MS);
  if (node.isRemoved) throw new SeqError('UNAVAILABLE', 'the store of this machine was removed', { definite: true });
}

/**
 * Keeps a store running while AllocSvrs are draining. When a whole cluster stops, the idle machines would otherwise
 * take the quorum away before the busy one has released its sections, and its counters would jump.
 */
async function outlastDrains(node: StoreNode, beganMs: number, { clock, stopLimitMs }: ProcessContext): Promise<void> {
  await sleep(clock, Math.max(0, beganMs + STOP_SKEW_MS - clock.nowMs()));
  const sections = { count: drainingSectionCountOf(node) };
  const withinMs = beganMs + stopLimitsOf(stopLimitMs).drainMs - clock.nowMs();
  const deadline = new DrainDeadline({ clock, withinMs, sections });
  while (sections.count > 0 && node.raft.leaderId !== undefined && clock.nowMs() < deadline.update()) {
    await sleep(clock, DRAIN_POLL_EVERY_MS);
    sections.count = drainingSectionCountOf(node);
  }
}

function drainingSectionCountOf({ state }: StoreNode): number {
  const { allocs = [], runs = [] } = state.table() ?? {};
  const isDraining = allocs.map(({ id }) => state.alloc(id)?.state === 'draining');
  return runs.reduce((sum, { alloc, sectionCount }) => sum + (isDraining[alloc ?? -1] ? sectionCount : 0), 0);
}

/** A failed transfer costs only an election. */
async function handOver(own: CombinedStore, { log }: ProcessContext): Promise<void> {
  const { node } = own;
  if (!node.isLeading) return;
  try {
    log.write('info', 'leadershipHandedOver', { to: (await node.transferLeader(nextLeaderOf(own))).name });
  } catch (error) {
    log.write('warn', 'leadershipNotHandedOver', { error: refusalOf(error) });
  }
}

function once(run: () => Promise<void>): () => Promise<void> {
  let result: Promise<void> | undefined;
  return () => (result ??= run());
}
