import { SeqError } from '../../base/errors.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import { contains } from '../../model/geometry.js';
import type { Uid } from '../../model/ids.js';
import type { RoutingTable } from '../../model/routing.js';
import { NO_SETS, type SetEntry, type SetMap, setOf } from '../../model/sets.js';
import type { Version } from '../../model/version.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import type { ClientFigures } from '../metrics.js';
import { type ClientConfig, SET_CALLS_IN_FLIGHT_MAX } from '../options.js';
import type { Auditor } from '../order-checker.js';
import { type CallScope, needTable, persist, type Way } from '../retry.js';
import { Attempts } from '../transport/attempt.js';
import type { Lane } from '../transport/stream.js';
import { RouteRefresh, RoutingCache } from './table.js';

/** What a caller is told to wait, in ms, when too many calls are in flight. */
const BUSY_RETRY_AFTER_MS = 100;

/** What counts and checks the calls of one client, to all sets. */
export interface Watching {
  readonly figures: ClientFigures;
  /** Undefined: nobody watches the order. */
  readonly auditor: Auditor | undefined;
}

export interface LinkEvents {
  onTable(table: RoutingTable, previous: Version): void;
  onSets(sets: SetMap): void;
  onEndpoint(address: string, error: SeqError | undefined): void;
}

/**
 * One client's way to one set: its table, its connections, its queues. Sets share nothing, so a set that is down holds up
 * nobody who calls on another.
 */
export class SetLink {
  readonly cache: RoutingCache;
  readonly attempts: Attempts;
  readonly way: Way;
  readonly #events: LinkEvents;
  readonly #pool: ChannelPool;
  readonly #route: RouteRefresh;
  /** Addresses that did not answer last time. Bounded: forgotten when they leave the table. */
  readonly #failing = new Set<string>();
  #seeds: readonly string[];
  #callCount = 0;
  /** By the place of the AllocSvr in that table. */
  #lanes: Lane[] = [];
  #lanesOf: RoutingTable | undefined;
  #isClosed = false;

  constructor(options: {
    readonly seeds: readonly string[];
    /** The cluster that is meant. Undefined: the first that answers. */
    readonly cluster: string | undefined;
    readonly config: ClientConfig;
    readonly setsVersion: () => number;
    readonly events: LinkEvents;
    readonly watching: Watching;
    /** No node of this set that is known told its table. */
    readonly onLost: () => void;
  }) {
    const { clock, random, retry, wire } = options.config;
    this.#seeds = options.seeds;
    this.#events = options.events;
    this.cache = new RoutingCache(options.cluster);
    this.#pool = new ChannelPool({ clock, wire, meantAt: (address) => ({ cluster: this.cache.clusterId, node: this.cache.nameAt(address) }) });
    const events = {
      onTable: (table: RoutingTable, previous: Version) => this.#onTable(table, previous),
      onSets: (sets: SetMap) => options.events.onSets(sets),
      onOutcome: (address: string, error: SeqError | undefined) => this.#onOutcome(address, error),
    };
    this.attempts = new Attempts({ pool: this.#pool, cache: this.cache, clock, events, setsVersion: options.setsVersion, ...options.watching });
    this.#route = new RouteRefresh({
      clock,
      random,
      seeds: () => this.#seeds,
      known: () => this.cache.addresses(),
      isFailing: (address) => this.#failing.has(address),
      onFailure: options.onLost,
      ask: (address, ask) => this.attempts.getRoute(address, ask),
    });
    this.way = { cache: this.cache, route: this.#route, retry, random, figures: options.watching.figures };
  }

  /** The set map names other nodes to begin with. */
  set seeds(seeds: readonly string[]) {
    this.#seeds = seeds;
  }

  /** How often its table was fetched. */
  get refreshCount(): number {
    return this.#route.count;
  }

  isFailing(address: string): boolean {
    return this.#failing.has(address);
  }

  get underWay(): UnderWay {
    const own = { setCalls: this.#callCount, routeFetches: Number(this.#route.isRunning) };
    return sumUnderWay([own, this.attempts.underWay, this.#pool.underWay]);
  }

  /** Runs a call of this set. Throws RESOURCE_EXHAUSTED when as many are under way as one set may have. */
  async counted<Value>(run: () => Promise<Value>): Promise<Value> {
    if (!this.begin()) {
      throw new SeqError('RESOURCE_EXHAUSTED', `${SET_CALLS_IN_FLIGHT_MAX} calls of this client to one set are in flight already`, {
        retryAfterMs: BUSY_RETRY_AFTER_MS,
      });
    }
    try {
      return await run();
    } finally {
      this.end();
    }
  }

  /** A call begins; false: as many are under way as one set may have. */
  begin(): boolean {
    if (this.#callCount >= SET_CALLS_IN_FLIGHT_MAX) return false;
    this.#callCount += 1;
    return true;
  }

  end(): void {
    this.#callCount -= 1;
  }

  /** The lane to the owner of a uid in halves of 32 bits; undefined: no table, outside of the set, or nobody owns it now. */
  laneAt(low: number, high: number): Lane | undefined {
    const { table } = this.cache;
    const alloc = this.cache.allocAt(low, high);
    if (alloc < 0 || table === undefined) return undefined;
    if (table !== this.#lanesOf) {
      this.#lanesOf = table;
      this.#lanes = table.allocs.map(({ address }) => this.attempts.lane(address, false));
    }
    return this.#lanes[alloc];
  }

  close(): void {
    this.#isClosed = true;
    this.#route.close();
    this.attempts.close(new SeqError('CLOSED', 'the client was closed'));
    this.#pool.close();
  }

  #onTable(table: RoutingTable, previous: Version): void {
    if (this.#isClosed) return;
    const inUse = new Set([...this.#seeds, ...this.cache.addresses()]);
    this.attempts.keepOnly(inUse);
    this.#pool.keepOnly(inUse);
    for (const address of this.#failing) if (!inUse.has(address)) this.#failing.delete(address);
    this.#events.onTable(table, previous);
  }

  #onOutcome(address: string, error: SeqError | undefined): void {
    if (this.#isClosed || this.#failing.has(address) === (error !== undefined)) return;
    if (error === undefined) this.#failing.delete(address);
    else this.#failing.add(address);
    this.#events.onEndpoint(address, error);
  }
}

/** A uid that is in no set known so far makes the client ask for a newer map at most this often, in ms. */
const MAP_REFRESH_EVERY_MS = 1_000;

/**
 * All sets that a client reaches from its endpoints. The endpoints are nodes of one set, its home; the map that every set keeps
 * leads to the others. A client whose cluster has one set only never needs the map.
 */
export class SetLinks {
  readonly #config: ClientConfig;
  readonly #events: LinkEvents;
  readonly #watching: Watching;
  readonly home: SetLink;
  readonly #others = new Map<string, SetLink>();
  #map: SetMap = NO_SETS;
  #refreshedAtMs = Number.NEGATIVE_INFINITY;

  constructor(config: ClientConfig, events: Omit<LinkEvents, 'onSets'>, watching: Watching) {
    this.#config = config;
    this.#watching = watching;
    this.#events = { ...events, onSets: (sets) => this.#onSets(sets) };
    this.home = this.#link(config.endpoints, { cluster: config.cluster, onLost: () => undefined });
  }

  get map(): SetMap {
    return this.#map;
  }

  /** The links that there are, the home first. */
  get all(): readonly SetLink[] {
    return [this.home, ...this.#others.values()];
  }

  /**
   * The link to the uid's set, once the client knows of it. Throws INVALID_ARGUMENT when the uid is in no set, and what needTable
   * throws while the home has told nothing yet.
   */
  async linkOf(uid: Uid, scope: CallScope): Promise<SetLink> {
    const known = this.find(uid);
    if (known !== undefined) return known;
    await persist(this.home.way, scope, () => needTable(this.home.way, scope));
    const found = this.find(uid);
    if (found !== undefined) return found;
    await this.#refreshMap(scope);
    return this.find(uid) ?? this.#refuse(uid);
  }

  /** As far as the client knows now; undefined: it does not know, or the uid is in no set. */
  find(uid: Uid): SetLink | undefined {
    const { table } = this.home.cache;
    if (table !== undefined && contains(table.geometry, uid)) return this.home;
    const entry = setOf(this.#map, uid);
    return entry === undefined ? undefined : this.#linkTo(entry);
  }

  close(): void {
    for (const link of this.all) link.close();
  }

  #refuse(uid: Uid): never {
    const { table } = this.home.cache;
    const sets = this.#map.sets.map(({ name, firstUid, lastUid }) => `${name} [${firstUid}, ${lastUid}]`);
    if (sets.length > 0) throw new SeqError('INVALID_ARGUMENT', `uid must be in one of the sets, ${sets.slice(0, 10).join(', ')}, got ${uid}`);
    // In the words that the only set there is has for it.
    throw new SeqError(
      'INVALID_ARGUMENT',
      `uid must be in this cluster's range [${table?.geometry.firstUid}, ${table?.geometry.lastUid}], got ${uid}`,
    );
  }

  /** One fetch at a time, and not for every uid that somebody mistyped. */
  async #refreshMap(scope: CallScope): Promise<void> {
    const nowMs = this.#config.clock.nowMs();
    if (nowMs - this.#refreshedAtMs < MAP_REFRESH_EVERY_MS) return;
    this.#refreshedAtMs = nowMs;
    await scope.wait(this.home.way.route.refresh());
  }

  #linkTo(entry: SetEntry): SetLink {
    let link = this.#others.get(entry.name);
    if (link === undefined) {
      // The ids in the map bind nobody. Where all its seeds are dead the home may know newer ones.
      link = this.#link(entry.seeds, { cluster: undefined, onLost: () => void this.home.way.route.refresh() });
      this.#others.set(entry.name, link);
    }
    return link;
  }

  #link(seeds: readonly string[], more: { readonly cluster: string | undefined; readonly onLost: () => void }): SetLink {
    return new SetLink({
      ...more,
      seeds,
      config: this.#config,
      setsVersion: () => this.#map.version,
      events: this.#events,
      watching: this.#watching,
    });
  }

  /** Any set may tell a newer map. Sets never move, so what is open stays right; only its seeds may be others. */
  #onSets(sets: SetMap): void {
    if (sets.version <= this.#map.version) return;
    this.#map = sets;
    for (const { name, seeds } of sets.sets) {
      const link = this.#others.get(name);
      if (link !== undefined) link.seeds = seeds;
    }
  }
}
