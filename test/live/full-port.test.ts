import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { untilReady } from '../harness/cluster/fronted-clusters.ts';
import { readPage } from '../harness/interfaces/metrics-page.ts';
import { encode, RespClient } from '../harness/interfaces/resp.ts';
import { until, untilTrue } from '../harness/until.ts';

/** The manual's limits on followed counters, for one anonymous connection and for one AllocSvr. */
const PORT_MAX = 100_000;
const ALLOC_MAX = 200_000;
const EXCESS_COUNT = 1_000;
const CHANNELS_PER_COMMAND = 1_000;
const LIMIT_MS = 120_000;

const namesOf = (prefix: string, length: number): string[] => Array.from({ length }, (_, at) => `${prefix}${at}`);

/** The second test reuses the subscribers of the first. */
describe("the manual's remedies for followers that wait for room", function () {
  this.timeout(2 * LIMIT_MS);
  const connections: RespClient[] = [];
  let cluster: TestCluster;

  before(async () => {
    const extraPorts = ['redisListen', 'adminListen'] as const;
    cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 2, extraPorts });
    await setPlacement('primary-standby', '--standby', 'alloc-2');
    await cluster.active();
  });

  after(async () => {
    for (const { socket } of connections) socket.destroy();
    await cluster?.dispose();
  });

  async function setPlacement(...words: readonly string[]): Promise<void> {
    const flags = ['--yes', '--endpoints', cluster.storeEndpoints];
    const { code, stderr } = await cluster.run('policy', 'set', '--placement', ...words, ...flags);
    expect(code, stderr).to.equal(0);
  }

  async function metricOf(node: string, name: string, labels = ''): Promise<number> {
    const page = await fetch(`http://${cluster.addressOf(node, 'adminListen')}/metrics`);
    return Number(
      readPage(await page.text())
        .get(name)
        ?.samples.get(name + labels),
    );
  }

  /** Subscribes on a new connection, and returns the channels that were refused. */
  async function follow(gateway: string, channels: readonly string[]): Promise<string[]> {
    const address = cluster.addressOf(gateway, 'redisListen');
    await untilReady(address);
    const redis = new RespClient(address);
    connections.push(redis);
    for (let at = 0; at < channels.length; at += CHANNELS_PER_COMMAND)
      redis.socket.write(encode('SUBSCRIBE', ...channels.slice(at, at + CHANNELS_PER_COMMAND)));
    const states = new Map<string, string>();
    await untilTrue(() => {
      for (const [kind, channel, text] of redis.unasked.splice(0) as [string, string, string][])
        if (kind === 'message' && !text.startsWith('error UNAVAILABLE')) states.set(channel, text);
      return states.size === channels.length;
    });
    return channels.filter((channel) => states.get(channel)?.startsWith('error RESOURCE_EXHAUSTED'));
  }

  it('a second gateway serves the channels that a full port has refused', async () => {
    const refused = await follow('gateway-1', namesOf('early:key:a', PORT_MAX + EXCESS_COUNT));
    expect(refused).to.have.length(EXCESS_COUNT);
    expect(await metricOf('gateway-1', 'seqsvr_share_refusals_total', '{reason="watches"}')).to.equal(EXCESS_COUNT);
    const further = namesOf('early:key:b', ALLOC_MAX - PORT_MAX - EXCESS_COUNT);
    expect(await follow('gateway-2', [...refused, ...further])).to.deep.equal([]);
  });

  it('the placement balanced serves the watches that a full AllocSvr has refused', async () => {
    const watchCountAt = (node: string) => metricOf(node, 'seqsvr_alloc_watches');
    const warnings: string[] = [];
    const onWarning = (text: string): void => void warnings.push(text);
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints, onWarning });
    client.watch(namesOf('c', EXCESS_COUNT).map((key) => ({ counter: client.key(key), after: 0n })));
    await untilTrue(() => warnings.some((text) => text.includes('the watch limit is reached')));
    expect(await watchCountAt('alloc-1')).to.equal(ALLOC_MAX);
    await setPlacement('balanced');
    await until('the AllocSvrs have every watch', LIMIT_MS, async () => {
      const count = (await watchCountAt('alloc-1')) + (await watchCountAt('alloc-2'));
      return count === ALLOC_MAX + EXCESS_COUNT || undefined;
    });
  });
});
