import { fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { TestCluster } from '../../harness/cluster/cluster.ts';
import { untilReady } from '../../harness/cluster/fronted-clusters.ts';
import { type Addresses, callDuring, type CallerReport } from '../../harness/load/gateway-callers.ts';
import { pause } from '../../harness/until.ts';

/** The callers alone, so that what is measured is compiled code. */
const WARM_UP_MS = 1_500;

/** The two kinds of node whose ports forward. An AllocSvr forwards nothing on its gRPC port. */
export type Front = 'gateway-1' | 'alloc-1';

export interface NeighboursReport {
  readonly alone: CallerReport;
  readonly beside: CallerReport;
  /** The careless caller's calls, by protocol and type. */
  readonly mistakeCounts: Readonly<Record<string, number>>;
  /** One sentence for each harm. */
  readonly problems: readonly string[];
}

/**
 * Runs well-behaved callers alone, and then beside a careless one, with default settings. All come from one address, as
 * they do behind a balancer.
 */
export async function playNeighbours(options: {
  readonly front: Front;
  readonly seed: number;
  readonly aloneMs: number;
  readonly besideMs: number;
}): Promise<NeighboursReport> {
  const { front, seed, aloneMs, besideMs } = options;
  const cluster = await TestCluster.start({
    stores: 1,
    allocs: 2,
    gateways: 1,
    extraPorts: ['httpListen', 'redisListen'],
  });
  try {
    const addresses: Addresses = {
      grpc: cluster.addressOf('gateway-1'),
      http: cluster.addressOf(front, 'httpListen'),
      redis: cluster.addressOf(front, 'redisListen'),
    };
    for (const name of ['gateway-1', front]) await untilReady(cluster.addressOf(name, 'redisListen'));
    await callDuring(addresses, 'warm-up', () => pause(WARM_UP_MS));
    const alone = await callDuring(addresses, 'alone', () => pause(aloneMs));
    let mistakeCounts = {};
    const beside = await callDuring(addresses, 'beside', async () => {
      mistakeCounts = await makeMistakes(addresses, { seed, durationMs: besideMs });
    });
    const ended = [...cluster.gatewayNames, ...cluster.allocNames].filter((name) => !cluster.isRunning(name));
    const problems = [
      ...ended.map((name) => `${name} ended: ${cluster.lastLines(name, 5)}`),
      // The careless caller takes numbers of the same counters, so a skip is no harm.
      ...[alone, beside].flatMap(({ errors, disorders, misses }) => [...disorders, ...misses, ...errors]),
    ];
    return { alone, beside, mistakeCounts, problems };
  } finally {
    await cluster.dispose();
  }
}

async function makeMistakes(
  addresses: Addresses,
  { seed, durationMs }: { readonly seed: number; readonly durationMs: number },
): Promise<Record<string, number>> {
  const program = fileURLToPath(new URL('careless.ts', import.meta.url));
  const child = fork(program, [String(seed), 'beside', JSON.stringify(addresses)]);
  const failed = once(child, 'exit').then(([code]) =>
    Promise.reject(new Error(`the careless caller ended with ${code}`)),
  );
  const message = () => Promise.race([once(child, 'message'), failed]);
  try {
    await message();
    await Promise.race([pause(durationMs), failed]);
    child.send('counts');
    return (await message())[0] as Record<string, number>;
  } finally {
    child.kill('SIGKILL');
  }
}
