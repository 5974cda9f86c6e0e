import type { DataDir, Identity, Quarantine } from '../../src/store/storage/data-dir.ts';
import type { Database, Disk, DiskFile, DatabaseOperation } from '../../src/store/storage/database.ts';
import { CorruptionError } from '../../src/store/storage/errors.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import type { SimProcess } from './process.ts';

/** The duration of a write: a minimum, plus an exponentially distributed extra time with the given mean. */
export interface DiskPace {
  readonly minMs: number;
  readonly meanMs: number;
}

export const FAST_DISK: DiskPace = { minMs: 0.05, meanMs: 0.4 };

/** The error texts of libc. The product uses them to distinguish a disk that rejects writes from damaged data. */
const REFUSALS = { EIO: 'Input/output error', ENOSPC: 'No space left on device' } as const;

/** The most batches that a disk can lose if it acknowledges syncs without doing them. Older batches are durable. */
const LIED_BATCHES_MAX = 64;
const MARKER_BYTES = 1024;

interface Content {
  database: Map<string, Uint8Array> | undefined;
  marker: Buffer | undefined;
  identity: Identity | undefined;
  isReady: boolean;
}

/**
 * The simulated disk of one StoreSvr. It outlives processes, and holds the data that was synced. A power loss drops or
 * tears unsynced writes, and a "lying" disk also loses writes that it has acknowledged. LevelDB is modelled only by its
 * behaviour: a batch is stored completely or not at all.
 */
export class SimDisk {
  pace: DiskPace = FAST_DISK;
  /** While this is set, every write fails with this error. */
  refusal: keyof typeof REFUSALS | undefined;
  /** No write completes before this simulated time. */
  hungUntilMs = 0;
  /** If true, the disk acknowledges syncs without performing them. */
  isLying = false;
  quarantine: Quarantine | undefined;
  /** The damage that faults have done to this disk. If there is any, corruption that the store detects is not a bug. */
  readonly injuries: string[] = [];
  readonly #random: SeededRandom;
  #content: Content = { database: undefined, marker: undefined, identity: undefined, isReady: false };
  /** The undo records of the batches that were acknowledged but not synced, newest last. */
  readonly #lied: Map<string, Uint8Array | undefined>[] = [];
  /** Writes under way. */
  readonly #pending = new Set<{ readonly finish: () => void; readonly tear: () => void }>();

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  get identity(): Identity | undefined {
    return this.#content.identity;
  }

  get hasDatabase(): boolean {
    return this.#content.isReady && this.#content.database !== undefined;
  }

  /** Returns the data directory for one run of a StoreSvr. An empty disk takes on `identity`. */
  dataDir(identity: Identity): DataDir {
    this.#content.identity ??= identity;
    return {
      identity: this.#content.identity,
      next: undefined,
      databasePath: 'db',
      markerPath: 'marker',
      isNew: () => Promise.resolve(!this.#content.isReady),
      ready: () => {
        this.#content.isReady = true;
        return Promise.resolve();
      },
    };
  }

  /** Returns the disk as one process sees it. If the process dies, its pending writes never resolve. */
  mountedBy(process: SimProcess): Disk {
    return {
      openDatabase: () => {
        const { isReady } = this.#content;
        if (this.#content.database === undefined && isReady)
          return Promise.reject(new CorruptionError('the database cannot be opened: CURRENT is gone'));
        this.#content.database ??= new Map();
        return Promise.resolve(this.#databaseFor(process));
      },
      openFile: (_path, how) => {
        if (how === 'w+') this.#content.marker = Buffer.alloc(MARKER_BYTES);
        if (this.#content.marker === undefined)
          return Promise.reject(Object.assign(new Error('ENOENT: no such file'), { code: 'ENOENT' }));
        return Promise.resolve(this.#markerFor(process));
      },
    };
  }

  /** Handles the death of the process. The operating system completes each pending write or drops it, at random. */
  processEnded(): void {
    for (const { finish } of this.#pending) if (this.#random.chance(0.5)) finish();
    this.#pending.clear();
  }

  /**
   * Simulates a power failure. Pending writes are torn, and a lying disk loses its most recent acknowledged batches.
   * Returns the number of acknowledged batches that were lost.
   */
  powerLost(): number {
    for (const { tear } of this.#pending) tear();
    this.#pending.clear();
    // The marker file may lag by one write, so it cannot reveal the loss of only the last batch. The disk therefore
    // loses either none or at least two.
    const drawn = this.#random.below(this.#lied.length + 1);
    const lostCount = drawn < 2 ? 0 : drawn;
    for (let count = 0; count < lostCount; count++) this.#undo(this.#lied.pop());
    if (lostCount > 0) this.injuries.push(`${lostCount} acknowledged writes lost with the power`);
    this.#lied.length = 0;
    return lostCount;
  }

  /** Returns a copy of the disk's content, for `restore`. */
  copy(): unknown {
    const { database, marker, identity, isReady } = this.#content;
    return {
      database: database && new Map(database),
      marker: marker && Buffer.from(marker),
      identity,
      isReady,
    } satisfies Content;
  }

  restore(copy: unknown): void {
    const { database, marker, identity, isReady } = copy as Content;
    this.#content = {
      database: database && new Map(database),
      marker: marker && Buffer.from(marker),
      identity,
      isReady,
    };
    this.#lied.length = 0;
    this.injuries.push('an old copy');
  }

  /** Erases the disk, as if it had been replaced by a new one. */
  wipe(why: string): void {
    this.#content = { database: undefined, marker: undefined, identity: undefined, isReady: false };
    this.#lied.length = 0;
    this.quarantine = undefined;
    this.injuries.push(why);
  }

  /** Simulates the loss of LevelDB's CURRENT file, after which LevelDB would open the database as empty. */
  loseDatabase(): void {
    this.#content.database = undefined;
    this.injuries.push('database gone');
  }

  /** Flips one bit of one stored value. */
  flipBit(): void {
    const { database } = this.#content;
    if (database === undefined || database.size === 0) return;
    const key = this.#random.pick([...database.keys()].sort());
    const value = Uint8Array.from(database.get(key) as Uint8Array);
    if (value.length === 0) return;
    const at = this.#random.below(value.length);
    value[at] = (value[at] as number) ^ (1 << this.#random.below(8));
    database.set(key, value);
    this.injuries.push(`bit flip in ${key}`);
  }

  /** Overwrites both slots of the marker file with zeros. */
  loseMarker(): void {
    this.#content.marker?.fill(0);
    this.injuries.push('marker zeroed');
  }

  #databaseFor(process: SimProcess): Database {
    const read = (): Map<string, Uint8Array> => this.#content.database ?? new Map<string, Uint8Array>();
    const apply = (operations: readonly DatabaseOperation[]): void => {
      const { database } = this.#content;
      if (database === undefined) return;
      if (this.isLying) this.#remember(operations, database);
      for (const operation of operations) {
        if (operation.type === 'put') database.set(operation.key, operation.value);
        else database.delete(operation.key);
      }
    };
    const batch = (operations: readonly DatabaseOperation[]): Promise<void> =>
      this.#write(
        process,
        () => apply(operations),
        () => {
          // LevelDB drops a torn record when it opens, so the batch is stored completely or not at all.
          if (this.#random.chance(0.5)) apply(operations);
        },
      );
    return {
      get: (key) => Promise.resolve(read().get(key)),
      getSync: (key) => read().get(key),
      batch,
      iterator: ({ gte, lt }) => entriesOf(read(), gte, lt),
      pause: () => new Promise((resolve) => process.clock.defer(resolve)),
      clear: () => {
        read().clear();
        return Promise.resolve();
      },
      close: () => Promise.resolve(),
    };
  }

  #markerFor(process: SimProcess): DiskFile {
    let staged: { readonly bytes: Buffer; readonly at: number } | undefined;
    const put = (count: number): void => {
      if (staged !== undefined && this.#content.marker !== undefined)
        staged.bytes.copy(this.#content.marker, staged.at, 0, count);
    };
    return {
      read: (buffer, offset, length, position) => {
        const { marker } = this.#content;
        if (marker === undefined) return Promise.resolve({ bytesRead: 0 });
        return Promise.resolve({
          bytesRead: marker.copy(buffer, offset, position, Math.min(marker.length, position + length)),
        });
      },
      write: (buffer, offset, length, position) => {
        staged = { bytes: Buffer.from(buffer.subarray(offset, offset + length)), at: position };
        return Promise.resolve({ bytesWritten: length });
      },
      datasync: () =>
        this.#write(
          process,
          () => put(staged?.bytes.length ?? 0),
          () => put(this.#random.below((staged?.bytes.length ?? 0) + 1)),
        ),
      close: () => Promise.resolve(),
    };
  }

  #write(process: SimProcess, finish: () => void, tear: () => void): Promise<void> {
    return new Promise((resolve, reject) => {
      const refused = this.refusal;
      const { minMs, meanMs } = this.pace;
      const tookMs = minMs - Math.log(1 - this.#random.below(1_000_000) / 1_000_000) * meanMs;
      const hungMs = Math.max(0, this.hungUntilMs - process.world.nowMs);
      const write = { finish, tear };
      this.#pending.add(write);
      process.input(tookMs + hungMs, 'disk', () => {
        if (!this.#pending.delete(write)) return;
        if (refused !== undefined) {
          tear();
          return reject(
            Object.assign(new Error(`IO error: db/000007.log: ${REFUSALS[refused]}`), { code: 'LEVEL_IO_ERROR' }),
          );
        }
        finish();
        resolve();
      });
    });
  }

  #remember(operations: readonly DatabaseOperation[], database: ReadonlyMap<string, Uint8Array>): void {
    const before = new Map<string, Uint8Array | undefined>();
    for (const { key } of operations) if (!before.has(key)) before.set(key, database.get(key));
    this.#lied.push(before);
    if (this.#lied.length > LIED_BATCHES_MAX) this.#lied.shift();
  }

  #undo(before: ReadonlyMap<string, Uint8Array | undefined> | undefined): void {
    const { database } = this.#content;
    if (before === undefined || database === undefined) return;
    for (const [key, value] of before) {
      if (value === undefined) database.delete(key);
      else database.set(key, value);
    }
  }
}

async function* entriesOf(
  database: ReadonlyMap<string, Uint8Array>,
  gte: string,
  lt: string,
): AsyncGenerator<[string, Uint8Array]> {
  for (const key of [...database.keys()].filter((one) => one >= gte && one < lt).sort()) {
    const value = database.get(key);
    if (value !== undefined) yield await Promise.resolve<[string, Uint8Array]>([key, value]);
  }
}
