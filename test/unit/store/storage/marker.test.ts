import { appendFile, open, truncate, writeFile } from 'node:fs/promises';
import { crc32 } from 'node:zlib';
import { expect } from 'chai';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { type Mark, Marker } from '../../../../src/store/storage/marker.ts';
import { errorOf, rewrite, TestFolder } from './disk.ts';

const HASH = Uint8Array.from({ length: 16 }, (_, at) => at);
const SLOT_BYTES = 512;
/** Bytes of a slot that mean something: up to its crc, included. */
const USED_BYTES = 46;

describe('marker', () => {
  let folder: TestFolder;
  let path: string;

  beforeEach(async () => {
    folder = await TestFolder.make();
    path = folder.in('marker');
  });

  afterEach(() => folder.remove());

  it('returns the last written mark, with or without a vote and a hash', async () => {
    const marks: readonly Mark[] = [
      { term: 3, votedFor: 2, lastIndex: 10, lastHash: HASH },
      { term: 4, votedFor: undefined, lastIndex: 9, lastHash: undefined },
      { term: 2 ** 47, votedFor: 2 ** 40, lastIndex: 2 ** 47, lastHash: HASH },
    ];
    await (await Marker.create(path)).close();
    expect(await markIn(path)).to.deep.equal({ term: 0, votedFor: undefined, lastIndex: 0, lastHash: undefined });
    for (const mark of marks) {
      await write(path, mark);
      expect(await markIn(path)).to.deep.equal(mark);
    }
  });

  it('falls back to the previous mark if the newest slot is torn', async () => {
    for (let count = 1; count <= 4; count += 1) {
      await fill(path, count);
      const at = (count + 1) % 2 === 0 ? 0 : SLOT_BYTES;
      await rewrite(path, (bytes) => bytes.fill(0, at + 8, at + SLOT_BYTES));
      expect((await markIn(path)).lastIndex, `after ${count} writes`).to.equal(count - 1);
    }
  });

  it('falls back to the previous mark if the file ends within the newest slot', async () => {
    for (const keptBytes of [0, USED_BYTES - 1, SLOT_BYTES - 1]) {
      await fill(path, 2);
      await truncate(path, SLOT_BYTES + keptBytes);
      expect((await markIn(path)).lastIndex, `${keptBytes} bytes of the slot`).to.equal(1);
    }
  });

  it('falls back to the previous mark if any bit of the newest slot is flipped', async () => {
    await fill(path, 3);
    const newest = SLOT_BYTES * ((3 + 1) % 2);
    for (let bit = 0; bit < USED_BYTES * 8; bit += 1) {
      await rewrite(path, (bytes) => flip(bytes, newest * 8 + bit));
      expect((await markIn(path)).lastIndex, `bit ${bit}`).to.equal(2);
      await rewrite(path, (bytes) => flip(bytes, newest * 8 + bit));
    }
  });

  it('fails with CorruptionError if both slots are corrupt', async () => {
    await fill(path, 3);
    await rewrite(path, (bytes) => flip(flip(bytes, 100), SLOT_BYTES * 8 + 100));
    await expectDamage(path, 'no slot');
  });

  it('fails with CorruptionError if the file is empty, truncated, zeroed or missing', async () => {
    for (const sizeBytes of [0, 1, SLOT_BYTES - 1]) {
      await fill(path, 1);
      await truncate(path, sizeBytes);
      await expectDamage(path, 'no slot');
    }
    await writeFile(path, Buffer.alloc(2 * SLOT_BYTES));
    await expectDamage(path, 'no slot');
    await expectDamage(folder.in('missing'), 'is gone');
  });

  it('fails with CorruptionError if both slots have a valid checksum but an unknown format', async () => {
    const crcAt = USED_BYTES - 4;
    const setFormat = (format: number) =>
      rewrite(path, (bytes) => {
        for (const at of [0, SLOT_BYTES]) {
          bytes.writeUInt8(format, at);
          bytes.writeUInt32BE(crc32(bytes.subarray(at, at + crcAt)), at + crcAt);
        }
        return bytes;
      });
    await fill(path, 2);
    await setFormat(2);
    await expectDamage(path, 'no slot');
    await setFormat(1);
    expect((await markIn(path)).lastIndex).to.equal(2);
  });

  it('ignores trailing bytes', async () => {
    await fill(path, 2);
    await appendFile(path, 'more');
    expect((await markIn(path)).lastIndex).to.equal(2);
  });

  it('keeps alternating slots after it is reopened', async () => {
    await fill(path, 2);
    await write(path, { term: 1, votedFor: undefined, lastIndex: 77, lastHash: undefined });
    const newest = SLOT_BYTES * ((3 + 1) % 2);
    await rewrite(path, (bytes) => flip(bytes, newest * 8 + 50));
    expect((await markIn(path)).lastIndex).to.equal(2);
  });

  it('rejects on a short write, and keeps the previous mark', async () => {
    const marker = await Marker.create(path);
    const handle = await open(folder.in('spare'), 'w');
    const file = Object.getPrototypeOf(handle) as { write: unknown };
    await handle.close();
    const { write } = file;
    file.write = async () => ({ bytesWritten: SLOT_BYTES - 1 });
    const error = await marker.write({ term: 1, votedFor: undefined, lastIndex: 5, lastHash: undefined }).then(
      () => undefined,
      (reason: unknown) => reason,
    );
    file.write = write;
    expect((error as Error | undefined)?.message).to.contain('511 of 512 bytes');
    expect(marker.mark.lastIndex).to.equal(0);
    await marker.close();
  });

  it('can be closed twice', async () => {
    const marker = await Marker.create(path);
    await marker.close();
    await marker.close();
  });

  it('closes its file and passes the error on if the first write or read fails', async () => {
    const error = new Error('EIO');
    const fail = () => Promise.reject(error);
    let closeCount = 0;
    const file = { read: fail, write: fail, datasync: fail, close: async () => void (closeCount += 1) };
    const disk = { openFile: () => Promise.resolve(file) };
    expect(await errorOf(Marker.create(path, undefined, disk))).to.equal(error);
    expect(await errorOf(Marker.open(path, disk))).to.equal(error);
    expect(closeCount).to.equal(2);
  });
});

async function fill(path: string, count: number): Promise<void> {
  const marker = await Marker.create(path);
  for (let lastIndex = 1; lastIndex <= count; lastIndex += 1)
    await marker.write({ term: 1, votedFor: 2, lastIndex, lastHash: HASH });
  await marker.close();
}

async function write(path: string, mark: Mark): Promise<void> {
  const marker = await Marker.open(path);
  await marker.write(mark);
  await marker.close();
}

async function markIn(path: string): Promise<Mark> {
  const marker = await Marker.open(path);
  await marker.close();
  return marker.mark;
}

function flip(bytes: Buffer, bit: number): Buffer {
  bytes[bit >> 3]! ^= 1 << (bit & 7);
  return bytes;
}

async function expectDamage(path: string, why: string): Promise<void> {
  const error = await Marker.open(path).then(
    () => undefined,
    (reason: unknown) => reason,
  );
  expect(error).to.be.instanceOf(CorruptionError);
  expect((error as CorruptionError).message).to.contain(why);
}
