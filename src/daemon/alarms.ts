import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { AllocEvent } from '../alloc/events.ts';
import { type Clock, every } from '../base/clock.ts';
import { type Observer, observeTypes } from '../base/observer.ts';
import type { ActiveAlarms } from '../model/alarms.ts';
import type { DiskUse } from '../store/api/admin-service.ts';
import type { StoreEvent } from '../store/events.ts';
import { findDeletedFile } from '../store/storage/data-dir.ts';
import { type DiskSpace, diskSpaceAt } from '../telemetry/store-metrics.ts';

/**
 * A shorter jump may only mean that the process was descheduled between two clock readings. The node has already
 * handled it safely, so it raises no alarm.
 */
const JUMP_MIN_MS = 1_000;
/** How often a store checks its files and its free disk space. */
export const DISK_CHECK_EVERY_MS = 10_000;
const MIB = 1_048_576;
const FREE_WARN_BYTES = 1_024 * MIB;
const FREE_FAIL_BYTES = 256 * MIB;

/** Raises alarms for the StoreSvr events that need an operator's attention. */
export function storeAlarms(alarms: ActiveAlarms, clock: Clock): Observer<StoreEvent> {
  return observeTypes<StoreEvent>({
    dataDeleted: ({ path }) =>
      alarms.raise('DELETED', `${path} was deleted, and the next restart loses the store's data`, clock.wallMs()),
    stateDiffers: (event) =>
      alarms.raise(
        'CORRUPT',
        `store ${event.from} holds another state after entry ${event.index}: 'seqctl endpoint hash' compares`,
        clock.wallMs(),
      ),
  });
}

/** Raises alarms for the AllocSvr events that need an operator's attention. */
export function allocAlarms(alarms: ActiveAlarms, clock: Clock): Observer<AllocEvent> {
  return observeTypes<AllocEvent>({
    clockJumped: ({ kind, ms }) => {
      if (ms >= JUMP_MIN_MS)
        alarms.raise('CLOCK_JUMP', `a clock of this machine jumped (${kind}, ${Math.round(ms)}ms)`, clock.wallMs());
    },
    countersRefused: ({ why, isHarmless }) => {
      if (!isHarmless)
        alarms.raise('CORRUPT', `saved counters were not believed, and uids jumped: ${why}`, clock.wallMs());
    },
    floorAboveCurrent: ({ section, floor, current }) =>
      alarms.raise(
        'ORDER',
        `a caller has seen ${floor} in section ${section}, where ${current} was handed out last`,
        clock.wallMs(),
      ),
  });
}

interface DiskQueries {
  /** Resolves to `undefined` if the file system cannot be queried. */
  readonly space: (folder: string) => Promise<DiskSpace | undefined>;
  readonly bytesIn: (folder: string) => Promise<number>;
  readonly deletedFile: (folder: string) => Promise<string | undefined>;
}

/**
 * Monitors a store's disk and raises NOSPACE each time free space drops below the threshold that `seqctl doctor` uses.
 * It reports deleted files at every check, so that disarming their alarm cannot hide them.
 * A failed query raises no alarm, because a store with a broken disk exits anyway.
 */
export class DiskMonitor {
  readonly #alarms: ActiveAlarms;
  readonly #clock: Clock;
  readonly #observe: Observer<StoreEvent>;
  readonly #folder: string;
  readonly #queries: DiskQueries;
  readonly #stopTimer: () => void;
  #usage: DiskUse | undefined;
  #isLow = false;
  #isChecking = false;

  constructor(
    options: {
      readonly alarms: ActiveAlarms;
      readonly clock: Clock;
      readonly observe: Observer<StoreEvent>;
      readonly folder: string;
    },
    queries: DiskQueries = {
      space: diskSpaceAt,
      bytesIn,
      deletedFile: (folder) => findDeletedFile(folder).catch(() => undefined),
    },
  ) {
    this.#alarms = options.alarms;
    this.#clock = options.clock;
    this.#observe = options.observe;
    this.#folder = options.folder;
    this.#queries = queries;
    void this.#check();
    this.#stopTimer = every(options.clock, DISK_CHECK_EVERY_MS, () => void this.#check());
  }

  /** The result of the last check. `undefined` if the usage is unknown. */
  get usage(): DiskUse | undefined {
    return this.#usage;
  }

  stop(): void {
    this.#stopTimer();
  }

  async #check(): Promise<void> {
    // Do not pile up queries on a disk that hangs.
    if (this.#isChecking) return;
    this.#isChecking = true;
    const [queries, folder] = [this.#queries, this.#folder];
    const [space, dataBytes, deleted] = await Promise.all([
      queries.space(folder),
      queries.bytesIn(folder),
      queries.deletedFile(folder),
    ]);
    this.#isChecking = false;
    if (deleted !== undefined) this.#observe({ type: 'dataDeleted', path: deleted });
    this.#usage = space && { dataBytes, freeBytes: space.freeBytes };
    if (space === undefined) return;
    const { verdict, what } = checkDiskSpace(space, this.#folder);
    if (verdict !== 'ok' && !this.#isLow) this.#alarms.raise('NOSPACE', what, this.#clock.wallMs());
    this.#isLow = verdict !== 'ok';
  }
}

export type DoctorResult = 'ok' | 'warn' | 'fail';

/** The result of one diagnostic check. */
export interface Finding {
  readonly check: string;
  readonly verdict: DoctorResult;
  /** The observation, including measured values. */
  readonly what: string;
  /** The recommended action, or '' if none is needed. */
  readonly todo: string;
}

export function checkDiskSpace(
  { freeBytes, sizeBytes }: { readonly freeBytes: number; readonly sizeBytes: number },
  folder: string,
): Finding {
  const check = 'disk space';
  const what = `${Math.floor(freeBytes / MIB)} of ${Math.floor(sizeBytes / MIB)} MiB are free at ${folder}`;
  const todo = 'free some disk space: a store exits as soon as a write fails';
  if (freeBytes < FREE_FAIL_BYTES) return { check, verdict: 'fail', what, todo };
  return freeBytes < FREE_WARN_BYTES
    ? { check, verdict: 'warn', what, todo }
    : { check, verdict: 'ok', what, todo: '' };
}

/**
 * The total size of the files under a folder. Files deleted meanwhile and unreadable folders, such as `lost+found`,
 * count as 0.
 */
export async function bytesIn(folder: string): Promise<number> {
  const sizeOf = (path: string): Promise<number> =>
    stat(path).then(
      ({ size }) => size,
      () => 0,
    );
  // With the `recursive` option, one unreadable folder would fail the whole listing.
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => []);
  const sizes = await Promise.all(
    entries.map(async (entry) => {
      const path = join(folder, entry.name);
      if (entry.isDirectory()) return await bytesIn(path);
      return entry.isFile() ? await sizeOf(path) : 0;
    }),
  );
  return sizes.reduce((sum, size) => sum + size, 0);
}
