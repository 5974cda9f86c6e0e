import { existsSync, statSync } from 'node:fs';
import { open, rename } from 'node:fs/promises';
import { resolve } from 'node:path';
import { sleep, systemClock } from '../../base/clock.js';
import { formatAge, formatDuration } from '../../base/duration.js';
import { messageOf, SeqError, show } from '../../base/errors.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { listenForQuit } from '../../daemon/signals.js';
import { backupsIn, judge, newestGood, nextBackupPath, prune } from '../../store/snapshot/retention.js';
import type { ConnectionArgs } from '../connection.js';
import { type Column, type Format, type Output, print, renderTable } from '../output.js';
import { withMembers } from '../session.js';
import type { Voices } from '../terminal.js';
import { save } from './save.js';

/** After a backup that failed the next try comes no later than this, in ms. */
const RETRY_MAX_MS = 60_000;
/** Less would be a load, and no better backup. */
const EVERY_MIN_MS = 1_000;
const KEEP_MAX = 100_000;
/** By how much the clocks of a leader and of this machine may differ, in ms, before one of them counts as wrong. */
const CLOCKS_APART_MAX_MS = 600_000;
/** A backup is stale when two in a row are missing. */
const STALE_INTERVALS = 2;

export interface ScheduleArgs extends ConnectionArgs {
  readonly folder: string;
  readonly everyMs: number;
  readonly keep: number;
  /** One backup now, and no more: for cron and timers. */
  readonly isOnce: boolean;
  /** Where to write figures for a node exporter. Undefined: nowhere. */
  readonly metricsFile: string | undefined;
}

/**
 * `seqctl snapshot schedule --dir DIR`: a backup whenever one is due, until SIGTERM. A try that fails is told and made again; what is
 * there stays. Throws what a try failed with when `isOnce`, and when there has never been a good one: then something was set up wrong.
 * Exit code 4 when it is stopped and no good backup is young enough.
 */
export async function snapshotSchedule(args: ScheduleArgs, voices: Voices): Promise<number> {
  checkArgs(args);
  const folder = folderOf(args.folder);
  let hasGood = (await newestGood(folder)) !== undefined;
  let failureCount = 0;
  // Before anything else: a place where they cannot be written is told at once.
  await writeFigures(args.metricsFile, folder, failureCount);
  const stop = new AbortController();
  const quit = listenForQuit({ clock: systemClock, onSecond: () => process.exit(EXIT.interrupted) });
  void quit.asked.then((reason) => stop.abort(reason));
  try {
    let dueMs = args.isOnce ? 0 : await leftMs(folder, args.everyMs);
    for (;;) {
      await sleep(systemClock, dueMs, stop.signal);
      if (stop.signal.aborted) return await verdict(folder, args, voices.output);
      const failure = await failureOf(() => backUp(folder, args, voices));
      hasGood ||= failure === undefined;
      if (failure !== undefined) failureCount += 1;
      const unwritten = await failureOf(() => writeFigures(args.metricsFile, folder, failureCount));
      if (unwritten !== undefined) voices.output.talk(`the figures were not written: ${unwritten.message}`);
      if (failure !== undefined && (args.isOnce || !hasGood)) {
        voices.output.talk(`backup failed; ${folder} has ${hasGood ? 'older ones' : 'no good snapshot'}`);
        throw failure;
      }
      if (args.isOnce) return EXIT.ok;
      dueMs = pauseMs(args.everyMs, failure !== undefined);
      if (failure !== undefined) voices.output.talk(`backup failed, next try in ${formatDuration(dueMs)}: ${failure.message}`);
    }
  } finally {
    quit.dispose();
  }
}

/** How long after a try the next one follows, in ms: after one that failed within a minute, for a short outage must not cost a whole interval. */
export function pauseMs(everyMs: number, hasFailed: boolean): number {
  return hasFailed ? Math.min(everyMs, RETRY_MAX_MS) : everyMs;
}

/** What it throws; undefined when it does not. */
async function failureOf(run: () => Promise<void>): Promise<Error | undefined> {
  try {
    await run();
    return undefined;
  } catch (error) {
    return error instanceof Error ? error : new Error(messageOf(error), { cause: error });
  }
}

interface ListArgs {
  readonly folder: string;
  /** Undefined: any age will do. */
  readonly maxAgeMs: number | undefined;
  readonly output: Format;
}

/** `seqctl snapshot list DIR [--max-age 2h]`: each one read and checked. Exit code 4 when none is good and young enough. */
export async function snapshotList({ folder: given, maxAgeMs, output: format }: ListArgs, output: Output): Promise<number> {
  const folder = folderOf(given);
  const nowMs = systemClock.wallMs();
  const lines: Line[] = [];
  let youngestMs = Number.POSITIVE_INFINITY;
  for (const path of await backupsIn(folder)) {
    const backup = await judge(path);
    if (backup.state === 'bad') lines.push({ file: path, state: 'bad', age: '', index: '', clusterId: '', note: backup.why });
    else {
      const { takenAtMs, index, clusterId } = backup.header;
      const ageMs = ageOf(takenAtMs, nowMs);
      youngestMs = Math.min(youngestMs, ageMs ?? youngestMs);
      const when = ageMs === undefined ? { age: '', note: aheadText(takenAtMs - nowMs) } : { age: formatAge(ageMs), note: '' };
      lines.push({ file: path, state: 'good', index: String(index), clusterId, ...when });
    }
  }
  const isFresh = youngestMs <= (maxAgeMs ?? Number.MAX_VALUE);
  print(output, format, { kind: 'SnapshotList', body: { folder, isFresh, snapshots: lines }, table: renderTable(COLUMNS, lines) });
  if (!isFresh) output.talk(staleText(folder, youngestMs, maxAgeMs));
  return isFresh ? EXIT.ok : EXIT.unhealthy;
}

interface Line {
  readonly file: string;
  readonly state: 'good' | 'bad';
  readonly age: string;
  readonly index: string;
  readonly clusterId: string;
  readonly note: string;
}

const COLUMNS: readonly Column<Line>[] = [
  { title: 'FILE', cell: ({ file }) => file },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'AGE', cell: ({ age }) => age },
  { title: 'INDEX', cell: ({ index }) => index },
  { title: 'CLUSTER', cell: ({ clusterId }) => clusterId },
  { title: 'NOTE', cell: ({ note }) => note },
];

function checkArgs({ everyMs, keep }: ScheduleArgs): void {
  if (everyMs < EVERY_MIN_MS) throw new SeqError('INVALID_ARGUMENT', `--every must be at least ${EVERY_MIN_MS}ms, got ${formatDuration(everyMs)}`);
  if (keep < 1 || keep > KEEP_MAX) throw new SeqError('INVALID_ARGUMENT', `--keep must be a whole number in [1, ${KEEP_MAX}], got ${show(keep)}`);
}

/** Throws INVALID_ARGUMENT: a folder that is not there may be a disk that is not mounted, so none is made. */
function folderOf(given: string): string {
  const folder = resolve(given);
  if (!existsSync(folder) || !statSync(folder).isDirectory()) throw new SeqError('INVALID_ARGUMENT', `there is no folder ${folder}`);
  return folder;
}

/** Until a backup is due, in ms: a schedule that starts anew goes on where the one before it stopped. */
async function leftMs(folder: string, everyMs: number): Promise<number> {
  const ageMs = await newestAgeMs(folder);
  return Math.min(everyMs, Math.max(0, everyMs - ageMs));
}

/** Of the newest good snapshot, in ms. Infinity: there is none, or nobody knows how old it is. */
async function newestAgeMs(folder: string): Promise<number> {
  const last = await newestGood(folder);
  return (last && ageOf(last.header.takenAtMs, systemClock.wallMs())) ?? Number.POSITIVE_INFINITY;
}

/** In ms. Undefined: it was taken by a clock that was ahead, so nobody knows; such a snapshot must not pass for a young one until that time has come. */
export function ageOf(takenAtMs: number, nowMs: number): number | undefined {
  const ageMs = nowMs - takenAtMs;
  return ageMs < -CLOCKS_APART_MAX_MS ? undefined : ageMs;
}

/** One backup, read back and checked; then what is too old goes. */
async function backUp(folder: string, args: ScheduleArgs, voices: Voices): Promise<void> {
  const path = await nextBackupPath(folder, systemClock.wallMs());
  const saved = await withMembers(args, voices, (session) => save(session, path));
  const backup = await judge(path);
  if (backup.state === 'bad') throw new RefusedError(`what was saved is not to be used: ${backup.why}`);
  // Only AFTER a good one is there.
  const removed = await prune(folder, args.keep);
  const more = removed.length === 0 ? '' : `; removed ${removed.length} old`;
  voices.output.talk(`saved ${path}: ${saved.fileBytes} bytes at index ${saved.index}${more}`);
}

/** What a schedule that ends says of the backups it leaves. */
async function verdict(folder: string, { everyMs }: ScheduleArgs, output: Output): Promise<number> {
  const ageMs = await newestAgeMs(folder);
  if (ageMs <= STALE_INTERVALS * everyMs) return EXIT.ok;
  output.talk(staleText(folder, ageMs, STALE_INTERVALS * everyMs));
  return EXIT.unhealthy;
}

function aheadText(aheadMs: number): string {
  return `its date is ${formatAge(aheadMs)} from now: the clock that it was taken by was ahead, or this one is behind`;
}

function staleText(folder: string, ageMs: number, maxAgeMs: number | undefined): string {
  if (!Number.isFinite(ageMs)) return `${folder} has no good snapshot whose age is known`;
  return `the newest good snapshot in ${folder} is ${formatAge(ageMs)} old, more than ${formatAge(maxAgeMs ?? 0)}`;
}

/** For the textfile collector of a node exporter: whole or as before. No path: nothing is written. */
async function writeFigures(path: string | undefined, folder: string, failureCount: number): Promise<void> {
  if (path === undefined) return;
  const last = await newestGood(folder);
  const takenAt = Math.floor((last?.header.takenAtMs ?? 0) / 1000);
  const text = [
    '# HELP seqsvr_backup_taken_timestamp_seconds When the newest good snapshot was taken, unix seconds. 0: there is none.',
    '# TYPE seqsvr_backup_taken_timestamp_seconds gauge',
    `seqsvr_backup_taken_timestamp_seconds ${takenAt}`,
    '# HELP seqsvr_backup_failures_total Backups that failed since the schedule started.',
    '# TYPE seqsvr_backup_failures_total counter',
    `seqsvr_backup_failures_total ${failureCount}`,
    '',
  ].join('\n');
  const file = await open(`${path}.new`, 'w');
  try {
    await file.writeFile(text);
  } finally {
    await file.close();
  }
  await rename(`${path}.new`, path);
}
