import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SYNC_PROBE_EVERY_MS, SyncProbe } from '../../../src/daemon/sync-probe.ts';
import { eventually } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

describe('SyncProbe', () => {
  it('reports a hung sync until a later one is fast, and starts no other meanwhile', async () => {
    const clock = new VirtualClock();
    const pending: (() => void)[] = [];
    const sync = () => new Promise<void>((resolve) => pending.push(resolve));
    const probe = new SyncProbe({ clock, dataDir: '/data', onFatal: () => expect.fail() }, sync);
    await clock.elapse(SYNC_PROBE_EVERY_MS + 20_000);
    expect([probe.syncMs, pending.length]).to.deep.equal([20_000, 1]);
    pending[0]!();
    await clock.elapse(SYNC_PROBE_EVERY_MS);
    expect(probe.syncMs).to.be.at.least(20_000);
    pending[1]!();
    await clock.elapse(1);
    expect(probe.syncMs).to.be.at.most(1);
  });

  it('touches a file without an extension, and does not create it again in an emptied directory', async () => {
    const [clock, dataDir] = [new VirtualClock(), temporaryFolder()];
    const probe = new SyncProbe({ clock, dataDir, onFatal: () => expect.fail() });
    // The age of a running sync grows with the clock, and the duration of a finished one does not.
    const namesAfterSync = async (): Promise<string[]> => {
      await clock.elapse(SYNC_PROBE_EVERY_MS);
      await eventually('the sync has ended', async () => {
        const before = probe.syncMs;
        await clock.elapse(1);
        expect(probe.syncMs).to.equal(before);
      });
      return readdirSync(dataDir);
    };
    expect(await namesAfterSync()).to.deep.equal(['sync-probe']);
    rmSync(join(dataDir, 'sync-probe'));
    expect(await namesAfterSync()).to.deep.equal([]);
  });

  for (const [code, fatalCount] of [
    ['EIO', 1],
    ['EROFS', 1],
    ['ENOENT', 0],
    ['EMFILE', 0],
  ] as const) {
    it(`${fatalCount === 1 ? 'calls' : 'does not call'} onFatal when a sync fails with ${code}`, async () => {
      const clock = new VirtualClock();
      const errors: unknown[] = [];
      const sync = () => Promise.reject(Object.assign(new Error(code), { code }));
      const probe = new SyncProbe({ clock, dataDir: '/data', onFatal: (error) => errors.push(error) }, sync);
      await clock.elapse(SYNC_PROBE_EVERY_MS + 1);
      probe.stop();
      expect(errors).to.have.length(fatalCount);
    });
  }
});
