import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { type Clock, every } from '../base/clock.ts';
import { syncFile } from '../base/durable-file.ts';
import { hasCode } from '../base/errors.ts';

export const SYNC_PROBE_EVERY_MS = 5_000;
/** It has no extension, so that nodemon and Jest ignore it if a developer keeps the data inside a project. */
export const SYNC_PROBE_FILE = 'sync-probe';

interface SyncProbeOptions {
  readonly clock: Clock;
  readonly dataDir: string;
  /** Receives the error of a broken disk, which ends a store like any other storage error. */
  readonly onFatal: (error: unknown) => void;
}

/** Times a periodic sync. An idle store writes nothing, so a hung disk would otherwise show only when it is needed. */
export class SyncProbe {
  readonly stop: () => void;
  readonly #clock: Clock;
  /** `undefined` between two syncs. */
  #startedMs: number | undefined;
  #lastMs = 0;
  #hasFile = false;

  constructor({ clock, dataDir, onFatal }: SyncProbeOptions, sync = touchAndSync) {
    this.#clock = clock;
    this.stop = every(clock, SYNC_PROBE_EVERY_MS, () => {
      if (this.#startedMs !== undefined) return;
      const startedMs = clock.nowMs();
      this.#startedMs = startedMs;
      // The file is created only once, so that it does not return to a directory that an operator has emptied.
      void sync(join(dataDir, SYNC_PROBE_FILE), this.#hasFile ? 'r+' : 'a', clock.wallMs() / 1_000)
        .then(() => (this.#hasFile = true))
        .catch((error: unknown) => {
          // Other errors, such as a deleted file or a lack of file descriptors, say nothing about the disk.
          if (hasCode(error, 'EIO', 'EROFS')) onFatal(error);
        })
        .finally(() => {
          this.#lastMs = clock.nowMs() - startedMs;
          this.#startedMs = undefined;
        });
    });
  }

  /** The duration of the last sync, or the age of the current one if that is longer. */
  get syncMs(): number {
    return Math.max(this.#lastMs, this.#startedMs === undefined ? 0 : this.#clock.nowMs() - this.#startedMs);
  }
}

/** New timestamps give the file system something to write, and need no free space. */
async function touchAndSync(path: string, flags: 'a' | 'r+', unixSeconds: number): Promise<void> {
  const file = await open(path, flags);
  try {
    // Only the file's owner may set its timestamps. The sync is still worth trying without them.
    await file.utimes(unixSeconds, unixSeconds).catch((error: unknown) => {
      if (!hasCode(error, 'EPERM')) throw error;
    });
    await syncFile(file);
  } finally {
    await file.close();
  }
}
