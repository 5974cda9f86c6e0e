import { Stopper } from '../../base/cancellation.js';
import { type Clock, sleep } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import { bigOf } from '../../base/uint64.js';
import { contains, type Grid, gridOf, isSameGeometry, locate, offsetIn, showGeometry } from '../../model/geometry.js';
import { type SectionId, toUid, type Uid } from '../../model/ids.js';
import { patchTable, type RoutingDelta } from '../../model/routing-delta.js';
import { type Owner, RoutingIndex, type RoutingTable } from '../../model/routing.js';
import { isNewer, NO_VERSION, type Version } from '../../model/version.js';
import type { CallOptions } from '../../rpc/client/channel.js';
import { isSameCluster, misdirected } from '../../rpc/misdirected.js';

/** The newest routing table that any reply brought. Invariant: its version never goes back. */
export class RoutingCache {
  /** Undefined until a table named one. */
  #clusterId: string | undefined;
  #index: RoutingIndex | undefined;
  /** The geometry of a set never changes. */
  #grid: Grid | undefined;

  /** `clusterId`: the cluster that is meant, when it is known beforehand. */
  constructor(clusterId?: string) {
    this.#clusterId = clusterId;
  }

  /** The cluster of this set, 32 hex digits: the first that was named, or the one that it became by a restore. */
  get clusterId(): string | undefined {
    return this.#clusterId;
  }

  get table(): RoutingTable | undefined {
    return this.#index?.table;
  }

  /** NO_VERSION while there is no table. */
  get version(): Version {
    return this.#index?.table.version ?? NO_VERSION;
  }

  /**
   * The address of the AllocSvr that serves the uid; undefined without a table, or while nobody owns its section.
   * Throws INVALID_ARGUMENT when a table is known and the uid lies outside its set.
   */
  pick(uid: Uid): string | undefined {
    return this.ownerOf(uid)?.alloc?.address;
  }

  /** As pick(), with all that the table says; undefined only without a table. */
  ownerOf(uid: Uid): Owner | undefined {
    return this.#index?.ownerOf(locate(this.#index.table.geometry, uid).section);
  }

  /** As ownerOf(), of a uid in halves of 32 bits; undefined also when it lies outside the set. */
  ownerAt(low: number, high: number): Owner | undefined {
    const section = this.sectionAt(low, high);
    return section < 0 ? undefined : this.#index?.ownerOf(section as SectionId);
  }

  /** The owner's place among the table's allocs; -1: no table, outside the set, or nobody. */
  allocAt(low: number, high: number): number {
    const section = this.sectionAt(low, high);
    return section < 0 ? -1 : (this.#index?.runOf(section as SectionId).alloc ?? -1);
  }

  /** The section of a uid in halves of 32 bits; -1: no table, or outside the set. */
  sectionAt(low: number, high: number): number {
    if (this.#grid === undefined) return -1;
    const offset = offsetIn(this.#grid, low, high);
    return offset < 0 ? this.#farSection(bigOf(low, high)) : Math.floor(offset / this.#grid.uidsPerSection);
  }

  /** Of a uid that numbers cannot tell from its neighbours. */
  #farSection(uid: bigint): number {
    const { table } = this;
    const parsed = toUid(uid);
    return table === undefined || !contains(table.geometry, parsed) ? -1 : locate(table.geometry, parsed).section;
  }

  /**
   * True when the table was newer and is now the one in use; an older or equal one is dropped.
   * Throws UNAVAILABLE, `misdirected`, for a table of another cluster, whose numbers must never be mixed with ours.
   * Throws PROTOCOL for a newer table of another geometry: geometry is fixed for the life of a cluster, so this one
   * belongs to another cluster, too.
   */
  absorb(table: RoutingTable): boolean {
    this.#requireCluster(table);
    if (this.#index !== undefined) {
      if (!isNewer(table.version, this.#index.table.version)) return false;
      const { geometry } = this.#index.table;
      if (!isSameGeometry(geometry, table.geometry)) {
        throw new SeqError(
          'PROTOCOL',
          `a table of another cluster: its set is ${showGeometry(table.geometry)}, the one in use is ${showGeometry(geometry)}`,
        );
      }
    }
    this.#index = new RoutingIndex(table);
    this.#grid ??= gridOf(table.geometry);
    this.#clusterId = table.clusterId ?? this.#clusterId;
    return true;
  }

  /** A table without a name is one of 0.1.0. */
  #requireCluster({ clusterId, formerClusterIds = [] }: RoutingTable): void {
    if (clusterId === undefined || this.#clusterId === undefined || isSameCluster(this.#clusterId, { clusterId, formerClusterIds })) return;
    throw misdirected('cluster', `it is of cluster ${clusterId}, and this client means ${this.#clusterId}`);
  }

  /**
   * As absorb(), for what changed since a table. 'misfit': it is newer, but changes another table than the one in use, so
   * only a whole table helps.
   */
  absorbDelta(delta: RoutingDelta): boolean | 'misfit' {
    const { table } = this;
    if (!isNewer(delta.version, this.version)) return false;
    const patched = table && patchTable(table, delta);
    return patched === undefined ? 'misfit' : this.absorb(patched);
  }

  /** The name of the node that the table has at an address; undefined: none, as for a port that stands for several nodes. */
  nameAt(address: string): string | undefined {
    const { table } = this;
    return table?.allocs.find((alloc) => alloc.address === address)?.id ?? table?.stores.find((store) => store.address === address)?.name;
  }

  /** Every address that the table names. */
  addresses(): string[] {
    const { table } = this;
    return table === undefined ? [] : [...table.allocs, ...table.stores].map(({ address }) => address);
  }
}

/** How long one node may take to tell its table, in ms. */
const ASK_MAX_MS = 1_000;
/** A node that has not answered for this long gets company, in ms: dead seeds must not add up. */
const HEDGE_MS = 100;
/** Fetches begin at least this far apart, in ms, however many calls wait for a newer table. */
const EVERY_MIN_MS = 50;
/** How many nodes of the table one refresh asks at most, besides the seeds. */
const KNOWN_NODES_MAX = 8;

export interface RouteRefreshOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** Asks one node for its table. */
  readonly ask: (address: string, options: CallOptions) => Promise<void>;
  readonly seeds: () => readonly string[];
  /** The addresses of the table in use. */
  readonly known: () => readonly string[];
  /** Nodes that answered badly last time come last. */
  readonly isFailing: (address: string) => boolean;
  /** No node told its table. */
  readonly onFailure: () => void;
}

/** Fetches the routing table from any node that answers; at most one fetch at a time, shared by all who ask. */
export class RouteRefresh {
  readonly #options: RouteRefreshOptions;
  readonly #stopper = new Stopper();
  #running: Promise<SeqError | undefined> | undefined;
  #startedAtMs = Number.NEGATIVE_INFINITY;
  /** Fetches that have begun. */
  count = 0;

  constructor(options: RouteRefreshOptions) {
    this.#options = options;
  }

  /**
   * Resolves with undefined once one node has answered, or with an error once all have failed: a retryable one when
   * there is one, and definite always, for asking the way hands nothing out. It is `misdirected` only when every node is one of another cluster.
   */
  refresh(): Promise<SeqError | undefined> {
    this.#running ??= this.#fetchInTurn().finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  get isRunning(): boolean {
    return this.#running !== undefined;
  }

  /** Ends a fetch that is going on. */
  close(): void {
    this.#stopper.abort(new SeqError('CLOSED', 'the client was closed'));
  }

  async #fetchInTurn(): Promise<SeqError | undefined> {
    const { clock } = this.#options;
    const earlyMs = this.#startedAtMs + EVERY_MIN_MS - clock.nowMs();
    if (earlyMs > 0) await sleep(clock, earlyMs, this.#stopper);
    this.#startedAtMs = clock.nowMs();
    this.count += 1;
    const error = await this.#fetch();
    if (error !== undefined) this.#options.onFailure();
    return error;
  }

  #fetch(): Promise<SeqError | undefined> {
    const { clock, ask } = this.#options;
    const queue = this.#candidates();
    const stopper = this.#stopper;
    /** Ends the questions that are still open when one is answered, or when the client closes. */
    const signal = new Stopper();
    return new Promise((resolve, reject) => {
      let isOver = false;
      let openCount = 0;
      let lastError: SeqError | undefined;
      let cancelHedge = (): void => undefined;
      const onClose = (): void => signal.abort(stopper.reason);
      const finish = (outcome: () => void): void => {
        isOver = true;
        cancelHedge();
        stopper.removeEventListener('abort', onClose);
        outcome();
        signal.abort(undefined);
      };
      const askNext = (): void => {
        cancelHedge();
        if (isOver) return;
        const address = queue.shift();
        if (address === undefined) {
          if (openCount === 0) finish(() => resolve(lastError));
          return;
        }
        openCount++;
        cancelHedge = clock.after(HEDGE_MS, askNext);
        ask(address, { timeoutMs: ASK_MAX_MS, signal }).then(
          () => finish(() => resolve(undefined)),
          (thrown: unknown) => {
            openCount--;
            // The fetch is over and this is the echo of its end.
            if (isOver) return;
            if (!(thrown instanceof SeqError)) return finish(() => reject(thrown));
            // One refusal does not settle the matter while another node may still come up.
            const isWorse = lastError !== undefined && (!thrown.retryable || thrown.misdirected !== undefined);
            if (!isWorse) lastError = thrown.with({ definite: true });
            if (stopper.aborted) finish(() => resolve(lastError));
            else askNext();
          },
        );
      };
      stopper.addEventListener('abort', onClose);
      if (stopper.aborted) onClose();
      askNext();
    });
  }

  /** All seeds and some nodes of the table, in random order, the ones that failed last time at the end. */
  #candidates(): string[] {
    const { seeds, known, isFailing, random } = this.#options;
    const some = shuffle(random, known()).sort((one, other) => Number(isFailing(one)) - Number(isFailing(other)));
    const all = shuffle(random, [...new Set([...some.slice(0, KNOWN_NODES_MAX), ...seeds()])]);
    return all.sort((one, other) => Number(isFailing(one)) - Number(isFailing(other)));
  }
}

function shuffle<Item>(random: Random, items: readonly Item[]): Item[] {
  const shuffled = [...items];
  for (let last = shuffled.length - 1; last > 0; last--) {
    const other = random.below(last + 1);
    const item = shuffled[last];
    const swapped = shuffled[other];
    if (item === undefined || swapped === undefined) break;
    shuffled[last] = swapped;
    shuffled[other] = item;
  }
  return shuffled;
}
