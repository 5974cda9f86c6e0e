import { type ChildProcess, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import type { CrowdOrder, FirstNumber } from './crowd-client.ts';

const PROCESSES = 4;
const CLIENT = fileURLToPath(new URL('./crowd-client.ts', import.meta.url));

/** Lets clients in four processes connect and take one number each. All stay connected until the last has finished. */
export async function runCrowd(order: Omit<CrowdOrder, 'firstUid'>): Promise<readonly FirstNumber[]> {
  // Each client that connects slowly would print a warning of its own.
  const children = Array.from({ length: PROCESSES }, () => fork(CLIENT, { execArgv: ['--no-warnings'] }));
  const exits = children.map((child) => new Promise((resolve) => child.once('exit', resolve)));
  const firstUidOf = (at: number): number => Math.floor((order.clientCount * at) / PROCESSES);
  try {
    await Promise.all(children.map((child) => messageFrom<'ready'>(child)));
    for (const [at, child] of children.entries())
      child.send({ ...order, firstUid: firstUidOf(at), clientCount: firstUidOf(at + 1) - firstUidOf(at) });
    return (await Promise.all(children.map((child) => messageFrom<readonly FirstNumber[]>(child)))).flat();
  } finally {
    for (const child of children) child.kill();
    await Promise.all(exits);
  }
}

function messageFrom<Message>(child: ChildProcess): Promise<Message> {
  return new Promise((resolve, reject) => {
    child.once('message', (message) => resolve(message as Message));
    child.once('exit', (code, signal) => reject(new Error(`a process of the crowd ended with ${code ?? signal}`)));
  });
}
