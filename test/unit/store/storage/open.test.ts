import { readdir, readFile, rm } from 'node:fs/promises';
import { expect } from 'chai';
import type { ClassicLevel } from 'classic-level';
import { SeqError } from '../../../../src/base/errors.ts';
import { NEWEST_LEVEL, UnknownLevelError } from '../../../../src/model/cluster-level.ts';
import type { StateWrite } from '../../../../src/raft/driver/ports.ts';
import { EMPTY_CONF_STATE } from '../../../../src/raft/types.ts';
import { LevelRecord } from '../../../../src/rpc/gen/seqsvr/v1/log.ts';
import { LEVEL_KEY } from '../../../../src/store/state/state.ts';
import { findDeletedFile, findIdentity, openDataDir } from '../../../../src/store/storage/data-dir.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import {
  encodeApplied,
  encodeHardState,
  encodeIdentity,
  encodeOwner,
  encodeStart,
} from '../../../../src/store/storage/layout.ts';
import { DiskStorage } from '../../../../src/store/storage/raft-storage.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';
import { IS_WINDOWS } from '../../../harness/platform.ts';
import { skip } from '../../../harness/skip.ts';
import { contentOf, copyTo, fail, NODE, NOTHING, openAt, rewrite, type TestFolder } from './disk.ts';
import { expectError, flipped, hard, StorageFixture, spyOnDisk } from './fixture.ts';

describe('DiskStorage, opening', () => {
  let fixture: StorageFixture;
  let folder: TestFolder;
  let path: string;

  beforeEach(async () => {
    fixture = await StorageFixture.make();
    ({ folder, path } = fixture);
  });

  afterEach(() => fixture.remove());

  for (const [folderName, file] of [
    ['', /^identity/],
    ['', /^marker/],
    ['', /^db$/],
    ['db', /^CURRENT/],
    ['db', /^MANIFEST/],
    ['db', /\.log$/],
  ] as const) {
    it(`findDeletedFile detects the deletion of ${String(file)} from an open storage`, async function () {
      if (IS_WINDOWS && !/identity|CURRENT/.test(file.source)) skip(this, 'Windows cannot delete an open file');
      const { storage } = await DiskStorage.open(await openDataDir(path, NODE), { type: 'joining' }, fail);
      try {
        expect(await findDeletedFile(path)).to.equal(undefined);
        for (const name of await readdir(`${path}/${folderName}`))
          if (file.test(name)) await rm(`${path}/${folderName}/${name}`, { recursive: true });
        expect(await findDeletedFile(path)).to.include(path);
      } finally {
        await storage.close();
      }
    });
  }

  describe('a new directory', () => {
    it('starts a founding member after entry 1, committed and applied, with sorted voters', async () => {
      const begin = { type: 'founding', voters: [3, 1, 20, 2] } as const;
      for (const again of [begin, { type: 'joining' } as const]) {
        const found = await DiskStorage.open(await openDataDir(path, NODE), again, fail);
        const { storage, hardState, appliedIndex, confState, state } = found;
        expect([
          storage.firstIndex,
          storage.lastIndex,
          storage.termAt(1),
          storage.termAt(0),
          appliedIndex,
          state.size,
        ]).to.deep.equal([2, 1, 1, undefined, 1, 0]);
        expect(hardState).to.deep.equal({ term: 1, votedFor: undefined, commitIndex: 1 });
        expect(confState).to.deep.equal({ ...EMPTY_CONF_STATE, voters: [1, 2, 3, 20] });
        await storage.close();
      }
    });

    it('starts a joining member with an empty log, hard state and configuration', async () => {
      const { storage, hardState, appliedIndex, confState } = await fixture.opened();
      expect([storage.firstIndex, storage.lastIndex, storage.termAt(0), appliedIndex]).to.deep.equal([1, 0, 0, 0]);
      expect([hardState, confState]).to.deep.equal([hard({}), EMPTY_CONF_STATE]);
    });

    it('chains the first chunk to the start record, and fails with CorruptionError on a mismatch', async () => {
      const founder = await DiskStorage.open(await openDataDir(path, NODE), { type: 'founding', voters: [1] }, fail);
      await founder.storage.write({ ...NOTHING, entries: entriesOf([1], 2) });
      await founder.storage.close();
      await fixture.tamper((db) =>
        db.batch([
          {
            type: 'put',
            key: 'start',
            value: encodeStart({ firstIndex: 2, termBefore: 1, hashBefore: new Uint8Array(16) }),
          },
        ]),
      );
      await expectError(openAt(path), CorruptionError, 'log chunk 2 does not follow the one before it');
    });
  });

  describe('a compacted log', () => {
    /** Entries 1 to 8, applied to 7, compacted to 4; closed. */
    async function compacted(): Promise<void> {
      await fixture.filled();
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, hardState: hard({ term: 2, votedFor: 3, commitIndex: 7 }), compactTo: 5 });
      expect(storage.firstIndex).to.equal(5);
      await fixture.close();
    }

    it('fails with CorruptionError if the start record is missing, corrupt or outdated', async () => {
      await fixture.filled();
      let old: Uint8Array | undefined;
      await fixture.tamper(async (db) => void (old = await db.get('start')));
      await rm(path, { recursive: true });
      await compacted();
      for (const [change, why] of [
        [(db) => db.del('start'), 'the start of the log is gone'],
        [async (db) => db.put('start', flipped((await db.get('start'))!)), 'start of the log is not as it was written'],
        [(db) => db.put('start', old!), 'hole'],
      ] as readonly (readonly [(database: ClassicLevel<string, Uint8Array>) => Promise<void>, string])[]) {
        await copyTo(path, folder.in('good'));
        await fixture.tamper(change);
        await expectError(openAt(path), CorruptionError, why);
        await copyTo(folder.in('good'), path);
      }
    });

    it('fails with CorruptionError if the commit or applied index is below the compaction point', async () => {
      await compacted();
      const applied = encodeApplied({ index: 3, digest: new Uint8Array(16), confState: EMPTY_CONF_STATE });
      await fixture.tamper((db) => db.put('hard', encodeHardState(hard({ term: 2, votedFor: 3, commitIndex: 3 }))));
      await expectError(openAt(path), CorruptionError, 'the log begins at 5 but only 3 was committed');
      await fixture.tamper((db) => db.put('hard', encodeHardState(hard({ term: 2, votedFor: 3, commitIndex: 7 }))));
      await fixture.tamper((db) => db.put('applied', applied));
      await expectError(openAt(path), CorruptionError, 'the log begins at 5 but only 3 was applied');
    });

    it('accepts a marker that lags behind the compaction point', async () => {
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([1, 1]) });
      await fixture.close();
      const marker = await readFile(folder.in('data', 'marker'));
      await rm(path, { recursive: true });
      await compacted();
      await rewrite(folder.in('data', 'marker'), () => marker);
      expect((await fixture.opened()).storage.lastIndex).to.equal(8);
    });

    // Checks Raft hazard 33.
    it('delays compaction until the commit index is on disk', async () => {
      await fixture.filled();
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, compactTo: 7 });
      expect(storage.firstIndex).to.equal(1);
      await storage.write({ ...NOTHING, hardState: hard({ term: 2, votedFor: 3, commitIndex: 5 }), compactTo: 7 });
      expect(storage.firstIndex).to.equal(5);
    });

    it('writes nothing for a compaction that has nothing to remove', async () => {
      await compacted();
      const { storage } = await fixture.opened();
      const { steps, restore } = await spyOnDisk(folder.in('spare'));
      try {
        await storage.write({ ...NOTHING, compactTo: 5 });
        expect(steps).to.deep.equal([]);
      } finally {
        restore();
      }
    });
  });

  describe('snapshot installation', () => {
    const install = (index: number, term: number) => ({
      index,
      term,
      confState: { ...EMPTY_CONF_STATE, voters: [1, 2] },
      hardState: hard({ term: 3, commitIndex: index }),
      state: new Map([['key/3', Buffer.from('new')]]),
    });

    for (const [index, what] of [
      [7, 'a log that becomes shorter'],
      [8, 'a log that ends at the same entry'],
      [20, 'a log that becomes longer'],
    ] as const) {
      // Checks Raft hazard 31.
      it(`is atomic wherever a crash occurs: ${what}`, async () => {
        await fixture.filled();
        const old = contentOf(await fixture.opened());
        await fixture.close();
        const markers: Buffer[] = [await readFile(folder.in('data', 'marker'))];
        await copyTo(path, folder.in('before'));
        const { storage } = await fixture.opened();
        const { steps, restore } = await spyOnDisk(
          folder.in('spare'),
          async () => void markers.push(await readFile(folder.in('data', 'marker'))),
        );
        try {
          await storage.install(install(index, 2));
        } finally {
          restore();
        }
        const batches = steps.filter((step) => step.startsWith('batch'));
        expect([batches.length, batches[0]?.endsWith(' synced')]).to.deep.equal([1, true]);
        await fixture.close();
        const now = contentOf(await fixture.opened());
        await fixture.close();
        expect(now).to.deep.equal({
          log: [],
          vote: '3 none',
          appliedIndex: index,
          members: '1,2',
          state: ['key/3=new'],
        });
        await copyTo(path, folder.in('after'));
        const at = steps.findIndex((step) => step.startsWith('batch'));
        const writesBefore = steps.slice(0, at).filter((step) => step === 'marker written').length;
        for (const [count, marker] of markers.entries()) {
          // The marker as of before the batch goes with both; the one after it only with the new.
          for (const [image, content] of [
            ['before', old],
            ['after', now],
          ] as const) {
            if (image === 'before' && count > writesBefore) continue;
            if (image === 'after' && count < writesBefore) continue;
            await copyTo(folder.in(image), path);
            await rewrite(folder.in('data', 'marker'), () => marker);
            expect(contentOf(await fixture.opened()), `${image}, marker ${count}`).to.deep.equal(content);
            await fixture.close();
          }
        }
        // And once it is acknowledged, the old one is not believed any more.
        await copyTo(folder.in('before'), path);
        await rewrite(folder.in('data', 'marker'), () => markers.at(-1)!);
        await expectError(openAt(path), CorruptionError, '');
      });
    }

    it('rejects a snapshot below the applied index, or a commit index beyond the snapshot', async () => {
      for (const [batch, why] of [
        [install(6, 1), 'not older than the applied state'],
        [{ ...install(9, 2), hardState: hard({ term: 3, commitIndex: 10 }) }, 'nothing follows it'],
      ] as const) {
        await rm(path, { recursive: true, force: true });
        await fixture.filled();
        const { storage } = await fixture.opened();
        await expectError(storage.install(batch), Error, why);
        await expectError(storage.write(NOTHING), Error, 'nothing is written after a failed write');
        await fixture.close();
      }
    });
  });

  it('reports format 1 as unsupported, not as corruption', async () => {
    await fixture.filled();
    const { nodeUuid } = (await findIdentity(path))!;
    await fixture.tamper((db) => db.put('identity', Buffer.from(nodeUuid)));
    await expectError(openAt(path), SeqError, 'has format 1, this program reads 2');
  });

  describe('a database above cluster level 0', () => {
    const levelRecord = (level: number) => ({ key: LEVEL_KEY, value: LevelRecord.encode({ level }).finish() });
    const applied = (...writes: readonly StateWrite[]) => ({
      ...NOTHING,
      applied: { index: 8, confState: EMPTY_CONF_STATE, writes },
    });

    beforeEach(async () => {
      await fixture.filled();
      const { storage } = await fixture.opened();
      await storage.write(applied(levelRecord(1)));
      await fixture.close();
    });

    it('has an identity record that 0.1.0 treats as an unsupported format, and still reopens', async () => {
      const { nodeUuid } = (await findIdentity(path))!;
      let found: Uint8Array | undefined;
      await fixture.tamper(async (db) => {
        found = await db.get('identity');
      });
      expect(Buffer.from(found!).toString()).to.equal(nodeUuid);
      const { state } = await fixture.opened();
      expect(state.has(LEVEL_KEY)).to.equal(true);
    });

    it('fails with UnknownLevelError if its level is above NEWEST_LEVEL', async () => {
      const identity = (await findIdentity(path))!;
      await fixture.tamper((db) => db.put('owner', encodeOwner(identity, 7)));
      await expectError(
        openAt(path),
        UnknownLevelError,
        `is of a cluster at level 7, and this program knows levels up to ${NEWEST_LEVEL}`,
      );
    });

    it('fails with CorruptionError if the owner record is corrupt or names another node', async () => {
      const identity = (await findIdentity(path))!;
      const other = encodeOwner({ ...identity, nodeId: 9 }, 1);
      for (const [owner, why] of [
        [other, 'does not match identity.json'],
        [flipped(encodeOwner(identity, 1)), 'not as it was written'],
      ] as const) {
        await fixture.tamper((db) => db.put('owner', owner));
        await expectError(openAt(path), CorruptionError, why);
      }
    });
  });

  it('fails with CorruptionError if the identity record has another nodeId or clusterId', async () => {
    await fixture.filled();
    const identity = (await findIdentity(path))!;
    for (const other of [
      { ...identity, nodeId: 9 },
      { ...identity, clusterId: 'd'.repeat(32) },
    ]) {
      await fixture.tamper((db) => db.put('identity', encodeIdentity(other)));
      await expectError(openAt(path), CorruptionError, 'does not match identity.json');
    }
  });
});
