import { type Clock, inMicrotask } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { backoffMs, type Random } from '../../base/random.js';
import type { UnderWay } from '../../base/under-way.js';
import { type Epoch, SEQ_MAX } from '../../model/ids.js';
import type { StabilityResult } from '../../model/operation.js';
import type { Channel, StreamError } from '../../rpc/client/channel.js';
import { afterReading, wasTooBusy } from '../../rpc/client/keepalive.js';
import { versionToWire } from '../../rpc/codec/model.js';
import {
  SeqServiceService as SeqService,
  type WatchCountersRequest,
  type WatchCountersResponse,
  type WatchedCounter,
  type WatchEvent,
} from '../../rpc/gen/seqsvr/v1/seq.js';
import {
  OPS_PER_FRAME_MAX,
  WATCH_SILENCE_MAX_MS,
  WATCHES_PER_GATEWAY_MAX,
  WATCHES_PER_MESSAGE_MAX,
  WATCHES_PER_STREAM_MAX,
} from '../../rpc/limits.js';
import type { CallerEnd } from '../../rpc/local-stream.js';
import { errorFromDetail } from '../../rpc/status.js';
import { asRemote, busyError, closedError, protocolError } from '../errors.js';
import type { ClientConfig } from '../options.js';
import { ATTEMPT_MAX_MS, CallScope } from '../retry.js';
import type { SetConnection, SetConnections } from '../routing/set.js';
import { showTarget, type Target } from '../routing/table.js';
import { stabilityOp } from './operations.js';

/** A client warns at most this often that its watches are refused. */
const WARN_EVERY_MS = 60_000;
/** The backoff before subscriptions without an owner are routed again. A new routing table ends it early. */
const REROUTE_BACKOFF = { baseMs: 20, maxMs: 500 };
/** How many of the subscriptions that wait for one owner are retried until it answers. */
export const PROBES_MAX = 16;
/** How many subscriptions are moved in one turn of the event loop. */
const MOVED_PER_TURN = WATCHES_PER_MESSAGE_MAX;
/** The pause between polls of an owner that refuses Watch. One poll covers at most one frame of counters. */
export const POLL_EVERY_MS = 100;
/** Watch is tried again after this many polls, in case the owner has been upgraded. */
export const POLLS_MAX = 600;

const NO_OWNER = new SeqError('UNAVAILABLE', 'no AllocSvr is known to serve the counter', { definite: true });

/** Receives the answers about one counter. The callbacks are asynchronous to subscribe() and must not throw. */
export interface Subscriber {
  readonly target: Target;
  /** The owner need not report stable numbers up to this one. */
  readonly after: bigint;
  /** If true, the owner also reports each change of its token. */
  readonly early?: boolean;
  readonly onStability: (stability: StabilityResult) => void;
  /** Reports an error that no retry can cure. The subscription has ended. */
  readonly onError: (error: SeqError) => void;
  /** Reports why the subscription has no owner. It is retried, and the next answer shows that it has one again. */
  readonly onRetry?: (error: SeqError) => void;
}

/** Where a subscription belongs. A field is `undefined` while the counter's set or owner is unknown. */
interface Destination {
  readonly connection: SetConnection | undefined;
  readonly address: string | undefined;
}

/** The subscriptions that have failed at one destination, least recently tried first. Never empty. */
interface Backlog extends Destination {
  readonly subscribers: Set<Subscriber>;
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
  readonly #routed = new Map<Subscriber, OwnerFeed>();
  readonly #unrouted = new Map<Subscriber, Backlog>();
  readonly #backlogs = new Set<Backlog>();
  /** The subscribers whose destination must be checked again. */
  readonly #due = new Set<Subscriber>();
  #isMoving = false;
  /** The version of the set map when the last search for unknown counters began, if that search got no answer. */
  #unansweredSearch: number | undefined;
  readonly #feeds = new Map<SetConnection, Map<string, OwnerFeed>>();
  /** The scope of the running #reroute() round. */
  #round: CallScope | undefined;
  #roundCount = 0;
  #roundEndedAtMs = Number.NEGATIVE_INFINITY;

  constructor(sets: SetConnections, { clock, random, onWarning, isShared, watchLocally }: ClientConfig) {
    this.#sets = sets;
    this.#clock = clock;
    this.#random = random;
    this.#warn = onWarning;
    this.#watchLocally = watchLocally;
    this.#countMax = isShared ? WATCHES_PER_GATEWAY_MAX : WATCHES_PER_STREAM_MAX;
  }

  get underWay(): UnderWay {
    return { subscriptions: this.#count, reroutes: Number(this.#round !== undefined) };
  }

  get #count(): number {
    return this.#new.size + this.#routed.size + this.#unrouted.size;
  }

  /** Returns a function that unsubscribes. Throws RESOURCE_EXHAUSTED at the limit. */
  subscribe(subscriber: Subscriber): () => void {
    if (this.#count >= this.#countMax) throw busyError(`this client watches ${this.#countMax} counters already`);
    if (this.#new.size === 0) inMicrotask(() => this.#route([...this.#new]));
    this.#new.add(subscriber);
    return () => {
      this.#due.delete(subscriber);
      this.#remove(subscriber);
    };
  }

  /** Moves subscriptions to their new owners, after the reply that brought the table has been processed. */
  onTable(): void {
    if (this.#count === 0) return;
    this.#moveSoon([...this.#unrouted.keys(), ...this.#routed.keys()]);
    inMicrotask(() => this.#retryBacklogs());
  }

  /** Drops all subscriptions without calling them. */
  close(): void {
    for (const subscribers of [this.#new, this.#routed, this.#unrouted, this.#due]) subscribers.clear();
    this.#backlogs.clear();
    this.#round?.stop(closedError());
    for (const feeds of this.#feeds.values()) for (const feed of feeds.values()) feed.close(closedError());
  }

  /** Returns false if the subscription had already ended. */
  #remove(subscriber: Subscriber): boolean {
    this.#routed.get(subscriber)?.remove(subscriber);
    const backlog = this.#unrouted.get(subscriber);
    backlog?.subscribers.delete(subscriber);
    if (backlog?.subscribers.size === 0) this.#backlogs.delete(backlog);
    return this.#routed.delete(subscriber) || this.#new.delete(subscriber) || this.#unrouted.delete(subscriber);
  }

  /** Routes subscriptions in slices, so that calls are served in between. */
  #moveSoon(subscribers: Iterable<Subscriber>): void {
    for (const subscriber of subscribers) this.#due.add(subscriber);
    if (this.#isMoving) return;
    this.#isMoving = true;
    inMicrotask(() => this.#moveSlice());
  }

  #moveSlice(): void {
    const slice = firstOf(this.#due, MOVED_PER_TURN);
    for (const subscriber of slice) {
      this.#due.delete(subscriber);
      const failure = this.#routed.get(subscriber)?.failure;
      if (failure !== undefined) this.#onFailure(subscriber, failure);
    }
    this.#route(slice);
    this.#isMoving = this.#due.size > 0;
    if (this.#isMoving) this.#clock.defer(() => this.#moveSlice());
  }

  /** Only probes are sent to an owner at which they have failed, and which has not answered since. */
  #route(subscribers: readonly Subscriber[], { areProbes = false } = {}): void {
    for (const subscriber of subscribers) {
      try {
        const connection = this.#sets.find(subscriber.target);
        const address = connection?.cache.pick(subscriber.target);
        const backlog = areProbes ? undefined : this.#unrouted.get(subscriber);
        if (backlog && isSameDestination(backlog, { connection, address }) && !this.#isAnswering(backlog)) continue;
        if (connection === undefined || address === undefined)
          this.#retry(subscriber, NO_OWNER, { connection, address });
        else if (this.#routed.get(subscriber)?.address !== address && this.#remove(subscriber)) {
          const feed = this.#feedOf(connection, address);
          this.#routed.set(subscriber, feed);
          feed.add(subscriber);
        }
      } catch (error) {
        this.#onFailure(subscriber, error);
      }
    }
  }

  #isAnswering({ connection, address = '' }: Destination): boolean {
    return connection !== undefined && this.#feeds.get(connection)?.get(address)?.isAnswering === true;
  }

  #backlogAt(destination: Destination): Backlog | undefined {
    for (const backlog of this.#backlogs) if (isSameDestination(backlog, destination)) return backlog;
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
        onFailure: (subscriber, error) => this.#onFailure(subscriber, error),
        onFirstAnswer: () => this.#moveSoon(this.#backlogAt({ connection, address })?.subscribers ?? []),
        onClosed: (subscribers) => {
          feeds.delete(address);
          if (this.#count > 0) this.#moveSoon(subscribers);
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
    const { connection, address } = destination ?? this.#routed.get(subscriber) ?? this.#unrouted.get(subscriber) ?? {};
    if (!this.#remove(subscriber)) return;
    const backlog = this.#backlogAt({ connection, address }) ?? { connection, address, subscribers: new Set() };
    backlog.subscribers.add(subscriber);
    this.#backlogs.add(backlog);
    this.#unrouted.set(subscriber, backlog);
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
      [...this.#backlogs].map(({ connection, subscribers }) =>
        connection === undefined ? this.#findSets(subscribers, scope) : this.#refresh(connection, subscribers, scope),
      ),
    );
    scope.end();
    this.#round = undefined;
    this.#roundEndedAtMs = clock.nowMs();
    this.#retryBacklogs();
    if (this.#round === undefined && this.#backlogs.size > 0) void this.#reroute();
  }

  /** The work for an owner that does not answer is the same for any number of subscriptions. */
  #retryBacklogs(): void {
    for (const backlog of Array.from(this.#backlogs)) {
      // Those that are due move with their slice.
      const probes = firstOf(backlog.subscribers, PROBES_MAX).filter((subscriber) => !this.#due.has(subscriber));
      this.#route(probes, { areProbes: true });
      if (this.#isAnswering(backlog)) this.#moveSoon(backlog.subscribers);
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
    this.#moveSoon(subscribers);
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

interface OwnerFeedOptions {
  readonly connection: SetConnection;
  readonly address: string;
  readonly clock: Clock;
  /** Replaces the gRPC stream if the owner is in this process. */
  readonly localStream: CallerEnd<WatchCountersRequest> | undefined;
  /** Must remove the subscriber from the feed. */
  readonly onFailure: (subscriber: Subscriber, error: unknown) => void;
  readonly onFirstAnswer: () => void;
  /** Receives the remaining subscribers, which have failed with the feed's `failure`. */
  readonly onClosed: (subscribers: Iterable<Subscriber>) => void;
}

/**
 * The subscriptions at one AllocSvr. They share a Watch stream, or are polled if the server refuses it, as release
 * 0.1.0 does. An empty feed has no timer, and its stream stays until the next heartbeat, for long polls to reuse.
 */
class OwnerFeed implements Destination {
  readonly connection: SetConnection;
  readonly address: string;
  /** Whether the owner's last response had more than refusals. An owner without a lease refuses every counter. */
  isAnswering = false;
  /** Why the feed was closed, or `undefined` while it is open. */
  failure: SeqError | undefined;
  readonly #options: OwnerFeedOptions;
  readonly #channel: Channel;
  readonly #ids = new Map<Subscriber, number>();
  readonly #subscribers = new Map<number, Subscriber>();
  /** The changes that have not been sent yet. */
  readonly #added = new Map<number, WatchedCounter>();
  readonly #removed: number[] = [];
  /** `undefined` while polling and once closed. */
  #stream: CallerEnd<WatchCountersRequest> | undefined;
  /** The scope of the running poll. */
  #poll: CallScope | undefined;
  #cancelTimer: (() => void) | undefined;
  #lastId = 0;
  #isFull = false;
  /** Whether the node has sent its routing table, which names its cluster. */
  #isChecked = false;
  #hasAnswered = false;

  constructor(options: OwnerFeedOptions) {
    this.connection = options.connection;
    this.address = options.address;
    this.#options = options;
    this.#channel = options.connection.channelTo(options.address);
    const stream: CallerEnd<WatchCountersRequest> = options.localStream ?? this.#channel.duplexStream(SeqService.watch);
    const isInUse = (): boolean => this.#stream === stream;
    this.#stream = stream;
    stream.on('data', (response: WatchCountersResponse) => isInUse() && this.#onResponse(response));
    stream.on('drain', () => {
      this.#isFull = false;
      this.#flush();
    });
    stream.on('error', (error: StreamError) => {
      // errorOf() also replaces a stuck connection, so call it even for an abandoned stream.
      const converted = asRemote(this.#channel.errorOf(error));
      if (isInUse()) this.#onStreamError(converted);
    });
    stream.on(
      'end',
      () => isInUse() && this.#onStreamError(new SeqError('UNAVAILABLE', 'the server ended the stream')),
    );
  }

  add(subscriber: Subscriber): void {
    do this.#lastId = (this.#lastId + 1) >>> 0;
    while (this.#subscribers.has(this.#lastId));
    const watchId = this.#lastId;
    this.#ids.set(subscriber, watchId);
    this.#subscribers.set(watchId, subscriber);
    if (this.#stream === undefined) return;
    if (this.#ids.size === 1) this.#expectResponse();
    const { target, after, early = false } = subscriber;
    this.#scheduleFlush();
    this.#added.set(watchId, {
      early,
      watchId,
      after,
      counter: typeof target === 'string' ? { $case: 'key', value: target } : { $case: 'uid', value: target },
    });
  }

  remove(subscriber: Subscriber): void {
    const watchId = this.#ids.get(subscriber);
    if (watchId === undefined) return;
    this.#ids.delete(subscriber);
    this.#subscribers.delete(watchId);
    if (this.#ids.size === 0) this.#cancelTimer?.();
    if (this.#stream === undefined || this.#added.delete(watchId)) return;
    this.#scheduleFlush();
    this.#removed.push(watchId);
  }

  /** Fails the remaining subscriptions, by default so that they are routed again. */
  close(error = new SeqError('UNAVAILABLE', 'the feed was closed')): void {
    if (this.failure !== undefined) return;
    this.failure = error;
    this.#cancelStream();
    this.#poll?.stop(error);
    this.#options.onClosed(this.#ids.keys());
  }

  /** Must be called BEFORE a change is queued. */
  #scheduleFlush(): void {
    if (this.#added.size + this.#removed.length === 0) inMicrotask(() => this.#flush());
  }

  #flush(): void {
    while (this.#stream !== undefined && !this.#isFull && this.#added.size + this.#removed.length > 0) {
      const add = takeFirst(this.#added, WATCHES_PER_MESSAGE_MAX).map(([, counter]) => counter);
      const routingVersion = versionToWire(
        this.#options.connection.attempts.validator.versions(this.#isChecked).routingVersion,
      );
      this.#isFull = !this.#stream.write({
        add,
        remove: this.#removed.splice(0, WATCHES_PER_MESSAGE_MAX),
        routingVersion,
      });
    }
  }

  /** Restarts the silence timer. A paused or partitioned owner sends no heartbeat, nor does one without a lease. */
  #expectResponse(): void {
    const { clock } = this.#options;
    const sinceMs = clock.nowMs();
    this.#cancelTimer?.();
    this.#cancelTimer = afterReading(clock, WATCH_SILENCE_MAX_MS, () => {
      if (wasTooBusy({ sinceMs, dueMs: sinceMs + WATCH_SILENCE_MAX_MS, nowMs: clock.nowMs() }))
        return this.#expectResponse();
      this.#channel.unanswered(sinceMs, sinceMs + WATCH_SILENCE_MAX_MS);
      this.#onStreamError(new SeqError('TIMEOUT', `no heartbeat within ${WATCH_SILENCE_MAX_MS} ms`));
    });
  }

  #onResponse(response: WatchCountersResponse): void {
    const refusal = this.#options.connection.attempts.validator.checkReply(this.address, response);
    if (refusal !== undefined) return this.#onStreamError(refusal);
    this.#isChecked ||= response.routing !== undefined;
    if (this.#ids.size > 0) this.#expectResponse();
    else if (response.events.length === 0) this.close();
    this.#setAnswering(response.events.length === 0 || response.events.some(({ error }) => error === undefined));
    for (const event of response.events) {
      const subscriber = this.#subscribers.get(event.watchId);
      if (subscriber === undefined) continue;
      try {
        subscriber.onStability(stabilityOf(event));
      } catch (error) {
        this.#options.onFailure(subscriber, error);
      }
    }
  }

  #setAnswering(isAnswering: boolean): void {
    this.isAnswering = isAnswering;
    if (isAnswering && !this.#hasAnswered) this.#options.onFirstAnswer();
    this.#hasAnswered ||= isAnswering;
  }

  /** Polls if the server refuses the stream. If it refuses the caller as such, the polls report that. */
  #onStreamError(error: SeqError): void {
    if (error.retryable && error.code !== 'RESOURCE_EXHAUSTED')
      return this.close(this.#options.connection.attempts.validator.recordFailure(this.address, error));
    this.#cancelStream();
    void this.#pollAll();
  }

  #cancelStream(): void {
    const stream = this.#stream;
    this.#stream = undefined;
    this.#cancelTimer?.();
    this.#added.clear();
    stream?.cancel();
  }

  async #pollAll(): Promise<void> {
    for (let count = 0; count < POLLS_MAX && this.#ids.size > 0 && this.failure === undefined; count++) {
      const scope = new CallScope({
        clock: this.#options.clock,
        timeoutMs: ATTEMPT_MAX_MS + POLL_EVERY_MS,
        signal: undefined,
      });
      this.#poll = scope;
      // The polled subscribers move to the back, so that all get their turn.
      const batch = takeFirst(this.#subscribers, OPS_PER_FRAME_MAX);
      for (const [watchId, subscriber] of batch) this.#subscribers.set(watchId, subscriber);
      await Promise.all(batch.map(([, subscriber]) => this.#pollOne(subscriber, scope)));
      await scope.sleep(POLL_EVERY_MS);
      scope.end();
    }
    this.close();
  }

  async #pollOne(subscriber: Subscriber, scope: CallScope): Promise<void> {
    const { attempts, cache } = this.#options.connection;
    const op = stabilityOp(() => cache.table ?? {});
    try {
      const stability = await attempts.run(this.address, { target: subscriber.target }, op, scope);
      this.#setAnswering(true);
      if (this.#ids.has(subscriber)) subscriber.onStability(stability);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#setAnswering(!error.retryable && error.code !== 'ABORTED');
      if (this.#ids.has(subscriber)) this.#options.onFailure(subscriber, error);
    }
  }
}

/** Throws the event's error, or PROTOCOL if its numbers are impossible. */
function stabilityOf({ stable, latest, latestStableInMs, token, epoch, error }: WatchEvent): StabilityResult {
  if (error !== undefined) throw asRemote(errorFromDetail(error));
  if (latest > SEQ_MAX || (stable ?? 0n) > latest)
    throw protocolError(`a watch must have stable <= latest <= 2^63-1, got ${stable} and ${latest}`);
  return {
    type: 'stability',
    stable,
    latest,
    latestStableInMs,
    token: token === 0n ? undefined : token,
    epoch: Number(epoch) as Epoch,
  };
}

/** Removes and returns the oldest entries of a map. */
function takeFirst<Key, Value>(map: Map<Key, Value>, countMax: number): [Key, Value][] {
  const taken = firstOf(map, countMax);
  for (const [key] of taken) map.delete(key);
  return taken;
}

function firstOf<Item>(items: Iterable<Item>, countMax: number): Item[] {
  const taken: Item[] = [];
  for (const item of items) if (taken.push(item) === countMax) break;
  return taken;
}
