import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { SeqClient } from '../../../src/client/client.js';
import { sink } from './sink.js';

const CALLER_COUNT = 256;
const CALLS_PER_ROUND = 100_000;
const ROUND_COUNT = 7;
const UID_COUNT = 10_000;
const SERVER = `
  const { MemorySeqServer } = await import(${JSON.stringify(new URL('../../../src/client/testing.js', import.meta.url))});
  console.log((await MemorySeqServer.start()).address);
  process.stdin.resume().on('end', () => process.exit());`;

type Call = (uid: number) => Promise<bigint>;

/** Prints the client's CPU time for a call with options, beside a call without. The server is another process. */
export async function calls(): Promise<void> {
  const server = spawn(process.execPath, ['--input-type=module', '--eval', SERVER], { stdio: ['pipe', 'pipe', 'inherit'] });
  try {
    const [address] = await once(server.stdout, 'data');
    await using client = await SeqClient.connect({ endpoints: [String(address).trim()], timeoutMs: 60_000 });
    const { signal } = new AbortController();
    const kinds: readonly (readonly [string, Call])[] = [
      ['next(uid)', (uid) => client.next(uid)],
      ['with timeoutMs', (uid) => client.next(uid, { timeoutMs: 30_000 })],
      ['with floor', (uid) => client.next(uid, { floor: 1n })],
      ['with signal', (uid) => client.next(uid, { signal })],
      ['with all three', (uid) => client.next(uid, { timeoutMs: 30_000, floor: 1n, signal })],
    ];
    // The kinds take turns, so that a busy machine affects all alike. The least time also leaves out the warm-up.
    const leastUs = kinds.map(() => Number.POSITIVE_INFINITY);
    for (let round = 0; round < ROUND_COUNT; round++) {
      for (const [at, [, call]] of kinds.entries()) leastUs[at] = Math.min(leastUs[at]!, await cpuUsPerCall(call));
    }
    console.log(`client CPU for one call, ${CALLER_COUNT} callers (goal: at most 1.5 times that of a call without options)`);
    for (const [at, [name]] of kinds.entries())
      console.log(`${name.padEnd(16)} ${leastUs[at]!.toFixed(2)} us  ${(leastUs[at]! / leastUs[0]!).toFixed(2)}x`);
  } finally {
    server.stdin.end();
  }
}

async function cpuUsPerCall(call: Call): Promise<number> {
  let leftCount = CALLS_PER_ROUND;
  const caller = async (): Promise<void> => {
    while (leftCount > 0) sink(await call(leftCount-- % UID_COUNT));
  };
  const before = process.cpuUsage();
  await Promise.all(Array.from({ length: CALLER_COUNT }, caller));
  const { user, system } = process.cpuUsage(before);
  return (user + system) / CALLS_PER_ROUND;
}
