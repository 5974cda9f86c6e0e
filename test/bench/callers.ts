import { Program } from '../harness/processes/program.ts';
import type { Command } from '../harness/processes/run.ts';
import {
  buildGoProgram,
  buildJavaProgram,
  buildPythonProgram,
  type LibraryBuild,
} from '../harness/releases/library-programs.ts';
import { NEWEST_RELEASE } from '../harness/releases/released.ts';
import { pipelinedCommands } from './clients/pipelined-commands.ts';
import { measureLoads, type Row } from './loads.ts';
import type { Part } from './options.ts';
import type { Cell } from './results.ts';
import { redisServer } from './servers/baselines.ts';
import { serverOf, startCluster } from './servers/seqsvr.ts';
import type { Server } from './servers/server.ts';
import type { Stage } from './stage.ts';

/** Each of them uses its own libraries and servers. */
export const CALLER_BUILDS = ['seqsvr', NEWEST_RELEASE] as const;
export const CALLER_LOADS = ['next', 'write', 'poll'] as const;
const COUNTER_COUNT = 2_000;
export const PIPELINED_LOADS = ['INCR', 'write', 'poll'] as const;

/** The clients that send `INCR` to Redis for comparison, with the settings at which they are fastest. */
export const RIVALS = {
  'go-redis': 'go-redis',
  rueidis: 'rueidis',
  'rueidis-delayed': 'rueidis with a `MaxFlushDelay` of 20 µs on one connection',
  'redis-py': 'redis-py with a blocking pool',
  'valkey-glide': 'valkey-glide',
  Lettuce: 'Lettuce on one shared connection',
} as const;

interface CallerLibrary {
  readonly part: Part;
  /** The number of callers that is measured beside a lone one. */
  readonly crowd: number;
  readonly rivals: readonly (keyof typeof RIVALS)[];
  readonly build: (build: LibraryBuild) => Promise<Command>;
  /** How long each program runs before the usual warm-up, because its compiler shares the cores with it. */
  readonly compileSeconds?: number;
}

export const CALLER_LIBRARIES = {
  Go: {
    part: 'go',
    crowd: 256,
    rivals: ['go-redis', 'rueidis', 'rueidis-delayed'],
    build: (build) => buildGoProgram('callers', build),
  },
  asyncio: { part: 'asyncio', crowd: 256, rivals: ['redis-py', 'valkey-glide'], build: pythonWith('asyncio') },
  'Python with threads': {
    part: 'threads',
    crowd: 64,
    rivals: ['redis-py', 'valkey-glide'],
    build: pythonWith('threads'),
  },
  'Python with gevent': { part: 'gevent', crowd: 256, rivals: ['redis-py'], build: pythonWith('gevent') },
  'Java with virtual threads': {
    part: 'java',
    crowd: 1_000,
    rivals: ['Lettuce'],
    build: javaWith('virtual'),
    compileSeconds: 10,
  },
} as const satisfies Record<string, CallerLibrary>;

export function callerLoad(library: string, load: string, callerCount: number): string {
  return `${library}, ${load}, 1 × ${callerCount}`;
}

export function pipelinedCell(load: string): Cell {
  return [`pipelined ${load}`, CALLER_BUILDS[0]];
}

/** Measures the libraries of the selected parts on one node, beside the newest release and clients of Redis. */
export async function measureCallers(stage: Stage, isWanted: (cell: Cell) => boolean): Promise<void> {
  const builds = [];
  for (const system of CALLER_BUILDS) builds.push({ system, ...(await startNode(stage, system)) });
  const redis = await redisServer(stage);
  const rows: Row[] = [];
  for (const [library, { part, crowd, rivals, build, compileSeconds = 0 }] of Object.entries<CallerLibrary>(
    CALLER_LIBRARIES,
  )) {
    if (!stage.options.parts.includes(part)) continue;
    const commands = [];
    for (const { root } of builds) commands.push(await build({ checkout: root, folder: stage.folder }));
    for (const callerCount of [crowd, 1]) {
      const rowOf = (cell: Cell, server: Server, options: Pick<CallersOptions, 'command' | 'load'>): Row => ({
        cell,
        server: () => Promise.resolve(server),
        generator: async () => {
          const all = { ...options, counterCount: COUNTER_COUNT, prefix: prefixOf(cell) };
          const { run, pid } = await startCallers(stage, server, all);
          await run(callerCount, compileSeconds);
          return { run: (seconds) => run(callerCount, seconds), pids: [pid] };
        },
      });
      for (const load of CALLER_LOADS)
        for (const [at, { system, server }] of builds.entries()) {
          const cell: Cell = [callerLoad(library, load, callerCount), system];
          rows.push(rowOf(cell, server, { command: commands[at]!, load }));
        }
      for (const load of rivals) {
        const cell: Cell = [callerLoad(library, 'next', callerCount), load];
        rows.push(rowOf(cell, redis, { command: commands[0]!, load }));
      }
    }
  }
  await measureLoads(
    stage,
    rows.filter(({ cell }) => isWanted(cell)),
  );
}

/** Measures the server's CPU time for the commands of writers and readers when they arrive in full pipelines. */
export async function measurePipelinedCommands(stage: Stage): Promise<void> {
  const { server } = await startNode(stage, CALLER_BUILDS[0]);
  await measureLoads(
    stage,
    PIPELINED_LOADS.map((load) => ({
      cell: pipelinedCell(load),
      server: () => Promise.resolve(server),
      generator: () => pipelinedCommands(stage, server, load),
    })),
  );
}

async function startNode(stage: Stage, system: string): Promise<{ root: string; server: Server }> {
  const { root, main } = await stage.buildOf(system === NEWEST_RELEASE ? system : undefined);
  const cluster = await startCluster(stage, { stores: 1, allocs: 1, program: main });
  return { root, server: serverOf(cluster, 'alloc-1', 'redis') };
}

interface CallersOptions {
  readonly command: Command;
  readonly load: string;
  readonly counterCount: number;
  /** Each load has keys of its own, because another's writes would end the idle polls. */
  readonly prefix: string;
  /** Whether polls pass plain numbers, because the library is older than `resume`. */
  readonly hasPlainCursors?: boolean;
}

export interface Callers {
  readonly pid: number;
  /** Returns the number of calls. Each caller makes at least one. */
  readonly run: (callerCount: number, seconds: number) => Promise<number>;
  readonly stop: () => Promise<void>;
}

/**
 * Starts a program that gets ADDRESS, LOAD, PREFIX, COUNTERS and RESUME_START. For each line `CALLERS MS`, that many
 * callers make calls on random counters for that long. It answers with the number of calls, and ends if one fails.
 */
export async function startCallers(stage: Stage, server: Server, options: CallersOptions): Promise<Callers> {
  const { command, load, counterCount, prefix } = options;
  const env = { ADDRESS: server.addresses[0]!, LOAD: load, PREFIX: prefix, COUNTERS: String(counterCount) };
  const program = new Program(command, { ...env, RESUME_START: options.hasPlainCursors ? '' : 'r' });
  const { stop } = await stage.keep({ stop: () => program.kill() });
  const run = async (callerCount: number, seconds: number): Promise<number> => {
    program.write(`${callerCount} ${Math.round(1_000 * seconds)}`);
    return Number(await program.read());
  };
  await run(1, 0);
  return { run, stop, pid: program.pid };
}

function prefixOf([load]: Cell): string {
  return `${load.replaceAll(/\W+/g, '-')}/`;
}

function javaWith(mode: string): (build: LibraryBuild) => Promise<Command> {
  return async (build) => [...(await buildJavaProgram('Callers', build)), mode];
}

function pythonWith(mode: string): (build: LibraryBuild) => Promise<Command> {
  return async (build) => [...(await buildPythonProgram('callers', build)), mode];
}
