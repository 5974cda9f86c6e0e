import { readFileSync } from 'node:fs';
import type { Place } from '../cluster/cluster.ts';
import { until } from '../until.ts';

const METER = new URL('./turn-meter.ts', import.meta.url).href;
const REPORT_LIMIT_MS = 120_000;

/** One measurement of a node's event loop. Times are CPU time of the main thread, which only Linux reports. */
export interface Turns {
  readonly turnCount: number;
  readonly cpuMs: number;
  /** At least 1 ms, because shorter turns are not recorded. */
  readonly longestCpuMs: number;
  /** The longest turn in which no garbage was collected. */
  readonly longestWithoutGcMs: number;
  /** The longest turn after subtracting its garbage collection time. Only a traced node can subtract that time. */
  readonly longestLessGcMs: number;
  /** The longest turns, longest first. */
  readonly longest: readonly LongTurn[];
  /** The highest resident memory since the node started. */
  readonly peakBytes: number;
}

export interface LongTurn {
  readonly cpuMs: number;
  /** What ran, as the lines of a call tree. Present only in a traced node. */
  readonly calls?: readonly string[];
}

/** Runs a node with turn-meter.ts, so that SIGUSR2 starts and ends measurements. */
export function meteredPlace({ isTraced = false, sampleEveryUs = 200 }): Place {
  return {
    host: '127.0.0.1',
    env: { NODE_OPTIONS: `--import=${METER}`, ...(isTraced && { SEQSVR_TRACE_TURNS: `${sampleEveryUs}` }) },
  };
}

/**
 * Waits until a node has logged the measurement with this index. `log` is the log's path, or a function that reads it.
 */
export async function turnsIn(log: string | (() => string), index = 0): Promise<Turns> {
  const readLog = typeof log === 'string' ? () => readFileSync(log, 'utf8') : log;
  const read = (): string | undefined => [...readLog().matchAll(/^\{"turns":(.*)\}\n/gm)][index]?.[1];
  return JSON.parse(await until('the log has the longest turns', REPORT_LIMIT_MS, read)) as Turns;
}
