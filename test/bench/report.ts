import {
  CALLER_BUILDS,
  CALLER_LIBRARIES,
  CALLER_LOADS,
  callerLoad,
  pipelinedCell,
  PIPELINED_LOADS,
  RIVALS,
} from './callers.ts';
import { CHORES } from './chores/deployment.ts';
import { TAIL_LOADS, TAIL_SYSTEMS } from './chores/tail.ts';
import { CHORE_LAYOUTS } from './chores/turns.ts';
import { FEATURE_LOADS, featureCell, featureName, INTERFACES, type Layout, LAYOUTS } from './features/loads.ts';
import {
  BUSY_COUNTER_BUILDS,
  BUSY_COUNTER_LOADS,
  FORWARDED_BUILDS,
  FORWARDED_CALLER_COUNTS,
  FORWARDED_LOADS,
  forwardedName,
} from './forwarded.ts';
import { GROWTH_FACTOR, SMALL_SIZES } from './growth.ts';
import { checkGuards } from './guards.ts';
import { SHAPES, SYSTEMS } from './loads.ts';
import { markdownTable, showFixed, showRounded } from '../harness/markdown.ts';
import { NEW_CLIENT_RATES } from './online/new-clients.ts';
import { DEVICE_COUNTS, EVENTS_MS, LIBRARIES, onlineLoad, turnsOf } from './online/online.ts';
import { BUILDS, PREVIOUS_LOADS } from './previous.ts';
import { RECOMMENDED_RATE, RECOMMENDED_SHAPES, recommendedLoad } from './recommended.ts';
import { ROLES } from './rest.ts';
import type { Cell, Figure, Results } from './results.ts';
import { WIRE_RATES } from './wire/latency.ts';

const { one, three, small, gateway, redis, replicated, waiting, etcd, http2, socket, http } = SYSTEMS;
const NOT_MEASURED = '-';

interface Table {
  readonly columns: readonly string[];
  /** How many columns name a row. The others hold figures. */
  readonly labelCount: number;
  readonly rows: readonly (readonly string[])[];
}

/** Returns the tables from which docs/performance.md takes its figures. Rows without a figure are left out. */
export function report(results: Results): string {
  const tables: readonly (readonly [string, Table])[] = [
    ['The recommended setup', recommendedTable(results)],
    ['Idle cost', restTable(results)],
    ['Small layouts', layoutTable(results)],
    ['One active node compared with spread sections', directTable(results)],
    ['The Node client compared with Redis', fleetTable(results)],
    ['The cost of a single call', floorTable(results)],
    ['Messages and operations', costTable(results)],
    ['The Redis protocol and HTTP', portTable(results)],
    ['Through a gateway', gatewayTable(results)],
    ['Calls beside the newest release', previousTable(results)],
    ...LAYOUTS.map((layout) => [`Every feature on ${layout}`, featureTable(results, layout)] as const),
    ['The libraries', callerTable(results)],
    ['The libraries through a distant gateway', forwardedTable(results)],
    ['A busy counter through a distant gateway', busyCounterTable(results)],
    ['Commands in pipelines', pipelineTable(results)],
    ['Latency', wireTable(results)],
    ['Latency during background tasks', tailTable(results)],
    ['Longest turns', turnTable(results)],
    ['Longest turns of background tasks', choreTable(results)],
    ['Many devices online', onlineTable(results)],
    ['Many devices online, with a profiler', onlineTurnTable(results)],
    ['New clients', newClientTable(results)],
    ['Memory', memoryTable(results)],
    ['Growth', growthTable(results)],
    ['Guards', guardTable(results)],
  ];
  return tables
    .flatMap(([title, { columns, labelCount, rows }]) => {
      const measured = rows.filter((row) => row.slice(labelCount).some((text) => text !== NOT_MEASURED));
      return measured.length === 0 ? [] : [`## ${title}\n\n${markdownTable(columns, measured)}`];
    })
    .join('\n\n');
}

function recommendedTable(results: Results): Table {
  const showHundredths = (value: number): string => showFixed(value, 2);
  const row = (label: string, figure: Figure, name: string): string[] => {
    const ours: Cell = [recommendedLoad(name), small];
    const peer: Cell = [recommendedLoad(name), replicated];
    const ratios = results.ratios(figure, ours, peer);
    if (ratios.length === 0) return [label];
    const show = figure === 'callsPerSecond' ? showRounded : showHundredths;
    return [
      label,
      ...[ours, peer].map((cell) => show(results.median(figure, cell))),
      showHundredths(results.ratio(figure, ours, peer)),
      [Math.min(...ratios), Math.max(...ratios)].map(showHundredths).join(' to '),
      ratios.map(showHundredths).join(', '),
    ];
  };
  const tail = `tail, ${RECOMMENDED_RATE}/s`;
  const during = `at ${showFixed(RECOMMENDED_RATE, 0)} calls/s during background tasks, ms`;
  return {
    columns: ['with TLS and Node clients', small, replicated, 'median ratio', 'range', 'ratio of each round'],
    labelCount: 1,
    rows: [
      ...RECOMMENDED_SHAPES.map(({ name }) => row(`${name}, calls/s`, 'callsPerSecond', name)),
      row(`p50 ${during}`, 'p50Ms', tail),
      row(`p99.9 ${during}`, 'p999Ms', tail),
    ],
  };
}

function restTable(results: Results): Table {
  const row = (label: string, system: string): string[] => {
    const of = (figure: Figure): number => results.median(figure, ['rest', system]);
    return [
      label,
      showFixed(of('corePercent'), 1),
      showFixed(of('wakeupsPerSecond'), 0),
      showFixed(of('bytes') / 1e6, 0),
    ];
  };
  return {
    columns: ['without callers', 'CPU, % of a core', 'wakeups/s', 'memory, MB'],
    labelCount: 1,
    rows: [
      row('Three stores and three AllocSvrs', three),
      ...Object.values(ROLES).map((role) => row(`Of that, ${role}`, role)),
      row('Three members of etcd', etcd),
    ],
  };
}

function layoutTable(results: Results): Table {
  const row = (label: string, figure: Figure, unit: number, [system, baseline] = ['serve', 'dev']): string[] => {
    const load = figure === 'startMs' ? 'start' : 'rest';
    const both = [system, baseline].map((name) => showRounded(results.median(figure, [load, name]) / unit));
    return [label, ...both, showTimes(results.ratio(figure, [load, system], [load, baseline]))];
  };
  return {
    columns: ['measure', 'result', 'baseline', 'ratio'],
    labelCount: 1,
    rows: [
      row('`serve` compared with `dev`: ms from the command to the first number', 'startMs', 1),
      row('`serve` compared with `dev`, idle: memory, MB', 'bytes', 1e6),
      row('`serve` compared with `dev`, idle: CPU, % of a core', 'corePercent', 1),
      row('Three combined processes compared with six separate ones, idle: memory, MB', 'bytes', 1e6, [
        'combined',
        'separate',
      ]),
    ],
  };
}

function directTable(results: Results): Table {
  const row = (label: string, load: string, baseline: string = replicated): string[] => [
    label,
    ...[small, three, replicated].map((system) => showRounded(results.median('callsPerSecond', [load, system]))),
    showRounded(results.median('serverUs', [load, small])),
    ...[small, three].map((system) => showTimes(results.ratio('serverUs', [load, system], [load, baseline]))),
  ];
  return {
    columns: [
      'load',
      'one active, calls/s',
      'spread, calls/s',
      'Redis, calls/s',
      'one active, CPU in µs',
      'one active, relative CPU',
      'spread, relative CPU',
    ],
    labelCount: 1,
    rows: [
      ...SHAPES.map(({ name }) => row(`Node, ${name}`, name)),
      row('`INCR`', 'INCR -P 1'),
      row('`INCR`, `-P 16`', 'INCR -P 16'),
      row('A write and its notification, relative to spread', 'notified write', three),
    ],
  };
}

function fleetTable(results: Results): Table {
  const row = (load: string, system: string, label: string): string[] => {
    const overEach = (figure: Figure): string[] =>
      [redis, replicated, waiting].map((baseline) =>
        showTimes(results.ratio(figure, [load, system], [load, baseline])),
      );
    const of = (figure: Figure): string => showRounded(results.median(figure, [load, system]));
    return [load, label, of('callsPerSecond'), ...overEach('callsPerSecond'), of('serverUs'), ...overEach('serverUs')];
  };
  const over = ['relative to single', 'replicated', 'with `WAIT`'];
  return {
    columns: ['clients × callers', 'AllocSvrs', 'calls/s', ...over, 'server CPU, µs', ...over],
    labelCount: 2,
    rows: [
      ...SHAPES.map(({ name }) => row(name, three, '3')),
      ...SHAPES.map(({ name }) => row(name, one, '1')),
      ...SHAPES.map(({ name }) => row(`${name}, TLS`, one, '1')),
    ],
  };
}

function floorTable(results: Results): Table {
  const loads = ['1 × 1', '50 × 1'];
  return {
    columns: ['server CPU, µs', ...loads],
    labelCount: 1,
    rows: [socket, http2, redis, replicated, waiting].map((system) => [
      system,
      ...loads.map((load) => showRounded(results.median('serverUs', [load, system]))),
    ]),
  };
}

/**
 * Solves `CPU of a call = message / calls in a frame + operation` for the loads with the emptiest and the fullest
 * frames.
 */
export function costsOf(results: Results): { readonly messageUs: number; readonly operationUs: number } {
  const point = (load: string) => ({
    us: results.median('serverUs', [load, one]),
    messages: 1 / results.median('callsPerFrame', [load, one]),
  });
  const [lone, full] = [point('50 × 1'), point('1 × 256')];
  const messageUs = (lone.us - full.us) / (lone.messages - full.messages);
  return { messageUs, operationUs: full.us - messageUs * full.messages };
}

function costTable(results: Results): Table {
  const { messageUs, operationUs } = costsOf(results);
  return {
    columns: ['what', 'server CPU, µs'],
    labelCount: 1,
    rows: [
      ['A message and its reply', showRounded(messageUs)],
      ['Each `next` of a key in it', showRounded(operationUs)],
      ['A whole `write` of a key, at 1 × 256', showRounded(results.median('serverUs', ['key write', one]))],
    ],
  };
}

function portTable(results: Results): Table {
  const row = (label: string, load: string, baseline: string): string[] => [
    label,
    baseline,
    showRounded(results.median('serverUs', [load, one])),
    showTimes(results.ratio('serverUs', [load, one], [load, baseline])),
    showTimes(results.ratio('serverUs', [`${load}, TLS`, one], [`${load}, TLS`, baseline])),
    showTimes(results.ratio('serverUs', [load, gateway], [load, baseline])),
  ];
  return {
    columns: ['load', 'baseline', 'at the owner, µs', 'relative to the baseline', 'both with TLS', 'through a gateway'],
    labelCount: 2,
    rows: [
      row('`INCR`, `-P 1`', 'INCR -P 1', redis),
      row('`INCR`, `-P 16`', 'INCR -P 16', redis),
      row('`INCR`, `-P 1`', 'INCR -P 1', replicated),
      row('`INCR`, `-P 16`', 'INCR -P 16', replicated),
      row('HTTP', 'HTTP', http),
    ],
  };
}

function gatewayTable(results: Results): Table {
  const row = (label: string, load: string): string[] => {
    const of = (figure: Figure): number => results.median(figure, [load, gateway]);
    return [label, ...[of('gatewayUs'), of('serverUs') - of('gatewayUs'), of('callsPerFrame')].map(showRounded)];
  };
  return {
    columns: ['load', 'gateway, µs', 'cluster, µs', 'calls in a frame'],
    labelCount: 1,
    rows: [
      row('Node client, 50 × 1', '50 × 1'),
      row('`INCR`, `-P 1`', 'INCR -P 1'),
      row('`INCR`, `-P 16`', 'INCR -P 16'),
      row('HTTP', 'HTTP'),
    ],
  };
}

/** A cell is the CPU time of the client and the servers, relative to the interface with the least. */
function featureTable(results: Results, layout: Layout): Table {
  const rows = FEATURE_LOADS.map((load) => {
    const costs = INTERFACES.map((name) => results.median('totalUs', featureCell(layout, load, name)));
    const [best = Number.NaN] = costs.filter(Number.isFinite).sort((one, other) => one - other);
    return [featureName(load), `${load.callerCount}`, showRounded(best), ...costs.map((us) => showFixed(us / best, 1))];
  });
  return { columns: ['call', 'callers', 'least CPU, µs', ...INTERFACES], labelCount: 2, rows };
}

function previousTable(results: Results): Table {
  const figures = { 'calls/s': 'callsPerSecond', 'server CPU, µs': 'serverUs', 'client CPU, µs': 'clientUs' } as const;
  return besideRelease(results, { loads: Object.keys(PREVIOUS_LOADS), figures });
}

function callerTable(results: Results): Table {
  const [own, released] = CALLER_BUILDS;
  const row = (name: string, rivals: readonly (keyof typeof RIVALS)[]): string[] => {
    const rateOf = (system: string): string => showRounded(results.median('callsPerSecond', [name, system]));
    const onRedis = rivals.filter((client) => rateOf(client) !== NOT_MEASURED);
    const overRivals = onRedis.map((client) => results.ratio('callsPerSecond', [name, own], [name, client]));
    return [
      name,
      ...CALLER_BUILDS.map(rateOf),
      ...(['callsPerSecond', 'totalUs'] as const).map((figure) =>
        showFixed(results.ratio(figure, [name, own], [name, released]), 2),
      ),
      onRedis.map((client) => `${rateOf(client)} with ${RIVALS[client]}`).join('; ') || NOT_MEASURED,
      onRedis.length === 0 ? NOT_MEASURED : showFixed(Math.min(...overRivals), 2),
    ];
  };
  return {
    columns: [
      'load',
      'calls/s',
      `with ${released}`,
      'relative rate',
      'relative CPU',
      '`INCR` on Redis',
      'relative to the best',
    ],
    labelCount: 1,
    rows: [false, true].flatMap((isLone) =>
      Object.entries(CALLER_LIBRARIES).flatMap(([library, { crowd, rivals }]) =>
        CALLER_LOADS.map((load) => row(callerLoad(library, load, isLone ? 1 : crowd), rivals)),
      ),
    ),
  };
}

function forwardedTable(results: Results): Table {
  const [own, released] = FORWARDED_BUILDS;
  const ratesOf = (name: string): string => {
    const rate = showRounded(results.median('callsPerSecond', [name, own]));
    const ratio = showTimes(results.ratio('callsPerSecond', [name, own], [name, released]));
    return ratio === NOT_MEASURED ? rate : `${rate} (${ratio})`;
  };
  return {
    columns: [`calls/s (relative to ${released})`, 'counters', ...FORWARDED_CALLER_COUNTS.map((it) => `1 × ${it}`)],
    labelCount: 2,
    rows: FORWARDED_LOADS.map((load) => [
      `${load.library}, ${load.load}`,
      String(load.counterCount),
      ...FORWARDED_CALLER_COUNTS.map((callerCount) => ratesOf(forwardedName(load, callerCount))),
    ]),
  };
}

function busyCounterTable(results: Results): Table {
  return {
    columns: ['load', ...BUSY_COUNTER_BUILDS],
    labelCount: 1,
    rows: Object.values(BUSY_COUNTER_LOADS).map((load) => {
      const figure = load === BUSY_COUNTER_LOADS.writes ? 'callsPerSecond' : 'burstMs';
      return [load, ...BUSY_COUNTER_BUILDS.map((build) => showRounded(results.median(figure, [load, build])))];
    }),
  };
}

function pipelineTable(results: Results): Table {
  return {
    columns: ['in a pipeline', 'server CPU, µs', 'relative to `INCR`'],
    labelCount: 1,
    rows: PIPELINED_LOADS.map((load) => [
      load,
      showRounded(results.median('serverUs', pipelinedCell(load))),
      showTimes(results.ratio('serverUs', pipelinedCell(load), pipelinedCell('INCR'))),
    ]),
  };
}

function wireTable(results: Results): Table {
  const row = (rate: number, label: string, system: string): string[] => [
    showFixed(rate, 0),
    label,
    ...(['p50Ms', 'p99Ms', 'p999Ms', 'longestMs'] as const).map((figure) =>
      showFixed(results.median(figure, [`wire ${rate}`, system]), 2),
    ),
  ];
  return {
    columns: ['calls/s', 'ms', 'p50', 'p99', 'p99.9', 'longest'],
    labelCount: 2,
    rows: WIRE_RATES.flatMap((rate) => [
      row(rate, 'without a move', 'at rest'),
      row(rate, 'while a busy section moves', 'with a move'),
      row(rate, 'lateness of a C timer', 'C timer'),
    ]),
  };
}

function tailTable(results: Results): Table {
  const [own, release] = TAIL_SYSTEMS;
  return {
    columns: [
      'load',
      'p50, ms',
      'p99.9, ms',
      ...TAIL_SYSTEMS.slice(1).map((name) => `p99.9 of ${name}`),
      `CPU relative to ${release}`,
    ],
    labelCount: 1,
    rows: TAIL_LOADS.map((load) => [
      load,
      showFixed(results.median('p50Ms', [load, own]), 2),
      ...TAIL_SYSTEMS.map((system) => showFixed(results.median('p999Ms', [load, system]), 2)),
      showFixed(results.ratio('serverUs', [load, own], [load, release]), 2),
    ]),
  };
}

function choreTable(results: Results): Table {
  const layouts = Object.keys(CHORE_LAYOUTS);
  const cellOf = (cell: Cell): string => {
    const of = (figure: Figure): string => showFixed(results.median(figure, cell), 1);
    return of('longestMs') === NOT_MEASURED ? NOT_MEASURED : `${of('longestMs')} (${of('longestWithoutGcMs')})`;
  };
  return {
    columns: ['CPU, ms (without GC)', ...layouts],
    labelCount: 1,
    rows: [...CHORES, 'compaction', 'warming up', 'timers'].map((chore) => [
      chore,
      ...layouts.map((layout) => cellOf([chore, layout])),
    ]),
  };
}

function turnTable(results: Results): Table {
  const labels = {
    rest: 'Without a move',
    move: 'While a section moves',
    drain: 'While an AllocSvr is drained and refilled',
  };
  return {
    columns: ['longest turn', 'CPU, ms'],
    labelCount: 1,
    rows: Object.entries(labels).map(([during, label]) => [
      label,
      showFixed(results.median('longestMs', ['turn', during]), 1),
    ]),
  };
}

function onlineTable(results: Results): Table {
  const figures = {
    'longest write, ms': 'writeMs',
    'longest delivery, ms': 'deliveryMs',
    'the stop, ms': 'stopMs',
    'server CPU above idle, ms': 'cpuMs',
    'client CPU, ms': 'clientMs',
    'lost leases and extra elections': 'lapseCount',
    'active node, bytes': 'bytes',
  } as const;
  return besideRelease(results, { loads: onlineLoads(), figures });
}

function onlineTurnTable(results: Results): Table {
  const figures = { 'longest delivery, ms': 'deliveryMs', 'longest turn less GC, ms': 'longestLessGcMs' } as const;
  return besideRelease(results, { loads: onlineLoads(), figures, systems: BUILDS.map(turnsOf) });
}

function onlineLoads(): string[] {
  return Object.keys(LIBRARIES).flatMap((library) =>
    DEVICE_COUNTS.flatMap((count) => Object.keys(EVENTS_MS).map((event) => onlineLoad(library, count, event))),
  );
}

function newClientTable(results: Results): Table {
  const loads = NEW_CLIENT_RATES.map((rate) => `${rate} new clients/s`);
  const figures = { 'server CPU, µs': 'serverUs', 'client CPU, µs': 'clientUs', 'failed, %': 'failedPercent' } as const;
  return besideRelease(results, { loads, figures });
}

function besideRelease(
  results: Results,
  {
    loads,
    figures,
    systems = BUILDS,
  }: { loads: readonly string[]; figures: Record<string, Figure>; systems?: readonly string[] },
): Table {
  const cells = loads.flatMap((load) => systems.map((system): Cell => [load, system]));
  return {
    columns: ['load', 'system', ...Object.keys(figures)],
    labelCount: 2,
    rows: cells.map((cell) => [
      ...cell,
      ...Object.values(figures).map((each) => showRounded(results.median(each, cell))),
    ]),
  };
}

function memoryTable(results: Results): Table {
  const idleBytes = (protocol: string): number => results.median('bytes', ['idle connections', protocol]) / 10_000;
  return {
    columns: ['what', 'bytes'],
    labelCount: 1,
    rows: [
      ['Each of 10,000,000 neighbouring uids', showRounded(results.median('bytes', ['counter', 'uid']))],
      ['Each of 1,000,000 keys', showRounded(results.median('bytes', ['counter', 'key']))],
      ['Each of 10,000 idle Redis connections, resident', showRounded(idleBytes('Redis'))],
      ['Each of 10,000 idle HTTP connections, resident', showRounded(idleBytes('HTTP'))],
    ],
  };
}

function growthTable(results: Results): Table {
  const growth = (figure: Figure, dimension: string): string =>
    showTimes(results.ratio(figure, [dimension, 'large'], [dimension, 'small']));
  return {
    columns: ['ten times the', 'up to', 'server CPU for a call', 'memory'],
    labelCount: 2,
    rows: Object.entries(SMALL_SIZES).map(([name, size]) => [
      name,
      showFixed(size * GROWTH_FACTOR, 0),
      growth('cpuMs', name),
      growth('bytes', name),
    ]),
  };
}

function guardTable(results: Results): Table {
  return {
    columns: ['guard', 'bound', 'result', 'holds'],
    labelCount: 2,
    rows: checkGuards(results).map((guard) => [
      guard.measure,
      `≤ ${showRounded(guard.bound)}`,
      showRounded(guard.result),
      guard.holds ? 'yes' : 'no',
    ]),
  };
}

function showTimes(ratio: number): string {
  return Number.isFinite(ratio) ? `${showFixed(ratio, ratio < 1 ? 2 : 1)} ×` : NOT_MEASURED;
}
