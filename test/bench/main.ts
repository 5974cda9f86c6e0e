// `npm run bench`: seqsvr beside Redis and bare Node servers, in turns on one machine.
import { readFileSync, writeFileSync, statfsSync } from 'node:fs';
import { cpus } from 'node:os';
import { messageOf } from '../../src/base/errors.ts';
import { quietGrpc } from '../../src/rpc/transport.ts';
import { closingLineOf, printFinding } from '../harness/counts.ts';
import { measureTurns } from '../harness/load/turn-costs.ts';
import { measureCallers, measurePipelinedCommands } from './callers.ts';
import { measureTail } from './chores/tail.ts';
import { measureChoreTurns } from './chores/turns.ts';
import { measureFeatures } from './features/features.ts';
import { measureBusyCounter, measureForwarded } from './forwarded.ts';
import { measureGrowth } from './growth.ts';
import { checkGuards, isGuarded } from './guards.ts';
import { measureLayouts } from './layouts.ts';
import { measureLoads, notifyLoads, plainLoads, SYSTEMS, tlsLoads } from './loads.ts';
import { measureCounters, measureIdleConnections } from './memory.ts';
import { measureNewClients } from './online/new-clients.ts';
import { measureOnline, measureOnlineTurns } from './online/online.ts';
import { type BenchOptions, parseOptions, type Part, USAGE } from './options.ts';
import { measureBesidePrevious } from './previous.ts';
import { measureRecommended } from './recommended.ts';
import { report } from './report.ts';
import { measureRest } from './rest.ts';
import type { Cell } from './results.ts';
import { Stage } from './stage.ts';
import { measureWire } from './wire/latency.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** The statfs(2) types of in-memory file systems. */
const MEMORY_FILE_SYSTEMS = new Set([0x01021994, 0x858458f6]);
const EXIT_USAGE = 2;
const EXIT_INTERRUPTED = 130;
/** The turns are watched at rest for this many times the length of a round. */
const TURNS_LENGTH_FACTOR = 3;

/** Each step has servers of its own, and runs if one of its parts is selected. */
const STEPS: readonly (readonly [readonly Part[], (stage: Stage) => Promise<void>])[] = [
  [['rest'], measureRest],
  [['layouts'], measureLayouts],
  [['1x1', '50x1', '50x8', '1x256', 'write', 'redis', 'http'], measurePlainLoads],
  [['previous'], measureBesidePrevious],
  [['features'], measureFeatures],
  [['go', 'asyncio', 'threads', 'gevent', 'java'], (stage) => measureCallers(stage, wantedIn(stage))],
  [['forwarded'], measureForwarded],
  [['busy-counter'], measureBusyCounter],
  [['pipelines'], measurePipelinedCommands],
  [['notify'], (stage) => measureLoads(stage, notifyLoads(stage))],
  [['tls'], (stage) => measureLoads(stage, tlsLoads(stage))],
  [['recommended'], measureRecommended],
  [['wire'], measureWire],
  [['turns'], recordTurns],
  [['chores'], measureChoreTurns],
  [['tail'], (stage) => measureTail(stage, 'tail')],
  [['client-tail'], (stage) => measureTail(stage, 'client-tail')],
  [['online'], (stage) => measureOnline(stage, 'Node', wantedIn(stage))],
  [['online-redis'], (stage) => measureOnline(stage, 'Go', wantedIn(stage))],
  [['online-turns'], measureOnlineTurns],
  [['new-clients'], measureNewClients],
  [['connections'], measureIdleConnections],
  [['memory'], measureCounters],
  [['growth'], measureGrowth],
];

// A connection that was cut must not keep the process alive.
process.exit(await main());

async function main(): Promise<number> {
  let options: BenchOptions | undefined;
  try {
    options = parseOptions(process.argv.slice(2));
  } catch (error) {
    console.error(`${messageOf(error)}\n${USAGE}`);
    return EXIT_USAGE;
  }
  if (options === undefined) {
    console.log(USAGE);
    return 0;
  }
  quietGrpc();
  const scratch = temporaryFolder({ isInProject: true });
  if (MEMORY_FILE_SYSTEMS.has(statfsSync(scratch).type))
    console.log(`NOTE: ${scratch} is in memory, where a sync costs nothing`);
  const stage = new Stage(options, scratch);
  const interrupt = new AbortController();
  const interrupted = new Promise<number>((resolve) =>
    interrupt.signal.addEventListener('abort', () => resolve(EXIT_INTERRUPTED)),
  );
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => interrupt.abort());
  const code = await Promise.race([runSteps(stage, interrupt.signal), interrupted]);
  console.log(`\n${report(stage.results)}`);
  if (options.json !== undefined) {
    const machine = { cpus: cpus().length, model: cpus()[0]?.model, node: process.versions.node };
    writeFileSync(
      options.json,
      `${JSON.stringify({ atUnixMs: Date.now(), machine, options, samples: stage.results.samples }, undefined, 2)}\n`,
    );
  }
  await stage.clear();
  return code === EXIT_INTERRUPTED ? code : Math.max(code, reportGuards(stage));
}

/** Names the broken guards, and returns the exit code. */
function reportGuards({ results, options }: Stage): number {
  const guards = checkGuards(results, { requiredParts: options.isGuardRun ? options.parts : [] });
  const broken = guards.filter(({ holds }) => !holds);
  console.log('');
  for (const { measure, bound, result } of broken) {
    const got = Number.isNaN(result) ? 'no measurement' : result.toPrecision(4);
    console.log(`BROKEN GUARD: ${measure} must be at most ${bound}, got ${got}`);
    printFinding('failed test', measure);
  }
  console.log(closingLineOf({ passed: guards.length - broken.length, failed: broken.length, skipped: 0 }));
  return broken.length === 0 ? 0 : 1;
}

/** Returns the exit code. A step that fails does not prevent the others. */
async function runSteps(stage: Stage, interrupt: AbortSignal): Promise<number> {
  let code = 0;
  for (const [parts, measure] of STEPS) {
    const name = parts.filter((part) => stage.options.parts.includes(part)).join(', ');
    if (name === '') continue;
    const [startMs, stolenBeforeMs] = [performance.now(), stolenMs()];
    await measure(stage).catch((error: unknown) => {
      if (!interrupt.aborted) printFinding('failed test', `${name} could not be measured: ${messageOf(error)}`);
      code = 1;
    });
    await stage.clear();
    if (interrupt.aborted) break;
    const tookMs = performance.now() - startMs;
    const stolenPercent = (100 * (stolenMs() - stolenBeforeMs)) / (tookMs * cpus().length);
    console.log(`${name}: ${Math.round(tookMs / 1_000)} s, with ${stolenPercent.toFixed(1)} % of CPU steal`);
  }
  return code;
}

/** The time for which a hypervisor has withheld this machine's cores. Linux counts it in ticks of 10 ms. */
function stolenMs(): number {
  return 10 * Number(readFileSync('/proc/stat', 'utf8').split(/\s+/)[8]);
}

function wantedIn({ options }: Stage): (cell: Cell) => boolean {
  return options.isGuardRun ? isGuarded : () => true;
}

function measurePlainLoads(stage: Stage): Promise<void> {
  const { isGuardRun, isSmallRun } = stage.options;
  const compared: readonly string[] = [SYSTEMS.small, SYSTEMS.three, SYSTEMS.replicated];
  const rows = plainLoads(stage).filter(({ cell }) =>
    isGuardRun ? isGuarded(cell) : !isSmallRun || compared.includes(cell[1]),
  );
  return measureLoads(stage, rows);
}

async function recordTurns(stage: Stage): Promise<void> {
  const { restMs, moveMs, drainMs } = await measureTurns({ seconds: stage.options.seconds * TURNS_LENGTH_FACTOR });
  for (const [during, longestMs] of Object.entries({ rest: restMs, move: moveMs, drain: drainMs }))
    stage.record(['turn', during], { longestMs });
}
