import type { Geometry } from '../../../src/model/geometry.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import type { SeededRandom } from '../../harness/seeded-random.ts';
import { AllocHost } from '../alloc-host.ts';
import { keySlotsOf } from '../counter-id.ts';
import { StoreHost } from '../store-host.ts';
import type { Site } from './site.ts';

const RESTART_MS = 200;
/** The servers of a cluster start within one of these times, in random order. */
const START_SPREADS_MS = [1, 300, 3_000] as const;

type Host = StoreHost | AllocHost;

/** The settings in a cluster's config files. */
export interface ClusterConfig {
  readonly clusterId: string;
  readonly geometry: Geometry;
  readonly hasKeySlots: boolean;
  /**
   * The stores are called `PREFIX-s1`, and so on. A name is also an address, so equal prefixes mean equal addresses.
   */
  readonly storePrefix: string;
  readonly allocPrefix: string;
  /** The AllocSvrs have `cluster` in their files. Otherwise only their data directories remember it. */
  readonly pinsAllocs: boolean;
}

/** The servers of one cluster, with a supervisor that restarts those that should run. */
export class Deployment {
  readonly config: ClusterConfig;
  readonly stores: readonly StoreHost[];
  readonly allocs: readonly AllocHost[];
  readonly #site: Site;
  /** For each host that should run, the function that cancels the supervisor's next check. */
  readonly #checks = new Map<Host, () => void>();

  /** All data directories start empty, except those of `allocs`, which are taken over with a new config. */
  constructor(site: Site, config: ClusterConfig, allocs?: readonly AllocHost[]) {
    this.#site = site;
    this.config = config;
    this.stores = newStores(site, config);
    const stores = this.stores.map(({ address }) => address);
    for (const alloc of allocs ?? []) alloc.configure({ clusterId: config.clusterId, stores });
    this.allocs = allocs ?? newAllocs(site, config, stores);
  }

  get hosts(): readonly Host[] {
    return [...this.stores, ...this.allocs];
  }

  get addresses(): readonly string[] {
    return this.hosts.map(({ address }) => address);
  }

  get leader(): StoreNode | undefined {
    return this.stores.find(({ node }) => node?.isLeading === true && node.state.cluster !== undefined)?.node;
  }

  /** Whether there is a leader and every AllocSvr has registered. */
  get isReady(): boolean {
    return this.leader !== undefined && this.allocs.every(({ node }) => node !== undefined);
  }

  start(random: SeededRandom, hosts = this.hosts): void {
    const spreadMs = random.pick(START_SPREADS_MS);
    for (const host of hosts) this.#supervise(host, random.below(spreadMs));
  }

  /** Kills the hosts, which stay down. */
  stop(hosts = this.hosts): void {
    for (const host of hosts) {
      this.#checks.get(host)?.();
      this.#checks.delete(host);
      host.kill();
    }
  }

  /** Stops the AllocSvrs with SIGTERM, so that they save their counters. */
  async drain(): Promise<void> {
    for (const alloc of this.allocs) {
      this.#checks.get(alloc)?.();
      alloc.drain();
    }
    await this.#site.until(30_000, () => this.allocs.every(({ isUp }) => !isUp));
    this.stop(this.allocs);
  }

  #supervise(host: Host, delayMs: number): void {
    this.#checks.get(host)?.();
    const cancel = this.#site.desk.clock.after(delayMs, () => {
      host.start();
      this.#supervise(host, RESTART_MS);
    });
    this.#checks.set(host, cancel);
  }
}

function newStores(site: Site, { clusterId, geometry, hasKeySlots, storePrefix }: ClusterConfig): StoreHost[] {
  const { options, world, net, listeners } = site;
  const { storeCount, leaseMs, driftPpm, marginMs, heartbeatMs, electionMinMs, keepLogEntries } = options;
  const settings = {
    clusterId,
    geometry,
    lease: { leaseMs, driftPpm, marginMs },
    raiseBy: BigInt(options.raiseBy),
    // Each bootstrap draws a new hash secret.
    keySlots: hasKeySlots ? keySlotsOf({ ...options, seed: world.fork().below(2 ** 31) }) : undefined,
    writeTimeoutMs: undefined,
    heartbeatMs,
    electionMinMs,
    keepLogEntries,
    isFoundedByOlder: false,
  };
  const members = namesOf(`${storePrefix}-s`, storeCount).map((name, at) => ({
    id: at + 1,
    name,
    address: `${name}:1`,
    peerAddress: `${name}:2`,
  }));
  return members.map(
    ({ id, name }) =>
      new StoreHost({
        name,
        nodeId: id,
        machine: site.newMachine(),
        world,
        net,
        listeners,
        settings,
        members,
        witness: site,
      }),
  );
}

function newAllocs(
  site: Site,
  { clusterId, allocPrefix, pinsAllocs }: ClusterConfig,
  stores: readonly string[],
): AllocHost[] {
  const { options, world, net, listeners } = site;
  const { renewEveryMs, raiseAheadMs } = options;
  const config = {
    zone: '',
    clusterId: pinsAllocs ? clusterId : undefined,
    stores,
    savesStores: true,
    renewEveryMs,
    raiseAheadMs,
  };
  return namesOf(`${allocPrefix}-a`, options.allocCount).map(
    (name) => new AllocHost(name, site.newMachine(), { ...config, world, net, listeners, witness: site }),
  );
}

function namesOf(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${at + 1}`);
}
