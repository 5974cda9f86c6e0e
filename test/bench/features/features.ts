// Times every feature through every interface. Each interface has a program, which gets ADDRESS, PREFIX and COUNTERS.
// For each line `FEATURE SIZE CALLERS MS`, that many callers use the feature for that long, and at least once each. The
// program answers with the number of calls, and ends if one fails. It prepares its counters when the load changes.
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../../harness/cluster/served-node.ts';
import { TestCluster } from '../../harness/cluster/cluster.ts';
import { cpuMicrosOf, familyCpuSecondsOf } from '../../harness/processes/process-figures.ts';
import { Program } from '../../harness/processes/program.ts';
import type { Command } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import {
  buildGoProgram,
  buildJavaProgram,
  buildPythonProgram,
  type LibraryBuild,
} from '../../harness/releases/library-programs.ts';
import type { Figures } from '../results.ts';
import { type OurProtocol, serverOf } from '../servers/seqsvr.ts';
import type { Stage } from '../stage.ts';
import { type FeatureLoad, featureCell, FEATURE_LOADS, type Interface, type Layout, offers } from './loads.ts';

/** Calls pick their counters at random from this many. */
const COUNTER_COUNT = 1_000;
/** Each load runs this long before it is measured. Java's compiler needs longer, and its CPU time would count. */
const WARM_UP_SECONDS = { Java: 1.5, other: 0.3 };

const nodeWith = (mode: string) => (): Promise<Command> =>
  Promise.resolve([process.execPath, fileURLToPath(new URL('main.ts', import.meta.url)), mode]);
const pythonWith = (mode: string) => async (build: LibraryBuild) =>
  [...(await buildPythonProgram('features', build)), mode] as Command;

const PROGRAMS: Readonly<Record<Interface, readonly [OurProtocol, (build: LibraryBuild) => Promise<Command>]>> = {
  Node: ['seqsvr', nodeWith('client')],
  Go: ['redis', (build) => buildGoProgram('features', build)],
  Java: ['redis', (build) => buildJavaProgram('Features', build)],
  Python: ['redis', pythonWith('threads')],
  asyncio: ['redis', pythonWith('asyncio')],
  HTTP: ['http', nodeWith('http')],
  'unary gRPC': ['seqsvr', nodeWith('grpc')],
};

/** The documented ports of a layout, and its processes. */
interface Site {
  readonly addressOf: (protocol: OurProtocol) => string;
  readonly pids: readonly number[];
}

/** Measures one node for `--allocs 1`, and three machines for `--allocs 3`. */
export async function measureFeatures(stage: Stage): Promise<void> {
  const { allocs, longRounds, seconds } = stage.options;
  const commands = new Map<Interface, Command>();
  for (const name of Object.keys(PROGRAMS) as Interface[])
    commands.set(name, await PROGRAMS[name][1]({ checkout: projectRoot, folder: stage.folder }));
  for (const allocCount of allocs) {
    const layout: Layout = allocCount === 1 ? 'one node' : 'three machines';
    const site = await (allocCount === 1 ? startNode(stage) : startMachines(stage));
    const programs = new Map<Interface, Program>();
    for (const [name, command] of commands) {
      const env = { ADDRESS: site.addressOf(PROGRAMS[name][0]), PREFIX: name, COUNTERS: String(COUNTER_COUNT) };
      const program = new Program(command, env);
      await stage.keep({ stop: () => program.kill() });
      programs.set(name, program);
    }
    for (const load of FEATURE_LOADS) {
      const taking = [...programs].filter(([name]) => offers(name, load));
      for (const [name, program] of taking) await run(program, load, WARM_UP_SECONDS[name === 'Java' ? name : 'other']);
      for (let round = 0; round < longRounds; round++)
        for (const [name, program] of taking)
          stage.record(
            featureCell(layout, load, name),
            await measure(site, program, () => run(program, load, seconds)),
          );
    }
    await stage.clear();
  }
}

async function run(program: Program, { feature, size, callerCount }: FeatureLoad, seconds: number): Promise<number> {
  program.write(`${feature} ${size} ${callerCount} ${Math.round(1_000 * seconds)}`);
  return Number(await program.read());
}

async function measure({ pids }: Site, program: Program, call: () => Promise<number>): Promise<Figures> {
  // Shared reads get new threads in Python and Java, so the client's time must include threads that have ended.
  const read = () => [cpuMicrosOf(pids), 1e6 * familyCpuSecondsOf(program.pid), performance.now()] as const;
  const before = read();
  const callCount = await call();
  const [serverUs = 0, clientUs = 0, callMs = 0] = read().map((after, at) => (after - before[at]!) / callCount);
  return { callsPerSecond: 1_000 / callMs, serverUs, clientUs, totalUs: serverUs + clientUs };
}

async function startNode(stage: Stage): Promise<Site> {
  const [port, data] = [await freeServePort(), mkdtempSync(join(stage.folder, 'serve-'))];
  const node = await stage.keep(new ServedNode(['serve', '--data', data, '--port', String(port)]));
  await node.logged('processReady');
  const offsets = { ...SERVE_OFFSETS, seqsvr: 0 };
  return { addressOf: (protocol) => `127.0.0.1:${port + offsets[protocol]}`, pids: [node.pid] };
}

/** Callers reach the active node directly. */
async function startMachines(stage: Stage): Promise<Site> {
  const cluster = await TestCluster.prepare({ small: true, parentFolder: stage.folder });
  await stage.keep({ stop: () => cluster.dispose() });
  await cluster.startAll();
  const active = await cluster.active();
  const { pids } = serverOf(cluster, active, 'seqsvr');
  return { addressOf: (protocol) => serverOf(cluster, active, protocol).addresses[0]!, pids };
}
