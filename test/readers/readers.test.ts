import { expect } from 'chai';
import { MemorySeqServer } from '../../src/client/testing.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { runLoad, showLoad } from './load.ts';
import { connect, countMissed, Reader, startCluster, Table } from '../harness/load/reader-service.ts';

const SETTINGS = { writeTimeoutMs: 1_000, seed: 1 };

describe('countMissed of the reader load', function () {
  this.timeout(30_000);

  it('counts a record once if it is stored after its readers have passed its number', async () => {
    await using server = await MemorySeqServer.start();
    await using client = await connect([server.address]);
    const [counter, table, done] = [client.uid(0), new Table(), new AbortController()];
    const readers = [new Reader(table), new Reader(table)];
    const following = readers.map((reader) => reader.follow(counter, done.signal));
    const store = (seq: bigint): void => {
      table.insert(Number(seq));
      table.owed.add(Number(seq));
    };
    const planted = await counter.write(() => undefined);
    await counter.write(store);
    await until('the readers catch up', 20_000, () => readers.every(({ isCaughtUp }) => isCaughtUp) || undefined);
    done.abort();
    await Promise.all(following);

    expect(countMissed(readers)).to.equal(0);
    store(planted);
    expect(countMissed(readers)).to.equal(1);
  });
});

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

  // Checks rule 46.
  it('miss none of 100,000 with write and follow, through slow writers, crashes, drains and pauses', async () => {
    const result = await runLoad(cluster, { ...SETTINGS, recordCount: 100_000, isPlain: false, hasFaults: true });
    console.log(`      ${showLoad(result)}`);
    expect(result.missedCount, violation('missed records')).to.equal(0);
    expect(result.lateCount, 'some writers were late').to.be.above(0);
  });
});
