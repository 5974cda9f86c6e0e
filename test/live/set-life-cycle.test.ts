import { cpSync, existsSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { type Ran, TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { freePorts } from '../harness/ports.ts';
import { failedOf, lastSeqsOf, since } from '../harness/history/history-figures.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { until } from '../harness/until.ts';
import { markViolations, violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';

const SET_SIZE = 600;
const [MAIN, WEST] = [0, 1];
const UIDS = [1n, BigInt(SET_SIZE + 1)];
const KEY = 'invoice';
const LIMIT_MS = 30_000;

/** One client calls both sets from the first step to the last, and every step builds on the one before. */
describe('the life cycle of two sets', function () {
  this.timeout(120_000);
  this.bail(true);
  const history = new History();
  const clusters: TestCluster[] = [];
  const gateways = new Map<TestCluster, string>();
  const keySeqs: bigint[] = [];
  let home: TestCluster;
  let west: TestCluster;
  let steady: CallLoad;
  /** Snapshots that were saved before the two sets were linked. */
  let early: { readonly home: string; readonly west: string };
  let hasFailed = false;

  before(async () => {
    [home, west] = [await prepare(MAIN), await prepare(WEST)];
    await Promise.all([home.startAll(), west.startAll()]);
    const [ofHome, ofWest] = await Promise.all([save(home), save(west)]);
    early = { home: ofHome, west: ofWest };
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    for (const cluster of [home, west]) console.error(cluster.lastWords());
  });

  after(async () => {
    await steady?.close();
    for (const cluster of clusters) await cluster.dispose({ keep: hasFailed });
  });

  it('adds a set under running clients and gateways without a failed call', async () => {
    const first = await CallLoad.start({ pattern: ONE_CALLER_EACH, endpoints: home.endpoints, uids: [2n], history });
    await using client = await SeqClient.connect({ endpoints: home.endpoints });
    await using ofWest = await SeqClient.connect({ endpoints: west.endpoints });
    try {
      await post(home, 'uids/3:next');
      await post(west, `uids/${SET_SIZE + 3}:next`);
      const { stderr } = await ok(home, `set add west --seeds ${west.storeEndpoints} --yes`);
      expect(stderr).to.include('save a new snapshot');
      // The new set's client and HTTP port still have a routing table in which that set serves keys.
      expect(await ofWest.nextManyKeys([KEY])).to.deep.equal([1n]);
      expectSeq(await post(west, 'keys:next', { key: KEY }), 2n);
      expectSeq(await client.next(SET_SIZE + 3), 2n);
      expect([await post(home, `uids/${SET_SIZE + 3}:next`), await post(west, 'uids/3:next')]).to.deep.equal([3n, 2n]);
      await expectOneKeyCounter();
    } finally {
      await first.close();
    }
    expect(failedOf(history.operations)).to.deep.equal([]);
    steady = await CallLoad.start({ pattern: ONE_CALLER_EACH, endpoints: home.endpoints, uids: UIDS, history });
  });

  it('changes the seeds of a set without a failed call', async () => {
    await ok(west, `set add west --seeds ${west.endpoints.join(',')} --yes`);
    const { sets } = JSON.parse((await ok(west, 'set list -o json')).stdout) as { sets: object[] };
    expect(sets[WEST]).to.deep.include({ seeds: west.endpoints, isConfirmed: true });
    await untilServed();
    expect(failedOf(history.operations)).to.deep.equal([]);
  });

  // Checks rule 38.
  it('rejects a key import into a --rehearsal cluster, and linking it to production', async () => {
    const { cluster: rehearsal } = await restore(WEST, await save(west), '--rehearsal');
    writeFileSync(rehearsal.path('keys.csv'), `biz_tag,max_id\n${KEY},9000000000\n`);
    const [imported, linked] = await Promise.all([
      run(rehearsal, `import --from csv --keys --file ${rehearsal.path('keys.csv')} --yes`),
      run(home, `set add west --seeds ${rehearsal.storeEndpoints} --replaces ${west.clusterId} --yes`),
    ]);
    await rehearsal.killAll();
    expect([imported.code, linked.code, linked.stderr.includes('is a rehearsal')], linked.stderr).to.deep.equal([
      2,
      2,
      true,
    ]);
    expect(await post(home, 'keys:next', { key: KEY })).to.equal(keySeqs.at(-1)! + 1n);
  });

  // Checks rule 37.
  it('reports a set that serves keys after a restore from before set add, until it is re-added', async () => {
    const seeds = west.endpoints;
    await west.killAll();
    expect(await statusOf(home)).to.deep.include({ code: 0, sets: ['west'] });
    const { cluster, notices } = await restore(WEST, early.west, '', seeds[0]);
    west = cluster;
    expect(notices).to.include('--member-of').and.include('no snapshot covers a later import');
    const { code, text } = await statusOf(home);
    expect([code, text.includes('serves keys too')], text).to.deep.equal([4, true]);
    await ok(home, `set add west --seeds ${west.storeEndpoints} --yes`);
    await expectLinked();
  });

  it('links a set that is restored a second time from one snapshot only with --replaces', async () => {
    const replaced = west;
    await west.killAll();
    west = (await restore(WEST, early.west, '--member-of main', undefined, 10n ** 12n)).cluster;
    expect((await ok(west, 'keys show')).stdout).to.include('serves no keys');
    const add = `set add west --seeds ${west.storeEndpoints} --yes`;
    const refused = await run(home, add);
    expect([refused.code, refused.stderr.includes(`--replaces ${replaced.clusterId}`)], refused.stderr).to.deep.equal([
      2,
      true,
    ]);
    await ok(home, `${add} --replaces ${replaced.clusterId}`);
    await expectLinked();
  });

  it('links a home set that was restored at new addresses from before it had a map', async () => {
    await home.killAll();
    home = (await restore(MAIN, early.home)).cluster;
    expect(await statusOf(west)).to.deep.include({ code: 0, sets: ['main'] });
    await ok(west, `set add main --seeds ${home.storeEndpoints} --yes`);
    await expectLinked();
  });

  it('links a home set again whose forced recovery has lost the map', async () => {
    await home.killAll();
    // Use the directory from before the last link, to simulate a surviving store that was behind.
    rmSync(home.dataDirOf('store-1'), { recursive: true });
    renameSync(`${home.path('restored')}/store-1`, home.dataDirOf('store-1'));
    const recovered = await home.run(
      'store',
      'recover',
      '--force-new-cluster',
      '--config',
      home.configOf('store-1'),
      '--confirm',
      home.clusterId,
    );
    expect(recovered.code, recovered.stderr).to.equal(0);
    await home.startAll();
    expect((await statusOf(west)).text).to.include('set main has no copy');
    await ok(home, `set add west --seeds ${west.storeEndpoints}`);
    expect((await statusOf(west)).sets).to.deep.equal([]);
    await untilServed();
    await expectOneKeyCounter();
  });

  it('returned unique, ordered numbers throughout', async () => {
    await steady.close();
    const { violations } = checkHistory(history.operations);
    expect(violations.length, markViolations(violations)).to.equal(0);
  });

  /**
   * Prepares a set's cluster. With `allocAddress`, a restored set reuses a seed address of the set that it replaces.
   */
  async function prepare(set: number, allocAddress?: string): Promise<TestCluster> {
    const geometry = { firstUid: set * SET_SIZE, lastUid: (set + 1) * SET_SIZE - 1, uidsPerSection: 100 };
    const cluster = await TestCluster.prepare({ stores: 1, allocs: 1, storeConfig: { geometry } });
    clusters.push(cluster);
    const httpListen = `127.0.0.1:${(await freePorts(1))[0]}`;
    gateways.set(cluster, httpListen);
    cluster.editConfig('alloc-1', (config) => ({ ...config, httpListen }));
    if (allocAddress !== undefined) cluster.moveAlloc('alloc-1', allocAddress);
    return cluster;
  }

  async function restore(set: number, file: string, flags = '', allocAddress?: string, bump = 10n ** 9n) {
    const cluster = await prepare(set, allocAddress);
    const where =
      `--config ${cluster.configOf('store-1')} --data-dir ` +
      `${cluster.path('restored')} --confirm ${cluster.clusterId}`;
    const { code, stderr } = await cluster.run(
      ...`snapshot restore ${file} ${where} --bump ${bump} ${flags}`.trim().split(' '),
    );
    expect(code, stderr).to.equal(0);
    cpSync(`${cluster.path('restored')}/store-1`, cluster.dataDirOf('store-1'), { recursive: true });
    await cluster.startAll();
    return { cluster, notices: stderr };
  }

  async function save(cluster: TestCluster): Promise<string> {
    const file = cluster.path(existsSync(cluster.path('early.snap')) ? 'late.snap' : 'early.snap');
    await ok(cluster, `snapshot save ${file}`);
    return file;
  }

  async function expectLinked(): Promise<void> {
    for (const status of await Promise.all([statusOf(home), statusOf(west)]))
      expect(status, status.text).to.deep.include({ code: 0, sets: [] });
    await untilServed();
    await expectOneKeyCounter();
  }

  async function expectOneKeyCounter(): Promise<void> {
    for (const cluster of [home, west, home, west]) {
      const seq = await post(cluster, 'keys:next', { key: KEY, strict: true });
      expect(seq > (keySeqs.at(-1) ?? 0n), violation(`${seq} after ${keySeqs.join(', ')}`)).to.equal(true);
      keySeqs.push(seq);
    }
  }

  async function untilServed(): Promise<void> {
    const fromNs = history.nowNs();
    const isServed = (uid: bigint): boolean => lastSeqsOf(since(history.operations, fromNs)).has(uid);
    await until('the running client gets numbers of both sets', LIMIT_MS, () => UIDS.every(isServed) || undefined);
  }

  async function statusOf(cluster: TestCluster) {
    const { code, stdout } = await run(cluster, 'cluster status -o json');
    const { setProblems } = JSON.parse(stdout) as { setProblems: { set: string }[] };
    return { code, sets: setProblems.map(({ set }) => set), text: JSON.stringify(setProblems) };
  }

  async function post(cluster: TestCluster, path: string, body: object = {}): Promise<bigint> {
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
    const response = await fetch(`http://${gateways.get(cluster)}/v1/${path}`, request);
    const text = await response.text();
    expect(response.status, text).to.equal(200);
    return BigInt((JSON.parse(text) as { seq: string }).seq);
  }
});

function run(cluster: TestCluster, line: string): Promise<Ran> {
  return cluster.run(...line.split(' '), '--endpoints', cluster.storeEndpoints);
}

async function ok(cluster: TestCluster, line: string): Promise<Ran> {
  const ran = await run(cluster, line);
  expect(ran.code, `${line}: ${ran.stderr}`).to.equal(0);
  return ran;
}
