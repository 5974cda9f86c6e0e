import { Agent } from 'node:http';
import { isDeepStrictEqual } from 'node:util';
import { expect } from 'chai';
import { Redis } from 'ioredis';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { startPrimaryBalancer } from '../harness/cluster/balancers.ts';
import { keysOf, untilReady } from '../harness/cluster/fronted-clusters.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { callDuring, post } from '../harness/load/gateway-callers.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { skip } from '../harness/skip.ts';
import { eventually, pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';

const FOLLOW_LIMIT_MS = 20_000;
/** HAProxy checks a node every second. */
const NOTICED_MS = 2_000;

describe('the small cluster behind HAProxy', function () {
  this.timeout(180_000);
  let cluster: TestCluster;
  let balancer: Awaited<ReturnType<typeof startPrimaryBalancer>>;

  before(async function () {
    const haproxy = findProgram('haproxy') ?? skip(this, 'haproxy is not installed');
    cluster = await TestCluster.start({ small: true });
    balancer = await startPrimaryBalancer(haproxy, cluster);
  });

  beforeEach(async () => {
    for (const name of cluster.allocNames) {
      if (!cluster.isRunning(name)) await cluster.start(name);
      await untilReady(cluster.addressOf(name, 'redisListen'));
    }
    await pause(NOTICED_MS);
  });

  after(async () => {
    await balancer?.stop();
    await cluster?.dispose();
  });

  const admin = (name: string, path: string) => fetch(`http://${cluster.addressOf(name, 'adminListen')}${path}`);
  const othersThan = (name: string) => cluster.allocNames.filter((other) => other !== name);

  async function seqctl(command: string) {
    const ran = await cluster.run(...command.split(' '), '--endpoints', cluster.storeEndpoints, '-o', 'json');
    expect(ran.code, ran.stderr).to.equal(0);
    return JSON.parse(ran.stdout);
  }

  async function whilePaused(...commands: readonly string[]): Promise<void> {
    for (const command of ['arbiter pause --yes', ...commands, 'arbiter resume']) await seqctl(command);
  }

  async function metricOf(name: string, metric: string): Promise<number> {
    const lines = (await (await admin(name, '/metrics')).text()).split('\n').filter((line) => line.startsWith(metric));
    expect(lines, metric).not.to.deep.equal([]);
    return lines.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
  }

  async function expectActive(names: readonly string[]): Promise<void> {
    for (const name of cluster.allocNames) {
      const redis = new RespClient(cluster.addressOf(name, 'redisListen'));
      const info = await redis.say('INFO').finally(() => redis.socket.destroy());
      expect(info, name).to.include(`seqsvr_ready:1\r\nseqsvr_primary:${Number(names.includes(name))}`);
      expect(info).to.include(`seqsvr_cluster:${cluster.clusterId}`);
      expect((await admin(name, '/primary')).status, name).to.equal(names.includes(name) ? 200 : 503);
    }
    const lists: { name: string; isActive?: boolean }[][] = [
      (await seqctl('cluster status')).nodes,
      (await seqctl('alloc list')).allocs,
    ];
    for (const rows of lists)
      expect(rows.filter(({ isActive }) => isActive).map(({ name }) => name)).to.have.members(names);
  }

  /**
   * Runs `change` while a Redis caller, a subscriber and an HTTP caller are active, and waits until all of them use the
   * new active node. Returns their errors.
   */
  async function followThrough(change: (active: string) => Promise<unknown>): Promise<string[]> {
    const [redis, subscriber] = [new Redis(balancer.redis), new Redis(balancer.redis)];
    for (const client of [redis, subscriber]) client.on('error', () => undefined);
    const agent = new Agent({ keepAlive: true });
    const errors: string[] = [];
    const ending = new AbortController();
    const takers = {
      redis: () => redis.incr('redis'),
      http: async () => {
        const { status, text } = await post(balancer.http, '/v1/keys:next', { key: 'http' }, agent).answered;
        if (status !== 200) throw new Error(text);
        return Number(JSON.parse(text).seq);
      },
    };
    const calling = Object.entries(takers).map(async ([protocol, take]) => {
      for (let last = 0; !ending.signal.aborted; await pause(2)) {
        const seq = await take().catch((error: unknown) => void errors.push(`${protocol}: ${String(error)}`));
        if (seq !== undefined && seq <= last) errors.push(violation(`${seq} after ${last}`));
        last = seq ?? last;
      }
    });
    const untilAt = (name: string) =>
      until(`all callers use ${name}`, FOLLOW_LIMIT_MS, async () => {
        const metrics = ['seqsvr_redis_connections_open', 'seqsvr_redis_channels_open', 'seqsvr_http_connections_open'];
        const counts = await Promise.all(metrics.map((metric) => metricOf(name, metric)));
        return isDeepStrictEqual(counts, [2, 1, 1]) || undefined;
      });
    try {
      await subscriber.subscribe('stable:key:redis');
      const former = await cluster.active();
      await untilAt(former);
      await change(former);
      const active = await cluster.active();
      expect(active).not.to.equal(former);
      await untilAt(active);
    } finally {
      ending.abort();
      await Promise.all(calling);
      for (const client of [redis, subscriber]) client.disconnect();
      agent.destroy();
    }
    return errors;
  }

  /**
   * Runs writers and readers in all protocols during `work`, and expects no failure. The Node client does its own
   * routing, so it bypasses the balancer.
   */
  async function expectNoFailureDuring(prefix: string, work: () => Promise<unknown>): Promise<void> {
    const addresses = { ...balancer, grpc: cluster.addressOf(await cluster.active()) };
    const { errors, disorders, skips, misses } = await callDuring(addresses, prefix, work);
    expect([...errors, ...disorders, ...skips, ...misses]).to.deep.equal([]);
  }

  it('reports one active node everywhere, even if a standby owns a section', async () => {
    const active = await cluster.active();
    const standby = othersThan(active)[0]!;
    // Pin the section. The leadership eventually leaves the active machine, and the new leader would move an unpinned
    // section back.
    await whilePaused(`section move 7 --to ${standby} --yes`, 'section pin 7');
    try {
      await eventually('the leader changes', () => seqctl('leader transfer'));
      await expectActive([active]);
      expect((await admin(cluster.machineOf(active), '/primary')).status, "the store's port").to.equal(503);
      expect(await cluster.sectionsOf(standby, await cluster.leader())).to.deep.equal([7]);
    } finally {
      await whilePaused('section unpin 7', `section move 7 --to ${active} --yes`);
    }
  });

  it('moves callers off a former primary that keeps running, and fails no call', async () => {
    const former = await cluster.active();
    const withoutRetries = new RespClient(balancer.redis);
    expect(await withoutRetries.say('INCR stays')).to.equal(1n);
    await expectNoFailureDuring('move', async () => {
      await seqctl(`alloc drain ${former}`);
      await seqctl(`alloc resume ${former}`);
      await pause(NOTICED_MS);
    });
    // Drain the first node again, so that the sections go to the third and `withoutRetries` stays on a standby.
    await seqctl(`alloc drain ${former}`);
    const errors = await followThrough(async (active) => {
      await seqctl(`alloc drain ${active}`);
      for (const name of [active, former]) await seqctl(`alloc resume ${name}`);
    });
    expect(errors).to.deep.equal([]);
    expectSeq(await withoutRetries.say('INCR stays'), 2n);
    withoutRetries.socket.destroy();
  });

  it('moves callers to the successor after a graceful stop, and fails no call', async () => {
    expect(await followThrough((active) => cluster.stop(active))).to.deep.equal([]);
  });

  it('fails no Redis or HTTP call in a rolling restart without retries', async () => {
    const active = await cluster.active();
    const restartAll = async (): Promise<void> => {
      for (const name of [active, ...othersThan(active)]) {
        await pause(NOTICED_MS);
        expect(await cluster.stop(name)).to.equal(0);
        await cluster.start(name);
        await untilReady(cluster.addressOf(name, 'redisListen'));
      }
    };
    const options = { mayRetry: false, protocols: ['http', 'redis'] } as const;
    const report = await callDuring({ ...balancer, grpc: '' }, 'restart', restartAll, options);
    expect([...report.errors, ...report.disorders, ...report.skips, ...report.misses]).to.deep.equal([]);
  });

  for (const fault of ['crash', 'freeze']) {
    it(`moves callers to the successor after a ${fault}, and fails only the HTTP request in flight`, async () => {
      const former = await cluster.active();
      // Move the leader away first: an election on top of the takeover could take longer than the server holds a
      // command. Retry, because the transfer fails if the leadership has just moved anyway.
      await eventually('the leader is on another machine', async () => {
        if ((await cluster.leader()) === cluster.machineOf(former))
          await seqctl(`leader transfer ${cluster.machineOf(othersThan(former)[0]!)}`);
      });
      const errors = await followThrough(async () =>
        fault === 'crash' ? cluster.kill(former) : cluster.signal(former, 'SIGSTOP'),
      );
      if (fault === 'freeze') {
        const { stdout } = await cluster.run('cluster', 'status', '--endpoints', cluster.storeEndpoints);
        cluster.signal(former, 'SIGCONT');
        expect(stdout).to.include('timed out (frozen').and.not.to.include('Deadline');
        expect((await admin(former, '/primary')).status, 'after its lease has expired').to.equal(503);
      }
      expect(errors.filter((error, at) => at > 0 || !error.startsWith('http'))).to.deep.equal([]);
    });
  }

  it('spreads the sections over all nodes after one command, and fails no call', async () => {
    await expectNoFailureDuring('balanced', async () => {
      await seqctl('policy set --placement balanced --yes');
      await until('every node owns a fair share', 120_000, async () => {
        const statuses = await Promise.all(cluster.allocNames.map((name) => cluster.allocStatus(name)));
        const counts = statuses.map(({ sectionCount }) => sectionCount);
        return Math.min(...counts) > 0.7 * Math.max(...counts) || undefined;
      });
      for (const name of cluster.allocNames)
        await until(`${name} owns keys`, 60_000, async () => (await keysOf(cluster, name))('any'));
    });
    await expectActive(cluster.allocNames);
  });
});
