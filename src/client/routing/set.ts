import { assert } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import { sumUnderWay, type UnderWay } from '../../base/under-way.ts';
import { contains, outsideRangeError } from '../../model/geometry.ts';
import { foundingOf } from '../../model/identity.ts';
import { toUid, type Uid } from '../../model/ids.ts';
import { keysNotServedError } from '../../model/keys.ts';
import { gatewayAddressOf, type RoutingTable } from '../../model/routing.ts';
import { keySetOf, NO_SETS, type SetEntry, type SetMap, setOf } from '../../model/sets.ts';
import type { Version } from '../../model/version.ts';
import type { Channel } from '../../rpc/client/channel.ts';
import { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { closedError } from '../errors.ts';
import { type ClientStats, InFlightCounter } from '../metrics.ts';
import { type ClientConfig, SET_CALLS_IN_FLIGHT_MAX, SET_CALLS_WAITING_MAX } from '../options.ts';
import type { OrderChecker } from '../order-checker.ts';
import { type CallScope, ensureTable, retry, type CallDependencies } from '../retry.ts';
import { Attempts } from '../transport/attempt.ts';
import { WaitingCalls } from '../waiting-calls.ts';
import { AddressAdvice } from './address-advice.ts';
import { EndpointVote } from './endpoint-vote.ts';
import { RouteRefresh, type RouteRefreshOptions } from './route-refresh.ts';
import { NodeHealth, RoutingCache, type Target } from './table.ts';

/** How many other sets are asked for a newer map when all known nodes of one set are unreachable. */
const SETS_ASKED_MAX = 3;

/** The observers that all sets of one client share. */
interface Observers {
  readonly stats: ClientStats;
  /** `undefined` if order checking is disabled. */
  readonly orderChecker: OrderChecker | undefined;
}

interface SetEvents {
  onTable(table: RoutingTable, previous: Version): void;
  onSets(sets: SetMap): void;
  onEndpoint(address: string, error: SeqError | undefined): void;
  /** Called after every reply and every failed attempt. */
  onUse(): void;
}

/**
 * A client's connections to all sets. The configured endpoints belong to the home set, and the set map, which every set
 * stores, leads to the others. A cluster with a single set needs no map.
 */
export class SetConnections {
  readonly #config: ClientConfig;
  readonly #events: SetEvents;
  readonly #observers: Observers;
  readonly #advice: AddressAdvice;
  readonly #vote: EndpointVote;
  readonly home: SetConnection;
  readonly #others = new Map<string, SetConnection>();
  #map: SetMap = NO_SETS;
  /** The set that counts keys, or `undefined` without a set map. */
  #keySet: SetEntry | undefined;
  #isAskingOthers = false;

  constructor(config: ClientConfig, events: Omit<SetEvents, 'onSets'>, observers: Observers) {
    this.#config = config;
    this.#observers = observers;
    this.#advice = new AddressAdvice(config);
    this.#vote = new EndpointVote(config, this);
    this.#events = { ...events, onSets: (sets) => this.#onSets(sets) };
    this.home = this.#connect(config.endpoints, config.cluster);
  }

  get map(): SetMap {
    return this.#map;
  }

  /** The connections created so far, starting with the home set. */
  get all(): readonly SetConnection[] {
    return [this.home, ...this.#others.values()];
  }

  /**
   * Returns the connection to the counter's set, fetching tables and the set map if necessary. Throws INVALID_ARGUMENT
   * if no set has the counter, or the error of the last fetch if the home set is unreachable.
   */
  async connectionFor(target: Target, scope: CallScope): Promise<SetConnection> {
    const known = this.find(target);
    if (known !== undefined) return known;
    await retry(this.home.deps, scope, () => ensureTable(this.home.deps, scope));
    const found = this.find(target);
    if (found !== undefined) return found;
    if (typeof target === 'string') return this.#fetchKeySlots(target, scope);
    await this.#search(this.home, target, scope);
    return this.find(target) ?? this.#rejectUid(target);
  }

  /** Returns the connection to the counter's set, or `undefined` if no set is known to have the counter. */
  find(target: Target): SetConnection | undefined {
    if (typeof target === 'string') {
      const connection = this.#keyConnection();
      return connection.cache.hasKeys ? connection : undefined;
    }
    const { table } = this.home.cache;
    if (table !== undefined && contains(table.geometry, target)) return this.home;
    const entry = setOf(this.#map, target);
    return entry === undefined ? undefined : this.#connectTo(entry);
  }

  /** The set map decides which set counts keys, even if the table of another set has slots too. */
  #keyConnection(): SetConnection {
    return (this.#keySet && this.find(toUid(this.#keySet.firstUid))) ?? this.home;
  }

  /**
   * Fetches from one set until the counter's set is known, or the stores have confirmed that there is no newer table.
   * The reply of just any node proves nothing, because a node may learn of a new set or of key slots after the
   * operator's command has returned. Concurrent calls share each fetch, and RouteRefresh limits their rate.
   */
  async #search(connection: SetConnection, target: Target, scope: CallScope): Promise<void> {
    const { deps } = connection;
    // A plain fetch needs no quorum, and finds every change but the most recent.
    await scope.wait(deps.route.refresh());
    if (this.find(target) !== undefined) return;
    await retry(deps, scope, async () => {
      const error = (await scope.wait(connection.refreshStrictly())) ?? scope.stopError?.with({ definite: true });
      if (error !== undefined && this.find(target) === undefined) throw error;
    });
  }

  /** Searches before it rejects a key, because an operator may just have enabled keys. */
  async #fetchKeySlots(key: string, scope: CallScope): Promise<SetConnection> {
    const connection = this.#keyConnection();
    const { cache } = connection;
    await this.#search(connection, key, scope);
    // The reply may have brought the first set map.
    if (connection !== this.#keyConnection()) return this.#fetchKeySlots(key, scope);
    assert(cache.table !== undefined, 'a successful fetch leaves a table');
    if (!cache.hasKeys) throw keysNotServedError(cache.table);
    return connection;
  }

  close(): void {
    this.#vote.close();
    for (const connection of this.all) connection.close();
  }

  #rejectUid(uid: Uid): never {
    const { table } = this.home.cache;
    const sets = this.#map.sets.map(({ name, firstUid, lastUid }) => `${name} [${firstUid}, ${lastUid}]`);
    // With a single set, use the same message as the server.
    if (sets.length === 0 && table !== undefined) throw outsideRangeError(table.geometry, uid);
    throw new SeqError(
      'INVALID_ARGUMENT',
      `uid must be in one of the sets, ${sets.slice(0, 10).join(', ')}, got ${uid}; ` +
        'any other id can be a key: use key() in the client, or --key',
    );
  }

  /** A set may have been restored at new addresses, which only the maps of the other sets have. */
  async #askOthers(unreachable: SetConnection): Promise<void> {
    if (this.#isAskingOthers || unreachable.isClosed) return;
    this.#isAskingOthers = true;
    const candidates = this.#map.sets
      .slice(0, SETS_ASKED_MAX)
      .flatMap(({ firstUid }) => this.find(toUid(firstUid)) ?? []);
    const others = [...new Set([this.home, ...candidates])].filter((connection) => connection !== unreachable);
    await Promise.all(others.map(({ deps }) => deps.route.refresh()));
    this.#isAskingOthers = false;
  }

  #connectTo(entry: SetEntry): SetConnection {
    return this.#others.getOrInsertComputed(entry.name, () => {
      const connection = this.#connect(entry.seeds, undefined);
      connection.follow(entry);
      return connection;
    });
  }

  #connect(seeds: readonly string[], cluster: string | undefined): SetConnection {
    const connection: SetConnection = new SetConnection({
      seeds,
      cluster,
      onUnreachable: () => void this.#askOthers(connection),
      onNeverReached: (address, error) =>
        this.#isClosedOff(connection, address) ? this.#advice.explain(address, error) : error,
      config: this.#config,
      vote: this.#vote,
      setsVersion: () => this.#map.version,
      events: this.#events,
      observers: this.#observers,
    });
    return connection;
  }

  /** Whether a failure of an address is more than an outage: an endpoint still answers. A client needs no store. */
  #isClosedOff({ cache }: SetConnection, address: string): boolean {
    const { health } = this.home;
    const isEndpointUp = this.#config.endpoints.some(
      (endpoint) => health.hasEverAnswered(endpoint) && !health.isFailing(endpoint),
    );
    return isEndpointUp && cache.table?.stores.some((store) => store.address === address) !== true;
  }

  /** Accepts a newer map from any set. Uid ranges never change, so existing connections need only new seeds and ids. */
  #onSets(received: SetMap): void {
    if (received.version <= this.#map.version) return;
    // Gateways serve all sets.
    const isBehindGateways = gatewayAddressOf(this.home.cache.table) !== undefined;
    const sets = isBehindGateways
      ? { ...received, sets: received.sets.map((entry) => ({ ...entry, seeds: this.#config.endpoints })) }
      : received;
    this.#keySet = keySetOf(sets);
    this.#map = sets;
    for (const entry of sets.sets) {
      const { name, firstUid, seeds, isConfirmed = false } = entry;
      // The configured endpoints stay, and so does their cluster: only a proven successor replaces it.
      if (isConfirmed && firstUid === this.home.cache.table?.geometry.firstUid)
        this.home.seeds = [...this.#config.endpoints, ...seeds];
      this.#others.get(name)?.follow(entry);
    }
    for (const { deps } of this.all) deps.waiting.onRoutesChanged();
  }
}

/**
 * A client's connection to one set: its routing table, channels and queues. Sets share none of these, so an unavailable
 * set does not delay calls to the others.
 */
export class SetConnection {
  readonly cache: RoutingCache;
  readonly attempts: Attempts;
  readonly deps: CallDependencies;
  readonly health: NodeHealth;
  readonly calls: InFlightCounter;
  /** The calls that have left `calls` to wait for an unavailable owner. */
  readonly waitingCalls: InFlightCounter;
  readonly #events: SetEvents;
  readonly #pool: ChannelPool;
  readonly #route: RouteRefresh;
  readonly #strictRoute: RouteRefresh;
  #seeds: readonly string[];
  #isClosed = false;

  constructor(options: {
    readonly seeds: readonly string[];
    /** The expected cluster id; `undefined` accepts the cluster that `vote` admits. */
    readonly cluster: string | undefined;
    readonly config: ClientConfig;
    readonly vote: EndpointVote;
    readonly setsVersion: () => number;
    readonly events: SetEvents;
    readonly observers: Observers;
    /** Called when no known node of the set returned a routing table. */
    readonly onUnreachable: () => void;
    /** Called for each failure of an address that has never answered. Returns the error for the caller. */
    readonly onNeverReached: (address: string, error: SeqError) => SeqError;
  }) {
    const { clock, random, retry, wire, isShared } = options.config;
    this.calls = new InFlightCounter(isShared ? Number.POSITIVE_INFINITY : SET_CALLS_IN_FLIGHT_MAX);
    this.waitingCalls = new InFlightCounter(isShared ? Number.POSITIVE_INFINITY : SET_CALLS_WAITING_MAX);
    this.#seeds = options.seeds;
    this.#events = options.events;
    this.cache = new RoutingCache(options.cluster);
    const isFailing = (address: string): boolean => this.health.isFailing(address);
    const waiting = new WaitingCalls({ clock, isFailing, refresh: () => this.#route.refresh() });
    this.health = new NodeHealth((address, error) => {
      if (error === undefined) waiting.onRecovered(address);
      options.events.onEndpoint(address, error);
    });
    // Every pending call has a timer, which keeps the process alive. Idle connections must not.
    this.#pool = new ChannelPool({
      clock,
      wire,
      isUnref: true,
      targetAt: (address) => ({
        cluster: this.cache.clusterId,
        founding: this.cache.founding,
        node: this.cache.nameAt(address),
      }),
    });
    const events = {
      onTable: (table: RoutingTable, previous: Version) => this.#onTable(table, previous),
      onSets: (sets: SetMap) => options.events.onSets(sets),
      onBehind: () => void this.#route.refresh(),
      vote: options.vote,
      onOutcome: (address: string, error: SeqError | undefined) => {
        this.health.record(address, error);
        options.vote.recheckIfDue();
        options.events.onUse();
      },
      explain: (address: string, error: SeqError) =>
        this.health.hasEverAnswered(address) ? error : options.onNeverReached(address, error),
    };
    this.attempts = new Attempts({
      pool: this.#pool,
      cache: this.cache,
      clock,
      events,
      setsVersion: options.setsVersion,
      ...options.observers,
    });
    const refreshOptions: Omit<RouteRefreshOptions, 'fetchFrom'> = {
      clock,
      random,
      seeds: () => this.#seeds,
      known: () => this.cache.addresses(),
      isFailing,
      onFailure: options.onUnreachable,
    };
    this.#route = new RouteRefresh({
      ...refreshOptions,
      fetchFrom: (address, callOptions) => this.attempts.getRoute(address, callOptions),
    });
    this.#strictRoute = new RouteRefresh({
      ...refreshOptions,
      fetchFrom: (address, callOptions) => this.attempts.getRoute(address, { ...callOptions, strict: true }),
    });
    this.deps = { cache: this.cache, route: this.#route, retry, random, waiting, stats: options.observers.stats };
  }

  /** Replaces the seeds after the set map has changed. */
  set seeds(seeds: readonly string[]) {
    this.#seeds = seeds;
  }

  /**
   * Takes the seeds of the set's entry. A confirmed entry also pins its cluster, and drops the connections to any
   * other. An unconfirmed one does not, because its cluster may have been restored without a lineage.
   */
  follow(entry: SetEntry): void {
    this.#seeds = entry.seeds;
    if (entry.isConfirmed === true && this.cache.expect(entry.clusterId, foundingOf(entry))) this.#keepOnly(new Set());
  }

  /** Closes the connections. A later call opens new ones. */
  disconnect(): void {
    this.#keepOnly(new Set());
  }

  /** Fetches a table and set map with every change that was committed before this call. Resolves like refresh(). */
  refreshStrictly(): Promise<SeqError | undefined> {
    return this.#strictRoute.refreshAnew();
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** The number of routing table fetches. */
  get refreshCount(): number {
    return this.#route.count + this.#strictRoute.count;
  }

  get underWay(): UnderWay {
    const routeFetches = Number(this.#route.isRunning) + Number(this.#strictRoute.isRunning);
    const setUids = {
      setCalls: this.calls.count + this.waitingCalls.count,
      waitingGroups: this.deps.waiting.groupCount,
      routeFetches,
    };
    return sumUnderWay([setUids, this.attempts.underWay, this.#pool.underWay]);
  }

  /** Throws CLOSED once the connection is closed. */
  channelTo(address: string): Channel {
    return this.#pool.to(address);
  }

  /** Whether no AllocSvr of the set is known to respond. */
  get isUnreachable(): boolean {
    return this.cache.table?.allocs.every(({ address }) => this.health.isFailing(address)) ?? true;
  }

  close(): void {
    this.#isClosed = true;
    this.health.close();
    this.#route.close();
    this.#strictRoute.close();
    this.attempts.close(closedError());
    this.#pool.close();
  }

  #onTable(table: RoutingTable, previous: Version): void {
    if (this.#isClosed) return;
    this.#keepOnly(new Set([...this.#seeds, ...this.cache.addresses()]));
    this.deps.waiting.onRoutesChanged();
    this.#events.onTable(table, previous);
  }

  #keepOnly(addresses: ReadonlySet<string>): void {
    this.attempts.keepOnly(addresses);
    this.#pool.keepOnly(addresses);
    this.health.keepOnly(addresses);
  }
}
