import { type Clock, isoTime, sleep, systemClock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import {
  type ShownDecision,
  DECISIONS_MAX,
  Monitor,
  type NodeRow,
  type Overview,
  type ShownRange,
  percentText,
  type Sample,
} from '../../console/overview.ts';
import type { GatewayRow } from '../../console/traffic.ts';
import type { RoutingTable } from '../../model/routing.ts';
import type { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { fetchStatuses, type NodeAnswer } from '../../admin/cluster-health.ts';
import { ATTEMPT_LIMIT_MS, fetchTable } from '../../admin/cluster-search.ts';
import { defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, parseConnection } from '../connect/connection.ts';
import { exitOfHealth } from '../print/health.ts';
import { inspectHistories, membersOf } from '../../admin/inspection.ts';
import { probe } from '../connect/probe.ts';
import { isHumanReadable, numberText, print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';
import { withSession } from '../connect/session.ts';

const STRIP_WIDTH = 72;
/** The letters that stand for AllocSvrs in the strip. Further AllocSvrs are '+', and listed only with `-o wide`. */
const LETTERS = 'ABCDEFGHIJKLMNOP';
/** How many details of each check are listed without `-o wide`. */
const DETAILS_MAX = 3;
const MARKS = { ok: 'ok', warn: 'warn', bad: 'fail', none: '' } as const;

/** A silent node delays each sample twice, and the pause between them takes time too. */
const STEPS_OF_TWO_SAMPLES = 5;

/** `seqctl top` */
export const topCommand = defineNoun({
  options: {
    ...CONNECTION_OPTIONS,
    ...WATCH_OPTIONS,
    once: {
      type: 'boolean',
      default: false,
      describe: 'Print once and exit (the default without a terminal)',
      group: 'Output:',
    },
  },
  examples: {
    '$0 top': 'Watch the cluster until Ctrl-C',
    '$0 top --once -o wide': 'Print every AllocSvr and certificate once',
  },
  seeAlso: ['cluster status', 'arbiter history', 'alarm list'],
  run(flags, streams) {
    const args = parseConnection(flags);
    const clock = systemClock;
    const watch = !flags.once && (flags.watch || (streams.terminal.isScreen === true && isHumanReadable(args.output)));
    // A watch outlasts an outage, so only its first poll probes the endpoints.
    return withSession({ ...args, skipsProbe: true }, ({ pool }) => {
      const monitor = new Monitor(
        clock,
        remoteSampler({
          ...args,
          pool,
          clock,
          attemptMs: Math.min(ATTEMPT_LIMIT_MS, args.timeoutMs / STEPS_OF_TWO_SAMPLES),
        }),
      );
      let hasSample = false;
      return watching({ ...flags, watch }, streams, async (connection, { output }) => {
        if (!hasSample) {
          await probe(connection, clock);
          // Rates need two samples. A timer may fire slightly early, which would return the first one again.
          await sleep(clock, (await monitor.overview()).refreshMs * 1.1);
          hasSample = true;
        }
        const overview = await monitor.overview();
        print(output, args.output, {
          kind: 'Overview',
          body: overview,
          table: topText(overview, args.output === 'wide'),
        });
        return exitOfHealth(overview.health);
      });
    });
  },
});

interface SamplerOptions {
  readonly endpoints: readonly string[];
  readonly pool: ChannelPool;
  readonly clock: Clock;
  /** The time limit for finding the cluster at the endpoints. */
  readonly timeoutMs: number;
  /** The time limit of each later call. */
  readonly attemptMs: number;
}

/**
 * Returns a function that samples a cluster over gRPC. Once it has found the cluster it no longer needs the endpoints,
 * and during an outage it keeps the last routing table and decisions. It rejects if access is denied.
 */
export function remoteSampler(options: SamplerOptions): () => Promise<Sample> {
  const { endpoints, pool, clock, attemptMs } = options;
  const query = { pool, clock, timeoutMs: attemptMs };
  let last: Sample | undefined;
  return async () => {
    const known = last ?? {
      table: await fetchTable(endpoints, { ...options, reportsOthers: true }),
      answers: [],
      decisions: [],
    };
    pool.setCluster(known.table.clusterId);
    const asked = addressesOf(known.table, known.answers);
    pool.keepOnly(asked);
    const first = await fetchStatuses([...asked], query);
    const own = first.filter(({ address }) => !last?.split?.strays.some((stray) => stray.address === address));
    const leader = own.find(({ status }) => status?.role?.$case === 'store' && status.role.value.raftRole === 'leader');
    const source = leader ?? own.find(({ status }) => status !== undefined);
    const [table = known.table, decisions = known.decisions] = await Promise.all([
      source && fetchTable([source.address], query).catch(ignoreOutage),
      leader && fetchDecisions(leader.address, options).catch(ignoreOutage),
    ]);
    const added = [...addressesOf(table, first)].filter((address) => !asked.has(address));
    const answers = [...first, ...(await fetchStatuses(added, query))];
    last = { ...(await inspectHistories(endpoints, query, () => Promise.resolve({ table, answers }))), decisions };
    return last;
  };
}

function addressesOf(table: RoutingTable, answers: readonly NodeAnswer[]): ReadonlySet<string> {
  const listed = [...table.stores, ...table.allocs].map(({ address }) => address);
  return new Set([...listed, ...membersOf(answers)].filter((address) => address !== ''));
}

async function fetchDecisions(leader: string, { pool, attemptMs }: SamplerOptions): Promise<ShownDecision[]> {
  const { records } = await pool
    .to(leader)
    .call(Placement.getHistory, { limit: DECISIONS_MAX }, { timeoutMs: attemptMs });
  return records.map(({ atUnixMs, kind, reason, sectionCount }) => ({
    atUnixMs: Number(atUnixMs),
    kind,
    reason,
    sectionCount,
  }));
}

function ignoreOutage(error: unknown): undefined {
  if (SeqError.is(error) && error.retryable) return undefined;
  throw error;
}

const STORE_COLUMNS: readonly TableColumn<NodeRow>[] = [
  { title: 'STORE', cell: ({ name }) => name },
  { title: 'STATE', cell: ({ state }) => state ?? '' },
  { title: 'TERM', cell: ({ term }) => numberText(term) },
  { title: 'APPLIED', cell: ({ appliedIndex }) => numberText(appliedIndex) },
  { title: 'BEHIND', cell: ({ lag }) => numberText(lag) },
  { title: 'UPTIME', cell: ({ uptime }) => uptime ?? '' },
  { title: 'CONSOLE', cell: ({ adminAddress }) => adminAddress ?? '' },
];

const GATEWAY_COLUMNS: readonly TableColumn<GatewayRow>[] = [
  { title: 'GATEWAY', cell: ({ name }) => name },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'PROTOCOLS', cell: ({ protocols }) => protocols.join(',') },
  { title: 'FORWARDED/S', cell: ({ servedPerSecond }) => figureText(servedPerSecond) },
  { title: 'REFUSED/S', cell: ({ refusedPerSecond }) => figureText(refusedPerSecond) },
  { title: 'WAITING', cell: ({ waitingCount }) => figureText(waitingCount) },
];

const DECISION_COLUMNS: readonly TableColumn<ShownDecision>[] = [
  { title: 'DECIDED', cell: ({ atUnixMs }) => `${isoTime(atUnixMs).slice(0, 19)}Z` },
  { title: 'KIND', cell: ({ kind }) => kind },
  { title: 'SECTIONS', cell: ({ sectionCount }) => String(sectionCount) },
  { title: 'REASON', cell: ({ reason }) => reason },
];

/** Renders an overview for a terminal. Unless `isWide` is set, long lists are shortened. */
export function topText(overview: Overview, isWide: boolean): string {
  const { clusterId, health, summary, problems, warnings, next, traffic, gateways, uidRanges, keyRanges, checks } =
    overview;
  const shorten = (items: readonly string[]): readonly string[] =>
    isWide || items.length <= DETAILS_MAX
      ? items
      : [...items.slice(0, DETAILS_MAX), `and ${items.length - DETAILS_MAX} more`];
  const rank = ({ state = '' }: NodeRow): number => ['serving', 'gone'].indexOf(state);
  const allocs =
    overview.allocs.length > LETTERS.length
      ? overview.allocs.toSorted((one, other) => rank(one) - rank(other))
      : overview.allocs;
  const letters = new Map(allocs.map(({ name }, index) => [name, LETTERS[index] ?? '+']));
  const lines = [
    `cluster ${clusterId} is ${health}`,
    summary,
    ...[...problems, ...warnings].map((problem) => `  ${problem}`),
    ...(next === undefined ? [] : [`next: ${next.command}   # ${next.why}`]),
    '',
    `numbers/s ${figureText(traffic.numbersPerSecond)}   p99 ` +
      `${figureText(traffic.latencyP99Ms)} ms   raises/s ${figureText(traffic.raisesPerSecond)}`,
    `error rate ${traffic.errorRate === undefined ? '-' : percentText(traffic.errorRate)}   ` +
      `refused/s ${figureText(traffic.refusedPerSecond)}   waiting ${figureText(traffic.waitingCount)}`,
    ...(traffic.isPartial ? ['these figures lack the calls for uids whose owner does not serve or report'] : []),
    `uids [${stripOf(uidRanges, letters)}]`,
    ...(keyRanges.length === 0 ? [] : [`keys [${stripOf(keyRanges, letters)}]`]),
    '',
    ...checks.flatMap(({ verdict, title, value, details, runbook }) => {
      const needsAction = verdict === 'warn' || verdict === 'bad';
      const pointer = needsAction ? ` (runbook ${runbook})` : '';
      const head = `${MARKS[verdict].padEnd(6)}${title.padEnd(14)}${value}${pointer}`;
      return [head, ...(needsAction || isWide ? shorten(details) : []).map((detail) => `${' '.repeat(20)}${detail}`)];
    }),
  ];
  return [
    // A reason must not be able to send escape sequences to the terminal.
    lines.map((line) => `${line.replaceAll(/\p{Cc}+/gu, ' ')}\n`).join(''),
    renderTable(STORE_COLUMNS, overview.stores),
    allocTable(allocs, letters, isWide),
    ...(gateways.length === 0 ? [] : [renderTable(GATEWAY_COLUMNS, gateways)]),
    renderTable(DECISION_COLUMNS, overview.decisions),
  ].join('\n');
}

function allocTable(allocs: readonly NodeRow[], letters: ReadonlyMap<string, string>, isWide: boolean): string {
  const columns: readonly TableColumn<NodeRow>[] = [
    { title: 'ALLOCSVR', cell: ({ name }) => `${letters.get(name)} ${name}` },
    {
      title: 'STATE',
      cell: ({ state = '', condition }) => (condition === undefined ? state : `${state} (${condition})`),
    },
    { title: 'SHARE', cell: ({ share = 0 }) => percentText(share) },
    { title: 'SECTIONS', cell: ({ sections }) => numberText(sections) },
    { title: 'NUMBERS/S', cell: ({ numbersPerSecond }) => figureText(numbersPerSecond) },
    { title: 'UPTIME', cell: ({ uptime }) => uptime ?? '' },
  ];
  const shown = isWide ? allocs : allocs.slice(0, LETTERS.length);
  return (
    renderTable(columns, shown) +
    (shown.length < allocs.length ? `+ ${allocs.length - shown.length} more; -o wide lists all\n` : '')
  );
}

/**
 * Draws ranges as their owners' letters. A cell with any unserved section is '!', and one of unknown service is '?'.
 */
function stripOf(ranges: readonly ShownRange[], letters: ReadonlyMap<string, string>): string {
  const total = ranges.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
  const cells: string[] = [];
  let section = 0;
  for (const { sectionCount, alloc, isServed, isUnknown } of ranges) {
    const first = Math.floor((section * STRIP_WIDTH) / total);
    section += sectionCount;
    for (let cell = first; cell < (section * STRIP_WIDTH) / total; cell += 1)
      if (isServed) cells[cell] ??= letters.get(alloc) ?? '+';
      else cells[cell] = isUnknown && cells[cell] !== '!' ? '?' : '!';
  }
  return cells.join('');
}

function figureText(value: number | undefined): string {
  if (value === undefined) return '-';
  return String(value < 10 ? Number(value.toPrecision(2)) : Math.round(value));
}
