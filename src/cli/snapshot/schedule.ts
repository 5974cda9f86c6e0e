import { sleep, systemClock, budgetOf, type Clock } from '../../base/clock.ts';
import { writeFileDurably } from '../../base/durable-file.ts';
import { formatAge, formatDuration } from '../../base/duration.ts';
import { messageOf, SeqError, show, refusalOf } from '../../base/errors.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { listenForShutdown } from '../../daemon/signals.ts';
import {
  type Backup,
  backupsIn,
  newestGood,
  nextBackupPath,
  ofOtherHistories,
  otherHistoryWarnings,
  prune,
  readBackups,
  verifyBackup,
} from '../../store/snapshot/retention.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { type Format, type Output, print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { withSession } from '../connect/session.ts';
import type { Streams } from '../print/terminal.ts';
import { requireFolder, save } from './save.ts';
import { AdminServiceService as Admin } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { CHECK_EVERY_MS } from '../../store/snapshot/backup-watch.ts';

/** The longest delay before a failed backup is retried. */
const RETRY_MAX_MS = 60_000;
/** A shorter interval would add load without improving the backups. */
const EVERY_MIN_MS = 1_000;
const KEEP_MAX = 100_000;
/** The tolerated skew between the leader's clock and this machine's. */
const CLOCK_SKEW_MAX_MS = 600_000;
/** The newest backup is stale when it is older than this many intervals. */
const STALE_INTERVALS = 2;

export interface ScheduleArgs extends ConnectionArgs {
  readonly folder: string;
  readonly everyMs: number;
  readonly keep: number;
  /** Takes one backup and exits, for cron jobs and systemd timers. */
  readonly isOnce: boolean;
  /** The file for the node exporter's textfile collector, or `undefined` to write no metrics. */
  readonly metricsFile: string | undefined;
}

/**
 * `seqctl snapshot schedule --dir DIR` takes periodic backups until SIGTERM, and one in between whenever the leader
 * finds it due. A failed backup is logged and retried, and existing backups are kept. The error is thrown instead with
 * `isOnce`, or if there is no good backup yet, which suggests a setup mistake. The exit code is 4 if there is no recent
 * good backup at shutdown.
 */
export async function snapshotSchedule(
  args: ScheduleArgs,
  voices: Streams,
  { clock = systemClock, takeBackup = backUp, isDue = checkBackup, listen = listenForShutdown } = {},
): Promise<number> {
  checkArgs(args);
  const folder = requireFolder(args.folder);
  let newestHash = (await newestGood(folder))?.header.stateHash;
  let failureCount = 0;
  // Write the metrics first, so that an unwritable path fails at startup.
  await writeMetrics(args.metricsFile, folder, failureCount);
  const stop = new AbortController();
  using signals = listen({ clock, onSecondSignal: () => process.exit(EXIT.interrupted) });
  void signals.requested.then((reason) => stop.abort(reason));
  let checkProblem: string | undefined;
  const check = async (stateHash: string): Promise<boolean> => {
    const answer = await isDue(args, stateHash).catch(refusalOf);
    const problem = answer instanceof SeqError ? answer.code : undefined;
    if (answer instanceof SeqError && problem !== checkProblem)
      voices.output.talk(`warning: cannot check whether a backup is due early: ${answer.message}`);
    checkProblem = problem;
    return answer === true;
  };
  let failure: Error | undefined;
  let dueMs = args.isOnce ? 0 : await untilDueMs(folder, args.everyMs);
  for (;;) {
    // A failed backup is due anyway, and is not retried any sooner.
    const hash = failure === undefined ? newestHash : undefined;
    await waitUntilDue(dueMs, { clock, signal: stop.signal, check: async () => hash !== undefined && check(hash) });
    if (stop.signal.aborted) return await finalExitCode(folder, args, voices.output);
    failure = await failureOf(async () => {
      newestHash = await takeBackup(folder, args, voices);
    });
    const hasGood = newestHash !== undefined;
    if (failure !== undefined) failureCount += 1;
    const metricsError = await failureOf(() => writeMetrics(args.metricsFile, folder, failureCount));
    if (metricsError !== undefined)
      voices.output.talk(`warning: the metrics file was not written: ${metricsError.message}`);
    if (failure !== undefined && (args.isOnce || !hasGood)) {
      voices.output.talk(`error: backup failed; ${folder} has ${hasGood ? 'older ones' : 'no good snapshot'}`);
      throw failure;
    }
    if (args.isOnce) return EXIT.ok;
    dueMs = nextDelayMs(args.everyMs, failure !== undefined);
    if (failure !== undefined)
      voices.output.talk(`error: backup failed, next try in ${formatDuration(dueMs)}: ${failure.message}`);
  }
}

/**
 * Waits for `dueMs`, until `check` finds a backup due, or until the signal. The first check comes at once, and only
 * tells the leader of the last backup, so that early backups are at least CHECK_EVERY_MS apart.
 */
async function waitUntilDue(
  dueMs: number,
  {
    clock,
    signal,
    check,
  }: { readonly clock: Clock; readonly signal: AbortSignal; check(this: void): Promise<boolean> },
): Promise<void> {
  if (dueMs === 0) return;
  const leftMs = budgetOf(dueMs, clock);
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    if ((await check()) && !isFirst) return;
    if (leftMs() <= CHECK_EVERY_MS) return sleep(clock, leftMs(), signal);
    await sleep(clock, CHECK_EVERY_MS, signal);
  }
}

/** Asks the leader whether the snapshot with this state hash lacks an import or a large advance. */
function checkBackup(args: ScheduleArgs, stateHash: string): Promise<boolean> {
  return withSession({ ...args, timeoutMs: Math.min(args.timeoutMs, CHECK_EVERY_MS) }, async ({ finder }) => {
    const reply = await finder.callLeader((channel, options) =>
      channel.call(Admin.checkBackup, { stateHash }, options),
    );
    return reply.isDue;
  });
}

interface ListArgs {
  readonly folder: string;
  /** `undefined` accepts any age. */
  readonly maxAgeMs: number | undefined;
  readonly output: Format;
}

interface SnapshotRow {
  readonly file: string;
  readonly state: 'good' | 'bad';
  readonly age: string;
  readonly index: string;
  readonly clusterId: string;
  readonly note: string;
}

const COLUMNS: readonly TableColumn<SnapshotRow>[] = [
  { title: 'FILE', cell: ({ file }) => file },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'AGE', cell: ({ age }) => age },
  { title: 'INDEX', cell: ({ index }) => index },
  { title: 'CLUSTER', cell: ({ clusterId }) => clusterId },
  { title: 'NOTE', cell: ({ note }) => note },
];

/**
 * `seqctl snapshot list DIR [--max-age 2h]` verifies each snapshot. Exits with 4 if none is good and recent, or if they
 * are of several histories, because the newest may then lack the counters.
 */
export async function snapshotList(
  { folder: given, maxAgeMs, output: format }: ListArgs,
  output: Output,
): Promise<number> {
  const folder = requireFolder(given);
  const nowMs = systemClock.wallMs();
  const rows: SnapshotRow[] = [];
  let youngestMs = Number.POSITIVE_INFINITY;
  const backups: Backup[] = [];
  for (const path of await backupsIn(folder)) {
    const backup = await verifyBackup(path);
    backups.push(backup);
    if (backup.state === 'bad')
      rows.push({ file: path, state: 'bad', age: '', index: '', clusterId: '', note: backup.why });
    else {
      const { takenAtMs, index, clusterId } = backup.header;
      const ageMs = ageOf(takenAtMs, nowMs);
      youngestMs = Math.min(youngestMs, ageMs ?? youngestMs);
      const when =
        ageMs === undefined ? { age: '', note: aheadText(takenAtMs - nowMs) } : { age: formatAge(ageMs), note: '' };
      rows.push({ file: path, state: 'good', index: String(index), clusterId, ...when });
    }
  }
  const isFresh = youngestMs <= (maxAgeMs ?? Number.MAX_VALUE);
  const newest = backups.find((backup) => backup.state === 'good');
  const warnings = newest === undefined ? [] : otherHistoryWarnings(backups, newest.history);
  const ofOtherHistory = ofOtherHistories(backups).map(({ path }) => path);
  print(output, format, {
    kind: 'SnapshotList',
    body: { folder, isFresh, snapshots: rows, ofOtherHistory, warnings },
    table: renderTable(COLUMNS, rows),
  });
  for (const warning of warnings) output.talk(`warning: ${warning}`);
  if (!isFresh) output.talk(staleText(folder, youngestMs, maxAgeMs));
  return isFresh && ofOtherHistory.length === 0 ? EXIT.ok : EXIT.unhealthy;
}

/** Returns the delay until the next backup. A failure is retried early, so a short outage skips no whole interval. */
export function nextDelayMs(everyMs: number, hasFailed: boolean): number {
  return hasFailed ? Math.min(everyMs, RETRY_MAX_MS) : everyMs;
}

/** Returns the error that `work` throws, or `undefined` if it succeeds. */
async function failureOf(work: () => Promise<void>): Promise<Error | undefined> {
  try {
    await work();
    return undefined;
  } catch (error) {
    return error instanceof Error ? error : new Error(messageOf(error), { cause: error });
  }
}

function checkArgs({ everyMs, keep, clusterId }: ScheduleArgs): void {
  if (clusterId !== undefined && !/^[0-9a-f]{32}$/.test(clusterId))
    throw new SeqError('INVALID_ARGUMENT', `--cluster-id must be 32 hex digits, got ${show(clusterId)}`);
  if (everyMs < EVERY_MIN_MS)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--every must be at least ${EVERY_MIN_MS}ms, got ${formatDuration(everyMs)}`,
    );
  if (keep < 1 || keep > KEEP_MAX)
    throw new SeqError('INVALID_ARGUMENT', `--keep must be a whole number in [1, ${KEEP_MAX}], got ${show(keep)}`);
}

/** Returns the time until the next backup is due, so that a restarted schedule keeps its interval. */
async function untilDueMs(folder: string, everyMs: number): Promise<number> {
  const ageMs = await newestAgeMs(folder);
  return Math.min(everyMs, Math.max(0, everyMs - ageMs));
}

/** Returns the age of the newest good snapshot, or Infinity if there is none or its age is unknown. */
async function newestAgeMs(folder: string): Promise<number> {
  const last = await newestGood(folder);
  return (last && ageOf(last.header.takenAtMs, systemClock.wallMs())) ?? Number.POSITIVE_INFINITY;
}

/**
 * Returns the age in ms, or `undefined` if the snapshot is dated in the future. Such a snapshot would otherwise count
 * as recent until that date.
 */
export function ageOf(takenAtMs: number, nowMs: number): number | undefined {
  const ageMs = nowMs - takenAtMs;
  return ageMs < -CLOCK_SKEW_MAX_MS ? undefined : ageMs;
}

/** Takes one backup, verifies it by reading it back, and prunes old ones. Returns its state hash. */
async function backUp(folder: string, args: ScheduleArgs, voices: Streams): Promise<string> {
  const path = await nextBackupPath(folder, systemClock.wallMs());
  const saved = await withSession(args, (session) => save(session, path));
  const backup = await verifyBackup(path);
  if (backup.state === 'bad') throw new RefusedError(`the saved snapshot failed verification: ${backup.why}`);
  // Prune only AFTER the new backup has been verified.
  const backups = await readBackups(folder);
  const removed = await prune(backups, { keep: args.keep, current: backup.history });
  const more = removed.length === 0 ? '' : `; removed ${removed.length} old`;
  voices.output.talk(`saved ${path}: ${saved.fileBytes} bytes at index ${saved.index}${more}`);
  for (const warning of otherHistoryWarnings(backups, backup.history)) voices.output.talk(`warning: ${warning}`);
  return saved.stateHash;
}

/** Returns the exit code of a stopped schedule, and warns if the backups are stale. */
async function finalExitCode(folder: string, { everyMs }: ScheduleArgs, output: Output): Promise<number> {
  const ageMs = await newestAgeMs(folder);
  if (ageMs <= STALE_INTERVALS * everyMs) return EXIT.ok;
  output.talk(`warning: ${staleText(folder, ageMs, STALE_INTERVALS * everyMs)}`);
  return EXIT.unhealthy;
}

function aheadText(aheadMs: number): string {
  return `its date is ${formatAge(aheadMs)} from now: the leader's clock was ahead, or this machine's clock is behind`;
}

function staleText(folder: string, ageMs: number, maxAgeMs: number | undefined): string {
  if (!Number.isFinite(ageMs)) return `${folder} has no good snapshot whose age is known`;
  return `the newest good snapshot in ${folder} is ${formatAge(ageMs)} old, more than ${formatAge(maxAgeMs ?? 0)}`;
}

/** Atomically replaces the file for the node exporter's textfile collector. Does nothing without a path. */
async function writeMetrics(path: string | undefined, folder: string, failureCount: number): Promise<void> {
  if (path === undefined) return;
  const backups = await readBackups(folder);
  const last = backups.find((backup) => backup.state === 'good');
  const takenAt = Math.floor((last?.header.takenAtMs ?? 0) / 1000);
  const text = [
    '# HELP seqsvr_backup_taken_timestamp_seconds When the newest good snapshot was taken, ' +
      'in Unix seconds, or 0 if there is none.',
    '# TYPE seqsvr_backup_taken_timestamp_seconds gauge',
    `seqsvr_backup_taken_timestamp_seconds ${takenAt}`,
    '# HELP seqsvr_backup_failures_total Backups that failed since the schedule started.',
    '# TYPE seqsvr_backup_failures_total counter',
    `seqsvr_backup_failures_total ${failureCount}`,
    '# HELP seqsvr_backup_other_history_snapshots Good snapshots in the folder that the newest one does not continue.',
    '# TYPE seqsvr_backup_other_history_snapshots gauge',
    `seqsvr_backup_other_history_snapshots ${ofOtherHistories(backups).length}`,
    '',
  ].join('\n');
  await writeFileDurably(path, text);
}
