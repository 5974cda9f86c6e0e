import { expect } from 'chai';
import { Redis } from 'ioredis';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { until } from '../harness/until.ts';

const CHANNEL_COUNT = 50_000;
const WRITTEN_KEYS = Array.from({ length: 20 }, (_, at) => `inbox/${at * 2_500}`);
const LIMIT_MS = 40_000;

describe('a subscriber of 50,000 counters on the Redis port of the active node', function () {
  this.timeout(120_000);
  const stable = new Map<string, string>();
  let cluster: TestCluster;
  let client: SeqClient;
  let subscriber: Redis;
  let home: string;

  before(async () => {
    cluster = await TestCluster.start({ small: true });
    home = await cluster.active();
    client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: LIMIT_MS });
    subscriber = new Redis(cluster.addressOf(home, 'redisListen'));
    subscriber.on('message', (channel: string, upTo: string) => stable.set(channel, upTo));
    await subscriber.subscribe(...Array.from({ length: CHANNEL_COUNT }, (_, at) => `stable:key:inbox/${at}`));
    await until('every channel has a state', LIMIT_MS, () => stable.size === CHANNEL_COUNT || undefined);
  });
  after(async () => {
    subscriber?.disconnect();
    await client?.close();
    await cluster?.dispose();
  });

  async function expectWritesAnnounced(): Promise<void> {
    for (const key of WRITTEN_KEYS) {
      const seq = String(await client.key(key).write(() => undefined));
      await until(`${key} is stable at ${seq}`, LIMIT_MS, () => stable.get(`stable:key:${key}`) === seq || undefined);
    }
  }

  async function hasServedGrpcWatch(name: string): Promise<boolean> {
    const metrics = await (await fetch(`http://${cluster.addressOf(name, 'adminListen')}/metrics`)).text();
    return /^grpc_server_started_total\{.*grpc_method="Watch".*\} [1-9]/m.test(metrics);
  }

  async function seqctl(...args: string[]): Promise<void> {
    const { code, stderr } = await cluster.run(...args, '--yes', '--endpoints', cluster.storeEndpoints);
    expect(code, stderr).to.equal(0);
  }

  it('receives every write without a gRPC stream', async () => {
    await expectWritesAnnounced();
    expect(await hasServedGrpcWatch(home)).to.equal(false);
  });

  it('receives every write over gRPC after a failover to another node', async () => {
    cluster.signal(home, 'SIGSTOP');
    const successor = await cluster.active();
    cluster.signal(home, 'SIGCONT');
    await expectWritesAnnounced();
    expect(await hasServedGrpcWatch(successor)).to.equal(true);
  });

  it('receives every write without a gRPC stream after the sections have returned', async () => {
    for (const name of cluster.allocNames) if (name !== home) await seqctl('alloc', 'drain', name);
    expect(await cluster.active()).to.equal(home);
    await expectWritesAnnounced();
    expect(await hasServedGrpcWatch(home)).to.equal(false);
  });
});
