import type { SeededRandom } from '../harness/seeded-random.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimCluster } from './cluster.ts';
import type { StoreHost } from './store-host.ts';

/** The time that a busy process needs for each event, from slightly slow to almost stalled. */
const TURNS_MS = [0.05, 0.3, 1, 3] as const;

/** Injects everyday faults: reassigned addresses, overloaded machines, and dates that are set twice. */
export class EverydayFaults {
  readonly #cluster: SimCluster;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
  }

  /**
   * Restarts two stores or two AllocSvrs with each other's addresses. For `forMs`, each name resolves to the wrong
   * node.
   */
  swap(random: SeededRandom, forMs: number): boolean {
    const { allocs, founders } = this.#cluster;
    const kind: readonly (StoreHost | AllocHost)[] = random.chance(0.5) ? allocs : founders;
    const one = random.pick(kind);
    const other = random.pick(kind);
    if (one === other || !one.isUp || !other.isUp) return false;
    for (const host of [one, other]) this.#cluster.down(host, 50 + random.below(500), () => host.kill());
    for (const port of ['1', '2']) {
      this.#lead(`${one.name}:${port}`, `${other.name}:${port}`, forMs);
      this.#lead(`${other.name}:${port}`, `${one.name}:${port}`, forMs);
    }
    return true;
  }

  /** Stops a host and gives its address to a node of another cluster, which serves the same uids. */
  giveAway(host: StoreHost | AllocHost, forMs: number): boolean {
    const { foreign, allocs } = this.#cluster;
    if (foreign === undefined || !this.#cluster.down(host, forMs, () => host.kill())) return false;
    const isAlloc = allocs.some((alloc) => alloc === host);
    this.#lead(`${host.name}:1`, (isAlloc ? foreign.alloc : foreign.store).address, forMs);
    if (!isAlloc) this.#lead(`${host.name}:2`, foreign.store.peerAddress, forMs);
    return true;
  }

  /** Starves some processes of CPU, and in half of the cases also kills the leader. */
  starve(random: SeededRandom, forMs: number): boolean {
    const { stores, allocs, clients, leader } = this.#cluster;
    const turnMs = random.pick(TURNS_MS);
    for (const { process } of [...stores, ...allocs, ...clients])
      if (process !== undefined && random.chance(0.6)) process.busy({ turnMs, forMs });
    const leading = stores.find(({ node }) => node !== undefined && node === leader);
    if (leading !== undefined && random.chance(0.5)) this.#cluster.down(leading, forMs, () => leading.kill());
    return true;
  }

  /** Changes a machine's date, and shortly afterwards sets it back by half, all or twice as much. */
  jumpTwice({ machine }: Pick<AllocHost, 'machine'>, random: SeededRandom): boolean {
    const byMs = (random.chance(0.5) ? 1 : -1) * random.below(random.pick([1_000, 60_000, 86_400_000]));
    machine.jump(byMs);
    const rest = random.pick([1, 0.5, 2]);
    this.#cluster.world.after(1 + random.below(random.pick([20, 2_000])), 'the date is set again', () =>
      machine.jump(-byMs * rest),
    );
    return true;
  }

  #lead(address: string, to: string, forMs: number): void {
    const { net, world } = this.#cluster;
    net.lead(address, to);
    world.after(forMs, `${address} is found again`, () => {
      if (net.reachedAt(address) === to) net.lead(address, undefined);
    });
  }
}
