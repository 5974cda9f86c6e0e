import { closeSync, mkdirSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { CHECK_EVERY_MS, watchDataDir } from '../../../../src/cli/dev/data-dir.ts';
import { PidFile } from '../../../../src/cli/dev/pid-file.ts';
import { rotateLog, LOG_BYTES_MAX, openLog } from '../../../../src/daemon/supervisor.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('the data folder of a running dev cluster', () => {
  let folder: string;
  let log: string;
  beforeEach(() => {
    folder = temporaryFolder();
    log = join(folder, 'a.log');
  });

  it('watchDataDir rotates an open log above LOG_BYTES_MAX without losing the last lines', async () => {
    const clock = new VirtualClock();
    const watch = watchDataDir({ clock, pidFile: { isOwned: true }, logFiles: [log, join(folder, 'none.log')] });
    const fd = openLog(log) as number;
    writeSync(fd, 'x'.repeat(LOG_BYTES_MAX));
    await clock.elapse(CHECK_EVERY_MS);
    expect(readFileSync(log).length, 'as long as it may be').to.equal(LOG_BYTES_MAX);
    writeSync(fd, 'last\n');
    await clock.elapse(CHECK_EVERY_MS);
    writeSync(fd, 'next\n');
    closeSync(fd);
    watch.stop();
    expect(readFileSync(log, 'utf8')).to.equal('next\n');
    expect(readFileSync(`${log}.1`, 'utf8').endsWith('xlast\n')).to.equal(true);
  });

  it("openLog keeps the previous log as .1, and returns 'ignore' if the folder is missing", () => {
    for (const line of ['one', 'two']) {
      const fd = openLog(log) as number;
      writeSync(fd, line);
      closeSync(fd);
    }
    expect([readFileSync(`${log}.1`, 'utf8'), readFileSync(log, 'utf8')]).to.deep.equal(['one', 'two']);
    expect(openLog(join(folder, 'deleted', 'a.log'))).to.equal('ignore');
    rotateLog(join(folder, 'deleted', 'a.log'));
  });

  it('watchDataDir reports a folder that was deleted or replaced by that of another cluster', async () => {
    const clock = new VirtualClock();
    const data = join(folder, 'data');
    for (const isBegunAgain of [false, true]) {
      mkdirSync(data);
      const pidFile = PidFile.acquire(join(data, 'pid'));
      const watch = watchDataDir({ clock, pidFile, logFiles: [] });
      let reason: string | undefined;
      void watch.gone.then((why) => (reason = why));
      await clock.elapse(CHECK_EVERY_MS * 3);
      expect(reason).to.equal(undefined);
      rmSync(data, { recursive: true });
      let others: string | undefined;
      if (isBegunAgain) {
        mkdirSync(data);
        others = JSON.stringify({ pid: 1, startedAt: '', children: [] });
        writeFileSync(join(data, 'pid'), others);
      }
      await clock.elapse(CHECK_EVERY_MS);
      expect(reason).to.equal('its data folder was deleted');
      watch.stop();
      pidFile.setChildren([1, 2]);
      pidFile[Symbol.dispose]();
      if (others !== undefined)
        expect(readFileSync(join(data, 'pid'), 'utf8'), 'what belongs to the other one stays').to.equal(others);
    }
  });
});
