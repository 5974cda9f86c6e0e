import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import { anyFreePort } from '../../src/cli/dev/proxy.js';
import { atEnd, environment } from './project.js';

/** From the start of a dev cluster to one that serves. */
const SERVING_LIMIT_MS = 60_000;
const STOP_LIMIT_MS = 30_000;

/** A cluster as `npx seqsvr dev` starts it in a project. */
export interface DevCluster {
  /** Where its clients connect. */
  readonly address: string;
  /** Where it answers HTTP. */
  readonly httpAddress: string;
  /** The port on which it answers Redis' protocol. */
  readonly redisPort: string;
  /** What it printed until it served. */
  readonly text: string;
}

/**
 * `npx seqsvr dev`, as README says it, in a process group of its own: npx does not pass a SIGTERM on. Ends with the
 * run.
 */
export async function startCluster(
  project: string,
  { stores, allocs }: { readonly stores: number; readonly allocs: number },
  [program, ...words]: readonly [string, ...string[]] = ['npx', 'seqsvr', 'dev'],
): Promise<DevCluster> {
  const port = await anyFreePort();
  const args = [
    ...words,
    '--data',
    'data',
    '--port',
    String(port),
    '--stores',
    String(stores),
    '--allocs',
    String(allocs),
  ];
  const child = spawn(program, args, {
    cwd: project,
    env: environment(project),
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  atEnd(() => endGroup(child));
  let text = '';
  child.stdout.on('data', (chunk) => (text += String(chunk)));
  child.stderr.on('data', (chunk) => (text += String(chunk)));
  const giveUpAt = Date.now() + SERVING_LIMIT_MS;
  while (!text.includes('Ctrl-C stops')) {
    if (child.exitCode !== null || Date.now() > giveUpAt)
      throw new Error(`${program} ${args.join(' ')} does not serve:\n${text}`);
    await delay(20);
  }
  return {
    address: `127.0.0.1:${port}`,
    httpAddress: /HTTP is at (\S+)/.exec(text)?.[1] ?? '',
    redisPort: /redis-cli -p (\d+)/.exec(text)?.[1] ?? '',
    text,
  };
}

async function endGroup(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null || child.pid === undefined) return;
  const ended = once(child, 'exit');
  process.kill(-child.pid, 'SIGINT');
  const isEnded = await Promise.race([ended.then(() => true), delay(STOP_LIMIT_MS, false, { ref: false })]);
  if (!isEnded) process.kill(-child.pid, 'SIGKILL');
}
