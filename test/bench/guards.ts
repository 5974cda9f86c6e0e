import { isDeepStrictEqual } from 'node:util';
import { SLOWDOWN } from '../harness/slowdown.ts';
import { CALLER_BUILDS, CALLER_LOADS, callerLoad, pipelinedCell } from './callers.ts';
import {
  FORWARDED_BUILDS,
  FORWARDED_CALLER_COUNTS,
  FORWARDED_LOADS,
  type ForwardedLoad,
  forwardedName,
  hasBaseline,
} from './forwarded.ts';
import type { SMALL_SIZES } from './growth.ts';
import { SYSTEMS } from './loads.ts';
import { DEVICE_COUNTS, onlineLoad, TURN_BOUND, turnsOf } from './online/online.ts';
import type { GUARDED_PARTS, Part } from './options.ts';
import { BUILDS, PREVIOUS_LOADS } from './previous.ts';
import type { Cell, Figure, Results } from './results.ts';

/** A figure of one cell, divided by the same figure of a baseline or by a unit. */
interface Quantity {
  readonly figure: Figure;
  readonly cell: Cell;
  readonly per: Cell | number;
  /** Compares the highest values of all rounds, instead of their median. */
  readonly isPeak?: boolean;
}

/**
 * Notices when a change makes something worse. It limits a count, bytes, or CPU time relative to something in the same
 * run, so that it holds on any processor. A bound on time is about a quarter beyond the worst run.
 */
export interface Guard extends Quantity {
  readonly measure: string;
  /** The result must not exceed it. */
  readonly bound: number;
}

interface TurnLimit {
  readonly figure?: 'longestMs' | 'longestWithoutGcMs';
  readonly boundMs?: number;
  readonly slowdown?: number;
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

/** It includes V8's young generation of up to 128 MiB, on which the guards on the heap do not depend. */
const IDLE_HTTP_MAX_MB = 260;

const { one, three, gateway, redis, replicated, waiting, etcd, http2, http } = SYSTEMS;

/**
 * The factors by which the CPU time of a call may exceed that of the newest release. Two processes with the same
 * client can differ by a third for their whole life, because V8 has compiled them differently.
 */
const PREVIOUS_BOUNDS = { server: 1.3, client: 1.6, write: 1.2 };

/** Behind a distant gateway, a rate may be lower by these factors than in 0.9.0, and than with fewer callers. */
const FORWARDED_BOUNDS = { release: 1.3, callers: 2 };

/** The longest turn of a background task on a fast processor, unless it includes a full garbage collection. */
export const CHORE_TURN_MAX_MS = 8;

/** The longest delivery during a graceful restart on a fast processor. The restart saturates two cores. */
const RESTART_DELIVERY_MAX_MS = 1_000;

const GUARDS_BY_PART: Record<(typeof GUARDED_PARTS)[number], readonly Guard[]> = {
  rest: [atMost('Idle: CPU relative to etcd', 5.5, ratio('corePercent', 'rest', [three, etcd]))],
  '1x1': [atMost('1 × 1: server CPU relative to the `node:http2` echo', 2.9, cpu('1 × 1', [one, http2]))],
  '50x1': [
    atMost('50 × 1: server CPU relative to the `node:http2` echo', 2.6, cpu('50 × 1', [one, http2])),
    atMost('50 × 1: server CPU relative to Redis with `WAIT`', 0.9, cpu('50 × 1', [one, waiting])),
  ],
  '1x256': [
    atMost('1 × 256: CPU of client and server relative to Redis', 0.31, ratio('totalUs', '1 × 256', [one, redis])),
  ],
  // These ratios differ by half between processors, so they only limit drift. `previous` has the narrower bounds.
  write: [
    atMost('`write()` of a key: CPU of client and server relative to `key().next()`', 9.8, writeCost('key write')),
    atMost('`write()` of a uid: CPU of client and server relative to `key().next()`', 7.9, writeCost('uid write')),
  ],
  redis: [
    atMost(
      'Forwarded `INCR`, `-P 1`: CPU relative to a replicated Redis',
      3.8,
      cpu('INCR -P 1', [gateway, replicated]),
    ),
    atMost(
      'Forwarded `INCR`, `-P 16`: CPU relative to a replicated Redis',
      2,
      cpu('INCR -P 16', [gateway, replicated]),
    ),
  ],
  http: [
    atMost('HTTP at the owner: CPU relative to the `node:http` echo', 3.4, cpu('HTTP', [one, http])),
    atMost('Forwarded HTTP: CPU relative to the `node:http` echo', 6.3, cpu('HTTP', [gateway, http])),
  ],
  previous: Object.entries(PREVIOUS_LOADS).flatMap(([load, { shape }]) => [
    previousGuard(load, 'server'),
    ...(shape === undefined ? [] : [previousGuard(load, 'client')]),
    ...(shape?.method === undefined ? [] : [previousWriteGuard(load)]),
  ]),
  go: callerGuards('Go', 0.85),
  asyncio: callerGuards('asyncio', 0.85),
  forwarded: FORWARDED_LOADS.flatMap(forwardedGuards),
  pipelines: [pipelineGuard('write', 12), pipelineGuard('poll', 4)],
  chores: [
    ...['scrape', 'status', 'console', 'backup', 'timers'].map((chore) => turnGuard(chore)),
    // These phases include collections that V8 starts by itself. Without a spare core, each takes longer.
    ...['compaction', 'warming up'].flatMap((phase) => [
      turnGuard(phase, { boundMs: 40, slowdown: SLOWDOWN.wall }),
      turnGuard(phase, { figure: 'longestWithoutGcMs' }),
    ]),
  ],
  // After a crash, deliveries wait for the lease, so their times are only reported. A missed record fails the run.
  online: [deliveryGuard('Node')],
  'online-redis': [deliveryGuard('Go')],
  'online-turns': ['Node', 'Go'].flatMap((library) =>
    ['restart', 'crash'].flatMap((event) => onlineGuards(onlineLoad(library, DEVICE_COUNTS[1], event))),
  ),
  connections: [
    atMost('10,000 idle Redis connections, MB', 100, bytes(['idle connections', 'Redis'], 1e6)),
    atMost('10,000 idle HTTP connections, MB', IDLE_HTTP_MAX_MB, bytes(['idle connections', 'HTTP'], 1e6)),
    ...['Redis', 'HTTP'].map((port) =>
      atMost(`10,000 idle ${port} connections, MB of heap`, 58, bytes(['heap of connections', port], 1e6)),
    ),
  ],
  memory: [
    atMost('Bytes for each of 10,000,000 neighbouring uids', 4.2, bytes(['counter', 'uid'])),
    atMost('Bytes for each of 1,000,000 keys', 20, bytes(['counter', 'key'])),
  ],
  growth: Object.entries(GROWTH_BOUNDS).flatMap(([dimension, { call, memory }]) => [
    atMost(`Ten times the ${dimension}: server CPU for a call`, call, ratio('cpuMs', dimension, ['large', 'small'])),
    atMost(`Ten times the ${dimension}: memory`, memory, ratio('bytes', dimension, ['large', 'small'])),
  ]),
};

export const GUARDS: readonly Guard[] = Object.values(GUARDS_BY_PART).flat();

/** Checks the guards that were measured. Those of `requiredParts` that were not are returned too, as broken. */
export function checkGuards(
  results: Results,
  { requiredParts = [] }: { readonly requiredParts?: readonly Part[] } = {},
): GuardResult[] {
  return Object.entries(GUARDS_BY_PART).flatMap(([part, guards]) =>
    guards
      .map((guard) => {
        const { figure, cell, per, bound } = guard;
        const result =
          typeof per === 'number'
            ? results.median(figure, cell) / per
            : results[guard.isPeak ? 'peakRatio' : 'ratio'](figure, cell, per);
        return { ...guard, result, holds: result <= bound };
      })
      .filter(({ result }) => requiredParts.some((required) => required === part) || !Number.isNaN(result)),
  );
}

/** Whether a guard needs this cell, as its subject or its baseline. */
export function isGuarded(wanted: Cell): boolean {
  return GUARDS.some(({ cell, per }) => [cell, per].some((each) => isDeepStrictEqual(each, wanted)));
}

function atMost(measure: string, bound: number, quantity: Quantity): Guard {
  return { measure, bound, ...quantity };
}

function ratio(figure: Figure, load: string, [system, baseline]: readonly [string, string]): Quantity {
  return { figure, cell: [load, system], per: [load, baseline] };
}

function cpu(load: string, systems: readonly [system: string, baseline: string]): Quantity {
  return ratio('serverUs', load, systems);
}

function writeCost(load: string): Quantity {
  return { figure: 'totalUs', cell: [load, one], per: ['key next', one] };
}

function bytes(cell: Cell, unit = 1): Quantity {
  return { figure: 'bytes', cell, per: unit };
}

function previousGuard(load: string, side: 'server' | 'client'): Guard {
  return atMost(
    `${load}: ${side} CPU relative to ${BUILDS[1]}`,
    PREVIOUS_BOUNDS[side],
    ratio(`${side}Us`, load, BUILDS),
  );
}

function previousWriteGuard(load: string): Guard {
  return atMost(
    `${load}: CPU of client and server relative to ${BUILDS[1]}`,
    PREVIOUS_BOUNDS.write,
    ratio('totalUs', load, BUILDS),
  );
}

/** `bound` holds the gain of batches. A lone caller has none, and must not pay for them. */
function callerGuards(library: string, bound: number): Guard[] {
  const guard = (load: string, limit: number): Guard =>
    atMost(
      `${load}: CPU of client and server relative to ${CALLER_BUILDS[1]}`,
      limit,
      ratio('totalUs', load, CALLER_BUILDS),
    );
  return CALLER_LOADS.flatMap((load) => [
    guard(callerLoad(library, load, 256), bound),
    guard(callerLoad(library, load, 1), PREVIOUS_BOUNDS.server),
  ]);
}

/** These compare rates, because commands that wait for each other use no CPU time. */
function forwardedGuards(load: ForwardedLoad): Guard[] {
  const [own, released] = FORWARDED_BUILDS;
  return FORWARDED_CALLER_COUNTS.flatMap((callerCount, at) => {
    const name = forwardedName(load, callerCount);
    const slowdown = ratio('callsPerSecond', name, [released, own]);
    const beside = hasBaseline(load, callerCount)
      ? [atMost(`${name}: time for a call relative to ${released}`, FORWARDED_BOUNDS.release, slowdown)]
      : [];
    const fewer = FORWARDED_CALLER_COUNTS[at - 1];
    if (fewer === undefined) return beside;
    const loss = { figure: 'callsPerSecond', cell: [forwardedName(load, fewer), own], per: [name, own] } as const;
    return [...beside, atMost(`${name}: time for a call relative to fewer callers`, FORWARDED_BOUNDS.callers, loss)];
  });
}

function pipelineGuard(load: string, bound: number): Guard {
  const quantity = { figure: 'serverUs', cell: pipelinedCell(load), per: pipelinedCell('INCR') } as const;
  return atMost(`A pipelined ${load}: server CPU relative to \`INCR\``, bound, quantity);
}

function onlineGuards(load: string): Guard[] {
  const [own, released] = [turnsOf(BUILDS[0]), turnsOf(BUILDS[1])];
  const turn = { ...ratio('longestLessGcMs', load, [own, released]), isPeak: true };
  return [
    atMost(`${load}: longest turn less GC relative to ${BUILDS[1]}`, TURN_BOUND, turn),
    atMost(`${load}: lost leases and extra elections`, 0.5, { figure: 'lapseCount', cell: [load, own], per: 1 }),
  ];
}

/** These nodes run without the profiler, which slows them so much that subscribers queue up at the next node. */
function deliveryGuard(library: string): Guard {
  const load = onlineLoad(library, DEVICE_COUNTS[1], 'restart');
  const quantity = { figure: 'deliveryMs', cell: [load, BUILDS[0]], per: SLOWDOWN.wall } as const;
  return atMost(`${load}: longest delivery, ms of a fast processor`, RESTART_DELIVERY_MAX_MS, quantity);
}

/** One collection decides such a short turn, so a ratio of two turns would vary widely. The calibration is steadier. */
function turnGuard(
  chore: string,
  { figure = 'longestMs', boundMs = CHORE_TURN_MAX_MS, slowdown = SLOWDOWN.cpu }: TurnLimit = {},
): Guard {
  const what = figure === 'longestMs' ? chore : `${chore}, without GC`;
  const quantity = { figure, cell: [chore, 'ten times the sections'], per: slowdown } as const;
  return atMost(`Longest turn with ten times the sections, ms of a fast processor: ${what}`, boundMs, quantity);
}
