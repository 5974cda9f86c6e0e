import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile, rm } from 'node:fs/promises';
import { expect } from 'chai';
import { ClassicLevel } from 'classic-level';
import { SeqError } from '../../../../src/base/errors.ts';
import { EMPTY_CONF_STATE, type HardState } from '../../../../src/raft/types.ts';
import { RECORDS_PER_TURN_MAX } from '../../../../src/store/storage/database.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { decodeApplied, encodeApplied } from '../../../../src/store/storage/layout.ts';
import { Marker } from '../../../../src/store/storage/marker.ts';
import type { OpenedStorage } from '../../../../src/store/storage/raft-storage.ts';
import { projectRoot } from '../../../harness/project-root.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';
import { nextTurn } from '../../../harness/until.ts';
import { contentOf, copyTo, dataFilesIn, errorOf, NOTHING, openAt, put, rewrite, type TestFolder } from './disk.ts';
import { expectError, flipped, hard, key, StorageFixture, spyOnDisk } from './fixture.ts';
import { storageSuite } from './storage-suite.ts';

storageSuite('LevelDB', (directory) => openAt(directory));

describe('DiskStorage', () => {
  let fixture: StorageFixture;
  let folder: TestFolder;
  let path: string;

  beforeEach(async () => {
    fixture = await StorageFixture.make();
    ({ folder, path } = fixture);
  });

  afterEach(() => fixture.remove());

  it('prepares thousands of records over several turns, and writes them in one synced batch', async () => {
    await fixture.filled();
    const { storage } = await fixture.opened();
    const added = Array.from({ length: 2 * RECORDS_PER_TURN_MAX }, (_, at) => put(`block/${at}`, String(at)));
    const seen: string[] = [];
    const deletion = {
      key: 'key/1',
      get value() {
        return void seen.push('last record');
      },
    };
    const { steps, restore } = await spyOnDisk(folder.in('spare'));
    setImmediate(() => seen.push('other event'));
    await storage
      .write({ ...NOTHING, applied: { index: 8, confState: EMPTY_CONF_STATE, writes: [...added, deletion] } })
      .finally(restore);
    expect([seen[0], steps]).to.deep.equal(['other event', ['chained batch synced']]);
    await fixture.close();
    const { state } = await fixture.opened();
    expect([state.size, state.has('key/1')]).to.deep.equal([added.length + 3, false]);
  });

  describe('locking', () => {
    it('rejects a second open in the same process', async () => {
      await fixture.opened();
      await expectError(openAt(path), SeqError, 'is in use by another seqsvr process');
    });

    it('rejects an open while another process holds the lock, and succeeds once it is killed', async () => {
      await fixture.filled();
      const holder = await holdLock(folder.in('data', 'db'));
      await expectError(openAt(path), SeqError, 'is in use by another seqsvr process');
      holder.kill('SIGKILL');
      await once(holder, 'exit');
      expect((await fixture.opened()).storage.lastIndex).to.equal(8);
    });

    it('releases the lock after a failed open', async () => {
      await fixture.filled();
      await rm(folder.in('data', 'marker'));
      await expectError(openAt(path), CorruptionError, 'marker');
      await expectError(openAt(path), CorruptionError, 'marker');
    });
  });

  describe('refuses to open', () => {
    it('when the CURRENT file is missing, which must not look like an empty database', async () => {
      await fixture.filled();
      await rm(folder.in('data', 'db', 'CURRENT'));
      await expectError(openAt(path), CorruptionError, 'cannot be opened');
    });

    it('when the whole database is gone', async () => {
      await fixture.filled();
      await rm(folder.in('data', 'db'), { recursive: true });
      await expectError(openAt(path), CorruptionError, 'cannot be opened');
    });

    it('when any one file of it is gone', async () => {
      await fixture.filled();
      const good = folder.in('good');
      await copyTo(path, good);
      for (const file of await dataFilesIn(good)) {
        await copyTo(good, path);
        await rm(file.replace(good, path));
        const error = await errorOf(openAt(path));
        expect(
          error instanceof CorruptionError || SeqError.is(error, 'INVALID_ARGUMENT'),
          `${file}: ${String(error)}`,
        ).to.equal(true);
      }
    });

    it('when the database belongs to another node', async () => {
      await fixture.filled();
      await fixture.tamper((database) => database.put('identity', Buffer.from('f'.repeat(32))));
      await expectError(openAt(path), CorruptionError, 'does not match identity.json');
    });

    it('when the database is an old copy that ends before the marker', async () => {
      await fixture.filled();
      await copyTo(folder.in('data', 'db'), folder.in('old'));
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([2], 9) });
      await fixture.close();
      await copyTo(folder.in('old'), folder.in('data', 'db'));
      await expectError(openAt(path), CorruptionError, 'the log lost its end: it reaches 8, the marker says 9');
    });

    it('when the stored vote is missing or changed', async () => {
      await fixture.filled();
      const current = await hardRecord();
      for (const [term, votedFor, says] of [
        [1, 3, 'term 1'],
        [2, 1, 'vote 1'],
        [2, undefined, 'vote none'],
      ] as const) {
        await rewriteHard({ term, votedFor });
        await expectError(openAt(path), CorruptionError, says);
      }
      await fixture.tamper((database) => database.del('hard'));
      await expectError(openAt(path), CorruptionError, 'the hard state is gone from the database');
      await fixture.tamper((database) => database.put('hard', current));
      expect((await fixture.opened()).hardState).to.deep.equal(hard({ term: 2, votedFor: 3 }));
    });

    for (const [name, change, why] of [
      ['is lost in the middle', (db) => db.del(key(3)), 'hole'],
      ['is lost at the beginning', (db) => db.del(key(1)), 'hole'],
      ['is lost at the end', (db) => db.del(key(7)), 'lost its end'],
      ['is stored under the wrong index', async (db) => db.put(key(3), (await db.get(key(5)))!), 'says it begins at 5'],
      ['has one flipped bit', async (db) => db.put(key(5), flipped((await db.get(key(5)))!)), 'crc'],
      ['is missing along with all others', async (db) => db.clear({ gte: 'log/', lt: 'log/~' }), 'lost its end'],
    ] as readonly (readonly [string, (database: ClassicLevel<string, Uint8Array>) => Promise<void>, string])[]) {
      it(`when a chunk of the log ${name}`, async () => {
        await fixture.filled();
        await fixture.tamper(change);
        await expectError(openAt(path), CorruptionError, why);
      });
    }

    // Checks Raft hazard 37.
    it('when the last chunk is corrupt and the marker lags behind it', async () => {
      await fixture.filled();
      const marker = await readFile(folder.in('data', 'marker'));
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([2, 2], 9) });
      await fixture.close();
      await rewrite(folder.in('data', 'marker'), () => marker);
      await fixture.tamper(async (db) => db.put(key(9), flipped((await db.get(key(9)))!)));
      await expectError(openAt(path), CorruptionError, 'log chunk 9: crc');
    });

    it('when acknowledged but unapplied entries are missing from the end of the log', async () => {
      await fixture.filled();
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([2, 2], 9) });
      await fixture.close();
      await fixture.tamper((db) => db.del(key(9)));
      await expectError(openAt(path), CorruptionError, 'the log lost its end: it reaches 8, the marker says 10');
    });

    it('when the hash of the last entry differs from the marker', async () => {
      await fixture.filled();
      const marker = await Marker.open(folder.in('data', 'marker'));
      await marker.write({ ...marker.mark, lastHash: new Uint8Array(16) });
      await marker.close();
      await expectError(openAt(path), CorruptionError, 'entry 8 differs');
    });

    for (const [name, change] of [
      ['was changed', (db) => db.put('state/key/3', Buffer.from('w'))],
      ['was lost', (db) => db.del('state/key/3')],
      ['was added externally', (db) => db.put('state/key/4', Buffer.from('v'))],
    ] as readonly (readonly [string, (database: ClassicLevel<string, Uint8Array>) => Promise<void>])[]) {
      it(`when a state record ${name}`, async () => {
        await fixture.filled();
        await fixture.tamper(change);
        await expectError(openAt(path), CorruptionError, 'the state is not as it was written at entry 7');
      });
    }

    // Checks Raft hazard 32.
    it('when the applied index is corrupt or missing', async () => {
      await fixture.filled();
      await fixture.tamper(async (db) => db.put('applied', flipped((await db.get('applied'))!)));
      await expectError(openAt(path), CorruptionError, 'applied index is not as it was written');
      await fixture.tamper((db) => db.del('applied'));
      await expectError(openAt(path), CorruptionError, 'the applied index is gone from the database');
    });

    it('when the applied index is beyond the end of the log', async () => {
      await fixture.filled();
      await fixture.tamper(async (db) =>
        db.put('applied', encodeApplied({ ...decodeApplied(await db.get('applied')), index: 99 })),
      );
      await expectError(openAt(path), CorruptionError, 'but 99 was applied');
    });

    it('when the hard state is corrupt or its commit index is beyond the log', async () => {
      await fixture.filled();
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, hardState: hard({ term: 2, votedFor: 3, commitIndex: 9 }) });
      await fixture.close();
      await expectError(openAt(path), CorruptionError, 'the log ends at 8 but 9 was committed');
      await fixture.tamper(async (db) => db.put('hard', flipped((await db.get('hard'))!)));
      await expectError(openAt(path), CorruptionError, 'hard state is not as it was written');
    });
  });

  describe('survives', () => {
    it('a crash between the batch write and the marker write', async () => {
      await fixture.filled();
      const marker = await readFile(folder.in('data', 'marker'));
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([2, 2], 9) });
      await fixture.close();
      await rewrite(folder.in('data', 'marker'), () => marker);
      expect((await fixture.opened()).storage.lastIndex).to.equal(10);
    });

    it('a crash just before or after the batch write that truncates the log', async () => {
      await fixture.filled();
      const before = folder.in('before');
      await copyTo(path, before);
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([2], 8) });
      await fixture.close();
      const [, steppedBack] = await markersOf(path);
      await rewrite(folder.in('data', 'marker'), () => steppedBack!);
      expect(contentOf(await fixture.opened()).log.at(-1), 'after the batch, before the last marker').to.equal(
        '8@2 8@2',
      );
      await fixture.close();
      await copyTo(before, path);
      await rewrite(folder.in('data', 'marker'), () => steppedBack!);
      expect(contentOf(await fixture.opened()).log.at(-1), 'after the first marker, before the batch').to.equal(
        '8@1 8@1',
      );
    });

    it('one failed write by rejecting it and all later writes', async () => {
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([1]) });
      await fixture.close();
      expect(await errorOf(storage.write({ ...NOTHING, entries: entriesOf([1], 2) }))).to.be.instanceOf(Error);
      await expectError(storage.write(NOTHING), Error, 'nothing is written after a failed write');
      expect(contentOf(await fixture.opened()).log).to.deep.equal(['1@1 1@1']);
    });

    it('a marker that cannot be written: a vote rejects, and an append fails the next write', async () => {
      for (const batch of [
        { ...NOTHING, hardState: hard({ term: 9, votedFor: 1 }) },
        { ...NOTHING, entries: entriesOf([1]) },
      ]) {
        const told: unknown[] = [];
        const found = await openAt(path, (error) => void told.push(error));
        fixture.keep(found);
        const { storage } = found;
        const restore = failMarkers();
        const outcomes = [
          await errorOf(storage.write(batch)),
          await errorOf(storage.write({ ...NOTHING, entries: entriesOf([1]) })),
        ];
        restore();
        expect(outcomes[0] === undefined, 'the vote is not spoken').to.equal(batch.hardState === undefined);
        expect(told.length, 'the append is told in the background').to.equal(batch.hardState === undefined ? 1 : 0);
        expect((outcomes[1] as Error).message).to.match(
          batch.hardState === undefined ? /no space left/ : /nothing is written/,
        );
        await fixture.close();
        await rm(path, { recursive: true });
      }
    });
  });

  describe('the background error callback', () => {
    it('is called without waiting for another write if the marker write after an append fails', async () => {
      const told: unknown[] = [];
      const { storage } = await openAt(path, (error) => void told.push(error));
      fixture.keep({ storage } as OpenedStorage);
      const restore = failMarkers();
      await storage.write({ ...NOTHING, entries: entriesOf([1]) });
      restore();
      await nextTurn();
      expect(told.map((error) => (error as Error).message)).to.deep.equal(['no space left']);
    });

    it('is not called for an error that already rejected the write', async () => {
      const told: unknown[] = [];
      const { storage } = await openAt(path, (error) => void told.push(error));
      fixture.keep({ storage } as OpenedStorage);
      const restore = failMarkers();
      expect(await errorOf(storage.write({ ...NOTHING, hardState: hard({ term: 9 }) }))).to.be.instanceOf(Error);
      restore();
      await nextTurn();
      expect(told).to.deep.equal([]);
    });
  });

  describe('durability', () => {
    // Checks Raft hazard 34 and Raft hazard 35.
    it('syncs every write, including the first', async () => {
      const { steps, restore } = await spyOnDisk(folder.in('spare'));
      try {
        await fixture.filled();
      } finally {
        restore();
      }
      const writes = steps.filter((step) => /^(put|batch)/.test(step));
      expect(writes.filter((step) => step.endsWith('unsynced'))).to.deep.equal([]);
      expect([writes[0], writes.length]).to.deep.equal(['batch identity,start,applied,hard synced', 6]);
    });

    // Checks Raft hazard 1.
    it('syncs the batch and then the marker before the write of a vote resolves', async () => {
      const { storage } = await fixture.opened();
      const { steps, restore } = await spyOnDisk(folder.in('spare'));
      try {
        await storage.write({ ...NOTHING, hardState: hard({ term: 2, votedFor: 3 }) });
        expect(steps).to.deep.equal(['batch hard synced', 'marker written', 'marker synced']);
      } finally {
        restore();
      }
    });

    it('syncs an append before it writes the marker', async () => {
      const { storage } = await fixture.opened();
      const { steps, restore } = await spyOnDisk(folder.in('spare'));
      try {
        await storage.write({ ...NOTHING, entries: entriesOf([1, 1]) });
        await fixture.close();
        expect(steps).to.deep.equal([`batch ${key(1)} synced`, 'marker written', 'marker synced']);
      } finally {
        restore();
      }
    });

    it('syncs the rewound marker before it truncates the log', async () => {
      const { storage } = await fixture.opened();
      await storage.write({ ...NOTHING, entries: entriesOf([1, 1]) });
      await storage.write({ ...NOTHING, hardState: hard({ term: 2 }) });
      const { steps, restore } = await spyOnDisk(folder.in('spare'));
      try {
        await storage.write({ ...NOTHING, entries: entriesOf([2], 2) });
        expect(steps.slice(0, 3)).to.deep.equal([
          'marker written',
          'marker synced',
          `batch ${key(1)},${key(1)} synced`,
        ]);
      } finally {
        restore();
      }
    });
  });

  async function hardRecord(): Promise<Uint8Array> {
    let record: Uint8Array | undefined;
    await fixture.tamper(async (database) => void (record = await database.get('hard')));
    return record!;
  }

  /** Writes a hard state into the database as the program would, and leaves the marker alone. */
  async function rewriteHard(state: Pick<HardState, 'term' | 'votedFor'>): Promise<void> {
    const other = folder.in('other');
    await rm(other, { recursive: true, force: true });
    const { storage } = await openAt(other);
    await storage.write({ ...NOTHING, hardState: hard(state) });
    await storage.close();
    const database = new ClassicLevel<string, Uint8Array>(folder.in('other', 'db'), {
      keyEncoding: 'utf8',
      valueEncoding: 'view',
    });
    const record = (await database.get('hard'))!;
    await database.close();
    await fixture.tamper((target) => target.put('hard', record));
  }
});

/** The slots of a marker file, newest first, each as a file of its own. */
async function markersOf(path: string): Promise<readonly Buffer[]> {
  const bytes = await readFile(`${path}/marker`);
  const slots = [0, 1].map((slot) => {
    const alone = Buffer.alloc(bytes.length);
    bytes.copy(alone, slot * 512, slot * 512, (slot + 1) * 512);
    return alone;
  });
  return slots.sort((one, other) => sequenceIn(other) - sequenceIn(one));
}

function sequenceIn(alone: Buffer): number {
  return Math.max(alone.readUIntBE(2, 6), alone.length > 512 ? alone.readUIntBE(514, 6) : 0);
}

/** Every marker of this process fails to write from here on, until the returned function is called. */
function failMarkers(): () => void {
  const write = Object.getOwnPropertyDescriptor(Marker.prototype, 'write')!;
  Marker.prototype.write = () => Promise.reject(new Error('no space left'));
  return () => void Object.defineProperty(Marker.prototype, 'write', write);
}

async function holdLock(databasePath: string): Promise<ChildProcess> {
  const program = `
    import { ClassicLevel } from 'classic-level';
    await new ClassicLevel(${JSON.stringify(databasePath)}).open();
    console.log('open');
    setInterval(() => undefined, 1000);`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
    cwd: projectRoot,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(child.stdout, 'data');
  return child;
}
