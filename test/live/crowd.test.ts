import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { runCrowd } from '../harness/load/crowd.ts';

const CLIENTS = 1_000;
/** The limit is generous because the machine may be busy. `npm run scale -- --clients 1000` checks the goal of 5 s. */
const PATIENCE_MS = 30_000;

/**
 * Behind a load balancer or a NAT, or on one machine with many workers, a thousand legitimate clients reach the server
 * from a single address.
 */
describe('a real cluster with many clients behind one address', function () {
  this.timeout(240_000);
  let cluster: TestCluster;

  before(async () => {
    cluster = await TestCluster.start();
  });

  after(async () => {
    await cluster?.dispose();
  });

  it(`serves all ${CLIENTS} clients that connect simultaneously`, async () => {
    const numbers = await runCrowd({
      endpoints: cluster.endpoints,
      clientCount: CLIENTS,
      overMs: 0,
      timeoutMs: PATIENCE_MS,
    });
    const errors = numbers.flatMap(({ error }) => error ?? []);
    console.log(
      `      the last one had its number after ${Math.round(Math.max(...numbers.map(({ tookMs }) => tookMs)))} ms`,
    );
    expect([...new Set(errors)]).to.deep.equal([]);
    expect(numbers).to.have.length(CLIENTS);
  });
});
