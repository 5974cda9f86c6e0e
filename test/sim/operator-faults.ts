import { SeqError } from '../../src/base/errors.ts';
import { NEWEST_LEVEL } from '../../src/model/cluster-level.ts';
import { parseAllocId, toSectionId } from '../../src/model/ids.ts';
import { keySectionCountOf } from '../../src/model/keys.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimCluster } from './cluster.ts';
import { counterAt, type CounterId } from './counter-id.ts';
import type { NetworkFaults } from './network-faults.ts';
import type { StoreHost } from './store-host.ts';

/** How long the removal of a member may stay undecided. */
const SHRINK_MS = 20_000;

/** The pause between the upgrades of two stores, and the time that a new leader needs to hear from every AllocSvr. */
const RESTART_EVERY_MS = 2_000;
const INFORMED_MS = 11_000;

const RAISED_WRITE_TIMEOUT_MAX_MS = 6_000;
/** How long writers get a mistaken write timeout before the operator lowers it. */
const MISTAKEN_TIMEOUT_FOR_MS = 1_000;
const SLOW_WRITE_EVERY_MS = 300;

/** Injects operator commands at arbitrary moments, including in the middle of other faults. */
export class OperatorFaults {
  readonly #cluster: SimCluster;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
  }

  transfer(to: string | undefined): boolean {
    this.#cluster.ask('transfer', (leader) => leader.transferLeader(to));
    return true;
  }

  grow(random: SeededRandom): boolean {
    const { stores, options, keptDown, world } = this.#cluster;
    const spare = stores.slice(options.storeCount).find((host) => !host.joins);
    if (spare === undefined) return false;
    spare.joins = true;
    keptDown.delete(spare.name);
    spare.start();
    world.after(1_000 + random.below(2_000), 'an operator adds', () => this.#cluster.replaceDamaged());
    return true;
  }

  /**
   * Removes a random store, unless `isHurt` says that a store is damaged or being replaced. The cluster would then lose
   * two members at once, which is more than the guarantees cover. Returns for how many ms no disk may be damaged, or 0
   * if no removal was requested.
   */
  shrink(random: SeededRandom, isHurt: boolean): number {
    const { leader, stores } = this.#cluster;
    if (leader === undefined || leader.raft.confState.voters.length <= 2 || isHurt) return 0;
    const host = random.pick(stores.filter(({ name }) => leader.state.members.some((member) => member.name === name)));
    if (!this.#staysReachableWithout(host)) return 0;
    this.#cluster.ask(`remove ${host.name}`, async (at) => {
      await at.members.remove(host.name);
      host.isRemoved = true;
    });
    return SHRINK_MS;
  }

  /** An operator does not remove the last store that some AllocSvr has heard of. */
  #staysReachableWithout(host: StoreHost): boolean {
    const cluster = this.#cluster;
    const others = cluster.stores.filter(
      (other) => other !== host && cluster.leader?.state.members.some(({ name }) => name === other.name),
    );
    return (
      cluster.options.learnsStores !== true ||
      others.some((other) => cluster.founders.includes(other) || cluster.isInAllTables(other))
    );
  }

  /** Restarts the process as a later version of the program. */
  upgrade(host: StoreHost | AllocHost, forMs: number): boolean {
    if (host.isUpgraded) return false;
    host.isUpgraded = true;
    return this.#cluster.down(host, Math.min(forMs, 1_000), () => ('drain' in host ? host.drain() : host.kill()));
  }

  /**
   * Completes an upgrade. Nodes that still run the older release restart with the new one, the stores one at a time.
   * Then an operator raises the cluster level.
   */
  raiseLevel(): boolean {
    const { stores, leader, world } = this.#cluster;
    if (leader === undefined || leader.state.level === NEWEST_LEVEL) return false;
    const older = stores.filter(({ isUp, isFirstRun }) => isUp && isFirstRun);
    for (const [at, host] of older.entries())
      world.after(
        at * RESTART_EVERY_MS,
        `${host.name} is upgraded`,
        () => void this.#cluster.down(host, 100, () => host.kill()),
      );
    world.after(older.length * RESTART_EVERY_MS + INFORMED_MS, 'an operator raises the level', () =>
      this.#cluster.ask('raise the level', (at) => at.level.raise({ reason: 'operator' })),
    );
    return true;
  }

  /** Moves sections, as `seqctl section move` does. */
  move(random: SeededRandom): boolean {
    const { allocs, options, leader } = this.#cluster;
    const allCount = options.sectionCount + keySectionCountOf(leader?.state.cluster?.keySlots);
    const first = random.below(allCount);
    this.moveTo(random.pick(allocs).name, { first, sectionCount: 1 + random.below(allCount - first) });
    return true;
  }

  moveTo(to: string, { first, sectionCount }: { readonly first: number; readonly sectionCount: number }): void {
    this.#cluster.ask('move', async (leader) => {
      const { state } = leader;
      const target = state.allocs.find(({ id }) => id === to);
      if (target === undefined || target.state !== 'joined') throw new SeqError('UNAVAILABLE', `${to} is not there`);
      const run = {
        firstSection: toSectionId(first),
        sectionCount,
        allocId: target.id,
        incarnation: target.incarnation,
      };
      const guard = { arbiterTerm: leader.raft.term, basedOn: state.version };
      await leader.propose({ type: 'planMove', ...guard, runs: [run], reason: 'operator', atMs: 0 });
    });
  }

  /** Triples the write timeout, up to a limit that keeps the end of a run short. */
  raiseWriteTimeout(): boolean {
    const { leader, lowestWriteTimeoutMs } = this.#cluster;
    const writeTimeoutMs = Math.min(RAISED_WRITE_TIMEOUT_MAX_MS, lowestWriteTimeoutMs * 3);
    if (leader === undefined || writeTimeoutMs <= lowestWriteTimeoutMs) return false;
    this.#cluster.ask('write timeout', (at) =>
      at.propose({ type: 'raiseWriteTimeout', writeTimeoutMs, reason: 'operator', atMs: 0 }),
    );
    return true;
  }

  /**
   * Raises the write timeout by mistake, perhaps during an earlier lowering. Then lowers it to its initial value, which
   * the writers of plain numbers rely on. An owner may miss the lowering, and the leader may change during it.
   */
  lowerWriteTimeout(random: SeededRandom, network: NetworkFaults): boolean {
    const cluster = this.#cluster;
    const { leader, world, firstWriteTimeoutMs } = cluster;
    if (leader === undefined || firstWriteTimeoutMs >= RAISED_WRITE_TIMEOUT_MAX_MS) return false;
    const change = (type: 'raiseWriteTimeout' | 'lowerWriteTimeout', writeTimeoutMs: number): void =>
      cluster.ask(type, (at) => at.propose({ type, writeTimeoutMs, reason: 'operator', atMs: 0 }));
    const isLowering = leader.state.cluster?.grantMs !== undefined;
    const [isSmallRaise, cutsOwner, changesLeader] = [
      random.chance(0.7) && isLowering,
      random.chance(0.4),
      random.chance(0.2),
    ];
    if (isLowering) cluster.reached('timeout.raisedWhileLowering');
    else if (leader.state.audit.some(({ kind }) => kind === 'lowerWriteTimeout'))
      cluster.reached('timeout.raisedAfterLowering');
    change('raiseWriteTimeout', RAISED_WRITE_TIMEOUT_MAX_MS / (isSmallRaise ? 2 : 1));
    const uid = cluster.syncedCounters[0]!;
    for (let atMs = 0; atMs < MISTAKEN_TIMEOUT_FOR_MS + cluster.options.leaseMs; atMs += SLOW_WRITE_EVERY_MS)
      world.after(atMs, 'a slow writer reserves', () => this.#writeSlowly(uid));
    world.after(MISTAKEN_TIMEOUT_FOR_MS, 'an operator lowers the write timeout', () => {
      // The last uid has writers and readers.
      const owner = cluster.leader?.state.sections[cluster.options.sectionCount - 1]?.owner?.allocId;
      if (owner !== undefined && cutsOwner && network.lateReplies(owner, { byMs: 0, forMs: 0 }))
        cluster.reached('timeout.missedByOwner');
      change('lowerWriteTimeout', firstWriteTimeoutMs);
      if (changesLeader)
        world.after(random.below(MISTAKEN_TIMEOUT_FOR_MS), 'the leader changes', () => void this.transfer(undefined));
    });
    return true;
  }

  /** Reserves a number whose record may appear until the last moment that its owner granted. */
  #writeSlowly(counter: CounterId): void {
    const { apps, world, reading } = this.#cluster;
    const { client, process } = apps[0]?.app ?? {};
    if (client === undefined || process?.isAlive !== true || process.isPaused) return;
    counterAt(client, counter)
      .reserve()
      .then(
        ({ seq, lastsMs }) =>
          reading.hold({ counter, seq, writer: process.name, dueMs: world.nowMs + lastsMs / process.machine.rate }),
        (error: unknown) => error instanceof SeqError || this.#cluster.onBug(process.name, error),
      );
  }

  /**
   * Sets the lease to one, two or three times its initial length. It is never shorter, so AllocSvrs still renew in
   * time.
   */
  changeLease(random: SeededRandom): boolean {
    const { leaseMs, driftPpm, marginMs } = this.#cluster.options;
    const lease = { leaseMs: leaseMs * random.pick([1, 1, 2, 3]), driftPpm, marginMs };
    this.#cluster.ask('lease', (leader) => leader.propose({ type: 'setLease', lease, reason: 'operator', atMs: 0 }));
    return true;
  }

  /** Removes an AllocSvr from the cluster, even if it is still running. */
  removeAlloc({ name }: AllocHost): boolean {
    this.#cluster.ask(`remove ${name}`, (leader) =>
      leader.propose({ type: 'removeAlloc', allocId: parseAllocId(name), reason: 'operator', atMs: 0 }),
    );
    return true;
  }

  pauseArbiter(forMs: number): boolean {
    const cluster = this.#cluster;
    cluster.mayPauseArbiter = true;
    cluster.setArbiterPaused(true);
    cluster.world.after(forMs, 'the arbiter goes on', () => {
      cluster.mayPauseArbiter = false;
      cluster.setArbiterPaused(false);
    });
    return true;
  }
}
