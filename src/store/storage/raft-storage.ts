import { createHash } from 'node:crypto';
import { assert } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import type { InstallBatch, RaftStorage, StateWrite, StorageBatch } from '../../raft/driver/ports.ts';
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
} from '../../raft/types.ts';
import { levelFrom } from '../state/records.ts';
import { LEVEL_KEY } from '../state/state.ts';
import { toCorruption, realDisk } from './classic-level.ts';
import type { DataDir, Identity } from './data-dir.ts';
import { type Database, type Disk, type DatabaseOperation, RECORDS_PER_TURN_MAX } from './database.ts';
import { CorruptionError } from './errors.ts';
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
} from './layout.ts';
import { COMPACT_CHUNKS_MAX, EMPTY_LOG_START, type ChunkRef, ChunkedLog } from './log.ts';
import { Marker } from './marker.ts';

/** Every initial member starts with this entry, so it is committed. */
const BOOTSTRAP_ENTRY: EntryId = { index: 1, term: 1 };

/**
 * How to initialize a new data directory. An initial member (`founding`) starts as if it had installed an empty
 * snapshot at index 1 with these voters. A `joining` member starts empty and needs a snapshot from the leader.
 */
export type InitMode = { readonly type: 'founding'; readonly voters: readonly NodeId[] } | { readonly type: 'joining' };

export interface OpenedStorage {
  readonly storage: DiskStorage;
  readonly hardState: HardState;
  readonly appliedIndex: Index;
  /** The members as of `appliedIndex`. */
  readonly confState: ConfState;
  /** The state machine's keys, without their prefix, in key order. */
  readonly state: ReadonlyMap<string, Uint8Array>;
}

interface StorageParts {
  readonly database: Database;
  readonly marker: Marker;
  readonly log: ChunkedLog;
  readonly digest: StateDigest;
  readonly hardState: HardState;
  readonly appliedIndex: Index;
  readonly identity: Identity;
  /** The cluster level of the stored state. */
  readonly level: number;
}

interface LoadedParts extends StorageParts {
  readonly confState: ConfState;
  /** The state machine's keys, without their prefix, in key order. */
  readonly state: ReadonlyMap<string, Uint8Array>;
}

/**
 * Stores a node's log, hard state and applied state in one database (layout.ts). Every write is synced, because a later
 * write could otherwise survive an earlier one (Raft hazard 35). Nothing is written after the first error.
 */
export class DiskStorage implements RaftStorage {
  readonly #database: Database;
  readonly #marker: Marker;
  readonly #log: ChunkedLog;
  #identity: Identity;
  /** The cluster level. From 1 on, a program without levels must not open this database. */
  #level: number;
  #digest: StateDigest;
  #hardState: HardState;
  /** The target of a compaction that was too large for one write. */
  #unfinishedCompactTo: number | undefined;
  /** The applied index on disk. */
  #appliedIndex: Index;
  /** The marker write for the previous batch. It completes before the next batch is acknowledged. */
  #markerWrite: Promise<void> = Promise.resolve();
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
   * Opens and verifies the storage, or initializes a new directory according to `mode`. Throws CorruptionError if data
   * is missing or corrupt, and INVALID_ARGUMENT if the directory is in use or has an unsupported format. System errors
   * pass through. `onFatal` receives failures of background writes, after which the process must exit.
   */
  static async open(
    dataDir: DataDir,
    mode: InitMode,
    onFatal: (error: unknown) => void,
    disk: Disk = realDisk,
  ): Promise<OpenedStorage> {
    const parts = await openParts(dataDir, mode, disk);
    const { hardState, appliedIndex, confState, state } = parts;
    return { storage: new DiskStorage(parts, onFatal), hardState, appliedIndex, confState, state };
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
    assert(from >= this.firstIndex, 'compacted entries are not read');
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
    await this.#failStop(() => this.#write(batch));
  }

  async install(batch: InstallBatch): Promise<void> {
    await this.#failStop(async () => {
      await this.#markerWrite;
      await this.#install(batch);
    });
  }

  /** Changes the database's identity during a forced recovery (snapshot/recover.ts). */
  async reidentify(identity: Identity): Promise<void> {
    await this.#failStop(async () => {
      await this.#markerWrite;
      await this.#database.batch([...identityWrites(identity, this.#level)], { sync: true });
      this.#identity = identity;
    });
  }

  async close(): Promise<void> {
    // A failure is harmless here. Votes have already waited for their mark, and the mark of an append may lag.
    await this.#markerWrite.catch(() => undefined);
    await this.#database.close();
    await this.#marker.close();
  }

  async #failStop(act: () => Promise<void>): Promise<void> {
    assert(!this.#isFailed, 'nothing is written after a failed write');
    try {
      await act();
    } catch (error) {
      this.#isFailed = true;
      throw error;
    }
  }

  async #write({ entries, hardState, applied, compactTo = this.#unfinishedCompactTo }: StorageBatch): Promise<void> {
    assert(
      compactTo === undefined || compactTo <= this.#appliedIndex,
      'only what is applied on disk is compacted away',
    );
    const change = entries.length === 0 ? undefined : this.#log.prepare(entries);
    assert(change === undefined || change.keptTo >= this.#appliedIndex, 'what is applied on disk is never replaced');
    // The commit index on disk may lag behind the applied index, and compaction must not pass it.
    const { commitIndex } = hardState ?? this.#hardState;
    const compaction =
      compactTo === undefined ? undefined : this.#log.prepareCompaction(Math.min(compactTo, commitIndex));
    this.#unfinishedCompactTo = compaction?.removed.length === COMPACT_CHUNKS_MAX ? compactTo : undefined;
    const operations: DatabaseOperation[] = [];
    if (compaction !== undefined)
      operations.push(...compaction.removed.map(toDeletion), put('start', encodeStart(compaction.start)));
    if (change !== undefined)
      operations.push(...change.removed.map(toDeletion), put(logKey(change.added.firstIndex), change.bytes));
    if (hardState !== undefined) operations.push(put('hard', encodeHardState(hardState)));
    if (applied !== undefined) {
      if (applied.writes.length > RECORDS_PER_TURN_MAX) await this.#digestInTurns(applied.writes);
      else for (const { key, value } of applied.writes) this.#digest.set(key, value);
      operations.push(
        ...applied.writes.map(toOperation),
        put('applied', encodeApplied({ ...applied, digest: this.#digest.value })),
      );
      operations.push(...this.#setClusterLevel(applied.writes.find(({ key }) => key === LEVEL_KEY)?.value));
    }
    if (operations.length === 0) return this.#markerWrite;

    // The previous mark must be on disk before this write is acknowledged, so that the marker lags by at most one
    // write. Both are written in parallel unless entries are removed. The marker must never be ahead of the log, so it
    // steps back BEFORE a truncation.
    if (compaction !== undefined || (change !== undefined && change.keptTo < this.#log.lastIndex))
      await this.#markerWrite;
    if (change !== undefined && change.keptTo < this.#marker.mark.lastIndex) await this.#stepBackTo(change.keptTo);
    await Promise.all([this.#markerWrite, this.#database.batch(operations, { sync: true })]);
    const isVote =
      hardState !== undefined &&
      (hardState.term !== this.#hardState.term || hardState.votedFor !== this.#hardState.votedFor);
    if (hardState !== undefined) this.#hardState = hardState;
    if (applied !== undefined) this.#appliedIndex = applied.index;
    if (compaction !== undefined) this.#log.commitCompaction(compaction);
    if (change !== undefined) this.#log.commit(change);
    if (change === undefined && !isVote) return;

    this.#markerWrite = this.#mark();
    // A vote must be in the database and the marker BEFORE it is sent. The mark of an append may lag by one write.
    if (isVote) await this.#markerWrite;
    // Report a failure now, because the next write, which would also notice it, may be far off.
    else this.#markerWrite.catch(this.#onFatal);
  }

  /** Nothing changes the storage between the turns, because only one write is in progress at a time. */
  async #digestInTurns(writes: readonly StateWrite[]): Promise<void> {
    for (let at = 0; at < writes.length; at += RECORDS_PER_TURN_MAX) {
      await this.#database.pause();
      for (const { key, value } of writes.slice(at, at + RECORDS_PER_TURN_MAX)) this.#digest.set(key, value);
    }
  }

  async #install({ index, term, confState, hardState, state }: InstallBatch): Promise<void> {
    assert(index >= this.#appliedIndex, 'a snapshot is not older than the applied state');
    assert(hardState.commitIndex === index, 'a snapshot is committed, and nothing follows it');
    const digest = new StateDigest();
    for (const [key, value] of state) digest.set(key, value);
    const start = startAfter({ index, term }, digest.value);
    const gone = [...this.#digest.keys()]
      .filter((key) => !state.has(key))
      .map((key) => toOperation({ key, value: undefined }));
    const operations: DatabaseOperation[] = [
      ...this.#log.chunks.map(toDeletion),
      put('start', encodeStart(start)),
      put('hard', encodeHardState(hardState)),
      ...gone,
      ...[...state].map(([key, value]) => toOperation({ key, value })),
      put('applied', encodeApplied({ index, confState, digest: digest.value })),
      ...this.#setClusterLevel(state.get(LEVEL_KEY)),
    ];

    // The mark must hold for both the old and the new log, because a crash can leave either.
    if (this.#marker.mark.lastIndex >= index) await this.#stepBackTo(index);
    await this.#database.batch(operations, { sync: true });
    this.#hardState = hardState;
    this.#appliedIndex = index;
    this.#digest = digest;
    this.#log.restart(start);
    this.#markerWrite = this.#mark();
    await this.#markerWrite;
  }

  /** Returns the identity writes for a new cluster level. They lock out programs below it in the same atomic batch. */
  #setClusterLevel(record: Uint8Array | undefined): readonly DatabaseOperation[] {
    if (record === undefined) return [];
    this.#level = levelFrom(record);
    return identityWrites(this.#identity, this.#level);
  }

  async #stepBackTo(lastIndex: Index): Promise<void> {
    await this.#marker.write({ ...this.#marker.mark, lastIndex, lastHash: undefined });
  }

  #mark(): Promise<void> {
    const { term, votedFor } = this.#hardState;
    return this.#marker.write({ term, votedFor, lastIndex: this.#log.lastIndex, lastHash: this.#log.lastHash });
  }
}

/** Opens and verifies the database and the marker, or creates them. Throws like `DiskStorage.open`. */
async function openParts(dataDir: DataDir, mode: InitMode, disk: Disk): Promise<LoadedParts> {
  const database = await disk.openDatabase(dataDir);
  let marker: Marker | undefined;
  let isNew = false;
  try {
    // Check again under the lock, because another process may have created everything and voted in the meantime.
    isNew = await dataDir.isNew();
    const level = isNew ? 0 : await checkIdentity(database, dataDir);
    marker = isNew ? await initialize(dataDir, { database, disk }, mode) : await Marker.open(dataDir.markerPath, disk);
    return { ...(await load(database, marker)), identity: dataDir.identity, level };
  } catch (error) {
    await database.close();
    await marker?.close();
    throw isNew ? error : toCorruption(error, `the database ${dataDir.databasePath} cannot be read`);
  }
}

async function initialize(
  dataDir: DataDir,
  { database, disk }: { readonly database: Database; readonly disk: Disk },
  mode: InitMode,
): Promise<Marker> {
  const { start, hardState, confState } = initialState(mode);
  // The clear is not synced, but it goes to the same file as the synced write that follows.
  await database.clear();
  const applied = { index: start.firstIndex - 1, digest: EMPTY_DIGEST, confState };
  await database.batch(
    [
      put('identity', encodeIdentity(dataDir.identity)),
      put('start', encodeStart(start)),
      put('applied', encodeApplied(applied)),
      put('hard', encodeHardState(hardState)),
    ],
    { sync: true },
  );
  const mark = {
    term: hardState.term,
    votedFor: undefined,
    lastIndex: start.firstIndex - 1,
    lastHash: start.hashBefore,
  };
  const marker = await Marker.create(dataDir.markerPath, mark, disk);
  try {
    await dataDir.ready();
    return marker;
  } catch (error) {
    await marker.close();
    throw error;
  }
}

function initialState(mode: InitMode): {
  readonly start: LogStart;
  readonly hardState: HardState;
  readonly confState: ConfState;
} {
  if (mode.type === 'joining')
    return { start: EMPTY_LOG_START, hardState: INITIAL_HARD_STATE, confState: EMPTY_CONF_STATE };
  assert(mode.voters.length > 0, 'a cluster is bootstrapped with at least one voter');
  const voters = [...mode.voters].sort((one, other) => one - other);
  return {
    start: startAfter(BOOTSTRAP_ENTRY, EMPTY_DIGEST),
    hardState: { term: BOOTSTRAP_ENTRY.term, votedFor: undefined, commitIndex: BOOTSTRAP_ENTRY.index },
    confState: { ...EMPTY_CONF_STATE, voters },
  };
}

/** Verifies that the database belongs to this directory, and returns its cluster level. */
async function checkIdentity(database: Database, { identity, next, databasePath }: DataDir): Promise<number> {
  const [found, owner] = [await database.get('identity'), await database.get('owner')];
  if (found !== undefined && owner === undefined && isGuard(found, identity))
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the database ${databasePath} has format 1, this program reads 2 and 3: use the version that wrote it`,
    );
  const owned = owner && decodeOwner(owner, `the database ${databasePath}`);
  const belongsTo = (one: Identity): boolean => {
    if (found === undefined) return false;
    if (owned === undefined) return Buffer.from(found).equals(encodeIdentity(one));
    return isGuard(found, one) && Buffer.from(encodeOwner(owned.identity, 0)).equals(encodeOwner(one, 0));
  };
  if (!belongsTo(identity) && (next === undefined || !belongsTo(next)))
    throw new CorruptionError(`the database ${databasePath} does not match identity.json`);
  return owned?.level ?? 0;
}

async function load(database: Database, marker: Marker): Promise<Omit<LoadedParts, 'identity' | 'level'>> {
  const start = decodeStart(await database.get('start'));
  const log = new ChunkedLog((firstIndex) => readChunk(database, firstIndex), start);
  for await (const [key, value] of database.iterator({ gte: LOG, lt: `${LOG}~` }))
    log.load(Number(key.slice(LOG.length)), value);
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
  if (!Buffer.from(applied.digest).equals(digest.value))
    throw new CorruptionError(`the state is not as it was written at entry ${applied.index}`);
  return { database, marker, log, digest, hardState, appliedIndex: applied.index, confState: applied.confState, state };
}

function readChunk(database: Database, firstIndex: Index): Uint8Array | undefined {
  try {
    return database.getSync(logKey(firstIndex));
  } catch (error) {
    throw toCorruption(error, `log chunk ${firstIndex} cannot be read`);
  }
}

/** The commit and applied indexes must lie within the log, because only applied entries are compacted. */
function checkWithin(log: ChunkedLog, index: Index, what: string): void {
  if (index > log.lastIndex) throw new CorruptionError(`the log ends at ${log.lastIndex} but ${index} ${what}`);
  if (index < log.firstIndex - 1)
    throw new CorruptionError(`the log begins at ${log.firstIndex} but only ${index} ${what}`);
}

/** Detects a lost log tail or a lost vote. The database must contain at least what the marker records. */
function checkAgainstMarker(log: ChunkedLog, { term, votedFor }: HardState, { mark }: Marker): void {
  if (mark.term > term || (mark.term === term && mark.votedFor !== undefined && mark.votedFor !== votedFor)) {
    throw new CorruptionError(
      `a vote was lost: the database says term ${term}, vote ${votedFor ?? 'none'}; ` +
        `the marker term ${mark.term}, vote ${mark.votedFor ?? 'none'}`,
    );
  }
  if (mark.lastIndex > log.lastIndex)
    throw new CorruptionError(`the log lost its end: it reaches ${log.lastIndex}, the marker says ${mark.lastIndex}`);
  // A lagging marker may refer to a chunk that has since been compacted.
  if (mark.lastHash === undefined || mark.lastIndex < log.firstIndex - 1) return;
  const hash = log.hashAt(mark.lastIndex);
  if (hash === undefined || !Buffer.from(hash).equals(mark.lastHash))
    throw new CorruptionError(`the log is not the one that was written: entry ${mark.lastIndex} differs`);
}

/** Starts the hash chain after a snapshot with a hash that is unique to the snapshot's position and state. */
function startAfter({ index, term }: EntryId, digest: Uint8Array): LogStart {
  const hashBefore = createHash('sha256')
    .update(`snapshot ${index} ${term} `)
    .update(digest)
    .digest()
    .subarray(0, EMPTY_DIGEST.length);
  return { firstIndex: index + 1, termBefore: term, hashBefore };
}

function put(key: string, value: Uint8Array): DatabaseOperation {
  return { type: 'put', key, value };
}

function identityWrites(identity: Identity, level: number): readonly DatabaseOperation[] {
  if (level === 0) return [put('identity', encodeIdentity(identity))];
  return [put('identity', encodeGuard(identity)), put('owner', encodeOwner(identity, level))];
}

function toOperation({ key, value }: StateWrite): DatabaseOperation {
  return value === undefined ? { type: 'del', key: `${STATE}${key}` } : put(`${STATE}${key}`, value);
}

function toDeletion({ firstIndex }: ChunkRef): DatabaseOperation {
  return { type: 'del', key: logKey(firstIndex) };
}
