import { SeqClient } from '../../../src/client/client.ts';
import { DEFAULT_GEOMETRY, sectionCountOf } from '../../../src/model/geometry.ts';
import { COMPACT_CHUNKS_MAX } from '../../../src/store/storage/log.ts';
import { meteredPlace, turnsIn } from '../../harness/processes/turns.ts';
import { SLOWDOWN } from '../../harness/slowdown.ts';
import { pause } from '../../harness/until.ts';
import { CHORE_TURN_MAX_MS, isGuarded } from '../guards.ts';
import { takeBatches } from '../memory.ts';
import { UIDS_PER_SECTION, withSections } from '../servers/seqsvr.ts';
import type { Stage } from '../stage.ts';
import {
  causeChore,
  CHORES,
  type Deployment,
  type DeploymentOptions,
  startOneNode,
  startThreeMachines,
} from './deployment.ts';

const KEY_COUNT = 100_000;
const USED_SECTION_COUNT = 1_000;
const WARM_UP_ROUNDS = 10;
/** The console answers from a cache for a second. */
const ROUND_PAUSE_MS = 1_000;
/** Lets a signal take effect, and the work after a reply finish. */
const MARGIN_MS = 30;
/** Covers the timers that fire once a minute. */
const TIMERS_MS = 62_000;
/** V8 shrinks a heap that has grown, at most 110 s after its last full collection. Only then is a node warm. */
const WARMING_MS = 115_000;
/** On a slow machine, a node counts as idle later, and collects later. A timer's turn is in every such period. */
const TIMER_PERIODS_MAX = 3;
/** A store with such a short log compacts as many entries at a time, in writes of the usual size. */
const KEPT_ENTRIES = 2 * COMPACT_CHUNKS_MAX;
/** This range nearly empties a section's first window, so that a raise follows at once. */
const RAISING_RANGE = 9_000;
/** Gives each raise its own log entry. */
const RAISE_EVERY_MS = 15;

type LongestTurns = Readonly<Record<'longestMs' | 'longestWithoutGcMs', number>>;

export const CHORE_LAYOUTS = {
  'one node': startOneNode,
  'three machines': startThreeMachines,
  'ten times the sections': (stage: Stage, options: DeploymentOptions) =>
    startThreeMachines(stage, {
      ...options,
      storeConfig: { ...withSections(10 * sectionCountOf(DEFAULT_GEOMETRY)), keepLogEntries: KEPT_ENTRIES },
    }),
};

/** Measures the longest turn that each chore causes in any process of a warm deployment without callers. */
export async function measureChoreTurns(stage: Stage): Promise<void> {
  const { rounds, isTraced } = stage.options;
  for (const [layout, start] of Object.entries(CHORE_LAYOUTS)) {
    if (stage.options.isGuardRun && !isGuarded(['timers', layout])) continue;
    const deployment = await start(stage, { program: await stage.mainOf(), env: meteredPlace({ isTraced }).env });
    await fill(deployment);
    let index = 0;
    const turnsOf = async (act: () => Promise<void>): Promise<LongestTurns> => {
      for (const { pid } of deployment.processes) process.kill(pid, 'SIGUSR2');
      await pause(isTraced ? ROUND_PAUSE_MS : MARGIN_MS);
      await act().then(() => pause(MARGIN_MS));
      for (const { pid } of deployment.processes) process.kill(pid, 'SIGUSR2');
      const all = await Promise.all(deployment.processes.map(({ readLog }) => turnsIn(readLog, index)));
      index += 1;
      for (const { cpuMs, calls = [] } of isTraced ? all.flatMap(({ longest }) => longest.slice(0, 3)) : [])
        console.log([`  ${cpuMs.toFixed(1)} ms`, ...calls].join('\n    '));
      return {
        longestMs: Math.max(...all.map(({ longestCpuMs }) => longestCpuMs)),
        longestWithoutGcMs: Math.max(...all.map(({ longestWithoutGcMs }) => longestWithoutGcMs)),
      };
    };
    const measure = async (chore: string, act: () => Promise<void>) =>
      stage.record([chore, layout], await turnsOf(act));
    for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
      for (const chore of CHORES) {
        const act = () => causeChore(stage, deployment, chore);
        await (round < 0 ? act() : measure(chore, act));
      }
      await pause(ROUND_PAUSE_MS);
    }
    if (layout === 'ten times the sections') {
      await using client = await SeqClient.connect({ endpoints: [deployment.grpc] });
      await causeCompaction(client, 0);
      for (let round = 1; round <= rounds; round++) await measure('compaction', () => causeCompaction(client, round));
    }
    const { warming, timers } = await measureIdleTurns((ms) => turnsOf(() => pause(ms)));
    stage.record(['warming up', layout], warming);
    stage.record(['timers', layout], timers);
    await stage.clear();
  }
}

/** A period of timers with a long turn counts as warming up, unless the following ones have such a turn too. */
export async function measureIdleTurns(
  turnsDuring: (ms: number) => Promise<LongestTurns>,
): Promise<Record<'warming' | 'timers', LongestTurns>> {
  let warming = await turnsDuring(WARMING_MS);
  for (let period = 1; ; period++) {
    const timers = await turnsDuring(TIMERS_MS);
    if (timers.longestMs <= CHORE_TURN_MAX_MS * SLOWDOWN.cpu || period === TIMER_PERIODS_MAX)
      return { warming, timers };
    warming = {
      longestMs: Math.max(warming.longestMs, timers.longestMs),
      longestWithoutGcMs: Math.max(warming.longestWithoutGcMs, timers.longestWithoutGcMs),
    };
  }
}

/** Uses every key section, and raises scattered uid sections, so that the state does not consist of a few ranges. */
async function fill({ grpc }: Deployment): Promise<void> {
  await using client = await SeqClient.connect({ endpoints: [grpc], timeoutMs: 60_000 });
  await takeBatches(KEY_COUNT, (indexes) => client.nextManyKeys(indexes.map((index) => `user/${index}`)));
  await Promise.all(
    Array.from({ length: USED_SECTION_COUNT }, (_, at) => client.nextRange(40 * at * UIDS_PER_SECTION, RAISING_RANGE)),
  );
}

/** Each round raises other sections, between those of fill(). Its turns include the raises. */
async function causeCompaction(client: SeqClient, round: number): Promise<void> {
  for (let at = 0; at < 2 * KEPT_ENTRIES; at++) {
    await client.nextRange((40 * at + 1 + round) * UIDS_PER_SECTION, RAISING_RANGE);
    await pause(RAISE_EVERY_MS);
  }
}
