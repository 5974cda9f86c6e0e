import type { AllocServer } from '../alloc/server.js';
import type { Observer } from '../base/observer.js';
import type { NodeConfig } from '../config/config.js';
import { type ConfigKey, keysOf } from '../config/keys.js';
import { isSecret, REDACTED } from '../config/reference.js';
import { CONFIG_SCHEMAS } from '../config/schema.js';
import { routeLinesOf, type RoutingTable } from '../model/routing.js';
import type { RaftCore } from '../raft/core.js';
import type { AuditEvent } from '../rpc/auth/audit.js';
import { versionToWire } from '../rpc/codec/model.js';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.js';
import type { ServerSecurity } from '../rpc/server/server.js';
import type { StoreServer } from '../store/server.js';
import { AdminServer, type Check } from '../telemetry/admin-server.js';
import { type DebugParts, Inspection, type Slice } from '../telemetry/debug-handler.js';
import { eventLogger } from '../telemetry/log.js';
import type { Metrics } from '../telemetry/metrics.js';
import type { ProcessContext, Running } from './process.js';

/** What a node shows of itself on its admin port. */
export interface Telemetry<Event, Node> {
  readonly metrics: Metrics;
  readonly checks: readonly Check[];
  /** What /debug shows of the node. */
  readonly pages: DebugParts['pages'];
  readonly observe: Observer<Event>;
  /** The node to read from; until then it is not ready, and its own figures are 0. */
  watch(node: Node): void;
}

/**
 * Runs a node with an admin port beside it. The port opens BEFORE the node starts, so that one in use is a plain message
 * and costs nothing, and probes are answered while the node waits for others; it closes after the node.
 */
export async function withAdmin(options: {
  /** `host:port` of the admin port. */
  readonly address: string;
  readonly config: NodeConfig;
  readonly telemetry: Pick<Telemetry<never, never>, 'metrics' | 'checks' | 'pages'>;
  readonly context: Pick<ProcessContext, 'clock' | 'log' | 'logThreshold' | 'fail'>;
  /** Undefined: plain. */
  readonly security?: ServerSecurity | undefined;
  readonly start: () => Promise<Running>;
}): Promise<Running> {
  const { address, config, telemetry, context, security, start } = options;
  let isStopping = false;
  const checks = [...telemetry.checks, { name: 'not stopping', isPassed: () => !isStopping }];
  const debug: DebugParts = {
    pages: { ...telemetry.pages, config: () => configPage(config) },
    threshold: context.logThreshold,
    inspection: new Inspection(context),
    audit: eventLogger<AuditEvent>(context.log.component('audit')),
  };
  const admin = await AdminServer.start({ address, metrics: telemetry.metrics, checks, debug, onBug: context.fail, security });
  context.log.write('info', 'adminListening', { address: admin.address });
  try {
    const running = await start();
    return {
      address: running.address,
      stop: async () => {
        isStopping = true;
        await running.stop();
        await admin.close();
      },
    };
  } catch (error) {
    await admin.close();
    throw error;
  }
}

type Pages = DebugParts['pages'];

/** What a page says while there is no node to ask: it starts, or its data are quarantined. */
const NOBODY = { isServing: false };

/** What a StoreSvr shows of its inside. `server`: undefined until it serves. */
export function storePages(server: () => Pick<StoreServer, 'node' | 'status'> | undefined): Pages {
  return {
    status: () => shownStatus(server()?.status()),
    raft: () => shownRaft(server()?.node.raft),
    routes: (slice) => shownRoutes(server()?.node.state.table(), slice),
    sections: (slice) => {
      const { sections } = server()?.node.state ?? { sections: [] };
      const lines = sliced(sections, slice).map(({ owner, epoch, base, maxSeq, next, handoff }, at) => ({
        section: slice.from + at,
        owner: owner?.allocId,
        incarnation: owner?.incarnation,
        epoch: BigInt(epoch),
        base,
        maxSeq,
        next: next?.allocId,
        handoffFrom: handoff?.from,
      }));
      return { count: sections.length, sections: lines };
    },
  };
}

/** As storePages, of an AllocSvr: its sections are those that somebody asked for. */
export function allocPages(server: () => Pick<AllocServer, 'node' | 'status'> | undefined): Pages {
  return {
    status: () => shownStatus(server()?.status()),
    routes: (slice) => shownRoutes(server()?.node.table, slice),
    sections: (slice) => {
      const opened = [...(server()?.node.opened ?? [])].sort((one, other) => one.section - other.section);
      const lines = sliced(opened, slice).map((allocator) => ({
        section: allocator.section,
        epoch: BigInt(allocator.epoch),
        isOpen: allocator.isOpen,
        isLost: allocator.isLost,
        trueMax: allocator.trueMax,
        maxSeq: allocator.maxSeq,
        headroomRatio: allocator.headroomRatio,
        callsPerSecond: Math.round(allocator.callsPerSecond),
        residentUidCount: allocator.residentUidCount,
      }));
      return { count: opened.length, sections: lines };
    },
  };
}

/** What is in effect, as the program has it: without secrets, and without paths. */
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

function shownStatus(status: GetStatusResponse | undefined): object {
  if (status === undefined) return NOBODY;
  const { role, ...rest } = status;
  return { isServing: true, ...rest, role: role?.$case, ...role?.value };
}

function shownRaft(raft: RaftCore | undefined): object {
  if (raft === undefined) return NOBODY;
  const { id, role, term, votedFor, leaderId, transferee, log, confState, uncommittedBytes, electionElapsed, electionTimeoutTicks } = raft;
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
    // Of others a leader knows more than anybody; elsewhere it is what was true once.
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

function shownRoutes(table: RoutingTable | undefined, { from, limit }: Slice): object {
  if (table === undefined) return NOBODY;
  const { version, geometry, allocs, stores } = table;
  const runs = routeLinesOf(table, { fromSection: from, limit });
  return { version: versionToWire(version), geometry, allocs, stores, runCount: table.runs.length, runs };
}

function sliced<Item>(items: readonly Item[], { from, limit }: Slice): readonly Item[] {
  return items.slice(from, from + limit);
}
