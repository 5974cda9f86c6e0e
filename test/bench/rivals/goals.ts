import { type Spread, spreadOf } from '../figures.js';
import { IDLE_CONNECTIONS } from './gateway-costs.js';
import { GROWTH_FACTOR } from './growth.js';
import { type Cost, costRatioOf, type Growth, ratioOf, type Results, type Row, type WireLatency } from './results.js';
import { showNumber, showSpread } from './show.js';
import { ARRIVALS } from './wire/latency.js';

/** What became of one goal. `isReached` undefined: what it speaks of was not measured. */
export interface Verdict {
  readonly goal: number;
  readonly words: string;
  readonly target: string;
  readonly figure: string;
  readonly isReached: boolean | undefined;
}

const OURS: Row = { work: 'next', system: 'ours' };
const IOREDIS: Row = { work: 'next', system: 'ioredis everysec' };
const KEYS: Row = { work: 'keys', system: 'ours' };
const WRITE: Row = { work: 'write', system: 'ours' };
const FRAMES: Row = { work: 'frames', system: 'ours' };
const REDIS_C: Row = { work: 'frames', system: 'redis-benchmark everysec' };
const TCP_ECHO: Row = { work: 'frames', system: 'C echo, 256 a frame' };
const TCP_ECHO_AS_SENT: Row = { work: 'frames', system: 'C echo, frames as sent' };
const UNARY: Row = { work: 'unary', system: 'ours' };
const ECHO: Row = { work: 'unary', system: 'grpc-js echo' };
const ETCD: Row = { work: 'commit', system: 'etcd' };
const POSTGRES: Row = { work: 'commit', system: 'postgres' };

/** A rate is held when this share of it was done. */
const HELD = 0.99;
const WIRE_GOALS = [
  { name: 'p50', figure: 'p50Ms', bound: 3 },
  { name: 'p99', figure: 'p99Ms', bound: 1.3 },
  { name: 'p99.9', figure: 'p999Ms', bound: 1.3 },
] as const;
const BYTES_PER_UID_MAX = 4.2;
/** What a section itself costs, over its 100,000 uids: a uid by itself is to cost nothing. */
const UNTOUCHED_BYTES_MAX = 0.1;
const TAKEOVER_MAX_MS = 0.1;
const SCALE_SPREAD_MAX = 1.1;
/** The article's: how far one raise lifts a section. */
const RAISE_BY = 10_000;
/** Entries a second that have nothing to do with numbers, such as a decision of the arbiter. */
const ENTRIES_IDLE = 5;
/** Linear growth lies exactly on the factor, so a tenth is allowed for noise. */
const GROWTH_MAX = GROWTH_FACTOR * 1.1;
const GATEWAY_GOALS = [
  { goal: 13, load: 'INCR -P 1', baseline: "redis-server's", ownerMax: 1.35, forwardedMax: 2.8 },
  { goal: 13, load: 'INCR -P 16', baseline: "redis-server's", ownerMax: 0.9, forwardedMax: 2 },
  { goal: 14, load: 'HTTP', baseline: "a bare echo's", ownerMax: 1.5, forwardedMax: 2 },
] as const;
const IDLE_CONNECTIONS_MAX_MB = 100;

/** The goals of the project, judged by medians of ratios within one run. */
export function verdictsOf(results: Results): readonly Verdict[] {
  const { measurements } = results;
  const atLeast = (goal: number, words: string, bound: number, ratio: Spread | undefined): Verdict => ({
    goal,
    words,
    target: `>= ${showNumber(bound, 2)} x`,
    figure: showRatio(ratio),
    isReached: ratio === undefined ? undefined : ratio.median >= bound,
  });
  const atMost = (goal: number, words: string, bound: number, ratio: Spread | undefined): Verdict => ({
    goal,
    words,
    target: `<= ${showNumber(bound, 3)} x`,
    figure: showRatio(ratio),
    isReached: ratio === undefined ? undefined : ratio.median <= bound,
  });
  return [
    atLeast(1, "next(): operations/s over ioredis'", 12, ratioOf(measurements, 'opsPerSecond', OURS, IOREDIS)),
    atMost(1, "next(): p99 over ioredis'", 1, ratioOf(measurements, 'p99Ms', OURS, IOREDIS)),
    atMost(2, "next(): server CPU over redis-server's", 0.18, ratioOf(measurements, 'serverCpuUs', OURS, IOREDIS)),
    atLeast(3, "frames of 256: operations/s over redis' C client", 8, ratioOf(measurements, 'opsPerSecond', FRAMES, REDIS_C)),
    atMost(3, "frames of 256: server CPU over redis-server's", 0.08, ratioOf(measurements, 'serverCpuUs', FRAMES, REDIS_C)),
    atMost(3, "frames of 256: server CPU over a C echo's, 256 a frame", 2, ratioOf(measurements, 'serverCpuUs', FRAMES, TCP_ECHO)),
    atMost(3, "frames of 256: server CPU over a C echo's, frames as sent", 2, ratioOf(measurements, 'serverCpuUs', FRAMES, TCP_ECHO_AS_SENT)),
    atMost(4, "unary Next: server CPU over a bare echo's", 0.8, ratioOf(measurements, 'serverCpuUs', UNARY, ECHO)),
    atLeast(5, "next(): operations/s over etcd's compare-and-set", 500, ratioOf(measurements, 'opsPerSecond', OURS, ETCD)),
    atLeast(5, "next(): operations/s over PostgreSQL's UPDATE", 50, ratioOf(measurements, 'opsPerSecond', OURS, POSTGRES)),
    ...ARRIVALS.flatMap(({ ratePerSecond }) => wireVerdicts(results, ratePerSecond)),
    memoryVerdict(results),
    ...takeoverVerdicts(results),
    uidsVerdict(results),
    atLeast(8, '10,000 sections over one: operations/s', 0.95, sectionsRatio(results)),
    entriesVerdict(results),
    waitsVerdict(results),
    atLeast(10, 'key().next(): operations/s over next(uid)', 0.7, ratioOf(measurements, 'opsPerSecond', KEYS, OURS)),
    atLeast(11, 'write(): operations/s over next()', 0.3, ratioOf(measurements, 'opsPerSecond', WRITE, OURS)),
    ...['uids', 'sections', 'clients', 'AllocSvrs'].map((dimension) => growthVerdict(results, dimension)),
    ...GATEWAY_GOALS.flatMap(({ goal, load, baseline, ownerMax, forwardedMax }) => [
      atMost(goal, `${load} at the owner: server CPU over ${baseline}`, ownerMax, costRatioOf(results, load, 'at the owner')),
      atMost(goal, `${load} forwarded: server CPU over ${baseline}`, forwardedMax, costRatioOf(results, load, 'forwarded by a gateway')),
    ]),
    ...['redis', 'http'].map((protocol) => idleConnectionsVerdict(results, protocol)),
  ];
}

export function growthVerdict({ growths }: Results, dimension: string): Verdict {
  const growth = growths.find((one) => one.dimension === dimension);
  const unjudged = { goal: 12, words: `ten times the ${dimension} and the work: server CPU, memory`, target: `<= ${showNumber(GROWTH_MAX, 1)} x` };
  const [cpu, memory] = growth === undefined ? [] : [growthOf(growth, 'cpuMs'), growthOf(growth, 'bytes')];
  if (cpu === undefined || memory === undefined) return { ...unjudged, figure: '', isReached: undefined };
  return {
    ...unjudged,
    figure: `${showNumber(cpu.median, 1)} x, ${showNumber(memory.median, 1)} x`,
    isReached: Math.max(cpu.median, memory.median) <= GROWTH_MAX,
  };
}

/** Divides the large cost by the small one, round by round. A cost that was lost in the noise gives no ratio. */
export function growthOf({ rounds }: Growth, figure: keyof Cost): Spread | undefined {
  return spreadOf(rounds.flatMap(({ small, large }) => (small[figure] > 0 ? [large[figure] / small[figure]] : [])));
}

function wireVerdicts({ wire }: Results, rate: number): Verdict[] {
  const [ours, echo] = ['ours', 'C echo'].map((system) => wire.find((one) => one.system === system && one.ratePerSecond === rate));
  return WIRE_GOALS.map(({ name, figure, bound }) => {
    const unjudged = {
      goal: 6,
      words: `on the wire at ${showNumber(rate, 0)}/s: ${name} over the C echo's`,
      target: `<= ${bound} x`,
      isReached: undefined,
    };
    if (ours === undefined || echo === undefined) return { ...unjudged, figure: '' };
    if (ours.droppedPackets > 0) return { ...unjudged, figure: 'the capture dropped packets' };
    if (!isHeld(echo)) return { ...unjudged, figure: 'the echo did not hold the rate' };
    const ratio = ours[figure] / echo[figure];
    return { ...unjudged, figure: `${showNumber(ratio, 2)} x${isHeld(ours) ? '' : ' (rate not held)'}`, isReached: isHeld(ours) && ratio <= bound };
  });
}

function isHeld({ opsPerSecond = 0, ratePerSecond, unansweredCount }: WireLatency): boolean {
  return opsPerSecond >= ratePerSecond * HELD && unansweredCount === 0;
}

function memoryVerdict({ memory }: Results): Verdict {
  return {
    goal: 7,
    words: 'memory for each touched uid',
    target: `<= ${BYTES_PER_UID_MAX} bytes`,
    figure:
      memory === undefined
        ? ''
        : `${showNumber(memory.bytesPerUid, 2)} bytes (resident: ${showNumber(memory.residentBytesPerUid, 2)}), over ${showNumber(memory.touchedUids, 0)} uids`,
    isReached: memory === undefined ? undefined : memory.bytesPerUid <= BYTES_PER_UID_MAX,
  };
}

function idleConnectionsVerdict({ idleConnections }: Results, protocol: string): Verdict {
  const idle = idleConnections.find((one) => one.protocol === protocol);
  return {
    goal: 15,
    words: `resident memory of ${showNumber(IDLE_CONNECTIONS, 0)} idle ${protocol} connections`,
    target: `< ${IDLE_CONNECTIONS_MAX_MB} MB`,
    figure: idle === undefined ? '' : `${showNumber(idle.residentBytes / 1e6, 0)} MB (heap and buffers: ${showNumber(idle.bytes / 1e6, 0)})`,
    isReached: idle === undefined ? undefined : idle.residentBytes < IDLE_CONNECTIONS_MAX_MB * 1e6,
  };
}

function takeoverVerdicts({ takeover }: Results): Verdict[] {
  const sections = takeover === undefined ? '' : showNumber(takeover.sections, 0);
  return [
    {
      goal: 7,
      words: 'memory for each untouched uid of an open section',
      target: `<= ${UNTOUCHED_BYTES_MAX} bytes`,
      figure: takeover === undefined ? '' : `${showNumber(takeover.bytesPerUid, 3)} bytes, over ${sections} sections`,
      isReached: takeover === undefined ? undefined : takeover.bytesPerUid <= UNTOUCHED_BYTES_MAX,
    },
    {
      goal: 7,
      words: 'takeover of a section of untouched uids',
      target: `< ${TAKEOVER_MAX_MS} ms`,
      figure: takeover === undefined ? '' : `${showNumber(takeover.medianMs, 4)} ms, the slowest of ${sections} ${showNumber(takeover.maxMs, 3)} ms`,
      isReached: takeover === undefined ? undefined : takeover.medianMs < TAKEOVER_MAX_MS,
    },
  ];
}

/** By the median of each size: the fastest over the slowest. */
function uidsVerdict({ scalings }: Results): Verdict {
  const own = scalings.filter((one) => one.dimension === 'uids');
  const sizes = [...new Set(own.map(({ size }) => size))];
  const medians = sizes.flatMap((size) => spreadOf(own.filter((one) => one.size === size).map(({ opsPerSecond }) => opsPerSecond))?.median ?? []);
  const ratio = Math.max(...medians) / Math.min(...medians);
  return {
    goal: 8,
    words: `operations/s for ${sizes.map((size) => showNumber(size, 0)).join(', ')} uids: most over least`,
    target: `<= ${showNumber(SCALE_SPREAD_MAX, 2)} x`,
    figure: medians.length < 2 ? '' : `${showNumber(ratio, 2)} x`,
    isReached: medians.length < 2 ? undefined : ratio <= SCALE_SPREAD_MAX,
  };
}

function sectionsRatio({ scalings }: Results): Spread | undefined {
  const of = (size: number) => scalings.filter((one) => one.dimension === 'sections' && one.size === size);
  return spreadOf(of(10_000).flatMap((many) => of(1).flatMap((one) => (one.round === many.round ? [many.opsPerSecond / one.opsPerSecond] : []))));
}

function entriesVerdict({ scalings }: Results): Verdict {
  const over = scalings.map(({ entriesPerSecond, opsPerSecond }) => entriesPerSecond - opsPerSecond / RAISE_BY);
  const most = Math.max(...scalings.map(({ entriesPerSecond }) => entriesPerSecond));
  return {
    goal: 8,
    words: 'StoreSvr entries/s follow rate / raiseBy',
    target: `<= rate / ${showNumber(RAISE_BY, 0)} + ${ENTRIES_IDLE}`,
    figure: over.length === 0 ? '' : `${showNumber(most, 1)}/s at most, ${showNumber(Math.max(...over), 1)} over rate / raiseBy`,
    isReached: over.length === 0 ? undefined : Math.max(...over) <= ENTRIES_IDLE,
  };
}

function waitsVerdict({ wire }: Results): Verdict {
  const waits = wire.filter(({ system }) => system === 'ours').reduce((sum, { events }) => sum + (events?.waits ?? Number.NaN), 0);
  const isMeasured = wire.some(({ system }) => system === 'ours');
  return {
    goal: 9,
    words: "calls that waited for a raise in goal 6's run",
    target: '0',
    figure: isMeasured ? showNumber(waits, 0) : '',
    isReached: isMeasured ? waits === 0 : undefined,
  };
}

function showRatio(ratio: Spread | undefined): string {
  return ratio === undefined ? '' : `${showSpread(ratio, 3)} x`;
}
