// The Node program of features.ts. Its argument is `client`, `http` or `grpc`.
import { createInterface } from 'node:readline';
import { clientCalls } from './client-calls.ts';
import type { Feature } from './loads.ts';
import { grpcPort, httpPort, portCalls } from './port-calls.ts';
import type { Call, Prepare } from './workload.ts';

const { ADDRESS = '', PREFIX, COUNTERS } = process.env;
const PREPARE: Readonly<Record<string, () => Prepare>> = {
  client: () => clientCalls(ADDRESS),
  http: () => portCalls(httpPort(ADDRESS)),
  grpc: () => portCalls(grpcPort(ADDRESS)),
};
const prepare = PREPARE[process.argv[2]!]!();

async function callUntil(endMs: number, call: Call, caller: number): Promise<number> {
  let count = 0;
  do {
    await call(Math.floor(Math.random() * Number(COUNTERS)), caller);
    count += 1;
  } while (performance.now() < endMs);
  return count;
}

let current: { readonly prefix: string; readonly call: Call; readonly ended: AbortController } | undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const [feature, ...numbers] = line.split(' ');
  const [size = 0, callerCount = 0, forMs = 0] = numbers.map(Number);
  const prefix = `${PREFIX}/${feature}/${size}/${callerCount}/`;
  if (current?.prefix !== prefix) {
    current?.ended.abort();
    const [keys, ended] = [Array.from({ length: Number(COUNTERS) }, (_, at) => prefix + at), new AbortController()];
    const call = await prepare({ feature: feature as Feature, size, callerCount, keys, signal: ended.signal });
    current = { prefix, call, ended };
  }
  const [{ call }, endMs] = [current, performance.now() + forMs];
  const counts = await Promise.all(Array.from({ length: callerCount }, (_, at) => callUntil(endMs, call, at)));
  console.log(counts.reduce((sum, count) => sum + count));
}
process.exit(0);
