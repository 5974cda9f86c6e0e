import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../blocks.ts';
import { type Addresses, PROTOCOLS } from '../load/gateway-callers.ts';
import { freePorts, portOf } from '../ports.ts';
import { GuardedProcess } from '../processes/guarded-process.ts';
import { projectRoot } from '../project-root.ts';
import type { TestCluster } from './cluster.ts';
import { untilReady } from './fronted-clusters.ts';

/**
 * Starts HAProxy with the defaults of docs/gateway.md. It prefers the first gateway, so that killing that one hits
 * every client.
 */
export async function startBalancer(
  haproxy: string,
  cluster: TestCluster,
): Promise<{ readonly url: string; stop(): Promise<void> }> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  // `fall` is high so that a busy machine cannot take a live gateway out. Connections to a dead one are redispatched.
  const servers = cluster.gatewayNames.map(
    (name) =>
      `  server ${name} ${cluster.addressOf(name, 'redisListen')} ` +
      `port ${portOf(cluster.addressOf(name, 'adminListen'))} fall 30`,
  );
  const sections = ['listen redis', `  bind ${address}`, '  balance first', ...servers];
  return { url: `redis://${address}`, stop: await runHaproxy(haproxy, cluster, { sections, redisAddress: address }) };
}

/**
 * Starts HAProxy in front of all three ports of the gateways, as docs/gateway.md configures it. With `hasRedisCheck`,
 * the Redis port is checked as in docs/redis.md.
 */
export async function startBalancerOfAllPorts(
  haproxy: string,
  cluster: TestCluster,
  { hasRedisCheck = false } = {},
): Promise<{ readonly addresses: Addresses; stop(): Promise<void> }> {
  const [grpc = '', http = '', redis = ''] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const addresses = { grpc, http, redis };
  const sections = PROTOCOLS.flatMap((protocol) => {
    const isOwnCheck = protocol === 'redis' && hasRedisCheck;
    const servers = cluster.gatewayNames.map((name) => {
      const address = cluster.addressOf(name, protocol === 'grpc' ? undefined : `${protocol}Listen`);
      const checked = isOwnCheck ? address : cluster.addressOf(name, 'adminListen');
      return `  server ${name} ${address} port ${portOf(checked)}`;
    });
    const head = [`listen ${protocol}`, `  bind ${addresses[protocol]}`];
    if (!isOwnCheck) return [...head, ...servers];
    const defaults = recipeOf('gateway.md', 'mode tcp').replace(/^.*(http|default-server).*$/gm, '');
    return [defaults, ...head, recipeOf('redis.md', 'option tcp-check'), ...servers];
  });
  return { addresses, stop: await runHaproxy(haproxy, cluster, { sections, redisAddress: redis }) };
}

/** Starts HAProxy in front of three AllocSvrs with the recipe of docs/gateway.md. Only its addresses are replaced. */
export async function startPrimaryBalancer(
  haproxy: string,
  cluster: TestCluster,
): Promise<{ readonly http: string; readonly redis: string; stop(): Promise<void> }> {
  const [http = '', redis = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const ports = { 7078: 'redisListen', 7080: 'httpListen', 7191: 'adminListen' } as const;
  const config = configOf('gateway.md', 'backend primary')
    .replace('bind :7078', `bind ${redis}`)
    .replace('bind :7080', `bind ${http}`)
    .replace(/server (alloc-\d) [\d.]+:(\d+)/g, (_, name: string, port: keyof typeof ports) => {
      const checked = portOf(cluster.addressOf(name, 'adminListen'));
      return `server ${name} ${cluster.addressOf(name, ports[port])} port ${checked}`;
    });
  return { http, redis, stop: await runHaproxy(haproxy, cluster, { sections: [config], redisAddress: redis }) };
}

/** Starts HAProxy and waits until a node answers PING through it. Resolves with a function that stops HAProxy. */
async function runHaproxy(
  haproxy: string,
  cluster: TestCluster,
  { sections, redisAddress }: { readonly sections: readonly string[]; readonly redisAddress: string },
): Promise<() => Promise<void>> {
  const defaults = recipeOf('gateway.md', 'mode tcp');
  const config = cluster.path('haproxy.cfg');
  writeFileSync(config, [defaults, ...sections, ''].join('\n'));
  const balancer = new GuardedProcess({
    program: haproxy,
    args: ['-db', '-n', '1000', '-f', config],
    logFile: cluster.path('haproxy.log'),
  });
  await untilReady(redisAddress).catch((cause: unknown) => Promise.reject(new Error(balancer.lastWords(), { cause })));
  return () => balancer.stop();
}

/** Returns the first section of the HAProxy config in a page of the manual that has the given setting. */
function recipeOf(page: string, setting: string): string {
  return configOf(page, setting).split('\n\n')[0]!;
}

function configOf(page: string, setting: string): string {
  const blocks = blocksOf(readFileSync(join(projectRoot, 'docs', page), 'utf8'));
  const section = blocks.find(({ text }) => text.includes(setting))?.text;
  if (section === undefined) throw new Error(`docs/${page} has no config for HAProxy`);
  return section;
}
