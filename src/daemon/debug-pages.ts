import type { AllocServer } from '../alloc/server.ts';
import type { NodeConfig } from '../config/config.ts';
import { type ConfigKey, keysOf } from '../config/keys.ts';
import { isSecret, REDACTED } from '../config/reference.ts';
import { CONFIG_SCHEMAS } from '../config/schema.ts';
import { routeRowsOf, type RoutingTable, splitRanges } from '../model/routing.ts';
import type { RaftCore } from '../raft/core.ts';
import { highestOf } from '../model/ceilings.ts';
import { versionToWire } from '../rpc/codec/model.ts';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { StoreServer } from '../store/server.ts';
import type { DebugOptions, Slice } from '../telemetry/debug-handler.ts';

export type Pages = DebugOptions['pages'];

/** The content of a page while the node is starting or quarantined. */
const NOT_SERVING = { isServing: false };

/** The debug pages of a StoreSvr. `server` returns `undefined` until the store serves. */
export function storePages(server: () => Pick<StoreServer, 'node' | 'status'> | undefined): Pages {
  return {
    status: () => statusPage(server()?.status()),
    raft: () => raftPage(server()?.node.raft),
    routes: (slice) => routingPage(server()?.node.state.table(), slice),
    sections: (slice) => {
      const { sections } = server()?.node.state ?? { sections: [] };
      const rows = sliced(sections, slice).map(({ owner, epoch, base, maxSeq, ceilings, next, handoff }, index) => ({
        section: slice.from + index,
        owner: owner?.allocId,
        incarnation: owner?.incarnation,
        epoch: BigInt(epoch),
        base: highestOf(base, ceilings),
        maxSeq: highestOf(maxSeq, ceilings),
        ...(ceilings && { sharedMaxSeq: maxSeq, ownCeilingCount: ceilings.length }),
        next: next?.allocId,
        handoffFrom: handoff?.from,
      }));
      return { count: sections.length, sections: rows };
    },
  };
}

/** The debug pages of an AllocSvr. The sections page lists only sections that have received a request. */
export function allocPages(server: () => Pick<AllocServer, 'node' | 'status'> | undefined): Pages {
  return {
    status: async () => statusPage(await server()?.status()),
    routes: (slice) => routingPage(server()?.node.table, slice),
    sections: (slice) => {
      const opened = [...(server()?.node.opened ?? [])].sort((one, other) => one.section - other.section);
      const rows = sliced(opened, slice).map((allocator) => ({
        section: allocator.section,
        epoch: BigInt(allocator.epoch),
        isOpen: allocator.isOpen,
        isLost: allocator.isLost,
        trueMax: allocator.trueMax,
        maxSeq: allocator.highestCeiling,
        headroomRatio: allocator.headroomRatio,
        callsPerSecond: Math.round(allocator.callsPerSecond),
        residentUidCount: allocator.residentUidCount,
      }));
      return { count: opened.length, sections: rows };
    },
  };
}

/** The debug pages of a gateway. */
export function gatewayPages(table: () => RoutingTable | undefined): Pages {
  return { routes: (slice) => routingPage(table(), slice) };
}

/** The effective config, with secrets and paths redacted. */
export function configPage(config: NodeConfig): object {
  const paths = pathsIn(keysOf(CONFIG_SCHEMAS[config.role]));
  const hide = (value: unknown, key = ''): unknown => {
    if (value === undefined) return undefined;
    if (isSecret(key) || paths.has(key)) return REDACTED;
    if (Array.isArray(value)) return value.map((item) => hide(item));
    if (typeof value !== 'object' || value === null) return value;
    return Object.fromEntries(Object.entries(value).map(([name, inner]) => [name, hide(inner, name)]));
  };
  return { config: hide(config) };
}

function pathsIn(keys: readonly ConfigKey[]): ReadonlySet<string> {
  return new Set(keys.flatMap(({ name, type, below }) => (type === 'path' ? [name] : [...pathsIn(below)])));
}

function statusPage(status: GetStatusResponse | undefined): object {
  if (status === undefined) return NOT_SERVING;
  const { role, ...rest } = status;
  return { isServing: true, ...rest, role: role?.$case, ...role?.value };
}

function raftPage(raft: RaftCore | undefined): object {
  if (raft === undefined) return NOT_SERVING;
  const {
    id,
    role,
    term,
    votedFor,
    leaderId,
    transferee,
    log,
    confState,
    uncommittedBytes,
    electionElapsed,
    electionTimeoutTicks,
  } = raft;
  const isLeader = role === 'leader';
  return {
    id,
    role,
    term: BigInt(term),
    votedFor,
    leaderId,
    transferee,
    electionElapsedTicks: electionElapsed,
    electionTimeoutTicks,
    log: {
      firstIndex: BigInt(log.firstIndex),
      lastIndex: BigInt(log.lastIndex),
      commitIndex: BigInt(log.commitIndex),
      appliedIndex: BigInt(log.appliedIndex),
      uncommittedBytes,
    },
    confState,
    readsWaiting: raft.reads.size,
    // Only the leader tracks progress; on other nodes it is stale.
    progress: !isLeader
      ? undefined
      : [...raft.progress].map(([peer, progress]) => ({
          id: peer,
          state: progress.state,
          match: BigInt(progress.match),
          next: BigInt(progress.next),
          isLearner: progress.isLearner,
          isActive: progress.wasActiveLately,
          isPaused: progress.isPaused,
          inflightCount: progress.inflightCount,
          pendingSnapshot: BigInt(progress.pendingSnapshot),
        })),
  };
}

function routingPage(table: RoutingTable | undefined, { from, limit }: Slice): object {
  if (table === undefined) return NOT_SERVING;
  const { version, geometry, allocs, stores } = table;
  const runs = routeRowsOf(table, { fromSection: from, limit });
  return { version: versionToWire(version), geometry, allocs, stores, runCount: splitRanges(table).uids.length, runs };
}

function sliced<Item>(items: readonly Item[], { from, limit }: Slice): readonly Item[] {
  return items.slice(from, from + limit);
}
