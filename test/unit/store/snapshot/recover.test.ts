import { readFile, writeFile } from 'node:fs/promises';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { reidentify } from '../../../../src/store/snapshot/recover.ts';
import { findIdentity, type Identity, openDataDir, writeQuarantine } from '../../../../src/store/storage/data-dir.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { DiskStorage, type OpenedStorage } from '../../../../src/store/storage/raft-storage.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { BEGIN, contentOf, copyTo, errorOf, fail, NODE, NOTHING, openAt, TestFolder } from '../storage/disk.ts';

const NEXT: Identity = { clusterId: NODE.clusterId, nodeId: 70_000, nodeUuid: 'e'.repeat(32) };
const OTHER: Identity = { ...NEXT, nodeUuid: 'd'.repeat(32) };

describe('reidentify', () => {
  let folder: TestFolder;
  let path: string;

  beforeEach(async () => {
    folder = await TestFolder.make();
    path = folder.in('data');
    const { storage } = await openAt(path);
    await storage.write({ ...NOTHING, entries: entriesOf([1, 1]) });
    await storage.close();
  });

  afterEach(() => folder.remove());

  it('gives a data directory a new identity, keeping its log and the writes of the callback', async () => {
    expect(await reidentify(path, NEXT, grow)).to.deep.equal(NEXT);
    const opened = await openNext();
    expect(contentOf(opened).log).to.deep.equal(['1@1 1@1', '2@1 2@1', '3@2 3@2']);
    await opened.storage.close();
    expect((await findIdentity(path))?.nodeUuid).to.equal(NEXT.nodeUuid);
  });

  it('blocks startup if it is interrupted, and can be run again', async () => {
    const failure = new Error('cut short');
    expect(await errorOf(reidentify(path, NEXT, () => Promise.reject(failure)))).to.equal(failure);
    await expectHalf();
    expect(await reidentify(path, OTHER, grow)).to.deep.equal(NEXT);
    await (await openNext()).storage.close();
  });

  it('can be run again if it is interrupted after the database was updated', async () => {
    await errorOf(reidentify(path, NEXT, () => Promise.reject(new Error('cut short'))));
    const half = await readFile(`${path}/identity.json`);
    await reidentify(path, NEXT, grow);
    await writeFile(`${path}/identity.json`, half);
    await expectHalf();
    expect(await reidentify(path, OTHER, async () => undefined)).to.deep.equal(NEXT);
    const opened = await openNext();
    expect(opened.storage.lastIndex).to.equal(3);
    await opened.storage.close();
  });

  it('rejects a directory that is in use, missing, corrupt or quarantined', async () => {
    const { storage } = await openAt(path);
    expect(SeqError.is(await errorOf(reidentify(path, NEXT, grow)), 'INVALID_ARGUMENT')).to.equal(true);
    await storage.close();
    expect(SeqError.is(await errorOf(reidentify(folder.in('nowhere'), NEXT, grow)), 'INVALID_ARGUMENT')).to.equal(true);
    await copyTo(path, folder.in('damaged'));
    await writeFile(folder.in('damaged', 'marker'), 'no mark');
    const before = await readFile(folder.in('damaged', 'identity.json'), 'utf8');
    expect(await errorOf(reidentify(folder.in('damaged'), NEXT, grow))).to.be.instanceOf(CorruptionError);
    expect(await readFile(folder.in('damaged', 'identity.json'), 'utf8')).to.equal(before);
    writeQuarantine(path, { reason: 'it differs', sinceUnixMs: 1 });
    expect(String(await errorOf(reidentify(path, NEXT, grow)))).to.contain('quarantined: it differs');
  });

  async function openNext(): Promise<OpenedStorage> {
    const dataDir = await openDataDir(path, {
      clusterId: NODE.clusterId,
      nodeId: undefined,
      random: new SeededRandom(3),
    });
    expect(dataDir.identity).to.deep.equal(NEXT);
    return DiskStorage.open(dataDir, BEGIN, fail);
  }

  async function expectHalf(): Promise<void> {
    const error = await errorOf(openAt(path));
    expect(SeqError.is(error, 'INVALID_ARGUMENT')).to.equal(true);
    expect(String(error)).to.contain('was cut short; run it again');
  }
});

async function grow({ storage }: OpenedStorage): Promise<void> {
  await storage.write({ ...NOTHING, entries: entriesOf([2], storage.lastIndex + 1) });
}
