import type { Clock } from '../base/clock.js';
import { formatAge } from '../base/duration.js';
import { DURATION_BUCKETS } from '../base/histogram.js';
import { isDialable, isWildcard, splitAddress } from '../model/address.js';
import type { AlarmKind } from '../model/alarms.js';
import { type Geometry, sectionCountOf } from '../model/geometry.js';
import { type RoutingTable, type SectionRange, splitRanges } from '../model/routing.js';
import { writeTimeoutMsOf } from '../model/stable.js';
import type { GetStatusResponse, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.js';
import { type ClusterView, type Health, type Inspection, type NodeAnswer, type NodeView, viewOf } from '../telemetry/cluster-health.js';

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
} satisfies Record<AlarmKind, string>;

export interface Decision {
  readonly atUnixMs: number;
  readonly kind: string;
  readonly reason: string;
  readonly sectionCount: number;
}

/** What the nodes reported at one moment. */
export interface Sample extends Inspection {
  /** At most DECISIONS_MAX, oldest first. */
  readonly decisions: readonly Decision[];
  /** Set by an AllocSvr, which may see only itself: `answers` then holds just its own status. */
  readonly storeLinks?: readonly NodeLink[];
}

export interface NodeLink {
  readonly name: string;
  readonly address: string;
  /** `host:port` of the node's console, or `undefined` if it has none or did not respond. */
  readonly adminAddress: string | undefined;
}

export interface NodeRow extends NodeLink, Partial<Omit<NodeView, keyof NodeLink>> {
  readonly uptime?: string | undefined;
  /** An AllocSvr's share of the uids, in [0, 1]. */
  readonly share?: number;
  readonly numbersPerSecond?: number | undefined;
}

/** Neighbouring sections with one owner. `alloc` is '' if they have none. */
export interface OwnedRange {
  readonly sectionCount: number;
  readonly alloc: string;
  readonly isServed: boolean;
}

/** The traffic between the last two samples. A figure is `undefined` if no node reported it. */
interface Traffic {
  readonly numbersPerSecond: number | undefined;
  readonly raisesPerSecond: number | undefined;
  readonly latencyP99Ms: number | undefined;
  /** The age of the oldest open reservation. */
  readonly stableLagMs: number | undefined;
}

interface Check {
  readonly title: string;
  readonly value: string;
  /** 'none' means unknown or not applicable. */
  readonly verdict: 'ok' | 'warn' | 'bad' | 'none';
  readonly details: readonly string[];
  /** A heading of docs/runbooks.md. */
  readonly runbook: string;
}

/** What the console and `seqctl top` show. */
export interface Overview extends Pick<ClusterView, 'clusterId' | 'health' | 'problems' | 'next'> {
  readonly scope: 'cluster' | 'alloc';
  readonly atUnixMs: number;
  /** The time until a newer overview is available. */
  readonly refreshMs: number;
  readonly summary: string;
  readonly routingVersion: bigint;
  readonly geometry: Geometry;
  readonly uidRanges: readonly OwnedRange[];
  readonly keyRanges: readonly OwnedRange[];
  /** The share of the uids that have no owner or whose owner is not serving, in [0, 1]. */
  readonly unservedShare: number;
  readonly traffic: Traffic;
  readonly stores: readonly NodeRow[];
  readonly allocs: readonly NodeRow[];
  readonly checks: readonly Check[];
  /** Newest first. */
  readonly decisions: readonly Decision[];
}

/** Turns samples into overviews. It samples only on demand, and all viewers share each sample. */
export class Monitor {
  readonly #clock: Clock;
  readonly #sample: () => Promise<Sample>;
  #last: { readonly atMs: number; readonly sample: Sample; readonly overview: Overview; readonly outageFromMs: number | undefined } | undefined;
  #pending: Promise<Overview> | undefined;

  constructor(clock: Clock, sample: () => Promise<Sample>) {
    this.#clock = clock;
    this.#sample = sample;
  }

  /** Rejects with the error of the sample. */
  overview(): Promise<Overview> {
    const last = this.#last;
    if (last !== undefined && this.#clock.nowMs() - last.atMs < last.overview.refreshMs) return Promise.resolve(last.overview);
    this.#pending ??= this.#refresh().finally(() => {
      this.#pending = undefined;
    });
    return this.#pending;
  }

  async #refresh(): Promise<Overview> {
    const sample = await this.#sample();
    const atMs = this.#clock.nowMs();
    const last = this.#last !== undefined && atMs - this.#last.atMs <= SAMPLE_AGE_MAX_MS ? this.#last : undefined;
    const outageFromMs = last?.outageFromMs ?? atMs;
    const overview = overviewOf(sample, { before: last?.sample.answers ?? [], atUnixMs: this.#clock.wallMs(), outageSeenMs: atMs - outageFromMs });
    const isServed = [...overview.uidRanges, ...overview.keyRanges].every((range) => range.isServed);
    this.#last = { atMs, sample, overview, outageFromMs: isServed ? undefined : outageFromMs };
    return overview;
  }
}

/** Returns the address of a node's admin port. A wildcard host is replaced by the host that was dialled. */
export function adminAddressOf({ address, status }: NodeAnswer): string | undefined {
  const bound = status?.adminAddress ?? '';
  if (!isDialable(bound)) return undefined;
  return isWildcard(bound) ? `${splitAddress(address).host}:${splitAddress(bound).port}` : bound;
}

/** Formats a share in [0, 1]. A small share is never rounded to 0. */
export function percentText(share: number): string {
  return `${Number((share * 100).toPrecision(2))}%`;
}

interface Moment {
  /** The answers of the previous sample. */
  readonly before: readonly NodeAnswer[];
  readonly atUnixMs: number;
  /** How long the monitor has been seeing unserved sections. */
  readonly outageSeenMs: number;
}

function overviewOf(sample: Sample, moment: Moment): Overview {
  const { table, answers, storeLinks } = sample;
  const isCluster = storeLinks === undefined;
  const view = isCluster ? viewOf(sample) : ownViewOf(sample);
  const statuses = answers.flatMap(({ status }) => status ?? []);
  const store = bestInformedOf(statuses);
  const idle = idleAllocsOf(view, store);
  const { uids, keys } = splitRanges(table);
  const ranges = { uidRanges: ownedRangesOf(table, uids, idle), keyRanges: ownedRangesOf(table, keys, idle) };
  const intervals = intervalsOf(answers, moment.before);
  const rows = rowsOf(view, sample, { uidRanges: ranges.uidRanges, intervals });
  const traffic = trafficOf([...intervals.values()], statuses);
  const service = serviceCheck(ranges, store, moment);
  const quorum = quorumCheck(view, store);
  const leased = view.health === 'unavailable' ? 'The AllocSvrs renew their leases, but none responds here' : 'Every uid is served';
  const served = service.verdict === 'ok' ? leased : `Not served: ${service.value}`;
  return {
    scope: isCluster ? 'cluster' : 'alloc',
    atUnixMs: moment.atUnixMs,
    refreshMs: Math.max(REFRESH_MIN_MS, answers.length * REFRESH_PER_NODE_MS),
    clusterId: view.clusterId,
    health: view.health,
    summary: isCluster ? `${served} · ${quorum.value}` : `AllocSvr ${statuses[0]?.name} only. The console of a store shows the whole cluster.`,
    // gRPC's own description of a timeout helps nobody here. The node's row still has it.
    problems: view.problems.map((problem) => problem.replace(/Deadline exceeded after .*/, 'timed out')),
    next: view.next,
    routingVersion: BigInt(table.version.value),
    geometry: table.geometry,
    ...ranges,
    unservedShare: unservedShareOf(ranges.uidRanges),
    traffic,
    stores: storeLinks ?? rows.filter(({ role }) => role === 'store'),
    allocs: rows.filter(({ role }) => role === 'alloc'),
    checks: [
      ...(isCluster ? [service, quorum, arbiterCheck(store, moment), backupCheck(statuses, moment)] : []),
      certificateCheck(statuses),
      readerCheck(traffic, table),
      versionCheck(statuses, store),
      ...alarmChecks(statuses, moment),
    ],
    decisions: sample.decisions.toReversed(),
  };
}

/** An AllocSvr has not queried the other nodes, so it must not report them as unreachable. */
function ownViewOf(sample: Sample): ClusterView {
  const view = viewOf(sample);
  const nodes = view.nodes.filter(({ state }) => state !== 'unreachable');
  const isServing = sample.answers.some(({ status }) => status?.role?.$case === 'alloc' && status.role.value.isServing);
  const health: Health = isServing ? 'healthy' : 'unavailable';
  return {
    ...view,
    nodes,
    health,
    problems: isServing ? [] : ['this AllocSvr holds no lease'],
    next: isServing ? undefined : { command: 'seqctl cluster status', why: 'shows whether a store leads' },
  };
}

/** Returns the leader of the newest term, or else the store that has applied the most. */
function bestInformedOf(statuses: readonly GetStatusResponse[]): StoreStatus | undefined {
  const stores = statuses.flatMap(({ role }) => (role?.$case === 'store' && role.value.members.length > 0 ? [role.value] : []));
  const [leader] = stores.filter(({ raftRole }) => raftRole === 'leader').sort((one, other) => Number(other.term - one.term));
  return leader ?? stores.sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];
}

/** Returns the names of the AllocSvrs that are not serving. */
function idleAllocsOf({ nodes }: ClusterView, store: StoreStatus | undefined): ReadonlySet<string> {
  const renewing = new Set(store?.allocs.filter(({ heardMsAgo }) => heardMsAgo >= 0 && heardMsAgo < RENEWED_WITHIN_MS).map(({ id }) => id));
  const isServing = ({ name, state }: NodeView): boolean => state === 'serving' || (state === 'unreachable' && renewing.has(name));
  return new Set(nodes.filter((node) => node.role === 'alloc' && !isServing(node)).map(({ name }) => name));
}

/** Merges neighbouring ranges that differ only in their epoch. */
function ownedRangesOf({ allocs }: RoutingTable, ranges: readonly SectionRange[], idle: ReadonlySet<string>): OwnedRange[] {
  const merged: { sectionCount: number; alloc: string; isServed: boolean }[] = [];
  for (const { alloc: index, sectionCount } of ranges) {
    const alloc = index === undefined ? '' : (allocs[index]?.id ?? '');
    const last = merged.at(-1);
    if (last?.alloc === alloc) last.sectionCount += sectionCount;
    else merged.push({ sectionCount, alloc, isServed: alloc !== '' && !idle.has(alloc) });
  }
  return merged;
}

function unservedShareOf(ranges: readonly OwnedRange[]): number {
  const unservedCount = sum(ranges.map(({ isServed, sectionCount }) => (isServed ? 0 : sectionCount)));
  return unservedCount === 0 ? 0 : unservedCount / sum(ranges.map(({ sectionCount }) => sectionCount));
}

/** What one AllocSvr did between two samples. */
interface Interval {
  readonly numbersPerSecond: number;
  readonly raisesPerSecond: number | undefined;
  /** One count per bucket of DURATION_BUCKETS. */
  readonly replyCounts: readonly number[];
}

/** Returns the intervals by address. A restarted AllocSvr has none, because its counts began again at 0. */
function intervalsOf(answers: readonly NodeAnswer[], before: readonly NodeAnswer[]): ReadonlyMap<string, Interval> {
  const earlier = new Map(before.map(({ address, status }) => [address, status]));
  const intervals = new Map<string, Interval>();
  for (const { address, status: now } of answers) {
    const then = earlier.get(address);
    if (now?.role?.$case !== 'alloc' || then?.role?.$case !== 'alloc') continue;
    const seconds = Number(now.uptimeMs - then.uptimeMs) / 1_000;
    if (now.role.value.incarnation !== then.role.value.incarnation || seconds <= 0) continue;
    intervals.set(address, {
      numbersPerSecond: Number(now.role.value.handedOutCount - then.role.value.handedOutCount) / seconds,
      raisesPerSecond: now.vitals && then.vitals && Number(now.vitals.raiseCount - then.vitals.raiseCount) / seconds,
      replyCounts: now.vitals?.replyCounts.map((count, bucket) => count - (then.vitals?.replyCounts[bucket] ?? 0)) ?? [],
    });
  }
  return intervals;
}

function rowsOf(
  { nodes }: ClusterView,
  { table, answers }: Sample,
  { uidRanges, intervals }: { readonly uidRanges: readonly OwnedRange[]; readonly intervals: ReadonlyMap<string, Interval> },
): NodeRow[] {
  const admins = new Map(answers.map((answer) => [answer.address, adminAddressOf(answer)]));
  const owned = new Map<string, number>();
  for (const { alloc, sectionCount } of uidRanges) owned.set(alloc, (owned.get(alloc) ?? 0) + sectionCount);
  return nodes.map((node) => {
    const row = { ...node, adminAddress: admins.get(node.address), uptime: node.uptimeMs === undefined ? undefined : formatAge(node.uptimeMs) };
    if (node.role === 'store') return row;
    const share = (owned.get(node.name) ?? 0) / sectionCountOf(table.geometry);
    return { ...row, share, numbersPerSecond: intervals.get(node.address)?.numbersPerSecond };
  });
}

function trafficOf(intervals: readonly Interval[], statuses: readonly GetStatusResponse[]): Traffic {
  const total = (rates: readonly number[]): number | undefined => (rates.length === 0 ? undefined : sum(rates));
  const lags = statuses.flatMap(({ role, vitals }) => (role?.$case === 'alloc' ? (vitals?.stableLagMs ?? []) : []));
  const replyCountAt = (bucket: number): number => sum(intervals.map(({ replyCounts }) => replyCounts[bucket] ?? 0));
  return {
    numbersPerSecond: total(intervals.map(({ numbersPerSecond }) => numbersPerSecond)),
    raisesPerSecond: total(intervals.flatMap(({ raisesPerSecond }) => raisesPerSecond ?? [])),
    latencyP99Ms: p99MsOf(Array.from({ length: DURATION_BUCKETS.length + 1 }, (_, bucket) => replyCountAt(bucket))),
    stableLagMs: lags.length === 0 ? undefined : Math.max(...lags),
  };
}

/** Interpolates within the bucket, as Prometheus does. Returns `undefined` if all counts are 0. */
function p99MsOf(counts: readonly number[]): number | undefined {
  let left = sum(counts) * 0.99;
  for (const [bucket, count] of counts.entries()) {
    const from = DURATION_BUCKETS[bucket - 1] ?? 0;
    const to = DURATION_BUCKETS[bucket] ?? from;
    if (count > 0 && left <= count) return (from + ((to - from) * left) / count) * 1_000;
    left -= count;
  }
  return undefined;
}

function serviceCheck({ uidRanges, keyRanges }: Pick<Overview, 'uidRanges' | 'keyRanges'>, store: StoreStatus | undefined, moment: Moment): Check {
  const check = { title: 'Not served', details: [], runbook: 'SeqsvrSectionsUnassigned' };
  const owners = new Set([...uidRanges, ...keyRanges].filter(({ isServed }) => !isServed).map(({ alloc }) => alloc));
  if (owners.size === 0) return { ...check, value: 'no uids', verdict: 'ok' };
  // The leader may know that the outage began before the console was opened.
  const sinceMs = Number(store?.unassignedSinceUnixMs ?? 0n);
  const silentMs = store?.allocs.filter(({ id }) => owners.has(id)).map(({ heardMsAgo }) => Number(heardMsAgo)) ?? [];
  const forMs = Math.max(moment.outageSeenMs, sinceMs === 0 ? 0 : moment.atUnixMs - sinceMs, ...silentMs);
  const age = `${store?.raftRole === 'leader' ? '' : 'at least '}${formatAge(forMs)}`;
  const share = unservedShareOf(uidRanges);
  const what = share > 0 ? `${percentText(share)} of the uids` : `${percentText(unservedShareOf(keyRanges))} of the keys`;
  return { ...check, value: `${what} for ${age}`, verdict: 'bad', runbook: share === 1 ? 'SeqsvrNothingServes' : check.runbook };
}

function quorumCheck({ nodes }: ClusterView, store: StoreStatus | undefined): Check {
  const check = { title: 'Quorum', details: [], runbook: 'SeqsvrNoLeader' };
  if (store?.raftRole !== 'leader') return { ...check, value: 'no store leads', verdict: 'bad' };
  const voters = store.members.filter(({ role }) => role !== 'learner');
  const responding = new Set(nodes.filter(({ state }) => state !== 'unreachable').map(({ address }) => address));
  const activeCount = voters.filter(({ id, isActive, address }) => (isActive || id === store.nodeId) && responding.has(address)).length;
  const spareCount = activeCount - (Math.floor(voters.length / 2) + 1);
  if (spareCount < 0) return { ...check, value: `only ${activeCount} of ${voters.length} stores respond`, verdict: 'bad' };
  if (voters.length === 1) return { ...check, value: 'the only store must not fail', verdict: 'warn', runbook: 'SeqsvrLoneStore' };
  const value = spareCount === 0 ? 'no further store may fail' : `${spareCount} of ${activeCount} stores may fail`;
  return { ...check, value, verdict: spareCount > 0 && activeCount === voters.length ? 'ok' : 'warn', runbook: 'SeqsvrStoreDown' };
}

function arbiterCheck(store: StoreStatus | undefined, { atUnixMs }: Moment): Check {
  const check = { title: 'Arbiter', details: [], runbook: 'SeqsvrArbiterHeld' };
  if (store?.pause !== undefined) {
    const { reason, sinceUnixMs } = store.pause;
    const value = sinceUnixMs === 0n ? 'paused' : `paused for ${formatAge(atUnixMs - Number(sinceUnixMs))}`;
    return { ...check, value, verdict: 'warn', details: [reason], runbook: 'SeqsvrArbiterPaused' };
  }
  if (store?.raftRole !== 'leader') return { ...check, value: 'needs a leader', verdict: 'none' };
  // Release 0.1.0 reports neither a cluster level nor a pause.
  if (store.level === undefined) return { ...check, value: 'not reported', verdict: 'none' };
  return store.heldBackBy
    ? { ...check, value: 'blocked', verdict: 'bad', details: [store.heldBackBy] }
    : { ...check, value: 'active', verdict: 'ok' };
}

function backupCheck(statuses: readonly GetStatusResponse[], { atUnixMs }: Moment): Check {
  const check = { title: 'Last backup', details: [], runbook: 'SeqsvrBackupTooOld' };
  const stores = statuses.filter(({ role, vitals }) => role?.$case === 'store' && vitals !== undefined);
  if (stores.length === 0) return { ...check, value: 'not reported', verdict: 'none' };
  const takenAtMs = Math.max(...stores.map(({ vitals }) => Number(vitals?.lastBackupUnixMs)));
  if (takenAtMs > 0)
    return { ...check, value: `${formatAge(atUnixMs - takenAtMs)} ago`, verdict: atUnixMs - takenAtMs > BACKUP_WARN_MS ? 'warn' : 'ok' };
  // A store forgets its backups when it restarts.
  const knownMs = Math.min(...stores.map(({ uptimeMs }) => Number(uptimeMs)));
  return {
    ...check,
    value: `none in the last ${formatAge(knownMs)}`,
    verdict: knownMs > BACKUP_WARN_MS ? 'warn' : 'none',
  };
}

function certificateCheck(statuses: readonly GetStatusResponse[]): Check {
  const leftText = (ms: number): string => (ms <= 0 ? 'expired' : `${ms < 2 * DAY_MS ? formatAge(ms) : `${Math.floor(ms / DAY_MS)} days`} left`);
  const all = statuses
    .flatMap(({ name, vitals }) =>
      Object.entries(vitals?.certificateSecondsLeft ?? {}).map(([use, seconds]) => ({ name, use, leftMs: seconds * 1_000 })),
    )
    .sort((one, other) => one.leftMs - other.leftMs);
  const check = {
    title: 'Certificates',
    details: all.map(({ name, use, leftMs }) => `${name} ${use}: ${leftText(leftMs)}`),
    runbook: 'SeqsvrCertificateExpiry',
  };
  const leftMs = all[0]?.leftMs;
  if (leftMs === undefined) return { ...check, value: statuses.some(({ vitals }) => vitals) ? 'no TLS' : 'not reported', verdict: 'none' };
  if (leftMs <= 0) return { ...check, value: leftText(leftMs), verdict: 'bad' };
  return { ...check, value: leftText(leftMs), verdict: leftMs < CERTIFICATE_WARN_MS ? 'warn' : 'ok' };
}

function readerCheck({ stableLagMs }: Traffic, table: RoutingTable): Check {
  const check = { title: 'Readers', details: [], runbook: 'SeqsvrStableTrails' };
  if (stableLagMs === undefined) return { ...check, value: 'not reported', verdict: 'none' };
  const value = stableLagMs === 0 ? 'no open reservation' : `trail by ${stableLagMs} ms`;
  return { ...check, value, verdict: stableLagMs > writeTimeoutMsOf(table) / 2 ? 'warn' : 'ok' };
}

function versionCheck(statuses: readonly GetStatusResponse[], store: StoreStatus | undefined): Check {
  const versions = [...new Set(statuses.map(({ version }) => version))].sort();
  const check = { title: 'Versions', details: store?.levelHold ? [`level on hold: ${store.levelHold.reason}`] : [], runbook: 'SeqsvrVersionsDiffer' };
  if (versions.length === 0) return { ...check, value: 'not reported', verdict: 'none' };
  const level = store === undefined ? '' : `, level ${store.level ?? 0}`;
  return { ...check, value: `${versions.join(' and ')}${level}`, verdict: versions.length > 1 ? 'warn' : 'ok' };
}

/** Returns one check for each kind of active alarm. */
function alarmChecks(statuses: readonly GetStatusResponse[], { atUnixMs }: Moment): Check[] {
  const all = statuses.flatMap(({ name, alarms }) => alarms.map((alarm) => ({ name, ...alarm })));
  if (all.length === 0) return [{ title: 'Alarms', value: 'none', verdict: statuses.length === 0 ? 'none' : 'ok', details: [], runbook: '' }];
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

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
