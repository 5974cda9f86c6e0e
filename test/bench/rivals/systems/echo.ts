import { fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { portOf } from '../../../jepsen/ports.js';
import type { RivalSystem, Server } from '../system.js';

/** A bare grpc-js server that answers `Next` with as many bytes as ours does, and does nothing else, in a process of its own. */
export async function startEcho({ responseBytes }: { readonly responseBytes: number }): Promise<RivalSystem> {
  const { address, pids, stop } = await forkServer('./echo-main.js', [String(responseBytes)]);
  return { name: 'grpc-js echo', target: { type: 'unary', address, route: '' }, pids, isShared: false, stop };
}

/** A bare node:http server that reads and writes JSON, in a process of its own. */
export async function startHttpEcho(): Promise<Server & Pick<RivalSystem, 'stop'>> {
  const { address, pids, stop } = await forkServer('./http-echo-main.js', []);
  return { port: portOf(address), pids, stop };
}

async function forkServer(script: string, args: readonly string[]) {
  const child = fork(fileURLToPath(new URL(script, import.meta.url)), args);
  const gone = once(child, 'exit');
  const [address] = (await Promise.race([
    once(child, 'message'),
    gone.then(([code]) => {
      throw new Error(`the echo server ended with ${code}`);
    }),
  ])) as [string];
  const stop = async (): Promise<void> => {
    child.kill('SIGKILL');
    await gone;
  };
  return { address, pids: [child.pid ?? 0], stop };
}
