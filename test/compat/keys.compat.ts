import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.js';
import { SeqClient } from '../../src/client/client.js';
import { checkHistory } from '../../src/verify/check-history.js';
import { TestCluster } from '../harness/cluster/cluster.js';
import { History } from '../harness/history/history.js';
import { PROGRAM } from '../harness/cluster/node-process.js';
import { pause, until } from '../harness/until.js';
import { projectRoot } from '../harness/project-root.js';
import { figure } from '../harness/figure.js';
import { clientOf, describeEachRelease, hasKeys, type Release, releasedOrSkip } from '../harness/releases/released.js';
import { Seqctl } from '../harness/releases/seqctl.js';
import { CallLoad, EVERY_CLIENT } from '../harness/load/call-load.js';
import { markViolations, violation } from '../harness/violation.js';
import { expectSeq } from '../harness/expect-seq.js';

const GEOMETRY = { firstUid: 0, lastUid: 1_199, uidsPerSection: 100 };
const UIDS = Array.from({ length: 12 }, (_, section) => BigInt(section * 100));
/** The first keys read like the uids, whose counters would jump if a node mixed them up. */
const KEYS = [...UIDS.map(String), 'inbox/ada', 'caf\u00e9', 'cafe\u0301', 'k'.repeat(512)];
const ROUND_PAUSE_MS = 20;
const HEALTHY_LIMIT_MS = 60_000;

describeEachRelease('keys and readers with a release without them', defineSuite, (release) => !hasKeys(release));

/** One cluster is upgraded while a released client counts uids on it without a break. */
function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(300_000);
  this.bail(true);
  const history = new History();
  let cluster: TestCluster;
  let client: SeqClient;
  let load: CallLoad;
  let old: Seqctl;
  let current: Seqctl;
  let roundCount = 0n;
  const refusal = (line: string) => current.ok(line, cluster.storeEndpoints).then(() => 'it succeeded', messageOf);

  before(async function () {
    const released = await releasedOrSkip(this, release);
    [old, current] = [await Seqctl.of(released.root, release), await Seqctl.of(projectRoot)];
    cluster = await TestCluster.start({ program: released.main, allocs: 2, storeConfig: { geometry: GEOMETRY } });
    const module = await clientOf(released);
    load = await CallLoad.start({
      pattern: EVERY_CLIENT,
      clients: { released: module },
      endpoints: cluster.endpoints,
      uids: UIDS,
      history,
    });
    client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: 20_000 });
  });

  afterEach(function () {
    if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
  });

  after(async () => {
    await load?.close();
    await client?.close();
    await cluster?.dispose();
  });

  it('writes and follows on released servers, and misses no slow writer', async () => {
    const counter = client.uid(7n);
    const stored: bigint[] = [];
    const read: bigint[] = [];
    const writes = Promise.all(
      [2_000, 0].map((delayMs) => counter.write((seq) => pause(delayMs).then(() => void stored.push(seq)))),
    );
    for await (const { after, upTo } of counter.follow(0n)) {
      read.push(...stored.filter((seq) => seq > after && seq <= upTo));
      if (upTo >= 2n) break;
    }
    expect(read, violation('the follower missed a record')).to.have.members(await writes);
    expect(stored).to.deep.equal([2n, 1n]);
  });

  it('enables keys only after the upgrade and the level raise, and names outdated nodes', async () => {
    expect(await client.key('0').next().catch(messageOf)).to.include('seqctl keys enable');
    for (const line of ['keys enable --yes', 'lease set --write-timeout 20s --yes'])
      expect(await refusal(line)).to.match(/ended with 2.*store-1.*store-2.*store-3/s);
    await restart(cluster.storeNames);
    // A new leader learns the version of an AllocSvr from its next renewal.
    const named = await until('the refusal names both AllocSvrs', HEALTHY_LIMIT_MS, async () => {
      const message = await refusal('keys enable --yes');
      return /not every AllocSvr has reported|\. alloc-\d runs 0\.1\.0:/.test(message) ? undefined : message;
    });
    expect(named).to.include('alloc-1 runs 0.1.0, alloc-2 runs 0.1.0');
    await restart(cluster.allocNames);
    expect(await refusal('keys enable --yes')).to.include('seqctl cluster level raise');
    for (const line of [
      'cluster level raise --yes --timeout 30s',
      'keys enable --yes',
      'lease set --write-timeout 20s --yes',
    ])
      await current.ok(line, cluster.storeEndpoints);
    await countKeys();
  });

  it('shows only uid sections to the released seqctl, which can still move and rebalance', async () => {
    // The AllocSvr that restarted last may not have its share yet.
    await current.ok('section rebalance --yes', cluster.storeEndpoints);
    await current.ok('section move 12..267 --to alloc-1 --yes', cluster.storeEndpoints);
    for (const line of [
      'section move 0..11 --to alloc-1 --yes',
      'section rebalance --yes',
      'cluster status',
      'arbiter status',
      'route explain 1199',
    ])
      await old.ok(line, cluster.storeEndpoints);
    const { routes } = await old.ok('route show', cluster.storeEndpoints);
    const { sections } = await old.ok('section list', cluster.storeEndpoints);
    for (const rows of [routes, sections])
      expect((rows as object[]).at(-1)).to.include({ lastSection: 11, lastUid: '1199' });
    await countKeys();
  });

  it('restarts every node with keys in use, and no key fails or jumps', async function () {
    const stop = new AbortController();
    const counting = (async () => {
      while (!stop.signal.aborted) await countKeys().then(() => pause(ROUND_PAUSE_MS));
    })();
    const restarting = restart(cluster.storeNames)
      .then(() => restart(cluster.allocNames))
      .finally(() => stop.abort());
    expect(
      (await Promise.allSettled([counting, restarting])).flatMap((end) =>
        end.status === 'rejected' ? messageOf(end.reason) : [],
      ),
    ).to.deep.equal([]);
    figure(this, `${KEYS.length} keys counted to ${roundCount}, 0 jumps`);
  });

  it('gave the released client unique, ordered numbers, without a failure or a jump', async function () {
    await load.close();
    const { violations, answeredCount } = checkHistory(history.operations);
    figure(this, `${violations.length} violations in ${answeredCount.toLocaleString('en')} answers`);
    expect([violations, load.skips().jumps], markViolations(violations)).to.deep.equal([[], []]);
    expect(answeredCount).to.equal(history.operations.length);
  });

  /** Restarts the nodes with this program, one after another. */
  async function restart(names: readonly string[]): Promise<void> {
    for (const name of names) {
      expect(await cluster.stop(name), name).to.equal(0);
      cluster.useProgram(name, PROGRAM);
      await cluster.start(name);
      await until(
        'the cluster is healthy',
        HEALTHY_LIMIT_MS,
        async () => (await current.run(['cluster', 'status'], cluster.storeEndpoints)).code === 0 || undefined,
      );
    }
  }

  /** Two of these few keys share a slot in about one run of 500,000. */
  async function countKeys(): Promise<void> {
    roundCount += 1n;
    expectSeq(
      await Promise.all(KEYS.map((key) => client.key(key).next())),
      KEYS.map(() => roundCount),
    );
  }
}
