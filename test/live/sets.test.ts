import { expect } from 'chai';
import { checkHistory } from '../../src/verify/check-history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { failedOf, lastSeqsOf, latencyMs, since } from '../harness/history/history-figures.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { pause, until } from '../harness/until.ts';
import { markViolations } from '../harness/violation.ts';

const SECTIONS = 6;
const UIDS_PER_SECTION = 100;
const SET_SIZE = SECTIONS * UIDS_PER_SECTION;
const DOWN_MS = 4_000;

/** Runs two independent sets of real processes. One client calls both, but is given the seeds of only one. */
describe('two sets, of which one is lost', function () {
  this.timeout(120_000);
  this.bail(true);
  const history = new History();
  const uidsOf = (set: number): bigint[] =>
    Array.from({ length: SECTIONS }, (_, at) => BigInt(set * SET_SIZE + at * UIDS_PER_SECTION));
  let east: TestCluster;
  let west: TestCluster;
  let steady: CallLoad;
  let hasFailed = false;

  before(async () => {
    const set = (number: number) => ({
      geometry: { firstUid: number * SET_SIZE, lastUid: (number + 1) * SET_SIZE - 1, uidsPerSection: UIDS_PER_SECTION },
    });
    [east, west] = await Promise.all([
      TestCluster.start({ stores: 1, allocs: 2, storeConfig: set(0) }),
      TestCluster.start({ stores: 1, allocs: 1, storeConfig: set(1) }),
    ]);
    const added = await east.run(
      'set',
      'add',
      'west',
      '--home',
      'east',
      '--seeds',
      west.storeEndpoints,
      '--yes',
      '--endpoints',
      east.storeEndpoints,
    );
    expect(added.code, added.stderr).to.equal(0);
    steady = await CallLoad.start({
      pattern: ONE_CALLER_EACH,
      endpoints: east.endpoints,
      uids: [...uidsOf(0), ...uidsOf(1)],
      history,
      clients: 2,
    });
    await until(
      'every uid of both sets was called',
      20_000,
      () => new Set(history.operations.map(({ uid }) => uid)).size === 2 * SECTIONS || undefined,
    );
    await pause(2_000);
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(east.lastWords());
    console.error(west.lastWords());
  });

  after(async () => {
    await steady?.close();
    await east?.dispose({ keep: hasFailed });
    await west?.dispose({ keep: hasFailed });
  });

  it('fails no call on the surviving set', async () => {
    const ofEast = ({ uid }: { readonly uid: bigint }): boolean => uid < BigInt(SET_SIZE);
    const quiet = history.operations.filter(ofEast);
    const fromNs = history.nowNs();
    await west.killAll();
    await pause(DOWN_MS);
    const down = since(history.operations, fromNs).filter(ofEast);
    const lost = history.operations.filter((call) => !ofEast(call) && call.invokedNs > fromNs);
    const answered = lost.filter(({ outcome }) => outcome.type === 'numbers');
    console.log(
      `      a whole set killed: ${down.length} calls on the other, ` +
        `${failedOf(down).length} failed, p99 ${latencyMs(down, 0.99).toFixed(1)} ms, ` +
        `${latencyMs(quiet, 0.99).toFixed(1)} ms before; ` +
        `${answered.length} calls on the lost one answered`,
    );
    expect(down.length).to.be.above(100);
    expect(failedOf(down)).to.deep.equal([]);
    expect(answered).to.deep.equal([]);
  });

  it('serves the lost set again after its restart, with unique, ordered numbers', async () => {
    await west.startAll();
    const fromNs = history.nowNs();
    await until('the lost set answers', 60_000, () => {
      const back = history.operations.filter(({ uid, invokedNs }) => uid >= BigInt(SET_SIZE) && invokedNs > fromNs);
      return lastSeqsOf(back).size === SECTIONS || undefined;
    });
    await steady.close();
    const { violations, answeredCount } = checkHistory(history.operations);
    console.log(`      ${answeredCount} operations checked`);
    expect(violations.length, markViolations(violations)).to.equal(0);
  });
});
