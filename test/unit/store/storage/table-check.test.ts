import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { ClassicLevel } from 'classic-level';
import { readRepaired } from '../../../../src/store/storage/classic-level.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { liveTablesIn } from '../../../../src/store/storage/leveldb-format.ts';
import { verifyTables } from '../../../../src/store/storage/table-check.ts';
import { TestFolder } from './disk.ts';
import { expectError } from './fixture.ts';

const SECTOR_BYTES = 512;
const RECORD_COUNT = 200;

describe('the tables of a database', () => {
  let folder: TestFolder;
  const filesLike = (pattern: RegExp): string[] =>
    readdirSync(folder.path).flatMap((name) => (pattern.test(name) ? join(folder.path, name) : []));

  /** Writes each round of keys into a table, and lets LevelDB merge it with the earlier ones. */
  async function fill(rounds: readonly (readonly string[])[]): Promise<string> {
    const database = new ClassicLevel(folder.path, { compression: false });
    for (const keys of rounds) {
      await database.batch(keys.map((key) => ({ type: 'put', key, value: 'v'.repeat(100) })));
      await database.compactRange('', '~');
    }
    await database.close();
    return filesLike(/\.ldb$/)[0]!;
  }

  const oneTable = (): Promise<string> => fill([Array.from({ length: RECORD_COUNT }, (_, at) => `key/${at}`)]);

  beforeEach(async () => {
    folder = await TestFolder.make();
  });
  afterEach(() => folder.remove());

  it('are rejected with any one sector zeroed', async () => {
    const table = await oneTable();
    await verifyTables(folder.path);
    const bytes = readFileSync(table);
    for (let at = 0; at < bytes.length; at += SECTOR_BYTES) {
      writeFileSync(table, Buffer.from(bytes).fill(0, at, Math.min(bytes.length, at + SECTOR_BYTES)));
      await expectError(verifyTables(folder.path), CorruptionError, 'does not match its checksums');
    }
  });

  it('are rejected if one is missing', async () => {
    rmSync(await oneTable());
    await expectError(verifyTables(folder.path), CorruptionError, 'is missing');
  });

  it('do not include a half-written table that a crash has left', async () => {
    writeFileSync(folder.in('000099.ldb'), readFileSync(await oneTable()).fill(0, 0, SECTOR_BYTES));
    await verifyTables(folder.path);
  });

  it('are found in a manifest whose records span several blocks', async () => {
    await fill(['a', 'b', 'a', 'c', 'b'].map((letter) => [letter.repeat(20_000)]));
    const manifest = readFileSync(filesLike(/^MANIFEST/)[0]!);
    expect(manifest.length).to.be.above(3 * 32_768);
    const onDisk = filesLike(/\.ldb$/).map((path) => Number(/(\d+)\.ldb$/.exec(path)![1]));
    expect(liveTablesIn(manifest)).to.have.members(onDisk);
  });

  it('lose only the block with a zeroed sector when they are repaired', async () => {
    const table = await oneTable();
    writeFileSync(table, readFileSync(table).fill(0, 10 * SECTOR_BYTES, 11 * SECTOR_BYTES));
    expect((await readRepaired(folder.path)).length).to.be.within(RECORD_COUNT - 50, RECORD_COUNT - 1);
  });
});
