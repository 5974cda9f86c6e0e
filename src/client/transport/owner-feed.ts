import { type Clock, inMicrotask } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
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
import { OPS_PER_FRAME_MAX, WATCH_SILENCE_MAX_MS, WATCHES_PER_MESSAGE_MAX } from '../../rpc/limits.js';
import type { CallerEnd } from '../../rpc/local-stream.js';
import { errorFromDetail } from '../../rpc/status.js';
import { asRemote, protocolError } from '../errors.js';
import { ATTEMPT_MAX_MS, CallScope } from '../retry.js';
import type { SetConnection } from '../routing/set.js';
import type { Target } from '../routing/table.js';
import { stabilityOp } from './operations.js';

/** The pause between polls of an owner that refuses Watch. One poll covers at most one frame of counters. */
export const POLL_EVERY_MS = 100;
/** Watch is tried again after this many polls, in case the owner has been upgraded. */
export const POLLS_MAX = 600;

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
export class OwnerFeed {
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
    // The counters of a section are refused together, and an error costs more than the rest of their move.
    let failure: SeqError | undefined;
    for (const event of response.events) {
      const subscriber = this.#subscribers.get(event.watchId);
      if (subscriber === undefined) continue;
      if (event.error !== undefined) {
        if (failure?.code !== event.error.code || failure.message !== event.error.message)
          failure = asRemote(errorFromDetail(event.error));
        this.#options.onFailure(subscriber, failure);
        continue;
      }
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

/** Throws PROTOCOL if the event's numbers are impossible. */
function stabilityOf({ stable, latest, latestStableInMs, token, epoch }: WatchEvent): StabilityResult {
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

export function firstOf<Item>(items: Iterable<Item>, countMax: number): Item[] {
  const taken: Item[] = [];
  for (const item of items) if (taken.push(item) === countMax) break;
  return taken;
}
