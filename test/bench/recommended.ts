import { deploymentOf } from './chores/deployment.ts';
import { compareTails } from './chores/tail.ts';
import { Fleet } from './clients/generators.ts';
import { measureLoads, SHAPES, SYSTEMS } from './loads.ts';
import { replicatedRedisServer } from './servers/baselines.ts';
import { serverOf, startSmallCluster } from './servers/seqsvr.ts';
import type { Server } from './servers/server.ts';
import type { Stage } from './stage.ts';

export const RECOMMENDED_SHAPES = SHAPES.filter(({ clientCount }) => clientCount > 1);
export const RECOMMENDED_RATE = 2_000;

export function recommendedLoad(name: string): string {
  return `recommended, ${name}`;
}

/**
 * Measures the cluster of `init --hosts --tls` through the Node client, beside Redis with two replicas through ioredis.
 * Both have mutual TLS on every connection, with certificates of the same kind.
 */
export async function measureRecommended(stage: Stage): Promise<void> {
  const cluster = await startSmallCluster(stage, { tls: true });
  const certificate = await cluster.createClientCertificate('bench');
  const ours = serverOf(cluster, await cluster.active(), 'seqsvr');
  const redis = await replicatedRedisServer(stage, cluster.certificateOf('alloc-1'));
  const sides = [
    { system: SYSTEMS.small, server: { ...ours, addresses: cluster.endpoints, certificate } },
    { system: SYSTEMS.replicated, server: { ...redis, certificate } },
  ];
  // The latency comes first, because the clients of the other loads stay connected.
  await compareTails(stage, {
    sides,
    deployments: [await deploymentOf(cluster)],
    rates: [RECOMMENDED_RATE],
    label: recommendedLoad('tail'),
    usesIoredis: true,
  });
  const fleet = new Fleet(stage);
  const rows = RECOMMENDED_SHAPES.flatMap((shape) =>
    sides.map(({ system, server }) => ({
      cell: [recommendedLoad(shape.name), system] as const,
      server: async () => server,
      generator: (target: Server) => fleet.generator(target, shape),
    })),
  );
  await measureLoads(stage, rows);
}
