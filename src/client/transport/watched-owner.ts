import { Bag, type BagItem } from '../../base/bag.ts';
import { type Clock, inMicrotask, type Instant } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { type Epoch, SEQ_MAX } from '../../model/ids.ts';
import type { StabilityResult } from '../../model/operation.ts';
import { noRecentError, RECENT_RANGES_MAX } from '../../model/recent.ts';
import type { Channel, StreamError } from '../../rpc/client/channel.ts';
import { afterReading, wasTooBusy } from '../../rpc/client/keepalive.ts';
import { versionToWire } from '../../rpc/codec/model.ts';
import {
  SeqServiceService as SeqService,
  type WatchCountersRequest,
  type WatchCountersResponse,
  type WatchedCounter,
  type WatchEvent,
} from '../../rpc/gen/seqsvr/v1/seq.ts';
import { OPS_PER_FRAME_MAX, WATCH_SILENCE_MAX_MS, WATCHES_PER_MESSAGE_MAX } from '../../rpc/limits.ts';
import type { CallerEnd } from '../../rpc/local-stream.ts';
import { errorFromDetail } from '../../rpc/status.ts';
import { asRemote, protocolError } from '../errors.ts';
import { ATTEMPT_MAX_MS, CallScope } from '../retry.ts';
import type { SetConnection } from '../routing/set.ts';
import type { Target } from '../routing/table.ts';
import { stabilityOp } from './operations.ts';

/** The pause between polls of an owner that refuses Watch. One poll covers at most one frame of counters. */
export const POLL_EVERY_MS = 100;
/** Watch is tried again after this many polls, in case the owner has been upgraded. */
export const POLLS_MAX = 600;

/** A stream sends this many new watches in a turn, and reads nothing more in one that has brought as many events. */
export const WATCHES_PER_TURN = 256;

/** Receives the answers about one counter. The callbacks are asynchronous to subscribe() and must not throw. */
export interface Subscriber {
  readonly target: Target;
  /** The owner need not report stable numbers up to this one. */
  readonly after: bigint;
  /** If true, the owner also reports each change of its token. */
  readonly early?: boolean;
  /** `now` was read AFTER the answer arrived. The answers of one message share it. */
  onStability(stability: StabilityResult, now?: Instant): void;
  /** Reports an error that no retry can cure. The subscription has ended. */
  readonly onError: (error: SeqError) => void;
  /** Reports why the subscription has no owner. It is retried, and the next answer shows that it has one again. */
  readonly onRetry?: ((error: SeqError) => void) | undefined;
}

/** A subscription keeps its id from one owner to the next. */
export interface OwnerWatch extends BagItem {
  readonly id: number;
  readonly subscriber: Subscriber;
  /** Whether an owner has refused it for lack of room, and none has answered it since. */
  isRefused: boolean;
}

interface WatchedOwnerOptions<Watch> {
  /** The subscriptions of the whole client. */
  readonly byId: ReadonlyMap<number, Watch>;
  readonly connection: SetConnection;
  readonly address: string;
  readonly clock: Clock;
  /** Replaces the gRPC stream if the owner is in this process. */
  readonly localStream: CallerEnd<WatchCountersRequest> | undefined;
  /** Must remove the watch from this owner. */
  readonly onFailure: (watch: Watch, error: unknown) => void;
  readonly onFirstAnswer: () => void;
  /** Reports how many refused watches have just been answered. */
  readonly onAdmitted: (count: number) => void;
  /** Receives the remaining watches, which have failed with this owner's `failure`. */
  readonly onClosed: (watches: Iterable<Watch>) => void;
}

/**
 * The subscriptions at one AllocSvr. They share a Watch stream, or are polled if the server refuses it.
 * Without any, no timer runs, and the stream stays until the next heartbeat, for long polls to reuse.
 */
export class WatchedOwner<Watch extends OwnerWatch> {
  readonly connection: SetConnection;
  readonly address: string;
  /** Whether the owner's last response had more than refusals. An owner without a lease refuses every counter. */
  isAnswering = false;
  /** Why it was closed, or `undefined` while it is open. */
  failure: SeqError | undefined;
  readonly #options: WatchedOwnerOptions<Watch>;
  readonly #channel: Channel;
  readonly #watches = new Bag<Watch>();
  /** The changes that have not been sent yet. */
  readonly #added = new Set<Watch>();
  readonly #removed: number[] = [];
  /** `undefined` while polling and once closed. */
  #stream: CallerEnd<WatchCountersRequest> | undefined;
  /** The scope of the running poll. */
  #poll: CallScope | undefined;
  #cancelTimer: (() => void) | undefined;
  #isFull = false;
  /** Whether the node has sent its routing table, which names its cluster. */
  #isChecked = false;
  #hasAnswered = false;

  constructor(options: WatchedOwnerOptions<Watch>) {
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

  add(watch: Watch): void {
    this.#watches.add(watch);
    if (this.#stream === undefined) return;
    if (this.#watches.size === 1) this.#expectResponse();
    this.#scheduleFlush();
    this.#added.add(watch);
  }

  remove(watch: Watch): void {
    this.#watches.delete(watch);
    if (this.#watches.size === 0) this.#cancelTimer?.();
    if (this.#stream === undefined || this.#added.delete(watch)) return;
    this.#scheduleFlush();
    this.#removed.push(watch.id);
  }

  /** Fails the remaining subscriptions, by default so that they are routed again. */
  close(error = new SeqError('UNAVAILABLE', 'the watch stream was closed')): void {
    if (this.failure !== undefined) return;
    this.failure = error;
    this.#cancelStream();
    this.#poll?.stop(error);
    this.#options.onClosed(this.#watches.items);
  }

  /** Must be called BEFORE a change is queued. */
  #scheduleFlush(): void {
    if (!this.#hasChanges) inMicrotask(() => this.#flush());
  }

  #flush(): void {
    if (this.#stream === undefined || this.#isFull || !this.#hasChanges) return;
    const remove = this.#removed.splice(-WATCHES_PER_MESSAGE_MAX);
    // A watch that has left and returned must not be added BEFORE its removal.
    const add = this.#removed.length > 0 ? [] : this.#takeAdded().map(counterOf);
    const { routingVersion } = this.#options.connection.attempts.validator.versions(this.#isChecked);
    this.#isFull = !this.#stream.write({ add, remove, routingVersion: versionToWire(routingVersion) });
    if (this.#hasChanges && !this.#isFull) this.#options.clock.defer(() => this.#flush());
  }

  get #hasChanges(): boolean {
    return this.#added.size + this.#removed.length > 0;
  }

  #takeAdded(): Watch[] {
    const taken = firstOf(this.#added, WATCHES_PER_TURN);
    if (taken.length === this.#added.size) this.#added.clear();
    else for (const watch of taken) this.#added.delete(watch);
    return taken;
  }

  #has(watch: Watch): boolean {
    return watch.bag === this.#watches;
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
    if (this.#watches.size > 0) this.#expectResponse();
    else if (response.events.length === 0) this.close();
    this.#setAnswering(response.events.length === 0 || response.events.some(({ error }) => error === undefined));
    if (response.events.length >= WATCHES_PER_TURN) {
      const stream = this.#stream;
      stream?.pause();
      this.#options.clock.defer(() => stream?.resume());
    }
    // The counters of a section are refused together, and an error costs more than the rest of their move.
    let failure: SeqError | undefined;
    let admittedCount = 0;
    const now = this.#options.clock.now();
    for (const event of response.events) {
      const watch = this.#options.byId.get(event.watchId);
      if (watch === undefined || !this.#has(watch)) continue;
      if (event.error !== undefined) {
        if (failure?.code !== event.error.code || failure.message !== event.error.message)
          failure = asRemote(errorFromDetail(event.error));
        this.#options.onFailure(watch, failure);
        continue;
      }
      if (watch.isRefused) admittedCount++;
      watch.isRefused = false;
      try {
        watch.subscriber.onStability(stabilityOf(event), now);
      } catch (error) {
        this.#options.onFailure(watch, error);
      }
    }
    if (admittedCount > 0) this.#options.onAdmitted(admittedCount);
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
    let unpolled: Watch[] = [];
    for (let count = 0; count < POLLS_MAX && this.#watches.size > 0 && this.failure === undefined; count++) {
      const scope = new CallScope({
        clock: this.#options.clock,
        timeoutMs: ATTEMPT_MAX_MS + POLL_EVERY_MS,
        signal: undefined,
      });
      this.#poll = scope;
      if (unpolled.length === 0) unpolled = [...this.#watches.items];
      const batch = unpolled.splice(0, OPS_PER_FRAME_MAX).filter((watch) => this.#has(watch));
      await Promise.all(batch.map((watch) => this.#pollOne(watch, scope)));
      await scope.sleep(POLL_EVERY_MS);
      scope.end();
    }
    this.close();
  }

  async #pollOne(watch: Watch, scope: CallScope): Promise<void> {
    const { subscriber } = watch;
    const { attempts } = this.#options.connection;
    const op = stabilityOp();
    try {
      const stability = await attempts.run(this.address, { target: subscriber.target }, op, scope);
      this.#setAnswering(true);
      if (watch.isRefused) this.#options.onAdmitted(1);
      watch.isRefused = false;
      if (this.#has(watch)) subscriber.onStability(stability);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#setAnswering(!error.retryable && error.code !== 'ABORTED');
      if (this.#has(watch)) this.#options.onFailure(watch, error);
    }
  }
}

/** Throws PROTOCOL if the event's numbers are impossible. */
function stabilityOf({ stable, latest, latestStableInMs, recent, token, epoch }: WatchEvent): StabilityResult {
  if (latest > SEQ_MAX || (stable ?? 0n) > latest)
    throw protocolError(`a watch must have stable <= latest <= 2^63-1, got ${stable} and ${latest}`);
  if (recent === undefined) throw noRecentError();
  if (recent.ranges.length > RECENT_RANGES_MAX)
    throw protocolError(`a watch must have at most ${RECENT_RANGES_MAX} recent ranges, got ${recent.ranges.length}`);
  return {
    type: 'stability',
    stable,
    latest,
    latestStableInMs,
    recent: recent.ranges,
    token: token === 0n ? undefined : token,
    epoch: Number(epoch) as Epoch,
  };
}

function counterOf({ id, subscriber: { target, after, early = false } }: OwnerWatch): WatchedCounter {
  return {
    early,
    watchId: id,
    after,
    counter: typeof target === 'string' ? { $case: 'key', value: target } : { $case: 'uid', value: target },
  };
}

export function firstOf<Item>(items: Iterable<Item>, countMax: number): Item[] {
  const taken: Item[] = [];
  for (const item of items) if (taken.push(item) === countMax) break;
  return taken;
}
