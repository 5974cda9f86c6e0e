import { closeSync, constants, copyFileSync, existsSync, fsyncSync, linkSync, mkdirSync, openSync, rmSync, writeSync } from 'node:fs';
import { copyFile, link, mkdir, open, readdir, readFile, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { hasCode, SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import { DamageError } from './errors.js';

/** Ids that founders get by configuration lie below; a joiner draws its own in [JOINER_ID_MIN, JOINER_ID_END). */
const JOINER_ID_MIN = 65_536;
const JOINER_ID_END = 2 ** 31;

export interface DataDir {
  readonly identity: Identity;
  /** Of a forced recovery that was under way: the database may be this one's already. */
  readonly next: Identity | undefined;
  readonly databasePath: string;
  readonly markerPath: string;
  /**
   * Whether the database and the marker are to be made, over what is left of an earlier try; afterwards call `ready`.
   * Reads it from the disk: only under the database's lock does a yes last until one calls `ready`, for another start may
   * make everything, vote and end while this one is paused. A no lasts. Throws as `openDataDir` when it is another's now.
   */
  isNew(): Promise<boolean>;
  /** Only under the database's lock. From now on a missing database or marker is damage. Resolves when that is on disk. */
  ready(): Promise<void>;
}

interface Wanted {
  readonly clusterId: string;
  /** Undefined: a joiner, which draws an id for a new directory and takes the one that it finds. */
  readonly nodeId: number | undefined;
}

/**
 * Opens a node's data directory, or makes one. Throws INVALID_ARGUMENT when it belongs to another cluster or node, or
 * holds something else, or a forced recovery of it was cut short; DamageError when its identity cannot be read or it is
 * quarantined.
 */
export async function openDataDir(path: string, wanted: Wanted & { readonly random: Random }): Promise<DataDir> {
  await mkdir(path, { recursive: true });
  const quarantine = await readQuarantine(path);
  if (quarantine !== undefined) throw new DamageError(`data directory ${path} is quarantined: ${quarantine.reason}`);
  const found = await readIdentityFile(path);
  if (found === undefined) await refuseStrangers(path);
  else refuseOthers(path, found, wanted);
  if (found?.next !== undefined)
    throw new SeqError('INVALID_ARGUMENT', `a forced recovery of data directory ${path} was cut short; run it again before a store starts there`);

  // What was put aside here belonged to a member: whoever comes now is another one, and joins.
  const isRejoining = found === undefined && (await readdir(path)).some(isAside);
  const identity = found ?? drawIdentity(isRejoining ? { ...wanted, nodeId: undefined } : wanted);
  // What a start that was cut short left behind is removed under the database's own lock, not here: two starts at once
  // must not pull the ground from under each other.
  if (found === undefined) await claimIdentityFile(path, { ...identity, format: 1, state: 'creating' });
  return dataDirOf(path, identity, undefined);
}

/** The data directory of an identity that was read there. */
export function dataDirOf(path: string, { clusterId, nodeId, nodeUuid }: Identity, next: Identity | undefined): DataDir {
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

/** Whose data it was, for one who only wants to say so. Undefined: there is none, or it cannot be believed. */
export async function findIdentity(path: string): Promise<Identity | undefined> {
  try {
    return await readIdentityFile(path);
  } catch (error) {
    if (error instanceof DamageError) return undefined;
    throw error;
  }
}

/** Has a node lived in this data directory, whatever has become of its data? */
export async function isLivedIn(path: string): Promise<boolean> {
  try {
    return (await readdir(path)).some((name) => name === 'identity.json' || name === 'quarantine.json' || isAside(name));
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'ENOTDIR')) return false;
    throw error;
  }
}

/** It did not found the cluster: it drew its id itself. */
export function isJoiner({ nodeId }: Pick<Identity, 'nodeId'>): boolean {
  return nodeId >= JOINER_ID_MIN;
}

function drawIdentity({ clusterId, nodeId, random }: Wanted & { readonly random: Random }): Identity {
  return { clusterId, nodeId: nodeId ?? drawJoinerId(random), nodeUuid: random.id128() };
}

/** A Raft id that nobody ever had, as good as certainly: ids are never given twice. */
export function drawJoinerId(random: Random): number {
  return JOINER_ID_MIN + random.below(JOINER_ID_END - JOINER_ID_MIN);
}

async function isCreating(path: string, identity: Identity): Promise<boolean> {
  const found = await readIdentityFile(path);
  if (found === undefined) throw new DamageError(`${join(path, 'identity.json')} is gone`);
  if (found.nodeUuid === identity.nodeUuid) {
    refuseOthers(path, found, identity);
    return found.state === 'creating';
  }
  throw new SeqError('INVALID_ARGUMENT', `data directory ${path} is of ${found.nodeUuid} now, and was of ${identity.nodeUuid} a moment ago`);
}

async function refuseStrangers(path: string): Promise<void> {
  // What was put aside of an earlier life of this directory is nobody's.
  const names = (await readdir(path)).filter((name) => !name.startsWith(BESIDE_IDENTITY) && !isAside(name) && !isOfVolume(name));
  if (names.length === 0) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `data directory ${path} is not empty and has no identity.json (it holds ${names.slice(0, 3).join(', ')}); choose an empty one`,
  );
}

function refuseOthers(path: string, found: Identity, wanted: Wanted): void {
  if (found.clusterId !== wanted.clusterId) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `data directory ${path} belongs to cluster ${found.clusterId}, this node is of cluster ${wanted.clusterId}`,
    );
  }
  // Who joined keeps the id that it drew, whatever the file says of the founder that was here before.
  if (wanted.nodeId !== undefined && found.nodeId !== wanted.nodeId && !isJoiner(found)) {
    throw new SeqError('INVALID_ARGUMENT', `data directory ${path} belongs to node ${found.nodeId}, this is node ${wanted.nodeId}`);
  }
}

/** How the identity file begins its life; one that a crash left behind means nothing. */
export const BESIDE_IDENTITY = 'identity.json.';

const FORMAT = 1;

/** Whose data this is. */
export interface Identity {
  /** 32 hex digits, the same on every node of a cluster. */
  readonly clusterId: string;
  /** The Raft id. */
  readonly nodeId: number;
  /** Drawn when the directory was made, 32 hex digits: another directory is another node. */
  readonly nodeUuid: string;
}

export interface IdentityFile extends Identity {
  readonly format: 1;
  /** creating: nothing in it was ever acknowledged, so it may be made anew. */
  readonly state: 'creating' | 'ready';
  /** A forced recovery is under way (level-reidentify.ts): whose data this will be. Until it is done nobody starts on it. */
  readonly next?: Identity;
}

/** Undefined: there is none. Throws INVALID_ARGUMENT for one of a newer program, DamageError when it cannot be believed. */
export async function readIdentityFile(path: string): Promise<IdentityFile | undefined> {
  const file = join(path, 'identity.json');
  if (!existsSync(file)) return undefined;
  const text = await readFile(file, 'utf8');
  try {
    const value: unknown = JSON.parse(text);
    if (isIdentityFile(value)) return value;
    refuseNewer(value, file);
  } catch (cause) {
    if (cause instanceof SeqError) throw cause;
    throw new DamageError(`${file} is not JSON`, { cause });
  }
  throw new DamageError(`${file} does not say whose data this is`);
}

/** Where there is none yet: throws INVALID_ARGUMENT when another start put one there a moment ago. */
export function claimIdentityFile(path: string, identity: IdentityFile): Promise<void> {
  return writeIdentity(path, identity, claim);
}

export function replaceIdentityFile(path: string, identity: IdentityFile): Promise<void> {
  return writeIdentity(path, identity, rename);
}

/** Damage would be noted, and keep the program out that can read it. */
function refuseNewer(value: unknown, file: string): void {
  const { format } = (typeof value === 'object' && value !== null ? value : {}) as { readonly format?: unknown };
  if (Number.isSafeInteger(format) && Number(format) > FORMAT)
    throw new SeqError('INVALID_ARGUMENT', `${file} has format ${String(format)}, this program reads ${FORMAT}: start the newer one that wrote it`);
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

/** Whole or not at all: written beside, synced, put in place, and the directory synced. */
async function writeIdentity(path: string, identity: IdentityFile, place: (from: string, to: string) => Promise<void>): Promise<void> {
  // A name for each state: what `claim` leaves when it is cut short is the same file as identity.json, and writing into
  // it would be writing in place.
  const beside = join(path, `${BESIDE_IDENTITY}${identity.nodeUuid}.${identity.state}`);
  const file = await open(beside, 'w');
  try {
    await file.writeFile(`${JSON.stringify(identity, undefined, 2)}\n`);
    await file.sync();
  } finally {
    await file.close();
  }
  await place(beside, join(path, 'identity.json'));
  await syncDirectory(path);
}

/** What was put into it, renamed in it or removed from it is on disk for good. */
export async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r');
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}

/** As rename, but never over what another start put there a moment ago. Throws INVALID_ARGUMENT then. */
async function claim(from: string, to: string): Promise<void> {
  try {
    // Not every file system has hard links.
    await link(from, to).catch(() => copyNew(from, to));
  } catch (error) {
    if (!existsSync(to)) throw error;
    throw new SeqError('INVALID_ARGUMENT', `${to} was made by another seqsvr process just now`, { cause: error });
  } finally {
    await rm(from);
  }
}

/** A crash in the middle leaves an identity that cannot be read: that is told, and nothing was acknowledged yet. */
async function copyNew(from: string, to: string): Promise<void> {
  await copyFile(from, to, constants.COPYFILE_EXCL);
  const file = await open(to, 'r+');
  try {
    await file.sync();
  } finally {
    await file.close();
  }
}

const NOTE = 'quarantine.json';
/** How the note begins its life; one that a crash left behind means nothing. */
const BESIDE = 'quarantine.json.new';

/** Why the data of a node is not to be believed, and since when. */
export interface Quarantine {
  readonly reason: string;
  readonly sinceUnixMs: number;
}

/** Undefined: this data directory is not quarantined. A note that is there and cannot be read still is one. */
export async function readQuarantine(path: string): Promise<Quarantine | undefined> {
  const file = join(path, NOTE);
  let why = 'it does not say why';
  try {
    const value: unknown = JSON.parse(await readFile(file, 'utf8'));
    if (isQuarantine(value)) return value;
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'ENOTDIR')) return undefined;
    why = error instanceof Error ? error.message : String(error);
  }
  const { mtimeMs } = await stat(file);
  return { reason: `${NOTE} is there and cannot be read (${why})`, sinceUnixMs: Math.floor(mtimeMs) };
}

/**
 * From here on no store starts on this data. On disk when it returns, without a wait: the process may end right after.
 * A note that is there stays: the first reason counts.
 */
export function writeQuarantine(path: string, { reason, sinceUnixMs }: Quarantine): void {
  mkdirSync(path, { recursive: true });
  const beside = join(path, BESIDE);
  // Never into a file that is in place already: what a call that was cut short left may be that very file.
  rmSync(beside, { force: true });
  const file = openSync(beside, 'wx');
  try {
    writeSync(file, `${JSON.stringify({ reason, sinceUnixMs }, undefined, 2)}\n`);
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
  placeNew(beside, join(path, NOTE));
  rmSync(beside, { force: true });
  const directory = openSync(path, 'r');
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}

/**
 * Puts everything of a quarantined data directory into a folder inside it, and resolves with that one's path once it is on
 * disk; nothing is ever deleted. Cut short at any point it is still quarantined, and done again it goes on in the same
 * folder: the note goes LAST. Only while no store has it open. Throws INVALID_ARGUMENT when it is not quarantined.
 */
export async function setAside(path: string, { nowMs, random }: { readonly nowMs: number; readonly random: Random }): Promise<string> {
  const names = await readdir(path);
  if (!names.includes(NOTE)) throw new SeqError('INVALID_ARGUMENT', `data directory ${path} is not quarantined, so nothing of it is put aside`);
  const aside = join(path, (await unfinishedIn(path, names)) ?? `damaged-${Math.floor(nowMs / 1000)}-${random.id128().slice(0, 8)}`);
  await mkdir(aside, { recursive: true });
  for (const name of names) if (name !== NOTE && !isAside(name) && !isOfVolume(name)) await rename(join(path, name), join(aside, name));
  await syncDirectory(aside);
  await syncDirectory(path);
  await rename(join(path, NOTE), join(aside, NOTE));
  await syncDirectory(aside);
  await syncDirectory(path);
  return aside;
}

/** The name of a folder that `setAside` made. */
export function isAside(name: string): boolean {
  return /^damaged-\d+-[0-9a-f]{8}$/.test(name);
}

async function unfinishedIn(path: string, names: readonly string[]): Promise<string | undefined> {
  for (const name of names.filter(isAside)) if (!(await readdir(join(path, name))).includes(NOTE)) return name;
  return undefined;
}

function isQuarantine(value: unknown): value is Quarantine {
  if (typeof value !== 'object' || value === null) return false;
  const { reason, sinceUnixMs } = value as Partial<Record<keyof Quarantine, unknown>>;
  return typeof reason === 'string' && typeof sinceUnixMs === 'number' && Number.isFinite(sinceUnixMs);
}

/** As link, but one that is there stays. */
function placeNew(from: string, to: string): void {
  try {
    linkSync(from, to);
  } catch (error) {
    if (hasCode(error, 'EEXIST')) return;
    // Not every file system has hard links. A crash in the middle leaves a note that cannot be read: it counts all the same.
    copyNewInQuarantine(from, to);
  }
}

function copyNewInQuarantine(from: string, to: string): void {
  try {
    copyFileSync(from, to, constants.COPYFILE_EXCL);
  } catch (error) {
    if (hasCode(error, 'EEXIST')) return;
    throw error;
  }
  const file = openSync(to, 'r+');
  try {
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
}

/**
 * What a file system or the system that mounts it puts at the top of a volume: ext2 to ext4 their `lost+found`, quotas and snapshots their files,
 * macOS and Windows what they index and throw away.
 */
const NAMES: ReadonlySet<string> = new Set([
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

/** It is in a folder that nobody has put anything into, when that is a volume of its own. It may belong to root, so it is neither read nor moved. */
export function isOfVolume(name: string): boolean {
  return NAMES.has(name);
}
