import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { SeqClient } from '../../../src/client/client.ts';
import { TestCluster } from '../../harness/cluster/cluster.ts';
import { cpuMicrosOf, residentBytesOf } from '../../harness/processes/process-figures.ts';
import type { Command } from '../../harness/processes/run.ts';
import { meteredPlace, turnsIn } from '../../harness/processes/turns.ts';
import { buildGoProgram } from '../../harness/releases/library-programs.ts';
import { NEWEST_RELEASE } from '../../harness/releases/released.ts';
import { pause } from '../../harness/until.ts';
import { BUILDS } from '../previous.ts';
import type { Cell, Figures } from '../results.ts';
import type { Stage } from '../stage.ts';
import { Devices } from './devices.ts';
import { Inboxes } from './inboxes.ts';
import { Sender, TIMED_STRIDE } from './sender.ts';

/** The second is just under the limit of a node. */
export const DEVICE_COUNTS = [19_000, 190_000] as const;
/** How long each event is measured. A stop releases 95,000 channels in 15 s. After a crash, cursors move for 25 s. */
export const EVENTS_MS = { running: 5_000, restart: 22_000, crash: 28_000 };
export const LIBRARIES = {
  Node: { port: undefined, devicesPerInbox: 1, commandOf: nodeCommand },
  // One caller of a Redis port can follow 120,000 counters.
  Go: { port: 'redisListen', devicesPerInbox: 2, commandOf: goCommand },
} as const;

/** The factor by which the longest turn of any round may exceed that of the newest release. */
export const TURN_BOUND = 2;
/** How many further rounds the release gets to show its longest turn. */
export const EXTRA_ROUNDS_MAX = 5;

/** A long turn nearly always includes a collection, whose share the samples show. */
const METER = { isTraced: true, sampleEveryUs: 1_000 };
/** Starting the profiler blocks a node for part of this time. */
const METER_START_MS = 1_000;
const LAPSE_LINES = /^.*"(?:roleChanged|leadershipHandedOver|leaseLost|leaseRegained|eventLoopLagged)".*$/gm;
const IDLE_MS = 2_000;
/** A process that ends takes its CPU time with it, so that is read this often. */
const READ_CPU_EVERY_MS = 100;

type OnlineEvent = keyof typeof EVENTS_MS;

interface Scene {
  readonly library: keyof typeof LIBRARIES;
  readonly deviceCount: number;
  readonly system: string;
  /** Measures turns instead of CPU time, which the meter would raise. */
  readonly isMetered: boolean;
}

export function onlineLoad(library: string, deviceCount: number, event: string): string {
  return `${library}, ${deviceCount.toLocaleString('en')} devices, ${event}`;
}

/** Names a system that runs with the meter of turns. */
export function turnsOf(system: string): string {
  return `${system}, metered`;
}

/** Measures what devices notice when the active one of three machines stops or crashes, beside the newest release. */
export async function measureOnline(
  stage: Stage,
  library: Scene['library'],
  isWanted: (cell: Cell) => boolean,
): Promise<void> {
  for (let round = 0; round < stage.options.longRounds; round++)
    for (const deviceCount of DEVICE_COUNTS)
      for (const system of BUILDS)
        if (isWanted([onlineLoad(library, deviceCount, 'restart'), system]))
          await play(stage, { library, deviceCount, system, isMetered: false });
}

/**
 * Measures the longest turn of any node in the same events. In both builds that is the rehashing of the maps of
 * watches, which only some rounds show. So the release plays again while its rounds may all have missed it.
 */
export async function measureOnlineTurns(stage: Stage, playOne = play): Promise<void> {
  const [deviceCount, [own, released]] = [DEVICE_COUNTS[1], BUILDS];
  for (const library of ['Node', 'Go'] as const) {
    const playAs = (system: string) => playOne(stage, { library, deviceCount, system, isMetered: true });
    const isBeyondBound = (event: OnlineEvent): boolean => {
      const load = onlineLoad(library, deviceCount, event);
      return stage.results.peakRatio('longestLessGcMs', [load, turnsOf(own)], [load, turnsOf(released)]) > TURN_BOUND;
    };
    for (let round = 0; round < stage.options.longRounds; round++) for (const system of BUILDS) await playAs(system);
    for (let round = 0; round < EXTRA_ROUNDS_MAX && (isBeyondBound('restart') || isBeyondBound('crash')); round++)
      await playAs(released);
  }
}

async function play(stage: Stage, { library, deviceCount, system, isMetered }: Scene): Promise<void> {
  const { port, devicesPerInbox, commandOf } = LIBRARIES[library];
  const { root, main } = await stage.buildOf(system === NEWEST_RELEASE ? system : undefined);
  const command = await commandOf(root, stage);
  const place = isMetered ? { placeOf: () => meteredPlace(METER) } : {};
  const cluster = await TestCluster.prepare({ small: true, parentFolder: stage.folder, program: main, ...place });
  await stage.keep({ stop: () => cluster.dispose() });
  await cluster.startAll();
  await pause(IDLE_MS);
  const idleShare = (await cpuMsDuring(cluster.pids.keys(), pause(IDLE_MS))) / IDLE_MS;

  const inboxes = new Inboxes(devicesPerInbox);
  const addresses = cluster.allocNames.map((name) => cluster.addressOf(name, port));
  const devices = await stage.keep(
    new Devices(command, {
      addresses,
      deviceCount,
      devicesPerInbox,
      onRange: (device, range) => inboxes.read(device, range, performance.now()),
    }),
  );
  const client = SeqClient.lazy({ endpoints: cluster.endpoints, timeoutMs: 60_000, retry: { maxAttempts: 200 } });
  await stage.keep({ stop: () => client.close() });
  const sender = new Sender(client, inboxes, deviceCount / devicesPerInbox);
  await devices.reportEvery(1);
  await sender.sendToAll();
  await devices.reportEvery(TIMED_STRIDE);

  for (const event of ['running', 'restart', 'crash'] as const) {
    if (isMetered && event === 'running') continue;
    await cluster.startAll();
    const active = await cluster.active();
    const bytes = residentBytesOf([cluster.pidOf(active)]);
    const readTurns = isMetered ? startMeters(cluster, stage) : undefined;
    if (isMetered) await pause(METER_START_MS);
    const countLapses = await watchLapses(cluster, event === 'running' ? undefined : active);
    const end = Promise.all([pause(EVENTS_MS[event]), cause(event, cluster, active)]);
    const [[, stopMs], delays, serverMs, clientMs] = await Promise.all([
      end,
      sender.sendUntil(end),
      cpuMsDuring(cluster.pids.keys(), end),
      cpuMsDuring([devices.pid], end),
    ]);
    const lapseCount = await countLapses();
    for (const name of lapseCount > 0 ? cluster.storeNames : [])
      console.log(readFileSync(cluster.logOf(name), 'utf8').match(LAPSE_LINES)?.join('\n'));
    const figures = (await readTurns?.()) ?? { cpuMs: serverMs - idleShare * EVENTS_MS[event], clientMs, bytes };
    const load = onlineLoad(library, deviceCount, event);
    stage.record([load, isMetered ? turnsOf(system) : system], { ...delays, ...figures, stopMs, lapseCount });
  }
  await devices.reportEvery(1);
  await sender.sendToAll();
  await stage.clear();
}

/** Returns the time until the active node had ended, in ms. */
async function cause(event: OnlineEvent, cluster: TestCluster, active: string): Promise<number> {
  const startMs = performance.now();
  if (event === 'crash') await cluster.kill(active);
  if (event === 'restart' && (await cluster.stop(active)) !== 0) throw new Error(cluster.lastWords());
  return performance.now() - startMs;
}

async function cpuMsDuring(pids: Iterable<number>, work: Promise<unknown>): Promise<number> {
  const readings = [...pids].map((pid) => ({ pid, firstUs: cpuMicrosOf([pid]), usedUs: 0 }));
  const read = (): void => {
    for (const each of readings) each.usedUs = Math.max(each.usedUs, cpuMicrosOf([each.pid]) - each.firstUs);
  };
  const timer = setInterval(read, READ_CPU_EVERY_MS);
  await work.finally(() => clearInterval(timer));
  read();
  return readings.reduce((sum, { usedUs }) => sum + usedUs, 0) / 1_000;
}

/** The returned function counts the lost leases and the elections, except the one that replaces a leaving leader. */
async function watchLapses(cluster: TestCluster, leaving: string | undefined): Promise<() => Promise<number>> {
  const count = async (): Promise<number> => {
    const { term } = await cluster.storeStatus(await cluster.leader());
    return cluster.storeNames.reduce((sum, name) => sum + countInLog(cluster, name, '"leaseLost"'), Number(term));
  };
  const isLeaderLeaving = leaving !== undefined && cluster.processOf(leaving) === (await cluster.leader());
  const expected = (await count()) + Number(isLeaderLeaving);
  return async () => (await count()) - expected;
}

/** The returned function ends the measurement. A process that stops gracefully reports by itself. */
function startMeters(cluster: TestCluster, { options }: Stage): () => Promise<Figures> {
  const meters = cluster.storeNames.map((name) => ({ name, index: countInLog(cluster, name, '{"turns":') }));
  const toggle = (): void => cluster.pids.forEach((name) => cluster.signal(name, 'SIGUSR2'));
  toggle();
  return async () => {
    toggle();
    const reporting = meters.filter(({ name }) => cluster.endOf(name) !== 'SIGKILL');
    const all = await Promise.all(reporting.map(({ name, index }) => turnsIn(cluster.logOf(name), index)));
    for (const { cpuMs, calls = [] } of options.isTraced ? all.flatMap(({ longest }) => longest.slice(0, 3)) : [])
      console.log([`  ${cpuMs.toFixed(1)} ms`, ...calls].join('\n    '));
    return {
      longestMs: Math.max(...all.map(({ longestCpuMs }) => longestCpuMs)),
      longestLessGcMs: Math.max(...all.map(({ longestLessGcMs }) => longestLessGcMs)),
    };
  };
}

function countInLog(cluster: TestCluster, name: string, text: string): number {
  return readFileSync(cluster.logOf(name), 'utf8').split(text).length - 1;
}

function nodeCommand(root: string): Promise<Command> {
  return Promise.resolve([process.execPath, fileURLToPath(new URL('./node-devices.ts', import.meta.url)), root]);
}

function goCommand(checkout: string, { folder }: Stage): Promise<Command> {
  return buildGoProgram('devices', { checkout, folder });
}
