import { SeededRandom } from '../harness/seeded-random.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimCluster } from './cluster.ts';
import { DiskFaults } from './disk-faults.ts';
import { EverydayFaults } from './everyday-faults.ts';
import { type Fault, type FaultKind, isMistake } from './fault-kinds.ts';
import { MoveFaults } from './move-faults.ts';
import { NetworkFaults } from './network-faults.ts';
import { OperatorFaults } from './operator-faults.ts';
import type { SimProcess } from './process.ts';
import { SectionFaults } from './section-faults.ts';
import type { StoreHost } from './store-host.ts';
import { StoreReplacement } from './store-replacement.ts';

/** The hosts that a fault hits and its duration, both drawn from the fault's own seed. */
interface Target {
  readonly random: SeededRandom;
  readonly store: StoreHost;
  readonly alloc: AllocHost;
  readonly forMs: number;
}

/** Injects faults. Each fault's function returns whether the fault could be injected. */
export class FaultInjector {
  readonly #cluster: SimCluster;
  readonly #network: NetworkFaults;
  readonly #disks: DiskFaults;
  readonly #operators: OperatorFaults;
  readonly #everyday: EverydayFaults;
  readonly #sections: SectionFaults;
  readonly #moves: MoveFaults;
  readonly #replacement: StoreReplacement;
  readonly #onFault: (kind: FaultKind) => void;
  readonly #acts: Readonly<Record<FaultKind, (target: Target) => boolean>>;

  constructor(cluster: SimCluster, onFault: (kind: FaultKind) => void) {
    this.#cluster = cluster;
    this.#network = new NetworkFaults(cluster);
    this.#disks = new DiskFaults(cluster);
    this.#operators = new OperatorFaults(cluster);
    this.#everyday = new EverydayFaults(cluster);
    this.#sections = new SectionFaults(cluster, this.#operators);
    this.#moves = new MoveFaults(cluster, this.#operators);
    this.#replacement = new StoreReplacement(cluster, this.#disks);
    this.#onFault = onFault;
    this.#acts = this.#table();
  }

  inject({ kind, dice }: Fault): void {
    const { world, stores, allocs, options } = this.#cluster;
    if (isMistake(kind)) throw new Error(`${kind} needs a run with the option 'mistakes'`);
    if (world.nowMs < this.#disks.quietUntilMs) return;
    const random = new SeededRandom(dice);
    const alloc = random.pick(allocs);
    const store = random.pick(stores.filter((host, place) => place < options.storeCount || host.joins));
    const forMs = 50 + random.below(random.pick([500, 5_000, 20_000]));
    const isDone = this.#acts[kind]({ random, store, alloc, forMs });
    world.note(`fault ${kind} ${isDone ? 'yes' : 'no'}`);
    if (isDone) this.#onFault(kind);
  }

  /** True while the removal of a member may still be in progress. */
  get mayBeChangingMembers(): boolean {
    return this.#cluster.world.nowMs < this.#disks.changingUntilMs;
  }

  get isReplacingStores(): boolean {
    return this.#replacement.isRunning;
  }

  /** Undoes every fault that can be undone. If `only` is given, all other servers are killed and stay down. */
  healAll(only: ReadonlySet<string> | undefined): void {
    const { stores, allocs, clients, keptDown } = this.#cluster;
    this.#network.healAll();
    this.#disks.healAll();
    keptDown.clear();
    this.#cluster.mayPauseArbiter = false;
    for (const host of [...stores, ...allocs]) {
      if (only === undefined || only.has(host.name)) {
        host.process?.resume();
      } else {
        keptDown.add(host.name);
        host.kill();
      }
    }
    for (const { process } of clients) process.resume();
    for (const app of this.#cluster.apps) if (app.process?.isPaused === true) app.kill();
  }

  #table(): Readonly<Record<FaultKind, (target: Target) => boolean>> {
    const cluster = this.#cluster;
    const { stores, clients, apps, net } = cluster;
    const [network, disks, operators, everyday] = [this.#network, this.#disks, this.#operators, this.#everyday];
    return {
      storeKill: ({ store, forMs }) => cluster.down(store, forMs, () => store.kill()),
      storePowerLoss: ({ store, forMs }) => cluster.down(store, forMs, () => void store.powerLoss()),
      allPowerLoss: () => {
        for (const host of stores) if (host.isUp) host.powerLoss();
        return true;
      },
      storePause: ({ store, forMs }) => this.#pause(store.process, forMs),
      storeSuspend: ({ store, forMs }) => this.#suspend(store, forMs),
      allocKill: ({ alloc, forMs }) => cluster.down(alloc, forMs, () => alloc.kill()),
      allocKillReported: ({ alloc, forMs }) =>
        cluster.down(alloc, forMs, () => {
          alloc.kill();
          cluster.reportDeath(alloc);
        }),
      allocPause: ({ alloc, forMs }) => this.#pause(alloc.process, forMs),
      allocSuspend: ({ alloc, forMs }) => this.#suspend(alloc, forMs),
      allocDrain: ({ alloc, forMs }) => cluster.down(alloc, forMs + 2_000, () => alloc.drain()),
      partition: ({ random, forMs }) => network.partition(random, forMs, true),
      oneWay: ({ random, forMs }) => network.partition(random, forMs, false),
      clog: ({ random, forMs }) => {
        net.clog(this.#anyHost(random), this.#anyHost(random), forMs);
        return true;
      },
      lateReplies: ({ alloc, random }) =>
        network.lateReplies(alloc.name, { byMs: 50 + random.below(900), forMs: 1_000 + random.below(5_000) }),
      wallJump: ({ random, alloc, store }) => {
        const { machine } = random.chance(0.5) ? alloc : store;
        machine.jump(
          (random.chance(0.5) ? 1 : -1) * random.below(random.pick([1_000, 60_000, 3_600_000, 7 * 86_400_000])),
        );
        return true;
      },
      slowDisk: ({ store, random, forMs }) => disks.slow(store, random.below(300), forMs),
      hungDisk: ({ store, forMs }) => disks.hang(store, forMs),
      diskError: ({ store, forMs }) => disks.refuse(store, 'EIO', forMs),
      diskFull: ({ store, forMs }) => disks.refuse(store, 'ENOSPC', forMs),
      damage: ({ store, forMs, random }) => disks.damage(store, forMs, random),
      wipe: ({ store, forMs }) => disks.wipe(store, forMs),
      oldCopy: ({ store, forMs }) => disks.oldCopy(store, forMs, network.isWhole),
      lyingDisk: ({ store, forMs }) => disks.lie(store, forMs),
      transfer: ({ random, store }) => operators.transfer(random.chance(0.5) ? undefined : store.name),
      grow: ({ random }) => operators.grow(random),
      shrink: ({ random }) => {
        const tookMs = operators.shrink(random, disks.hurt.length > 0 || this.isReplacingStores);
        if (tookMs > 0) disks.changingUntilMs = cluster.world.nowMs + tookMs;
        return tookMs > 0;
      },
      upgrade: ({ random, store, alloc, forMs }) => operators.upgrade(random.chance(0.5) ? store : alloc, forMs),
      rebalance: ({ random }) => operators.move(random),
      pauseArbiter: ({ forMs }) => operators.pauseArbiter(forMs),
      leaseChange: ({ random }) => operators.changeLease(random),
      allocRemove: ({ alloc }) => operators.removeAlloc(alloc),
      levelRaise: () => operators.raiseLevel(),
      addressSwap: ({ random, forMs }) => everyday.swap(random, forMs),
      foreignAddress: ({ random, store, alloc, forMs }) => everyday.giveAway(random.chance(0.5) ? store : alloc, forMs),
      busyMachines: ({ random, forMs }) => everyday.starve(random, forMs),
      wallJumpTwice: ({ random, store, alloc }) => everyday.jumpTwice(random.chance(0.5) ? store : alloc, random),
      clientPause: ({ random, forMs }) => this.#pause(random.pick(clients).process, forMs),
      equalCeilings: ({ alloc }) => this.#sections.levelCeilings(alloc),
      falseFloor: ({ random }) => this.#sections.falseFloor(random),
      seedsChange: () => cluster.secondSet?.move() ?? false,
      replaceStores: () => this.#replacement.start(),
      inboxMove: ({ random }) => this.#moves.move(random),
      crashThenMove: ({ random }) => this.#moves.crashThenMove(random),
      ownerRestart: ({ random }) => this.#moves.restartOwner(random),
      allRestart: () => this.#moves.restartAll(),
      appKill: ({ random, forMs }) => {
        const app = random.pick(apps);
        return cluster.down(app, forMs, () => app.kill());
      },
      appPause: ({ random, forMs }) => this.#pause(random.pick(apps).process, forMs),
      appSuspend: ({ random, forMs }) => this.#suspend(random.pick(apps), forMs),
      appWallJump: ({ random }) => everyday.jumpTwice(random.pick(apps), random),
      writeTimeoutRaise: () => operators.raiseWriteTimeout(),
      writeTimeoutLower: ({ random }) => operators.lowerWriteTimeout(random, network),
    };
  }

  #pause(process: SimProcess | undefined, forMs: number): boolean {
    if (process === undefined || !process.isAlive || process.isPaused) return false;
    process.pause();
    this.#cluster.world.after(forMs, `${process.name} goes on`, () => process.resume());
    return true;
  }

  #suspend({ process }: Pick<AllocHost, 'process'>, forMs: number): boolean {
    if (process === undefined || !this.#pause(process, forMs)) return false;
    process.suspend(forMs);
    return true;
  }

  #anyHost(random: SeededRandom): string {
    const { stores, allocs, clients } = this.#cluster;
    return random.pick([...stores, ...allocs, ...clients]).name;
  }
}
