import { type Clock, inMicrotask } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { WATCHES_PER_GATEWAY_MAX, WATCHES_PER_STREAM_MAX } from '../../rpc/limits.ts';
import { type Backlog, type Backlogged, Backlogs } from '../backlogs.ts';
import { busyError, closedError } from '../errors.ts';
import type { ClientConfig } from '../options.ts';
import { ATTEMPT_MAX_MS, CallScope } from '../retry.ts';
import type { SetConnection, SetConnections } from '../routing/set.ts';
import { showTarget } from '../routing/table.ts';
import { type OwnerWatch, firstOf, WatchedOwner, type Subscriber, WATCHES_PER_TURN } from './watched-owner.ts';
import { type Destination, type RouteMember, Routes } from './routes.ts';

/** A client warns at most this often that its watches are refused. */
const WARN_EVERY_MS = 60_000;
/** The backoff before subscriptions without an owner are routed again. A new routing table ends it early. */
const REROUTE_BACKOFF = { baseMs: 20, maxMs: 500, shareMin: 0.5 };
/** How many of the subscriptions that wait for one owner are retried until it answers. */
export const PROBES_MAX = 16;
/** Once a full owner has room, the retries double with each round trip. */
const RETRIES_PER_ADMISSION = 2;

const NO_OWNER = new SeqError('UNAVAILABLE', 'no AllocSvr is known to serve the counter', { definite: true });

/** A subscription is new, at an owner, in a backlog or ended. */
interface RoutedWatch extends OwnerWatch, RouteMember<RoutedWatch>, Backlogged<WatchBacklog> {
  readonly subscriber: Subscriber;
  owner: WatchedOwner<RoutedWatch> | undefined;
  hasEnded: boolean;
}

/** The answers of a full owner to other subscriptions say nothing about its room, so the refused ones wait apart. */
interface WaitCause extends Destination {
  readonly isFull: boolean;
}

type WatchBacklog = Backlog<RoutedWatch, WaitCause>;

/** Keeps every subscription of a client with the current owner of its counter, through any number of failures. */
export class Subscriptions {
  readonly #sets: SetConnections;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #warn: ClientConfig['onWarning'];
  readonly #watchLocally: ClientConfig['watchLocally'];
  /** Further subscriptions are rejected. One AllocSvr can take them all. */
  readonly #countMax: number;
  #warnedAtMs = Number.NEGATIVE_INFINITY;
  readonly #byId = new Map<number, RoutedWatch>();
  #lastId = 0;
  readonly #routes: Routes<RoutedWatch>;
  readonly #backlogs: Backlogs<RoutedWatch, WatchBacklog>;
  /** The version of the set map when the last search for unknown counters began, if that search got no answer. */
  #unansweredSearch: number | undefined;
  readonly #owners = new Map<SetConnection, Map<string, WatchedOwner<RoutedWatch>>>();
  /** The scope of the running #reroute() round. */
  #round: CallScope | undefined;
  #roundCount = 0;
  #isClosed = false;
  #roundEndedAtMs = Number.NEGATIVE_INFINITY;

  constructor(sets: SetConnections, { clock, random, onWarning, isShared, watchLocally }: ClientConfig) {
    this.#sets = sets;
    this.#routes = new Routes(sets);
    this.#clock = clock;
    this.#backlogs = new Backlogs({ clock, resumedPerTurn: WATCHES_PER_TURN, resume: (due) => this.#move(due) });
    this.#random = random;
    this.#warn = onWarning;
    this.#watchLocally = watchLocally;
    this.#countMax = isShared ? WATCHES_PER_GATEWAY_MAX : WATCHES_PER_STREAM_MAX;
  }

  get underWay(): UnderWay {
    return { subscriptions: this.#byId.size, reroutes: Number(this.#round !== undefined) };
  }

  /** Returns a function that unsubscribes. Throws RESOURCE_EXHAUSTED at the limit. */
  subscribe(subscriber: Subscriber): () => void {
    if (this.#byId.size >= this.#countMax) throw busyError(`this client watches ${this.#countMax} counters already`);
    do this.#lastId = (this.#lastId + 1) >>> 0;
    while (this.#byId.has(this.#lastId));
    const watch: RoutedWatch = {
      id: this.#lastId,
      subscriber,
      bag: undefined,
      bagIndex: 0,
      owner: undefined,
      route: undefined,
      backlog: undefined,
      isRefused: false,
      hasEnded: false,
    };
    this.#byId.set(watch.id, watch);
    this.#backlogs.resumeSoon([watch]);
    return () => this.#end(watch);
  }

  /** Moves subscriptions to their new owners, after the reply that brought the table has been processed. */
  onTable(): void {
    if (this.#byId.size === 0) return;
    for (const watches of this.#routes.update()) this.#backlogs.resumeSoon(watches);
    for (const { cause, waiters } of this.#backlogs.byCause.values())
      if (cause.address === undefined) this.#backlogs.resumeSoon(waiters);
    inMicrotask(() => this.#retryBacklogs());
  }

  /** Drops all subscriptions without calling them. */
  close(): void {
    this.#isClosed = true;
    this.#byId.clear();
    for (const backlog of this.#backlogs.byCause.values()) this.#backlogs.close(backlog);
    this.#round?.stop(closedError());
    for (const owners of this.#owners.values()) for (const owner of owners.values()) owner.close(closedError());
  }

  #end(watch: RoutedWatch): void {
    if (watch.hasEnded) return;
    watch.hasEnded = true;
    this.#detach(watch);
    this.#routes.delete(watch);
    this.#byId.delete(watch.id);
  }

  #detach(watch: RoutedWatch): void {
    watch.owner?.remove(watch);
    watch.owner = undefined;
    this.#backlogs.remove(watch);
  }

  /** Checks the destination of a subscription again. */
  #move(watch: RoutedWatch): void {
    const failure = watch.owner?.failure;
    if (failure !== undefined) this.#onFailure(watch, failure);
    this.#route(watch);
  }

  /** Only a probe is sent to an owner at which it has failed, and which is full or has not answered since. */
  #route(watch: RoutedWatch, { isProbe = false } = {}): void {
    if (watch.hasEnded || this.#isClosed) return;
    try {
      const destination = this.#routes.locate(watch);
      const { connection, address } = destination;
      const failed = isProbe ? undefined : watch.backlog?.cause;
      if (failed && isSameDestination(failed, destination) && !this.#mayResume(failed)) return;
      if (connection === undefined || address === undefined) return this.#retry(watch, NO_OWNER, destination);
      if (watch.owner?.address === address) return;
      this.#detach(watch);
      watch.owner = this.#owners.get(connection)?.get(address) ?? this.#openOwner(connection, address);
      watch.owner.add(watch);
    } catch (error) {
      this.#onFailure(watch, error);
    }
  }

  #mayResume({ connection, address = '', isFull }: WaitCause): boolean {
    return !isFull && connection !== undefined && this.#owners.get(connection)?.get(address)?.isAnswering === true;
  }

  #backlogAt(cause: WaitCause): WatchBacklog | undefined {
    for (const backlog of this.#backlogs.byCause.values())
      if (isSameDestination(backlog.cause, cause) && backlog.cause.isFull === cause.isFull) return backlog;
    return undefined;
  }

  #openOwner(connection: SetConnection, address: string): WatchedOwner<RoutedWatch> {
    const owners = this.#owners.get(connection) ?? new Map<string, WatchedOwner<RoutedWatch>>();
    const waitersOf = ({ isFull }: { isFull: boolean }): Iterable<RoutedWatch> =>
      this.#backlogAt({ connection, address, isFull })?.waiters ?? [];
    const owner = new WatchedOwner({
      byId: this.#byId,
      connection,
      address,
      clock: this.#clock,
      localStream: this.#watchLocally?.(address),
      onFailure: (watch, error) => {
        if (SeqError.is(error, 'NOT_OWNER')) this.#route(watch);
        if (watch.owner === owner) this.#onFailure(watch, error);
      },
      onFirstAnswer: () => this.#backlogs.resumeSoon(waitersOf({ isFull: false })),
      onAdmitted: (count) => {
        for (const watch of firstOf(waitersOf({ isFull: true }), RETRIES_PER_ADMISSION * count))
          this.#route(watch, { isProbe: true });
      },
      onClosed: (watches) => {
        owners.delete(address);
        if (!this.#isClosed) this.#backlogs.resumeSoon(watches);
      },
    });
    this.#owners.set(connection, owners.set(address, owner));
    return owner;
  }

  #onFailure(watch: RoutedWatch, error: unknown): void {
    if (!(error instanceof SeqError)) throw error;
    if (watch.hasEnded || this.#isClosed) return;
    // ABORTED is how an attempt reports the timeout of its scope.
    if (error.retryable || error.code === 'ABORTED') return this.#retry(watch, error);
    this.#end(watch);
    watch.subscriber.onError(error);
  }

  /** `destination` defaults to the one that the watch has. */
  #retry(watch: RoutedWatch, error: SeqError, destination?: Destination): void {
    const { subscriber } = watch;
    const { connection, address } = destination ?? watch.owner ?? watch.backlog?.cause ?? {};
    this.#detach(watch);
    watch.isRefused = error.code === 'RESOURCE_EXHAUSTED';
    const cause = { connection, address, isFull: watch.isRefused };
    const backlog = this.#backlogAt(cause) ?? { cause, waiters: new Set() };
    this.#backlogs.add(watch, backlog);
    if (this.#round === undefined) void this.#reroute();
    if (error.code === 'RESOURCE_EXHAUSTED')
      this.#warnOfRefusal(
        `cannot watch ${showTarget(subscriber.target)} yet, because the watch limit is reached ` +
          `(${backlog.waiters.size} waiting so far): spread the counters over more AllocSvrs or gateways`,
        error,
      );
    subscriber.onRetry?.(error);
  }

  /** An outage ends by itself, but a lack of room or a wrong cluster may leave a reader waiting indefinitely. */
  #warnOfRefusal(what: string, { message }: SeqError): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#warnedAtMs < WARN_EVERY_MS) return;
    this.#warnedAtMs = nowMs;
    this.#warn?.(`${what}; retrying: ${message}`);
  }

  /** Backs off, refreshes the tables and routes again. A subscription that still has no owner starts the next round. */
  async #reroute(): Promise<void> {
    const clock = this.#clock;
    if (clock.nowMs() - this.#roundEndedAtMs > REROUTE_BACKOFF.maxMs) this.#roundCount = 0;
    const waitMs = Math.ceil(backoffMs(this.#random, { attempt: this.#roundCount++, ...REROUTE_BACKOFF }));
    const scope = new CallScope({ clock, timeoutMs: waitMs + ATTEMPT_MAX_MS, signal: undefined });
    this.#round = scope;
    await scope.sleep(waitMs);
    await Promise.all(
      [...this.#backlogs.byCause].map(([{ connection }, { waiters }]) =>
        connection === undefined ? this.#findSets(waiters, scope) : this.#refresh(connection, waiters, scope),
      ),
    );
    scope.end();
    this.#round = undefined;
    this.#roundEndedAtMs = clock.nowMs();
    this.#retryBacklogs();
    if (this.#round === undefined && this.#backlogs.byCause.size > 0) void this.#reroute();
  }

  /** The work for an owner that does not answer is the same for any number of subscriptions. */
  #retryBacklogs(): void {
    for (const { cause, waiters } of Array.from(this.#backlogs.byCause.values())) {
      for (const watch of firstOf(waiters, PROBES_MAX)) this.#route(watch, { isProbe: true });
      if (this.#mayResume(cause)) this.#backlogs.resumeSoon(waiters);
    }
  }

  /** Looks for the sets of counters that no known set has, and ends the subscriptions that have none. */
  async #findSets(waiting: ReadonlySet<RoutedWatch>, scope: CallScope): Promise<void> {
    const { version } = this.#sets.map;
    const isProbing = this.#unansweredSearch === version || this.#sets.home.cache.table === undefined;
    const watches = firstOf(waiting, isProbing ? PROBES_MAX : waiting.size);
    this.#unansweredSearch = undefined;
    // The searches share their fetches, so many unknown uids delay the round no more than one.
    const search = (watch: RoutedWatch) =>
      this.#sets.connectionFor(watch.subscriber.target, scope).catch((error: unknown) => {
        if (SeqError.is(error) && error.retryable) this.#unansweredSearch = version;
        for (const failed of isDenial(error) ? waiting : [watch]) this.#onFailure(failed, error);
      });
    await Promise.all(watches.map(search));
    this.#backlogs.resumeSoon(watches);
  }

  async #refresh({ deps }: SetConnection, watches: ReadonlySet<RoutedWatch>, scope: CallScope): Promise<void> {
    const error = await scope.wait(deps.route.refresh());
    if (error?.misdirected === 'cluster') this.#warnOfRefusal('readers get no ranges from this cluster', error);
    if (isDenial(error)) for (const watch of watches) this.#onFailure(watch, error);
  }
}

function isSameDestination(one: Destination, other: Destination): boolean {
  return one.connection === other.connection && one.address === other.address;
}

function isDenial(error: unknown): boolean {
  return SeqError.is(error, 'UNAUTHENTICATED') || SeqError.is(error, 'PERMISSION_DENIED');
}
