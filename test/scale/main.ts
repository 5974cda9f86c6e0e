import yargs from 'yargs';
import { atOnce } from '../../src/base/slices.ts';
import { DEFAULT_RAISE_AHEAD_MS, Preallocator } from '../../src/alloc/counters/preallocator.ts';
import { SectionAllocator } from '../../src/alloc/counters/section-allocator.ts';
import { planAssignment, planForcedRebalance } from '../../src/arbiter/planner.ts';
import { systemClock } from '../../src/base/clock.ts';
import { parseDurationMs } from '../../src/base/duration.ts';
import { type Seq, type Slot, toEpoch, toSectionId, toSeq } from '../../src/model/ids.ts';
import { DEFAULT_LEASE_TERMS, DEFAULT_RENEW_EVERY_MS, waitMsOf } from '../../src/model/lease.ts';
import { diffTables, patchTable } from '../../src/model/routing-delta.ts';
import { RoutingIndex, type RoutingTable } from '../../src/model/routing.ts';
import { deltaToWire, tableToWire } from '../../src/rpc/codec/model.ts';
import { RoutingDelta, RoutingTable as TableMessage } from '../../src/rpc/gen/seqsvr/v1/common.ts';
import { allRecordsOf } from '../../src/store/state/records.ts';
import { type ActiveHandoff, handOffActive } from '../harness/cluster/active-handoff.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import type { FirstNumber } from '../harness/load/crowd-client.ts';
import { runCrowd } from '../harness/load/crowd.ts';
import { DEFAULT_SECTIONS, type LiveStop, liveStop, type StopOptions } from '../harness/cluster/planned-stop.ts';
import { plannedStop, type StopFigures } from './planned-stop.ts';
import { ScaledSet } from '../harness/fixtures/full-set.ts';
import { measureTurns, type Phase } from '../harness/load/turn-costs.ts';
import { isAtLeast, RELEASES, releasedProgram, sourceOf } from '../harness/releases/released.ts';
import { printFinding } from '../harness/counts.ts';
import { scaled } from '../harness/slowdown.ts';

const ALLOCS = 300;
const RUNS = 21;
const TURNS_SHOWN = 8;
/** Numbers a second of the hottest uid of a section, for the raises. */
const HOT_RATES = [1, 10, 100, 1_000];

const goals: string[] = [];

function median(values: readonly number[]): number {
  return [...values].sort((one, other) => one - other)[values.length >> 1] ?? 0;
}

/** The median of RUNS runs, in ms. */
function timed(act: () => unknown): number {
  return median(
    Array.from({ length: RUNS }, () => {
      const startMs = performance.now();
      act();
      return performance.now() - startMs;
    }),
  );
}

function line(what: string, value: string): void {
  console.log(`  ${what.padEnd(68)} ${value}`);
}

function goal(what: string, isMet: boolean, value: string): void {
  goals.push(`${isMet ? 'PASS' : 'MISS'}  ${what}: ${value}`);
  if (!isMet) printFinding('failed test', `${what}: ${value}`);
}

const bytes = (count: number): string => (count < 10_000 ? `${count} B` : `${(count / 1024).toFixed(1)} KiB`);
const ms = (time: number): string => `${time.toFixed(2)} ms`;
const encodedTable = (table: RoutingTable): number => TableMessage.encode(tableToWire(table)).finish().length;

function tableOf(set: ScaledSet): RoutingTable {
  const table = set.state.table();
  if (table === undefined) throw new Error('no table');
  return table;
}

function stateBytes(set: ScaledSet): number {
  return atOnce(allRecordsOf(set.state)).reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
}

/** Everything about one AllocSvr that dies. */
function failover(title: string, set: ScaledSet): void {
  console.log(`\n${title}`);
  const before = tableOf(set);
  const [dead] = set.callers;
  if (dead === undefined) throw new Error('nobody is there');
  line('routing table, whole', `${bytes(encodedTable(before))} in ${before.runs.length} runs`);
  line('state of a StoreSvr, all records', bytes(stateBytes(set)));
  const situation = set.situation([dead]);
  const plannerMs = timed(() => planAssignment(situation));
  const rebalanceMs = timed(() => planForcedRebalance(set.situation()));
  const { moves } = planAssignment(situation);
  const sections = moves.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
  line(`planner: ${sections} sections of a dead AllocSvr to the others`, ms(plannerMs));
  line('planner: is everything level, with the view made anew', ms(rebalanceMs));
  const startMs = performance.now();
  const { entryBytes, recordBytes } = set.assign(moves);
  const applyMs = performance.now() - startMs;
  line(
    'its log entry, and the records that it changes',
    `${bytes(entryBytes)}, ${bytes(recordBytes)}; applied in ${ms(applyMs)}`,
  );
  const after = tableOf(set);
  const delta = diffTables(before, after);
  if (delta === undefined) throw new Error('no delta');
  const deltaBytes = RoutingDelta.encode(deltaToWire(delta)).finish().length;
  const diffMs = timed(() => diffTables(before, after));
  const patchMs = timed(() => {
    const patched = patchTable(before, delta);
    if (patched === undefined) throw new Error('the delta does not fit');
    return new RoutingIndex(patched);
  });
  line(
    'delta for clients that have the table before',
    `${bytes(deltaBytes)}; made in ${ms(diffMs)}, taken in by a client in ${ms(patchMs)}`,
  );
  const waitMs = waitMsOf(DEFAULT_LEASE_TERMS);
  const workMs = plannerMs + applyMs + diffMs;
  line(
    'time to reassign, without disk and network: the wait, and the work',
    `${waitMs} ms + ${ms(workMs)}; 0 ms + ${ms(workMs)} when its supervisor saw it die`,
  );
  goal(
    `planner, ${title}`,
    plannerMs < scaled(100) && rebalanceMs < scaled(100),
    `${ms(plannerMs)} and ${ms(rebalanceMs)} (goal: under ${scaled(100)} ms)`,
  );
  goal(`delta for one dead node, ${title}`, deltaBytes < 4_096, `${bytes(deltaBytes)} (goal: under 4 KB)`);
}

/** How often one section raises when its hottest uid takes `rate` numbers a second, by the real preallocator. */
function raisesPerSecond(rate: number): number {
  const prealloc = new Preallocator({
    raiseBy: 10_000n,
    aheadMs: DEFAULT_RAISE_AHEAD_MS,
    trueMax: toSeq(0n),
    nowMs: 0,
  });
  let maxSeq = 10_000n;
  let raises = 0;
  const hours = 4;
  for (let second = 1; second <= hours * 3_600; second += 1) {
    const trueMax = toSeq(BigInt(rate * second));
    prealloc.sample({ trueMax, nowMs: second * 1_000 });
    const to = prealloc.target({ trueMax, maxSeq: maxSeq as Seq, needed: trueMax });
    if (to === undefined) continue;
    maxSeq = to;
    raises += 1;
  }
  return raises / (hours * 3_600);
}

function steadyState(set: ScaledSet): void {
  const { length: sectionCount } = set.state.sections;
  console.log('\nat rest and under load');
  line(
    'lease renewals',
    `${(ALLOCS * 1_000) / DEFAULT_RENEW_EVERY_MS} a second, one quorum round for all that come together`,
  );
  for (const rate of HOT_RATES) {
    const perSection = raisesPerSecond(rate);
    line(
      `raises of max_seq, the hottest uid of every section at ${rate} numbers/s`,
      `${(perSection * sectionCount).toFixed(0)} a second, ${(1 / perSection).toFixed(0)} s apart in a section`,
    );
  }
  // The first one is dead by now.
  const [, caller] = set.callers;
  if (caller === undefined) throw new Error('nobody is there');
  const owned = set.state.windowsOf(caller).flatMap(({ firstSection, sectionCount: count, epoch, maxSeq }) =>
    Array.from({ length: count }, (_, at) => ({
      section: toSectionId(firstSection + at),
      epoch: toEpoch(epoch),
      to: toSeq(maxSeq + 10_000n),
    })),
  );
  const startMs = performance.now();
  const { entryBytes } = set.apply({ type: 'raise', ...caller, raises: owned });
  line(
    `one entry that raises all ${owned.length} sections of an AllocSvr`,
    `${bytes(entryBytes)}, applied in ${ms(performance.now() - startMs)}`,
  );
}

/** What it takes to begin to serve a section whose 100,000 uids were never asked for. */
function sectionLoad(): void {
  const clock = systemClock;
  const raiser = { due: () => undefined, active: () => undefined };
  const open = (): SectionAllocator => {
    const allocator = new SectionAllocator({
      section: toSectionId(0),
      epoch: toEpoch(2),
      uidCount: 100_000,
      base: toSeq(1_000n),
      maxSeq: toSeq(11_000n),
      raiseBy: 10_000n,
      clock,
      raiser,
    });
    allocator.take(99_999 as Slot, 1);
    return allocator;
  };
  const loadMs = timed(open);
  line(
    'a section of 100,000 untouched uids: opened, and its first number taken',
    `${loadMs.toFixed(3)} ms, memory for ${open().residentUidCount} uids`,
  );
  goal(
    'a section of 100,000 untouched uids loads',
    loadMs < scaled(1),
    `${loadMs.toFixed(3)} ms (goal: under ${scaled(1)} ms)`,
  );
}

async function inProcess(): Promise<void> {
  console.log(
    `2^32 uids, ${ALLOCS} AllocSvrs, 3 StoreSvrs: the real planner, codec and state machine, no network, no disk`,
  );
  const fresh = new ScaledSet(ALLOCS);
  console.log(`${fresh.state.sections.length} sections of 100,000 uids`);
  fresh.dealOut();
  failover('as it is dealt out: neighbours together', fresh);
  const scattered = new ScaledSet(ALLOCS);
  scattered.scatter(1);
  failover('as bad as it gets: every section with somebody else than its neighbour', scattered);
  steadyState(fresh);
  sectionLoad();
  console.log('\na planned stop of one of three AllocSvrs');
  for (const [sectionCount, usedCount] of [
    [42_950, 1_000],
    [42_950, 10_000],
    [1_000_000, 1_000],
  ] as const) {
    // A single run can meet a pause of the machine, whereas a slow step is slow in every run.
    const runs: StopFigures[] = [];
    while (runs.length < 3) runs.push(await plannedStop({ sectionCount, usedCount }));
    runs.sort((one, other) => one.longestMs - other.longestMs);
    const { sections, usedSections, entries, entryBytes, workMs, longestMs } = runs[1]!;
    line(
      `${sections} sections, ${usedSections} of its own in use`,
      `${entries} entries of ${bytes(entryBytes)} together; ${ms(workMs)} of work, the longest step ${ms(longestMs)}`,
    );
    goal(
      `longest step of a planned stop, ${sections} sections and ${usedCount} in use`,
      longestMs < scaled(50),
      `the median of ${runs.map((run) => ms(run.longestMs)).join(', ')} (goal: under ${scaled(50)} ms)`,
    );
  }
}

async function crowd({
  clientCount,
  overMs,
}: {
  readonly clientCount: number;
  readonly overMs: number;
}): Promise<void> {
  const title = `${clientCount} clients ${overMs === 0 ? 'at once' : `over ${overMs / 1_000} s`}`;
  console.log(`${title}, from one address, with default timeouts: 3 real StoreSvrs and 3 AllocSvrs`);
  const cluster = await TestCluster.start({ storeConfig: { awaitAllocs: 3 } });
  let results: readonly FirstNumber[];
  try {
    results = await runCrowd({ endpoints: cluster.endpoints, clientCount, overMs });
  } finally {
    await cluster.dispose();
  }
  const times = results.map(({ tookMs }) => tookMs);
  const errors = results.flatMap(({ error }) => error ?? []);
  const slowestMs = Math.max(...times);
  line('time to the first number: median, slowest', `${ms(median(times))}, ${ms(slowestMs)}`);
  if (errors[0] !== undefined) line('first error', errors[0]);
  goal(`failed calls, ${title}`, errors.length === 0, `${errors.length} (goal: 0)`);
  if (overMs === 0)
    goal(
      `slowest first number, ${title}`,
      slowestMs <= scaled(5_000),
      `${ms(slowestMs)} (goal: within ${seconds(scaled(5_000))})`,
    );
}

const seconds = (time: number): string => `${(time / 1_000).toFixed(2)} s`;
const megabytes = (count: number): string => `${Math.round(count / 2 ** 20)} MiB`;

function showTurns(nodes: Phase): void {
  for (const { name, cpuMs, turnCount, longest, peakBytes } of nodes) {
    const times = longest.slice(0, TURNS_SHOWN).map((turn) => turn.cpuMs.toFixed(1));
    line(
      `${name}: CPU; turns; memory; the longest in ms of CPU`,
      `${seconds(cpuMs)}; ${turnCount}; ${megabytes(peakBytes)}; ${times.join(' ')}`,
    );
    for (const turn of longest.slice(0, TURNS_SHOWN))
      if (turn.calls) console.log([`    ${ms(turn.cpuMs)}`, ...turn.calls].join('\n      '));
  }
}

async function turns(options: Parameters<typeof measureTurns>[0]): Promise<void> {
  console.log('3 real StoreSvrs and 3 AllocSvrs, with 10,000 calls a second in all key sections, scrapes and raises');
  const { restMs, moveMs, drainMs, phases } = await measureTurns(options);
  for (const [name, phase] of Object.entries(phases)) {
    console.log(`\n${name === 'first' ? 'the first move' : name}`);
    showTurns(phase);
  }
  console.log();
  line('longest turn at rest', `${ms(restMs)} of CPU`);
  line('longest turn while a section moves', `${ms(moveMs)} of CPU`);
  line('longest turn while an AllocSvr is drained and refilled', `${ms(drainMs)} of CPU`);
}

/** Stops one AllocSvr, or restarts the only one. */
async function stop(options: StopOptions): Promise<LiveStop> {
  const { sectionCount, usedCount, uidsPerUsed, allocCount } = options;
  const what = allocCount === 1 ? 'restart of the only AllocSvr' : `stop of one of ${allocCount} AllocSvrs`;
  console.log(
    `clean ${what}, 3 real StoreSvrs: ${sectionCount} sections, ${usedCount} of them with ${uidsPerUsed} uids in use`,
  );
  const result = await liveStop(options);
  const { stopMs, startMs, exitCode, callCount, slowestCallMs, errors, jumpedCount, nodes } = result;
  line('from SIGTERM to the exit', seconds(stopMs));
  if (startMs === undefined) line('calls during the stop, and the slowest', `${callCount}, ${ms(slowestCallMs)}`);
  else line('from the start to the first answer', seconds(startMs));
  showTurns(nodes);
  if (errors[0] !== undefined) line('first error', errors[0]);
  const title = `${what}, ${sectionCount} sections`;
  goal(
    title,
    exitCode === 0 && errors.length + jumpedCount === 0,
    `exit code ${exitCode}, ${errors.length} failed calls, ${jumpedCount} uids jumped (goal: 0)`,
  );
  return result;
}

/** Repeats the measurement with ten times the sections. */
async function tenfold(options: StopOptions): Promise<void> {
  const small = await stop(options);
  const large = await stop({ ...options, sectionCount: 10 * options.sectionCount, usedCount: 10 * options.usedCount });
  const figures: Record<string, (result: LiveStop) => number | undefined> = {
    'time to stop': ({ stopMs }) => stopMs,
    'time to serve': ({ startMs }) => startMs,
    'memory of the largest process': ({ nodes }) => Math.max(...nodes.map(({ peakBytes }) => peakBytes)),
  };
  for (const [what, of] of Object.entries(figures)) {
    const ratio = (of(large) ?? 0) / (of(small) ?? 1);
    if (ratio > 0)
      goal(`${what} with ten times the sections`, ratio <= 12, `${ratio.toFixed(1)} times (goal: at most 12)`);
  }
}

/** Drains the small cluster's active node and then stops its successor. A release does the same for comparison. */
async function drain(version: string | undefined): Promise<void> {
  const release = RELEASES.find((each) => each.version === version);
  const released = release && (await releasedProgram(sourceOf(release)));
  if (release !== undefined && released === undefined) throw new Error(`this clone lacks the history of ${version}`);
  const triggers = ['alloc drain', 'SIGTERM'] as const;
  console.log(`one active node with ${DEFAULT_SECTIONS} sections in use is drained, and then its successor is stopped`);
  const baseline = released === undefined ? [] : await handOffActive({ triggers, program: released.main });
  for (const result of baseline) showHandoff(`${version}, separate processes`, result);
  for (const [at, result] of (await handOffActive({ triggers })).entries()) {
    const { trigger, tookMs, exitCode, errors, jumpedCount } = result;
    showHandoff('this build, combined processes', result);
    if (baseline[at] !== undefined) line(`time relative to ${version}`, (tookMs / baseline[at].tookMs).toFixed(2));
    goal(
      `${trigger} of the active node`,
      exitCode === 0 && errors.length + jumpedCount === 0,
      `exit code ${exitCode}, ${errors.length} failed calls, ${jumpedCount} uids jumped (goal: 0)`,
    );
  }
}

function showHandoff(title: string, result: ActiveHandoff): void {
  const { trigger, tookMs, cpuMs, callCount, slowestCallMs, errors, jumpedCount } = result;
  console.log(`\n${title}: ${trigger}`);
  line('time', seconds(tookMs));
  if (cpuMs !== undefined) line('CPU time of all nodes', seconds(cpuMs));
  line('calls during the handoff, and the slowest', `${callCount}, ${ms(slowestCallMs)}`);
  line('failed calls, and uids that jumped', `${errors.length}, ${jumpedCount}`);
  if (errors[0] !== undefined) line('first error', errors[0]);
}

const flags = yargs(process.argv.slice(2))
  .usage('npm run scale -- [options]\n\nWithout options, measures the planner, codec and state machine in one process.')
  .options({
    clients: { type: 'number', requiresArg: true, describe: 'Connect this many clients to a real cluster' },
    over: {
      type: 'string',
      implies: 'clients',
      describe: 'Spread their arrival over this time, such as 10s (default: all at once)',
    },
    stop: { type: 'boolean', conflicts: 'clients', describe: 'Stop one of two real AllocSvrs under load' },
    restart: { type: 'boolean', conflicts: ['clients', 'stop'], describe: 'Restart the only real AllocSvr' },
    turns: {
      type: 'boolean',
      conflicts: ['clients', 'stop', 'restart'],
      describe: 'Measure the longest turns of real AllocSvrs under load',
    },
    drain: {
      type: 'boolean',
      conflicts: ['clients', 'stop', 'restart', 'turns', 'sections', 'used', 'uids'],
      describe: "Drain the small cluster's active node under load, and then stop its successor",
    },
    release: {
      type: 'string',
      implies: 'drain',
      choices: RELEASES.filter((release) => isAtLeast(release, '0.4.0')).map(({ version }) => version),
      describe: 'With --drain: measure this release too',
    },
    seconds: {
      type: 'number',
      implies: 'turns',
      describe: 'With --turns: the time to warm up, and the time at rest (default: 10)',
    },
    meter: { type: 'boolean', describe: 'With --stop or --restart: show the CPU time, turns and memory of each node' },
    trace: { type: 'boolean', describe: 'With --turns, --stop or --restart: show what ran in the longest turns' },
    sections: {
      type: 'number',
      describe: `With --stop or --restart: sections of the set (default: ${DEFAULT_SECTIONS})`,
    },
    used: { type: 'number', describe: 'With --stop or --restart: sections in use (default: all)' },
    uids: { type: 'number', describe: 'With --stop or --restart: random uids in each section in use (default: 1)' },
    tenfold: { type: 'boolean', describe: 'With --stop or --restart: repeat with ten times the sections, and compare' },
  })
  .check(({ clients = 1, sections = DEFAULT_SECTIONS, used = sections, uids = 1, seconds: time = 1 }) => {
    if (![clients, sections, used, uids, time].every((count) => Number.isInteger(count) && count > 0))
      return 'counts must be whole numbers from 1';
    return used <= sections || `--used must be at most --sections, got ${used} and ${sections}`;
  })
  .version(false)
  .strict()
  .parseSync();
const isTraced = flags.trace === true;
if (flags.turns) await turns({ seconds: flags.seconds ?? 10, isTraced });
else if (flags.drain) await drain(flags.release);
else if (flags.clients !== undefined)
  await crowd({ clientCount: flags.clients, overMs: parseDurationMs(flags.over ?? '0s') });
else if (flags.stop || flags.restart) {
  const { sections: sectionCount = DEFAULT_SECTIONS, used: usedCount = sectionCount, uids: uidsPerUsed = 1 } = flags;
  await (flags.tenfold ? tenfold : stop)({
    sectionCount,
    usedCount,
    uidsPerUsed,
    allocCount: flags.stop ? 2 : 1,
    isMetered: isTraced || flags.meter === true || flags.tenfold === true,
    isTraced,
  });
} else await inProcess();
console.log(`\n${goals.join('\n')}`);
process.exitCode = goals.some((text) => text.startsWith('MISS')) ? 1 : 0;
