import { open, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createFileSync, renameDurably, syncDirectory, syncFile, writeFileDurably } from '../../base/durable-file.ts';
import { hasCode, SeqError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import { CorruptionError } from './errors.ts';
import { makePrivateFolder } from '../../base/private-files.ts';

/** Joining members draw a random id in [JOINER_ID_MIN, JOINER_ID_END). The ids of initial members are lower. */
const JOINING_ID_MIN = 65_536;
const JOINING_ID_END = 2 ** 31;

/** The format of identity.json. */
const FORMAT = 1;

/** The prefix of temporary identity files. Those left by a crash are ignored. */
const IDENTITY_TEMP_PREFIX = 'identity.json.';

/** The errors with which file systems reject an operation that they lack. */
const UNSUPPORTED = ['EINVAL', 'ENOTSUP', 'ENOSYS', 'EPERM', 'EXDEV', 'EEXIST', 'EBADF'];

const QUARANTINE_FILE = 'quarantine.json';

/**
 * Entries that the system creates at the root of a volume: `lost+found` of ext2 to ext4, quota and snapshot files, and
 * the index and trash folders of macOS and Windows.
 */
const VOLUME_ENTRIES: ReadonlySet<string> = new Set([
  'lost+found',
  'aquota.user',
  'aquota.group',
  'quota.user',
  'quota.group',
  '.snapshot',
  '.snapshots',
  '.zfs',
  '.DS_Store',
  '.Spotlight-V100',
  '.Trashes',
  '.fseventsd',
  'System Volume Information',
  '$RECYCLE.BIN',
]);

/** Identifies the node that owns a data directory. */
export interface Identity {
  /** 32 hex digits, the same on every node of a cluster. */
  readonly clusterId: string;
  /** The Raft id. */
  readonly nodeId: number;
  /** 32 random hex digits, drawn when the directory is created. A new directory is a new node. */
  readonly nodeUuid: string;
}

export interface IdentityFile extends Identity {
  readonly format: 1;
  /** While `creating`, nothing has been acknowledged, so the contents may be created again. */
  readonly state: 'creating' | 'ready';
  /** The target identity of an unfinished forced recovery (snapshot/recover.ts). No store starts while it is set. */
  readonly next?: Identity;
}

/** Why and since when a node's data is distrusted. */
export interface Quarantine {
  readonly reason: string;
  readonly sinceUnixMs: number;
  /** See NewerDataError. It is a decimal number, because JSON has no 64-bit integers. */
  readonly highestCeiling?: string;
}

export interface DataDir {
  readonly identity: Identity;
  /** The target identity of an unfinished forced recovery. The database may already carry it. */
  readonly next: Identity | undefined;
  readonly databasePath: string;
  readonly markerPath: string;
  /**
   * Reads from disk whether the database and marker must still be created, after which the caller calls `ready`. False
   * is final. True is reliable only under the database lock, because another process could create everything, vote and
   * exit while this one is paused. Throws like `openDataDir` if the identity has changed.
   */
  isNew(): Promise<boolean>;
  /** Durably marks the directory as complete, so that missing files now mean corruption. Needs the database lock. */
  ready(): Promise<void>;
}

interface ExpectedIdentity {
  readonly clusterId: string;
  /** `undefined` for a joining member, which keeps the id on disk or draws one for a new directory. */
  readonly nodeId: number | undefined;
}

/**
 * Opens or creates a node's data directory. Throws INVALID_ARGUMENT if it belongs to another cluster or node, contains
 * foreign files or has an unfinished forced recovery. Throws CorruptionError if its identity is unreadable or it is
 * quarantined.
 */
export async function openDataDir(
  path: string,
  expected: ExpectedIdentity & { readonly random: Random },
): Promise<DataDir> {
  makePrivateFolder(path);
  const quarantine = await readQuarantine(path);
  if (quarantine !== undefined)
    throw new CorruptionError(`data directory ${path} is quarantined: ${quarantine.reason}`);
  const found = await readIdentityFile(path);
  if (found === undefined) await requireEmpty(path);
  else requireIdentity(path, found, expected);
  if (found?.next !== undefined)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a forced recovery of data directory ${path} was cut short; run it again before a store starts there`,
    );

  // Data that was set aside belonged to a former member, so this node must join under a new id.
  const isRejoining = found === undefined && (await readdir(path)).some(isAside);
  const identity = found ?? drawIdentity(isRejoining ? { ...expected, nodeId: undefined } : expected);
  // Leftovers of an interrupted start are removed later, under the database lock, so that two concurrent starts cannot
  // delete each other's files.
  if (found === undefined) await claimIdentityFile(path, { ...identity, format: 1, state: 'creating' });
  return dataDirOf(path, identity, undefined);
}

/** Builds a DataDir for an identity that was already read from `path`. */
export function dataDirOf(
  path: string,
  { clusterId, nodeId, nodeUuid }: Identity,
  next: Identity | undefined,
): DataDir {
  const identity: Identity = { clusterId, nodeId, nodeUuid };
  return {
    identity,
    next,
    databasePath: join(path, 'db'),
    markerPath: join(path, 'marker'),
    isNew: () => isCreating(path, identity),
    ready: () => replaceIdentityFile(path, { ...identity, format: 1, state: 'ready' }),
  };
}

/**
 * Returns a file that the directory of a running store lacks, or `undefined`. A store goes on writing to files that
 * were deleted, and would notice nothing until its next start. Rejects on other I/O errors.
 */
export async function findDeletedFile(path: string): Promise<string | undefined> {
  const namesIn = (folder: string): Promise<string[]> =>
    readdir(folder).catch((error: unknown) => (hasCode(error, 'ENOENT') ? [] : Promise.reject(error as Error)));
  const [top, database] = await Promise.all([namesIn(path), namesIn(join(path, 'db'))]);
  const names = [...top, ...database.map((name) => `db/${name.replace(/^\d+(?=\.log$)|(?<=^MANIFEST-)\d+$/, '*')}`)];
  const missing = ['identity.json', 'marker', 'db/CURRENT', 'db/MANIFEST-*', 'db/*.log'].find(
    (name) => !names.includes(name),
  );
  return missing && join(path, missing);
}

/** Reads the identity for display. Returns `undefined` if it is missing or corrupt. */
export async function findIdentity(path: string): Promise<Identity | undefined> {
  try {
    return await readIdentityFile(path);
  } catch (error) {
    if (error instanceof CorruptionError) return undefined;
    throw error;
  }
}

/** Whether a node has ever used this directory, even if its data was quarantined or set aside. */
export async function wasUsed(path: string): Promise<boolean> {
  try {
    return (await readdir(path)).some(
      (name) => name === 'identity.json' || name === 'quarantine.json' || isAside(name),
    );
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'ENOTDIR')) return false;
    throw error;
  }
}

/** Whether the node joined an existing cluster rather than being an initial member. */
export function isJoiningMember({ nodeId }: Pick<Identity, 'nodeId'>): boolean {
  return nodeId >= JOINING_ID_MIN;
}

/** Draws a Raft id that is almost certainly unused. Ids must never be reused. */
export function drawJoiningId(random: Random): number {
  return JOINING_ID_MIN + random.below(JOINING_ID_END - JOINING_ID_MIN);
}

/** Returns `undefined` if the file is missing. Throws INVALID_ARGUMENT for a newer format, or CorruptionError. */
export async function readIdentityFile(path: string): Promise<IdentityFile | undefined> {
  const file = join(path, 'identity.json');
  const text = await readFile(file, 'utf8').catch((error: unknown) =>
    hasCode(error, 'ENOENT', 'ENOTDIR') ? undefined : Promise.reject(error as Error),
  );
  if (text === undefined) return undefined;
  try {
    const value: unknown = JSON.parse(text);
    if (isIdentityFile(value)) return value;
    rejectNewerFormat(value, file);
  } catch (cause) {
    if (cause instanceof SeqError) throw cause;
    throw new CorruptionError(`${file} is not JSON`, { cause });
  }
  throw new CorruptionError(`${file} does not identify its cluster and node`);
}

export function replaceIdentityFile(path: string, identity: IdentityFile): Promise<void> {
  return writeFileDurably(join(path, 'identity.json'), jsonText(identity), { temporary: temporaryOf(path, identity) });
}

/** Returns `undefined` if the directory is not quarantined. An unreadable note still means quarantine. */
export async function readQuarantine(path: string): Promise<Quarantine | undefined> {
  const file = join(path, QUARANTINE_FILE);
  let why = 'it does not say why';
  try {
    const value: unknown = JSON.parse(await readFile(file, 'utf8'));
    if (isQuarantine(value)) return value;
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'ENOTDIR')) return undefined;
    why = error instanceof Error ? error.message : String(error);
  }
  const { mtimeMs } = await stat(file);
  return { reason: `${QUARANTINE_FILE} is there and cannot be read (${why})`, sinceUnixMs: Math.floor(mtimeMs) };
}

/**
 * Prevents any store from starting on this data. The write is synchronous and durable, so the process may exit right
 * after it. An existing note is kept, because the first reason matters most.
 */
export function writeQuarantine(path: string, note: Quarantine): void {
  makePrivateFolder(path);
  createFileSync(join(path, QUARANTINE_FILE), jsonText(note));
}

/**
 * Durably moves the contents of a quarantined directory into a subfolder and returns its path. Nothing is deleted. The
 * note moves LAST, so an interrupted call leaves the quarantine in force, and a repeat continues in the same subfolder.
 * No store may have the directory open. Throws INVALID_ARGUMENT if it is not quarantined.
 */
export async function setAside(
  path: string,
  { nowMs, random }: { readonly nowMs: number; readonly random: Random },
): Promise<string> {
  const names = await readdir(path);
  if (!names.includes(QUARANTINE_FILE))
    throw new SeqError(
      'INVALID_ARGUMENT',
      `data directory ${path} is not quarantined, so there is nothing to set aside`,
    );
  const aside = join(
    path,
    (await unfinishedIn(path, names)) ?? `damaged-${Math.floor(nowMs / 1000)}-${random.id128().slice(0, 8)}`,
  );
  makePrivateFolder(aside);
  for (const name of names)
    if (name !== QUARANTINE_FILE && !isAside(name) && !isVolumeEntry(name))
      await renameDurably(join(path, name), join(aside, name));
  await renameDurably(join(path, QUARANTINE_FILE), join(aside, QUARANTINE_FILE));
  return aside;
}

/**
 * Throws INVALID_ARGUMENT if the file system of a data directory lacks an operation that a store needs. It explains a
 * start that has failed, so it ignores all other errors, and a healthy start does not pay for its syncs.
 */
export async function requireFileSystem(path: string): Promise<void> {
  const from = join(path, `${IDENTITY_TEMP_PREFIX}probe`);
  const to = `${from}.target`;
  const probe = (feature: string, attempt: Promise<unknown>): Promise<unknown> =>
    attempt.catch((cause: unknown) => {
      if (hasCode(cause, ...UNSUPPORTED)) throw unsupportedError({ path, feature, cause });
    });
  const file = await open(from, 'w').catch(() => undefined);
  if (file === undefined) return;
  try {
    await probe('syncing a file (fsync)', Promise.all([syncFile(file), syncFile(file, 'datasync')]));
    await probe('syncing a directory (fsync)', syncDirectory(path));
    await probe('creating a file', writeFile(to, ''));
    await probe('renaming a file over another', rename(from, to));
  } finally {
    await Promise.allSettled([file.close(), rm(from), rm(to)]);
  }
}

export function unsupportedError({
  path,
  feature,
  cause,
}: {
  path: string;
  feature: string;
  cause: unknown;
}): SeqError {
  const message = `the file system of ${path} does not support ${feature}; use a local one, such as ext4 or XFS`;
  return new SeqError('INVALID_ARGUMENT', message, { cause });
}

function drawIdentity({ clusterId, nodeId, random }: ExpectedIdentity & { readonly random: Random }): Identity {
  return { clusterId, nodeId: nodeId ?? drawJoiningId(random), nodeUuid: random.id128() };
}

async function isCreating(path: string, identity: Identity): Promise<boolean> {
  const found = await readIdentityFile(path);
  if (found === undefined) throw new CorruptionError(`${join(path, 'identity.json')} is gone`);
  if (found.nodeUuid === identity.nodeUuid) {
    requireIdentity(path, found, identity);
    return found.state === 'creating';
  }
  throw new SeqError(
    'INVALID_ARGUMENT',
    `data directory ${path} is of ${found.nodeUuid} now, and was of ${identity.nodeUuid} a moment ago`,
  );
}

async function requireEmpty(path: string): Promise<void> {
  // Temporary files, data that was set aside and the volume's own files do not count.
  const names = (await readdir(path)).filter(
    (name) => !name.startsWith(IDENTITY_TEMP_PREFIX) && !isAside(name) && !isVolumeEntry(name),
  );
  if (names.length === 0) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `data directory ${path} is not empty and has no identity.json (it holds ${names.slice(0, 3).join(', ')}); ` +
      'choose an empty one',
  );
}

function requireIdentity(path: string, found: Identity, expected: ExpectedIdentity): void {
  if (found.clusterId !== expected.clusterId) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `data directory ${path} belongs to cluster ${found.clusterId}, but this node to cluster ${expected.clusterId}`,
    );
  }
  // A node that rejoined keeps its drawn id, even if the config file still has the id of the initial member.
  if (expected.nodeId !== undefined && found.nodeId !== expected.nodeId && !isJoiningMember(found)) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `data directory ${path} belongs to node ${found.nodeId}, this is node ${expected.nodeId}`,
    );
  }
}

/** A newer format must not count as corruption, because the quarantine would also lock out the newer program. */
function rejectNewerFormat(value: unknown, file: string): void {
  const { format } = (typeof value === 'object' && value !== null ? value : {}) as { readonly format?: unknown };
  if (Number.isSafeInteger(format) && Number(format) > FORMAT)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${file} has format ${String(format)}, this program reads ${FORMAT}: start the newer one that wrote it`,
    );
}

function isIdentityFile(value: unknown): value is IdentityFile {
  if (!isIdentity(value)) return false;
  const { format, state, next } = value as Partial<Record<keyof IdentityFile, unknown>>;
  return format === FORMAT && (state === 'creating' || state === 'ready') && (next === undefined || isIdentity(next));
}

function isIdentity(value: unknown): value is Identity {
  if (typeof value !== 'object' || value === null) return false;
  const { clusterId, nodeId, nodeUuid } = value as Partial<Record<keyof Identity, unknown>>;
  const isId = (id: unknown): boolean => typeof id === 'string' && /^[0-9a-f]{32}$/.test(id);
  return isId(clusterId) && isId(nodeUuid) && Number.isSafeInteger(nodeId);
}

/** Creates the identity file. Throws INVALID_ARGUMENT if another process created it first. */
async function claimIdentityFile(path: string, identity: IdentityFile): Promise<void> {
  const file = join(path, 'identity.json');
  try {
    if (createFileSync(file, jsonText(identity), { temporary: temporaryOf(path, identity) })) return;
  } catch (error) {
    if (hasCode(error, ...UNSUPPORTED)) await requireFileSystem(path);
    throw error;
  }
  throw new SeqError('INVALID_ARGUMENT', `${file} was made by another seqsvr process just now`);
}

function temporaryOf(path: string, { nodeUuid, state }: IdentityFile): string {
  return join(path, `${IDENTITY_TEMP_PREFIX}${nodeUuid}.${state}`);
}

function jsonText(value: IdentityFile | Quarantine): string {
  return `${JSON.stringify(value, undefined, 2)}\n`;
}

/** Whether `name` is a folder created by `setAside`. */
function isAside(name: string): boolean {
  return /^damaged-\d+-[0-9a-f]{8}$/.test(name);
}

async function unfinishedIn(path: string, names: readonly string[]): Promise<string | undefined> {
  for (const name of names.filter(isAside))
    if (!(await readdir(join(path, name))).includes(QUARANTINE_FILE)) return name;
  return undefined;
}

function isQuarantine(value: unknown): value is Quarantine {
  if (typeof value !== 'object' || value === null) return false;
  const { reason, sinceUnixMs, highestCeiling = '0' } = value as Partial<Record<keyof Quarantine, unknown>>;
  if (typeof highestCeiling !== 'string' || !/^\d{1,19}$/.test(highestCeiling)) return false;
  return typeof reason === 'string' && typeof sinceUnixMs === 'number' && Number.isFinite(sinceUnixMs);
}

/** Whether an unused volume may contain this entry. It may belong to root, so it is neither read nor moved. */
export function isVolumeEntry(name: string): boolean {
  return VOLUME_ENTRIES.has(name);
}
