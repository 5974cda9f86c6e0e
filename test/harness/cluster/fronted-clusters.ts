import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { systemClock } from '../../../src/base/clock.js';
import { SeqClient } from '../../../src/client/client.js';
import { locateKey } from '../../../src/model/keys.js';
import { RoutingIndex } from '../../../src/model/routing.js';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.js';
import { tableFromWire } from '../../../src/rpc/codec/model.js';
import { RouteServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.js';
import { type Addresses, PROTOCOLS } from '../load/gateway-callers.js';
import { GuardedProcess } from '../processes/guarded-process.js';
import { type ClusterOptions, TestCluster } from './cluster.js';
import { freePorts, portOf } from '../ports.js';
import { until } from '../until.js';
import { blocksOf } from '../blocks.js';
import { projectRoot } from '../project-root.js';
import { run } from '../processes/run.js';

const START_LIMIT_MS = 60_000;
const PING_LIMIT_MS = 2_000;
/**
 * Leases keep their defaults, so that a takeover lasts as long as it does for users. A short write timeout only spares
 * followers a wait.
 */
const STORE_CONFIG = { geometry: { firstUid: 0, lastUid: 599, uidsPerSection: 100 }, writeTimeout: '2s' };

/** One store, two AllocSvrs and two gateways. */
export async function startPlainCluster(): Promise<TestCluster> {
  const cluster = await TestCluster.start({
    stores: 1,
    allocs: 2,
    gateways: 2,
    extraPorts: ['redisListen', 'adminListen'],
    storeConfig: STORE_CONFIG,
  });
  for (const name of cluster.gatewayNames) await untilReady(cluster.addressOf(name, 'redisListen'));
  return cluster;
}

/**
 * A cluster with TLS on every port. It is laid out apart from its start, because clients read the CA when they start.
 */
export class TlsCluster {
  readonly cluster: TestCluster;
  readonly token = randomBytes(32).toString('hex');

  private constructor(cluster: TestCluster) {
    this.cluster = cluster;
  }

  /** Makes the certificates and the token, as SECURITY.md and SECURITY.md describe. */
  static async prepare(options: ClusterOptions = {}): Promise<TlsCluster> {
    const cluster = await TestCluster.prepare({
      extraPorts: ['redisListen'],
      storeConfig: STORE_CONFIG,
      ...options,
      stores: 1,
      allocs: 1,
      gateways: 1,
    });
    const made = new TlsCluster(cluster);
    const cert = (...args: string[]) => run([process.execPath, join(projectRoot, 'bin', 'seqctl'), 'cert', ...args]);
    const issue = async (root: string, role: string, name: string) => {
      const [out, ca] = [cluster.path(root), cluster.path(`${root}/ca.crt`)];
      await cert(
        'create-node',
        '--role',
        role,
        '--name',
        name,
        '--host',
        '127.0.0.1',
        '--ca-cert',
        ca,
        '--ca-key',
        join(out, 'ca.key'),
        '--out',
        out,
      );
      return { ca, cert: join(out, `${name}.crt`), key: join(out, `${name}.key`) };
    };
    for (const root of ['callers', 'peers']) await cert('create-ca', '--name', root, '--out', cluster.path(root));
    const tokens = cluster.path('tokens');
    writeFileSync(tokens, `${createHash('sha256').update(made.token).digest('hex')} client orders\n`);
    for (const role of ['store', 'alloc', 'gateway']) {
      const name = `${role}-1`;
      const tls = {
        ...(await issue('callers', role, name)),
        tokens,
        ...(role === 'store' && { peer: await issue('peers', role, name) }),
      };
      cluster.editConfig(name, (config) => ({ ...config, insecure: false, tls }));
    }
    return made;
  }

  get caFile(): string {
    return this.cluster.path('callers/ca.crt');
  }

  async start(): Promise<void> {
    await Promise.all(['store-1', 'alloc-1', 'gateway-1'].map((name) => this.cluster.start(name)));
    const endpoints = [this.cluster.addressOf('gateway-1')];
    await using client = SeqClient.lazy({
      endpoints,
      tls: { ca: readFileSync(this.caFile, 'utf8') },
      token: this.token,
    });
    await client.key('started').next({ timeoutMs: START_LIMIT_MS });
  }

  urlOf(node: string, token = this.token): string {
    return `rediss://:${token}@${this.cluster.addressOf(node, 'redisListen')}`;
  }
}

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

/** Resolves with a function that stops it, once a gateway answers through it. */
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

/** Returns a function that finds a key with the given prefix among those that an AllocSvr owns now. */
export async function keysOf(cluster: TestCluster, alloc: string): Promise<(prefix: string) => string> {
  const pool = new ChannelPool({ clock: systemClock });
  const asking = pool
    .to(cluster.addressOf(alloc))
    .call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: START_LIMIT_MS });
  const index = new RoutingIndex(tableFromWire((await asking.finally(() => pool.close())).routing!));
  return (prefix) => {
    const candidates = Array.from({ length: 1_000 }, (_, at) => `${prefix}/${at}`);
    const key = candidates.find(
      (text) => index.ownerOf(locateKey(index.table, Buffer.from(text)).section).alloc?.id === alloc,
    );
    if (key === undefined) throw new Error(`${alloc} owns no keys`);
    return key;
  };
}

/** A port that is still starting answers an inline PING with an error. */
export async function untilReady(address: string): Promise<void> {
  await until(`${address} answers PING`, START_LIMIT_MS, async () => {
    const { hostname, port } = new URL(`redis://${address}`);
    const socket = connect(Number(port), hostname);
    socket.write('PING\r\n');
    const [reply] = await once(socket, 'data', { signal: AbortSignal.timeout(PING_LIMIT_MS) }).finally(() =>
      socket.destroy(),
    );
    return String(reply).startsWith('+PONG') || undefined;
  });
}
