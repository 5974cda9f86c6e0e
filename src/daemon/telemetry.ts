import type { AllocEvent } from '../alloc/events.js';
import type { AllocServer } from '../alloc/server.js';
import type { Takeover } from '../arbiter/port.js';
import type { Clock } from '../base/clock.js';
import { type Observer, observeTypes } from '../base/observer.js';
import type { GatewayEvent, HttpGateway } from '../gateway/server.js';
import type { QuarantineServer } from '../store/api/quarantine-server.js';
import type { StoreEvent } from '../store/events.js';
import type { StoreServer } from '../store/server.js';
import {
  addClientMetrics,
  addGatewayMetrics,
  addRequestMetrics,
  AllocMetrics,
  type AllocReading,
  type ClientReading,
} from '../telemetry/alloc-metrics.js';
import { bit, Metrics } from '../telemetry/metrics.js';
import { addCallMetrics, addCertificateMetrics, addGateMetrics, addRouteMetrics } from '../telemetry/node-metrics.js';
import { addDiskMetrics, addRaftMetrics, type RaftWork, StoreMetrics, type StoreReading } from '../telemetry/store-metrics.js';
import { allocPages, storePages, type Telemetry } from './admin.js';
import type { NodeSecurity } from './security.js';

/** What an AllocSvr shows of itself. */
type Watched = Pick<AllocServer, 'node' | 'exchangeFigures' | 'gateFigures' | 'status'>;

export interface AllocTelemetry extends Telemetry<AllocEvent, Watched> {
  readonly observeGateway: Observer<GatewayEvent>;
  /** The HTTP gateway to read from, where there is one. */
  watchGateway(gateway: Pick<HttpGateway, 'figures'>): void;
  /** The client that the gateway calls with. */
  watchClient(client: { metrics(): ClientReading }): void;
}

/** Joins an AllocSvr and its metrics: neither knows the other. `version` is the program's, `certificatesLeft` as in NodeSecurity. */
export function allocTelemetry(options: {
  readonly version: string;
  readonly clock: Clock;
  readonly certificatesLeft?: NodeSecurity['certificatesLeft'];
}): AllocTelemetry {
  const { version, clock, certificatesLeft = () => ({}) } = options;
  let server: Watched | undefined;
  const metrics = new Metrics({ version });
  const alloc = new AllocMetrics(metrics, () => (server === undefined ? undefined : readingOf(server, clock)));
  addCertificateMetrics(metrics, certificatesLeft);
  addGateMetrics(metrics, () => server?.gateFigures);
  addCallMetrics(metrics, () => server?.gateFigures.methods ?? []);
  addRouteMetrics(metrics, () => server?.node.table);
  addRequestMetrics(
    metrics,
    () => server?.exchangeFigures,
    () => server?.gateFigures.methods ?? [],
  );
  let gateway: Pick<HttpGateway, 'figures'> | undefined;
  const observeGateway = addGatewayMetrics(metrics, () => gateway?.figures);
  let client: { metrics(): ClientReading } | undefined;
  addClientMetrics(metrics, () => client?.metrics());
  return {
    observeGateway,
    watchGateway: (running) => {
      gateway = running;
    },
    watchClient: (running) => {
      client = running;
    },
    metrics,
    checks: [
      { name: 'lease valid', isPassed: () => server !== undefined && server.node.leaseLeftMsAt(clock.now()) > 0 },
      { name: 'table known', isPassed: () => server?.node.table !== undefined },
      { name: 'serving', isPassed: () => server?.node.isServingAt(clock.now()) === true },
    ],
    pages: allocPages(() => server),
    observe: observeTypes<AllocEvent>({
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
    }),
    watch: (running) => {
      server = running;
    },
  };
}

function readingOf({ node, exchangeFigures }: Watched, clock: Clock): AllocReading {
  const now = clock.now();
  return {
    handedOutCount: node.handedOutCount,
    burnRefusedCount: node.burnRefusedCount,
    sectionCount: node.sectionCount,
    leaseLeftMs: node.leaseLeftMsAt(now),
    isServing: node.isServingAt(now),
    // A walk over all sections, for whoever asks for it: a page of metrics makes a reading for each figure.
    sectionFigures: () => node.sectionFigures(),
    version: node.table?.version,
    routesTold: node.routesTold,
    ...exchangeFigures,
  };
}

/** What a StoreSvr shows of itself. */
type WatchedInStoreTelemetry = Pick<StoreServer, 'node' | 'gateFigures' | 'status'>;

export interface StoreTelemetry extends Telemetry<StoreEvent, WatchedInStoreTelemetry> {
  /** What stands in for the StoreSvr while its data cannot be believed; until a StoreSvr is watched. */
  watchQuarantined(server: Pick<QuarantineServer, 'gateFigures'>): void;
  /** The arbiter of this node holds back, or goes on. */
  arbiterHeld(isHeld: boolean): void;
  /** The arbiter of this node gave away what runs had that are over. */
  takenOver(takeover: Takeover): void;
}

/** Joins a StoreSvr and its metrics: neither knows the other. `version` is the program's, `dataDir` where its data is, `certificatesLeft` as in NodeSecurity. */
export function storeTelemetry(options: {
  readonly version: string;
  readonly dataDir: string;
  readonly certificatesLeft?: NodeSecurity['certificatesLeft'];
}): StoreTelemetry {
  const { version, dataDir, certificatesLeft = () => ({}) } = options;
  let server: WatchedInStoreTelemetry | undefined;
  let quarantined: Pick<QuarantineServer, 'gateFigures'> | undefined;
  const metrics = new Metrics({ version });
  const store = new StoreMetrics(metrics, () => (server === undefined ? undefined : readingOfInStoreTelemetry(server)));
  addCertificateMetrics(metrics, certificatesLeft);
  addGateMetrics(metrics, () => (server ?? quarantined)?.gateFigures);
  addCallMetrics(metrics, () => (server ?? quarantined)?.gateFigures.methods ?? []);
  addRaftMetrics(metrics, () => (server === undefined ? undefined : workOf(server)));
  addRouteMetrics(metrics, () => server?.node.state.table());
  addDiskMetrics(metrics, dataDir);
  metrics.gauge('seqsvr_store_quarantined', 'Whether the data of this node cannot be believed, so that it counts for nothing (1), or not (0).', () =>
    bit(quarantined !== undefined),
  );
  // Every store applies a decision; only the one that made it counts it.
  const decided = (event: { readonly sectionCount: number; readonly reason: string }): void => {
    if (server?.node.isLeading === true) store.decided(event);
  };
  return {
    metrics,
    checks: [
      { name: 'leader known', isPassed: () => server?.node.raft.leaderId !== undefined },
      { name: 'cluster founded', isPassed: () => server?.node.state.cluster !== undefined },
    ],
    pages: storePages(() => server),
    observe: observeTypes<StoreEvent>({
      roleChanged: (event) => store.roleChanged(event),
      written: (event) => store.written(event),
      snapshotSent: () => store.snapshot('sent'),
      snapshotFailed: () => store.snapshot('failed'),
      snapshotReceived: () => store.snapshot('received'),
      diskStalled: () => store.diskStalled(),
      stateDiffers: () => store.stateDiffers(),
      backupSent: (event) => store.backupSent(event),
      sectionsAssigned: decided,
      movePlanned: decided,
    }),
    watch: (running) => {
      server = running;
      quarantined = undefined;
    },
    watchQuarantined: (standIn) => {
      quarantined = standIn;
    },
    arbiterHeld: (isHeld) => store.arbiterHeld(isHeld),
    takenOver: (takeover) => store.takenOver(takeover),
  };
}

function workOf({ node: { work, members, identity } }: WatchedInStoreTelemetry): RaftWork {
  const { tally, pendingCount } = work;
  // A member that takes the place of another may have its name: then the newer one counts.
  const peers = new Map(
    members
      .list()
      .filter(({ id }) => id !== identity.nodeId)
      .map(({ id, name, lag }) => [name, { name, lag, beats: tally.beatsOf(id) }]),
  );
  const { committedCount, failedCount, commits, applies, reads } = tally;
  return { pendingCount, committedCount, failedCount, commits, applies, reads, peers: [...peers.values()] };
}

function readingOfInStoreTelemetry({ node }: WatchedInStoreTelemetry): StoreReading {
  const { raft, state, isLeading, transport, members, identity } = node;
  const isLeader = raft.role === 'leader';
  const all = members.list();
  const countOf = (standing: string): number => state.allocs.filter((alloc) => alloc.state === standing).length;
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
    // From the table that clients get: it is kept for as long as its version is the newest.
    unassignedCount: (state.table()?.runs ?? []).reduce((sum, { alloc, sectionCount }) => sum + (alloc === undefined ? sectionCount : 0), 0),
    version: state.version,
    peers: transport.counts,
  };
}
