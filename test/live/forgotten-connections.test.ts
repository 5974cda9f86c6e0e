import { promises as dns } from 'node:dns';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { splitAddress } from '../../src/model/address.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { Proxy, type ProxyRoute } from '../harness/network/proxy.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';

const GOAL_MS = scaled(1_500, { timerMs: 1_000 });
const [OLD_HOST, NEW_HOST] = ['127.0.0.1', '127.0.0.2'];

const firewall = (): Proxy => new Proxy({ place: 'node', sourceOf: () => 'caller' });

describe('a real cluster behind firewalls that silently drop established connections', function () {
  this.timeout(60_000);
  // A client whose process has stalled deliberately waits longer, so a busy machine can spoil one measurement.
  this.retries(2);
  const [atStore, atAlloc] = [firewall(), firewall()];
  const { lookup, resolveTxt } = dns;
  let cluster: TestCluster;
  let client: SeqClient;
  let allocRoute: ProxyRoute;
  let endpoint: string;
  let resolvedHost = OLD_HOST;

  before(async () => {
    cluster = await TestCluster.prepare({
      stores: 1,
      allocs: 1,
      placeOf: () => ({ host: OLD_HOST, listenHost: OLD_HOST }),
      front: (name, route) => {
        if (name === 'store-1') return atStore.open(route);
        allocRoute = route;
        return atAlloc.open(route);
      },
    });
    endpoint = `localhost:${splitAddress(cluster.addressOf('alloc-1')).port}`;
    cluster.editConfig('alloc-1', (config) => ({ ...config, advertise: endpoint }));
    await cluster.startAll();
    // Stub DNS in this process, so that the test controls the address to which the name resolves.
    Object.assign(dns, { lookup: async () => [{ address: resolvedHost, family: 4 }], resolveTxt: async () => [] });
  });

  beforeEach(async () => {
    resolvedHost = OLD_HOST;
    atAlloc.apply({});
    client = await SeqClient.connect({ endpoints: [endpoint] });
    await client.next(1);
  });

  afterEach(() => client?.close());

  after(async () => {
    Object.assign(dns, { lookup, resolveTxt });
    await cluster?.dispose();
    for (const proxy of [atStore, atAlloc]) proxy.close();
  });

  it('keeps the lease of the AllocSvr', async () => {
    expect(atStore.forget()).to.be.above(0);
    await cluster.outlastLease('alloc-1');
    await until('the fault was felt', 5_000, () => cluster.logHas('alloc-1', 'renewalFailed') || undefined);
    expect(cluster.logHas('alloc-1', 'leaseLost')).to.equal(false);
  });

  it('gives a client a number within 1.5 s', async () => {
    expect(atAlloc.forget()).to.be.above(0);
    await expectNumberInTime();
  });

  it('serves a client within 1.5 s when a name gets a new address and the old one is silent', async function () {
    // Other systems have only one loopback address by default.
    if (process.platform !== 'linux') skip(this, 'the test needs Linux');
    const moved = firewall();
    try {
      await moved.open({ ...allocRoute, host: NEW_HOST });
      atAlloc.apply({
        held: [
          { from: 'caller', to: 'node' },
          { from: 'node', to: 'caller' },
        ],
      });
      resolvedHost = NEW_HOST;
      await expectNumberInTime();
    } finally {
      moved.close();
    }
  });

  async function expectNumberInTime(): Promise<void> {
    const beganMs = performance.now();
    await client.next(1);
    expect(performance.now() - beganMs).to.be.below(GOAL_MS);
  }
});
