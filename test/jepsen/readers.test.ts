import { expect } from 'chai';
import type { TestCluster } from '../harness/cluster/cluster.js';
import { runLoad, showLoad } from './readers/load.js';
import { startCluster } from './readers/service.js';

const SETTINGS = { writeTimeoutMs: 1_000, seed: 1 };

describe('8 writer processes and 50 readers on a real cluster', function () {
  this.timeout(300_000);
  let cluster: TestCluster;

  before(async () => {
    cluster = await startCluster(SETTINGS.writeTimeoutMs);
  });

  afterEach(function () {
    if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
  });

  after(() => cluster?.dispose());

  it('miss records with plain next, even without a fault', async () => {
    const result = await runLoad(cluster, { ...SETTINGS, recordCount: 5_000, isPlain: true, hasFaults: false });
    console.log(`      ${showLoad(result)}`);
    expect(result.missedCount).to.be.above(0);
  });

  it('miss none of 100,000 with write and follow, through slow writers, crashes, drains and pauses', async () => {
    const result = await runLoad(cluster, { ...SETTINGS, recordCount: 100_000, isPlain: false, hasFaults: true });
    console.log(`      ${showLoad(result)}`);
    expect(result.missedCount).to.equal(0);
    expect(result.lateCount, 'some writers were late').to.be.above(0);
  });
});
