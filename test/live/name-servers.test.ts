import { renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { KnownStoresFile } from '../../src/alloc/known-stores.ts';
import { SeqClient } from '../../src/client/client.ts';
import { DNS_CACHE_MS } from '../../src/daemon/dns-caches.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { type DnsState, fakeDns } from '../harness/network/fake-dns.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { until } from '../harness/until.ts';

const PRELOAD = join(projectRoot, 'test/harness/network/fake-dns.ts');
/** How long a DNS lookup takes while the first of two name servers is down. */
const SLOW_LOOKUP_MS = 5_000;

describe('a cluster whose nodes address each other by host name', function () {
  this.timeout(120_000);
  const env = { NODE_OPTIONS: `--import=${PRELOAD}`, FAKE_DNS_FILE: '' };
  let state: DnsState = {};
  let restoreDns: () => void;
  let cluster: TestCluster;
  let client: SeqClient;

  function setDns(next: DnsState): void {
    state = next;
    writeFileSync(cluster.path('dns.new'), JSON.stringify(next));
    renameSync(cluster.path('dns.new'), env.FAKE_DNS_FILE);
  }

  const untilServing = () => until('a STRICT call succeeds', 30_000, () => client.next(7, { strict: true }));

  before(async () => {
    restoreDns = fakeDns(() => state);
    cluster = await TestCluster.prepare({
      stores: 3,
      allocs: 1,
      placeOf: (name, dataDir) => {
        env.FAKE_DNS_FILE = join(dirname(dataDir), 'dns.json');
        return { host: `${name}.test`, env };
      },
    });
    setDns({});
    await cluster.startAll();
    client = await SeqClient.connect({ endpoints: cluster.endpoints });
    await untilServing();
  });

  after(async () => {
    await client?.close();
    await cluster?.dispose();
    restoreDns();
  });

  it('transfers leadership to each store and serves a new client while every DNS lookup fails', async () => {
    // The first leader comes last, because a transfer to the current leader is rejected.
    const leader = await cluster.leader();
    setDns({ isFailing: true });
    for (const name of [...cluster.storeNames.filter((store) => store !== leader), leader]) {
      const endpoints = cluster.storeEndpoints;
      writeFileSync(cluster.path('healthy.json'), '{}');
      await run([process.execPath, PROGRAM, 'leader', 'transfer', name, '--endpoints', endpoints], {
        env: { ...env, FAKE_DNS_FILE: cluster.path('healthy.json') },
      });
      await untilServing();
    }
    await using second = await SeqClient.connect({ endpoints: cluster.endpoints });
    expect(await second.next(8)).to.equal(1n);
  });

  it('serves without waiting for DNS caches after all nodes crash and return with new addresses', async () => {
    setDns({});
    await cluster.killAll();
    const file = new KnownStoresFile(cluster.dataDirOf('alloc-1'));
    await file.write({ ...(await file.read())!, hostAddresses: ['a former address'] });
    const startMs = performance.now();
    await cluster.startAll();
    await untilServing();
    expect(cluster.logHas('alloc-1', 'awaitingDns')).to.equal(true);
    expect(performance.now() - startMs, 'the return').to.be.below(DNS_CACHE_MS);
  });

  it('serves again after a restart of all stores while each lookup takes 5 s', async () => {
    setDns({ delayMs: SLOW_LOOKUP_MS });
    await Promise.all(cluster.storeNames.map((name) => cluster.kill(name)));
    await Promise.all(cluster.storeNames.map((name) => cluster.start(name)));
    await untilServing();
  });

  it('reports healthy in cluster status if --timeout allows for slow DNS lookups', async () => {
    setDns({ delayMs: SLOW_LOOKUP_MS });
    const args = ['cluster', 'status', '--timeout', '30s', '--endpoints', cluster.storeEndpoints];
    expect(await run([process.execPath, PROGRAM, ...args], { env })).to.include('healthy');
  });
});
