import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { DEFAULT_WRITE_TIMEOUT_MS, stableAfterMsOf } from '../../src/model/stable.ts';
import { CALLER_COUNT, callWhile, memoryOf, prepareMetered, rateOf } from '../harness/cluster/metered-cluster.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { projectRoot } from '../harness/project-root.ts';
import { pause } from '../harness/until.ts';
import { checkNoneMissed } from '../harness/violation.ts';
import { printFinding } from '../harness/counts.ts';
import { compareChats } from './chat.ts';
import { FULL_LOAD, LIGHT_LOAD } from './inboxes.ts';
import { READER_COUNT, runLoad, showLoad, WRITER_COUNT } from './load.ts';
import { compareSends } from './sends.ts';
import { connect, COUNTER_COUNT, startCluster } from '../harness/load/reader-service.ts';
import { measureStalls, STALLS } from './stalls.ts';
import { measureTrail, quantileOf } from '../harness/load/reader-trail.ts';

const USAGE = `Usage: npm run readers -- [options]

Measures on real clusters with default settings how long readers wait, what they miss, and how fast messages are sent.
Exits with 1 if write() and follow() miss a record, if a wait exceeds its goal, or if the control misses no record.

  --only PART,...         the parts to run (default: all)
      table               the time from commit to the reader. Its rows: ${Object.keys(STALLS).join(', ')}
      load, control       ${WRITER_COUNT} writer processes and ${READER_COUNT} readers through crashes, \
drains and pauses; the same with plain next
      sends (or mark)     whole sends with feeds and the mark beside counter rows and transaction ids, in SQL
      feeds               statements, delays and memory of idle polls and a channel in each language, on PostgreSQL
      stores              whole sends in Cassandra and MongoDB beside their own counters; it needs Maven and mongod
      chat                examples/chat beside the same on a counter row; it needs PostgreSQL, HAProxy and Go
      trail, cost         the delay of readers beside that of current(); the memory and rate of writes
  --load light|full       runs the table at only one of its loads. The goals for waits apply to the light one,
                          ${LIGHT_LOAD.writesPerSecond} writes a second, and all other checks also to the full one, \
${FULL_LOAD.writesPerSecond}
  --workload TEXT         measures only the rows of sends with this text, such as 'MySQL' or 'groups'
  --records N             the least number of records in the load (default 1000000)
  --write-timeout-ms N    the cluster's write timeout (default ${DEFAULT_WRITE_TIMEOUT_MS})
  --seconds N             the length of each timed measurement (default 5)
  --seed N                for the writers' choices (default 1)`;
/** The control run can be short, because readers of plain numbers miss records quickly even without a fault. */
const CONTROL_RECORD_COUNT = 10_000;
const RESERVATION_COUNT = 50_000;
const RATE_UID_COUNT = 10_000;
const ALIASES: Readonly<Record<string, string[]>> = { table: Object.keys(STALLS), mark: ['sends'] };

interface Settings {
  readonly recordCount: number;
  readonly writeTimeoutMs: number;
  readonly measureMs: number;
  readonly seed: number;
  readonly workloadText: string;
}

/** One part of the benchmark. It prints its results, and returns whether its checks passed. */
type Part = (settings: Settings) => Promise<boolean>;

const PARTS: Readonly<Record<string, Part>> = {
  load: onCluster(async (cluster, settings) => {
    const result = await runLoad(cluster, { ...settings, isPlain: false, hasFaults: true });
    console.log(`write and follow: ${showLoad(result)} (${[...new Set(result.faults)].join(', ')})`);
    return checkNoneMissed(result.missedCount);
  }),
  control: onCluster(async (cluster, settings) => {
    const result = await runLoad(cluster, {
      ...settings,
      recordCount: Math.min(settings.recordCount, CONTROL_RECORD_COUNT),
      isPlain: true,
      hasFaults: false,
    });
    console.log(`plain next: ${showLoad(result)}`);
    return result.missedCount > 0;
  }),
  trail: onCluster(async (cluster, { measureMs }) => {
    const rows = [
      { name: `under load (${CALLER_COUNT} callers)`, callerCount: CALLER_COUNT, pauseMs: 0 },
      { name: 'at one write a second for each counter', callerCount: COUNTER_COUNT, pauseMs: 1_000 },
    ];
    let missedCount = 0;
    for (const row of rows) {
      const trail = await measureTrail(cluster, { ...row, during: () => pause(measureMs) });
      const figures = `stable trails by ${ms(trail.trailsMs, 0.99)}, current() takes ${ms(trail.currentsMs, 0.99)}`;
      console.log(`${row.name}, p99 of ${trail.trailsMs.length}: ${figures}; ${trail.missedCount} missed`);
      missedCount += trail.missedCount;
    }
    return checkNoneMissed(missedCount);
  }),
  sends: compareSends,
  feeds: () => runClientSuite('feed-cost'),
  stores: () => runClientSuite('database-sends'),
  chat: compareChats,
  cost: measureCost,
};

function onCluster(run: (cluster: TestCluster, settings: Settings) => Promise<boolean>): Part {
  return async (settings) => {
    const cluster = await startCluster(settings.writeTimeoutMs);
    let isGood = false;
    try {
      isGood = await run(cluster, settings);
      return isGood;
    } finally {
      await cluster.dispose({ keep: !isGood });
    }
  };
}

/** Runs a suite of test/clients, which has the toolchains of all client languages and the other databases. */
async function runClientSuite(name: string): Promise<boolean> {
  const suites = join(projectRoot, 'test/clients/main.ts');
  return spawnSync(process.execPath, [suites, '--suite', name], { stdio: 'inherit' }).status === 0;
}

async function measureCost({ measureMs }: Settings): Promise<boolean> {
  // No reservation may expire while the memory is measured.
  const cluster = await prepareMetered({ stores: 1, allocs: 1, storeConfig: { writeTimeout: '120s' } });
  try {
    await cluster.startAll();
    await using client = await connect(cluster.endpoints);
    const before = await memoryOf(cluster, 'alloc-1');
    const ids: string[] = [];
    const isReserved = (at: number): boolean => at < RESERVATION_COUNT;
    await callWhile(isReserved, async (at) => {
      ids[at] = (await client.uid(at).reserve()).id;
    });
    const eachBytes = ((await memoryOf(cluster, 'alloc-1')).usedBytes - before.usedBytes) / RESERVATION_COUNT;
    await callWhile(isReserved, async (at) => {
      if ((await client.uid(at).settle(ids[at]!)) !== 'inTime')
        throw new Error(`reservation ${at} was not open while it was measured`);
    });
    console.log(`an open reservation, alone on its counter: ${eachBytes.toFixed(0)} bytes of the AllocSvr`);
    const writeRate = await rateOf((at) => client.uid(at % RATE_UID_COUNT).write(() => undefined), measureMs);
    const nextRate = await rateOf((at) => client.next(at % RATE_UID_COUNT), measureMs);
    console.log(
      `${CALLER_COUNT} callers: ${nextRate}/s next, ${writeRate}/s write, ${(writeRate / nextRate).toFixed(2)} x`,
    );
    return true;
  } finally {
    await cluster.dispose();
  }
}

function ms(valuesMs: readonly number[], share: number): string {
  return `${quantileOf(valuesMs, share).toFixed(1)} ms`;
}

function refuse(message: string): never {
  console.error(`${message}\n\n${USAGE}`);
  process.exit(2);
}

async function main(): Promise<void> {
  const { values } = parseArgs({
    options: {
      records: { type: 'string', default: '1000000' },
      only: { type: 'string', default: ['table', ...Object.keys(PARTS)].join() },
      'write-timeout-ms': { type: 'string', default: String(DEFAULT_WRITE_TIMEOUT_MS) },
      seconds: { type: 'string', default: '5' },
      load: { type: 'string' },
      workload: { type: 'string', default: '' },
      seed: { type: 'string', default: '1' },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) return console.log(USAGE);
  const whole = (flag: Exclude<keyof typeof values, 'help' | 'load'>): number =>
    /^[1-9]\d*$/.test(values[flag])
      ? Number(values[flag])
      : refuse(`--${flag} must be a positive whole number, got '${values[flag]}'`);
  const settings = {
    recordCount: whole('records'),
    writeTimeoutMs: whole('write-timeout-ms'),
    measureMs: 1000 * whole('seconds'),
    seed: whole('seed'),
    workloadText: values.workload,
  };
  const names = [...new Set(values.only.split(',').flatMap((name) => ALIASES[name] ?? name))];
  const rows = Object.keys(STALLS).filter((name) => names.includes(name));
  const parts = names
    .filter((name) => !rows.includes(name))
    .map((name) => PARTS[name] ?? refuse(`--only has no part called '${name}'`));
  const loads = Object.entries({ light: LIGHT_LOAD, full: FULL_LOAD }).filter(
    ([name]) => name === (values.load ?? name),
  );
  if (loads.length === 0) refuse(`--load must be light or full, got '${values.load}'`);
  const stableAfterMs = stableAfterMsOf(settings);
  if (rows.length > 0)
    parts.unshift(
      ...loads.map(
        ([, load]) =>
          () =>
            measureStalls(rows, { ...settings, stableAfterMs, load }),
      ),
    );
  for (const part of parts) {
    if (await part(settings)) continue;
    printFinding('failed test', Object.keys(PARTS).find((name) => PARTS[name] === part) ?? 'table');
    process.exitCode = 1;
  }
}

await main();
