import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { systemClock } from '../../../src/base/clock.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { locateKey } from '../../../src/model/keys.ts';
import { RoutingIndex } from '../../../src/model/routing.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import { tableFromWire } from '../../../src/rpc/codec/model.ts';
import { RouteServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { type ClusterOptions, TestCluster } from './cluster.ts';
import { projectRoot } from '../project-root.ts';
import { until } from '../until.ts';
import { run } from '../processes/run.ts';

const START_LIMIT_MS = 60_000;
const PING_LIMIT_MS = 2_000;
/**
 * Leases keep their defaults, so that a takeover lasts as long as it does for users. The write timeout is short only so
 * that readers need not wait long.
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
 * A cluster with TLS on every port. Preparing and starting it are separate steps, because clients need the CA file when
 * they start.
 */
export class TlsCluster {
  readonly cluster: TestCluster;
  readonly token = randomBytes(32).toString('hex');

  private constructor(cluster: TestCluster) {
    this.cluster = cluster;
  }

  /** Creates the certificates and the token, as the manual describes. */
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
    const cert = (...args: string[]) => seqctl('cert', ...args);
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
    const started = ['store-1', 'alloc-1', 'gateway-1'].map((name) => this.cluster.start(name));
    await Promise.all([...started, this.#create()]);
    const endpoints = [this.cluster.addressOf('gateway-1')];
    await using client = SeqClient.lazy({
      endpoints,
      tls: { ca: readFileSync(this.caFile, 'utf8') },
      token: this.token,
    });
    await client.key('started').next({ timeoutMs: START_LIMIT_MS });
  }

  /** The test cluster cannot do this itself, because it has no certificate from these roots. */
  async #create(): Promise<void> {
    const file = (name: string): string => this.cluster.path(`callers/${name}`);
    const ca = ['--ca-cert', this.caFile, '--ca-key', file('ca.key'), '--out', file('')];
    if (!existsSync(file('founder.crt')))
      await seqctl('cert', 'create-client', '--role', 'admin', '--name', 'founder', ...ca);
    const credentials = ['--ca', this.caFile, '--cert', file('founder.crt'), '--key', file('founder.key')];
    await seqctl('cluster', 'create', '--yes', '--endpoints', this.cluster.addressOf('store-1'), ...credentials);
  }

  urlOf(node: string, token = this.token): string {
    return `rediss://:${token}@${this.cluster.addressOf(node, 'redisListen')}`;
  }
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

/** Waits until a Redis port answers PING with PONG. A port that is still starting answers with an error. */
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

function seqctl(...args: string[]): Promise<string> {
  return run([process.execPath, join(projectRoot, 'bin', 'seqctl'), ...args]);
}
