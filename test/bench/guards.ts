import { SMALL_SIZES } from './growth.js';
import { SYSTEMS } from './loads.js';
import type { Results } from './results.js';

/** Notices when a change makes something worse. A bound on time is about a quarter beyond the measured result. */
export interface Guard {
  readonly measure: string;
  readonly relation: '≤' | '≥';
  readonly bound: number;
  /** NaN if it was not measured. */
  readonly result: number;
}

/** Linear growth is 10, and a tenth is allowed for noise. */
const MEMORY_GROWTH_MAX = 11;
/** A larger state misses the CPU's caches more often. Work that grew with the size would cost ten times as much. */
const CALL_GROWTH_MAX = 3.4;

export function holds({ relation, bound, result }: Guard): boolean {
  return relation === '≤' ? result <= bound : result >= bound;
}

export function guardsOf(results: Results): Guard[] {
  const { one, three, gateway, redis, replicated, waiting, etcd, http2 } = SYSTEMS;
  const cpu = (load: string, system: string, baseline: string) =>
    results.ratio('serverUs', [load, system], [load, baseline]);
  const writeRate = (load: string) => results.ratio('callsPerSecond', [load, one], ['key next', one]);
  const idleMb = (protocol: string) => results.median('bytes', ['idle connections', protocol]) / 1e6;
  return [
    atMost("At rest: CPU over etcd's", 5.5, results.ratio('corePercent', ['rest', three], ['rest', etcd])),
    atMost('1 × 1: server CPU over the `node:http2` echo', 2.9, cpu('1 × 1', one, http2)),
    atMost('50 × 1: server CPU over the `node:http2` echo', 2.6, cpu('50 × 1', one, http2)),
    atMost("50 × 1: server CPU over Redis' with `WAIT`", 0.9, cpu('50 × 1', one, waiting)),
    atLeast("1 × 256: rate over Redis'", 3.2, results.ratio('callsPerSecond', ['1 × 256', one], ['1 × 256', redis])),
    atLeast('`write()` of a key over `key().next()`: rate', 0.14, writeRate('key write')),
    atLeast('`write()` of a uid over `key().next()`: rate', 0.19, writeRate('uid write')),
    atMost("Forwarded `INCR`, `-P 1`: CPU over the replicated Redis'", 3.8, cpu('INCR -P 1', gateway, replicated)),
    atMost("Forwarded `INCR`, `-P 16`: CPU over the replicated Redis'", 2, cpu('INCR -P 16', gateway, replicated)),
    atMost("10,000 idle connections in Redis' protocol, MB", 100, idleMb('Redis')),
    atMost('10,000 idle connections in HTTP, MB', 110, idleMb('HTTP')),
    atMost('Bytes for each of 10,000,000 neighbouring uids', 4.2, results.median('bytes', ['counter', 'uid'])),
    atMost('Bytes for each of 1,000,000 keys', 20, results.median('bytes', ['counter', 'key'])),
    ...Object.keys(SMALL_SIZES).flatMap((dimension) => [
      atMost(
        `Ten times the ${dimension}: server CPU for a call`,
        CALL_GROWTH_MAX,
        results.ratio('cpuMs', [dimension, 'large'], [dimension, 'small']),
      ),
      atMost(
        `Ten times the ${dimension}: memory`,
        MEMORY_GROWTH_MAX,
        results.ratio('bytes', [dimension, 'large'], [dimension, 'small']),
      ),
    ]),
  ];
}

function atMost(measure: string, bound: number, result: number): Guard {
  return { measure, relation: '≤', bound, result };
}

function atLeast(measure: string, bound: number, result: number): Guard {
  return { measure, relation: '≥', bound, result };
}
