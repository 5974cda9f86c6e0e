import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import { type ClusterOptions, TestCluster } from '../harness/cluster/cluster.ts';
import { buildShim, FaultyDisk } from '../harness/processes/faulty-disk.ts';
import { LoopbackWires, NamespaceWires, type Wires } from '../harness/network/wires.ts';
import { clockEnv, offset } from '../harness/processes/faketime.ts';
import { pause, until } from '../harness/until.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** The lease is shorter than the default, so that it expires quickly. The other timings keep their relation to it. */
export const LEASE_MS = 2_000;
const TIMES = { lease: `${LEASE_MS}ms`, election: '400ms', heartbeat: '80ms', keepLogEntries: 200 };
const RENEW_EVERY = '400ms';
export const SECTIONS = 12;
export const UIDS_PER_SECTION = 100;
/** This many key slots make four sections of keys. */
const KEY_SLOTS = 64;
/** The size of the first window of each epoch. */
export const RAISE_BY = 2_000;
const WHOLE_LIMIT_MS = 60_000;
const LOOK_EVERY_MS = 200;
const LINES_LOOKED_AT = 20;

/** A capability that a nemesis may require of the test machine. */
export type Need = 'namespaces' | 'proxy' | 'shim' | 'faketime' | 'cgroup' | 'schedstat' | 'prlimit';

/** A process exit that the test did not cause. */
export interface Ending {
  readonly name: string;
  readonly end: string;
  readonly lastLine: string;
  /** Whether the process's log shows a broken invariant or an unexpected exception. */
  readonly isBug: boolean;
}

export interface WorldOptions {
  readonly stores: number;
  /** With 0, the world has only stores, and the workload must own the sections. */
  readonly allocs: number;
  readonly combined?: boolean;
  readonly needs: ReadonlySet<Need>;
  readonly inNamespaces: boolean;
}

/**
 * A real cluster, together with the means to inject network, disk and clock faults. Like a service manager, it restarts
 * nodes that exit unexpectedly, and it records each such exit.
 */
export class World {
  readonly cluster: TestCluster;
  readonly wires: Wires;
  readonly #folder: string;
  readonly #disks: ReadonlyMap<string, FaultyDisk>;
  readonly endings: Ending[] = [];
  /** The nodes that a nemesis has stopped or is about to stop. They are not restarted automatically. */
  readonly #held = new Set<string>();
  readonly #guard: Promise<void>;
  #isEnding = false;
  #joiners: number;

  private constructor(parts: {
    cluster: TestCluster;
    wires: Wires;
    folder: string;
    disks: ReadonlyMap<string, FaultyDisk>;
  }) {
    this.cluster = parts.cluster;
    this.wires = parts.wires;
    this.#folder = parts.folder;
    this.#disks = parts.disks;
    this.#joiners = parts.cluster.storeNames.length;
    this.#guard = this.#watchOver();
  }

  /** Resolves once the whole cluster serves. */
  static async start({ stores, allocs, combined = false, needs, inNamespaces }: WorldOptions): Promise<World> {
    const folder = temporaryFolder();
    const library = needs.has('shim') ? buildShim(folder) : undefined;
    const disks = new Map<string, FaultyDisk>();
    let pids = (): ReadonlyMap<number, string> => new Map();
    const wires = inNamespaces
      ? new NamespaceWires({ isProxied: needs.has('proxy') })
      : new LoopbackWires(() => pids());
    try {
      const options: ClusterOptions = {
        stores,
        allocs,
        combined,
        gateways: allocs === 0 ? 0 : 1,
        extraPorts: ['redisListen'],
        placeOf: (name, dataDir) => {
          const parts = [needs.has('faketime') ? clockEnv(folder, name) : {}];
          if (library !== undefined && name.startsWith('store')) {
            const disk = new FaultyDisk({ library, folder: join(folder, `disk-${name}`), dataDir });
            disks.set(name, disk);
            parts.push(disk.env);
          }
          return { ...wires.placeOf(name), env: merge(parts) };
        },
        front: (name, route) => wires.front(name, route),
        storeConfig: {
          geometry: { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION },
          keySlots: KEY_SLOTS,
          raiseBy: RAISE_BY,
          ...TIMES,
        },
        allocConfig: { renewEvery: RENEW_EVERY },
      };
      const cluster = await (allocs === 0 ? TestCluster.startStores(options) : TestCluster.start(options));
      pids = () => cluster.pids;
      return new World({ cluster, wires, folder, disks });
    } catch (error) {
      wires.dispose();
      for (const disk of disks.values()) disk.close();
      rmSync(folder, { recursive: true });
      throw error;
    }
  }

  get stores(): readonly string[] {
    return this.cluster.storeNames;
  }

  get allocs(): readonly string[] {
    return this.cluster.allocNames;
  }

  get gateways(): readonly string[] {
    return this.cluster.gatewayNames;
  }

  /** The names of the nodes, with only one name for each process if several nodes share it. */
  get nodes(): readonly string[] {
    return this.processesOf([...this.stores, ...this.allocs, ...this.gateways]);
  }

  processesOf(names: readonly string[]): readonly string[] {
    return [...new Set(names.map((name) => this.cluster.processOf(name)))];
  }

  /** The names of the nodes' machines, which are the endpoints of network faults. */
  get machines(): readonly string[] {
    return this.nodes.map((name) => this.cluster.machineOf(name));
  }

  /** Throws when this world has no faulty disks. */
  diskOf(store: string): FaultyDisk {
    const disk = this.#disks.get(store);
    if (disk === undefined) throw new Error(`${store} has no faulty disk`);
    return disk;
  }

  hasDisk(store: string): boolean {
    return this.#disks.has(store);
  }

  /** Returns an unused name for a new store. */
  newStoreName(): string {
    this.#joiners += 1;
    return `store-${this.#joiners}`;
  }

  /** Returns the leader in half of the calls, and otherwise a random follower. */
  async anyStore(random: SeededRandom): Promise<string> {
    const wantsLeader = random.chance(0.5);
    const leader = await this.cluster.leader();
    const followers = this.stores.filter((name) => name !== leader);
    const follower = random.pick(followers.length === 0 ? this.stores : followers);
    return wantsLeader ? leader : follower;
  }

  /** Returns a random AllocSvr that owns sections. */
  async anyOwner(random: SeededRandom): Promise<string> {
    const owners = await until('an AllocSvr owns sections', WHOLE_LIMIT_MS, async () => {
      const statuses = await Promise.all(this.allocs.map((name) => this.cluster.allocStatus(name)));
      const names = this.allocs.filter((_, index) => statuses[index]!.sectionCount > 0);
      return names.length > 0 ? names : undefined;
    });
    return random.pick(owners);
  }

  /** Suspends the automatic restart of these nodes while `act` runs, so that a nemesis can stop and start them. */
  async holding<Result>(names: readonly string[], act: () => Promise<Result>): Promise<Result> {
    for (const name of names) this.#held.add(name);
    try {
      return await act();
    } finally {
      for (const name of names) this.#held.delete(name);
    }
  }

  /** Offsets a node's wall clock from the real time by `seconds`. */
  setClock(name: string, seconds: number): void {
    writeFileSync(join(this.#folder, `clock-${this.cluster.machineOf(name)}`), offset(seconds));
  }

  /**
   * Starts a node with retries, because its first start after a fault may exit with a storage error or report damage.
   */
  async revive(name: string, tries = 5): Promise<void> {
    for (let attempt = 1; !this.cluster.isRunning(name); attempt += 1) {
      try {
        await this.cluster.start(name);
      } catch (error) {
        if (attempt === tries)
          throw new Error(
            `${name} does not start: ${messageOf(error)}\n${this.cluster.lastLines(name, LINES_LOOKED_AT)}`,
            { cause: error },
          );
      }
    }
  }

  /**
   * If a store is quarantined after a disk fault, re-adds it as a new member with `seqctl member replace`. Returns
   * whether that was necessary.
   */
  async mend(store: string): Promise<boolean> {
    if (!(await this.isQuarantined(store))) return false;
    await this.seqctl('member', 'replace', store, '--yes');
    return true;
  }

  /** Asks until the store answers, because one that has just started may be too busy for the first request. */
  async isQuarantined(store: string): Promise<boolean> {
    const status = await until(`${store} reports its status`, WHOLE_LIMIT_MS, () => this.cluster.storeStatus(store));
    return status.quarantine !== undefined;
  }

  /** Runs a seqctl command that must succeed. It makes up to three attempts, because an election may be under way. */
  async seqctl(...args: readonly string[]): Promise<string> {
    for (let attempt = 1; ; attempt += 1) {
      const { code, stdout, stderr } = await this.cluster.run(
        ...args,
        '-o',
        'json',
        '--endpoints',
        this.cluster.storeEndpoints,
      );
      if (code === 0) return stdout;
      if (attempt === 3) throw new Error(`seqctl ${args.join(' ')} ended with ${code}: ${stdout}${stderr}`);
      await pause(1_000);
    }
  }

  /**
   * Resolves once the cluster is healthy: every node runs, every store is a voter, and every AllocSvr serves. It
   * replaces any quarantined store.
   */
  async untilWhole(): Promise<void> {
    let last = '';
    await until(`the cluster is whole`, WHOLE_LIMIT_MS, async () => {
      last = await this.#lacking();
      if (last !== '') throw new Error(last);
      return true;
    });
  }

  async dispose({ keep = false } = {}): Promise<void> {
    this.#isEnding = true;
    await this.#guard;
    await this.cluster.dispose({ keep });
    this.wires.dispose();
    for (const disk of this.#disks.values()) disk.close();
    rmSync(this.#folder, { recursive: true });
  }

  /** Whether dispose() has begun. From then on, nodes that exit are not restarted. */
  get isEnding(): boolean {
    return this.#isEnding;
  }

  async #lacking(): Promise<string> {
    const down = this.nodes.filter((name) => !this.cluster.isRunning(name));
    if (down.length > 0) return `${down.join(', ')} does not run`;
    const leader = await this.cluster.leader();
    const { members, unassignedCount } = await this.cluster.storeStatus(leader);
    for (const name of this.stores) {
      const status = await this.cluster.storeStatus(name);
      if (status.quarantine !== undefined) await this.mend(name);
      const member = members.find((one) => one.name === name && one.nodeUuid === status.nodeUuid);
      if (member?.role !== 'voter') return `${name} is no voter: ${member?.role ?? 'no member'}`;
    }
    if (unassignedCount > 0) return `${unassignedCount} sections have no owner`;
    for (const name of this.allocs)
      if (!(await this.cluster.allocStatus(name)).isServing) return `${name} does not serve`;
    return '';
  }

  /** Restarts nodes that have exited unexpectedly, as a service manager would. */
  async #watchOver(): Promise<void> {
    while (!this.#isEnding) {
      for (const name of this.nodes)
        if (!this.#held.has(name) && !this.cluster.isRunning(name)) await this.#startAgain(name);
      await pause(LOOK_EVERY_MS);
    }
  }

  async #startAgain(name: string): Promise<void> {
    const lines = this.cluster.lastLines(name, LINES_LOOKED_AT);
    const isBug = /InvariantError|TypeError|RangeError|ReferenceError|unhandled/i.test(lines);
    this.endings.push({ name, end: String(this.cluster.endOf(name)), lastLine: lines.split('\n').at(-1) ?? '', isBug });
    await this.cluster
      .start(name)
      .catch((error: unknown) => console.error(`      ${name} was started again, and ${messageOf(error)}`));
  }
}

/** Merges sets of environment variables, and joins their LD_PRELOAD values so that all libraries are loaded. */
function merge(parts: readonly Readonly<Record<string, string>>[]): Record<string, string> {
  const preloads = parts.flatMap(({ LD_PRELOAD }) => LD_PRELOAD ?? []);
  return { ...Object.assign({}, ...parts), ...(preloads.length > 0 && { LD_PRELOAD: preloads.join(':') }) } as Record<
    string,
    string
  >;
}
