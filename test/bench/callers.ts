import { Program } from '../harness/processes/program.ts';
import type { Command } from '../harness/processes/run.ts';
import {
  BEFORE_PIPELINES,
  buildGoProgram,
  buildPythonProgram,
  type LibraryBuild,
} from '../harness/releases/library-programs.ts';
import { pipelinedCommands } from './clients/pipelined-commands.ts';
import { measureLoads, type Row } from './loads.ts';
import type { Cell } from './results.ts';
import { redisServer } from './servers/baselines.ts';
import { serverOf, startCluster } from './servers/seqsvr.ts';
import type { Server } from './servers/server.ts';
import type { Stage } from './stage.ts';

/** Each of them uses its own libraries and servers. */
export const CALLER_BUILDS = ['seqsvr', BEFORE_PIPELINES] as const;
export const CALLER_LOADS = ['next', 'write', 'poll'] as const;
export const CALLER_COUNTS = [256, 1] as const;
const COUNTER_COUNT = 2_000;
export const PIPELINED_LOADS = ['INCR', 'write', 'poll'] as const;

/** `plain` names the clients that send `INCR` to Redis for comparison. */
export const CALLER_LIBRARIES = {
  Go: { part: 'go', plain: ['go-redis', 'rueidis'], build: (build: LibraryBuild) => buildGoProgram('callers', build) },
  asyncio: { part: 'asyncio', plain: ['redis-py'], build: pythonWith('asyncio') },
  'Python with threads': { part: 'threads', plain: ['redis-py'], build: pythonWith('threads') },
  'Python with gevent': { part: 'threads', plain: ['redis-py'], build: pythonWith('gevent') },
} as const;

export function callerLoad(library: string, load: string, callerCount: number): string {
  return `${library}, ${load}, 1 × ${callerCount}`;
}

export function pipelinedCell(load: string): Cell {
  return [`pipelined ${load}`, CALLER_BUILDS[0]];
}

/** Measures the libraries of the selected parts on one node, beside the last release without pipelines. */
export async function measureCallers(stage: Stage, isWanted: (cell: Cell) => boolean): Promise<void> {
  const builds = [];
  for (const system of CALLER_BUILDS) builds.push({ system, ...(await startNode(stage, system)) });
  const redis = await redisServer(stage);
  const rows: Row[] = [];
  for (const [library, { part, plain, build }] of Object.entries(CALLER_LIBRARIES)) {
    if (!stage.options.parts.includes(part)) continue;
    const commands = [];
    for (const { root } of builds) commands.push(await build({ checkout: root, folder: stage.folder }));
    for (const callerCount of CALLER_COUNTS) {
      const rowOf = (cell: Cell, server: Server, options: Pick<CallersOptions, 'command' | 'load'>): Row => ({
        cell,
        server: () => Promise.resolve(server),
        generator: async () => {
          const all = { ...options, counterCount: COUNTER_COUNT, prefix: prefixOf(cell) };
          const { run, pid } = await startCallers(stage, server, all);
          return { run: (seconds) => run(callerCount, seconds), pids: [pid] };
        },
      });
      for (const load of CALLER_LOADS)
        for (const [at, { system, server }] of builds.entries()) {
          const cell: Cell = [callerLoad(library, load, callerCount), system];
          rows.push(rowOf(cell, server, { command: commands[at]!, load }));
        }
      for (const load of plain) {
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

/** Measures the server's CPU time for the libraries' commands when they arrive in full pipelines. */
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
  const { root, main } = await stage.buildOf(system === BEFORE_PIPELINES ? system : undefined);
  const cluster = await startCluster(stage, { stores: 1, allocs: 1, program: main });
  return { root, server: serverOf(cluster, 'alloc-1', 'redis') };
}

interface CallersOptions {
  readonly command: Command;
  readonly load: string;
  readonly counterCount: number;
  /** Each load has keys of its own, because another's writes would end the idle polls. */
  readonly prefix: string;
}

export interface Callers {
  readonly pid: number;
  /** Returns the number of calls. Each caller makes at least one. */
  readonly run: (callerCount: number, seconds: number) => Promise<number>;
  readonly stop: () => Promise<void>;
}

/**
 * Starts a program that gets ADDRESS, LOAD, PREFIX and COUNTERS. For each line `CALLERS MS`, that many callers make
 * calls on random counters for that long. It answers with the number of calls, and ends if one fails.
 */
export async function startCallers(stage: Stage, server: Server, options: CallersOptions): Promise<Callers> {
  const { command, load, counterCount, prefix } = options;
  const env = { ADDRESS: server.addresses[0]!, LOAD: load, PREFIX: prefix, COUNTERS: String(counterCount) };
  const program = new Program(command, env);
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

function pythonWith(mode: string): (build: LibraryBuild) => Promise<Command> {
  return async (build) => [...(await buildPythonProgram('callers', build)), mode];
}
