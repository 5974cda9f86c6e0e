import type { SetEntry } from '../../src/model/sets.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimCluster } from './cluster.ts';
import { CLUSTER_ID, type StoreHost } from './store-host.ts';

const SECOND_CLUSTER_ID = '5e95eed0000000000000000000000003';
/** The only uid of the second set, far above those of the home set. */
export const SECOND_SET_UID = 2n ** 40n;
const PUBLISH_EVERY_MS = 500;

/**
 * A second set of one store and one AllocSvr. Clients cannot reach its store, so when the AllocSvr moves, every address
 * that they know is dead, and only the home set's map names the new one.
 */
export class SecondSet {
  readonly store: StoreHost;
  readonly alloc: AllocHost;
  readonly #cluster: SimCluster;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
    const geometry = { firstUid: SECOND_SET_UID, lastUid: SECOND_SET_UID, uidsPerSection: 1 };
    const { store, alloc } = cluster.newSmallCluster('o', {
      clusterId: SECOND_CLUSTER_ID,
      geometry,
      keySlots: undefined,
    });
    this.store = store;
    this.alloc = alloc;
    cluster.net.firewall = { host: store.name, admitted: alloc.name };
  }

  get hasMoved(): boolean {
    return this.alloc.port > 1;
  }

  /** Keeps both nodes running, and the home set's map up to date. */
  run(): void {
    this.store.start();
    this.alloc.start();
    this.#publish();
    this.#cluster.world.after(PUBLISH_EVERY_MS, 'an operator checks the set map', () => this.run());
  }

  /** Kills the AllocSvr, which then restarts at an address that it has never used. */
  move(): boolean {
    this.alloc.kill();
    this.alloc.port += 1;
    return true;
  }

  #publish(): void {
    const cluster = this.#cluster;
    const home = cluster.leader?.state.cluster;
    if (home === undefined || home.sets.sets[1]?.seeds[0] === this.alloc.address) return;
    const { firstUid, lastUid } = home.geometry;
    const entries: SetEntry[] = [
      { name: 'home', firstUid, lastUid, seeds: cluster.allocs.map(({ address }) => address), clusterId: CLUSTER_ID },
      {
        name: 'second',
        firstUid: SECOND_SET_UID,
        lastUid: SECOND_SET_UID,
        seeds: [this.alloc.address],
        clusterId: SECOND_CLUSTER_ID,
      },
    ];
    const basedOn = home.sets.version;
    const sets = { version: basedOn + 1, home: 'home', sets: entries };
    cluster.ask('set map', (leader) =>
      leader.propose({ type: 'setSets', basedOn, sets, isCopy: false, reason: 'operator', atMs: 0 }),
    );
  }
}
