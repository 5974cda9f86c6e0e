import { type ChildProcess, fork } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { messageOf } from '../../src/base/errors.ts';
import { splitAddress } from '../../src/model/address.ts';
import { cpuMicrosOf } from '../harness/processes/process-figures.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import type { Attack } from './attack.ts';
import { firstNumberMs, GoodClient, type GoodFigures } from './good-client.ts';

/** What a siege must stay below. The times grow on a slow machine, and the memory does not. */
export const BOUNDS = {
  // V8 lets the young generation, with its large objects, grow to 192 MiB.
  'alloc-1': { rssMib: 400, p99Ms: scaled(20) },
  // The good client's calls queue behind the attacker's share of those in flight.
  'gateway-1': { rssMib: 512, p99Ms: scaled(500) },
} as const;
/** The memory of a full budget of requests in flight, with the garbage that V8 keeps beside them. */
const REQUEST_BUDGET_MIB = 128;
export type Victim = keyof typeof BOUNDS;
export const NEWCOMER_MAX_MS = scaled(2_000);

/** The good client alone, so that what is measured is compiled code. */
const WARM_UP_MS = 1_500;
/** The attack alone: its connections are there when the measurement begins. */
const BUILD_UP_MS = 500;
const ABUSER_LIMIT_MS = scaled(10_000);

export interface Terms {
  readonly victim: Victim;
  readonly durationMs: number;
  /** Runs the attack's light form. */
  readonly isLight: boolean;
  /** Whether the good client's p99 must be within its bound. All other bounds always apply. */
  readonly checksLatency: boolean;
}

/** Returns the runs of an attack. One is always at full size, and a light form takes over only the latency check. */
export function formsOf({ light }: Attack, victim: Victim): Pick<Terms, 'isLight' | 'checksLatency'>[] {
  if (light === undefined || victim !== 'alloc-1') return [{ isLight: false, checksLatency: true }];
  return [
    { isLight: false, checksLatency: false },
    { isLight: true, checksLatency: true },
  ];
}

/** What a siege came to. */
export interface SiegeReport {
  readonly attack: string;
  readonly rssMib: number;
  readonly good: GoodFigures;
  /** How long a new client took to its first number in the middle of it, in ms; Infinity: it did not get one. */
  readonly newcomerMs: number;
  readonly processors: ProcessorShares;
  /** What the abuser counted. */
  readonly tally: Readonly<Record<string, number>>;
  /** One sentence for each bound that did not hold. */
  readonly problems: readonly string[];
}

/** Who had the processors while the good client was measured: 1 is one of them for all of the time. */
export interface ProcessorShares {
  readonly server: number;
  readonly abuser: number;
  /**
   * Everything that has nothing to do with it: with much of that the times say little. NaN where the system does not
   * tell.
   */
  readonly strangers: number;
}

/** One attack on a node of a fresh cluster, with a good client beside it. */
export async function siege(attack: Attack, terms: Terms): Promise<SiegeReport> {
  const { victim } = terms;
  const cluster = await TestCluster.start({ stores: 1, allocs: 1, gateways: victim === 'gateway-1' ? 1 : 0 });
  try {
    const client = await GoodClient.connect([cluster.addressOf(victim)]);
    try {
      await client.take(WARM_UP_MS);
      return await besiege(attack, { ...terms, cluster, client });
    } finally {
      await client.close();
    }
  } finally {
    await cluster.dispose();
  }
}

async function besiege(
  attack: Attack,
  {
    cluster,
    client,
    victim,
    durationMs,
    isLight,
    checksLatency,
  }: Terms & { readonly cluster: TestCluster; readonly client: GoodClient },
): Promise<SiegeReport> {
  const abuser = await Abuser.start(attack, cluster.addressOf(victim), isLight ? 'light' : 'full');
  try {
    await pause(BUILD_UP_MS);
    const newcomer = pause(durationMs / 2)
      .then(() => firstNumberMs([cluster.addressOf(victim)]))
      .catch((error: unknown) => messageOf(error));
    const names = [...cluster.storeNames, ...cluster.allocNames, ...cluster.gatewayNames];
    const known = {
      server: [cluster.pidOf(victim)],
      abuser: [abuser.pid],
      own: [process.pid, ...names.filter((name) => name !== victim).map((name) => cluster.pidOf(name))],
    };
    const sharesOf = startShares(known);
    const good = await client.take(durationMs);
    const processors = sharesOf();
    const first = await newcomer;
    const tally = await abuser.tally();
    const dead = names.filter((name) => !cluster.isRunning(name));
    const rssMib = dead.length > 0 ? Number.NaN : peakMib(cluster.pidOf(victim));
    const newcomerMs = typeof first === 'number' ? first : Number.POSITIVE_INFINITY;
    // Every attack with a light form opens streams, and shows nothing unless one was opened.
    const hasAttacked = attack.light === undefined ? Object.keys(tally).length > 0 : (tally['opened'] ?? 0) > 0;
    const run = { victim, rssMib, good, addedMib: attack.fillsRequestBudget && !isLight ? REQUEST_BUDGET_MIB : 0 };
    const problems = [
      ...dead.map((name) => `${name} ended with ${cluster.endOf(name)}: ${cluster.lastLines(name, 5)}`),
      ...problemsOf({ ...run, checksLatency }),
      ...excessesOf(attack, tally),
      ...(newcomerMs <= NEWCOMER_MAX_MS ? [] : [`a new client had no number within ${NEWCOMER_MAX_MS} ms: ${first}`]),
      ...(hasAttacked ? [] : ['the abuser did nothing']),
    ];
    return {
      attack: isLight ? `${attack.name}, light` : attack.name,
      rssMib,
      good,
      newcomerMs,
      processors,
      tally,
      problems,
    };
  } finally {
    abuser.kill();
  }
}

/** Returns a sentence for each bound on the node's memory and the good client's calls that did not hold. */
export function problemsOf({
  victim,
  checksLatency,
  rssMib,
  addedMib = 0,
  good: { figures, wrongCount },
}: {
  readonly victim: Victim;
  readonly checksLatency: boolean;
  readonly rssMib: number;
  readonly addedMib?: number;
  readonly good: GoodFigures;
}): string[] {
  const bounds = { ...BOUNDS[victim], rssMib: BOUNDS[victim].rssMib + addedMib };
  const p99Ms = figures.latency.percentileMs(0.99);
  return [
    ...(rssMib > bounds.rssMib ? [`${victim} took ${rssMib.toFixed(0)} MiB of at most ${bounds.rssMib}`] : []),
    ...(figures.latency.count === 0 || (checksLatency && p99Ms > bounds.p99Ms)
      ? [`the good client's p99 was ${p99Ms.toFixed(1)} ms of at most ${bounds.p99Ms}`]
      : []),
    ...(figures.failedCount + figures.unmadeCount > 0
      ? [
          `${figures.failedCount} calls of the good client failed ` +
            `(${JSON.stringify(Object.fromEntries(figures.failures))}), ${figures.unmadeCount} were never made`,
        ]
      : []),
    ...(wrongCount > 0 ? [violation(`${wrongCount} numbers of the good client were wrong`)] : []),
  ];
}

/** Returns a sentence if the abuser has achieved what its attack says that it must not. */
export function excessesOf({ forbidden }: Attack, tally: SiegeReport['tally']): string[] {
  return forbidden !== undefined && forbidden in tally ? [`the abuser had ${tally[forbidden]} ${forbidden}`] : [];
}

/** Begins to look; what it returns says what came of it. */
function startShares({
  server,
  abuser,
  own,
}: Readonly<Record<'server' | 'abuser' | 'own', readonly number[]>>): () => ProcessorShares {
  const look = (): readonly number[] => [
    performance.now() * 1_000,
    ...[server, abuser, own].map(cpuMicrosOf),
    machineMicros(),
  ];
  const before = look();
  return () => {
    const [tookMicros = 0, ...used] = look().map((value, at) => value - (before[at] ?? 0));
    const [ofServer = 0, ofAbuser = 0, ofOwn = 0, ofAll = 0] = used.map((micros) => micros / tookMicros);
    return { server: ofServer, abuser: ofAbuser, strangers: Math.max(0, ofAll - ofServer - ofAbuser - ofOwn) };
  };
}

/**
 * What all processors did that was not nothing, in us: the first three, the sixth and the seventh number of the first
 * line count ticks of 10 ms.
 */
function machineMicros(): number {
  if (process.platform !== 'linux') return Number.NaN;
  const [, user, nice, system, , , irq, softirq] = readFileSync('/proc/stat', 'latin1').split(/\s+/, 8).map(Number);
  return ((user ?? 0) + (nice ?? 0) + (system ?? 0) + (irq ?? 0) + (softirq ?? 0)) * 10_000;
}

/** The most that was ever resident of a process, in MiB; NaN where the system does not tell. */
function peakMib(pid: number): number {
  if (process.platform !== 'linux') return Number.NaN;
  const found = /^VmHWM:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'));
  return Number(found?.[1]) / 1024;
}

/** The hostile client, from here. */
class Abuser {
  readonly #process: ChildProcess;

  private constructor(child: ChildProcess) {
    this.#process = child;
  }

  /** Resolves once it has begun. */
  static async start(attack: Attack, address: string, size: 'light' | 'full'): Promise<Abuser> {
    const { host, port } = splitAddress(address);
    const child = fork(fileURLToPath(new URL('abuser.ts', import.meta.url)), [attack.name, host, String(port), size]);
    const abuser = new Abuser(child);
    try {
      await abuser.#hears();
      return abuser;
    } catch (error) {
      abuser.kill();
      throw error;
    }
  }

  get pid(): number {
    return this.#process.pid ?? 0;
  }

  /** Ends it, and says what it counted. */
  async tally(): Promise<Readonly<Record<string, number>>> {
    const answer = this.#hears();
    this.#process.send('tally');
    return (await answer) as Record<string, number>;
  }

  kill(): void {
    this.#process.kill('SIGKILL');
  }

  async #hears(): Promise<unknown> {
    let heard: unknown;
    const child = this.#process;
    child.once('message', (message) => (heard = message));
    return until('the abuser speaks', ABUSER_LIMIT_MS, () => {
      if (heard === undefined && child.exitCode !== null) throw new Error(`it ended with ${child.exitCode}`);
      return heard;
    });
  }
}
