import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../../../src/base/errors.ts';
import { readSnapshotFile } from '../../../../src/store/snapshot/file.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('a large file that is no snapshot', () => {
  it('is refused without being loaded', async () => {
    const folder = temporaryFolder();
    const file = join(folder, 'video');
    writeFileSync(file, '');
    truncateSync(file, 200_000_000);
    const before = process.memoryUsage().arrayBuffers;
    expect(await readSnapshotFile(file).catch(messageOf)).to.include('is not a seqsvr snapshot');
    expect(process.memoryUsage().arrayBuffers - before).to.be.below(50_000_000);
  });
});
