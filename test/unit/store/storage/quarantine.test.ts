import fs from 'node:fs';
import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { basename } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import {
  findIdentity,
  openDataDir,
  readQuarantine,
  setAside,
  writeQuarantine,
} from '../../../../src/store/storage/data-dir.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { errorOf, NODE, NOTHING, openAt, TestFolder } from './disk.ts';

const NOTE = { reason: 'log chunk 7: its hash does not match', sinceUnixMs: 1_750_000_000_123 };
const NOW_MS = 1_750_000_500_999;

describe('quarantine', () => {
  let folder: TestFolder;
  let path: string;

  beforeEach(async () => {
    folder = await TestFolder.make();
    path = folder.in('data');
    const { storage } = await openAt(path);
    await storage.write({ ...NOTHING, entries: entriesOf([1]) });
    await storage.close();
  });

  afterEach(() => folder.remove());

  it('readQuarantine returns undefined if the note or the directory is missing', async () => {
    expect(await readQuarantine(path)).to.equal(undefined);
    expect(await readQuarantine(folder.in('nowhere'))).to.equal(undefined);
  });

  it('writeQuarantine keeps the first note if it is called twice', async () => {
    writeQuarantine(path, NOTE);
    writeQuarantine(path, { reason: 'something else', sinceUnixMs: 5 });
    expect(await readQuarantine(path)).to.deep.equal(NOTE);
    expect(await readdir(path)).to.not.include('quarantine.json.new');
  });

  it('writeQuarantine creates a missing directory, and succeeds despite a partial temporary file', async () => {
    writeQuarantine(folder.in('new'), NOTE);
    expect(await readQuarantine(folder.in('new'))).to.deep.equal(NOTE);
    await writeFile(`${path}/quarantine.json.new`, '{"rea');
    expect(await readQuarantine(path)).to.equal(undefined);
    writeQuarantine(path, NOTE);
    expect(await readQuarantine(path)).to.deep.equal(NOTE);
  });

  it('keeps the identity and the first reason on a file system without hard links', async () => {
    const [{ linkSync }, { link }] = [fs, fs.promises];
    const refuse = (): never => {
      throw Object.assign(new Error('operation not permitted'), { code: 'EPERM' });
    };
    fs.linkSync = refuse;
    fs.promises.link = async () => refuse();
    syncBuiltinESMExports();
    try {
      const other = folder.in('other');
      const { identity } = await openDataDir(other, NODE);
      writeQuarantine(other, NOTE);
      writeQuarantine(other, { reason: 'something else', sinceUnixMs: 5 });
      expect(await findIdentity(other)).to.include(identity);
      expect(await readQuarantine(other)).to.deep.equal(NOTE);
    } finally {
      fs.linkSync = linkSync;
      fs.promises.link = link;
      syncBuiltinESMExports();
    }
  });

  it('findIdentity returns undefined if identity.json is corrupt', async () => {
    await writeFile(`${path}/identity.json`, '{"half":');
    expect(await findIdentity(path)).to.equal(undefined);
  });

  it('stays in force if quarantine.json is invalid', async () => {
    for (const text of ['', '{"reason":', 'null', '{"reason":1,"sinceUnixMs":1}', '{"reason":"x"}']) {
      await writeFile(`${path}/quarantine.json`, text);
      const found = await readQuarantine(path);
      expect(found?.reason, text).to.contain('cannot be read');
      expect(found?.sinceUnixMs).to.be.greaterThan(0);
    }
    await writeFile(`${path}/quarantine.json`, JSON.stringify(NOTE).slice(0, -5));
    expect(await errorOf(openDataDir(path, NODE))).to.be.instanceOf(CorruptionError);
  });

  it('makes opening the storage fail with CorruptionError and the recorded reason', async () => {
    writeQuarantine(path, NOTE);
    const error = await errorOf(openAt(path));
    expect(error).to.be.instanceOf(CorruptionError);
    expect((error as Error).message).to.contain(NOTE.reason);
  });

  it('setAside moves all data to a damaged-* folder, and the next open creates a new identity', async () => {
    const old = await findIdentity(path);
    writeQuarantine(path, NOTE);
    const aside = await setAside(path, { nowMs: NOW_MS, random: new SeededRandom(4) });
    expect(basename(aside)).to.match(/^damaged-1750000500-[0-9a-f]{8}$/);
    expect((await readdir(aside)).sort()).to.deep.equal(['db', 'identity.json', 'marker', 'quarantine.json']);
    expect([await readdir(path), await readQuarantine(path)]).to.deep.equal([[basename(aside)], undefined]);
    const dataDir = await openDataDir(path, { ...NODE, nodeId: undefined, random: new SeededRandom(5) });
    expect([
      await dataDir.isNew(),
      dataDir.identity.nodeId >= 65_536,
      dataDir.identity.nodeUuid === old?.nodeUuid,
    ]).to.deep.equal([true, true, false]);
  });

  it('setAside leaves lost+found in place', async () => {
    await mkdir(`${path}/lost+found`);
    writeQuarantine(path, NOTE);
    const aside = await setAside(path, { nowMs: NOW_MS, random: new SeededRandom(4) });
    expect((await readdir(path)).sort()).to.deep.equal([basename(aside), 'lost+found']);
  });

  it('setAside rejects a directory that is no longer quarantined with INVALID_ARGUMENT', async () => {
    writeQuarantine(path, NOTE);
    await setAside(path, { nowMs: NOW_MS, random: new SeededRandom(4) });
    await (await openAt(path)).storage.close();
    const error = await errorOf(setAside(path, { nowMs: NOW_MS, random: new SeededRandom(5) }));
    expect(SeqError.is(error, 'INVALID_ARGUMENT')).to.equal(true);
    expect(await readdir(path)).to.include('identity.json');
  });

  it('setAside uses a new folder for a second quarantine, and keeps the first', async () => {
    writeQuarantine(path, NOTE);
    const first = await setAside(path, { nowMs: NOW_MS, random: new SeededRandom(4) });
    await (await openAt(path)).storage.close();
    writeQuarantine(path, { ...NOTE, reason: 'again' });
    const second = await setAside(path, { nowMs: NOW_MS, random: new SeededRandom(5) });
    expect((await readdir(path)).sort()).to.deep.equal([basename(first), basename(second)].sort());
    expect(JSON.parse(await readFile(`${first}/quarantine.json`, 'utf8'))).to.deep.equal(NOTE);
  });

  for (const moved of [[], ['identity.json'], ['db', 'marker'], ['db', 'identity.json', 'marker']] as const) {
    it(`setAside resumes in the same folder if interrupted after moving [${moved.join(', ')}]`, async () => {
      writeQuarantine(path, NOTE);
      const begun = folder.in('data', 'damaged-17-0123abcd');
      await mkdir(begun);
      for (const name of moved) await rename(`${path}/${name}`, `${begun}/${name}`);
      expect(await errorOf(openAt(path)), 'still quarantined').to.be.instanceOf(CorruptionError);
      expect(await setAside(path, { nowMs: NOW_MS, random: new SeededRandom(4) })).to.equal(begun);
      expect([await readdir(path), (await readdir(begun)).length]).to.deep.equal([['damaged-17-0123abcd'], 4]);
    });
  }
});
