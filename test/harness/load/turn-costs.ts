import { SeqClient } from '../../../src/client/client.ts';
import { DEFAULT_GEOMETRY, sectionCountOf } from '../../../src/model/geometry.ts';
import { TestCluster } from '../cluster/cluster.ts';
import { meteredPlace, type Turns, turnsIn } from '../processes/turns.ts';
import { pause, until } from '../until.ts';

const CALLS_PER_SECOND = 10_000;
const LIMIT_MS = 30_000;
const KEY_COUNT = 100_000;
const SWEEP_BATCH = 1_000;
/**
 * At most this many calls start at once. Otherwise, the burst after a stall of this process would cause the longest
 * turn.
 */
const BURST_MAX = 50;
const IN_FLIGHT_MAX = 500;
const SCRAPE_EVERY_MS = 1_000;
const RAISE_EVERY_MS = 250;
/** A range of this size uses most of a section's first window, so it triggers a raise. */
const RAISING_RANGE = 9_000;
/** The last section of uids is a busy one: all of its uids are in use, and it gets this share of the calls. */
const BUSY_SHARE = 0.1;
const BUSY_SECTION = sectionCountOf(DEFAULT_GEOMETRY) - 1;
const BUSY_FIRST_UID = BUSY_SECTION * DEFAULT_GEOMETRY.uidsPerSection;
const BUSY_UID_COUNT = Number(DEFAULT_GEOMETRY.lastUid) + 1 - BUSY_FIRST_UID;

/** The event loop measurements of each AllocSvr in one phase. */
export type Phase = readonly ({ readonly name: string } & Turns)[];

export interface TurnFigures {
  /**
   * The longest turn of any AllocSvr in CPU time: at rest, while the busy section moves, and while a node is drained
   * and refilled.
   */
  readonly restMs: number;
  readonly moveMs: number;
  readonly drainMs: number;
  /** The phase `first` is the first move after the processes start, when the JIT has not compiled their code yet. */
  readonly phases: Readonly<Record<'first' | 'rest' | 'move' | 'drain', Phase>>;
}

/**
 * Measures the event loop turns of three AllocSvrs with default settings. They serve keys in all key sections, answer
 * metrics scrapes and raise ceilings. `seconds` is the length of the warm-up and of the phase at rest.
 */
export async function measureTurns({
  seconds,
  isTraced = false,
}: {
  readonly seconds: number;
  readonly isTraced?: boolean;
}): Promise<TurnFigures> {
  const cluster = await TestCluster.start({
    storeConfig: { awaitAllocs: 3 },
    extraPorts: ['adminListen'],
    placeOf: (name) => (name.startsWith('alloc') ? meteredPlace({ isTraced }) : { host: '127.0.0.1' }),
  });
  try {
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: LIMIT_MS });
    for (let at = 0; at < KEY_COUNT; at += SWEEP_BATCH) {
      const indexes = Array.from({ length: SWEEP_BATCH }, (_, offset) => at + offset);
      await Promise.all([client.nextManyKeys(indexes.map(keyAt)), client.nextMany(indexes.map(busyUidAt))]);
    }
    const phases = await underLoad({ cluster, client }, () => runPhases(cluster, seconds * 1_000));
    const longestOf = (phase: Phase): number => Math.max(...phase.map(({ longestCpuMs }) => longestCpuMs));
    return { restMs: longestOf(phases.rest), moveMs: longestOf(phases.move), drainMs: longestOf(phases.drain), phases };
  } finally {
    await cluster.dispose();
  }
}

async function runPhases(cluster: TestCluster, restMs: number): Promise<TurnFigures['phases']> {
  const { allocNames } = cluster;
  let index = 0;
  const measure = async (act: () => Promise<unknown>): Promise<Phase> => {
    for (const name of allocNames) cluster.signal(name, 'SIGUSR2');
    await act();
    for (const name of allocNames) cluster.signal(name, 'SIGUSR2');
    const at = index++;
    return Promise.all(allocNames.map(async (name) => ({ name, ...(await turnsIn(cluster.logOf(name), at)) })));
  };
  const seqctl = async (line: string): Promise<void> => {
    const { code, stderr } = await cluster.run(...line.split(' '), '--endpoints', cluster.storeEndpoints);
    if (code !== 0) throw new Error(`seqctl ${line} ended with ${code}: ${stderr}`);
  };
  // Each AllocSvr sends and receives the busy section.
  const moveAround = async (): Promise<void> => {
    const owned = await until('the owners are known', LIMIT_MS, () =>
      Promise.all(allocNames.map((name) => cluster.sectionsOf(name, name))),
    );
    const owner = owned.findIndex((sections) => sections.some((section) => section === BUSY_SECTION));
    for (const step of [1, 2, 3])
      await seqctl(`section move ${BUSY_SECTION} --to ${allocNames[(owner + step) % 3]} --yes`);
  };
  await pause(restMs);
  const first = await measure(moveAround);
  const rest = await measure(() => pause(restMs));
  const move = await measure(moveAround);
  const drain = await measure(async () => {
    for (const line of ['alloc drain alloc-1', 'alloc resume alloc-1', 'section rebalance --yes']) await seqctl(line);
    await cluster.untilServing();
  });
  return { first, rest, move, drain };
}

/** Runs `during` beside calls, scrapes and raises. Throws if one of them fails. */
async function underLoad<Value>(
  { cluster, client }: { readonly cluster: TestCluster; readonly client: SeqClient },
  during: () => Promise<Value>,
): Promise<Value> {
  const failed = new AbortController();
  const fail = (error: unknown): void => failed.abort(error);
  const next = (index: number): Promise<bigint> =>
    Math.random() < BUSY_SHARE ? client.next(busyUidAt(index)) : client.key(keyAt(index)).next();
  let [calledUntilMs, inFlightCount, scrapeCount, raiseCount] = [performance.now(), 0, 0, 0];
  const call = (): void => {
    const count = Math.floor(((performance.now() - calledUntilMs) * CALLS_PER_SECOND) / 1_000);
    calledUntilMs += (count * 1_000) / CALLS_PER_SECOND;
    for (let left = Math.min(count, BURST_MAX, IN_FLIGHT_MAX - inFlightCount); left > 0; left--) {
      inFlightCount += 1;
      next(Math.floor(Math.random() * KEY_COUNT)).then(() => (inFlightCount -= 1), fail);
    }
  };
  const scrape = async (): Promise<void> => {
    const response = await fetch(
      `http://${cluster.addressOf(cluster.allocNames[scrapeCount++ % 3]!, 'adminListen')}/metrics`,
    );
    if (!(await response.text()).includes('seqsvr_alloc_raises_total'))
      throw new Error(`a scrape failed with status ${response.status}`);
  };
  const timers = [
    setInterval(call, 1),
    setInterval(() => void scrape().catch(fail), SCRAPE_EVERY_MS / 3),
    setInterval(() => void client.key(`range/${raiseCount++}`).nextRange(RAISING_RANGE).catch(fail), RAISE_EVERY_MS),
  ];
  try {
    const value = await during();
    failed.signal.throwIfAborted();
    return value;
  } finally {
    for (const timer of timers) clearInterval(timer);
  }
}

function busyUidAt(index: number): number {
  return BUSY_FIRST_UID + (index % BUSY_UID_COUNT);
}

function keyAt(index: number): string {
  return `inbox/${index}`;
}
