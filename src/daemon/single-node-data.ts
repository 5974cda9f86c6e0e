import { existsSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type Clock, wallMsOf } from '../base/clock.ts';
import { applyAll } from '../store/snapshot/recover.ts';
import type { OpenedStorage } from '../store/storage/raft-storage.ts';
import { RefusedError } from './exit.ts';

/** Data below cluster level 4 has its time in this file of the store's directory. */
const LAST_RUN_FILE = 'last-run';
/** The file was written once a minute, so the node has run this much longer on average. */
const LAST_RUN_LAG_MS = 30_000;

/** Throws RefusedError for a member with peers, which would give them its loopback address. */
export function requireSoleMember(opened: OpenedStorage): void {
  const memberCount = applyAll(opened).state.members.length;
  if (memberCount <= 1) return;
  throw new RefusedError(
    `this data belongs to a cluster of ${memberCount} stores, and serve runs only a single node; ` +
      "use 'seqsvr start --combined --config STORE --config ALLOC'",
  );
}

/** Returns when data below cluster level 4 last served, in Unix ms. Without a readable time, that is now. */
export async function readLastRunMs(dataDir: string, clock: Clock): Promise<number> {
  const path = join(dataDir, LAST_RUN_FILE);
  const text = existsSync(path) ? (await readFile(path, 'utf8')).trim() : '';
  // The parser would find a date in almost any text.
  const savedMs = /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(text) ? wallMsOf(text) + LAST_RUN_LAG_MS : Number.NaN;
  return savedMs < clock.wallMs() ? savedMs : clock.wallMs();
}

/** Call once the node serves, because the time in the file is outdated from then on. */
export function removeLastRun(dataDir: string): Promise<void> {
  return rm(join(dataDir, LAST_RUN_FILE), { force: true });
}
