import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Figures } from '../figures.js';
import { cpuMicrosOfSystem, type Server } from '../system.js';

const RUN_LIMIT_MS = 120_000;
/** The length of the first run, in pipelines for each connection. */
const TRIAL_PIPELINES = 100;

export interface BenchmarkOptions {
  readonly program: string;
  readonly connections: number;
  /** INCRs in flight on each connection. */
  readonly pipeline: number;
  readonly keys: number;
}

/**
 * Returns a load of INCRs on random keys by Redis' own C client, which fails at the first error reply. The program takes a
 * count and no duration, so each run is sized by the rate of the previous one.
 */
export function redisBenchmarkOf(server: Server, options: BenchmarkOptions): (seconds: number) => Promise<Figures> {
  const trialCount = options.connections * options.pipeline * TRIAL_PIPELINES;
  let rate: number | undefined;
  return async (seconds) => {
    rate ??= (await run(server.port, options, trialCount)).opsPerSecond;
    const opCount = Math.max(trialCount, Math.round(rate * seconds));
    const before = cpuMicrosOfSystem(server);
    const outcome = await run(server.port, options, opCount);
    rate = outcome.opsPerSecond;
    return { ...outcome, opCount, serverCpuUs: (cpuMicrosOfSystem(server) - before) / opCount, clientCpuUs: Number.NaN };
  };
}

async function run(port: number, { program, connections, pipeline, keys }: BenchmarkOptions, opCount: number): Promise<BenchmarkOutput> {
  const flags = { '-p': port, '-c': connections, '-P': pipeline, '-r': keys, '-n': opCount, '--precision': 3 };
  const args = Object.entries(flags).flatMap(([flag, value]) => [flag, String(value)]);
  const { stdout } = await promisify(execFile)(program, [...args, 'incr', 'uid:__rand_int__'], { timeout: RUN_LIMIT_MS });
  return parseBenchmark(stdout);
}

type BenchmarkOutput = Pick<Figures, 'opsPerSecond' | 'p50Ms' | 'p99Ms' | 'p999Ms'>;

/** Reads what redis-benchmark prints. Throws when a figure is not there. */
export function parseBenchmark(text: string): BenchmarkOutput {
  const rate = /throughput summary: ([\d.]+) requests per second/.exec(text)?.[1];
  const steps = [...text.matchAll(/^([\d.]+)% <= ([\d.]+) milliseconds \(cumulative count/gm)].map(([, percent, ms]) => ({
    share: Number(percent) / 100,
    ms: Number(ms),
  }));
  const at = (share: number): number | undefined => steps.find((step) => step.share >= share)?.ms;
  const [p50Ms, p99Ms, p999Ms] = [at(0.5), at(0.99), at(0.999)];
  if (rate === undefined || p50Ms === undefined || p99Ms === undefined || p999Ms === undefined) {
    throw new Error(`redis-benchmark did not say how fast it was: ${text.slice(-500)}`);
  }
  return { opsPerSecond: Number(rate), p50Ms, p99Ms, p999Ms };
}
