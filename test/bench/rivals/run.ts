import { cpus } from 'node:os';
import { messageOf } from '../../../src/base/errors.js';
import { type Cell, cellsOf, measure } from './cells.js';
import type { ClientMachine } from './client/client-machine.js';
import type { Measurement } from './figures.js';
import { measureMemory, memoryEnv } from './memory.js';
import { measureGatewayCosts, measureIdleConnections, type Protocol } from './gateway-costs.js';
import { measureGrowth } from './growth.js';
import { measureIdle } from './idle.js';
import { PACKAGES } from './find-program.js';
import type { Part } from './options.js';
import { profileGroups, removeSymbolFiles } from './profile-groups.js';
import { profiledEnv, toggleProfile } from './profile.js';
import type { GatewayCost, Growth, Idle, IdleConnections, Memory, Results, Scaling, Takeover, ToolRun, WireLatency, WorkerRun } from './results.js';
import { measureScaling, openSections, sectionCells } from './scaling.js';
import { showFixed, showNumber } from './show.js';
import type { Rivals, Stage } from './stage.js';
import type { OurCluster } from './systems/ours.js';
import { measureTakeover } from './takeover.js';
import { measureTools } from './tools.js';
import { measureWire } from './wire/latency.js';
import { measureWorkerHost, WORKER_COUNTS } from './workers.js';

/** Each cell runs once before the rounds to get its code compiled. Unary calls are few, so they need longer. */
const UNARY_HEAT_UP_FACTOR = 3;
/** These parts do not use the cluster of the rounds. */
const OWN_CLUSTERS: readonly Part[] = ['memory', 'workers', 'open', 'growth', 'tools', 'redis', 'http', 'connections'];
/** No goal rests on the workers, so they get fewer rounds. */
const WORKER_ROUNDS_MAX = 3;

export interface Outcome {
  readonly results: Results;
  /** What could not be measured, although it was there. */
  readonly failedCount: number;
}

/** Everything that was asked for, one thing after the other. What fails is said and left out. */
export async function runAll(stage: Stage): Promise<Outcome> {
  return new Run(stage).all();
}

class Run {
  readonly #stage: Stage;
  readonly #measurements: Measurement[] = [];
  readonly #wire: WireLatency[] = [];
  readonly #scalings: Scaling[] = [];
  readonly #workerRuns: WorkerRun[] = [];
  readonly #growths: Growth[] = [];
  readonly #toolRuns: ToolRun[] = [];
  readonly #gatewayCosts: GatewayCost[] = [];
  readonly #idleConnections: IdleConnections[] = [];
  #memory: Memory | undefined;
  #takeover: Takeover | undefined;
  #idle: Idle | undefined;
  #failedCount = 0;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  async all(): Promise<Outcome> {
    const { options } = this.#stage;
    console.log(
      `${options.rounds} rounds of ${options.seconds} s a cell, on ${cpus().length} x ${cpus()[0]?.model ?? 'unknown processor'}, Node ${process.versions.node}`,
    );
    const isLoaded = [...options.parts].some((part) => !OWN_CLUSTERS.includes(part));
    await this.#alone('workers', (own) => this.#workersPart(own));
    await this.#alone('open', async (own) => this.#wire.push(...(await measureWire(this.#stage, own))));
    await this.#alone('growth', async (own) => {
      for await (const growth of measureGrowth(this.#stage, own)) {
        this.#growths.push(growth);
        console.log(`measured ten times the ${growth.dimension}`);
      }
    });
    await this.#alone('tools', async () => this.#toolRuns.push(...(await measureTools(this.#stage))));
    for (const protocol of ['redis', 'http'] as const) {
      await this.#alone(protocol, () => this.#gatewayPart(protocol));
      await this.#alone('connections', async () => this.#idleConnections.push(await measureIdleConnections(this.#stage, protocol)));
    }
    const client = await this.#stage.startClient(options);
    this.#cleanUpAfter(client.pid);
    // Memory is not a matter of time, so it is measured while everything else starts.
    const [stage] = await Promise.all([isLoaded ? this.#startAll() : undefined, options.parts.has('memory') ? this.#memoryPart(client) : undefined]);
    if (stage !== undefined) await this.#loads(client, stage);
    const [measurements, wire, scalings, workerRuns] = [this.#measurements, this.#wire, this.#scalings, this.#workerRuns];
    return {
      results: {
        measurements,
        wire,
        scalings,
        memory: this.#memory,
        takeover: this.#takeover,
        idle: this.#idle,
        workerRuns,
        growths: this.#growths,
        toolRuns: this.#toolRuns,
        gatewayCosts: this.#gatewayCosts,
        idleConnections: this.#idleConnections,
      },
      failedCount: this.#failedCount,
    };
  }

  async #startAll(): Promise<{ readonly ours: OurCluster; readonly rivals: Rivals }> {
    const [ours, rivals] = await Promise.all([
      this.#stage.startOurs({ stores: 3, allocEnv: profiledEnv('alloc', this.#stage.profileDir) }),
      this.#stage.startRivals(),
    ]);
    this.#cleanUpAfter(ours.allocPid);
    return { ours, rivals };
  }

  #cleanUpAfter(profiledPid: number): void {
    if (this.#stage.options.isProfiled) process.once('exit', () => removeSymbolFiles(profiledPid));
  }

  async #memoryPart(client: ClientMachine): Promise<void> {
    await this.#tried('takeover', async () => {
      this.#takeover = measureTakeover();
    });
    await this.#tried('memory', async () => {
      const ours = await this.#stage.startOurs({ stores: 1, allocEnv: memoryEnv(this.#stage.folder) });
      this.#memory = await measureMemory(ours, client, { folder: this.#stage.folder, touchedUids: this.#stage.options.touchedUids });
      await ours.stop();
    });
  }

  /** All hosts stand while they are measured in turns, so that what the others take with nothing to do burdens each alike. */
  async #workersPart(client: ClientMachine): Promise<void> {
    const { rounds, seconds } = this.#stage.options;
    const hosts = await Promise.all(WORKER_COUNTS.map((workers) => this.#stage.startWorkers(workers)));
    for (let round = 0; round < Math.min(rounds, WORKER_ROUNDS_MAX); round += 1) {
      for (const host of round % 2 === 0 ? hosts : hosts.toReversed()) {
        for (const run of await measureWorkerHost(host, client, { round, seconds })) {
          this.#workerRuns.push(run);
          console.log(
            `round ${round + 1}  ${run.work.padEnd(6)}  ${run.workers} workers  ${showNumber(run.opsPerSecond, 0).padStart(9)}/s  ` +
              `AllocSvrs ${showFixed(run.allocCpuUs, 3)} us/op, the busiest does ${showFixed(run.busiestShare, 2)} of it`,
          );
        }
      }
    }
  }

  async #gatewayPart(protocol: Protocol): Promise<void> {
    for await (const cost of measureGatewayCosts(this.#stage, protocol)) {
      this.#gatewayCosts.push(cost);
      console.log(
        `round ${cost.round + 1}  ${cost.load.padEnd(10)}  ${cost.place.padEnd(25)}  ${showNumber(cost.opsPerSecond, 0).padStart(9)}/s  ` +
          `server ${showFixed(cost.serverCpuUs, 2).padStart(7)} us/op`,
      );
    }
  }

  async #loads(client: ClientMachine, { ours, rivals }: { readonly ours: OurCluster; readonly rivals: Rivals }): Promise<void> {
    const { options } = this.#stage;
    const cells = await cellsOf({ options, ours, client, rivals });
    for (const cell of cells) await this.#tried(cell.name, () => cell.run(options.seconds * (cell.work === 'unary' ? UNARY_HEAT_UP_FACTOR : 1)));
    for (let round = 0; round < options.rounds; round += 1) await this.#round(cells, round);
    this.#idle = await measureIdle(ours, options.seconds);
    // Sections stay open, so this comes last. Otherwise the cells would depend on which parts were chosen.
    if (options.parts.has('scale')) {
      await this.#tried('opening sections', () => openSections(ours, client));
      for (let round = 0; round < options.rounds; round += 1) await this.#scale(ours, client, round);
    }
    if (!options.isProfiled) return;
    const own = [...cells.filter(({ name }) => name === 'ours'), ...(options.parts.has('scale') ? sectionCells(ours, client) : [])];
    await this.#profile(own, { AllocSvr: ours.allocPid, client: client.pid });
  }

  /** Runs our loads once more for each profiler, so that the rounds are undisturbed and no rival is in a profile. */
  async #profile(cells: readonly Cell[], processes: Readonly<Record<string, number>>): Promise<void> {
    const { folder } = this.#stage;
    const { seconds } = this.#stage.options;
    if (this.#stage.find('perf', PACKAGES.perf) !== undefined) {
      for (const cell of cells)
        await this.#tried('the profile by group', async () => console.log(`\n${await profileGroups(cell, { processes, folder, seconds })}`));
    }
    for (const pid of Object.values(processes)) toggleProfile(pid);
    for (const cell of cells) await cell.run(seconds);
    for (const pid of Object.values(processes)) toggleProfile(pid);
  }

  /** Each cell comes first equally often. */
  async #round(cells: readonly Cell[], round: number): Promise<void> {
    const shift = cells.length === 0 ? 0 : round % cells.length;
    for (const cell of [...cells.slice(shift), ...cells.slice(0, shift)]) {
      await this.#tried(`${cell.work} of ${cell.name}`, async () => {
        const found = await measure(cell, round, this.#stage.options.seconds);
        this.#measurements.push(found);
        console.log(
          `round ${round + 1}  ${cell.work.padEnd(6)}  ${cell.name.padEnd(24)}  ${showNumber(found.opsPerSecond, 0).padStart(9)}/s  ` +
            `p99 ${showFixed(found.p99Ms, 2).padStart(6)} ms  server ${showFixed(found.serverCpuUs, 3).padStart(7)} us/op`,
        );
      });
    }
  }

  async #scale(ours: OurCluster, client: ClientMachine, round: number): Promise<void> {
    await this.#tried('scaling', async () => {
      const { seconds } = this.#stage.options;
      for (const one of await measureScaling(ours, client, { round, seconds })) {
        this.#scalings.push(one);
        console.log(
          `round ${round + 1}  ${showNumber(one.size, 0)} ${one.dimension}: ${showNumber(one.opsPerSecond, 0)}/s, ${showFixed(one.entriesPerSecond, 1)} entries/s in the stores`,
        );
      }
    });
  }

  /** Runs a part with a client process and servers of its own, so that it leaves no heap or compiled code behind. */
  async #alone(part: Part, run: (client: ClientMachine) => Promise<unknown>): Promise<void> {
    if (!this.#stage.options.parts.has(part)) return;
    const client = await this.#stage.startClient({ isProfiled: false });
    await this.#tried(part, () => run(client));
    await client.stop();
    await this.#stage.clear();
  }

  async #tried(what: string, run: () => Promise<unknown>): Promise<void> {
    try {
      await run();
    } catch (error) {
      if (this.#stage.isStopping) throw error;
      this.#failedCount += 1;
      console.error(`${what} could not be measured: ${messageOf(error)}`);
    }
  }
}
