import type { StoreNode } from '../../src/store/node.ts';
import type { SimCluster } from './cluster.ts';
import type { DiskFaults } from './disk-faults.ts';
import type { StoreHost } from './store-host.ts';

const STEP_EVERY_MS = 300;
/** No disk is damaged for this long after a step, because a removal may still be undecided. */
const CHANGE_MS = 5_000;

/**
 * An operator replaces every founder with a machine at a new address, one at a time, while the other faults go on. Then
 * all AllocSvrs restart. Their config names only the founders, so they depend on the addresses that they saved.
 */
export class StoreReplacement {
  readonly #cluster: SimCluster;
  readonly #disks: DiskFaults;
  #state: 'idle' | 'running' | 'done' = 'idle';

  constructor(cluster: SimCluster, disks: DiskFaults) {
    this.#cluster = cluster;
    this.#disks = disks;
  }

  get isRunning(): boolean {
    return this.#state === 'running';
  }

  /** Returns false if it has been started before, or if another membership change may be undecided. */
  start(): boolean {
    if (this.#state !== 'idle' || this.#cluster.world.nowMs < this.#disks.changingUntilMs) return false;
    this.#state = 'running';
    this.#replaceNext();
    return true;
  }

  #replaceNext(): void {
    const cluster = this.#cluster;
    const old = cluster.founders.find(({ isRemoved }) => !isRemoved);
    if (old !== undefined) return this.#step({ old, successor: cluster.addStore() });
    this.#state = 'done';
    for (const host of [...cluster.founders, ...cluster.allocs]) host.kill();
    cluster.reached('stores.allReplaced');
  }

  #step(pair: { readonly old: StoreHost; readonly successor: StoreHost }): void {
    const cluster = this.#cluster;
    const { leader, world } = cluster;
    const { old, successor } = pair;
    this.#disks.changingUntilMs = world.nowMs + CHANGE_MS;
    if (leader !== undefined && this.#isForgotten(old, leader)) {
      old.isRemoved = true;
      old.kill();
      return this.#replaceNext();
    }
    if (this.#isReady(successor)) cluster.ask(`remove ${old.name}`, (node) => node.members.remove(old.name));
    else cluster.replaceDamaged();
    world.after(STEP_EVERY_MS, 'an operator replaces all stores', () => this.#step(pair));
  }

  /** An AllocSvr that is down during a whole replacement cannot find the stores again, so the operator waits for it. */
  #isReady(successor: StoreHost): boolean {
    return this.#disks.hurt.every(({ isRemoved }) => isRemoved) && this.#cluster.isInAllTables(successor);
  }

  /** Whether all remaining members have applied the removal. */
  #isForgotten(old: StoreHost, leader: StoreNode): boolean {
    const lists = (node: StoreNode, host: StoreHost): boolean =>
      node.state.members.some(({ name }) => name === host.name);
    return (
      !lists(leader, old) &&
      this.#cluster.stores.every((host) => !lists(leader, host) || (host.node !== undefined && !lists(host.node, old)))
    );
  }
}
