import { type Clock, inMicrotask } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { backoffMs, type Random } from '../../base/random.js';
import type { UnderWay } from '../../base/under-way.js';
import { type Epoch, SEQ_MAX } from '../../model/ids.js';
import type { StabilityResult } from '../../model/operation.js';
import type { Channel, DuplexStream, StreamError } from '../../rpc/client/channel.js';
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
import { errorFromDetail } from '../../rpc/status.js';
import { asRemote, busyError, closedError, protocolError } from '../errors.js';
import { pushTo } from '../next-many.js';
import type { ClientConfig } from '../options.js';
import { ATTEMPT_MAX_MS, CallScope } from '../retry.js';
import type { SetConnection, SetConnections } from '../routing/set.js';
import { showTarget, type Target } from '../routing/table.js';
import { stabilityOp } from './operations.js';

/** A client warns at most this often that a server has no room for its watches. */
const WARN_EVERY_MS = 60_000;
/** The backoff before subscriptions without an owner are routed again. A new routing table ends it early. */
const REROUTE_BACKOFF = { baseMs: 20, maxMs: 500 };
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

/** Keeps every subscription of a client with the current owner of its counter, through any number of failures. */
export class Subscriptions {
  readonly #sets: SetConnections;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #warn: ClientConfig['onWarning'];
  /** Further subscriptions are rejected. One AllocSvr can take them all. */
  readonly #countMax: number;
  #warnedAtMs = Number.NEGATIVE_INFINITY;
  /** A subscriber is in exactly one of these three. */
  readonly #new = new Set<Subscriber>();
  readonly #routed = new Map<Subscriber, OwnerFeed>();
  readonly #unrouted = new Set<Subscriber>();
  readonly #feeds = new Map<SetConnection, Map<string, OwnerFeed>>();
  /** The scope of the running #reroute() round. */
  #round: CallScope | undefined;
  #roundCount = 0;
  #roundEndedAtMs = Number.NEGATIVE_INFINITY;

  constructor(sets: SetConnections, { clock, random, onWarning, isShared }: ClientConfig) {
    this.#sets = sets;
    this.#clock = clock;
    this.#random = random;
    this.#warn = onWarning;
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
    return () => void this.#remove(subscriber);
  }

  /** Moves subscriptions to their new owners, after the reply that brought the table has been processed. */
  onTable(): void {
    if (this.#count > 0) inMicrotask(() => this.#route([...this.#routed.keys(), ...this.#unrouted]));
  }

  /** Drops all subscriptions without calling them. */
  close(): void {
    for (const subscribers of [this.#new, this.#routed, this.#unrouted]) subscribers.clear();
    this.#round?.stop(closedError());
    for (const feeds of this.#feeds.values()) for (const feed of feeds.values()) feed.close(closedError());
  }

  /** Returns false if the subscription had already ended. */
  #remove(subscriber: Subscriber): boolean {
    this.#routed.get(subscriber)?.remove(subscriber);
    return this.#routed.delete(subscriber) || this.#new.delete(subscriber) || this.#unrouted.delete(subscriber);
  }

  #route(subscribers: readonly Subscriber[]): void {
    for (const subscriber of subscribers) {
      try {
        const connection = this.#sets.find(subscriber.target);
        const address = connection?.cache.pick(subscriber.target);
        if (connection === undefined || address === undefined) this.#retry(subscriber, NO_OWNER);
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

  #feedOf(connection: SetConnection, address: string): OwnerFeed {
    const feeds = this.#feeds.get(connection) ?? new Map<string, OwnerFeed>();
    this.#feeds.set(connection, feeds);
    const feed =
      feeds.get(address) ??
      new OwnerFeed({
        connection,
        address,
        clock: this.#clock,
        onFailure: (subscriber, error) => this.#onFailure(subscriber, error),
        onClosed: () => feeds.delete(address),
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

  #retry(subscriber: Subscriber, error: SeqError): void {
    if (!this.#remove(subscriber)) return;
    this.#unrouted.add(subscriber);
    if (this.#round === undefined) void this.#reroute();
    if (error.code === 'RESOURCE_EXHAUSTED') this.#warnOfRefusal(subscriber, error);
    subscriber.onRetry?.(error);
  }

  /** An outage ends by itself, but a lack of room may leave a reader without news for good. */
  #warnOfRefusal({ target }: Subscriber, { message }: SeqError): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#warnedAtMs < WARN_EVERY_MS) return;
    this.#warnedAtMs = nowMs;
    this.#warn?.(`cannot watch ${showTarget(target)} yet, its reader gets no news until there is room: ${message}`);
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
      [...this.#unroutedBySet()].map(([connection, subscribers]) =>
        connection === undefined ? this.#findSets(subscribers, scope) : this.#refresh(connection, subscribers, scope),
      ),
    );
    scope.end();
    this.#round = undefined;
    this.#roundEndedAtMs = clock.nowMs();
    this.#route([...this.#unrouted]);
  }

  #unroutedBySet(): Map<SetConnection | undefined, Subscriber[]> {
    const groups = new Map<SetConnection | undefined, Subscriber[]>();
    for (const subscriber of this.#unrouted) pushTo(groups, this.#sets.find(subscriber.target), subscriber);
    return groups;
  }

  /** Looks for the sets of counters that no known set has, and ends the subscriptions that have none. */
  async #findSets(subscribers: readonly Subscriber[], scope: CallScope): Promise<void> {
    // The searches share their fetches, so many unknown uids delay the round no more than one.
    const search = (subscriber: Subscriber) =>
      this.#sets.connectionFor(subscriber.target, scope).catch((error: unknown) => this.#onFailure(subscriber, error));
    await Promise.all(subscribers.map(search));
  }

  async #refresh({ deps }: SetConnection, subscribers: readonly Subscriber[], scope: CallScope): Promise<void> {
    const error = await scope.wait(deps.route.refresh());
    if (error?.code === 'UNAUTHENTICATED' || error?.code === 'PERMISSION_DENIED')
      for (const subscriber of subscribers) this.#onFailure(subscriber, error);
  }
}

interface OwnerFeedOptions {
  readonly connection: SetConnection;
  readonly address: string;
  readonly clock: Clock;
  /** Must remove the subscriber from the feed. */
  readonly onFailure: (subscriber: Subscriber, error: unknown) => void;
  readonly onClosed: () => void;
}

/**
 * The subscriptions at one AllocSvr. They share a Watch stream, or are polled if the server refuses it, as release
 * 0.1.0 does. An empty feed has no timer, and its stream stays until the next heartbeat, for long polls to reuse.
 */
class OwnerFeed {
  readonly address: string;
  readonly #options: OwnerFeedOptions;
  readonly #channel: Channel;
  readonly #ids = new Map<Subscriber, number>();
  readonly #subscribers = new Map<number, Subscriber>();
  /** The changes that have not been sent yet. */
  readonly #added = new Map<number, WatchedCounter>();
  readonly #removed: number[] = [];
  /** `undefined` while polling and once closed. */
  #stream: DuplexStream<WatchCountersRequest, WatchCountersResponse> | undefined;
  /** The scope of the running poll. */
  #poll: CallScope | undefined;
  #cancelTimer: (() => void) | undefined;
  #lastId = 0;
  #isFull = false;
  /** Whether the node has sent its routing table, which names its cluster. */
  #isChecked = false;
  #isClosed = false;

  constructor(options: OwnerFeedOptions) {
    this.address = options.address;
    this.#options = options;
    this.#channel = options.connection.channelTo(options.address);
    const stream = this.#channel.duplexStream(SeqService.watch);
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
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#cancelStream();
    this.#poll?.stop(error);
    this.#options.onClosed();
    for (const subscriber of this.#ids.keys()) this.#options.onFailure(subscriber, error);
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
    for (let count = 0; count < POLLS_MAX && this.#ids.size > 0 && !this.#isClosed; count++) {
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
      if (this.#ids.has(subscriber)) subscriber.onStability(stability);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      if (this.#ids.has(subscriber)) this.#options.onFailure(subscriber, error);
    }
  }
}

/** Throws the event's error, or PROTOCOL if its numbers are impossible. */
function stabilityOf({ stable, latest, latestStableInMs, token, epoch, error }: WatchEvent): StabilityResult {
  if (error !== undefined) throw asRemote(errorFromDetail(error));
  if (latest > SEQ_MAX || (stable ?? 0n) > latest)
    throw protocolError(`a watch needs stable <= latest <= 2^63-1, got ${stable} and ${latest}`);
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
  const taken: [Key, Value][] = [];
  for (const entry of map) {
    if (taken.length === countMax) break;
    taken.push(entry);
    map.delete(entry[0]);
  }
  return taken;
}
