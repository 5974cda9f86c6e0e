import { NEWEST_RELEASE } from '../harness/releases/released.ts';
import { Fleet, redisBenchmark, type Shape, wrk } from './clients/generators.ts';
import { pipelinedCommands } from './clients/pipelined-commands.ts';
import { measureLoads, type Row } from './loads.ts';
import { type OurProtocol, serverOf, startCluster } from './servers/seqsvr.ts';
import type { Stage } from './stage.ts';

/** This build, and the newest release. Each uses its own Node client. */
export const BUILDS = ['seqsvr', NEWEST_RELEASE] as const;

interface Load {
  readonly node: 'alloc-1' | 'gateway-1';
  readonly protocol: OurProtocol;
  /** Present for the Node client, whose CPU time is measured too. */
  readonly shape?: Shape;
  readonly pipeline?: number;
  /** Present for the commands that the libraries of the Redis port send. */
  readonly commands?: 'write' | 'poll';
}

/** One load for each path that a call can take, with empty and with full frames. */
export const PREVIOUS_LOADS: Readonly<Record<string, Load>> = {
  '`next`, 50 × 1': { node: 'alloc-1', protocol: 'seqsvr', shape: { clientCount: 50, callers: 1 } },
  '`next`, 1 × 256': { node: 'alloc-1', protocol: 'seqsvr', shape: { clientCount: 1, callers: 256 } },
  '`write` of a key, 1 × 256': {
    node: 'alloc-1',
    protocol: 'seqsvr',
    shape: { clientCount: 1, callers: 256, method: 'key write' },
  },
  '`write` of a uid, 1 × 256': {
    node: 'alloc-1',
    protocol: 'seqsvr',
    shape: { clientCount: 1, callers: 256, method: 'uid write' },
  },
  '`INCR`, `-P 1`': { node: 'alloc-1', protocol: 'redis', pipeline: 1 },
  '`INCR`, `-P 16`': { node: 'alloc-1', protocol: 'redis', pipeline: 16 },
  'Forwarded `INCR`, `-P 16`': { node: 'gateway-1', protocol: 'redis', pipeline: 16 },
  'A pipelined write': { node: 'alloc-1', protocol: 'redis', commands: 'write' },
  'A pipelined poll': { node: 'alloc-1', protocol: 'redis', commands: 'poll' },
  'HTTP at the owner': { node: 'alloc-1', protocol: 'http' },
};

/**
 * Measures the same loads on this build and on the newest release, which take turns. Each round has new processes,
 * because V8 compiles the same code differently in each, and one unlucky process would decide all of its rounds.
 */
export async function measureBesidePrevious(stage: Stage): Promise<void> {
  for (let round = 0; round < stage.options.loadRounds; round++) {
    const builds = [await start(stage, BUILDS[0]), await start(stage, BUILDS[1])];
    if (round % 2 === 1) builds.reverse();
    const rows = Object.entries(PREVIOUS_LOADS).flatMap((load) => builds.map((rowOf) => rowOf(...load)));
    await measureLoads(stage, rows, { ...stage.options, loadRounds: 1 });
    await stage.clear();
  }
}

/** Starts the servers of a build. One store is enough, because the idle time of more would only dilute the ratios. */
async function start(stage: Stage, build: string): Promise<(name: string, load: Load) => Row> {
  const { root, main } = await stage.buildOf(build === NEWEST_RELEASE ? build : undefined);
  const cluster = await startCluster(stage, { stores: 1, allocs: 1, gateways: 1, program: main });
  const fleet = new Fleet(stage);
  return (name, { node, protocol, shape, pipeline, commands }) => ({
    cell: [name, build],
    server: () => Promise.resolve(serverOf(cluster, node, protocol)),
    generator: (server) => {
      if (shape !== undefined) return fleet.generator(server, { ...shape, root });
      if (commands !== undefined) return pipelinedCommands(stage, server, commands);
      return pipeline === undefined ? wrk(stage, server) : redisBenchmark(stage, server, pipeline);
    },
  });
}
