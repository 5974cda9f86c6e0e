import { assert } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import { quote } from '../../base/quote.ts';
import { toBigInt } from '../../base/uint64.ts';
import {
  contains,
  type NumericGeometry,
  toNumericGeometry,
  isSameGeometry,
  locate,
  offsetIn,
  sectionCountOf,
  showGeometry,
} from '../../model/geometry.ts';
import { type Founding, foundingMismatch, identityOf, isSameCluster } from '../../model/identity.ts';
import { type SectionId, toUid, type Uid } from '../../model/ids.ts';
import {
  isSameKeySlots,
  KEY_BYTES_MAX,
  keySlotOf,
  type KeySlots,
  keysNotServedError,
  servedKeySlotsOf,
  writeText,
} from '../../model/keys.ts';
import { patchTable, type RoutingDelta } from '../../model/routing-delta.ts';
import { gatewayAddressOf, type Owner, RoutingIndex, type RoutingTable } from '../../model/routing.ts';
import { isNewer, isSame, NO_VERSION, type Version } from '../../model/version.ts';
import { misdirected } from '../../rpc/misdirected.ts';

/** Names a counter: a parsed uid, which is always a bigint, or a validated key. */
export type Target = Uid | string;

/** Holds a key while it is hashed. */
const KEY_BYTES = Buffer.alloc(KEY_BYTES_MAX);

/** Holds the newest routing table received so far. Invariant: the version never decreases within one cluster. */
export class RoutingCache {
  /** `undefined` until the options or a table name the cluster. */
  #clusterId: string | undefined;
  #founding: Founding | undefined;
  #index: RoutingIndex | undefined;
  /** Whether the cached table is from a cluster that is no longer the expected one. */
  #isReplaced = false;
  /** The geometry of a set never changes. */
  #grid: NumericGeometry | undefined;
  /** `undefined` if the set serves no keys. */
  #keySlots: KeySlots | undefined;
  #firstKeySection = 0;
  #keySlotsVersion = 0;

  /** `clusterId` is the expected cluster, if it is known in advance. */
  constructor(clusterId?: string) {
    this.#clusterId = clusterId;
  }

  /** The set's cluster id (32 hex digits). It changes only when the cluster is restored under a new id. */
  get clusterId(): string | undefined {
    return this.#clusterId;
  }

  /** The founding of the cached table, or the one that the set map names. */
  get founding(): Founding | undefined {
    return this.#founding;
  }

  get table(): RoutingTable | undefined {
    return this.#index?.table;
  }

  /** NO_VERSION while there is no table of the expected cluster. */
  get version(): Version {
    return this.#index === undefined || this.#isReplaced ? NO_VERSION : this.#index.table.version;
  }

  /**
   * Accepts only this cluster and its successors from now on. Returns false if nothing changes, because the cached
   * table is from one of them.
   */
  expect(clusterId: string, founding?: Founding): boolean {
    const held = this.#index === undefined || this.#isReplaced ? undefined : identityOf(this.#index.table);
    if (
      held !== undefined &&
      isSameCluster(clusterId, held) &&
      (founding && foundingMismatch(founding, held)) === undefined
    )
      return false;
    this.#clusterId = clusterId;
    this.#founding = founding ?? this.#founding;
    this.#isReplaced = true;
    return true;
  }

  get hasKeys(): boolean {
    return this.#keySlots !== undefined;
  }

  /**
   * Counts the changes of the key slots. A cluster that is restored from a snapshot without slots gets a new hash, so a
   * slot identifies a counter only together with this number.
   */
  get keySlotsVersion(): number {
    return this.#keySlotsVersion;
  }

  /**
   * Returns the address of the counter's owner, or `undefined` if there is no table or no owner. Throws
   * INVALID_ARGUMENT if the table shows that a uid is outside the set, or that the set serves no keys.
   */
  pick(target: Target): string | undefined {
    return this.ownerOf(target)?.alloc?.address;
  }

  /** Returns the table's entry for the counter, or `undefined` if there is no table. Throws like pick(). */
  ownerOf(target: Target): Owner | undefined {
    if (this.#index === undefined) return undefined;
    if (typeof target === 'string') return this.ownerOfSlot(this.slotOf(target), this.#keySlotsVersion);
    return this.#index.ownerOf(locate(this.#index.table.geometry, target).section);
  }

  /** Returns the section of a counter, or -1 if there is no table. Throws like pick(). */
  sectionOf(target: Target): number {
    if (this.#index === undefined) return -1;
    if (typeof target === 'string') return this.sectionOfSlot(this.slotOf(target), this.#keySlotsVersion);
    return locate(this.#index.table.geometry, target).section;
  }

  /** Returns the address of a section's owner, or `undefined` if the section is -1 or has no owner. */
  addressOf(section: number): string | undefined {
    const alloc = this.allocOf(section);
    return alloc < 0 ? undefined : this.table?.allocs[alloc]?.address;
  }

  /** Hashes a key, only to route and check calls. Needs a table. Throws INVALID_ARGUMENT if the set serves no keys. */
  slotOf(key: string): number {
    assert(this.#index !== undefined, 'a key is hashed only after a table has arrived');
    if (this.#keySlots === undefined) throw keysNotServedError(this.#index.table);
    return keySlotOf(this.#keySlots, KEY_BYTES, 0, writeText(key, KEY_BYTES, 0));
  }

  /** Returns the section of a key slot, or -1 if the slot was computed under another keySlotsVersion. */
  sectionOfSlot(slot: number, version: number): number {
    if (this.#keySlots === undefined || version !== this.#keySlotsVersion) return -1;
    return this.#firstKeySection + Math.floor(slot / this.#keySlots.slotsPerSection);
  }

  ownerOfSlot(slot: number, version: number): Owner | undefined {
    const section = this.sectionOfSlot(slot, version);
    return section < 0 ? undefined : this.#index?.ownerOf(section as SectionId);
  }

  /** Looks up a uid given as 32-bit halves. Returns `undefined` if there is no table or the uid is outside the set. */
  ownerAt(low: number, high: number): Owner | undefined {
    const section = this.sectionAt(low, high);
    return section < 0 ? undefined : this.#index?.ownerOf(section as SectionId);
  }

  /** Returns the owner's index in `table.allocs`, or -1 if the section is -1 or has no owner. */
  allocOf(section: number): number {
    return section < 0 ? -1 : (this.#index?.rangeOf(section as SectionId).alloc ?? -1);
  }

  /** Returns the section of a uid given as 32-bit halves, or -1 if there is no table or the uid is outside the set. */
  sectionAt(low: number, high: number): number {
    if (this.#grid === undefined) return -1;
    const offset = offsetIn(this.#grid, low, high);
    return offset < 0 ? this.#sectionOfBigUid(toBigInt(low, high)) : Math.floor(offset / this.#grid.uidsPerSection);
  }

  /** Falls back to bigint arithmetic for a uid whose offset a `number` cannot represent exactly. */
  #sectionOfBigUid(uid: bigint): number {
    const { table } = this;
    const parsed = toUid(uid);
    return table === undefined || !contains(table.geometry, parsed) ? -1 : locate(table.geometry, parsed).section;
  }

  /**
   * Replaces the cached table if the given one is newer or from a restored cluster, and returns whether it did.
   *
   * Numbers of different clusters must never be mixed. Throws UNAVAILABLE (`misdirected`) if the table names another
   * cluster. Throws PROTOCOL if a newer table has a different geometry, which is fixed for the life of a cluster.
   */
  apply(table: RoutingTable): boolean {
    this.#requireCluster(table);
    // Generations come from clocks, so one that began after the snapshot may be above that of the restore.
    const known = table.clusterId === this.table?.clusterId ? this.version : NO_VERSION;
    if (this.#index !== undefined) {
      // Gateways serve the same versions, so this is how a client moves to another one.
      const [from, to] = [gatewayAddressOf(this.table), gatewayAddressOf(table)];
      const isOtherGateway = from !== undefined && to !== undefined && from !== to && isSame(table.version, known);
      if (!isNewer(table.version, known) && !isOtherGateway) return false;
      const { geometry } = this.#index.table;
      if (!isSameGeometry(geometry, table.geometry)) {
        throw new SeqError(
          'PROTOCOL',
          'a table of another cluster: ' +
            `its set is ${showGeometry(table.geometry)}, the one in use is ${showGeometry(geometry)}`,
        );
      }
    }
    this.#applyKeySlots(table, known);
    this.#index = new RoutingIndex(table);
    this.#isReplaced = false;
    this.#grid ??= toNumericGeometry(table.geometry);
    this.#clusterId = table.clusterId;
    this.#founding = identityOf(table);
    return true;
  }

  /** Throws PROTOCOL if the hash changes within a generation, because every key would move to another counter. */
  #applyKeySlots(table: RoutingTable, known: Version): void {
    const slots = servedKeySlotsOf(table);
    if (isSameKeySlots(this.#keySlots, slots)) return;
    if (this.#keySlots !== undefined && slots !== undefined && table.version.generation === known.generation)
      throw new SeqError('PROTOCOL', 'a table of another cluster: its key slots differ from those in use');
    this.#keySlots = slots;
    this.#keySlotsVersion += 1;
    this.#firstKeySection = sectionCountOf(table.geometry);
  }

  /**
   * Accepts the known cluster and clusters restored from it. A second restore of the same snapshot is rejected, because
   * its bump may not cover the numbers that the first has allocated.
   */
  #requireCluster(table: RoutingTable): void {
    const found = identityOf(table);
    if (found === undefined)
      throw misdirected('cluster', 'the node reports no cluster id: upgrade all servers and gateways');
    const expected = this.#clusterId;
    if (expected === undefined) return;
    const { founding } = this;
    if (!isSameCluster(expected, found))
      throw misdirected(
        'cluster',
        `the node belongs to cluster ${found.clusterId}, but this client expects ${expected}`,
      );
    const mismatch = founding && foundingMismatch(founding, found);
    if (mismatch !== undefined) throw misdirected('cluster', mismatch);
  }

  /**
   * Applies a delta if it is newer, and returns whether it did. Returns 'mismatch' if the delta is newer but based on a
   * different table, in which case the client needs the full table.
   */
  applyDelta(delta: RoutingDelta): boolean | 'mismatch' {
    const { table } = this;
    if (!isNewer(delta.version, this.version)) return false;
    const patched = table && patchTable(table, delta);
    return patched === undefined ? 'mismatch' : this.apply(patched);
  }

  /** Returns the name of the node at an address, or `undefined` if the table has none there (a proxy, for example). */
  nameAt(address: string): string | undefined {
    const table = this.#isReplaced ? undefined : this.table;
    return (
      table?.allocs.find((alloc) => alloc.address === address)?.id ??
      table?.stores.find((store) => store.address === address)?.name
    );
  }

  /** Every address that the table names. */
  addresses(): string[] {
    const { table } = this;
    return table === undefined ? [] : [...table.allocs, ...table.stores].map(({ address }) => address);
  }

  hasSectionsAt(address: string): boolean {
    const { allocs = [], runs = [] } = this.table ?? {};
    return runs.some(({ alloc }) => alloc !== undefined && allocs[alloc]?.address === address);
  }
}

/** Names a counter in a message. */
export function showTarget(target: Target): string {
  return typeof target === 'string' ? `key ${quote(target)}` : `uid ${target}`;
}

/** Tracks which of a set's nodes failed their last request. */
export class NodeHealth {
  readonly #failing = new Set<string>();
  readonly #answered = new Set<string>();
  readonly #onChange: (address: string, error: SeqError | undefined) => void;
  #isClosed = false;

  constructor(onChange: (address: string, error: SeqError | undefined) => void) {
    this.#onChange = onChange;
  }

  isFailing(address: string): boolean {
    return this.#failing.has(address);
  }

  hasEverAnswered(address: string): boolean {
    return this.#answered.has(address);
  }

  /** Records the outcome of a request. `error` is `undefined` if the node responded. */
  readonly record = (address: string, error: SeqError | undefined): void => {
    if (error === undefined) this.#answered.add(address);
    if (this.#isClosed || this.#failing.has(address) === (error !== undefined)) return;
    if (error === undefined) this.#failing.delete(address);
    else this.#failing.add(address);
    this.#onChange(address, error);
  };

  /** Forgets the nodes that have left the table, which bounds the memory used. */
  keepOnly(inUse: ReadonlySet<string>): void {
    for (const addresses of [this.#failing, this.#answered])
      for (const address of addresses) if (!inUse.has(address)) addresses.delete(address);
  }

  /** Ignores all further outcomes, because closing the client fails its requests. */
  close(): void {
    this.#isClosed = true;
  }
}
