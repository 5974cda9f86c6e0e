import { existsSync } from 'node:fs';
import { type FileHandle, mkdtempDisposable, open, readdir, rm, symlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { InvariantError } from '../../base/assert.ts';
import { nextTurn } from '../../base/clock.ts';
import { flushDrive, syncFile } from '../../base/durable-file.ts';
import { hasCode, SeqError } from '../../base/errors.ts';
import { deleteKeptLogs, keepIfDamaged, keptLogsIn, reinstateKeptLogs } from './damaged-logs.ts';
import { type DataDir, requireFileSystem, unsupportedError } from './data-dir.ts';
import { type Database, type DatabaseOperation, type Disk, type DiskFile, RECORDS_PER_TURN_MAX } from './database.ts';
import { CorruptionError } from './errors.ts';
import { disableDamagedBlocks, verifyTables } from './table-check.ts';
import { makePrivateFolder } from '../../base/private-files.ts';

/** The messages of glibc, musl and macOS for errors that say nothing about the data, such as EIO, ENOSPC and EBUSY. */
const SYSTEM_ERROR = new RegExp(
  String.raw`: (Input\/output error|I\/O error|No space left on device|(Dis[kc] )?[Qq]uota exceeded` +
    '|Read-only file system|Permission denied|Operation not permitted|Too many open files( in system)?' +
    '|No file descriptors available|Cannot allocate memory|Out of memory|Stale (NFS )?file handle' +
    '|(Device or r|R)esource busy|Text file busy|Resource temporarily unavailable' +
    '|No such device|Function not implemented|(Operation n|N)ot supported)$',
);
/** Windows gives the reason in the user's language, with a line break. The group is the file. */
const WINDOWS_ERROR = /^IO error: (.+?): .*\r\n$/s;
/** LevelDB reports every failure to lock as a held lock, also these. */
const NO_LOCKS = /(No locks available|not implemented|not supported|not permitted|Invalid argument)$/i;

export const realDisk: Disk = { openDatabase, openFile };

/**
 * Opens a data directory's database and holds LevelDB's lock until it is closed. In a new directory it creates the
 * database, which may contain leftovers of an earlier attempt. Throws INVALID_ARGUMENT if another process holds the
 * lock or the file system is unsuitable, and CorruptionError if the files are invalid. System errors pass through.
 */
export async function openDatabase(dataDir: DataDir): Promise<Database> {
  const { databasePath } = dataDir;
  const createIfMissing = await dataDir.isNew();
  try {
    return await openLevelDb(databasePath, createIfMissing).catch((error: unknown) => {
      if (!createIfMissing || isLocked(error)) throw error;
      return openOverLeftover(dataDir);
    });
  } catch (error) {
    if (isLocked(error) && NO_LOCKS.test(innermost(error)))
      throw unsupportedError({ path: databasePath, feature: 'file locks (fcntl)', cause: error });
    if (isLocked(error))
      throw new SeqError('INVALID_ARGUMENT', `data directory ${databasePath} is in use by another seqsvr process`, {
        cause: error,
      });
    await requireFileSystem(dirname(databasePath));
    throw toCorruption(error, `the database ${databasePath} cannot be opened`);
  }
}

/**
 * Throws INVALID_ARGUMENT if a store runs on the absolute path `dataDir`, even in another container. Opening its
 * database would rewrite files that may be damaged, so this opens an empty one that shares the lock file.
 */
export async function requireUnlocked(dataDir: string): Promise<void> {
  const lock = join(dataDir, 'db', 'LOCK');
  if (!existsSync(lock)) return;
  await using probe = await mkdtempDisposable(`${dataDir}.probe-`);
  try {
    // Windows locks a file by not sharing it, and reserves symbolic links for administrators.
    if (process.platform === 'win32') return await (await open(lock)).close();
    await symlink(lock, join(probe.path, 'LOCK'));
    await (await openLevelDb(probe.path, true)).close();
  } catch (cause) {
    if (!isLocked(cause) && !hasCode(cause, 'EBUSY')) throw cause;
    throw new SeqError('INVALID_ARGUMENT', `data directory ${dataDir} is in use by another seqsvr process`, { cause });
  }
}

/** Returns all records that LevelDB's repair can save. It REWRITES the files, and omits damaged blocks. */
export async function readRepaired(databasePath: string): Promise<[string, Uint8Array][]> {
  await disableDamagedBlocks(databasePath);
  await reinstateKeptLogs(databasePath);
  await ClassicLevel.repair(databasePath);
  await using database = new ClassicLevel<string, Uint8Array>(databasePath, { valueEncoding: 'view' });
  return await database.iterator().all();
}

/**
 * Wraps a LevelDB error in a CorruptionError whose message starts with `what`. System errors and this program's own
 * errors are returned unchanged, because they do not indicate corrupt data.
 */
export function toCorruption(error: unknown, what: string): unknown {
  const isOwnError = error instanceof CorruptionError || error instanceof SeqError || error instanceof InvariantError;
  return isOwnError || isSystemError(error)
    ? error
    : new CorruptionError(`${what}: ${innermost(error)}`, { cause: error });
}

async function openFile(path: string, flags: 'w+' | 'r+'): Promise<DiskFile> {
  const file = await open(path, flags);
  return {
    read: (...args) => file.read(...args),
    write: (...args) => file.write(...args),
    datasync: () => syncFile(file, 'datasync'),
    close: () => file.close(),
  };
}

async function openLevelDb(databasePath: string, createIfMissing: boolean): Promise<Database> {
  // Never create a database implicitly, or one that lost its CURRENT file would open as empty.
  const options = { createIfMissing, compression: false };
  // The data directory may be a volume that others can enter.
  if (createIfMissing) makePrivateFolder(databasePath);
  await verifyTables(databasePath);
  const database = await withLogsOpen(databasePath, async () => {
    const level = new ClassicLevel<string, Uint8Array>(databasePath, {
      keyEncoding: 'utf8',
      valueEncoding: 'view',
      ...options,
    });
    await level.open();
    return level;
  });
  // The previous process may have died between a write and its flush.
  await flushDrive(databasePath);
  const keptLogs = await keptLogsIn(databasePath);
  return {
    get: (key) => database.get(key),
    getSync: (key) => database.getSync(key),
    async batch(operations, how) {
      if (operations.length > RECORDS_PER_TURN_MAX) await writeInTurns(database, operations);
      else await database.batch(operations, how);
      await flushDrive(databasePath);
      // A store writes only after it has verified that no acknowledged record is lost.
      if (keptLogs.length > 0) await deleteKeptLogs(keptLogs.splice(0));
    },
    pause,
    iterator: (range) => database.iterator(range),
    clear: () => database.clear(),
    close: () => database.close(),
  };
}

/**
 * LevelDB silently discards a write-ahead log that it cannot open. Opening the logs first reports a busy or unreadable
 * one, and on Windows it keeps other programs from taking them during `recover`.
 */
async function withLogsOpen<Value>(databasePath: string, recover: () => Promise<Value>): Promise<Value> {
  const names = existsSync(join(databasePath, 'CURRENT')) ? await readdir(databasePath) : [];
  const logs: FileHandle[] = [];
  try {
    for (const name of names.filter((each) => /^\d+\.log$/.test(each))) {
      try {
        const log = await open(join(databasePath, name));
        logs.push(log);
        await keepIfDamaged(join(databasePath, name), await log.readFile());
      } catch (error) {
        // Another store has just removed it, and `recover` will report that store's lock.
        if (!hasCode(error, 'ENOENT')) throw error;
      }
    }
    return await recover();
  } finally {
    await Promise.all(logs.map((log) => log.close()));
  }
}

/** A chained batch is atomic too. Small writes avoid it, because only the garbage collector frees its native memory. */
async function writeInTurns(
  database: ClassicLevel<string, Uint8Array>,
  operations: readonly DatabaseOperation[],
): Promise<void> {
  const batch = database.batch();
  for (const operation of operations) {
    if (batch.length % RECORDS_PER_TURN_MAX === 0) await pause();
    if (operation.type === 'put') batch.put(operation.key, operation.value);
    else batch.del(operation.key);
  }
  await batch.write({ sync: true });
}

function pause(): Promise<void> {
  return new Promise((resolve) => nextTurn(resolve));
}

/**
 * Recreates a database that an interrupted first start left unopenable, which is safe because nothing was acknowledged.
 * LevelDB starts afresh if CURRENT is missing.
 *
 * No lock is held between the check and the removal, so this removes only CURRENT and then checks again. If another
 * process used the directory in between, the result is reported corruption rather than silent loss. LevelDB's `destroy`
 * would also remove the lock file, which could let two processes hold the lock.
 */
async function openOverLeftover(dataDir: DataDir): Promise<Database> {
  if (await dataDir.isNew()) await rm(join(dataDir.databasePath, 'CURRENT'), { force: true });
  return openLevelDb(dataDir.databasePath, await dataDir.isNew());
}

/** LevelDB also reports missing or truncated files as an "IO error", but those are corruption. */
function isSystemError(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  if ('syscall' in error) return true;
  if (!error.message.startsWith('IO error: ')) return isSystemError(error.cause);
  const [, file] = WINDOWS_ERROR.exec(error.message) ?? [];
  if (file === undefined) return SYSTEM_ERROR.test(error.message);
  // LevelDB reports every other missing file as corruption.
  return !/MANIFEST-\d+$/.test(file) || existsSync(file);
}

/** Unwraps classic-level's errors to get LevelDB's own message. */
function innermost(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause === undefined ? error.message : innermost(error.cause);
}

/** classic-level puts the code on the error or on its cause. */
function isLocked(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  return ('code' in error && error.code === 'LEVEL_LOCKED') || isLocked(error.cause);
}
