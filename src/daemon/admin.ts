import type { AllocServer } from '../alloc/server.js';
import type { Clock } from '../base/clock.js';
import { optional, SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import type { NodeConfig } from '../config/config.js';
import { type ConfigKey, keysOf } from '../config/keys.js';
import { isSecret, REDACTED } from '../config/reference.js';
import { CONFIG_SCHEMAS } from '../config/schema.js';
import { ConsoleHandler } from '../console/handler.js';
import { consoleAddressOf, DECISIONS_MAX, Monitor, type Sample } from '../console/overview.js';
import { isDialable, splitAddress } from '../model/address.js';
import { routeRowsOf, type RoutingTable, splitRanges } from '../model/routing.js';
import type { RaftCore } from '../raft/core.js';
import { highestOf } from '../model/ceilings.js';
import type { AuditEvent } from '../rpc/auth/audit.js';
import { ChannelPool } from '../rpc/client/channel-pool.js';
import { versionToWire } from '../rpc/codec/model.js';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.js';
import { ConsoleServiceService } from '../rpc/gen/seqsvr/v1/console.js';
import type { ServerSecurity } from '../rpc/server/server.js';
import type { Transport } from '../rpc/transport.js';
import type { StoreServer } from '../store/server.js';
import { AdminServer, type ReadinessCheck } from '../telemetry/admin-server.js';
import { fetchStatuses, type QueryOptions } from '../telemetry/cluster-health.js';
import { type DebugOptions, Profiler, type Slice } from '../telemetry/debug-handler.js';
import { eventLogger } from '../telemetry/log.js';
import type { Metrics } from '../telemetry/metrics.js';
import type { ProcessContext, Running } from './process.js';

type Pages = DebugOptions['pages'];

/** The content of a page while the node is starting or quarantined. */
const NOT_SERVING = { isServing: false };

/** How long a node may take to report its status to the console. */
const STATUS_LIMIT_MS = 1_000;
/** Limits the concurrent status calls, because hundreds of TLS handshakes at once would delay Raft's heartbeats. */
const STATUS_CALLS_MAX = 32;
/** The console's connections to other nodes are closed after this long without a viewer. */
const IDLE_LIMIT_MS = 60_000;

/** Calls `ask` for each of `addresses`, which must belong to the table's cluster. The answers are sorted by address. */
type QueryNodes = <Answer extends { readonly address: string }>(
  table: RoutingTable,
  addresses: readonly string[],
  ask: (address: string, options: QueryOptions) => Promise<Answer[]>,
) => Promise<Answer[]>;

/** The metrics, readiness checks and debug pages of a node's admin port. */
export interface Telemetry<Event, Node> {
  readonly metrics: Metrics;
  readonly checks: readonly ReadinessCheck[];
  /** The pages under /debug. */
  readonly pages: Pages;
  readonly observe: Observer<Event>;
  /** The fields that an admin port adds to the node's status. */
  adminStatus(): Partial<GetStatusResponse>;
  /** Records the bound `host:port` of the admin port. */
  listening(address: string): void;
  /** Collects what the console shows. Rejects with UNAVAILABLE until the node has a routing table. */
  readonly sample: (query: QueryNodes) => Promise<Sample>;
  /** Attaches the started node. Until then the node is not ready and its stats are 0. */
  watch(node: Node): void;
}

/**
 * Runs a node with an admin port. The port opens BEFORE the node starts, so a port conflict fails early without side
 * effects, and probes are answered while the node waits for its peers. The port closes after the node stops.
 */
export async function withAdmin(options: {
  /** `host:port` of the admin port. */
  readonly address: string;
  readonly config: NodeConfig;
  /** Without `sample` there is no console. */
  readonly telemetry: Pick<Telemetry<never, never>, 'metrics' | 'checks' | 'pages'> &
    Partial<Pick<Telemetry<never, never>, 'listening' | 'sample'>>;
  readonly context: Pick<ProcessContext, 'clock' | 'log' | 'logThreshold' | 'recentLog' | 'fail'>;
  /** `undefined` if TLS is disabled. */
  readonly security?: ServerSecurity | undefined;
  /** The transport over which the console queries the other nodes. Defaults to plaintext gRPC. */
  readonly wire?: Transport | undefined;
  readonly start: () => Promise<Running>;
}): Promise<Running> {
  const { address, config, telemetry, context, security, start } = options;
  let isStopping = false;
  const checks = [...telemetry.checks, { name: 'not stopping', isPassed: () => !isStopping }];
  const debug: DebugOptions = {
    pages: {
      ...telemetry.pages,
      config: () => configPage(config),
      logs: () => ({ lines: context.recentLog?.read() ?? [] }),
    },
    threshold: context.logThreshold,
    profiler: new Profiler(context),
    audit: eventLogger<AuditEvent>(context.log.component('audit')),
  };
  const nodes = nodeQueries(context.clock, options.wire);
  const { sample } = telemetry;
  const monitor = sample && new Monitor(context.clock, () => sample(nodes.query));
  const hostName = splitAddress(config.advertise ?? config.listen ?? address).host;
  const page = optional('console', monitor && new ConsoleHandler({ overview: () => monitor.overview(), hostName }));
  const { clock, fail: onBug } = context;
  const admin = await AdminServer.start({
    address,
    clock,
    security,
    metrics: telemetry.metrics,
    checks,
    debug,
    ...page,
    onBug,
  });
  telemetry.listening?.(admin.address);
  context.log.write('info', 'adminListening', { address: admin.address });
  try {
    const running = await start();
    return {
      address: running.address,
      stop: async () => {
        isStopping = true;
        await running.stop();
        await admin.close();
        nodes.close();
      },
    };
  } catch (error) {
    await admin.close();
    nodes.close();
    throw error;
  }
}

function nodeQueries(clock: Clock, wire: Transport | undefined): { readonly query: QueryNodes; close(): void } {
  const pool = new ChannelPool({ clock, wire });
  let cancelIdleTimer = (): void => undefined;
  return {
    query: async ({ clusterId }, addresses, ask) => {
      cancelIdleTimer();
      cancelIdleTimer = clock.after(IDLE_LIMIT_MS, () => pool.keepOnly(new Set()));
      const wanted = new Set(addresses.filter(isDialable));
      pool.setCluster(clusterId);
      pool.keepOnly(wanted);
      const queue = wanted.values();
      const answers: Awaited<ReturnType<typeof ask>> = [];
      const work = async (): Promise<void> => {
        for (const address of queue) answers.push(...(await ask(address, { pool, clock, timeoutMs: STATUS_LIMIT_MS })));
      };
      await Promise.all(Array.from({ length: STATUS_CALLS_MAX }, work));
      return answers.sort((one, other) => one.address.localeCompare(other.address));
    },
    close: () => {
      cancelIdleTimer();
      pool.close();
    },
  };
}

/**
 * Samples the cluster for a store's console. Routes and decisions come from its own replica, so no leader is needed.
 */
export async function storeSample(server: Pick<StoreServer, 'node'> | undefined, query: QueryNodes): Promise<Sample> {
  const table = server?.node.state.table();
  if (server === undefined || table === undefined)
    throw new SeqError('UNAVAILABLE', 'this store is starting, waiting to join or quarantined');
  const { node } = server;
  const addresses = [...table.stores, ...node.members.list(), ...node.state.allocs].map(({ address }) => address);
  const answers = await query(table, addresses, (address, options) => fetchStatuses([address], options));
  const decisions = node.state.audit
    .slice(-DECISIONS_MAX)
    .map(({ atMs, kind, reason, sectionCount }) => ({ atUnixMs: atMs, kind, reason, sectionCount }));
  // Sections may have moved during the queries.
  return { table: node.state.table() ?? table, answers, decisions };
}

/** Samples an AllocSvr for its own console. The stores are queried only for the addresses of their consoles. */
export async function allocSample(
  server: Pick<AllocServer, 'node' | 'status'> | undefined,
  query: QueryNodes,
): Promise<Sample> {
  const table = server?.node.table;
  if (server === undefined || table === undefined)
    throw new SeqError('UNAVAILABLE', 'this AllocSvr has not received a routing table from the stores yet');
  const addresses = table.stores.map(({ address }) => address);
  const consoles = new Map(
    (await query(table, addresses, askForConsole)).map(({ address, bound }) => [
      address,
      consoleAddressOf(address, bound),
    ]),
  );
  const storeLinks = table.stores.map(({ name, address }) => ({ name, address, adminAddress: consoles.get(address) }));
  const status = server.status();
  const address = table.allocs.find(({ id }) => id === status.name)?.address ?? '';
  // The page needs no link to itself.
  return {
    table,
    answers: [{ address, status: { ...status, adminAddress: undefined }, error: '' }],
    decisions: [],
    storeLinks,
  };
}

/** Returns nothing if the store does not respond, has no admin port, or is older than 0.3.0. */
async function askForConsole(
  address: string,
  { pool, timeoutMs }: QueryOptions,
): Promise<{ address: string; bound: string }[]> {
  try {
    const { adminAddress } = await pool
      .to(address)
      .call(ConsoleServiceService.checkIn, { hasStopped: false }, { timeoutMs });
    return [{ address, bound: adminAddress }];
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}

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
    status: () => statusPage(server()?.status()),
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
