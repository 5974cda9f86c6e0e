import { Canceller } from '../../base/cancellation.js';
import { type Clock, every, type Instant } from '../../base/clock.js';
import { refusalOf, SeqError } from '../../base/errors.js';
import type { FairQueue } from '../../base/scheduler.js';
import { parseAfter, type StabilityResult } from '../../model/operation.js';
import { isNewer, NO_VERSION, type Version } from '../../model/version.js';
import { callerVersionFromWire } from '../../rpc/codec/model.js';
import type {
  WatchCountersRequest,
  WatchCountersResponse,
  WatchedCounter,
  WatchEvent,
} from '../../rpc/gen/seqsvr/v1/seq.js';
import { WATCH_HEARTBEAT_EVERY_MS, WATCHES_PER_MESSAGE_MAX, WATCHES_PER_STREAM_MAX } from '../../rpc/limits.js';
import type { StreamEnd } from '../../rpc/local-stream.js';
import type { Handlers } from '../../rpc/server/service.js';
import { errorToDetail } from '../../rpc/status.js';
import { endsPoll, longPoll, type Follow, type Poll, pollsOf } from '../../service/long-poll.js';
import { type AllocNode } from '../node.js';
import { addressOf } from '../readers/stability.js';
import type { CounterLocation, LocatedOperation, WaitContext } from '../types.js';
import { NO_ROUTING_UPDATE, type RoutingUpdate } from '../../service/codec.js';

/** Maximum watches and long polls of one AllocSvr. Further ones are rejected with a retry hint. */
const WATCHERS_MAX = 2 * WATCHES_PER_STREAM_MAX;
const FULL_RETRY_AFTER_MS = 1_000;
/** The interval of the sweep that finds what no settle announces: expiry, plain numbers and moved sections. */
const SWEEP_EVERY_MS = 50;
/** The sweep checks idle watchers after this time for each watcher, so that they take about 5 % of a core. */
const IDLE_CHECK_MS_PER_WATCHER = 0.1;
export const IDLE_CHECK_EVERY_MAX_MS = 500;
/** Without a plain number or a new table, an idle watcher has no news that a reserve or a settle has not announced. */
const QUIET_CHECK_EVERY_MS = 10_000;
/** How long the sweep skips nothing after a new table, which covers a handoff, or after a backlog. */
const HURRY_FOR_MS = 1_000;
/** Watchers that are checked in one turn, a millisecond or two of work. */
const CHECKS_PER_TURN = 2_500;
/** The minimum interval between two events of one watch. */
const EVENT_EVERY_MS = 100;
/** A rise of `latest` alone is reported after this delay. An immediate event would throttle that of the settle. */
const LATEST_DELAY_MS = 250;
/** After a takeover this many watches of idle counters are woken without delay. They are too few to be a burst. */
export const UNSPREAD_WATCHES_MAX = 100;
/**
 * Each further one is woken this much later, wrapping around at the write timeout. The step is small because a counter
 * that looks idle may have a record from just before the takeover.
 */
const SPREAD_STEP_MS = 1;
/** A long poll ends this long before its call's deadline, so that the answer still arrives. */
const LONG_POLL_MARGIN_MS = 100;

/** What watches need from their node. */
export interface WatchedNode extends Pick<AllocNode, 'table' | 'stability' | 'executor' | 'tryServe'> {
  readonly guard: Pick<AllocNode['guard'], 'refusalAt' | 'isServingAt'>;
  readonly sections: Pick<AllocNode['sections'], 'at'>;
}

/** A watch, or one counter of a long poll. */
interface Watcher {
  readonly counter: CounterLocation;
  /** True if the caller has every number, so that only a new one or a move can be news. */
  readonly isIdle?: boolean;
  /** Called when the counter's stability may have changed. */
  check(now: Instant): void;
}

/** Wakes the watches and long polls of an AllocSvr: right after a settle, and otherwise from one timer. */
export class Watchers {
  readonly #node: WatchedNode;
  readonly #clock: Clock;
  readonly #stats: { watchCount: number };
  readonly #all = new Set<Watcher>();
  #sweepCursor = this.#all.values();
  /** Whether the sweep's current pass over all watchers skips the idle ones. */
  #skipsIdle = false;
  #idleCheckedAtMs = Number.NEGATIVE_INFINITY;
  /** The node's count of plain numbers at that time. */
  #checkedPlainCount = 0;
  #hurryUntilMs = Number.NEGATIVE_INFINITY;
  #sweptTable: WatchedNode['table'];
  #stopSweeping: (() => void) | undefined;
  /** Keyed by addressOf(). */
  readonly #byCounter = new Map<number, Set<Watcher>>();
  /** The watchers of the counters that were reserved or settled in this turn. */
  readonly #due = new Set<Set<Watcher>>();
  #spread = { count: 0, lastAtMs: Number.NEGATIVE_INFINITY };

  constructor({
    node,
    clock,
    stats,
  }: { readonly node: WatchedNode; readonly clock: Clock; readonly stats: { watchCount: number } }) {
    this.#node = node;
    this.#clock = clock;
    this.#stats = stats;
    node.executor.onReservation = (counter) => this.#wake(this.#byCounter.get(addressOf(counter)));
  }

  /** Throws RESOURCE_EXHAUSTED at WATCHERS_MAX. */
  add(watcher: Watcher): void {
    if (this.#all.size >= WATCHERS_MAX) throw tooManyWatches('an AllocSvr', WATCHERS_MAX);
    const address = addressOf(watcher.counter);
    this.#byCounter.set(address, (this.#byCounter.get(address) ?? new Set<Watcher>()).add(watcher));
    this.#stats.watchCount = this.#all.add(watcher).size;
    this.#scheduleSweep();
  }

  delete(watcher: Watcher): void {
    const address = addressOf(watcher.counter);
    const others = this.#byCounter.get(address);
    others?.delete(watcher);
    if (others?.size === 0) this.#byCounter.delete(address);
    this.#all.delete(watcher);
    this.#stats.watchCount = this.#all.size;
    if (this.#all.size > 0) return;
    this.#stopSweeping?.();
    this.#stopSweeping = undefined;
    this.#sweepCursor = this.#all.values();
  }

  /** Returns a counter's stability, the reason why this node cannot tell, or `undefined` while its section moves. */
  read(counter: CounterLocation, now: Instant): StabilityResult | SeqError | undefined {
    try {
      return this.#node.tryServe({ type: 'stable', counter, after: 0n, waitMs: 0 }, now);
    } catch (error) {
      return refusalOf(error);
    }
  }

  /**
   * Waits until one of the `stable` operations has news or cannot be served, or their time is up. Returns `undefined`
   * if they need no wait. The caller then serves them. Rejects like add().
   */
  longPoll(operations: readonly (LocatedOperation | SeqError)[], context: WaitContext): Promise<void> | undefined {
    const polls = pollsOf(operations);
    if (polls === undefined) return undefined;
    const clock = this.#clock;
    const now = clock.now();
    const waitMs = Math.min(polls[0].waitMs, context.deadlineMs - LONG_POLL_MARGIN_MS - now.monoMs);
    const hasNews = (poll: Poll<CounterLocation>): boolean => {
      const state = this.read(poll.counter, now);
      return state !== undefined && endsPoll(poll, state);
    };
    if (waitMs <= 0 || context.isCancelled() || polls.some(hasNews)) return undefined;
    const leaving = new Canceller();
    const follow: Follow<CounterLocation> = ({ counter }, onState) => {
      const check = (at: Instant): void => {
        if (context.isCancelled()) return leaving.abort(undefined);
        const state = this.read(counter, at);
        if (state !== undefined) onState(state);
      };
      const watcher = { counter, check };
      this.add(watcher);
      return () => this.delete(watcher);
    };
    return longPoll(polls, { clock, follow, waitMs, signals: [leaving] });
  }

  /** Returns the delay, less than the write timeout, for one more watch whose counter jumped in a takeover. */
  nextSpreadMs(nowMs: number): number {
    const { writeTimeoutMs } = this.#node.stability.timeline;
    const count = nowMs - this.#spread.lastAtMs > writeTimeoutMs ? 1 : this.#spread.count + 1;
    this.#spread = { count, lastAtMs: nowMs };
    return (Math.max(0, count - UNSPREAD_WATCHES_MAX) * SPREAD_STEP_MS) % writeTimeoutMs;
  }

  /** Checks every watcher in the next turn, instead of at the next sweep. */
  wakeAll(): void {
    this.#wake(this.#all);
  }

  /** Makes the sweep check idle watchers for a while, because they may have news that it has not seen. */
  hurry(): void {
    this.#hurryUntilMs = this.#clock.nowMs() + HURRY_FOR_MS;
    this.#skipsIdle = false;
  }

  #wake(watchers: Set<Watcher> | undefined): void {
    if (watchers === undefined) return;
    if (this.#due.size === 0) this.#clock.defer(() => this.#checkDue());
    this.#due.add(watchers);
  }

  /** Watchers beyond the budget of the turn are left to the sweep. */
  #checkDue(): void {
    const now = this.#clock.now();
    const due = [...this.#due];
    this.#due.clear();
    let count = 0;
    for (const watchers of due) {
      for (const watcher of watchers) {
        count += 1;
        if (count > CHECKS_PER_TURN) return this.hurry();
        watcher.check(now);
      }
    }
  }

  /**
   * The interval counts from the END of a sweep. On a busy machine every turn would otherwise have one, and starve the
   * work that goes by turns, such as installing moved sections.
   */
  #scheduleSweep(): void {
    this.#stopSweeping ??= this.#clock.after(SWEEP_EVERY_MS, () => {
      this.#stopSweeping = undefined;
      this.#sweep();
      if (this.#all.size > 0) this.#scheduleSweep();
    });
  }

  #sweep(): void {
    const now = this.#clock.now();
    if (this.#node.table !== this.#sweptTable) this.hurry();
    this.#sweptTable = this.#node.table;
    for (let count = 0; count < CHECKS_PER_TURN; count++) {
      const { value: watcher } = this.#sweepCursor.next();
      if (watcher === undefined) return this.#beginPass(now.monoMs);
      if (!this.#skipsIdle || watcher.isIdle !== true) watcher.check(now);
    }
  }

  #beginPass(nowMs: number): void {
    const { plainCount } = this.#node.stability;
    const busyEveryMs = Math.min(IDLE_CHECK_EVERY_MAX_MS, this.#all.size * IDLE_CHECK_MS_PER_WATCHER);
    const idleEveryMs = plainCount === this.#checkedPlainCount ? QUIET_CHECK_EVERY_MS : busyEveryMs;
    this.#sweepCursor = this.#all.values();
    this.#skipsIdle = nowMs >= this.#hurryUntilMs && nowMs - this.#idleCheckedAtMs < idleEveryMs;
    if (!this.#skipsIdle) [this.#idleCheckedAtMs, this.#checkedPlainCount] = [nowMs, plainCount];
  }
}

interface WatchStreamOptions {
  readonly node: WatchedNode;
  readonly watchers: Watchers;
  readonly clock: Clock;
  readonly handlers: Handlers;
  /** Gives each message a turn of its own. */
  readonly workQueue: FairQueue;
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
  isIdle: boolean;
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
  readonly #stopHeartbeats: () => void;
  /** The events of this turn. */
  #events: WatchEvent[] = [];
  /** The newest table version that the caller has or was sent. */
  #knownVersion = NO_VERSION;
  /** The write buffer is full. */
  #isFull = false;
  #isClosed = false;

  constructor(stream: StreamEnd<WatchCountersResponse>, options: WatchStreamOptions) {
    this.#stream = stream;
    this.#options = options;
    this.#stopHeartbeats = every(options.clock, WATCH_HEARTBEAT_EVERY_MS, () => {
      // Silence tells the caller to look for another owner.
      if (this.#maySendAt(options.clock.now())) this.#send();
    });
    stream.on('data', (request: WatchCountersRequest | SeqError) => this.#onRequest(request));
    stream.on('drain', () => {
      this.#isFull = false;
      options.watchers.hurry();
      stream.resume();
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

  #onRequest(request: WatchCountersRequest | SeqError): void {
    if (this.#isClosed) return;
    if (request instanceof SeqError) return this.refuse(request);
    try {
      this.#apply(request);
    } catch (error) {
      return this.refuse(error);
    }
    this.#stream.pause();
    this.#options.workQueue.enqueue(() => {
      if (!this.#isFull) this.#stream.resume();
    });
  }

  #apply({ add, remove, routingVersion }: WatchCountersRequest): void {
    if (Math.max(add.length, remove.length) > WATCHES_PER_MESSAGE_MAX) {
      const rule = `a message must add and remove at most ${WATCHES_PER_MESSAGE_MAX} watches each`;
      throw new SeqError('INVALID_ARGUMENT', `${rule}, got ${add.length} and ${remove.length}`);
    }
    const version = callerVersionFromWire(routingVersion);
    if (isNewer(version, this.#knownVersion)) this.#knownVersion = version;
    // Send the events of earlier watches first, because their ids may be reused now.
    this.#flush();
    for (const id of remove) this.#remove(id);
    const now = this.#options.clock.now();
    for (const wanted of add) {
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
      isIdle: false,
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
      check: (at) => this.#check(watch, at),
    };
    watchers.add(watch);
    this.#watches.set(id, watch);
    this.#check(watch, now);
  }

  #check(watch: StreamWatch, now: Instant): void {
    const { watchers, clock } = this.#options;
    watch.isIdle = false;
    if (watch.cancelTimer !== undefined || !this.#maySendAt(now)) return;
    const answer = watchers.read(watch.counter, now);
    if (answer instanceof SeqError) return this.#fail(watch.id, answer);
    watch.isIdle = answer !== undefined && answer.latest <= watch.after;
    if (answer === undefined || !hasNews(watch, answer, now.monoMs)) return;
    const throttledMs = watch.sentAtMs + EVENT_EVERY_MS - now.monoMs;
    if (throttledMs <= 0) return this.#report(watch, answer, now.monoMs);
    watch.cancelTimer = clock.after(Math.ceil(throttledMs), () => {
      watch.cancelTimer = undefined;
      this.#check(watch, clock.now());
    });
  }

  #report(
    watch: StreamWatch,
    { stable, latest, latestStableInMs, epoch, token = 0n }: StabilityResult,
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
      token: watch.isEarly && !isWithheld ? token : 0n,
      epoch: BigInt(epoch),
      error: undefined,
    });
  }

  #fail(watchId: number, error: SeqError): void {
    this.#remove(watchId);
    const detail = errorToDetail(error, this.#options.node.table?.version);
    this.#emit({ watchId, stable: undefined, latest: 0n, latestStableInMs: 0, token: 0n, epoch: 0n, error: detail });
  }

  #remove(id: number): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    watch.cancelTimer?.();
    this.#watches.delete(id);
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
    for (const id of this.#watches.keys()) this.#remove(id);
    this.#options.onClosed(this);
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

function tooManyWatches(holder: string, max: number): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', `${holder} must have at most ${max} watches`, {
    retryAfterMs: FULL_RETRY_AFTER_MS,
  });
}
