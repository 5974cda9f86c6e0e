import { expect } from 'chai';
import { markdownTable, showFixed, showRounded } from '../harness/markdown.ts';
import { familyCpuSecondsOf } from '../harness/processes/process-figures.ts';
import type { Command } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { pause, until } from '../harness/until.ts';
import { Burst, type BurstFigures, type BurstOptions, BurstNode } from './burst.ts';
import { buildOptimized, go } from './languages/go.ts';
import { java, javaCommand, QUICK_JVM } from './languages/java.ts';
import { HERE, prepare } from './languages/language.ts';
import { python, pythonCommand } from './languages/python.ts';

const LIMIT_MS = 900_000;
const CALLER_COUNT = 1_000;
const BURST_MS = 10_000;
const AFTER_CRASH_MS = 5_000;
const RESUME_LIMIT_MS = 60_000;
const SLICE_MS = 50;
const GO_ROUND_MS = 1_500;
const GO_ROUND_COUNT = 11;
/** The limit that clients/README.md states. */
const CONNECTIONS_MAX = 64;
/** Python has a thread for each connection while it connects. */
const EXTRA_THREADS_MAX = 100;
const COLUMNS = ['client', 'calls/s', 'CPU µs a call', 'ratio', 'failed calls', 'connections', 'threads'];
const PYTHON_DRIVER = `${HERE}/python/burst.py`;
const PAIRS = [
  { name: 'Go', plain: 'go-redis', language: go(), build: () => buildOptimized('burst') },
  { name: 'Java', plain: 'Lettuce', language: java(), build: () => withFullJit(javaCommand('Burst')) },
  { name: 'Python', plain: 'redis-py', language: python(), build: () => pythonCommand(PYTHON_DRIVER) },
  {
    name: 'Python asyncio',
    plain: 'redis.asyncio',
    language: python(),
    build: () => pythonCommand(PYTHON_DRIVER, 'asyncio'),
  },
];

/** The figures of the burst, and those of the crash after it. */
type Phases = readonly [BurstFigures, BurstFigures];

describe('the libraries in a burst with TLS (long)', function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);
  const rows: string[][] = [];
  let node: BurstNode;

  before(async function () {
    node = new BurstNode({ hasTls: true });
    if (process.platform !== 'linux') skip(this, 'the figures come from /proc of Linux');
    await node.start();
  });

  after(async () => {
    await node.stop();
    console.log(`\nEach cell has the burst, and then the crash.\n${markdownTable(COLUMNS, rows)}`);
  });

  async function burstAndCrash(options: Omit<BurstOptions, 'callerCount'>): Promise<Phases> {
    await using burst = new Burst(node, { ...options, callerCount: CALLER_COUNT });
    const first = await burst.measure(() => pause(BURST_MS));
    const second = await burst.measure(async () => {
      await node.crashAndRestart();
      const { callCount } = await burst.totals();
      await pause(AFTER_CRASH_MS);
      await until(
        'calls resume',
        RESUME_LIMIT_MS,
        async () => (await burst.totals()).callCount > callCount + CALLER_COUNT || undefined,
      );
    });
    return [first, second];
  }

  for (const { name, plain, language, build } of PAIRS) {
    it(`${name} serves 1,000 callers through a crash, with bounded connections and threads`, async function () {
      await prepare(this, language);
      const command = await build();
      const baseline = await burstAndCrash({ command, client: 'plain' });
      const own = await burstAndCrash({ command, client: 'library' });
      rows.push(rowOf(plain, baseline), rowOf(`seqsvr for ${name}`, own, baseline));
      for (const { failedCount, connectionCount, threadCount } of own) {
        expect(failedCount, 'failed calls').to.equal(0);
        expect(connectionCount, 'connections').to.be.within(1, CONNECTIONS_MAX);
        expect(threadCount - baseline[0].threadCount, 'extra threads').to.be.at.most(EXTRA_THREADS_MAX);
      }
    });
  }

  it('Java serves 200 threads on a quarter of a core', async function () {
    await prepare(this, java());
    await using burst = new Burst(node, { command: javaCommand('Burst'), client: 'library', callerCount: 200 });
    const figures = await burst.measure(async () => {
      for (const endMs = performance.now() + 2 * BURST_MS; performance.now() < endMs;)
        await runBriefly(burst.program.pid);
    });
    expect(figures.failedCount).to.equal(0);
    expect(figures.callCount).to.be.at.least(1_000);
    expect(figures.threadCount).to.be.at.most(200 + EXTRA_THREADS_MAX);
  });

  for (const callerCount of [1, 64]) {
    it(`Go's New and NewFailover fail no call of ${callerCount} callers`, async function () {
      await prepare(this, go());
      const command = await buildOptimized('burst');
      const rates = { library: [] as number[], failover: [] as number[] };
      for (let round = 0; round < GO_ROUND_COUNT; round++) {
        for (const client of ['library', 'failover'] as const) {
          await using burst = new Burst(node, { command, client, callerCount });
          const { callsPerSecond, failedCount } = await burst.measure(() => pause(GO_ROUND_MS));
          expect(failedCount).to.equal(0);
          rates[client].push(callsPerSecond);
        }
      }
      console.log(`      calls/s: New ${showMedian(rates.library)}, NewFailover ${showMedian(rates.failover)}`);
    });
  }
});

function withFullJit([program, ...args]: Command): Command {
  return [program, ...args.filter((it) => !QUICK_JVM.includes(it))];
}

function rowOf(name: string, phases: Phases, baseline?: Phases): string[] {
  const cell = (show: (figures: BurstFigures, at: number) => string): string => phases.map(show).join(' / ');
  return [
    name,
    cell((it) => showRounded(it.callsPerSecond)),
    cell((it) => showRounded(it.cpuMicrosPerCall)),
    baseline === undefined ? '' : cell((it, at) => showFixed(it.cpuMicrosPerCall / baseline[at]!.cpuMicrosPerCall, 2)),
    cell((it) => showFixed(it.failedCount, 0)),
    cell((it) => showFixed(it.connectionCount, 0)),
    cell((it) => showFixed(it.threadCount, 0)),
  ];
}

/** Lets a process run, and stops it for four times the CPU time that it took. limitCpu() fails when a thread ends. */
async function runBriefly(pid: number): Promise<void> {
  const before = familyCpuSecondsOf(pid);
  await pause(SLICE_MS);
  process.kill(pid, 'SIGSTOP');
  await pause(Math.max(0, 4_000 * (familyCpuSecondsOf(pid) - before) - SLICE_MS));
  process.kill(pid, 'SIGCONT');
}

function showMedian(values: readonly number[]): string {
  return showRounded(values.toSorted((a, b) => a - b)[values.length >> 1]!);
}
