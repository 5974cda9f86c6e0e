import { appendFileSync, readdirSync, renameSync } from 'node:fs';
import { expect } from 'chai';
import { messageOf } from '../../../../src/base/errors.ts';
import { openDatabase, toCorruption } from '../../../../src/store/storage/classic-level.ts';
import { openDataDir } from '../../../../src/store/storage/data-dir.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { IS_WINDOWS, onPlatform, symlinkOrSkip } from '../../../harness/platform.ts';
import { skip } from '../../../harness/skip.ts';
import { onEachSync } from '../../../harness/sync-record.ts';
import { NODE } from './disk.ts';
import { StorageFixture } from './fixture.ts';

describe('LevelDB on each platform', () => {
  let fixture: StorageFixture;
  const fileLike = (pattern: RegExp): string =>
    `${fixture.path}/db/${readdirSync(`${fixture.path}/db`).find((name) => pattern.test(name))}`;

  beforeEach(async () => {
    fixture = await StorageFixture.make();
    await fixture.filled();
  });
  afterEach(() => fixture.remove());

  it('acknowledges a batch on macOS only after a flush that follows the write', async function () {
    if (IS_WINDOWS) skip(this, 'Windows cannot sync a directory as macOS does');
    const database = await openDatabase(await openDataDir(fixture.path, NODE));
    const write = (byte: number) =>
      onEachSync(
        () => Promise.reject(new Error(`flush after ${database.getSync('key')?.[0]}`)),
        () => database.batch([{ type: 'put', key: 'key', value: Uint8Array.of(byte) }], { sync: true }),
      ).catch(messageOf);
    const outcomes = [await onPlatform('linux', () => write(1)), await onPlatform('darwin', () => write(2))];
    await database.close();
    expect(outcomes).to.deep.equal([undefined, 'flush after 2']);
  });

  it('keeps a write-ahead log that could not be opened', async function () {
    const [log, aside] = [fileLike(/\.log$/), fixture.folder.in('aside')];
    renameSync(log, aside);
    // Unlike a permission, a loop of links also stops root.
    symlinkOrSkip(this, { path: log, target: log });
    expect(await fixture.opened().catch((error: unknown) => error)).to.include({ syscall: 'open' });
    renameSync(aside, log);
    expect((await fixture.opened()).storage.lastIndex).to.equal(8);
  });

  it('keeps a copy of a torn write-ahead log until the next write, and none of an intact one', async () => {
    const copies = () => readdirSync(`${fixture.path}/db`).filter((name) => name.endsWith('.damaged')).length;
    const counts: number[] = [];
    for (const isTorn of [false, false, true]) {
      if (isTorn) appendFileSync(fileLike(/\.log$/), 'half a record');
      const database = await openDatabase(await openDataDir(fixture.path, NODE));
      counts.push(copies());
      await database.batch([{ type: 'put', key: 'key', value: new Uint8Array(100_000) }], { sync: true });
      await database.close();
    }
    expect([...counts, copies()]).to.deep.equal([0, 0, 1, 0]);
  });

  it('takes a missing manifest for corruption, but not a busy one, in any language', () => {
    for (const [message, isCorruption] of [
      [`${fileLike(/^MANIFEST/)}: Der Prozess kann nicht auf die Datei zugreifen.\r\n`, false],
      [`${fileLike(/^MANIFEST/)}: Resource busy`, false],
      [`${fileLike(/^MANIFEST/)}: Device or resource busy`, false],
      [`${fixture.path}/db/MANIFEST-999999: Le fichier est introuvable.\r\n`, true],
    ] as const) {
      const error = toCorruption(new Error(`IO error: ${message}`), 'open');
      expect(error instanceof CorruptionError, message).to.equal(isCorruption);
    }
  });
});
