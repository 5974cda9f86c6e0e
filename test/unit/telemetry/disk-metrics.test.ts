import { expect } from 'chai';
import { Metrics } from '../../../src/telemetry/metrics.ts';
import { addDiskMetrics } from '../../../src/telemetry/store-metrics.ts';
import { readPage } from '../../harness/interfaces/metrics-page.ts';
import { eventually, nextTurn } from '../../harness/until.ts';

describe('addDiskMetrics', () => {
  const shown = async (metrics: Metrics): Promise<(number | undefined)[]> => {
    const page = readPage(await metrics.render());
    return ['seqsvr_store_disk_free_bytes', 'seqsvr_store_disk_size_bytes'].map((name) =>
      page.get(name)?.samples.get(name),
    );
  };
  const make = (): Metrics => new Metrics({ version: 'x', hasProcess: false });

  it('exports the free and total bytes of the disk, and refreshes them on each scrape', async () => {
    const metrics = make();
    let freeBytes = 5;
    addDiskMetrics(metrics, '/data', (folder) => Promise.resolve({ freeBytes, sizeBytes: folder.length }));
    await nextTurn();
    expect(await shown(metrics)).to.deep.equal([5, 5]);
    freeBytes = 4;
    await shown(metrics);
    expect(await shown(metrics)).to.deep.equal([4, 5]);
  });

  it('renders while the disk query hangs, and starts no second query', async () => {
    const metrics = make();
    let askCount = 0;
    addDiskMetrics(metrics, '/data', () => {
      askCount += 1;
      return new Promise(() => undefined);
    });
    await shown(metrics);
    expect([await shown(metrics), askCount]).to.deep.equal([[0, 0], 1]);
  });

  it('exports 0 for a missing folder, and the real disk size for an existing one', async () => {
    const [missing, real] = [make(), make()];
    addDiskMetrics(missing, '/nowhere/at/all');
    addDiskMetrics(real, '.');
    await eventually('the size is known', async () => expect((await shown(real))[1]).to.be.above(0));
    expect(await shown(missing)).to.deep.equal([0, 0]);
    const [free = 0, size = 0] = await shown(real);
    expect(size).to.be.greaterThan(free);
    expect(free).to.be.greaterThan(0);
  });
});
