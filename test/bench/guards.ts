import { GROWTH_FACTOR, SMALL_SIZES } from './growth.js';
import { SYSTEMS } from './loads.js';
import type { Results } from './results.js';
import { WIRE_RATES } from './wire/latency.js';

/** Linear growth lies exactly on the factor, so a tenth is allowed for noise. */
const GROWTH_MAX = GROWTH_FACTOR + 1;
/** The article's p99.9. A machine whose C timer is later than half of it gets twice that lateness. */
const WIRE_MAX_MS = 3;

export interface Goal {
  readonly measure: string;
  readonly relation: '≤' | '≥';
  readonly bound: number;
  /** NaN if it was not measured. */
  readonly result: number;
}

export function isMet({ relation, bound, result }: Goal): boolean {
  return relation === '≤' ? result <= bound : result >= bound;
}

export function goalsOf(results: Results): Goal[] {
  const { one, three, gateway, redis, redisCluster, http2, http } = SYSTEMS;
  const cpu = (load: string, system: string, baseline: string) =>
    results.ratio('serverUs', [load, system], [load, baseline]);
  const writeRate = (load: string) => results.ratio('callsPerSecond', [load, one], ['key next', one]);
  const longestTurn = (during: string) => results.median('longestMs', ['turn', during]);
  const wire = (rate: number, system: string) => results.median('p999Ms', [`wire ${rate}`, system]);
  const idleMb = (protocol: string) => results.median('bytes', ['idle connections', protocol]) / 1e6;
  return [
    atMost('1 × 1: server CPU over the `node:http2` echo', 1.2, cpu('1 × 1', one, http2)),
    atMost('50 × 1: server CPU over the `node:http2` echo', 1.2, cpu('50 × 1', one, http2)),
    atMost("50 × 8, one AllocSvr: server CPU over Redis'", 1.3, cpu('50 × 8', one, redis)),
    atMost("50 × 8, three AllocSvrs: server CPU over Redis Cluster's", 1.5, cpu('50 × 8', three, redisCluster)),
    atLeast("1 × 256: rate over Redis'", 6, results.ratio('callsPerSecond', ['1 × 256', one], ['1 × 256', redis])),
    atLeast('`write()` of a key over `key().next()`: rate', 0.4, writeRate('key write')),
    atLeast('`write()` of a uid over `key().next()`: rate', 0.4, writeRate('uid write')),
    atMost('Longest turn at rest, ms of CPU', 2, longestTurn('rest')),
    atMost('Longest turn during a move, ms of CPU', 5, longestTurn('move')),
    atMost('Longest turn during a drain, ms of CPU', 5, longestTurn('drain')),
    ...WIRE_RATES.map((rate) =>
      atMost(
        `p99.9 on the wire at ${rate.toLocaleString('en')} a second, ms`,
        Math.max(WIRE_MAX_MS, 2 * wire(rate, 'C timer')),
        wire(rate, 'seqsvr'),
      ),
    ),
    atMost("`INCR`, `-P 1`, at the owner: server CPU over Redis'", 1.35, cpu('INCR -P 1', one, redis)),
    atMost("`INCR`, `-P 16`, at the owner: server CPU over Redis'", 0.9, cpu('INCR -P 16', one, redis)),
    atMost("`INCR`, `-P 1`, through a gateway: server CPU over Redis'", 2.8, cpu('INCR -P 1', gateway, redis)),
    atMost("`INCR`, `-P 16`, through a gateway: server CPU over Redis'", 2, cpu('INCR -P 16', gateway, redis)),
    atMost('HTTP at the owner: server CPU over the `node:http` echo', 1.5, cpu('HTTP', one, http)),
    atMost('HTTP through a gateway: server CPU over the `node:http` echo', 2, cpu('HTTP', gateway, http)),
    atMost("10,000 idle connections in Redis' protocol, MB", 100, idleMb('Redis')),
    atMost('10,000 idle connections in HTTP, MB', 100, idleMb('HTTP')),
  ];
}

/** Guards are not to be improved on. They notice when a change makes something worse. */
export function guardsOf(results: Results): Goal[] {
  return [
    atMost('Bytes for each of 10,000,000 neighbouring uids', 4.2, results.median('bytes', ['counter', 'uid'])),
    atMost('Bytes for each of 1,000,000 keys', 20, results.median('bytes', ['counter', 'key'])),
    ...Object.keys(SMALL_SIZES).flatMap((dimension) => [
      atMost(
        `Ten times the ${dimension} and the work: server CPU`,
        GROWTH_MAX,
        results.ratio('cpuMs', [dimension, 'large'], [dimension, 'small']),
      ),
      atMost(
        `Ten times the ${dimension}: memory`,
        GROWTH_MAX,
        results.ratio('bytes', [dimension, 'large'], [dimension, 'small']),
      ),
    ]),
  ];
}

function atMost(measure: string, bound: number, result: number): Goal {
  return { measure, relation: '≤', bound, result };
}

function atLeast(measure: string, bound: number, result: number): Goal {
  return { measure, relation: '≥', bound, result };
}
