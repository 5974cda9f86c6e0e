import { expect } from 'chai';
import { runSeeds } from '../pool.js';

describe('runSeeds', () => {
  it('replaces a thread after its share of seeds, and runs each remaining seed once', async () => {
    const seeds: number[] = [];
    let threadCount = 0;
    const onWorker = () => (threadCount += 1);
    process.on('worker', onWorker);
    await runSeeds({
      first: 1,
      count: 4,
      done: new Set([2]),
      mode: 'slow',
      workerCount: 1,
      seedsPerWorker: 2,
      onSummary: ({ seed }) => {
        seeds.push(seed);
        return false;
      },
    }).finally(() => process.off('worker', onWorker));
    expect(seeds).to.deep.equal([1, 3, 4]);
    expect(threadCount).to.equal(2);
  });
});
