import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGED_PROGRAM } from '../harness/built-package.ts';
import { markdownTable, showFixed } from '../harness/markdown.ts';
import { cpuMicrosOf } from '../harness/processes/process-figures.ts';
import { hasTool } from '../harness/processes/tools.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { etcdSide, type Layout, type LocalSite, sentinelSide, seqsvrSide, type Side } from './failover-sides.ts';

const LIMIT_MS = 120_000;
const PACE_MS = 25;
/** A fault comes after one to two times this, so that it has no fixed phase against renewals and heartbeats. */
const WARM_UP_MS = 400;
/** A new process compiles code and collects garbage for a while. */
const SETTLE_MS = 10_000;
/** A multiple of the intervals of renewals and probes. */
const IDLE_MS = 6_000;

interface Row {
  readonly title: string;
  readonly layout: Layout;
  /** Without a fault, the row measures idle CPU. `down` is a crash whose restart waits for the failover. */
  readonly fault?: 'crash' | 'down' | 'freeze';
  /** Whether the active node also leads Raft. */
  readonly isLeader?: boolean;
  /** Whether the row compares with Redis, instead of a release and etcd. */
  readonly isBesideRedis?: boolean;
}

export const ROWS: Readonly<Record<string, Row>> = {
  idle: { title: 'Idle CPU, % of a core', layout: 'plain' },
  crash: { title: 'The active process crashes, s', layout: 'plain', fault: 'crash', isLeader: false },
  'crash-leader': { title: 'It crashes while it leads Raft, s', layout: 'plain', fault: 'crash', isLeader: true },
  freeze: { title: 'It freezes, with the leader elsewhere, s', layout: 'plain', fault: 'freeze', isLeader: false },
  tls: { title: 'It crashes, with TLS, s', layout: 'tls', fault: 'crash', isLeader: false },
  fast: { title: 'It freezes, with the fast profile, s', layout: 'fast', fault: 'freeze', isLeader: false },
  serve: { title: 'A single node crashes, s', layout: 'single', fault: 'crash' },
  restarted: { title: 'Killed and restarted at once, with TLS, s', layout: 'tls', fault: 'crash', isBesideRedis: true },
  down: { title: 'Killed and left down, with TLS, s', layout: 'tls', fault: 'down', isBesideRedis: true },
  'down-leader': {
    title: 'Killed while it leads Raft and left down, with TLS, s',
    layout: 'tls',
    fault: 'down',
    isLeader: true,
    isBesideRedis: true,
  },
};

interface Trial {
  readonly value: number;
  readonly failedCount: number;
  readonly isOrdered: boolean;
}

interface TableOptions extends LocalSite {
  /** Keys of ROWS. */
  readonly rows: readonly string[];
  readonly trialCount: number;
  readonly release: { readonly version: string; readonly build: () => Promise<string | undefined> };
  readonly stopAll: () => Promise<void>;
}

/** How each compared system starts, by its name. This build is the first. */
type Starts = Map<string, (layout: Layout, site: LocalSite) => Promise<Side>>;

/** Prints the medians of this build and of each row's peers. Returns whether all numbers were in order. */
export async function compareOnLoopback(options: TableOptions): Promise<boolean> {
  const rows = Object.entries(ROWS).flatMap(([key, row]) => (options.rows.includes(key) ? [row] : []));
  const etcdRows = rows.filter((row) => !row.isBesideRedis);
  const redisRows = rows.filter((row) => row.isBesideRedis);
  const verdicts: boolean[] = [];
  if (etcdRows.length > 0) verdicts.push(await printTable(etcdRows, await startsWithEtcd(options), options));
  if (redisRows.length > 0) verdicts.push(await printTable(redisRows, startsWithRedis(), options));
  return !verdicts.includes(false);
}

async function startsWithEtcd({ release: { version, build } }: TableOptions): Promise<Starts> {
  const program = await build();
  const starts = new Map([['this build', seqsvrSide.bind(undefined, PACKAGED_PROGRAM)]]);
  if (program === undefined) console.log(`${version} is left out, because this clone lacks its commit`);
  else starts.set(version, seqsvrSide.bind(undefined, program));
  if (hasTool('etcd')) starts.set('etcd', etcdSide);
  else console.log('etcd is left out, because it is not installed');
  return starts;
}

function startsWithRedis(): Starts {
  const starts = new Map([['this build', seqsvrSide.bind(undefined, PACKAGED_PROGRAM)]]);
  if (hasTool('redis-server')) starts.set('Redis with Sentinel', (_, site) => sentinelSide(site));
  else console.log('Redis is left out, because it is not installed');
  return starts;
}

async function printTable(rows: readonly Row[], starts: Starts, options: TableOptions): Promise<boolean> {
  const lines: string[][] = [];
  let isSafe = true;
  for (const layout of new Set(rows.map((row) => row.layout))) {
    const sides: Side[] = [];
    for (const start of starts.values())
      sides.push(await start(layout, { ...options, folder: mkdtempSync(join(options.folder, 'side-')) }));
    for (const side of sides) await arranged(side, undefined);
    for (const row of rows.filter((each) => each.layout === layout)) {
      const trials = await measureRow(row, sides, options.trialCount);
      const [own = Number.NaN, ...others] = trials.map(medianOf);
      lines.push([row.title, ...trials.map(cellOf), ...others.map((other) => showFixed(own / other, 2))]);
      isSafe &&= trials.flat().every(({ isOrdered }) => isOrdered);
    }
    await options.stopAll();
  }
  const names = [...starts.keys()];
  const ratios = names.slice(1).map((name) => `ratio to ${name}`);
  console.log(`\n${markdownTable([`median (range) of ${options.trialCount}`, ...names, ...ratios], lines)}`);
  return isSafe;
}

/** Returns the trials of each side. The sides take turns, so that a change in the machine's load affects them alike. */
async function measureRow(row: Row, sides: readonly Side[], trialCount: number): Promise<Trial[][]> {
  if (row.fault === undefined) await pause(SETTLE_MS);
  const rounds: Trial[][] = [];
  while (rounds.length < trialCount) {
    const round: Trial[] = [];
    if (row.fault === undefined) round.push(...(await Promise.all(sides.map(measureIdle))));
    else for (const side of sides) round.push(await measureOutage(row, side));
    rounds.push(round);
    console.log(`${row.title}: trial ${rounds.length}: ${round.map(({ value }) => showFixed(value, 2)).join(', ')}`);
  }
  return sides.map((_, index) => rounds.map((round) => round[index]!));
}

async function measureIdle({ services }: Side): Promise<Trial> {
  const pids = services.map(({ pid }) => pid);
  const [startMicros, startMs] = [cpuMicrosOf(pids), performance.now()];
  await pause(IDLE_MS);
  const usedMs = (cpuMicrosOf(pids) - startMicros) / 1_000;
  return { value: (100 * usedMs) / (performance.now() - startMs), failedCount: 0, isOrdered: true };
}

/** Measures the seconds from the fault to the next number of a caller that was already connected. */
async function measureOutage({ fault, isLeader }: Row, side: Side): Promise<Trial> {
  const victim = await arranged(side, isLeader);
  const caller = side.connect(victim);
  let [last, failedCount, isOrdered] = [0n, 0, true];
  const takeNumber = async (): Promise<void> => {
    const seq = await until('a number arrives', LIMIT_MS, () => caller.next().catch(() => void (failedCount += 1)));
    if (seq <= last) console.error(violation(`order: ${seq} came after ${last}`));
    isOrdered &&= seq > last;
    last = seq;
  };
  await takeNumber();
  const warmMs = performance.now() + WARM_UP_MS * (1 + Math.random());
  while (performance.now() < warmMs) await pause(PACE_MS).then(takeNumber);

  // The leader may have moved by itself meanwhile.
  const service = side.services[await arranged(side, isLeader)]!;
  const faultMs = performance.now();
  const resumed = pause(PACE_MS)
    .then(takeNumber)
    .then(() => performance.now());
  const downUntil = fault === 'down' ? resumed : undefined;
  const [, resumedMs] = await Promise.all([
    fault === 'freeze' ? Promise.resolve(process.kill(service.pid, 'SIGSTOP')) : service.crash(downUntil),
    resumed,
  ]);
  if (fault === 'freeze') process.kill(service.pid, 'SIGCONT');
  // A node that is still starting would slow down the trial of the next side.
  await arranged(side, undefined);
  await takeNumber();
  await caller.close?.();
  return { value: (resumedMs - faultMs) / 1_000, failedCount, isOrdered };
}

function arranged(side: Side, isLeader: boolean | undefined): Promise<number> {
  return until('all nodes are healthy, and the leader is in place', LIMIT_MS, () => side.arrange(isLeader));
}

function cellOf(trials: readonly Trial[]): string {
  const values = trials.map(({ value }) => value);
  const range = `${showFixed(Math.min(...values), 1)} to ${showFixed(Math.max(...values), 1)}`;
  const failedCount = trials.reduce((sum, trial) => sum + trial.failedCount, 0);
  return `${showFixed(medianOf(trials), 2)} (${range})${failedCount === 0 ? '' : `, failed calls: ${failedCount}`}`;
}

function medianOf(trials: readonly Trial[]): number {
  const values = trials.map(({ value }) => value).sort((one, other) => one - other);
  const middle = (values.length - 1) / 2;
  return (values[Math.floor(middle)]! + values[Math.ceil(middle)]!) / 2;
}
