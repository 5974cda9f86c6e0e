import { assert } from '../../base/assert.ts';
import { Canceller, type CancelSignal } from '../../base/cancellation.ts';
import { type Clock, every, systemClock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { quoteIfNeeded } from '../../base/quote.ts';
import { systemRandom } from '../../base/random.ts';
import type { SeqClient, UidLike } from '../../client/client.ts';
import { EXIT } from '../../daemon/exit.ts';
import { UIDS_PER_REQUEST_MAX } from '../../rpc/limits.ts';
import { type BenchClient, LoadStats, type LoadOptions, NextCalls, NextManyCalls, runLoad } from './load.ts';
import { BenchOrderChecker } from './order-checker.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  type ConnectionArgs,
  type ConnectionFlags,
  LONG_RUNNING_OPTIONS,
  parseLongRunning,
  YES,
} from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { confirm, type Streams } from '../print/terminal.ts';
import { MACHINE_CHECKS } from '../doctor/command.ts';
import { withSession } from '../connect/session.ts';
import { parseInRange, parseTime } from '../connect/ranges.ts';
import { guaranteesCommand } from '../verify/check-guarantees.ts';

const RATE_MAX = 10_000_000;
const CALLERS_MAX = 10_000;
/** Each client has a connection to every AllocSvr. */
const CLIENTS_MAX = 1_000;
/** The order checker needs 8 bytes for each uid. */
const UIDS_MAX = 10_000_000;
/** The limit for all callers together at an unlimited rate. */
const CLOSED_LOOP_UIDS_MAX = 1_000_000;

const KEY_PREFIX = 'seqctl-bench/';

const LOAD_OPTIONS = {
  uids: {
    type: 'string',
    describe: 'Pick uids at random from the first N of the cluster (default 100000, or all if there are fewer)',
    requiresArg: true,
  },
  'warm-up': {
    type: 'string',
    default: '1s',
    describe: 'Time to run the load before measuring (order is still checked)',
    requiresArg: true,
  },
  duration: { type: 'string', default: '10s', describe: 'Time to measure, such as 10s or 5m', requiresArg: true },
  strict: { type: 'boolean', default: false, describe: 'Confirm ownership with a quorum for each call' },
  yes: YES,
} as const;

const PROGRESS_EVERY_MS = 1_000;
/** The limit at a fixed rate. A single call may exceed it. */
const OPEN_LOOP_UIDS_MAX = 100_000;
/** The limit at a fixed rate. The client accepts twice as many calls for one set. */
const CALLS_IN_FLIGHT_MAX = 10_000;
const UIDS_DEFAULT = 100_000;

/** The fraction of the offered rate that the cluster must reach. */
const REACHED_MIN = 0.95;
/** The latency limits are derived from the published p99.9 of WeChat's seqsvr. */
const P50_MAX_MS = 1;
const P999_MAX_MS = 3;
const LONGEST_MAX_MS = 50;

export const LOADS: Readonly<Record<string, number>> = { s: 1_000, m: 20_000, l: 100_000, xl: 500_000 };

/** `seqctl bench` */
export const benchCommand = defineNoun({
  options: {
    ...LONG_RUNNING_OPTIONS,
    ...LOAD_OPTIONS,
    rate: {
      type: 'string',
      default: '0',
      describe: 'Calls per second (0 for unlimited)',
      requiresArg: true,
    },
    clients: {
      type: 'string',
      default: '1',
      describe: 'Number of clients, each with its own connections',
      requiresArg: true,
    },
    callers: {
      type: 'string',
      default: '256',
      describe: 'Concurrent callers of each client with --rate 0, each with one call in flight',
      requiresArg: true,
    },
    keys: {
      type: 'string',
      describe: `Use N keys (${KEY_PREFIX}0 and so on) instead of uids`,
      requiresArg: true,
      conflicts: 'uids',
    },
    many: {
      type: 'string',
      default: '1',
      describe: 'Uids per call; more than 1 uses nextMany',
      requiresArg: true,
    },
  },
  examples: {
    '$0 bench --yes': 'Run 256 callers for 10 seconds',
    '$0 bench --clients 50 --callers 8 --keys 100000 --yes': 'Simulate a fleet of 50 clients that count by key',
    '$0 bench --rate 20000 --duration 1m --yes -o json': 'Run at a fixed rate and print JSON',
  },
  seeAlso: ['check perf', 'verify'],
  isChange: true,
  run(args, streams) {
    const own = {
      rate: parseInRange('--rate', args.rate, 0, RATE_MAX),
      clients: parseInRange('--clients', args.clients, 1, CLIENTS_MAX),
      callers: parseInRange('--callers', args.callers, 1, CALLERS_MAX),
      many: parseInRange('--many', args.many, 1, UIDS_PER_REQUEST_MAX),
      keys: args.keys === undefined ? undefined : parseInRange('--keys', args.keys, 1, UIDS_MAX),
    };
    const uidsInFlight = own.clients * own.callers * own.many;
    const product = `${own.clients > 1 ? '--clients times ' : ''}--callers times --many`;
    if (own.rate === 0 && uidsInFlight > CLOSED_LOOP_UIDS_MAX)
      throw new SeqError('INVALID_ARGUMENT', `${product} must be at most ${CLOSED_LOOP_UIDS_MAX}, got ${uidsInFlight}`);
    return bench({ ...loadArgs(args), ...own }, streams);
  },
});

/** `seqctl check ...` */
export const checkCommand = defineNoun({
  examples: { '$0 check perf --yes': 'Check that the cluster sustains 1,000 numbers per second' },
  seeAlso: ['bench', 'doctor'],
  suggestedFirst: ['perf'],
  commands: [
    ...MACHINE_CHECKS,
    guaranteesCommand,
    defineCommand({
      usage: 'perf',
      summary: 'Check throughput, latency and order under a standard load',
      options: {
        ...LONG_RUNNING_OPTIONS,
        ...LOAD_OPTIONS,
        duration: { ...LOAD_OPTIONS.duration, default: '60s' },
        load: {
          type: 'string',
          default: 's',
          describe:
            'Load size: s, m, l or xl (1,000, 20,000, 100,000 or 500,000 numbers per second); ' +
            'see docs/operations/sizing.md',
          requiresArg: true,
        },
      },
      examples: {
        '$0 check perf --yes': 'Run the small load (exit code 0 if all checks pass)',
        '$0 check perf --load l --duration 5m --yes': 'Run the large load for 5 minutes',
      },
      isChange: true,
      run(args, streams) {
        const target = parseLoad(args.load);
        return checkPerf({ ...loadArgs(args), rate: target.rate, clients: 1, callers: 1, many: 1 }, target, streams);
      },
    }),
  ],
});

interface LoadFlags extends ConnectionFlags {
  readonly uids: string | undefined;
  readonly 'warm-up': string;
  readonly duration: string;
  readonly strict: boolean;
  readonly yes: boolean;
}

function loadArgs(flags: LoadFlags): Omit<BenchArgs, 'rate' | 'clients' | 'callers' | 'many'> {
  const durationMs = parseTime('--duration', flags.duration, 1);
  const warmUpMs = parseTime('--warm-up', flags['warm-up'], 0);
  const uids = flags.uids === undefined ? undefined : parseInRange('--uids', flags.uids, 1, UIDS_MAX);
  return { ...parseLongRunning(flags), uids, warmUpMs, durationMs, strict: flags.strict, isConfirmed: flags.yes };
}

/** The validated flags of a benchmark. */
export interface BenchArgs extends ConnectionArgs {
  /** Calls per second, or 0 for unlimited. */
  readonly rate: number;
  readonly clients: number;
  /** The callers of each client. */
  readonly callers: number;
  /** How many of the cluster's first uids to draw from. `undefined` selects up to UIDS_DEFAULT. */
  readonly uids: number | undefined;
  /** How many keys to draw from instead of uids. */
  readonly keys?: number | undefined;
  /** Unmeasured load that lets V8 compile and the client connect. Order is checked during the warm-up too. */
  readonly warmUpMs: number;
  readonly durationMs: number;
  /** Uids per call. 1 uses next(), and more use nextMany(). */
  readonly many: number;
  readonly strict: boolean;
  readonly isConfirmed: boolean;
}

export type BenchReport = ReturnType<typeof reportOf>;

/** `seqctl bench`. Exits with 1 if a number was out of order. */
export async function bench(args: BenchArgs, streams: Streams): Promise<number> {
  const report = await load(args, streams, 'bench');
  print(streams.output, args.output, { kind: 'Bench', body: report, table: benchText(report) });
  if (report.violationCount > 0) return EXIT.failed;
  return report.isInterrupted ? EXIT.interrupted : EXIT.ok;
}

/** `seqctl check perf` runs the benchmark at a standard rate. Exits with 1 if a check fails. */
async function checkPerf(args: BenchArgs, target: StandardLoad, streams: Streams): Promise<number> {
  const report = await load(args, streams, 'check perf');
  const verdict = evaluatePerf(report, target);
  print(streams.output, args.output, {
    kind: 'PerformanceCheck',
    body: { ...verdict, bench: report },
    table: perfText(verdict),
  });
  if (report.isInterrupted) return EXIT.interrupted;
  return verdict.isPassed ? EXIT.ok : EXIT.failed;
}

async function load(args: BenchArgs, streams: Streams, word: string): Promise<BenchReport> {
  const { uids, keys, warmUpMs, durationMs } = args;
  const consequence =
    `this permanently consumes numbers of up to ${count(keys ?? uids ?? UIDS_DEFAULT)} ` +
    `${keys === undefined ? 'uids' : 'keys'}, for ${(warmUpMs + durationMs) / 1_000} s`;
  await confirm({ consequence, word, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
  return withSession(args, async (session) => {
    const clients: SeqClient[] = [];
    while (clients.length < args.clients) clients.push(await session.newClient({ strict: args.strict }));
    return loadUntilInterrupted(clients, args, streams);
  });
}

async function loadUntilInterrupted(
  clients: readonly SeqClient[],
  args: BenchArgs,
  streams: Streams,
): Promise<BenchReport> {
  const { uids, keys } = args;
  const { first, last } = clients[0]?.status().uids ?? { first: 0n, last: 0n };
  const uidCount = uids ?? Math.min(UIDS_DEFAULT, Number(last - first + 1n));
  if (BigInt(uidCount) > last - first + 1n)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--uids must be at most ${last - first + 1n}, the uids of this cluster, got ${uidCount}`,
    );
  const stop = new Canceller();
  // The first Ctrl-C stops the load and prints the report. A second one ends the program.
  const onInterrupt = (): void => stop.abort(undefined);
  process.once('SIGINT', onInterrupt);
  try {
    const counters =
      keys === undefined
        ? { clients, uids: { first, count: uidCount } }
        : { clients: clients.map(byKeys), uids: { first: 0n, count: keys } };
    return await runBench({ ...counters, args, streams, stop, clock: systemClock });
  } finally {
    process.removeListener('SIGINT', onInterrupt);
  }
}

/** Maps the numbers that the load draws to keys. */
function byKeys(client: SeqClient): BenchClient {
  return {
    next: (index) => client.key(keyAt(index)).next(),
    nextMany: (indexes) => client.nextManyKeys(indexes.map(keyAt)),
  };
}

function keyAt(index: UidLike): string {
  return `${KEY_PREFIX}${index}`;
}

/** Runs the warm-up and the measured load against the given clients. */
export async function runBench({ clients, uids, args, streams, stop, clock }: BenchOptions): Promise<BenchReport> {
  const orderChecker = new BenchOrderChecker({ firstUid: uids.first, uidCount: uids.count });
  const { rate, callers, many, warmUpMs, durationMs } = args;
  const concurrency =
    rate === 0 ? clients.length * callers : Math.min(CALLS_IN_FLIGHT_MAX, Math.ceil(OPEN_LOOP_UIDS_MAX / many));
  // A caller keeps its client. At a fixed rate there are no callers, and the clients take turns.
  let turn = 0;
  const clientOf = (callIndex: number): BenchClient => {
    const client = clients[(rate === 0 ? callIndex : turn++) % clients.length];
    assert(client !== undefined, 'a benchmark has at least one client');
    return client;
  };
  const callsOptions = {
    clientOf,
    firstUid: uids.first,
    uidCount: uids.count,
    orderChecker,
    random: systemRandom,
    concurrency,
  };
  const calls: LoadOptions['calls'] = many === 1 ? new NextCalls(callsOptions) : new NextManyCalls(callsOptions, many);
  const load = { clock, calls, ratePerSecond: rate, concurrency, stop };
  if (warmUpMs > 0) await runLoad({ ...load, durationMs: warmUpMs }, new LoadStats());
  const stats = new LoadStats();
  const printProgress = (): void => streams.output.talk(progressLine(stats, many));
  const endProgress = streams.terminal.isWatched ? every(clock, PROGRESS_EVERY_MS, printProgress) : () => undefined;
  try {
    await runLoad({ ...load, durationMs }, stats);
  } finally {
    endProgress();
  }
  return reportOf(args, { stats, orderChecker, uidCount: uids.count, isInterrupted: stop.aborted });
}

interface BenchOptions {
  readonly clients: readonly BenchClient[];
  readonly uids: { readonly first: bigint; readonly count: number };
  readonly args: BenchArgs;
  readonly streams: Streams;
  readonly stop: CancelSignal;
  readonly clock: Clock;
}

interface LoadResult {
  readonly stats: LoadStats;
  readonly orderChecker: BenchOrderChecker;
  readonly uidCount: number;
  readonly isInterrupted: boolean;
}

function reportOf(
  { rate, clients, callers, many, keys, strict, warmUpMs, durationMs }: BenchArgs,
  { stats, orderChecker, uidCount, isInterrupted }: LoadResult,
) {
  const { latency, failures, failedCount, lateCount, unmadeCount, tookMs, callsPerSecond } = stats;
  return {
    offeredPerSecond: rate === 0 ? undefined : rate * many,
    reachedPerSecond: Math.round(callsPerSecond * many),
    clients,
    callers: rate === 0 ? callers : undefined,
    uids: keys === undefined ? uidCount : 0,
    keys,
    many,
    strict,
    warmUpMs,
    durationMs,
    tookMs: Math.round(tookMs),
    callCount: latency.count + failedCount,
    failedCount,
    failures: Object.fromEntries(failures),
    lateCount,
    unmadeCount,
    latencyMs: {
      p50: rounded(latency.percentileMs(0.5)),
      p90: rounded(latency.percentileMs(0.9)),
      p99: rounded(latency.percentileMs(0.99)),
      p999: rounded(latency.percentileMs(0.999)),
      max: rounded(latency.maxMs),
    },
    violationCount: orderChecker.violationCount,
    violations: orderChecker.examples.map(({ uid, ...numbers }) =>
      keys === undefined ? { uid, ...numbers } : { key: keyAt(uid), ...numbers },
    ),
    isInterrupted,
  };
}

export function benchText(report: BenchReport): string {
  const {
    offeredPerSecond,
    reachedPerSecond,
    callCount,
    failedCount,
    failures,
    lateCount,
    unmadeCount,
    latencyMs,
    violationCount,
    violations,
  } = report;
  const offered = offeredPerSecond === undefined ? '' : ` of ${count(offeredPerSecond)} offered`;
  const lines = [
    `numbers/s   ${count(reachedPerSecond)}${offered}`,
    `latency     p50 ${latencyMs.p50} ms, p90 ${latencyMs.p90} ms, ` +
      `p99 ${latencyMs.p99} ms, p99.9 ${latencyMs.p999} ms, max ${latencyMs.max} ms`,
    `calls       ${count(callCount)} in ${(report.tookMs / 1_000).toFixed(1)} s, ` +
      `${count(failedCount)} failed${codesOf(failures)}`,
  ];
  if (lateCount > 0)
    lines.push(`late        ${count(lateCount)} calls had to wait for others to end before they could be made`);
  if (unmadeCount > 0)
    lines.push(`not made    ${count(unmadeCount)} calls that were due: too far behind when the time was over`);
  if (report.isInterrupted) lines.push('interrupted before the end');
  if (violationCount === 0) lines.push('order       every number was above all whose calls had returned before');
  else
    lines.push(
      `VIOLATED    ${count(violationCount)} numbers came twice, or were not above one whose call had returned before`,
    );
  for (const each of violations) {
    const counter = 'key' in each ? `key ${quoteIfNeeded(each.key)}` : `uid ${each.uid}`;
    lines.push(`            ${counter}: ${each.seq} after ${each.after}`);
  }
  return `${lines.join('\n')}\n`;
}

function progressLine({ tookMs, latency, failedCount, callsPerSecond }: LoadStats, many: number): string {
  const failed = failedCount === 0 ? '' : `, ${count(failedCount)} failed`;
  return (
    `${(tookMs / 1_000).toFixed(0)} s: ${count(Math.round(callsPerSecond * many))} numbers/s, ` +
    `p99 ${rounded(latency.percentileMs(0.99))} ms${failed}`
  );
}

function codesOf(failures: Readonly<Record<string, number>>): string {
  const codes = Object.entries(failures).map(([code, failed]) => `${code} ${count(failed)}`);
  return codes.length === 0 ? '' : ` (${codes.join(', ')})`;
}

function count(value: number): string {
  return value.toLocaleString('en-US');
}

function rounded(ms: number): number {
  return Math.round(ms * 1_000) / 1_000;
}

/** A standard load of `seqctl check perf`. */
interface StandardLoad {
  readonly load: string;
  /** Numbers per second. */
  readonly rate: number;
}

/** Throws INVALID_ARGUMENT for an unknown load. */
export function parseLoad(load: string): StandardLoad {
  const rate = Object.hasOwn(LOADS, load) ? LOADS[load] : undefined;
  if (rate === undefined)
    throw new SeqError('INVALID_ARGUMENT', `--load must be one of ${Object.keys(LOADS).join(', ')}, got '${load}'`);
  return { load, rate };
}

interface Measurements {
  readonly reachedPerSecond: number;
  readonly callCount: number;
  readonly failedCount: number;
  readonly violationCount: number;
  readonly latencyMs: { readonly p50: number; readonly p999: number; readonly max: number };
}

export interface PerfCheck {
  readonly name: string;
  readonly isPassed: boolean;
  readonly figure: string;
  readonly rule: string;
}

interface PerfVerdict {
  readonly load: string;
  readonly isPassed: boolean;
  readonly checks: readonly PerfCheck[];
}

export function evaluatePerf(
  { reachedPerSecond, callCount, failedCount, violationCount, latencyMs }: Measurements,
  { load, rate }: StandardLoad,
): PerfVerdict {
  const atMost = (name: string, ms: number, maxMs: number): PerfCheck => ({
    name,
    isPassed: callCount > failedCount && ms <= maxMs,
    figure: `${ms} ms`,
    rule: `at most ${maxMs} ms`,
  });
  const checks: PerfCheck[] = [
    {
      name: 'throughput',
      isPassed: reachedPerSecond >= rate * REACHED_MIN,
      figure: `${reachedPerSecond.toLocaleString('en-US')}/s`,
      rule: `at least ${REACHED_MIN * 100} % of ${rate.toLocaleString('en-US')}/s`,
    },
    atMost('p50', latencyMs.p50, P50_MAX_MS),
    atMost('p99.9', latencyMs.p999, P999_MAX_MS),
    atMost('slowest', latencyMs.max, LONGEST_MAX_MS),
    { name: 'failed', isPassed: failedCount === 0, figure: String(failedCount), rule: '0' },
    { name: 'order', isPassed: violationCount === 0, figure: `${violationCount} violations`, rule: '0' },
  ];
  return { load, isPassed: checks.every(({ isPassed }) => isPassed), checks };
}

export function perfText({ load, isPassed, checks }: PerfVerdict): string {
  const lines = checks.map(
    (check) =>
      `${check.isPassed ? 'PASS' : 'FAIL'}   ${check.name.padEnd(10)}   ${check.figure.padEnd(14)}   ${check.rule}`,
  );
  return `${[...lines, `${isPassed ? 'PASS' : 'FAIL'}   load ${load}`].join('\n')}\n`;
}
