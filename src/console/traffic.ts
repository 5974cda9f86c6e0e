import { formatAge } from '../base/duration.ts';
import { DURATION_BUCKETS } from '../base/histogram.ts';
import type { CallCounts, GatewayStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { NodeAnswer } from '../admin/cluster-health.ts';
import { gatewayIdOf, SILENT_AFTER_MS } from './gateways.ts';

/** The traffic between the last two samples. A figure is `undefined` if it is unknown or has no calls to describe. */
export interface Traffic extends Omit<CallRates, 'servedPerSecond'> {
  /** Some uids are not served, or their owner reported nothing. Only their callers see the calls for them. */
  readonly isPartial: boolean;
  readonly numbersPerSecond: number | undefined;
  readonly raisesPerSecond: number | undefined;
  /** The refused calls as a share of the served and the refused ones, in [0, 1]. */
  readonly errorRate: number | undefined;
  /** Of the AllocSvrs that hold a lease. A quick refusal is no good latency. */
  readonly latencyP99Ms: number | undefined;
  /** The age of the oldest open reservation. */
  readonly stableLagMs: number | undefined;
  /** The counters whose readers wait for a plain number. */
  readonly plainHeldCount: number | undefined;
}

interface CallRates {
  readonly servedPerSecond?: number | undefined;
  readonly refusedPerSecond?: number | undefined;
  readonly waitingCount?: number | undefined;
}

/** What one AllocSvr did between two samples. */
export interface Interval extends CallRates {
  readonly numbersPerSecond: number;
  readonly raisesPerSecond: number | undefined;
  /** One count per bucket of DURATION_BUCKETS. Empty unless the AllocSvr held its lease at both ends. */
  readonly replyCounts: readonly number[];
}

export interface GatewayRow extends CallRates, Pick<GatewayStatus, 'name' | 'host' | 'version' | 'protocols'> {
  /** 'alloc' stands for the gateway ports of an AllocSvr. */
  readonly role: 'gateway' | 'alloc';
  /** 'failing': it has just refused calls. 'silent': it no longer checks in with a store that responds. */
  readonly state: 'up' | 'failing' | 'silent';
  readonly uptime?: string;
}

/** The newest status of a gateway, and what it did since the status before. */
export interface GatewayReport {
  readonly status: GatewayStatus;
  readonly role: GatewayRow['role'];
  readonly rates: CallRates;
}

/** Returns the intervals by address. A restarted AllocSvr has none, because its counts began again at 0. */
export function intervalsOf(
  answers: readonly NodeAnswer[],
  before: readonly NodeAnswer[],
): ReadonlyMap<string, Interval> {
  const earlier = new Map(before.map(({ address, status }) => [address, status]));
  const intervals = new Map<string, Interval>();
  for (const { address, status: now } of answers) {
    const past = earlier.get(address);
    if (now?.role?.$case !== 'alloc' || past?.role?.$case !== 'alloc') continue;
    const seconds = Number(now.uptimeMs - past.uptimeMs) / 1_000;
    if (now.role.value.incarnation !== past.role.value.incarnation || seconds <= 0) continue;
    const replyCounts = now.role.value.isServing && past.role.value.isServing ? (now.vitals?.replyCounts ?? []) : [];
    intervals.set(address, {
      ...ratesOf({ now: now.vitals?.calls, past: past.vitals?.calls, seconds }),
      numbersPerSecond: Number(now.role.value.handedOutCount - past.role.value.handedOutCount) / seconds,
      raisesPerSecond: now.vitals && past.vitals && Number(now.vitals.raiseCount - past.vitals.raiseCount) / seconds,
      replyCounts: replyCounts.map((count, bucket) => count - (past.vitals?.replyCounts[bucket] ?? 0)),
    });
  }
  return intervals;
}

/**
 * Returns the freshest report of each gateway, by id. A gateway reports less often than it is sampled, so its rates
 * carry over.
 */
export function gatewayReportsOf(
  answers: readonly NodeAnswer[],
  before: ReadonlyMap<string, GatewayReport>,
): ReadonlyMap<string, GatewayReport> {
  const reports = new Map<string, GatewayReport>();
  for (const { status: node } of answers) {
    for (const status of node?.vitals?.gateways ?? []) {
      const id = gatewayIdOf(status);
      if ((reports.get(id)?.status.heardMsAgo ?? Number.POSITIVE_INFINITY) <= status.heardMsAgo) continue;
      const past = before.get(id);
      const seconds = Number(status.uptimeMs - (past?.status.uptimeMs ?? 0n)) / 1_000;
      const rates =
        past !== undefined && seconds === 0
          ? past.rates
          : ratesOf({ now: status.calls, past: past?.status.calls, seconds });
      reports.set(id, { status, rates, role: node?.role?.$case === 'alloc' ? 'alloc' : 'gateway' });
    }
  }
  return reports;
}

export function gatewayRowsOf(reports: ReadonlyMap<string, GatewayReport>): GatewayRow[] {
  const rows = [...reports.values()].map(
    ({ status: { name, host, version, protocols, uptimeMs, heardMsAgo }, role, rates }): GatewayRow => {
      const row = { name, host, version, protocols, role };
      if (heardMsAgo >= SILENT_AFTER_MS) return { ...row, state: 'silent' };
      return {
        ...row,
        ...rates,
        uptime: formatAge(Number(uptimeMs)),
        state: (rates.refusedPerSecond ?? 0) > 0 ? 'failing' : 'up',
      };
    },
  );
  return rows.sort((one, other) => gatewayIdOf(one).localeCompare(gatewayIdOf(other), 'en', { numeric: true }));
}

interface TrafficSources {
  readonly answers: readonly NodeAnswer[];
  readonly allocs: readonly Interval[];
  readonly gateways: readonly GatewayRow[];
  readonly isPartial: boolean;
}

export function trafficOf({ answers, allocs, gateways, isPartial }: TrafficSources): Traffic {
  const vitals = answers.flatMap(({ status }) =>
    status?.role?.$case === 'alloc' && status.role.value.isServing ? (status.vitals ?? []) : [],
  );
  const lags = vitals.map(({ stableLagMs }) => stableLagMs);
  const plainHeld = vitals.flatMap(({ plainHeldCount }) => plainHeldCount ?? []);
  const replyCountAt = (bucket: number): number => sum(allocs.map(({ replyCounts }) => replyCounts[bucket] ?? 0));
  // While some calls are out of sight, seeing no trouble does not mean that there is none.
  const unlessBlind = (figure: number | undefined): number | undefined =>
    isPartial && figure === 0 ? undefined : figure;
  const refusedPerSecond = unlessBlind(total([...allocs, ...gateways], 'refusedPerSecond'));
  // A call that a gateway served was also served by an AllocSvr.
  const servedPerSecond = Math.max(total(allocs, 'servedPerSecond') ?? 0, total(gateways, 'servedPerSecond') ?? 0);
  const callsPerSecond = servedPerSecond + (refusedPerSecond ?? 0);
  return {
    isPartial,
    numbersPerSecond: total(allocs, 'numbersPerSecond'),
    raisesPerSecond: total(allocs, 'raisesPerSecond'),
    refusedPerSecond,
    errorRate: refusedPerSecond === undefined || callsPerSecond === 0 ? undefined : refusedPerSecond / callsPerSecond,
    waitingCount: unlessBlind(total([...allocs, ...gateways], 'waitingCount')),
    latencyP99Ms: p99MsOf(Array.from({ length: DURATION_BUCKETS.length + 1 }, (_, bucket) => replyCountAt(bucket))),
    stableLagMs: lags.length === 0 ? undefined : unlessBlind(Math.max(...lags)),
    plainHeldCount: plainHeld.length === 0 ? undefined : unlessBlind(sum(plainHeld)),
  };
}

/** There are no rates across a restart, which resets the counts. */
function ratesOf({
  now,
  past,
  seconds,
}: Readonly<Record<'now' | 'past', CallCounts | undefined>> & { readonly seconds: number }): CallRates {
  if (
    now === undefined ||
    past === undefined ||
    seconds <= 0 ||
    now.servedCount < past.servedCount ||
    now.refusedCount < past.refusedCount
  )
    return { waitingCount: now?.waitingCount };
  return {
    servedPerSecond: (now.servedCount - past.servedCount) / seconds,
    refusedPerSecond: (now.refusedCount - past.refusedCount) / seconds,
    waitingCount: now.waitingCount,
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

/** Returns `undefined` if no row has the figure. */
function total<Field extends string>(
  rows: readonly { readonly [Key in Field]?: number | undefined }[],
  field: Field,
): number | undefined {
  const figures = rows.flatMap((row): number | [] => row[field] ?? []);
  return figures.length === 0 ? undefined : sum(figures);
}

export function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0);
}
