import { execFile } from 'node:child_process';
import { existsSync, statfsSync } from 'node:fs';
import { open, rm } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { type Clock, type Instant, sleep } from '../../base/clock.ts';
import { syncFile } from '../../base/durable-file.ts';
import type { Random } from '../../base/random.ts';
import { openFilesMax } from '../../rpc/server/file-limit.ts';
import { findTimeDaemon, type TimeDaemon } from './time-daemon.ts';

/** The fsync probe stops after this many writes or this much time, whichever comes first. */
const SYNCS_MAX = 50;
const SYNCS_LIMIT_MS = 3_000;
const BLOCK_BYTES = 4_096;
const READINGS = 11;
const READ_EVERY_MS = 100;
const TIMEDATECTL_LIMIT_MS = 2_000;
/** The statfs types of the in-memory file systems tmpfs and ramfs. */
const TMPFS_TYPES: ReadonlySet<number> = new Set([0x01021994, 0x858458f6]);

/** The doctor's access to the machine. Tests inject a fake that fails on demand. */
export interface Probes {
  readonly clock: Clock;
  /** Times a series of fsynced writes in `folder`, in ms. Rejects if the directory is not writable. */
  syncTimes(folder: string): Promise<number[]>;
  diskSpace(folder: string): { readonly freeBytes: number; readonly sizeBytes: number; readonly isMemory: boolean };
  /** Returns `undefined` if the limit is unknown. */
  openFilesMax(): number | undefined;
  /** Resolves to `undefined` if the status is unknown. */
  isClockSynced(): Promise<boolean | undefined>;
  /** Returns `undefined` if no time daemon is visible. */
  timeDaemon(): TimeDaemon | undefined;
}

export function realProbes({ clock, random }: { readonly clock: Clock; readonly random: Random }): Probes {
  return {
    clock,
    syncTimes: (folder) => timeSyncs(join(folder, `.seqsvr-doctor-${random.id128()}`), clock),
    diskSpace(folder) {
      const { bavail, blocks, bsize, type } = statfsSync(folder);
      return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize, isMemory: TMPFS_TYPES.has(type) };
    },
    openFilesMax,
    isClockSynced: queryTimedatectl,
    timeDaemon: () => findTimeDaemon(),
  };
}

/** Samples all three clocks for one second. */
export async function readClocks(clock: Clock): Promise<Instant[]> {
  const readings = [clock.now()];
  while (readings.length < READINGS) {
    await sleep(clock, READ_EVERY_MS);
    readings.push(clock.now());
  }
  return readings;
}

/** Returns `folder` or its nearest existing ancestor, because a probe must not create the data directory. */
export function existingFolder(folder: string): string {
  let at = resolve(folder);
  while (!existsSync(at) && dirname(at) !== at) at = dirname(at);
  return at;
}

async function timeSyncs(path: string, clock: Clock): Promise<number[]> {
  const file = await open(path, 'wx');
  try {
    const block = Buffer.alloc(BLOCK_BYTES, 0x73);
    const timesMs: number[] = [];
    const endMs = clock.nowMs() + SYNCS_LIMIT_MS;
    // Each write extends the file, so that fsync has to persist more than a timestamp.
    for (let at = 0; at < SYNCS_MAX && clock.nowMs() < endMs; at += 1) {
      const begunMs = clock.nowMs();
      await file.write(block, 0, BLOCK_BYTES, at * BLOCK_BYTES);
      await syncFile(file);
      timesMs.push(clock.nowMs() - begunMs);
    }
    return timesMs;
  } finally {
    await file.close();
    await rm(path, { force: true });
  }
}

/** Only systemd is queried. Without it the result is `undefined`. */
function queryTimedatectl(): Promise<boolean | undefined> {
  return new Promise((done) => {
    execFile(
      'timedatectl',
      ['show', '--property=NTPSynchronized', '--value'],
      { timeout: TIMEDATECTL_LIMIT_MS },
      (error, stdout) => {
        const value = stdout.trim();
        done(error !== null || !/^(yes|no)$/.test(value) ? undefined : value === 'yes');
      },
    );
  });
}
