import { type Clock, every, type Instant } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { parseAfter, type StabilityResult } from '../../model/operation.ts';
import { isNewer, NO_VERSION, type Version } from '../../model/version.ts';
import { callerVersionFromWire } from '../../rpc/codec/model.ts';
import { failedEvent, recentToWire } from '../../rpc/codec/stability.ts';
import type { Undecoded } from '../../rpc/codec/seq-service.ts';
import type {
  WatchCountersRequest,
  WatchCountersResponse,
  WatchedCounter,
  WatchEvent,
} from '../../rpc/gen/seqsvr/v1/seq.ts';
import { WATCH_HEARTBEAT_EVERY_MS, WATCHES_PER_MESSAGE_MAX, WATCHES_PER_STREAM_MAX } from '../../rpc/limits.ts';
import type { StreamEnd } from '../../rpc/local-stream.ts';
import type { Handlers } from '../../rpc/server/service.ts';
import { errorToDetail } from '../../rpc/status.ts';
import { NO_ROUTING_UPDATE, type RoutingUpdate } from '../../service/codec.ts';
import type { CounterLocation } from '../types.ts';
import { tooManyWatches, type WatchedNode, type Watcher, type Watchers } from './watchers.ts';

/** The minimum interval between two events of one watch. */
const EVENT_EVERY_MS = 100;
/** A rise of `latest` alone is reported after this delay. An immediate event would throttle that of the settle. */
const LATEST_DELAY_MS = 250;
/** A turn can end after this many watches. After a takeover, each of the first ones also opens its section. */
const WATCHES_PER_STEP = 32;
const NEVER = Number.POSITIVE_INFINITY;

/** The ports of this process send decoded messages. */
type WatchMessage = WatchCountersRequest | Undecoded<WatchCountersRequest>;

interface WatchStreamOptions {
  readonly node: WatchedNode;
  readonly watchers: Watchers;
  readonly clock: Clock;
  readonly handlers: Handlers;
  /** Charges the start of a watch to the caller's quota and finds its counter. Throws a SeqError to reject it. */
  readonly admit: (counter: WatchedCounter['counter'], known: Version) => CounterLocation;
  /** Returns `undefined` if the caller's table is up to date. */
  readonly routingUpdateFor: (known: Version) => RoutingUpdate | undefined;
  readonly onClosed: (stream: WatchStream) => void;
  /** Defaults to WATCHES_PER_STREAM_MAX. */
  readonly watchesMax?: number | undefined;
}

/** One counter on a Watch stream. All times are on the monotonic clock. */
interface StreamWatch extends Watcher {
  readonly id: number;
  /** Whether the caller shows records above the stable number, and so wants to hear of each settle. */
  readonly isEarly: boolean;
  /** The highest stable number that the caller has. */
  after: bigint;
  /** The `latest` of the last event, or `undefined` before the first event. */
  latest: bigint | undefined;
  /** The token at the last event. */
  token: bigint;
  /** When to send a token that the last event withheld. */
  tokenDueAtMs: number;
  /** This watch's delay after a takeover. */
  spreadMs: number;
  sentAtMs: number;
  /** When a higher `latest` was first seen. */
  risenAtMs: number | undefined;
  /** No event is sent before this time unless `latest` rises or an early watch has a new token. */
  quietUntilMs: number;
  /** Set while an event is throttled. */
  cancelTimer: (() => void) | undefined;
}

/**
 * The server side of one Watch stream. Events are computed from the current state and never queued, so a caller that
 * does not read costs no memory and gets the newest state when it reads again.
 */
export class WatchStream {
  readonly #stream: StreamEnd<WatchCountersResponse>;
  readonly #options: WatchStreamOptions;
  readonly #watches = new Map<number, StreamWatch>();
  /** The watches that were due a check while the write buffer was full. */
  readonly #skipped = new Set<StreamWatch>();
  readonly #stopHeartbeats: () => void;
  /** The events of this turn. */
  #events: WatchEvent[] = [];
  /** The newest table version that the caller has or was sent. */
  #knownVersion = NO_VERSION;
  /** The write buffer is full. */
  #isFull = false;
  /** A message waits for its turn. */
  #isWaiting = false;
  #isClosed = false;

  constructor(stream: StreamEnd<WatchCountersResponse>, options: WatchStreamOptions) {
    this.#stream = stream;
    this.#options = options;
    this.#stopHeartbeats = every(options.clock, WATCH_HEARTBEAT_EVERY_MS, () => {
      // Silence tells the caller to look for another owner.
      if (this.#maySendAt(options.clock.now())) this.#send();
    });
    stream.on('data', (message: WatchMessage) => this.#onMessage(message));
    stream.on('drain', () => {
      this.#isFull = false;
      options.watchers.wake(this.#skipped);
      if (!this.#isWaiting) stream.resume();
    });
    stream.on('cancelled', () => this.#close());
    stream.on('close', () => this.#close());
  }

  /** Ends the stream with an error status. */
  refuse(error: unknown): void {
    if (this.#isClosed) return;
    this.#close();
    this.#options.handlers.refuse(this.#stream, error);
  }

  #onMessage(message: WatchMessage): void {
    this.#stream.pause();
    this.#isWaiting = true;
    this.#options.watchers.inTurns(this.#read(message));
  }

  *#read(message: WatchMessage): Generator<void> {
    if (this.#isClosed) return;
    const request = typeof message === 'function' ? message() : message;
    try {
      if (request instanceof SeqError) throw request;
      yield* this.#apply(request);
    } catch (error) {
      this.refuse(error);
      return;
    }
    this.#isWaiting = false;
    if (!this.#isFull) this.#stream.resume();
  }

  *#apply({ add, remove, routingVersion }: WatchCountersRequest): Generator<void> {
    if (Math.max(add.length, remove.length) > WATCHES_PER_MESSAGE_MAX) {
      const rule = `a message must add and remove at most ${WATCHES_PER_MESSAGE_MAX} watches each`;
      throw new SeqError('INVALID_ARGUMENT', `${rule}, got ${add.length} and ${remove.length}`);
    }
    const version = callerVersionFromWire(routingVersion);
    if (isNewer(version, this.#knownVersion)) this.#knownVersion = version;
    // Send the events of earlier watches first, because their ids may be reused now.
    this.#flush();
    for (const id of remove) this.#remove(id);
    // A watch that is being replaced must send nothing between two steps.
    for (const { watchId } of add) this.#remove(watchId);
    let now = this.#options.clock.now();
    for (const [index, wanted] of add.entries()) {
      if ((index + 1) % WATCHES_PER_STEP === 0) {
        yield;
        if (this.#isClosed) return;
        now = this.#options.clock.now();
      }
      try {
        this.#add(wanted, now);
      } catch (error) {
        this.#fail(wanted.watchId, refusalOf(error));
      }
    }
    this.#flush();
  }

  #add({ watchId: id, counter, after, early }: WatchedCounter, now: Instant): void {
    const { node, watchers, admit, watchesMax = WATCHES_PER_STREAM_MAX } = this.#options;
    this.#remove(id);
    if (this.#watches.size >= watchesMax) throw tooManyWatches('a stream', watchesMax);
    const refusal = node.guard.refusalAt(now);
    if (refusal !== undefined) throw refusal;
    // The key is left out, because it may take more memory than the rest of the watch.
    const { section, slot } = admit(counter, this.#knownVersion);
    const watch: StreamWatch = {
      id,
      isEarly: early,
      home: undefined,
      bag: undefined,
      bagIndex: 0,
      counter: { section, slot },
      after: parseAfter(after),
      latest: undefined,
      token: 0n,
      tokenDueAtMs: Number.POSITIVE_INFINITY,
      spreadMs: 0,
      sentAtMs: Number.NEGATIVE_INFINITY,
      risenAtMs: undefined,
      quietUntilMs: Number.NEGATIVE_INFINITY,
      cancelTimer: undefined,
      check: this.#check,
    };
    watchers.add(watch);
    this.#watches.set(id, watch);
    watchers.check(watch, now);
  }

  /** Returns the time of the next check. */
  readonly #check = (now: Instant, watch: StreamWatch): number => {
    const { watchers } = this.#options;
    if (this.#isClosed || watch.cancelTimer !== undefined) return NEVER;
    if (this.#isFull) this.#skipped.add(watch);
    else this.#skipped.delete(watch);
    if (!this.#maySendAt(now)) return this.#isFull ? NEVER : now.monoMs;
    const answer = watchers.read(watch.counter, now);
    if (answer instanceof SeqError) this.#fail(watch.id, answer);
    if (answer instanceof SeqError || answer === undefined) return now.monoMs;
    if (hasNews(watch, answer, now.monoMs)) {
      const throttledMs = watch.sentAtMs + EVENT_EVERY_MS - now.monoMs;
      if (throttledMs <= 0) this.#report(watch, answer, now.monoMs);
      else this.#throttle(watch, throttledMs);
    }
    return nextCheckMs(watch, answer, now.monoMs);
  };

  #throttle(watch: StreamWatch, delayMs: number): void {
    watch.cancelTimer = this.#options.clock.after(Math.ceil(delayMs), () => {
      watch.cancelTimer = undefined;
      this.#options.watchers.wake(watch);
    });
  }

  #report(
    watch: StreamWatch,
    { stable, latest, latestStableInMs, recent, epoch, token = 0n }: StabilityResult,
    nowMs: number,
  ): void {
    const { node, watchers } = this.#options;
    const { section, slot } = watch.counter;
    const hasOnlyJumped =
      stable === undefined && latest > watch.after && node.sections.at(section)?.current(slot).exact === false;
    const isFirstSinceJump = hasOnlyJumped && latest !== watch.latest;
    if (isFirstSinceJump) watch.spreadMs = watchers.nextSpreadMs(nowMs);
    const spreadMs = hasOnlyJumped ? watch.spreadMs : 0;
    // The new epoch changes every token, which would make all idle readers read at once.
    const isWithheld = isFirstSinceJump && spreadMs > 0 && node.stability.signalOf(watch.counter) === 0;
    watch.quietUntilMs = spreadMs === 0 ? nowMs : nowMs + latestStableInMs + spreadMs;
    watch.tokenDueAtMs = isWithheld ? nowMs + spreadMs : Number.POSITIVE_INFINITY;
    if (stable !== undefined && stable > watch.after) watch.after = stable;
    watch.latest = latest;
    watch.token = token;
    watch.sentAtMs = nowMs;
    watch.risenAtMs = undefined;
    this.#emit({
      watchId: watch.id,
      stable,
      latest,
      latestStableInMs: latestStableInMs + spreadMs,
      recent: recentToWire(recent),
      token: watch.isEarly && !isWithheld ? token : 0n,
      epoch: BigInt(epoch),
      error: undefined,
    });
  }

  #fail(watchId: number, error: SeqError): void {
    this.#remove(watchId);
    const detail = errorToDetail(error, this.#options.node.table?.version);
    this.#emit(failedEvent(watchId, detail));
  }

  #remove(id: number): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    watch.cancelTimer?.();
    this.#watches.delete(id);
    this.#skipped.delete(watch);
    this.#options.watchers.delete(watch);
  }

  #maySendAt(now: Instant): boolean {
    return !this.#isFull && this.#options.node.guard.isServingAt(now);
  }

  #emit(event: WatchEvent): void {
    this.#events.push(event);
    if (this.#events.length === WATCHES_PER_MESSAGE_MAX) this.#flush();
    else if (this.#events.length === 1) this.#options.clock.defer(() => this.#flush());
  }

  #flush(): void {
    if (this.#events.length > 0 && !this.#isClosed) this.#send();
  }

  #send(): void {
    const { node, routingUpdateFor } = this.#options;
    const update = routingUpdateFor(this.#knownVersion);
    if (update !== undefined && node.table !== undefined) this.#knownVersion = node.table.version;
    const events = this.#events;
    this.#events = [];
    if (!this.#stream.write({ events, ...(update ?? NO_ROUTING_UPDATE) })) this.#isFull = true;
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#stopHeartbeats();
    this.#options.watchers.inTurns(this.#removeAll());
    this.#options.onClosed(this);
  }

  *#removeAll(): Generator<void> {
    for (const id of this.#watches.keys()) {
      this.#remove(id);
      if (this.#watches.size % WATCHES_PER_STEP === 0) yield;
    }
  }
}

/** Decides whether a watch is due an event, and notes when its `latest` rose. */
function hasNews(watch: StreamWatch, { stable = 0n, latest, token }: StabilityResult, nowMs: number): boolean {
  if (watch.latest === undefined) return true;
  if (watch.isEarly && latest > watch.after && (token !== watch.token || nowMs >= watch.tokenDueAtMs)) return true;
  if (latest === watch.latest) return stable > watch.after && nowMs >= watch.quietUntilMs;
  watch.risenAtMs ??= nowMs;
  return stable > watch.after || nowMs - watch.risenAtMs >= LATEST_DELAY_MS;
}

/** Returns when a watch without news can have some by time alone. */
function nextCheckMs(watch: StreamWatch, { latest }: StabilityResult, nowMs: number): number {
  if (latest !== watch.latest) return nowMs;
  if (latest <= watch.after) return NEVER;
  return Math.min(watch.quietUntilMs, watch.isEarly ? watch.tokenDueAtMs : NEVER);
}
