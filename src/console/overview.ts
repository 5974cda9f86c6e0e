import { assert } from '../base/assert.ts';
import type { Clock } from '../base/clock.ts';
import { formatAge } from '../base/duration.ts';
import { inSlices, type Steps } from '../base/slices.ts';
import { isDialable, isLoopback, isWildcard, splitAddress } from '../model/address.ts';
import type { AlarmKind } from '../model/alarms.ts';
import { type Geometry, sectionCountOf } from '../model/geometry.ts';
import { type RoutingTable, type SectionRange, splitRanges } from '../model/routing.ts';
import { writeTimeoutMsOf } from '../model/stable.ts';
import type { GetStatusResponse, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import {
  type ClusterReport,
  gatewayAlarmsOf,
  type Health,
  type Inspection,
  isLoneSurvivor,
  type NodeView,
  START_COMMAND,
  viewOf,
} from '../admin/cluster-health.ts';
import {
  type GatewayReport,
  gatewayReportsOf,
  type GatewayRow,
  gatewayRowsOf,
  type Interval,
  intervalsOf,
  sum,
  type Traffic,
  trafficOf,
} from './traffic.ts';

export const DECISIONS_MAX = 10;
/** The time between two samples grows with the cluster, because each sample queries every node. */
const REFRESH_MIN_MS = 400;
const REFRESH_PER_NODE_MS = 10;
/** An older sample says nothing about current rates, or about when an outage began. */
const SAMPLE_AGE_MAX_MS = 60_000;
/** An AllocSvr that renewed its lease this recently counts as serving, even if the console cannot reach it. */
const RENEWED_WITHIN_MS = 1_000;
const DAY_MS = 86_400_000;
/** The thresholds match those of the Prometheus alerts. */
const CERTIFICATE_WARN_MS = 14 * DAY_MS;
const BACKUP_WARN_MS = 7_200_000;

const ALARM_RUNBOOKS: Readonly<Record<string, string>> = {
  CORRUPT: 'SeqsvrStateDiffers',
  DELETED: 'SeqsvrDataDeleted',
  NOSPACE: 'SeqsvrDiskLow',
  CLOCK_JUMP: 'SeqsvrClockJumps',
  ORDER: 'SeqsvrSecondOwner',
  CERTIFICATE: 'SeqsvrFileRefused',
  TOKENS: 'SeqsvrFileRefused',
} satisfies Record<AlarmKind, string>;

export interface ShownDecision {
  readonly atUnixMs: number;
  readonly kind: string;
  readonly reason: string;
  readonly sectionCount: number;
}

/** What the nodes reported at one moment. */
export interface Sample extends Inspection {
  /** At most DECISIONS_MAX, oldest first. */
  readonly decisions: readonly ShownDecision[];
  /** Set by an AllocSvr, which may see only itself: `answers` then holds just its own status. */
  readonly storeLinks?: readonly NodeLink[];
}

export interface NodeLink {
  readonly name: string;
  readonly address: string;
  /** `host:port` of the node's console, or `undefined` if it is unknown or out of a browser's reach. */
  readonly adminAddress: string | undefined;
}

export interface NodeRow extends NodeLink, Partial<Omit<NodeView, keyof NodeLink>> {
  readonly uptime?: string | undefined;
  /** An AllocSvr's share of the uids, in [0, 1]. */
  readonly share?: number;
  readonly numbersPerSecond?: number | undefined;
  readonly refusedPerSecond?: number | undefined;
  readonly waitingCount?: number | undefined;
  /** The AllocSvr does not respond here, but the leader hears its renewals. */
  readonly isRenewing?: true;
}

/** Neighbouring sections with one owner. `alloc` is '' if they have none. */
export interface ShownRange {
  readonly sectionCount: number;
  readonly alloc: string;
  readonly isServed: boolean;
  /** Neither the owner nor a leader responds, so the sections may be served although `isServed` is false. */
  readonly isUnknown?: true;
}

interface OverviewCheck {
  readonly title: string;
  readonly value: string;
  /** 'none' means unknown or not applicable. */
  readonly verdict: 'ok' | 'warn' | 'bad' | 'none';
  readonly details: readonly string[];
  /** A heading of docs/runbooks.md. */
  readonly runbook: string;
}

/** What the console and `seqctl top` show. */
export interface Overview extends Pick<ClusterReport, 'clusterId' | 'health' | 'problems' | 'warnings' | 'next'> {
  readonly scope: 'cluster' | 'alloc';
  readonly atUnixMs: number;
  /** The time until a newer overview is available. */
  readonly refreshMs: number;
  readonly summary: string;
  /** Set if some AllocSvrs cannot take over: 'reduced' while a spare one is left, and otherwise 'none'. */
  readonly allocRedundancy: 'reduced' | 'none' | undefined;
  readonly routingVersion: bigint;
  readonly geometry: Geometry;
  readonly uidRanges: readonly ShownRange[];
  readonly keyRanges: readonly ShownRange[];
  /** The share of the uids that have no owner or whose owner is not serving, in [0, 1]. */
  readonly unservedShare: number;
  /** The share of the uids of which this node cannot tell whether they are served, in [0, 1]. */
  readonly unknownShare: number;
  readonly traffic: Traffic;
  readonly stores: readonly NodeRow[];
  readonly allocs: readonly NodeRow[];
  readonly gateways: readonly GatewayRow[];
  readonly checks: readonly OverviewCheck[];
  /** Newest first. */
  readonly decisions: readonly ShownDecision[];
}

/** What a monitor keeps of its last sample. */
interface Memory {
  readonly atMs: number;
  readonly sample: Sample;
  readonly gateways: Moment['gateways'];
  readonly overview: Overview;
  readonly outageFromMs: number | undefined;
}

/** Turns samples into overviews. It samples only on demand, and all viewers share each sample. */
export class Monitor {
  readonly #clock: Clock;
  readonly #sample: () => Promise<Sample>;
  #last: Memory | undefined;
  #pending: Promise<Overview> | undefined;

  constructor(clock: Clock, sample: () => Promise<Sample>) {
    this.#clock = clock;
    this.#sample = sample;
  }

  /** Rejects with the error of the sample. */
  overview(): Promise<Overview> {
    const last = this.#last;
    if (last !== undefined && this.#clock.nowMs() - last.atMs < last.overview.refreshMs)
      return Promise.resolve(last.overview);
    this.#pending ??= this.#refresh().finally(() => {
      this.#pending = undefined;
    });
    return this.#pending;
  }

  /** Returns the routing table of the current overview. Rejects with the error of the sample. */
  async table(): Promise<RoutingTable> {
    await this.overview();
    assert(this.#last !== undefined, 'an overview leaves its sample behind');
    return this.#last.sample.table;
  }

  async #refresh(): Promise<Overview> {
    const sample = await this.#sample();
    const atMs = this.#clock.nowMs();
    const last = this.#last !== undefined && atMs - this.#last.atMs <= SAMPLE_AGE_MAX_MS ? this.#last : undefined;
    const outageFromMs = last?.outageFromMs ?? atMs;
    const gateways = gatewayReportsOf(sample.answers, last?.gateways ?? new Map());
    const intervals = intervalsOf(sample.answers, last?.sample.answers ?? []);
    const steps = overviewOf(sample, {
      intervals,
      gateways,
      atUnixMs: this.#clock.wallMs(),
      outageSeenMs: atMs - outageFromMs,
    });
    const overview = await new Promise<Overview>((resolve) => inSlices(steps, this.#clock, resolve));
    const isOutage = [...overview.uidRanges, ...overview.keyRanges].some(isUnserved);
    this.#last = { atMs, sample, gateways, overview, outageFromMs: isOutage ? outageFromMs : undefined };
    return overview;
  }
}

/**
 * Returns the address of a node's console, given the address at which its admin port is `bound`. A wildcard host is
 * replaced by the host that was dialled. The loopback address of another machine would lead to the wrong node.
 */
export function consoleAddressOf(address: string, bound = ''): string | undefined {
  if (!isDialable(bound) || !isDialable(address) || (isLoopback(bound) && !isLoopback(address))) return undefined;
  return isWildcard(bound) ? `${splitAddress(address).host}:${splitAddress(bound).port}` : bound;
}

/** Formats a share in [0, 1]. A small share is never rounded to 0. */
export function percentText(share: number): string {
  return `${Number((share * 100).toPrecision(2))}%`;
}

interface Moment {
  /** By the address of the AllocSvr. */
  readonly intervals: ReadonlyMap<string, Interval>;
  readonly gateways: ReadonlyMap<string, GatewayReport>;
  readonly atUnixMs: number;
  /** How long the monitor has been seeing unserved sections. */
  readonly outageSeenMs: number;
}

/** Whether an owner serves its sections. */
type ServiceState = 'served' | 'unserved' | 'unknown';

type Ranges = Pick<Overview, 'uidRanges' | 'keyRanges'>;

function* overviewOf(sample: Sample, moment: Moment): Steps<Overview> {
  const { table, answers, storeLinks } = sample;
  const isCluster = storeLinks === undefined;
  const view = isCluster ? viewOf(sample) : ownViewOf(sample);
  yield;
  const statuses = answers.flatMap(({ status }) => status ?? []);
  const store = bestInformedOf(statuses);
  const serviceOf = isCluster ? servicesOf(view, store) : ownServicesOf(view);
  const { uids, keys } = splitRanges(table);
  const ranges = { uidRanges: ownedRangesOf(table, uids, serviceOf), keyRanges: ownedRangesOf(table, keys, serviceOf) };
  const rows = rowsOf(view, sample, { uidRanges: ranges.uidRanges, intervals: moment.intervals, serviceOf });
  yield;
  const allocs = rows.filter(({ role }) => role === 'alloc');
  const gateways = gatewayRowsOf(moment.gateways);
  const isPartial = isCluster && isOutOfSight(ranges, allocs);
  const traffic = trafficOf({ answers, allocs: [...moment.intervals.values()], gateways, isPartial });
  const service = serviceCheck(ranges, store, moment);
  const quorum = quorumCheck(view, store);
  const redundancy = redundancyCheck(view, allocs);
  const hasLostAllocs = isCluster && redundancy.verdict === 'warn';
  yield;
  return {
    scope: isCluster ? 'cluster' : 'alloc',
    atUnixMs: moment.atUnixMs,
    refreshMs: Math.max(REFRESH_MIN_MS, answers.length * REFRESH_PER_NODE_MS),
    clusterId: view.clusterId,
    // AllocSvrs that are merely out of this node's reach do not make the cluster unavailable.
    health:
      view.health === 'unavailable' && allocs.some(({ name }) => serviceOf(name) !== 'unserved')
        ? 'unknown'
        : view.health,
    summary: isCluster
      ? [serviceText(service, view), quorum.value, ...(hasLostAllocs ? [redundancy.value] : [])].join(' · ')
      : `AllocSvr ${statuses[0]?.name} only. The console of a store shows the whole cluster.`,
    allocRedundancy: hasLostAllocs ? (view.redundancy?.allocs ? 'reduced' : 'none') : undefined,
    problems: view.problems,
    warnings: [...view.warnings, ...gateways.flatMap(gatewayWarningOf)],
    next: nextStepOf(view, rows),
    routingVersion: BigInt(table.version.value),
    geometry: table.geometry,
    ...ranges,
    unservedShare: shareOf(ranges.uidRanges, isUnserved),
    unknownShare: shareOf(ranges.uidRanges, isUnknown),
    traffic,
    stores: storeLinks ?? rows.filter(({ role }) => role === 'store'),
    allocs,
    gateways,
    checks: [
      ...(isCluster
        ? [service, quorum, redundancy, arbiterCheck(store, moment), backupCheck(statuses, view, moment)]
        : []),
      certificateCheck(statuses),
      readerCheck(traffic, table),
      versionCheck(statuses, store),
      ...alarmChecks(sample, view, moment),
    ],
    decisions: sample.decisions.toReversed(),
  };
}

function serviceText({ verdict, value }: OverviewCheck, { health }: ClusterReport): string {
  if (verdict === 'none') return `Service is ${value}`;
  if (verdict !== 'ok') return `Not served: ${value}`;
  return health === 'unavailable' ? 'The AllocSvrs renew their leases, but none responds here' : 'Every uid is served';
}

function gatewayWarningOf({ name, host, state }: GatewayRow): string[] {
  return state === 'silent'
    ? [`the gateway ${name} on ${host} no longer reports: it is down, or cut off from the stores`]
    : [];
}

/** An AllocSvr that renews its lease is running, so starting it would not help. */
function nextStepOf({ next }: ClusterReport, rows: readonly NodeRow[]): Overview['next'] {
  const unreachable = rows.filter(({ state }) => state === 'unreachable');
  const isOnlyHidden = unreachable.length > 0 && unreachable.every(({ isRenewing }) => isRenewing);
  if (!isOnlyHidden || next?.command !== START_COMMAND) return next;
  return { command: 'seqctl cluster status', why: "on a client's machine, to see whether clients reach the AllocSvrs" };
}

/** An AllocSvr has not queried the other nodes, so it must not report them as unreachable. */
function ownViewOf(sample: Sample): ClusterReport {
  const view = viewOf(sample);
  const nodes = view.nodes.filter(({ state }) => state !== 'unreachable');
  const isServing = sample.answers.some(({ status }) => status?.role?.$case === 'alloc' && status.role.value.isServing);
  if (sample.split !== undefined) return { ...view, nodes, problems: [sample.split.problem], warnings: [] };
  const health: Health = isServing ? 'healthy' : 'unavailable';
  return {
    ...view,
    nodes,
    health,
    problems: isServing ? [] : ['this AllocSvr holds no lease'],
    warnings: [],
    next: isServing ? undefined : { command: 'seqctl cluster status', why: 'shows whether a store leads' },
  };
}

/** Returns the leader of the newest term, or else the store that has applied the most. */
function bestInformedOf(statuses: readonly GetStatusResponse[]): StoreStatus | undefined {
  const stores = statuses.flatMap(({ role }) =>
    role?.$case === 'store' && role.value.members.length > 0 ? [role.value] : [],
  );
  const [leader] = stores
    .filter(({ raftRole }) => raftRole === 'leader')
    .sort((one, other) => Number(other.term - one.term));
  return leader ?? stores.sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];
}

/** An AllocSvr knows whether it serves. If it does not respond, only a leader can tell. */
function servicesOf({ nodes }: ClusterReport, store: StoreStatus | undefined): (alloc: string) => ServiceState {
  const renewing = new Set(
    store?.allocs.filter(({ heardMsAgo }) => heardMsAgo >= 0 && heardMsAgo < RENEWED_WITHIN_MS).map(({ id }) => id),
  );
  const states = new Map(nodes.filter(({ role }) => role === 'alloc').map(({ name, state }) => [name, state]));
  return (alloc) => {
    const state = states.get(alloc) ?? 'unreachable';
    if (state !== 'unreachable') return state === 'serving' ? 'served' : 'unserved';
    if (store?.raftRole !== 'leader') return 'unknown';
    return renewing.has(alloc) ? 'served' : 'unserved';
  };
}

/** An AllocSvr's routing table is current only while it holds its lease. */
function ownServicesOf({ nodes, health }: ClusterReport): (alloc: string) => ServiceState {
  if (health === 'healthy' || nodes.some(({ state }) => state === 'serving')) return () => 'served';
  return (alloc) => (nodes.some(({ name }) => name === alloc) ? 'unserved' : 'unknown');
}

/** Merges neighbouring ranges that differ only in their epoch. */
function ownedRangesOf(
  { allocs }: RoutingTable,
  ranges: readonly SectionRange[],
  serviceOf: (alloc: string) => ServiceState,
): ShownRange[] {
  const merged: (ShownRange & { sectionCount: number })[] = [];
  for (const { alloc: index, sectionCount } of ranges) {
    const alloc = index === undefined ? '' : (allocs[index]?.id ?? '');
    const service = alloc === '' ? 'unserved' : serviceOf(alloc);
    const last = merged.at(-1);
    if (last?.alloc === alloc) last.sectionCount += sectionCount;
    else
      merged.push({
        sectionCount,
        alloc,
        isServed: service === 'served',
        ...(service === 'unknown' && { isUnknown: true }),
      });
  }
  return merged;
}

function isUnknown(range: ShownRange): boolean {
  return range.isUnknown === true;
}

function isUnserved(range: ShownRange): boolean {
  return !range.isServed && !isUnknown(range);
}

function shareOf(ranges: readonly ShownRange[], matches: (range: ShownRange) => boolean): number {
  const count = sum(ranges.filter(matches).map(({ sectionCount }) => sectionCount));
  return count === 0 ? 0 : count / sum(ranges.map(({ sectionCount }) => sectionCount));
}

/** Describes the matching share of the uids, or of the keys if no uid matches. */
function shareText({ uidRanges, keyRanges }: Ranges, matches: (range: ShownRange) => boolean): string {
  const share = shareOf(uidRanges, matches);
  return share > 0 ? `${percentText(share)} of the uids` : `${percentText(shareOf(keyRanges, matches))} of the keys`;
}

/** Whether some calls go to no AllocSvr that serves and reports them. */
function isOutOfSight({ uidRanges, keyRanges }: Ranges, allocs: readonly NodeRow[]): boolean {
  const reporting = new Set(
    allocs.filter(({ refusedPerSecond }) => refusedPerSecond !== undefined).map(({ name }) => name),
  );
  return [...uidRanges, ...keyRanges].some(({ alloc, isServed }) => !isServed || !reporting.has(alloc));
}

interface RowSources extends Pick<Ranges, 'uidRanges'>, Pick<Moment, 'intervals'> {
  readonly serviceOf: (alloc: string) => ServiceState;
}

function rowsOf(
  { nodes }: ClusterReport,
  { table, answers }: Sample,
  { uidRanges, intervals, serviceOf }: RowSources,
): NodeRow[] {
  const admins = new Map(
    answers.map(({ address, status }) => [address, consoleAddressOf(address, status?.adminAddress)]),
  );
  const owned = new Map<string, number>();
  for (const { alloc, sectionCount } of uidRanges) owned.set(alloc, (owned.get(alloc) ?? 0) + sectionCount);
  return nodes.map((node) => {
    const row = {
      ...node,
      adminAddress: admins.get(node.address),
      uptime: node.uptimeMs === undefined ? undefined : formatAge(node.uptimeMs),
    };
    if (node.role === 'store') return row;
    const share = (owned.get(node.name) ?? 0) / sectionCountOf(table.geometry);
    const { numbersPerSecond, refusedPerSecond, waitingCount } = intervals.get(node.address) ?? {};
    const isRenewing = node.state === 'unreachable' && serviceOf(node.name) === 'served';
    return { ...row, share, numbersPerSecond, refusedPerSecond, waitingCount, ...(isRenewing && { isRenewing }) };
  });
}

function serviceCheck(ranges: Ranges, store: StoreStatus | undefined, moment: Moment): OverviewCheck {
  const all = [...ranges.uidRanges, ...ranges.keyRanges];
  const unknown = all.some(isUnknown) ? [`unknown for ${shareText(ranges, isUnknown)}`] : [];
  const check = { title: 'Not served', details: [], runbook: 'SeqsvrSectionsUnassigned' };
  const owners = new Set(all.filter(isUnserved).map(({ alloc }) => alloc));
  if (owners.size === 0)
    return { ...check, value: unknown[0] ?? 'no uids', verdict: unknown.length > 0 ? 'none' : 'ok' };
  // The leader may know that the outage began before the console was opened.
  const sinceMs = Number(store?.unassignedSinceUnixMs ?? 0n);
  const silentMs = store?.allocs.filter(({ id }) => owners.has(id)).map(({ heardMsAgo }) => Number(heardMsAgo)) ?? [];
  const forMs = Math.max(moment.outageSeenMs, sinceMs === 0 ? 0 : moment.atUnixMs - sinceMs, ...silentMs);
  const qualifier = store?.raftRole === 'leader' ? '' : 'at least ';
  const value = `${shareText(ranges, isUnserved)} for ${qualifier}${formatAge(forMs)}`;
  const runbook = shareOf(ranges.uidRanges, isUnserved) === 1 ? 'SeqsvrNothingServes' : check.runbook;
  return { ...check, value, verdict: 'bad', details: unknown, runbook };
}

function quorumCheck({ nodes }: ClusterReport, store: StoreStatus | undefined): OverviewCheck {
  const check = { title: 'Quorum', details: [], runbook: 'SeqsvrNoLeader' };
  if (store?.raftRole !== 'leader') return { ...check, ...withoutLeader(nodes, store) };
  const voters = store.members.filter(({ role }) => role !== 'learner');
  const rows = nodes.filter(
    ({ role, state }) => role === 'store' && !['learner', 'joining', 'removed'].includes(state),
  );
  const activeCount = rows.filter(({ fault }) => fault === undefined).length;
  const isStalled = rows.some(({ fault }) => fault?.kind === 'diskStalled' || fault?.kind === 'behind');
  const runbook = isStalled ? 'SeqsvrStoreUnhealthy' : 'SeqsvrStoreDown';
  const spareCount = activeCount - (Math.floor(voters.length / 2) + 1);
  if (spareCount < 0 && isStalled)
    return { ...check, value: `only ${activeCount} of ${voters.length} stores are healthy`, verdict: 'bad', runbook };
  // A leader without a quorum steps down within a second. If it stays, the stores are only out of this node's reach.
  if (spareCount < 0)
    return { ...check, value: `only ${activeCount} of ${voters.length} stores respond here`, verdict: 'warn' };
  if (voters.length === 1) {
    const verdict = isLoneSurvivor(store) ? 'warn' : 'none';
    return { ...check, value: 'the only store must not fail', verdict, runbook: 'SeqsvrLoneStore' };
  }
  const value = spareCount === 0 ? 'no further store may fail' : `${spareCount} of ${activeCount} stores may fail`;
  return {
    ...check,
    value,
    verdict: spareCount > 0 && activeCount === voters.length ? 'ok' : 'warn',
    runbook,
  };
}

/**
 * The stores that do not respond here may have a leader, unless they are a minority or an AllocSvr has lost its lease.
 */
function withoutLeader(
  nodes: readonly NodeView[],
  store: StoreStatus | undefined,
): Pick<OverviewCheck, 'value' | 'verdict'> {
  const voters = new Set(store?.members.filter(({ role }) => role !== 'learner').map(({ address }) => address));
  const respondingCount = nodes.filter(({ address, state }) => voters.has(address) && state !== 'unreachable').length;
  const isMajority = respondingCount > voters.size / 2;
  if (nodes.some(({ state }) => state === 'noLease') || (isMajority && store?.leaderId === 0))
    return { value: 'no store leads', verdict: 'bad' };
  return { value: 'no leader responds here', verdict: 'warn' };
}

function redundancyCheck({ redundancy, pause }: ClusterReport, allocs: readonly NodeRow[]): OverviewCheck {
  const check = { title: 'Redundancy', details: [], runbook: 'SeqsvrAllocDown' };
  if (redundancy === undefined || allocs.some(({ isRenewing }) => isRenewing))
    return { ...check, value: 'unknown', verdict: 'none' };
  // A cluster with one AllocSvr never had a spare one.
  if (allocs.filter(({ condition }) => condition !== 'removed').length <= 1)
    return { ...check, value: 'no spare AllocSvr', verdict: 'none' };
  if (pause !== undefined)
    return { ...check, value: 'no takeover while paused', verdict: 'warn', runbook: 'SeqsvrArbiterPaused' };
  const { allocs: spareCount } = redundancy;
  const isWhole =
    spareCount > 0 &&
    allocs.every(({ state, condition }) => (condition ?? state) === 'serving' || condition === 'removed');
  const value = spareCount > 0 ? `${spareCount} AllocSvr${spareCount === 1 ? '' : 's'} may fail` : 'no spare AllocSvr';
  return { ...check, value, verdict: isWhole ? 'ok' : 'warn' };
}

function arbiterCheck(store: StoreStatus | undefined, { atUnixMs }: Moment): OverviewCheck {
  const check = { title: 'Arbiter', details: [], runbook: 'SeqsvrArbiterHeld' };
  if (store?.pause !== undefined) {
    const { reason, sinceUnixMs } = store.pause;
    const value = sinceUnixMs === 0n ? 'paused' : `paused for ${formatAge(atUnixMs - Number(sinceUnixMs))}`;
    return { ...check, value, verdict: 'warn', details: [reason], runbook: 'SeqsvrArbiterPaused' };
  }
  if (store?.raftRole !== 'leader') return { ...check, value: 'needs a leader', verdict: 'none' };
  return store.heldBackBy
    ? { ...check, value: 'blocked', verdict: 'bad', details: [store.heldBackBy] }
    : { ...check, value: 'active', verdict: 'ok' };
}

function backupCheck(
  statuses: readonly GetStatusResponse[],
  { nodes }: ClusterReport,
  { atUnixMs }: Moment,
): OverviewCheck {
  const check = { title: 'Last backup', details: [], runbook: 'SeqsvrBackupTooOld' };
  const stores = statuses.filter(({ role, vitals }) => role?.$case === 'store' && vitals !== undefined);
  if (stores.length === 0) return { ...check, value: 'not reported', verdict: 'none' };
  const takenAtMs = Math.max(...stores.map(({ vitals }) => Number(vitals?.lastBackupUnixMs)));
  if (takenAtMs > 0)
    return {
      ...check,
      value: `${formatAge(atUnixMs - takenAtMs)} ago`,
      verdict: atUnixMs - takenAtMs > BACKUP_WARN_MS ? 'warn' : 'ok',
    };
  if (nodes.some(({ role, state }) => role === 'store' && state === 'unreachable'))
    return { ...check, value: 'unknown', verdict: 'none' };
  // A store forgets its backups when it restarts.
  const knownMs = Math.min(...stores.map(({ uptimeMs }) => Number(uptimeMs)));
  return {
    ...check,
    value: `none in the last ${formatAge(knownMs)}`,
    verdict: knownMs > BACKUP_WARN_MS ? 'warn' : 'none',
  };
}

function certificateCheck(statuses: readonly GetStatusResponse[]): OverviewCheck {
  const leftText = (ms: number): string =>
    ms <= 0 ? 'expired' : `${ms < 2 * DAY_MS ? formatAge(ms) : `${Math.floor(ms / DAY_MS)} days`} left`;
  const all = statuses
    .flatMap(({ name, vitals }) =>
      Object.entries(vitals?.certificateSecondsLeft ?? {}).map(([use, seconds]) => ({
        name,
        use,
        leftMs: seconds * 1_000,
      })),
    )
    .sort((one, other) => one.leftMs - other.leftMs);
  const check = {
    title: 'Certificates',
    details: all.map(({ name, use, leftMs }) => `${name} ${use}: ${leftText(leftMs)}`),
    runbook: 'SeqsvrCertificateExpiry',
  };
  const leftMs = all[0]?.leftMs;
  if (leftMs === undefined)
    return { ...check, value: statuses.some(({ vitals }) => vitals) ? 'no TLS' : 'not reported', verdict: 'none' };
  if (leftMs <= 0) return { ...check, value: leftText(leftMs), verdict: 'bad' };
  return { ...check, value: leftText(leftMs), verdict: leftMs < CERTIFICATE_WARN_MS ? 'warn' : 'ok' };
}

function readerCheck({ stableLagMs, plainHeldCount = 0, isPartial }: Traffic, table: RoutingTable): OverviewCheck {
  const check = { title: 'Readers', details: [], runbook: 'SeqsvrStableTrails' };
  const value = stableLagMs === 0 ? 'no open reservation' : `trail by ${stableLagMs} ms`;
  const isTrailing = (stableLagMs ?? 0) > writeTimeoutMsOf(table) / 2;
  const plain = `wait for plain numbers on ${plainHeldCount} ${plainHeldCount === 1 ? 'counter' : 'counters'}`;
  if (plainHeldCount > 0) return { ...check, value: isTrailing ? `${value}, and ${plain}` : plain, verdict: 'warn' };
  if (isTrailing) return { ...check, value, verdict: 'warn' };
  if (stableLagMs === undefined || isPartial) return { ...check, value: 'unknown', verdict: 'none' };
  return { ...check, value, verdict: 'ok' };
}

function versionCheck(statuses: readonly GetStatusResponse[], store: StoreStatus | undefined): OverviewCheck {
  const versions = [...new Set(statuses.map(({ version }) => version))].sort();
  const check = {
    title: 'Versions',
    details: store?.levelHold ? [`level on hold: ${store.levelHold.reason}`] : [],
    runbook: 'SeqsvrVersionsDiffer',
  };
  if (versions.length === 0) return { ...check, value: 'not reported', verdict: 'none' };
  const level = store === undefined ? '' : `, level ${store.level ?? 0}`;
  return { ...check, value: `${versions.join(' and ')}${level}`, verdict: versions.length > 1 ? 'warn' : 'ok' };
}

/** Returns one check for each kind of active alarm. */
function alarmChecks({ answers }: Sample, { nodes }: ClusterReport, { atUnixMs }: Moment): OverviewCheck[] {
  const own = answers.flatMap(({ status }) =>
    status === undefined ? [] : status.alarms.map((alarm) => ({ name: status.name, ...alarm })),
  );
  const all = [...own, ...gatewayAlarmsOf(answers)];
  if (all.length === 0) {
    const isWhole = nodes.every(({ state }) => state !== 'unreachable');
    return [
      {
        title: 'Alarms',
        value: isWhole ? 'none' : 'none on the nodes that respond',
        verdict: isWhole ? 'ok' : 'none',
        details: [],
        runbook: '',
      },
    ];
  }
  return [...new Set(all.map(({ kind }) => kind))].map((kind) => ({
    title: 'Alarm',
    value: kind,
    verdict: 'bad',
    details: all
      .filter((alarm) => alarm.kind === kind)
      .map(({ name, what, sinceUnixMs }) => `${name}, for ${formatAge(atUnixMs - Number(sinceUnixMs))}: ${what}`),
    runbook: ALARM_RUNBOOKS[kind] ?? '',
  }));
}
