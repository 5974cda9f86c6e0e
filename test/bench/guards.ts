import { isDeepStrictEqual } from 'node:util';
import type { SMALL_SIZES } from './growth.js';
import { SYSTEMS } from './loads.js';
import { DEVICE_COUNTS, onlineLoad } from './online/online.js';
import type { Cell, Figure, Results } from './results.js';

/** A figure of one cell, divided by the same figure of a baseline or by a unit. */
interface Quantity {
  readonly figure: Figure;
  readonly cell: Cell;
  readonly per: Cell | number;
}

/** Notices when a change makes something worse. A bound on time is about a quarter beyond the worst run. */
export interface Guard extends Quantity {
  readonly measure: string;
  readonly relation: '≤' | '≥';
  readonly bound: number;
}

export interface GuardResult extends Guard {
  /** NaN if it was not measured. */
  readonly result: number;
  readonly holds: boolean;
}

/**
 * The factors by which a call's CPU time and the memory may grow at ten times the size. Constant work is 1, and linear
 * memory is 10. More sections and more AllocSvrs miss the CPU's caches more often.
 */
const GROWTH_BOUNDS: Record<keyof typeof SMALL_SIZES, { readonly call: number; readonly memory: number }> = {
  uids: { call: 1.5, memory: 10.5 },
  sections: { call: 2.4, memory: 11 },
  clients: { call: 1.55, memory: 10 },
  AllocSvrs: { call: 3.1, memory: 10.5 },
};

/**
 * On Node 24, an idle connection takes 5 kB more even in a bare `node:http` server, and V8 lets the young generation
 * grow to 128 MiB instead of 32. The guards on the heap depend on neither.
 */
const IDLE_HTTP_MAX_MB = Number.parseInt(process.versions.node, 10) >= 24 ? 260 : 110;

const { one, three, gateway, redis, replicated, waiting, etcd, http2, http } = SYSTEMS;

export const GUARDS: readonly Guard[] = [
  atMost('Idle: CPU relative to etcd', 5.5, ratio('corePercent', 'rest', [three, etcd])),
  atMost('1 × 1: server CPU relative to the `node:http2` echo', 2.9, cpu('1 × 1', [one, http2])),
  atMost('50 × 1: server CPU relative to the `node:http2` echo', 2.6, cpu('50 × 1', [one, http2])),
  atMost('50 × 1: server CPU relative to Redis with `WAIT`', 0.9, cpu('50 × 1', [one, waiting])),
  atLeast('1 × 256: rate relative to Redis', 3.2, ratio('callsPerSecond', '1 × 256', [one, redis])),
  atLeast('`write()` of a key relative to `key().next()`: rate', 0.14, writeRate('key write')),
  atLeast('`write()` of a uid relative to `key().next()`: rate', 0.19, writeRate('uid write')),
  atMost('Forwarded `INCR`, `-P 1`: CPU relative to a replicated Redis', 3.8, cpu('INCR -P 1', [gateway, replicated])),
  atMost('Forwarded `INCR`, `-P 16`: CPU relative to a replicated Redis', 2, cpu('INCR -P 16', [gateway, replicated])),
  atMost('HTTP at the owner: CPU relative to the `node:http` echo', 3.4, cpu('HTTP', [one, http])),
  atMost('Forwarded HTTP: CPU relative to the `node:http` echo', 6.3, cpu('HTTP', [gateway, http])),
  ...['scrape', 'status', 'console', 'backup', 'timers'].map((chore) =>
    atMost(`Longest turn with ten times the sections, ms: ${chore}`, 8, turn('longestMs', chore)),
  ),
  // These phases include collections that V8 starts by itself.
  ...['compaction', 'warming up'].flatMap((phase) => [
    atMost(`Longest turn with ten times the sections, ms: ${phase}`, 40, turn('longestMs', phase)),
    atMost(`Longest turn with ten times the sections, ms: ${phase}, without GC`, 8, turn('longestWithoutGcMs', phase)),
  ]),
  ...['Node', 'Go'].flatMap((library) => [
    onlineGuard(library, 'restart', ['longest delivery, ms', 'deliveryMs', 1_000]),
    ...['restart', 'crash'].flatMap((event) => [
      onlineGuard(library, event, ['longest turn less GC, ms', 'longestLessGcMs', 30]),
      onlineGuard(library, event, ['lost leases and extra elections', 'lapseCount', 0.5]),
    ]),
  ]),
  atMost('10,000 idle Redis connections, MB', 100, bytes(['idle connections', 'Redis'], 1e6)),
  atMost('10,000 idle HTTP connections, MB', IDLE_HTTP_MAX_MB, bytes(['idle connections', 'HTTP'], 1e6)),
  ...['Redis', 'HTTP'].map((port) =>
    atMost(`10,000 idle ${port} connections, MB of heap`, 58, bytes(['heap of connections', port], 1e6)),
  ),
  atMost('Bytes for each of 10,000,000 neighbouring uids', 4.2, bytes(['counter', 'uid'])),
  atMost('Bytes for each of 1,000,000 keys', 20, bytes(['counter', 'key'])),
  ...Object.entries(GROWTH_BOUNDS).flatMap(([dimension, { call, memory }]) => [
    atMost(`Ten times the ${dimension}: server CPU for a call`, call, ratio('cpuMs', dimension, ['large', 'small'])),
    atMost(`Ten times the ${dimension}: memory`, memory, ratio('bytes', dimension, ['large', 'small'])),
  ]),
];

/** Checks the guards that were measured. With `requiresAll`, the others are returned too, as broken. */
export function checkGuards(results: Results, { requiresAll = false } = {}): GuardResult[] {
  return GUARDS.map((guard) => {
    const { figure, cell, per, relation, bound } = guard;
    const result = typeof per === 'number' ? results.median(figure, cell) / per : results.ratio(figure, cell, per);
    return { ...guard, result, holds: relation === '≤' ? result <= bound : result >= bound };
  }).filter(({ result }) => requiresAll || !Number.isNaN(result));
}

/** Whether a guard needs this cell, as its subject or its baseline. */
export function isGuarded(wanted: Cell): boolean {
  return GUARDS.some(({ cell, per }) => [cell, per].some((each) => isDeepStrictEqual(each, wanted)));
}

function atMost(measure: string, bound: number, quantity: Quantity): Guard {
  return { measure, relation: '≤', bound, ...quantity };
}

function atLeast(measure: string, bound: number, quantity: Quantity): Guard {
  return { measure, relation: '≥', bound, ...quantity };
}

function ratio(figure: Figure, load: string, [system, baseline]: readonly [string, string]): Quantity {
  return { figure, cell: [load, system], per: [load, baseline] };
}

function cpu(load: string, systems: readonly [system: string, baseline: string]): Quantity {
  return ratio('serverUs', load, systems);
}

function writeRate(load: string): Quantity {
  return { figure: 'callsPerSecond', cell: [load, one], per: ['key next', one] };
}

function bytes(cell: Cell, unit = 1): Quantity {
  return { figure: 'bytes', cell, per: unit };
}

function onlineGuard(library: string, event: string, [name, figure, bound]: [string, Figure, number]): Guard {
  const load = onlineLoad(library, DEVICE_COUNTS[1], event);
  return atMost(`${load}: ${name}`, bound, { figure, cell: [load, 'turns'], per: 1 });
}

function turn(figure: Figure, chore: string): Quantity {
  return { figure, cell: [chore, 'ten times the sections'], per: 1 };
}
