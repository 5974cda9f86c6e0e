import { percentile } from '../../load.js';
import { cpuMicrosOfSystem } from '../system.js';
import type { Figures } from '../figures.js';
import type { Driver } from './driver.js';

/**
 * About this many calls a millisecond are timed, evenly spread; of a slower system, all. Reading the clock for every
 * call would take a tenth of a fast client's time.
 */
const TIMED_PER_MS = 20;

export interface ClosedLoad {
  readonly callers: number;
  /** Runs before anything is counted. */
  readonly warmUpMs: number;
  readonly measureMs: number;
  /** Processes of the server. */
  readonly pids: readonly number[];
}

/** Every caller waits for its number before it asks for the next one: the same loop for all systems. Rejects with the first failure. */
export async function closedLoop(driver: Driver, draw: () => number, load: ClosedLoad): Promise<Figures> {
  const latenciesMs: number[] = [];
  const firstMs = performance.now();
  let startedCount = 0;
  let nextTimed = 0;
  let callCount = 0;
  let edgeMs = firstMs + load.warmUpMs;
  let begun: Reading | undefined;
  let ended: Reading | undefined;
  /** Called once at the beginning of what is measured, and once at its end. */
  const crossEdge = (): void => {
    if (begun === undefined) {
      callCount = 0;
      latenciesMs.length = 0;
      begun = read(load.pids);
      edgeMs = begun.atMs + load.measureMs;
    } else {
      ended ??= read(load.pids);
    }
  };
  const startTiming = (): number => {
    const nowMs = performance.now();
    // An odd stride does not keep hitting the same position in a frame.
    nextTimed = startedCount + ((startedCount / ((nowMs - firstMs + 1) * TIMED_PER_MS)) | 1);
    return nowMs;
  };
  const caller = async (): Promise<void> => {
    for (;;) {
      startedCount += 1;
      const startMs = startedCount >= nextTimed ? startTiming() : undefined;
      await driver.call(draw);
      if (ended !== undefined) return;
      callCount += 1;
      if (startMs === undefined) continue;
      const endMs = performance.now();
      latenciesMs.push(endMs - startMs);
      if (endMs >= edgeMs) crossEdge();
    }
  };
  await Promise.all(Array.from({ length: load.callers }, caller));
  if (begun === undefined || ended === undefined) throw new Error('a load ends after both edges');
  const sorted = Float64Array.from(latenciesMs).sort();
  const opCount = callCount * driver.opsPerCall;
  return {
    opsPerSecond: opCount / ((ended.atMs - begun.atMs) / 1_000),
    p50Ms: percentile(sorted, 0.5),
    p99Ms: percentile(sorted, 0.99),
    p999Ms: percentile(sorted, 0.999),
    serverCpuUs: (ended.serverUs - begun.serverUs) / opCount,
    clientCpuUs: (ended.clientUs - begun.clientUs) / opCount,
    opCount,
  };
}

export interface CountedLoad {
  readonly callers: number;
  readonly callCount: number;
}

/** Makes a fixed number of calls, however long they take. Rejects with the first failure. */
export async function countedLoop(driver: Driver, draw: () => number, { callers, callCount }: CountedLoad): Promise<void> {
  let leftCount = callCount;
  const caller = async (): Promise<void> => {
    while (leftCount-- > 0) await driver.call(draw);
  };
  await Promise.all(Array.from({ length: callers }, caller));
}

interface Reading {
  readonly atMs: number;
  readonly serverUs: number;
  readonly clientUs: number;
}

export function read(pids: readonly number[]): Reading {
  const { user, system } = process.cpuUsage();
  return { serverUs: cpuMicrosOfSystem({ pids }), clientUs: user + system, atMs: performance.now() };
}
