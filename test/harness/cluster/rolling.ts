import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { runProgram, type TestCluster } from './cluster.ts';
import { PROGRAM } from './node-process.ts';
import { pause } from '../until.ts';
import { projectRoot } from '../project-root.ts';

/** The interval between two checks of the cluster's status, in ms. */
const LOOK_EVERY_MS = 500;
const HEALTHY_LIMIT_MS = 60_000;
const PAGES = ['docs/operations/changes.md', 'docs/operations/upgrade.md'];

/** A cluster on which the manual's procedures run. */
export interface Roll {
  readonly cluster: TestCluster;
  /** The main.js with which nodes are started. */
  readonly program: string;
  /** A timeout, such as '5s', that replaces the default of each command from the manual. */
  readonly timeout?: string;
}

/** Replaces all StoreSvrs one after another, the leader last. */
export async function replaceStores(roll: Roll, procedure = 'Upgrade a store'): Promise<void> {
  const { name: leader } = JSON.parse(await seqctl(roll, 'leader', 'show', '-o', 'json')) as { readonly name: string };
  await rollOut(roll, procedure, [...roll.cluster.storeNames.filter((store) => store !== leader), leader]);
}

/** Restarts all AllocSvrs one after another. */
export function replaceAllocs(roll: Roll): Promise<void> {
  return rollOut(roll, 'Restart a fleet', roll.cluster.allocNames);
}

/**
 * Drains and replaces each AllocSvr in turn. An older release may not hand off all sections within its stop timeout.
 */
export function drainAndReplaceAllocs(roll: Roll): Promise<void> {
  return rollOut(roll, 'Upgrade an AllocSvr', roll.cluster.allocNames);
}

/** Follows a procedure for each node, and then checks the last one. */
export async function rollOut(roll: Roll, procedure: string, names: readonly string[]): Promise<void> {
  for (const name of names) await follow(roll, procedure, { NAME: name });
  await follow(roll, 'Check the last node', { NAME: names.at(-1)!, OTHER: names[0]! });
}

/**
 * Runs the commands in the numbered steps below a heading with this build's seqctl, and rejects at the first that
 * fails. `words` replaces words of the commands, and `systemctl` acts on the process of the node NAME.
 */
export async function follow(
  roll: Roll,
  procedure: string,
  words: { readonly NAME: string; readonly [word: string]: string },
): Promise<void> {
  let output = '';
  for (const step of stepsOf(procedure)) {
    for (const [, command = ''] of step.matchAll(/`((?:seqctl|sudo) [^`]+)`/g)) {
      if (step.includes('If the check suggests it') && !output.includes(command)) continue;
      const [tool, ...args] = command.split(' ').flatMap((word) => (words[word] ?? word).split(' '));
      if (tool === 'sudo') await systemctl(roll, args.join(' '), words.NAME);
      else output = await type(roll, step.includes('to confirm') ? [...args, '--yes'] : args);
    }
  }
}

/** The first line of each numbered step below a heading. */
function stepsOf(procedure: string): string[] {
  const sections = PAGES.flatMap((page) => readFileSync(join(projectRoot, page), 'utf8').split(/^#+ /m));
  const steps = sections.find((section) => section.startsWith(`${procedure}\n`))?.match(/^\d+\. .+/gm);
  if (!steps) throw new Error(`the manual has no steps in ${procedure}`);
  return steps;
}

/**
 * Runs a seqctl command. It avoids runProgram(), because the command's own timeout may exceed that function's limit.
 */
async function type({ cluster, timeout }: Roll, args: readonly string[]): Promise<string> {
  const flags = ['--endpoints', cluster.storeEndpoints, ...(timeout === undefined ? [] : ['--timeout', timeout])];
  try {
    return (await promisify(execFile)(process.execPath, [PROGRAM, ...args, ...flags])).stdout;
  } catch (error) {
    const { code, stdout, stderr } = error as {
      readonly code: number;
      readonly stdout: string;
      readonly stderr: string;
    };
    throw new Error(`seqctl ${args.join(' ')} ended with ${code}: ${stdout}${stderr}`, { cause: error });
  }
}

/** Stands in for systemd, which reports success for a unit whose program exits right after its start. */
async function systemctl({ cluster, program }: Roll, command: string, name: string): Promise<void> {
  const verb = /^systemctl (restart|enable --now|disable --now) seqsvr-(?:store|alloc|ROLE)$/.exec(command)?.[1];
  if (verb === undefined) throw new Error(`nothing stands in for 'sudo ${command}'`);
  if (verb !== 'enable --now' && cluster.isRunning(name)) {
    const end = await cluster.stop(name);
    // Only a restart must exit with 0. A store that was removed exits by itself, with a special code.
    if (end !== 0 && verb === 'restart') throw new Error(`${name} ended its clean stop with ${end}`);
  }
  if (verb === 'disable --now') return;
  cluster.useProgram(name, program);
  await cluster.start(name).catch((error: unknown) => {
    // Only the tests of a restart expect a node to exit. Any other must show why it did.
    if (cluster.endOf(name) === undefined || verb !== 'restart') throw error;
  });
}

export async function untilHealthy({ cluster, program }: Roll): Promise<void> {
  const endMs = performance.now() + HEALTHY_LIMIT_MS;
  for (;;) {
    const { code, stdout, stderr } = await runProgram(program, [
      'cluster',
      'status',
      '--endpoints',
      cluster.storeEndpoints,
    ]);
    if (code === 0) return;
    if (performance.now() > endMs)
      throw new Error(`the cluster is not healthy after ${HEALTHY_LIMIT_MS} ms:\n${stdout}${stderr}`);
    await pause(LOOK_EVERY_MS);
  }
}

/** Runs a seqctl command and returns its output. Throws if the command fails. */
export async function seqctl({ cluster, program }: Roll, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runProgram(program, [...args, '--endpoints', cluster.storeEndpoints]);
  if (code !== 0) throw new Error(`seqctl ${args.join(' ')} ended with ${code}: ${stderr}`);
  return stdout;
}
