import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.js';
import { startBalancerOfAllPorts, untilReady } from '../harness/cluster/fronted-clusters.js';
import { callDuring } from '../harness/load/gateway-callers.js';
import { findProgram } from '../harness/processes/find-program.js';
import { pause } from '../harness/until.js';
import { skip } from '../harness/skip.js';

/** HAProxy checks a gateway every second. */
const NOTICED_MS = 2_000;

describe('two gateways behind HAProxy', function () {
  this.timeout(180_000);

  it('fail no call and skip no number in a rolling restart', async function () {
    const haproxy = findProgram('haproxy');
    if (haproxy === undefined) skip(this, 'haproxy is not installed');
    const extraPorts = ['httpListen', 'redisListen', 'adminListen'] as const;
    const cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 2, extraPorts });
    const balancer = await startBalancerOfAllPorts(haproxy, cluster);
    try {
      const { errors, disorders, skips, misses, recordCounts } = await callDuring(balancer.addresses, 'a', async () => {
        for (const name of cluster.gatewayNames) {
          await pause(NOTICED_MS);
          expect(await cluster.stop(name)).to.equal(0);
          await cluster.start(name);
          await untilReady(cluster.addressOf(name, 'redisListen'));
        }
      });
      expect([...errors, ...disorders, ...skips, ...misses]).to.deep.equal([]);
      expect(Math.min(...Object.values(recordCounts))).to.be.above(100);
    } finally {
      await balancer.stop();
      await cluster.dispose();
    }
  });
});
