import { createHash } from 'node:crypto';
import { assert } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import type { InstallBatch, RaftStorage, StateWrite, StorageBatch } from '../../raft/driver/ports.js';
import {
  type ConfState,
  EMPTY_CONF_STATE,
  type Entry,
  type EntryId,
  type HardState,
  type Index,
  INITIAL_HARD_STATE,
  type NodeId,
  sizeOf,
  type Term,
} from '../../raft/types.js';
import { levelFrom } from '../state/records.js';
import { LEVEL_KEY } from '../state/state.js';
import { asDamage, realDisk } from './classic-level.js';
import type { DataDir, Identity } from './data-dir.js';
import type { Database, Disk, Operation } from './database.js';
import { DamageError } from './errors.js';
import {
  decodeApplied,
  decodeHardState,
  decodeOwner,
  decodeStart,
  EMPTY_DIGEST,
  encodeApplied,
  encodeGuard,
  encodeHardState,
  encodeIdentity,
  encodeOwner,
  encodeStart,
  isGuard,
  LOG,
  logKey,
  type LogStart,
  STATE,
  StateDigest,
} from './layout.js';
import { BEGINNING, type ChunkRef, LevelLog } from './log.js';
import { Marker } from './marker.js';

export interface Opened {
  readonly storage: LevelStorage;
  readonly hardState: HardState;
  readonly appliedIndex: Index;
  /** The members as of `appliedIndex`. */
  readonly confState: ConfState;
  /** The state machine's keys, without their prefix, in key order. */
  readonly state: ReadonlyMap<string, Uint8Array>;
}

/**
 * Log, hard state and applied state of one node in one LevelDB (level-records.ts). Every write is synced; mixing in
 * unsynced ones would let a later write survive an earlier one (raft.md hazard 35). The first error is the last thing it does.
 */
export class LevelStorage implements RaftStorage {
  readonly #database: Database;
  readonly #marker: Marker;
  readonly #log: LevelLog;
  #identity: Identity;
  /** Of the cluster: from 1 on 0.1.0 must not open this database. */
  #level: number;
  #digest: StateDigest;
  #hardState: HardState;
  /** As on disk. */
  #appliedIndex: Index;
  /** The marker's write for the batch before; it is done before the next batch is acknowledged. */
  #marking: Promise<void> = Promise.resolve();
  readonly #onFatal: (error: unknown) => void;
  #isFailed = false;

  private constructor(parts: StorageParts, onFatal: (error: unknown) => void) {
    this.#database = parts.database;
    this.#marker = parts.marker;
    this.#log = parts.log;
    this.#identity = parts.identity;
    this.#level = parts.level;
    this.#digest = parts.digest;
    this.#hardState = parts.hardState;
    this.#appliedIndex = parts.appliedIndex;
    this.#onFatal = onFatal;
  }

  /**
   * Opens and checks everything; makes it as `begin` says where the directory is new. Throws DamageError when anything is
   * missing or not as written, INVALID_ARGUMENT when another process holds the directory or another version of this
   * program wrote it; an error of the disk stays what it is. `onFatal` hears of a failure in the background, which no
   * write can reject with: the process must end at once.
   */
  static async open(dataDir: DataDir, begin: Begin, onFatal: (error: unknown) => void, disk: Disk = realDisk): Promise<Opened> {
    const parts = await openParts(dataDir, begin, disk);
    const { hardState, appliedIndex, confState, state } = parts;
    return { storage: new LevelStorage(parts, onFatal), hardState, appliedIndex, confState, state };
  }

  get firstIndex(): Index {
    return this.#log.firstIndex;
  }

  get lastIndex(): Index {
    return this.#log.lastIndex;
  }

  termAt(index: Index): Term | undefined {
    return this.#log.termAt(index);
  }

  entries(from: Index, to: Index, maxBytes: number): readonly Entry[] {
    assert(from >= this.firstIndex, 'what was compacted away is not read');
    const found: Entry[] = [];
    let leftBytes = maxBytes;
    for (let index = from; index <= to; index += 1) {
      const entry = this.#log.entryAt(index);
      assert(entry !== undefined, 'the log has every entry up to its last');
      leftBytes -= sizeOf(entry);
      if (leftBytes < 0 && found.length > 0) break;
      found.push(entry);
    }
    return found;
  }

  async write(batch: StorageBatch): Promise<void> {
    await this.#orNeverAgain(() => this.#write(batch));
  }

  async install(batch: InstallBatch): Promise<void> {
    await this.#orNeverAgain(async () => {
      await this.#marking;
      await this.#install(batch);
    });
  }

  /** For a forced recovery (level-reidentify.ts): from here on it is the database of that one. */
  async reidentify(identity: Identity): Promise<void> {
    await this.#orNeverAgain(async () => {
      await this.#marking;
      await this.#database.batch([...ownershipOf(identity, this.#level)], { sync: true });
      this.#identity = identity;
    });
  }

  async close(): Promise<void> {
    // Nothing that was acknowledged rests on it: a vote waited for its mark, and after an append the marker may lag.
    await this.#marking.catch(() => undefined);
    await this.#database.close();
    await this.#marker.close();
  }

  async #orNeverAgain(act: () => Promise<void>): Promise<void> {
    assert(!this.#isFailed, 'nothing is written after a failed write');
    try {
      await act();
    } catch (error) {
      this.#isFailed = true;
      throw error;
    }
  }

  async #write({ entries, hardState, applied, compactTo }: StorageBatch): Promise<void> {
    assert(compactTo === undefined || compactTo <= this.#appliedIndex, 'only what is applied on disk is compacted away');
    const change = entries.length === 0 ? undefined : this.#log.prepare(entries);
    assert(change === undefined || change.keptTo >= this.#appliedIndex, 'what is applied on disk is never replaced');
    // Of what was applied, the commit index on disk may lag behind: what it does not reach stays until it does.
    const { commitIndex } = hardState ?? this.#hardState;
    const compaction = compactTo === undefined ? undefined : this.#log.prepareCompaction(Math.min(compactTo, commitIndex));
    const operations: Operation[] = [];
    if (compaction !== undefined) operations.push(...compaction.removed.map(toDeletion), put('start', encodeStart(compaction.start)));
    if (change !== undefined) operations.push(...change.removed.map(toDeletion), put(logKey(change.added.firstIndex), change.bytes));
    if (hardState !== undefined) operations.push(put('hard', encodeHardState(hardState)));
    if (applied !== undefined) {
      for (const { key, value } of applied.writes) this.#digest.set(key, value);
      operations.push(...applied.writes.map(toOperation), put('applied', encodeApplied({ ...applied, digest: this.#digest.value })));
      operations.push(...this.#levelled(applied.writes.find(({ key }) => key === LEVEL_KEY)?.value));
    }
    if (operations.length === 0) return this.#marking;

    // The mark of the write before is on disk before this one is acknowledged, so it lags by one at most. Both go at once,
    // unless something is taken away: where the log will be shorter for a moment, the marker steps back BEFORE; it never leads.
    if (compaction !== undefined || (change !== undefined && change.keptTo < this.#log.lastIndex)) await this.#marking;
    if (change !== undefined && change.keptTo < this.#marker.mark.lastIndex) await this.#stepBackTo(change.keptTo);
    await Promise.all([this.#marking, this.#database.batch(operations, { sync: true })]);
    const isVote = hardState !== undefined && (hardState.term !== this.#hardState.term || hardState.votedFor !== this.#hardState.votedFor);
    if (hardState !== undefined) this.#hardState = hardState;
    if (applied !== undefined) this.#appliedIndex = applied.index;
    if (compaction !== undefined) this.#log.commitCompaction(compaction);
    if (change !== undefined) this.#log.commit(change);
    if (change === undefined && !isVote) return;

    this.#marking = this.#mark();
    // A vote is remembered twice BEFORE it is spoken; the marker of an append may lag by one write.
    if (isVote) await this.#marking;
    // The next write awaits it and rejects too, but there may be none for a long time.
    else this.#marking.catch(this.#onFatal);
  }

  async #install({ index, term, confState, hardState, state }: InstallBatch): Promise<void> {
    assert(index >= this.#appliedIndex, 'a snapshot takes back nothing that was applied');
    assert(hardState.commitIndex === index, 'a snapshot is committed, and nothing follows it');
    const digest = new StateDigest();
    for (const [key, value] of state) digest.set(key, value);
    const start = startAfter({ index, term }, digest.value);
    const gone = [...this.#digest.keys()].filter((key) => !state.has(key)).map((key) => toOperation({ key, value: undefined }));
    const operations: Operation[] = [
      ...this.#log.chunks.map(toDeletion),
      put('start', encodeStart(start)),
      put('hard', encodeHardState(hardState)),
      ...gone,
      ...[...state].map(([key, value]) => toOperation({ key, value })),
      put('applied', encodeApplied({ index, confState, digest: digest.value })),
      ...this.#levelled(state.get(LEVEL_KEY)),
    ];

    // What the marker says must be true of the old log and of the new one, whichever a crash leaves.
    if (this.#marker.mark.lastIndex >= index) await this.#stepBackTo(index);
    await this.#database.batch(operations, { sync: true });
    this.#hardState = hardState;
    this.#appliedIndex = index;
    this.#digest = digest;
    this.#log.restart(start);
    this.#marking = this.#mark();
    await this.#marking;
  }

  /** The state's level changes who may open the database, in the very write that brings it. Undefined: the level stays. */
  #levelled(record: Uint8Array | undefined): readonly Operation[] {
    if (record === undefined) return [];
    this.#level = levelFrom(record);
    return ownershipOf(this.#identity, this.#level);
  }

  async #stepBackTo(lastIndex: Index): Promise<void> {
    await this.#marker.write({ ...this.#marker.mark, lastIndex, lastHash: undefined });
  }

  #mark(): Promise<void> {
    const { term, votedFor } = this.#hardState;
    return this.#marker.write({ term, votedFor, lastIndex: this.#log.lastIndex, lastHash: this.#log.lastHash });
  }
}

function put(key: string, value: Uint8Array): Operation {
  return { type: 'put', key, value };
}

function ownershipOf(identity: Identity, level: number): readonly Operation[] {
  if (level === 0) return [put('identity', encodeIdentity(identity))];
  return [put('identity', encodeGuard(identity)), put('owner', encodeOwner(identity, level))];
}

function toOperation({ key, value }: StateWrite): Operation {
  return value === undefined ? { type: 'del', key: `${STATE}${key}` } : put(`${STATE}${key}`, value);
}

function toDeletion({ firstIndex }: ChunkRef): Operation {
  return { type: 'del', key: logKey(firstIndex) };
}

/**
 * What a new data directory is made as. founding: one of the first members, as if a snapshot of nothing at index 1 with
 * these voters had been installed. joining: empty, so that it can only ever begin with a snapshot of a leader.
 */
export type Begin = { readonly type: 'founding'; readonly voters: readonly NodeId[] } | { readonly type: 'joining' };

/** What every founder begins with: all of them have it, so it is committed. */
const FOUNDING: EntryId = { index: 1, term: 1 };

/** What an open storage is made of. */
export interface StorageParts {
  readonly database: Database;
  readonly marker: Marker;
  readonly log: LevelLog;
  readonly digest: StateDigest;
  readonly hardState: HardState;
  readonly appliedIndex: Index;
  readonly identity: Identity;
  /** Of the cluster, as the state has it. */
  readonly level: number;
}

export interface FoundParts extends StorageParts {
  readonly confState: ConfState;
  /** The state machine's keys, without their prefix, in key order. */
  readonly state: ReadonlyMap<string, Uint8Array>;
}

/** Opens and checks everything, or makes it. Throws as `LevelStorage.open`. */
export async function openParts(dataDir: DataDir, begin: Begin, disk: Disk): Promise<FoundParts> {
  const database = await disk.openDatabase(dataDir);
  let marker: Marker | undefined;
  let isNew = false;
  try {
    // Asked again under the lock: since it was asked before, another start may have made everything and voted.
    isNew = await dataDir.isNew();
    const level = isNew ? 0 : await checkIdentity(database, dataDir);
    marker = isNew ? await make(dataDir, { database, disk }, begin) : await Marker.open(dataDir.markerPath, disk);
    return { ...(await load(database, marker)), identity: dataDir.identity, level };
  } catch (error) {
    await database.close();
    await marker?.close();
    throw isNew ? error : asDamage(error, `the database ${dataDir.databasePath} cannot be read`);
  }
}

/** Names a log that begins after a snapshot, as the hash of a chunk names what is before the next: no other state has it. */
export function startAfter({ index, term }: EntryId, digest: Uint8Array): LogStart {
  const hashBefore = createHash('sha256').update(`snapshot ${index} ${term} `).update(digest).digest().subarray(0, EMPTY_DIGEST.length);
  return { firstIndex: index + 1, termBefore: term, hashBefore };
}

async function make(dataDir: DataDir, { database, disk }: { readonly database: Database; readonly disk: Disk }, begin: Begin): Promise<Marker> {
  const { start, hardState, confState } = beginning(begin);
  // Unsynced, but in the same file as the synced write that follows.
  await database.clear();
  const applied = { index: start.firstIndex - 1, digest: EMPTY_DIGEST, confState };
  await database.batch(
    [
      { type: 'put', key: 'identity', value: encodeIdentity(dataDir.identity) },
      { type: 'put', key: 'start', value: encodeStart(start) },
      { type: 'put', key: 'applied', value: encodeApplied(applied) },
      { type: 'put', key: 'hard', value: encodeHardState(hardState) },
    ],
    { sync: true },
  );
  const mark = { term: hardState.term, votedFor: undefined, lastIndex: start.firstIndex - 1, lastHash: start.hashBefore };
  const marker = await Marker.create(dataDir.markerPath, mark, disk);
  try {
    await dataDir.ready();
    return marker;
  } catch (error) {
    await marker.close();
    throw error;
  }
}

function beginning(begin: Begin): { readonly start: LogStart; readonly hardState: HardState; readonly confState: ConfState } {
  if (begin.type === 'joining') return { start: BEGINNING, hardState: INITIAL_HARD_STATE, confState: EMPTY_CONF_STATE };
  assert(begin.voters.length > 0, 'a cluster is founded by at least one voter');
  const voters = [...begin.voters].sort((one, other) => one - other);
  return {
    start: startAfter(FOUNDING, EMPTY_DIGEST),
    hardState: { term: FOUNDING.term, votedFor: undefined, commitIndex: FOUNDING.index },
    confState: { ...EMPTY_CONF_STATE, voters },
  };
}

/** Resolves with the level of the cluster that wrote it. */
async function checkIdentity(database: Database, { identity, next, databasePath }: DataDir): Promise<number> {
  const [found, owner] = [await database.get('identity'), await database.get('owner')];
  if (found !== undefined && owner === undefined && isGuard(found, identity))
    throw new SeqError('INVALID_ARGUMENT', `the database ${databasePath} has format 1, this program reads 2 and 3: use the version that wrote it`);
  const owned = owner && decodeOwner(owner, `the database ${databasePath}`);
  const isOf = (one: Identity): boolean => {
    if (found === undefined) return false;
    if (owned === undefined) return Buffer.from(found).equals(encodeIdentity(one));
    return isGuard(found, one) && Buffer.from(encodeOwner(owned.identity, 0)).equals(encodeOwner(one, 0));
  };
  if (!isOf(identity) && (next === undefined || !isOf(next)))
    throw new DamageError(`the database ${databasePath} is not the one that identity.json speaks of`);
  return owned?.level ?? 0;
}

async function load(database: Database, marker: Marker): Promise<Omit<FoundParts, 'identity' | 'level'>> {
  const start = decodeStart(await database.get('start'));
  const log = new LevelLog((firstIndex) => readChunk(database, firstIndex), start);
  for await (const [key, value] of database.iterator({ gte: LOG, lt: `${LOG}~` })) log.load(Number(key.slice(LOG.length)), value);
  const hardState = decodeHardState(await database.get('hard'));
  const applied = decodeApplied(await database.get('applied'));
  checkAgainstMarker(log, hardState, marker);
  checkWithin(log, hardState.commitIndex, 'was committed');
  checkWithin(log, applied.index, 'was applied');

  const state = new Map<string, Uint8Array>();
  const digest = new StateDigest();
  for await (const [key, value] of database.iterator({ gte: STATE, lt: `${STATE}~` })) {
    state.set(key.slice(STATE.length), value);
    digest.set(key.slice(STATE.length), value);
  }
  if (!Buffer.from(applied.digest).equals(digest.value)) throw new DamageError(`the state is not as it was written at entry ${applied.index}`);
  return { database, marker, log, digest, hardState, appliedIndex: applied.index, confState: applied.confState, state };
}

function readChunk(database: Database, firstIndex: Index): Uint8Array | undefined {
  try {
    return database.getSync(logKey(firstIndex));
  } catch (error) {
    throw asDamage(error, `log chunk ${firstIndex} cannot be read`);
  }
}

/** What was compacted away had been applied, and that needs it to be committed. */
function checkWithin(log: LevelLog, index: Index, what: string): void {
  if (index > log.lastIndex) throw new DamageError(`the log ends at ${log.lastIndex} but ${index} ${what}`);
  if (index < log.firstIndex - 1) throw new DamageError(`the log begins at ${log.firstIndex} but only ${index} ${what}`);
}

/** The database must hold at least what the marker says: a lost tail or a lost vote is told here. */
function checkAgainstMarker(log: LevelLog, { term, votedFor }: HardState, { mark }: Marker): void {
  if (mark.term > term || (mark.term === term && mark.votedFor !== undefined && mark.votedFor !== votedFor)) {
    throw new DamageError(
      `a vote was lost: the database says term ${term}, vote ${votedFor ?? 'none'}; the marker term ${mark.term}, vote ${mark.votedFor ?? 'none'}`,
    );
  }
  if (mark.lastIndex > log.lastIndex) throw new DamageError(`the log lost its end: it reaches ${log.lastIndex}, the marker says ${mark.lastIndex}`);
  // A marker that lags may speak of what was compacted away since.
  if (mark.lastHash === undefined || mark.lastIndex < log.firstIndex - 1) return;
  const hash = log.hashAt(mark.lastIndex);
  if (hash === undefined || !Buffer.from(hash).equals(mark.lastHash))
    throw new DamageError(`the log is not the one that was written: entry ${mark.lastIndex} differs`);
}
