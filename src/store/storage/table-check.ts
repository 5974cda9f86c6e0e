import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hasCode } from '../../base/errors.ts';
import { CorruptionError } from './errors.ts';
import { damagedBlocksIn, liveTablesIn } from './leveldb-format.ts';

/** LevelDB knows only the compression types 0 and 1, and reports a block with any other as corrupt. */
const INVALID_COMPRESSION = 0xff;

/**
 * Verifies the checksums of a database's tables. classic-level has no option for that, and LevelDB aborts the whole
 * process when it parses a damaged block. Throws CorruptionError. System errors pass through.
 */
export async function verifyTables(databasePath: string): Promise<void> {
  for (const name of await liveTables(databasePath)) {
    const bytes = await readIfExists(join(databasePath, name));
    if (bytes !== undefined && damagedBlocksIn(bytes)?.length === 0) continue;
    // The lock is not held yet, so a running store may just have compacted this table away.
    if (!(await liveTables(databasePath)).includes(name)) continue;
    const fault = bytes === undefined ? 'is missing' : 'does not match its checksums';
    throw new CorruptionError(`the database ${databasePath} is damaged: its table ${name} ${fault}`);
  }
}

/** Makes LevelDB skip the damaged blocks of every table instead of parsing them. It REWRITES the files. */
export async function disableDamagedBlocks(databasePath: string): Promise<void> {
  for (const name of (await readdir(databasePath)).filter((each) => each.endsWith('.ldb'))) {
    const path = join(databasePath, name);
    const bytes = await readFile(path);
    const damaged = damagedBlocksIn(bytes);
    for (const { offset, sizeBytes } of damaged ?? []) bytes[offset + sizeBytes] = INVALID_COMPRESSION;
    if (damaged === undefined) await rm(path);
    else if (damaged.length > 0) await writeFile(path, bytes);
  }
}

/**
 * Other tables are no damage, because a crash leaves half-written ones behind. LevelDB itself reports a manifest that
 * cannot be found.
 */
async function liveTables(databasePath: string): Promise<string[]> {
  const current = (await readIfExists(join(databasePath, 'CURRENT')))?.toString().trim() ?? '';
  const manifest = /^MANIFEST-\d{1,20}$/.test(current) ? await readIfExists(join(databasePath, current)) : undefined;
  return manifest === undefined ? [] : liveTablesIn(manifest).map((number) => `${String(number).padStart(6, '0')}.ldb`);
}

function readIfExists(path: string): Promise<Buffer | undefined> {
  return readFile(path).catch((error: unknown) => {
    if (hasCode(error, 'ENOENT')) return undefined;
    throw error;
  });
}
