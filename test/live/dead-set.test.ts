import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { encode, RespClient } from '../harness/interfaces/resp.ts';
import { cpuMicrosOf } from '../harness/processes/process-figures.ts';
import { skip } from '../harness/skip.ts';
import { SLOWDOWN } from '../harness/slowdown.ts';
import { pause, until } from '../harness/until.ts';

const SET_SIZE = 100_000;
const FOLLOWED_COUNT = 50_000;
const CHANNELS_PER_COMMAND = 500;
const SAMPLE_MS = 2_000;
const SAMPLE_COUNT = 7;
/** The part of a core that the gateway may use. Retrying every subscription takes more than half of one. */
const CPU_MAX = Math.min(0.15 * SLOWDOWN.cpu, 0.45);

describe('a gateway that follows 50,000 counters of one of two sets', function () {
  this.timeout(120_000);
  this.bail(true);
  let home: TestCluster;
  let west: TestCluster;
  let follower: RespClient;
  let caller: RespClient;

  /** Waits until every channel has received another message of the given kind. */
  async function untilAllTold(kind: 'state' | 'error'): Promise<void> {
    const told = new Set<string>();
    await until(`every channel has its ${kind}`, 60_000, () => {
      for (const [type, channel, text] of follower.unasked.splice(0) as [string, string, string][])
        if (type === 'message' && text.startsWith('error') === (kind === 'error')) told.add(channel);
      return told.size === FOLLOWED_COUNT || undefined;
    });
  }

  async function expectLittleCpu(): Promise<void> {
    const cpuMs = (): number => cpuMicrosOf([home.pidOf('gateway-1')]) / 1_000;
    const samples: number[] = [];
    while (samples.length < SAMPLE_COUNT) {
      const [beforeMs, beganMs] = [cpuMs(), performance.now()];
      expect(await caller.say('INCR orders')).to.be.a('bigint');
      await pause(SAMPLE_MS);
      samples.push((cpuMs() - beforeMs) / (performance.now() - beganMs));
    }
    // The median ignores the garbage collections that follow the move of the subscriptions.
    const median = [...samples].sort((one, other) => one - other)[SAMPLE_COUNT >> 1];
    expect(median, samples.join(', ')).to.be.below(CPU_MAX);
  }

  before(async function () {
    if (process.platform !== 'linux') skip(this, 'the test needs Linux');
    const setFrom = (firstUid: number) => ({
      stores: 1,
      allocs: 1,
      storeConfig: { geometry: { firstUid, lastUid: firstUid + SET_SIZE - 1, uidsPerSection: 10_000 } },
    });
    home = await TestCluster.start({ ...setFrom(0), gateways: 1, extraPorts: ['redisListen'] });
    west = await TestCluster.start(setFrom(SET_SIZE));
    const seeds = ['--seeds', west.storeEndpoints];
    const added = await home.run('set', 'add', 'west', '--yes', ...seeds, '--endpoints', home.storeEndpoints);
    expect(added.code, added.stderr).to.equal(0);
    caller = new RespClient(home.addressOf('gateway-1', 'redisListen'));
    follower = new RespClient(home.addressOf('gateway-1', 'redisListen'));
    const channels = Array.from({ length: FOLLOWED_COUNT }, (_, at) => `stable:uid:${SET_SIZE + at}`);
    while (channels.length > 0) follower.socket.write(encode('SUBSCRIBE', ...channels.splice(0, CHANNELS_PER_COMMAND)));
    await untilAllTold('state');
  });

  after(async () => {
    for (const client of [caller, follower]) client?.socket.destroy();
    await home?.dispose();
    await west?.dispose();
  });

  it('uses little CPU while their owner has no lease', async () => {
    await west.kill('store-1');
    await untilAllTold('error');
    await expectLittleCpu();
  });

  it('uses little CPU while their whole set is down', async () => {
    await west.kill('alloc-1');
    await expectLittleCpu();
  });

  it('publishes the state of every counter once their set has restarted', async () => {
    await west.startAll();
    await untilAllTold('state');
  });
});
