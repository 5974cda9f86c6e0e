import { runProgram, type TestCluster } from '../jepsen/cluster.js';
import { pause, until } from '../jepsen/until.js';

/** Between two looks at the cluster, in ms. */
const LOOK_EVERY_MS = 500;
const HEALTHY_LIMIT_MS = 60_000;
const DRAINED_LIMIT_MS = 600_000;

/** The steps of docs/upgrade.md, each by the command that an operator types. */
export interface Roll {
  readonly cluster: TestCluster;
  /** The main.js of the version that the cluster is to run: nodes are started with it, and it is the operator's seqctl. */
  readonly program: string;
}

/** All StoreSvrs, one after another, the leader last: by then another one leads. */
export async function replaceStores(roll: Roll): Promise<void> {
  const { cluster } = roll;
  const { name: leader } = JSON.parse(await seqctl(roll, 'leader', 'show', '-o', 'json')) as { readonly name: string };
  for (const name of cluster.storeNames.filter((store) => store !== leader)) await replace(roll, name);
  await seqctl(roll, 'leader', 'transfer');
  await replace(roll, leader);
}

/** All AllocSvrs, one after another. */
export async function replaceAllocs(roll: Roll): Promise<void> {
  for (const name of roll.cluster.allocNames) await replace(roll, name);
}

/** All AllocSvrs, each drained first: a release may not hand off all sections within the time that a stop allows. */
export async function drainAndReplaceAllocs(roll: Roll): Promise<void> {
  for (const name of roll.cluster.allocNames) {
    await seqctl(roll, 'alloc', 'drain', name, '--no-wait');
    await until(`${name} is drained`, DRAINED_LIMIT_MS, async () => {
      await pause(LOOK_EVERY_MS);
      return (await roll.cluster.sectionsOf(name, name)).length === 0 || undefined;
    });
    await replace(roll, name);
  }
}

/** A clean stop, a start with the other program, and then nothing until the cluster is healthy. */
export async function replace(roll: Roll, name: string): Promise<void> {
  const { cluster, program } = roll;
  const end = await cluster.stop(name);
  if (end !== 0) throw new Error(`${name} ended its clean stop with ${end}`);
  cluster.useProgram(name, program);
  await cluster.start(name);
  await untilHealthy(roll);
}

export async function untilHealthy({ cluster, program }: Roll): Promise<void> {
  const endMs = performance.now() + HEALTHY_LIMIT_MS;
  for (;;) {
    const { code, stdout, stderr } = await runProgram(program, ['cluster', 'status', '--endpoints', cluster.storeEndpoints]);
    if (code === 0) return;
    if (performance.now() > endMs) throw new Error(`the cluster is not healthy after ${HEALTHY_LIMIT_MS} ms:\n${stdout}${stderr}`);
    await pause(LOOK_EVERY_MS);
  }
}

/** What a command that must succeed printed. */
export async function seqctl({ cluster, program }: Roll, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runProgram(program, [...args, '--endpoints', cluster.storeEndpoints]);
  if (code !== 0) throw new Error(`seqctl ${args.join(' ')} ended with ${code}: ${stderr}`);
  return stdout;
}
