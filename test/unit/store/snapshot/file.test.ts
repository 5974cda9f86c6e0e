import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { systemRandom } from '../../../../src/base/random.ts';
import { NEWEST_LEVEL, UnknownLevelError } from '../../../../src/model/cluster-level.ts';
import { countsOf, readSnapshotFile, SnapshotWriter, stateOf } from '../../../../src/store/snapshot/file.ts';
import { SnapshotCorruptionError } from '../../../../src/store/storage/errors.ts';
import { dump } from '../../../harness/fixtures/store.ts';
import { TestFolder } from '../storage/disk.ts';
import { titleOf, usedCluster, writeSnapshot } from './fixture.ts';

const BY = { writtenBy: 'test', random: systemRandom };

describe('a snapshot file', () => {
  let folder: TestFolder;
  let file: string;

  beforeEach(async () => {
    folder = await TestFolder.make();
    file = folder.in('a.snap');
  });

  afterEach(() => folder.remove());

  it('round-trips the header and state, and leaves no temporary file', async () => {
    const store = usedCluster();
    await writeSnapshot(file, store);
    const found = await readSnapshotFile(file);
    const { data, totalBytes, sha256, ...title } = titleOf(store);
    expect(found.header).to.deep.equal({
      ...title,
      dataBytes: totalBytes,
      dataSha256: sha256.toString('hex'),
      writtenBy: 'test',
    });
    expect(Buffer.from(found.data).equals(data)).to.equal(true);
    const { state } = stateOf(found, file);
    expect(dump(state)).to.deep.equal(dump(store.state));
    expect(countsOf(state)).to.deep.include({ sections: 70, sectionsUsed: 3, allocs: 1, maxSeq: 5_000n });
    expect(readdirSync(folder.path), 'nothing is left beside it').to.deep.equal(['a.snap']);
  });

  it('is refused if any byte is corrupted or the file is truncated', async () => {
    await writeSnapshot(file, usedCluster());
    const whole = readFileSync(file);
    for (let at = 0; at < whole.length; at += 1) {
      const spoilt = Buffer.from(whole);
      spoilt[at]! ^= 1 << (at % 8);
      await expectRefusal(spoilt, `byte ${at}`);
    }
    for (const length of [0, 7, 8, 15, 47, 48, whole.length - 33, whole.length - 1])
      await expectRefusal(whole.subarray(0, length), `cut to ${length}`);
  });

  it('is refused without being read if it is missing or larger than any snapshot', async () => {
    expect(await failureOf(readSnapshotFile(file))).to.include(`there is no file ${file}`);
    writeFileSync(file, '');
    truncateSync(file, 2 ** 32);
    expect(await failureOf(readSnapshotFile(file))).to.include('has 4294967296 bytes, a snapshot must have at most');
  });

  it('with an unknown format is refused with INVALID_ARGUMENT, not as corrupt', async () => {
    await writeSnapshot(file, usedCluster());
    const body = readFileSync(file).subarray(0, -32);
    body.writeUInt32BE(3, 8);
    writeFileSync(file, Buffer.concat([body, createHash('sha256').update(body).digest()]));
    const error = await readSnapshotFile(file).then(
      () => undefined,
      (cause: unknown) => cause,
    );
    expect(SeqError.is(error, 'INVALID_ARGUMENT') && error.message).to.contain(
      'has format 3, this program reads 1 and 2',
    );
  });

  it('uses format 1 at level 0, records higher levels, and is refused for an unknown level', async () => {
    await writeSnapshot(file, usedCluster());
    const { header } = await readSnapshotFile(file);
    expect([readFileSync(file).readUInt32BE(8), header.level]).to.deep.equal([2, NEWEST_LEVEL]);
    await writeSnapshot(file, usedCluster(), { level: 0 });
    expect([readFileSync(file).readUInt32BE(8), (await readSnapshotFile(file)).header.level]).to.deep.equal([
      1,
      undefined,
    ]);
    await writeSnapshot(file, usedCluster(), { level: 7 });
    const error = await readSnapshotFile(file).catch((caught: unknown) => caught);
    expect(error).to.be.instanceOf(UnknownLevelError);
  });

  it('is written under a .partial name, and discarded if its size or sha256 is wrong', async () => {
    const { data, ...title } = titleOf(usedCluster());
    const short = await SnapshotWriter.begin(file, title, BY);
    await short.add(data.subarray(0, 10));
    expect(readdirSync(folder.path).join()).to.match(/^\.a\.snap\.[0-9a-f]{32}\.partial$/);
    expect(await failureOf(short.finish())).to.contain('only 10 of');
    const other = await SnapshotWriter.begin(file, title, BY);
    await other.add(Buffer.from(data).fill(1, 3, 4));
    expect(await failureOf(other.finish())).to.contain('sha256');
    const long = await SnapshotWriter.begin(file, title, BY);
    await long.add(data);
    expect(await failureOf(long.add(Buffer.alloc(1)))).to.contain('more than the');
    await long.discard();
    expect(readdirSync(folder.path)).to.deep.equal([]);
  });

  it('stays intact if two writers use the same path concurrently', async () => {
    const { data, ...title } = titleOf(usedCluster());
    const first = await SnapshotWriter.begin(file, title, BY);
    await first.add(data.subarray(0, 50));
    const second = await SnapshotWriter.begin(file, { ...title, index: 6 }, BY);
    await first.add(data.subarray(50));
    await second.add(data);
    await first.finish();
    expect((await readSnapshotFile(file)).header.index).to.equal(5);
    await second.finish();
    expect((await readSnapshotFile(file)).header.index).to.equal(6);
    expect(readdirSync(folder.path)).to.deep.equal(['a.snap']);
  });

  it('makes stateOf throw SnapshotCorruptionError if the header does not match the state', async () => {
    const store = usedCluster();
    const rows = [{ clusterId: 'd'.repeat(32) }, { stateHash: 'ab' }, { version: { generation: 1, value: 1 } }];
    for (const change of rows) {
      await writeSnapshot(file, store, change);
      const found = await readSnapshotFile(file);
      expect(() => stateOf(found, file), JSON.stringify(change)).to.throw(SnapshotCorruptionError, 'its header says');
    }
  });

  async function expectRefusal(bytes: Uint8Array, what: string): Promise<void> {
    writeFileSync(file, bytes);
    const error = await readSnapshotFile(file).then(
      () => undefined,
      (cause: unknown) => cause,
    );
    // A beginning that is not ours makes it another file.
    expect(error instanceof SnapshotCorruptionError || SeqError.is(error, 'INVALID_ARGUMENT'), what).to.equal(true);
  }
});

function failureOf(work: Promise<unknown>): Promise<string> {
  return work.then(
    () => 'nothing',
    (error: unknown) => String(error),
  );
}
