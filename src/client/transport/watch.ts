import { type Clock, inMicrotask } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { backoffMs, type Random } from '../../base/random.js';
import type { UnderWay } from '../../base/under-way.js';
import { WATCHES_PER_GATEWAY_MAX, WATCHES_PER_MESSAGE_MAX, WATCHES_PER_STREAM_MAX } from '../../rpc/limits.js';
import { type Backlog, Backlogs } from '../backlogs.js';
import { busyError, closedError } from '../errors.js';
import type { ClientConfig } from '../options.js';
import { ATTEMPT_MAX_MS, CallScope } from '../retry.js';
import type { SetConnection, SetConnections } from '../routing/set.js';
import { showTarget } from '../routing/table.js';
import { firstOf, OwnerFeed, type Subscriber } from './owner-feed.js';
import { Routes } from './routes.js';

/** A client warns at most this often that its watches are refused. */
const WARN_EVERY_MS = 60_000;
/** The backoff before subscriptions without an owner are routed again. A new routing table ends it early. */
const REROUTE_BACKOFF = { baseMs: 20, maxMs: 500 };
/** How many of the subscriptions that wait for one owner are retried until it answers. */
export const PROBES_MAX = 16;
/** How many subscriptions are moved in one turn of the event loop. */
const MOVED_PER_TURN = WATCHES_PER_MESSAGE_MAX;

const NO_OWNER = new SeqError('UNAVAILABLE', 'no AllocSvr is known to serve the counter', { definite: true });

/** Where a subscription belongs. A field is `undefined` while the counter's set or owner is unknown. */
interface Destination {
  readonly connection: SetConnection | undefined;
  readonly address: string | undefined;
}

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
  /** A subscriber is in exactly one of these three. */
  readonly #new = new Set<Subscriber>();
  readonly #routed: Routes;
  readonly #backlogs: Backlogs<Subscriber, Backlog<Subscriber, Destination>>;
  /** The version of the set map when the last search for unknown counters began, if that search got no answer. */
  #unansweredSearch: number | undefined;
  readonly #feeds = new Map<SetConnection, Map<string, OwnerFeed>>();
  /** The scope of the running #reroute() round. */
  #round: CallScope | undefined;
  #roundCount = 0;
  #roundEndedAtMs = Number.NEGATIVE_INFINITY;

  constructor(sets: SetConnections, { clock, random, onWarning, isShared, watchLocally }: ClientConfig) {
    this.#sets = sets;
    this.#routed = new Routes(sets);
    this.#clock = clock;
    this.#backlogs = new Backlogs({ clock, resumedPerTurn: MOVED_PER_TURN, resume: (due) => this.#move(due) });
    this.#random = random;
    this.#warn = onWarning;
    this.#watchLocally = watchLocally;
    this.#countMax = isShared ? WATCHES_PER_GATEWAY_MAX : WATCHES_PER_STREAM_MAX;
  }

  get underWay(): UnderWay {
    return { subscriptions: this.#count, reroutes: Number(this.#round !== undefined) };
  }

  get #count(): number {
    return this.#new.size + this.#routed.size + this.#backlogs.byWaiter.size;
  }

  /** Returns a function that unsubscribes. Throws RESOURCE_EXHAUSTED at the limit. */
  subscribe(subscriber: Subscriber): () => void {
    if (this.#count >= this.#countMax) throw busyError(`this client watches ${this.#countMax} counters already`);
    if (this.#new.size === 0) inMicrotask(() => this.#route([...this.#new]));
    this.#new.add(subscriber);
    return () => {
      this.#backlogs.due.delete(subscriber);
      this.#remove(subscriber);
    };
  }

  /** Moves subscriptions to their new owners, after the reply that brought the table has been processed. */
  onTable(): void {
    if (this.#count === 0) return;
    for (const subscribers of [this.#backlogs.byWaiter.keys(), ...this.#routed.outdated()])
      this.#backlogs.resumeSoon(subscribers);
    inMicrotask(() => this.#retryBacklogs());
  }

  /** Drops all subscriptions without calling them. */
  close(): void {
    for (const subscribers of [this.#new, this.#routed, this.#backlogs]) subscribers.clear();
    this.#round?.stop(closedError());
    for (const feeds of this.#feeds.values()) for (const feed of feeds.values()) feed.close(closedError());
  }

  /** Returns false if the subscription had already ended. */
  #remove(subscriber: Subscriber): boolean {
    this.#routed.get(subscriber)?.remove(subscriber);
    return this.#routed.delete(subscriber) || this.#new.delete(subscriber) || this.#backlogs.remove(subscriber);
  }

  /** Checks the destination of a subscription again. */
  #move(subscriber: Subscriber): void {
    const failure = this.#routed.get(subscriber)?.failure;
    if (failure !== undefined) this.#onFailure(subscriber, failure);
    this.#route([subscriber]);
  }

  /** Only probes are sent to an owner at which they have failed, and which has not answered since. */
  #route(subscribers: readonly Subscriber[], { areProbes = false } = {}): void {
    for (const subscriber of subscribers) {
      try {
        const connection = this.#sets.find(subscriber.target);
        const section = connection?.cache.sectionOf(subscriber.target) ?? -1;
        const address = connection?.cache.addressOf(section);
        const failed = areProbes ? undefined : this.#backlogs.byWaiter.get(subscriber)?.cause;
        if (failed && isSameDestination(failed, { connection, address }) && !this.#isAnswering(failed)) continue;
        if (connection === undefined || address === undefined)
          this.#retry(subscriber, NO_OWNER, { connection, address });
        else this.#assign(subscriber, connection, { address, section });
      } catch (error) {
        this.#onFailure(subscriber, error);
      }
    }
  }

  #assign(
    subscriber: Subscriber,
    connection: SetConnection,
    { address, section }: { readonly address: string; readonly section: number },
  ): void {
    let feed = this.#routed.get(subscriber);
    if (feed?.address !== address) {
      if (!this.#remove(subscriber)) return;
      feed = this.#feedOf(connection, address);
      feed.add(subscriber);
    }
    this.#routed.set(subscriber, feed, section);
  }

  #isAnswering({ connection, address = '' }: Destination): boolean {
    return connection !== undefined && this.#feeds.get(connection)?.get(address)?.isAnswering === true;
  }

  #backlogAt(destination: Destination): Backlog<Subscriber, Destination> | undefined {
    for (const [cause, backlog] of this.#backlogs.byCause) if (isSameDestination(cause, destination)) return backlog;
    return undefined;
  }

  #feedOf(connection: SetConnection, address: string): OwnerFeed {
    const feeds = this.#feeds.get(connection) ?? new Map<string, OwnerFeed>();
    this.#feeds.set(connection, feeds);
    const feed =
      feeds.get(address) ??
      new OwnerFeed({
        connection,
        address,
        clock: this.#clock,
        localStream: this.#watchLocally?.(address),
        onFailure: (subscriber, error) => {
          if (SeqError.is(error, 'NOT_OWNER') && this.#routed.hasMoved(subscriber)) this.#route([subscriber]);
          else this.#onFailure(subscriber, error);
        },
        onFirstAnswer: () => this.#backlogs.resumeSoon(this.#backlogAt({ connection, address })?.waiters ?? []),
        onClosed: (subscribers) => {
          feeds.delete(address);
          if (this.#count > 0) this.#backlogs.resumeSoon(subscribers);
        },
      });
    feeds.set(address, feed);
    return feed;
  }

  #onFailure(subscriber: Subscriber, error: unknown): void {
    if (!(error instanceof SeqError)) throw error;
    // ABORTED is how an attempt reports the timeout of its scope.
    if (error.retryable || error.code === 'ABORTED') this.#retry(subscriber, error);
    else if (this.#remove(subscriber)) subscriber.onError(error);
  }

  /** `destination` defaults to the one that the subscriber has. */
  #retry(subscriber: Subscriber, error: SeqError, destination?: Destination): void {
    const { connection, address } =
      destination ?? this.#routed.get(subscriber) ?? this.#backlogs.byWaiter.get(subscriber)?.cause ?? {};
    if (!this.#remove(subscriber)) return;
    const cause = { connection, address };
    this.#backlogs.add(subscriber, this.#backlogAt(cause) ?? { cause, waiters: new Set() });
    if (this.#round === undefined) void this.#reroute();
    if (error.code === 'RESOURCE_EXHAUSTED')
      this.#warnOfRefusal(
        `cannot watch ${showTarget(subscriber.target)} yet, because the watch limit is reached`,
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
    const waitMs = backoffMs(this.#random, { attempt: this.#roundCount++, ...REROUTE_BACKOFF });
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
      // Those that are due move with their slice.
      const probes = firstOf(waiters, PROBES_MAX).filter((subscriber) => !this.#backlogs.due.has(subscriber));
      this.#route(probes, { areProbes: true });
      if (this.#isAnswering(cause)) this.#backlogs.resumeSoon(waiters);
    }
  }

  /** Looks for the sets of counters that no known set has, and ends the subscriptions that have none. */
  async #findSets(waiting: ReadonlySet<Subscriber>, scope: CallScope): Promise<void> {
    const { version } = this.#sets.map;
    const isProbing = this.#unansweredSearch === version || this.#sets.home.cache.table === undefined;
    const subscribers = firstOf(waiting, isProbing ? PROBES_MAX : waiting.size);
    this.#unansweredSearch = undefined;
    // The searches share their fetches, so many unknown uids delay the round no more than one.
    const search = (subscriber: Subscriber) =>
      this.#sets.connectionFor(subscriber.target, scope).catch((error: unknown) => {
        if (SeqError.is(error) && error.retryable) this.#unansweredSearch = version;
        for (const failed of isDenial(error) ? waiting : [subscriber]) this.#onFailure(failed, error);
      });
    await Promise.all(subscribers.map(search));
    this.#backlogs.resumeSoon(subscribers);
  }

  async #refresh({ deps }: SetConnection, subscribers: ReadonlySet<Subscriber>, scope: CallScope): Promise<void> {
    const error = await scope.wait(deps.route.refresh());
    if (error?.misdirected === 'cluster') this.#warnOfRefusal('readers get no ranges from this cluster', error);
    if (isDenial(error)) for (const subscriber of subscribers) this.#onFailure(subscriber, error);
  }
}

function isSameDestination(one: Destination, other: Destination): boolean {
  return one.connection === other.connection && one.address === other.address;
}

function isDenial(error: unknown): boolean {
  return SeqError.is(error, 'UNAUTHENTICATED') || SeqError.is(error, 'PERMISSION_DENIED');
}
