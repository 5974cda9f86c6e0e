import { expect } from 'chai';
import { ClassicLevel } from 'classic-level';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import type { DiskStorage } from '../../../../src/store/storage/raft-storage.ts';
import { NOTHING, openAt, TestFolder } from './disk.ts';

const ENTRY_BYTES = 1024 * 1024;
const ENTRY_COUNT = 66;

describe('DiskStorage with a log that is larger than its cache', () => {
  let folder: TestFolder;
  let storage: DiskStorage;

  before(async () => {
    folder = await TestFolder.make();
    ({ storage } = await openAt(folder.in('data')));
    for (let index = 1; index <= ENTRY_COUNT; index++) {
      const data = Buffer.alloc(ENTRY_BYTES, index);
      await storage.write({ ...NOTHING, entries: [{ index, term: 1, type: 'normal', data }] });
    }
  });

  after(async () => {
    await storage.close();
    await folder.remove();
  });

  it('reads an old entry from LevelDB', () => {
    const [entry] = storage.entries(1, 1, 0);
    expect(Buffer.alloc(ENTRY_BYTES, 1).equals(entry!.data)).to.equal(true);
  });

  it('throws CorruptionError if LevelDB finds an old entry corrupt', () => {
    ClassicLevel.prototype.getSync = () => {
      throw Object.assign(new Error('Corruption: block checksum mismatch'), { code: 'LEVEL_CORRUPTION' });
    };
    try {
      expect(() => storage.entries(2, 2, 0)).to.throw(CorruptionError, 'log chunk 2 cannot be read');
    } finally {
      // The real method is inherited.
      Reflect.deleteProperty(ClassicLevel.prototype, 'getSync');
    }
  });
});
