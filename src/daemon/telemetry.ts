import { hostname } from 'node:os';
import type { AllocEvent } from '../alloc/events.ts';
import type { AllocServer } from '../alloc/server.ts';
import type { Takeover } from '../arbiter/port.ts';
import { SeqError } from '../base/errors.ts';
import type { Clock } from '../base/clock.ts';
import { observeAll, type Observer, observeTypes } from '../base/observer.ts';
import type { SeqClient } from '../client/client.ts';
import { ALARM_TEXT_MAX, consoleService, GatewayList } from '../console/gateways.ts';
import { Balancers } from '../gateway/balancers.ts';
import { type BudgetName, BUDGETS } from '../gateway/budget.ts';
import type { GatewayEvent, HttpGateway } from '../gateway/http/server.ts';
import type { ActiveAlarms } from '../model/alarms.ts';
import { storeFaultOf } from '../model/store-health.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import { alarmsToWire } from '../rpc/codec/model.ts';
import type { CallCounts, GatewayStatus, NodeVitals, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { Handlers, Service } from '../rpc/server/service.ts';
import type { QuarantineServer } from '../store/api/quarantine-server.ts';
import type { StoreEvent } from '../store/events.ts';
import type { StoreServer } from '../store/server.ts';
import { addRequestMetrics, AllocMetrics, type AllocReading, requestsOf } from '../telemetry/alloc-metrics.ts';
import {
  addClientMetrics,
  addGatewayMetrics,
  addRedisMetrics,
  type RedisReading,
} from '../telemetry/gateway-metrics.ts';
import { bit, Metrics } from '../telemetry/metrics.ts';
import {
  addAlarmMetrics,
  addCallMetrics,
  addCertificateMetrics,
  addLimiterMetrics,
  addRoutingMetrics,
} from '../telemetry/node-metrics.ts';
import {
  addDiskMetrics,
  addRaftMetrics,
  type RaftStats,
  StoreMetrics,
  type StoreReading,
} from '../telemetry/store-metrics.ts';
import type { Telemetry } from './admin.ts';
import { QUARANTINED } from './exit.ts';
import { allocSample, storeSample } from './console-samples.ts';
import { allocPages, storePages } from './debug-pages.ts';
import type { NodeSecurity } from './security.ts';

const NO_VITALS: NodeVitals = {
  certificateSecondsLeft: {},
  lastBackupUnixMs: 0n,
  replyCounts: [],
  raiseCount: 0n,
  reservationCount: 0,
  stableLagMs: 0,
  gateways: [],
};

/** The errors of a gateway's client that mean that the service has failed a valid call. */
const REFUSALS: ReadonlySet<string> = new Set(['UNAVAILABLE', 'TIMEOUT', 'RESOURCE_EXHAUSTED', 'CLOSED']);

/** The parts of an AllocSvr that telemetry reads. */
type WatchedAlloc = Pick<AllocServer, 'node' | 'exchangeStats' | 'serverStats' | 'status'>;

export type AllocTelemetry = Telemetry<AllocEvent, WatchedAlloc> &
  GatewayTelemetry & { readonly primary: { readonly balancers: Balancers } };

/** Connects the gateways of a process to its metrics. */
export interface GatewayTelemetry {
  readonly observeGateway: Observer<GatewayEvent>;
  /** Attaches the HTTP port, if there is one. */
  watchGateway(gateway: Pick<HttpGateway, 'stats'>): void;
  watchRedis(gateway: { readonly stats: RedisReading }): void;
  /** Counts a call that was refused for a full share. */
  shareFull(budget: BudgetName): void;
  /** Attaches the gateway's internal client. */
  watchClient(client: Pick<SeqClient, 'metrics'>): void;
  /** What the console shows. It is `undefined` until a client is attached, and does not list gRPC. */
  gatewayStatus(): GatewayStatus | undefined;
}

/** Connects an AllocSvr to its metrics, so that neither depends on the other. `version` is the program version. */
export function allocTelemetry(options: {
  readonly name: string;
  readonly version: string;
  readonly clock: Clock;
  readonly certificatesLeft?: NodeSecurity['certificatesLeft'];
  readonly alarms?: ActiveAlarms;
  /** The stats of the gRPC port that callers use, if that is not the AllocSvr's own. */
  readonly grpcStats?: () => AllocServer['serverStats'] | undefined;
}): AllocTelemetry {
  const { version, clock, certificatesLeft = () => ({}) } = options;
  let server: WatchedAlloc | undefined;
  let adminAddress: string | undefined;
  let raiseCount = 0n;
  const metrics = new Metrics({ version });
  const alloc = new AllocMetrics(metrics, () => (server === undefined ? undefined : readAlloc(server, clock)));
  addCertificateMetrics(metrics, certificatesLeft);
  const { grpcStats = () => server?.serverStats } = options;
  addLimiterMetrics(metrics, grpcStats);
  addCallMetrics(metrics, () => grpcStats()?.methods ?? []);
  addRoutingMetrics(metrics, () => server?.node.table);
  addRequestMetrics(
    metrics,
    () => server?.exchangeStats,
    () => server?.serverStats.methods ?? [],
  );
  const gateway = gatewayTelemetry(metrics, options);
  return {
    ...gateway,
    metrics,
    checks: [
      { name: 'lease valid', isPassed: () => server !== undefined && server.node.leaseLeftMsAt(clock.now()) > 0 },
      { name: 'table known', isPassed: () => server?.node.table !== undefined },
      { name: 'serving', isPassed: () => server?.node.isServingAt(clock.now()) === true },
    ],
    primary: { isActive: () => server?.node.isActive === true, balancers: new Balancers(clock) },
    adminStatus: () => ({
      adminAddress,
      vitals: {
        ...allocVitals(server),
        raiseCount,
        certificateSecondsLeft: certificatesLeft(),
        gateways: [gateway.gatewayStatus() ?? []].flat(),
      },
    }),
    listening: (address) => {
      adminAddress = address;
    },
    sample: (query) => allocSample(server, query),
    pages: allocPages(() => server),
    observe: observeAll(allocObserver(alloc), ({ type }) => {
      if (type === 'maxSeqRaised') raiseCount += 1n;
    }),
    watch: (running) => {
      server = running;
    },
  };
}

/** Adds the metrics of the gateways, of their client and of the alarms of the process. */
export function gatewayTelemetry(
  metrics: Metrics,
  options: { readonly name: string; readonly version: string; readonly clock: Clock; readonly alarms?: ActiveAlarms },
): GatewayTelemetry {
  const { name, version, clock, alarms } = options;
  const startedMs = clock.nowMs();
  let gateway: Pick<HttpGateway, 'stats'> | undefined;
  let redis: { readonly stats: RedisReading } | undefined;
  let client: Pick<SeqClient, 'metrics'> | undefined;
  const observeGateway = addGatewayMetrics(metrics, () => gateway?.stats);
  addAlarmMetrics(metrics, alarms);
  addRedisMetrics(metrics, () => redis?.stats);
  addClientMetrics(metrics, () => client?.metrics());
  const refusals = metrics.counterBy(
    'seqsvr_share_refusals_total',
    "Calls that a gateway refused because their caller's share of a budget was full, by budget.",
    { label: 'reason', values: Object.keys(BUDGETS) as BudgetName[] },
  );
  return {
    observeGateway,
    shareFull: (budget) => refusals.add(budget, 1),
    watchGateway: (running) => {
      gateway = running;
    },
    watchRedis: (running) => {
      redis = running;
    },
    watchClient: (running) => {
      client = running;
    },
    gatewayStatus: () =>
      client && {
        name,
        host: hostname(),
        version,
        uptimeMs: BigInt(Math.floor(clock.nowMs() - startedMs)),
        protocols: [...(gateway ? ['http'] : []), ...(redis ? ['redis'] : [])],
        calls: forwardedCalls(client),
        heardMsAgo: 0,
        alarms: alarmsToWire(alarms?.alarms ?? []).map((one) => ({ ...one, what: one.what.slice(0, ALARM_TEXT_MAX) })),
      },
  };
}

function forwardedCalls(client: Pick<SeqClient, 'metrics'>): CallCounts {
  const { requests, inFlight } = client.metrics();
  const countOf = (matches: (code: string) => boolean): number =>
    requests.reduce((sum, { code, count }) => sum + (matches(code) ? count : 0), 0);
  return {
    servedCount: countOf((code) => code === 'OK'),
    refusedCount: countOf((code) => REFUSALS.has(code)),
    waitingCount: inFlight,
  };
}

function allocVitals(server: WatchedAlloc | undefined): NodeVitals {
  if (server === undefined) return NO_VITALS;
  // Stable and StableMany are left out, because they wait on purpose.
  const unary = server.serverStats.methods.filter(
    ({ service, type, method }) =>
      service === 'seqsvr.v1.SeqService' && type === 'unary' && !method.startsWith('Stable'),
  );
  const replyCounts = Array.from(server.exchangeStats.replies.counts, (frameCount, bucket) =>
    unary.reduce((sum, { durationCounts }) => sum + (durationCounts[bucket] ?? 0), frameCount),
  );
  const { openCount, lagMs, plainHeldCount } = server.node.stabilityStats;
  const { ok, unavailable, overloaded, timeout } = requestsOf(server.exchangeStats, unary);
  const calls = {
    servedCount: ok,
    refusedCount: unavailable + overloaded + timeout,
    waitingCount: server.node.waiterCount,
  };
  const readers = { reservationCount: openCount, stableLagMs: Math.ceil(lagMs), plainHeldCount };
  return { ...NO_VITALS, calls, replyCounts, ...readers };
}

function allocObserver(alloc: AllocMetrics): Observer<AllocEvent> {
  return observeTypes<AllocEvent>({
    leaseRenewed: () => alloc.leaseRenewed(),
    renewalFailed: (event) => alloc.renewalFailed(event),
    leaseLost: () => alloc.leaseLost(),
    clockJumped: (event) => alloc.clockJumped(event),
    eventLoopLagged: (event) => alloc.eventLoopLagged(event),
    maxSeqRaised: (event) => alloc.maxSeqRaised(event),
    windowEmpty: (event) => alloc.windowEmpty(event),
    ownershipConfirmed: (event) => alloc.ownershipConfirmed(event),
    confirmationFailed: (event) => alloc.confirmationFailed(event),
    floorAboveCurrent: (event) => alloc.floorAboveCurrent(event),
    sectionsReleased: (event) => alloc.sectionsReleased(event),
    handoffInstalled: () => alloc.handoffInstalled(),
    handoffFellBack: () => alloc.handoffFellBack(),
    handoffUnfinished: (event) => alloc.handoffUnfinished(event),
  });
}

function readAlloc({ node, exchangeStats }: WatchedAlloc, clock: Clock): AllocReading {
  const now = clock.now();
  return {
    handedOutCount: node.handedOutCount,
    advanceRefusedCount: node.burnRefusedCount,
    sectionCount: node.sectionCount,
    leaseLeftMs: node.leaseLeftMsAt(now),
    isServing: node.isServingAt(now),
    // This visits every section, so it is lazy: a scrape takes a separate reading for each metric.
    sectionStats: () => node.sectionStats(),
    version: node.table?.version,
    routingUpdatesSent: node.routingUpdatesSent,
    readers: node.stabilityStats,
    ...exchangeStats,
  };
}

/** The parts of a StoreSvr that telemetry reads. */
type WatchedStore = Pick<StoreServer, 'node' | 'serverStats' | 'status'>;

export interface StoreTelemetry extends Telemetry<StoreEvent, WatchedStore> {
  /** Creates the service at which gateways check in and AllocSvrs ask for the address of this console. */
  readonly consoleService: (handlers: Handlers) => Service;
  /** Attaches the quarantine server, until watch() attaches a StoreSvr. */
  watchQuarantined(server: Pick<QuarantineServer, 'serverStats'>): void;
  readonly whyNotStarted: () => string | undefined;
  /** Records whether this node's arbiter is blocked by the mass-failure guard. */
  arbiterBlocked(isBlocked: boolean): void;
  /** Records that this node's arbiter reassigned the sections of dead incarnations. */
  takenOver(takeover: Takeover): void;
}

/** Connects a StoreSvr to its metrics, so that neither depends on the other. `version` is the program version. */
export function storeTelemetry(options: {
  readonly version: string;
  readonly clock: Clock;
  readonly dataDir: string;
  readonly certificatesLeft?: NodeSecurity['certificatesLeft'];
  readonly alarms?: ActiveAlarms;
}): StoreTelemetry {
  const { version, dataDir, certificatesLeft = () => ({}) } = options;
  let server: WatchedStore | undefined;
  let adminAddress: string | undefined;
  let lastBackupUnixMs = 0n;
  const gateways = new GatewayList(options.clock);
  let quarantined: Pick<QuarantineServer, 'serverStats'> | undefined;
  const metrics = new Metrics({ version });
  const store = new StoreMetrics(metrics, () => (server === undefined ? undefined : readStore(server)));
  addCertificateMetrics(metrics, certificatesLeft);
  addLimiterMetrics(metrics, () => (server ?? quarantined)?.serverStats);
  addCallMetrics(metrics, () => (server ?? quarantined)?.serverStats.methods ?? []);
  addRaftMetrics(metrics, () => (server === undefined ? undefined : readRaftStats(server)));
  addRoutingMetrics(metrics, () => server?.node.state.table());
  addDiskMetrics(metrics, dataDir);
  addAlarmMetrics(metrics, options.alarms);
  metrics.gauge(
    'seqsvr_store_disk_wait_seconds',
    'Age of the disk write in progress, or duration of the latest periodic sync if that is longer.',
    () => Number(statusOf(server)?.diskWaitMs ?? 0n) / 1_000,
  );
  metrics.gauge(
    'seqsvr_store_quarantined',
    'Whether this store is quarantined because its data is corrupt (1) or not (0).',
    () => bit(quarantined !== undefined),
  );
  return {
    metrics,
    checks: [
      { name: 'leader known', isPassed: () => server?.node.raft.leaderId !== undefined },
      { name: 'cluster founded', isPassed: () => server?.node.state.cluster !== undefined },
      {
        name: 'caught up',
        onlyFor: 'caught-up',
        isPassed: () =>
          server !== undefined && storeFaultOf({ own: statusOf(server) }) === undefined && server.node.isCaughtUp(),
      },
    ],
    adminStatus: () => ({
      adminAddress,
      vitals: { ...NO_VITALS, lastBackupUnixMs, certificateSecondsLeft: certificatesLeft(), gateways: gateways.list() },
    }),
    consoleService: (handlers) => consoleService({ handlers, gateways, adminAddress: () => adminAddress }),
    listening: (address) => {
      adminAddress = address;
    },
    sample: async (query) => {
      if (quarantined === undefined) return storeSample(server, query);
      throw new SeqError('UNAVAILABLE', QUARANTINED);
    },
    whyNotStarted: () => (server?.node.awaitsCreation ? NO_CLUSTER : quarantined && QUARANTINED),
    pages: storePages(() => server),
    observe: observeAll(
      storeObserver(store, () => server?.node.isLeading === true),
      (event) => {
        if (event.type === 'backupSent') lastBackupUnixMs = BigInt(Math.floor(event.takenAtMs));
      },
    ),
    watch: (running) => {
      server = running;
      quarantined = undefined;
    },
    watchQuarantined: (quarantineServer) => {
      quarantined = quarantineServer;
    },
    arbiterBlocked: (isBlocked) => store.arbiterHeld(isBlocked),
    takenOver: (takeover) => store.takenOver(takeover),
  };
}

function statusOf(server: WatchedStore | undefined): StoreStatus | undefined {
  const role = server?.status().role;
  return role?.$case === 'store' ? role.value : undefined;
}

function storeObserver(store: StoreMetrics, isLeading: () => boolean): Observer<StoreEvent> {
  // Every store applies a decision, but only the leader counts it.
  const decided = (event: {
    readonly sectionCount: number;
    readonly reason: string;
    readonly cause?: string;
  }): void => {
    if (isLeading()) store.decided(event);
  };
  return observeTypes<StoreEvent>({
    roleChanged: (event) => store.roleChanged(event),
    written: (event) => store.written(event),
    snapshotSent: () => store.snapshot('sent'),
    snapshotFailed: () => store.snapshot('failed'),
    snapshotReceived: () => store.snapshot('received'),
    diskStalled: () => store.diskStalled(),
    dataDeleted: () => store.dataDeleted(),
    stateDiffers: () => store.stateDiffers(),
    backupSent: (event) => store.backupSent(event),
    ceilingsFolded: (event) => store.ceilingsFolded(event),
    sectionsAssigned: decided,
    movePlanned: decided,
  });
}

function readRaftStats({ node: { work, members, identity } }: WatchedStore): RaftStats {
  const { stats, pendingCount } = work;
  // A replacement may reuse the name of the old member. The newer member then wins.
  const peers = new Map(
    members
      .list()
      .filter(({ id }) => id !== identity.nodeId)
      .map(({ id, name, lag, fault }) => [name, { name, lag, fault, heartbeats: stats.heartbeatsOf(id) }]),
  );
  const { committedCount, failedCount, commits, applies, reads } = stats;
  return { pendingCount, committedCount, failedCount, commits, applies, reads, peers: [...peers.values()] };
}

function readStore(server: WatchedStore): StoreReading {
  const { raft, state, isLeading, transport, members, identity } = server.node;
  const isLeader = raft.role === 'leader';
  const all = members.list();
  const countOf = (allocState: string): number => state.allocs.filter((alloc) => alloc.state === allocState).length;
  const { term, leaderId, log } = raft;
  return {
    hasLeader: leaderId !== undefined,
    isLeader,
    isLearner: all.find(({ id }) => id === identity.nodeId)?.role === 'learner',
    term,
    commitIndex: log.commitIndex,
    appliedIndex: log.appliedIndex,
    logEntryCount: log.lastIndex - log.firstIndex + 1,
    members: {
      count: all.length,
      activeCount: isLeader ? all.filter(({ isActive }) => isActive).length : 0,
      lagMax: isLeader ? Math.max(0, ...all.map(({ lag }) => lag ?? 0)) : 0,
    },
    allocs: { joined: countOf('joined'), draining: countOf('draining'), gone: countOf('gone') },
    isArbiter: isLeading,
    isPaused: state.cluster?.policy.isPaused === true,
    // Use the routing table, which is cached until its version changes.
    unassignedCount: (state.table()?.runs ?? []).reduce(
      (sum, { alloc, sectionCount }) => sum + (alloc === undefined ? sectionCount : 0),
      0,
    ),
    expiredCount: () => statusOf(server)?.expiredCount ?? 0,
    ownCeilingCount: () => state.ownCeilingCount,
    version: state.version,
    peers: transport.counts,
  };
}
