import { chmodSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { bytesIn, DiskMonitor, DISK_CHECK_EVERY_MS, storeAlarms } from '../../../src/daemon/alarms.ts';
import { ActiveAlarms } from '../../../src/model/alarms.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const GIB = 1_073_741_824;

describe('DiskMonitor', () => {
  it('raises NOSPACE each time free space becomes low, but not again while it stays low', async () => {
    const alarms = new ActiveAlarms();
    const clock = new VirtualClock();
    let freeBytes: number | undefined = 9 * GIB;
    const space = () => Promise.resolve(freeBytes === undefined ? undefined : { freeBytes, sizeBytes: 10 * GIB });
    const watch = new DiskMonitor(
      { alarms, clock, observe: () => undefined, folder: '/data' },
      { space, bytesIn: () => Promise.resolve(5), deletedFile: () => Promise.resolve(undefined) },
    );
    const look = async (free: number | undefined): Promise<string[]> => {
      freeBytes = free;
      await clock.elapse(DISK_CHECK_EVERY_MS);
      return alarms.alarms.map(({ kind, what }) => `${kind} ${what}`);
    };
    expect(await look(9 * GIB)).to.deep.equal([]);
    expect(await look(GIB / 2)).to.deep.equal(['NOSPACE 512 of 10240 MiB are free at /data']);
    expect(watch.usage).to.deep.equal({ dataBytes: 5, freeBytes: GIB / 2 });
    alarms.disarm(undefined);
    expect(await look(GIB / 4), 'somebody knows').to.deep.equal([]);
    expect([await look(undefined), watch.usage], 'nobody can say').to.deep.equal([[], undefined]);
    expect(await look(9 * GIB)).to.deep.equal([]);
    expect(await look(GIB / 4), 'once more').to.have.length(1);
    watch.stop();
    alarms.disarm(undefined);
    await look(9 * GIB);
    expect(await look(GIB / 4), 'nobody looks any more').to.deep.equal([]);
  });

  it('raises an alarm for a deleted file, and again after it was disarmed', async () => {
    const [alarms, clock] = [new ActiveAlarms(), new VirtualClock()];
    const queries = {
      space: () => Promise.resolve(undefined),
      bytesIn: () => Promise.resolve(0),
      deletedFile: () => Promise.resolve('/data/marker'),
    };
    const watch = new DiskMonitor({ alarms, clock, observe: storeAlarms(alarms, clock), folder: '/data' }, queries);
    for (let round = 0; round < 2; round++) {
      await clock.elapse(DISK_CHECK_EVERY_MS);
      expect(alarms.disarm(undefined).map(({ kind, what }) => `${kind} ${what}`)).to.match(
        /^DELETED \/data\/marker was deleted/,
      );
    }
    watch.stop();
  });

  it('bytesIn sums file sizes recursively, and returns 0 for a missing folder', async () => {
    const folder = temporaryFolder();
    mkdirSync(join(folder, 'db'));
    writeFileSync(join(folder, 'a'), '123');
    writeFileSync(join(folder, 'db', 'b'), '4567');
    expect([await bytesIn(folder), await bytesIn(join(folder, 'none'))]).to.deep.equal([7, 0]);
  });

  it('bytesIn skips an unreadable subfolder such as lost+found', async function () {
    const folder = temporaryFolder();
    const isRoot = process.getuid?.() === 0;
    try {
      writeFileSync(join(folder, 'a'), '123');
      mkdirSync(join(folder, 'lost+found'), { mode: 0 });
      chmodSync(folder, 0o755);
      // Root reads everything.
      if (isRoot) process.seteuid?.(65_534);
      expect(await bytesIn(folder)).to.equal(3);
    } finally {
      if (isRoot) process.seteuid?.(0);
      chmodSync(join(folder, 'lost+found'), 0o700);
    }
  });
});
