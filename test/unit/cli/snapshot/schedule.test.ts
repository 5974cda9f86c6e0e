import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.js';
import { ageOf, nextDelayMs, snapshotList } from '../../../../src/cli/snapshot/schedule.js';
import { backupName } from '../../../../src/store/snapshot/retention.js';
import { usedCluster, writeSnapshot } from '../../store/snapshot/fixture.js';
import { TestFolder } from '../../store/storage/disk.js';

const DAY_MS = 86_400_000;

describe('the time between two backups', () => {
  it('is the interval, and a minute at most after one that failed', () => {
    expect([DAY_MS, 30_000].map((everyMs) => [nextDelayMs(everyMs, false), nextDelayMs(everyMs, true)])).to.deep.equal([
      [DAY_MS, 60_000],
      [30_000, 30_000],
    ]);
  });
});

describe('the age of a backup', () => {
  it('is not known when the clock that it was taken by was ahead', () => {
    expect(ageOf(1_000, 5_000)).to.equal(4_000);
    expect(ageOf(5_000, 1_000), 'clocks of two machines differ a little').to.equal(-4_000);
    expect(ageOf(DAY_MS, 0)).to.equal(undefined);
  });

  it('is told by the list, which takes none of a time to come for a young one', async () => {
    const folder = await TestFolder.make();
    try {
      const nowMs = systemClock.wallMs();
      const list = async () => {
        const said: string[] = [];
        const output = { out: (text: string) => void said.push(text), talk: (line: string) => void said.push(line) };
        const code = await snapshotList({ folder: folder.path, maxAgeMs: DAY_MS, output: 'table' }, output);
        return { code, said: said.join('') };
      };
      await writeSnapshot(folder.in(backupName(nowMs + 300 * DAY_MS)), usedCluster(), { takenAtMs: nowMs + 300 * DAY_MS });
      const ahead = await list();
      expect(ahead.code).to.equal(4);
      expect(ahead.said).to.include('was ahead').and.to.include('no good snapshot whose age is known');
      await writeSnapshot(folder.in(backupName(nowMs - 1_000)), usedCluster(), { takenAtMs: nowMs - 1_000 });
      expect((await list()).code).to.equal(0);
    } finally {
      await folder.remove();
    }
  });
});
