import { TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { rollOutTypo, underLoad } from './procedures.ts';

/** A busy machine may delay a reader for seconds. A reader that stalls waits for the write timeout, which is longer. */
const READER_DELAY_MAX_MS = 10_000;

/**
 * `npx mocha test/deploy/procedures.long.ts` runs all procedures, and `node test/compat/main.ts` follows the manual
 * through upgrades and rollbacks.
 */
describe("the manual's rolling restart", function () {
  this.timeout(180_000);
  let cluster: TestCluster | undefined;

  after(() => cluster?.dispose());

  it('stops at the first AllocSvr with a bad config, and disturbs no caller or reader', async () => {
    const geometry = { firstUid: 0, lastUid: 4_799_999, uidsPerSection: 100_000 };
    cluster = await TestCluster.start({ stores: 1, allocs: 2, storeConfig: { awaitAllocs: 2, geometry } });
    const roll = { cluster, program: PROGRAM };
    await underLoad(roll, () => rollOutTypo(roll, ['alloc-1', 'alloc-2']), { readerDelayMaxMs: READER_DELAY_MAX_MS });
  });
});
