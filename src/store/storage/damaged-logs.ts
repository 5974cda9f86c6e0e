// LevelDB drops a damaged record of a write-ahead log whole, and then deletes the log. Its repair can still read parts
// of that record, such as a raise. So a store keeps a copy for a restore, until it has verified its data.
import { readdir, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { isLogIntact } from './leveldb-format.ts';

const SUFFIX = '.damaged';

/** Saves a copy beside a log that is damaged or torn. System errors pass through. */
export async function keepIfDamaged(logPath: string, bytes: Buffer): Promise<void> {
  if (!isLogIntact(bytes)) await writeFile(logPath + SUFFIX, bytes, { flush: true });
}

/** Returns the paths of the copies in a database's directory. */
export async function keptLogsIn(databasePath: string): Promise<string[]> {
  return (await readdir(databasePath)).flatMap((name) => (name.endsWith(SUFFIX) ? join(databasePath, name) : []));
}

export async function deleteKeptLogs(paths: readonly string[]): Promise<void> {
  for (const path of paths) await rm(path, { force: true });
}

/** Gives the copies their former names, so that LevelDB's repair reads them. */
export async function reinstateKeptLogs(databasePath: string): Promise<void> {
  for (const path of await keptLogsIn(databasePath)) await rename(path, path.slice(0, -SUFFIX.length));
}
