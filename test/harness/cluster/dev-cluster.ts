import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import { anyFreePort } from '../../../src/cli/dev/proxy.js';
import { PROGRAM } from './node-process.js';

/** From the start of a process to one that serves. */
const SERVING_LIMIT_MS = 120_000;
const STOP_LIMIT_MS = 20_000;

type Child = ChildProcessByStdio<null, Readable, Readable>;

/** A dev cluster of real processes, of which none is started again when it dies. */
export interface DevCluster {
  /** Where its clients connect. */
  readonly address: string;
  /** Its data, configs and logs. */
  readonly folder: string;
  stop(): Promise<void>;
}

export async function startDevCluster(): Promise<DevCluster> {
  const parent = mkdtempSync(join(tmpdir(), 'seqsvr-transcript-'));
  const cluster = await openDevCluster(join(parent, 'data'), {
    flags: ['--stores', '3', '--allocs', '2', '--no-restart'],
  });
  const stop = async (): Promise<void> => {
    await cluster.stop();
    rmSync(parent, { recursive: true, force: true, maxRetries: 5 });
  };
  return { ...cluster, stop };
}

/** As `seqsvr dev --data FOLDER`, which stays when it stops. `program`: its main.js, when not this build's. */
export async function openDevCluster(
  folder: string,
  options: { readonly flags: readonly string[]; readonly program?: string },
): Promise<DevCluster> {
  const port = await anyFreePort();
  const child = run(options.program ?? PROGRAM, ['dev', '--data', folder, '--port', String(port), ...options.flags]);
  const stop = (): Promise<void> => end(child);
  await untilSaid(child, 'Ctrl-C stops', stop);
  return { address: `127.0.0.1:${port}`, folder, stop };
}

/**
 * A StoreSvr alone with an admin port, which the nodes of a dev cluster do not have. `folder`: where its data go, not
 * its own to remove.
 */
export async function startAdminNode(folder: string): Promise<{ readonly admin: string; stop(): Promise<void> }> {
  const [listen, peer, admin] = [await anyFreePort(), await anyFreePort(), await anyFreePort()].map(
    (port) => `127.0.0.1:${port}`,
  );
  const config = join(folder, 'admin-node.yaml');
  const member = { id: 1, name: 'lone', peerAddress: peer, address: listen };
  const settings = {
    role: 'store',
    name: 'lone',
    cluster: 'c'.repeat(32),
    nodeId: 1,
    dataDir: join(folder, 'lone'),
    listen,
    peerListen: peer,
  };
  writeFileSync(config, JSON.stringify({ ...settings, adminListen: admin, members: [member] }));
  const child = run(PROGRAM, ['start', '--config', config]);
  const stop = (): Promise<void> => end(child);
  await untilSaid(child, 'leaderReady', stop);
  return { admin: admin ?? '', stop };
}

function run(program: string, args: readonly string[]): Child {
  return spawn(process.execPath, [program, ...args], { env: ownEnvironment(), stdio: ['ignore', 'pipe', 'pipe'] });
}

/** Stops it and throws when it ends, or takes too long, before it has said that. */
async function untilSaid(child: Child, words: string, stop: () => Promise<void>): Promise<void> {
  let text = '';
  child.stdout.on('data', (chunk) => (text += String(chunk)));
  child.stderr.on('data', (chunk) => (text += String(chunk)));
  const giveUpAt = Date.now() + SERVING_LIMIT_MS;
  while (!text.includes(words)) {
    if (child.exitCode !== null || Date.now() > giveUpAt) {
      await stop();
      throw new Error(`it does not serve:\n${text}`);
    }
    await delay(20);
  }
}

async function end(child: Child): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  child.kill('SIGTERM');
  const isEnded = await Promise.race([ended.then(() => true), delay(STOP_LIMIT_MS, false, { ref: false })]);
  if (!isEnded) child.kill('SIGKILL');
}

/** Without variables that would be options of the commands. */
function ownEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SEQSVR_')));
}
