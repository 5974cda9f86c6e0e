import { times } from '../harness/feed/scene.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { Proxy } from '../harness/network/proxy.ts';
import type { Command } from '../harness/processes/run.ts';
import { BEFORE_PIPELINES, buildJavaProgram } from '../harness/releases/library-programs.ts';
import { CALLER_LIBRARIES, CALLER_LOADS, type Callers, startCallers } from './callers.ts';
import type { Cell } from './results.ts';
import { serverOf, startCluster } from './servers/seqsvr.ts';
import type { Server } from './servers/server.ts';
import type { Stage } from './stage.ts';

/** Each way between the gateway and the owner takes this long. */
const DELAY_MS = 5;
const WARM_UP_SECONDS = 0.7;
/** Java's pool is fastest at its full size, which takes some seconds with no more callers than that. */
const JAVA_POOL = { size: 60, growthSeconds: 11 };
const BURSTS_PER_ROUND = 5;
const WARM_UP_BURSTS = 10;

export const FORWARDED_LIBRARIES = {
  Go: CALLER_LIBRARIES.Go.build,
  asyncio: CALLER_LIBRARIES.asyncio.build,
  'Python with threads': CALLER_LIBRARIES['Python with threads'].build,
  Java: buildJavaProgram.bind(undefined, 'Callers'),
} as const;
export const FORWARDED_BUILDS = ['seqsvr', BEFORE_PIPELINES] as const;
export const FORWARDED_CALLER_COUNTS = [1, 80, 1_000] as const;
export const FORWARDED_COUNTER_COUNTS = [1, 100] as const;

/** The gateway of 0.10.0 forwarded the commands of a connection for one counter one at a time. */
export const BUSY_COUNTER_BUILDS = ['seqsvr', BEFORE_PIPELINES, '0.10.0'] as const;
export const BUSY_COUNTER_LOADS = {
  writes: 'Java, 80 threads that write to one counter, writes/s',
  goPolls: 'Go, 40 polls of one counter, ms',
  asyncioPolls: 'asyncio, 50 polls of one counter, ms',
  pipeline: 'A pipeline of 40 polls of one counter, ms',
  spreadPipeline: 'A pipeline of 40 polls of 40 counters, ms',
} as const;

export interface ForwardedLoad {
  readonly library: string;
  readonly load: string;
  readonly counterCount: number;
}

export const FORWARDED_LOADS: readonly ForwardedLoad[] = Object.keys(FORWARDED_LIBRARIES).flatMap((library) =>
  CALLER_LOADS.flatMap((load) => FORWARDED_COUNTER_COUNTS.map((counterCount) => ({ library, load, counterCount }))),
);

/** In 0.9.0, so many callers in Java shared one connection, and waited for each other until their calls timed out. */
export function hasBaseline({ library, load, counterCount }: ForwardedLoad, callerCount: number): boolean {
  return !(library === 'Java' && load !== 'next' && counterCount === 1 && callerCount === 1_000);
}

export function forwardedName({ library, load, counterCount }: ForwardedLoad, callerCount: number): string {
  return `Forwarded: ${library}, ${load}, ${callerCount} on ${counterCount === 1 ? 'one counter' : 'many counters'}`;
}

/** Measures each library behind a distant gateway, beside the last release without pipelines. */
export async function measureForwarded(stage: Stage): Promise<void> {
  const { longRounds, seconds } = stage.options;
  const builds = await startBuilds(stage, FORWARDED_BUILDS);
  for (const load of FORWARDED_LOADS) {
    const all = await Promise.all(builds.map((build) => build.start(load)));
    for (const callerCount of FORWARDED_CALLER_COUNTS) {
      const programs = hasBaseline(load, callerCount) ? all : all.slice(0, 1);
      // More callers need more connections and threads.
      if (callerCount > 1) await Promise.all(programs.map((program) => program.run(callerCount, WARM_UP_SECONDS)));
      for (let round = 0; round < longRounds; round++)
        for (const [at, program] of programs.entries()) {
          const callsPerSecond = await rateOf(program, callerCount, seconds);
          stage.record([forwardedName(load, callerCount), FORWARDED_BUILDS[at]!], { callsPerSecond });
        }
    }
    await Promise.all(all.map((program) => program.stop()));
  }
}

/** Measures many callers of one counter behind a distant gateway, such as the devices that a message wakes. */
export async function measureBusyCounter(stage: Stage): Promise<void> {
  const { rounds, seconds } = stage.options;
  const steps: (() => Promise<void>)[] = [];
  for (const { system, server, start } of await startBuilds(stage, BUSY_COUNTER_BUILDS)) {
    const writers = await start({ library: 'Java', load: 'write', counterCount: 1 });
    steps.push(async () => {
      stage.record([BUSY_COUNTER_LOADS.writes, system], { callsPerSecond: await rateOf(writers, 80, seconds) });
    });
    const go = await start({ library: 'Go', load: 'poll', counterCount: 1 });
    const asyncio = await start({ library: 'asyncio', load: 'poll', counterCount: 1 });
    const connection = new RespClient(server.addresses[0]!);
    await stage.keep({ stop: () => (connection.socket.destroy(), connection.closed) });
    const pipeline = (counterCount: number): Promise<unknown> =>
      Promise.all(connection.pipeline(times(40, (at) => `SEQ.STABLE KEY channel/${at % counterCount} 0`)));
    for (const [name, burst] of [
      [BUSY_COUNTER_LOADS.goPolls, () => go.run(40, 0)],
      [BUSY_COUNTER_LOADS.asyncioPolls, () => asyncio.run(50, 0)],
      [BUSY_COUNTER_LOADS.pipeline, () => pipeline(1)],
      [BUSY_COUNTER_LOADS.spreadPipeline, () => pipeline(40)],
    ] as const) {
      for (let count = 0; count < WARM_UP_BURSTS; count++) await burst();
      steps.push(() => recordBursts(stage, [name, system], burst));
    }
  }
  for (let round = 0; round < rounds; round++) for (const step of steps) await step();
}

interface Build {
  readonly system: string;
  readonly server: Server;
  readonly start: (load: ForwardedLoad) => Promise<Callers>;
}

/** Each build has its own libraries, gateway and owner. */
async function startBuilds(stage: Stage, systems: readonly string[]): Promise<Build[]> {
  const builds: Build[] = [];
  for (const system of systems) {
    const { root, main } = await stage.buildOf(system === 'seqsvr' ? undefined : system);
    const server = await startDistantGateway(stage, main);
    const commands = new Map<string, Command>();
    for (const [library, build] of Object.entries(FORWARDED_LIBRARIES))
      commands.set(library, await build({ checkout: root, folder: stage.folder }));
    const start = async ({ library, load, counterCount }: ForwardedLoad): Promise<Callers> => {
      const prefix = `${library}/${load}/${counterCount}/`;
      const program = await startCallers(stage, server, {
        command: commands.get(library)!,
        load,
        counterCount,
        prefix,
        hasPlainCursors: system !== 'seqsvr',
      });
      if (library === 'Java') await program.run(JAVA_POOL.size, JAVA_POOL.growthSeconds);
      return program;
    };
    builds.push({ system, server, start });
  }
  return builds;
}

async function startDistantGateway(stage: Stage, program: string): Promise<Server> {
  const host = '127.0.0.1';
  const proxy = new Proxy({ place: 'alloc-1', sourceOf: () => '' });
  proxy.apply({ delayMs: { min: DELAY_MS, max: DELAY_MS } });
  await stage.keep({ stop: async () => proxy.close() });
  const cluster = await startCluster(stage, {
    stores: 1,
    allocs: 1,
    gateways: 1,
    program,
    placeOf: (name) => (name === 'alloc-1' ? { host, listenHost: host } : { host }),
    front: (_name, route) => proxy.open(route),
  });
  return serverOf(cluster, 'gateway-1', 'redis');
}

async function rateOf(program: Callers, callerCount: number, seconds: number): Promise<number> {
  const startMs = performance.now();
  return (1_000 * (await program.run(callerCount, seconds))) / (performance.now() - startMs);
}

async function recordBursts(stage: Stage, cell: Cell, burst: () => Promise<unknown>): Promise<void> {
  const startMs = performance.now();
  for (let count = 0; count < BURSTS_PER_ROUND; count++) await burst();
  stage.record(cell, { burstMs: (performance.now() - startMs) / BURSTS_PER_ROUND });
}
