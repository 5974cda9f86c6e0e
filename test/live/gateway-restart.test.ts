import { expect } from 'chai';
import { Redis } from 'ioredis';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { startBalancerOfAllPorts } from '../harness/cluster/balancers.ts';
import { untilReady } from '../harness/cluster/fronted-clusters.ts';
import { callDuring, CONNECTION_AGE_MS } from '../harness/load/gateway-callers.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { pause, until } from '../harness/until.ts';
import { skip } from '../harness/skip.ts';

/** HAProxy checks a gateway every second. */
const NOTICED_MS = 2_000;

for (const { check, hasRedisCheck, freedWithinMs } of [
  { check: '/readyz', hasRedisCheck: false, freedWithinMs: 9_000 },
  { check: 'PING', hasRedisCheck: true, freedWithinMs: 17_000 },
]) {
  describe(`two gateways behind HAProxy, which checks ${check}`, function () {
    this.timeout(180_000);
    let cluster: TestCluster;
    let balancer: Awaited<ReturnType<typeof startBalancerOfAllPorts>>;

    before(async function () {
      const haproxy = findProgram('haproxy') ?? skip(this, 'haproxy is not installed');
      const extraPorts = ['httpListen', 'redisListen', 'adminListen'] as const;
      cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 2, extraPorts });
      balancer = await startBalancerOfAllPorts(haproxy, cluster, { hasRedisCheck });
    });

    after(async () => {
      await balancer?.stop();
      await cluster?.dispose();
    });

    async function restartAll(): Promise<void> {
      // Wait until the callers without retries have just replaced their connections, and then begin the first stop.
      await pause(CONNECTION_AGE_MS + 1_000);
      for (const name of cluster.gatewayNames) {
        expect(await cluster.stop(name)).to.equal(0);
        await cluster.start(name);
        await untilReady(cluster.addressOf(name, 'redisListen'));
        await pause(NOTICED_MS);
      }
    }

    for (const mayRetry of hasRedisCheck ? [false] : [true, false]) {
      it(`fail no call and skip no number in a rolling restart, ${mayRetry ? 'with' : 'without'} retries`, async () => {
        const report = await callDuring(balancer.addresses, `a/${mayRetry}`, restartAll, { mayRetry });
        const { errors, disorders, skips, misses, recordCounts } = report;
        expect([...errors, ...disorders, ...skips, ...misses]).to.deep.equal([]);
        expect(Math.min(...Object.values(recordCounts))).to.be.above(100);
      });
    }

    it('let the clients of a frozen gateway reconnect and complete their calls', async () => {
      const clients = Array.from({ length: 4 }, () => new Redis(balancer.addresses.redis));
      let reconnectCount = 0;
      try {
        for (const client of clients) await client.on('reconnecting', () => reconnectCount++).incr('orders');
        cluster.signal('gateway-1', 'SIGSTOP');
        let outcomes: PromiseSettledResult<number>[] | undefined;
        void Promise.allSettled(clients.map((client) => client.incr('orders'))).then((all) => (outcomes = all));
        const settled = await until('every client has an answer', freedWithinMs, () => outcomes);
        expect(settled.filter(({ status }) => status === 'rejected')).to.deep.equal([]);
        expect(reconnectCount, 'only the clients of the frozen gateway reconnect').to.be.within(1, 3);
      } finally {
        cluster.signal('gateway-1', 'SIGCONT');
        for (const client of clients) client.disconnect();
      }
    });
  });
}
