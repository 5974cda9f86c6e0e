import { assert } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { type Span, Tracing } from '../../base/tracing.ts';
import { highOf, lowOf, type Uint64Parts } from '../../base/uint64.ts';
import { sumUnderWay, type UnderWay } from '../../base/under-way.ts';
import { type Epoch, toSeq } from '../../model/ids.ts';
import type { Current } from '../../model/operation.ts';
import type { RoutingTable } from '../../model/routing.ts';
import { isSame, NO_VERSION, type Version } from '../../model/version.ts';
import type { ChannelCallOptions, Channel } from '../../rpc/client/channel.ts';
import { EXCHANGE_TURNS, wasTooBusy } from '../../rpc/client/keepalive.ts';
import { seqFromWire, setMapFromWire, versionToWire } from '../../rpc/codec/model.ts';
import type * as common from '../../rpc/gen/seqsvr/v1/common.ts';
import { RouteServiceService as RouteService, SeqServiceService as SeqService } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { protocolError } from '../errors.ts';
import type { ClientStats } from '../metrics.ts';
import type { CallTerms } from '../options.ts';
import type { OrderChecker } from '../order-checker.ts';
import type { CallScope } from '../retry.ts';
import { type AttemptEvents, ReplyValidator } from '../routing/reply-validator.ts';
import type { FetchOptions } from '../routing/route-refresh.ts';
import type { RoutingCache, Target } from '../routing/table.ts';
import { FlushScheduler } from './flush-scheduler.ts';
import type { FrameOp } from './operations.ts';
import { ClientBatch, BatchRequest, idHighOf, idLowOf, type Items, sectionOf, SingleRequest } from './request.ts';
import { OperationStream } from './stream.ts';

/** The longest timeout of a unary call that is repeated because this process was too busy to read its reply. */
const BUSY_UNARY_MAX_MS = 10_000;
/** The streams to one AllocSvr: for uids or for keys, each plain or STRICT. */
const LANE_COUNT = 4;

/** What an attempt needs from its call. */
export type AttemptScope = Pick<CallScope, 'stopError' | 'signal' | 'attempt'> & {
  /** The number of attempts so far; counted only for traced calls. */
  attemptCount?: number;
};

/** The counter and the conditions of an attempt. */
interface Attempt {
  readonly target: Target;
  readonly floor?: bigint | undefined;
  readonly strict?: boolean;
}

/** What Attempts needs of a ChannelPool. */
export interface ChannelSource {
  to(address: string): Pick<Channel, 'call' | 'duplexStream' | 'errorOf' | 'unanswered'>;
}

/**
 * Makes single attempts: sends a request on a stream or as a unary call, validates the reply and applies its routing
 * update. A request that was sent fails with a SeqError that has `endpoint` and `attempts: 1`. An unsent request fails
 * with a definite error and `attempts: 0`, because the call was stopped or the section moved (NOT_OWNER).
 */
export class Attempts {
  readonly #pool: ChannelSource;
  readonly #cache: RoutingCache;
  readonly #clock: Clock;
  readonly #events: AttemptEvents;
  readonly #setsVersion: () => number;
  readonly #validator: ReplyValidator;
  readonly #scheduler: FlushScheduler;
  /** `undefined` if tracing is disabled. */
  readonly #tracing = Tracing.find();
  /** The streams to each address, by lane. */
  readonly #streams = new Map<string, (OperationStream | undefined)[]>();
  /** The streams to the AllocSvrs of `#table`, by their index in it and by lane. This spares each call a lookup. */
  #ownerStreams: (OperationStream | undefined)[] = [];
  #table: RoutingTable | undefined;
  /** Streams to former addresses that still had operations at the last table. */
  readonly #retired = new Set<OperationStream>();

  /** `setsVersion` returns the version of the client's set map, or 0 if it has none. */
  constructor(options: {
    readonly pool: ChannelSource;
    readonly cache: RoutingCache;
    readonly clock: Clock;
    readonly events: AttemptEvents;
    readonly setsVersion?: () => number;
    /** `undefined` if order checking is disabled. */
    readonly orderChecker?: OrderChecker | undefined;
    readonly stats?: ClientStats;
  }) {
    this.#pool = options.pool;
    this.#cache = options.cache;
    this.#clock = options.clock;
    this.#events = options.events;
    this.#scheduler = new FlushScheduler(options.clock);
    this.#setsVersion = options.setsVersion ?? (() => 0);
    this.#validator = new ReplyValidator({ ...options, onMoved: () => this.#redirectQueued() });
  }

  /** The validator of the set, which Watch streams report to as well. */
  get validator(): Pick<ReplyValidator, 'versions' | 'checkReply' | 'recordFailure'> {
    return this.#validator;
  }

  /** Returns the stream to the owner of a request's counter, or `undefined` if the table names none. */
  ownerStream<Value>(request: SingleRequest<Value>): OperationStream | undefined {
    const alloc = this.#cache.allocOf(sectionOf(this.#cache, request.target, request.idLow(), request.idHigh()));
    return this.#streamToAlloc(alloc, laneOf(typeof request.target === 'string', request.terms.strict));
  }

  /** Whether a counter of the batch would be sent on a stream whose last frame has timed out. */
  hasSilentOwner({ targets, indexesByAlloc }: ClientBatch, { strict }: CallTerms): boolean {
    const lane = laneOf(typeof targets[0] === 'string', strict);
    return indexesByAlloc.some((_indexes, alloc) => this.#streamToAlloc(alloc, lane)?.isSilent);
  }

  /** Sends each counter of a new batch to its owner. All must have one. */
  sendToOwners(batch: ClientBatch, terms: CallTerms): void {
    batch.indexesByAlloc.forEach((indexes, alloc) => {
      const stream = this.#streamToAlloc(alloc, laneOf(typeof batch.targets[0] === 'string', terms.strict));
      assert(stream !== undefined, 'the table names the owners of its sections');
      new BatchRequest(batch, indexes, terms).sendOn(stream);
    });
  }

  /** Makes an attempt at `address` that ends with its scope. */
  run<Value>(address: string, attempt: Attempt, op: FrameOp<Value>, scope: AttemptScope): Promise<Value> {
    return this.#attempt(address, attempt, scope, (stream, terms) =>
      new SingleRequest(this.#cache, attempt.target, op, terms).sendOn(stream),
    );
  }

  /** Does for a batch what run() does. The counters are all uids or all keys, and there is at least one. */
  nextMany(address: string, targets: readonly Target[], scope: AttemptScope, strict = false): Promise<Items> {
    const send = (stream: OperationStream, terms: CallTerms): Promise<Items> =>
      new Promise((resolve) =>
        new BatchRequest(new ClientBatch(this.#cache, targets, resolve), [...targets.keys()], terms).sendOn(stream),
      );
    return this.#attempt(address, { target: targets[0] as Target, strict }, scope, send);
  }

  /** Advances the counter to at least `to` and returns its value. */
  async advance(
    address: string,
    { target, ...args }: { readonly target: Target; readonly to: bigint; readonly requestedBy?: string | undefined },
    scope: AttemptScope,
  ): Promise<Current> {
    if (scope.stopError !== undefined) throw scope.stopError.with({ definite: true });
    const [idLow, idHigh] = [idLowOf(this.#cache, target), idHighOf(this.#cache, target)];
    const key = typeof target === 'string' ? target : undefined;
    return this.#callUnary(address, async () => {
      const reply = await this.#callPatiently(scope.attempt(), (options) =>
        typeof target === 'string'
          ? this.#pool
              .to(address)
              .call(SeqService.advanceKey, { key: target, ...args, ...this.#versions(false) }, options)
          : this.#pool
              .to(address)
              .call(SeqService.advance, { uid: target, ...args, ...this.#versions(false) }, options),
      );
      const refusal = this.#validator.checkReply(address, reply);
      if (refusal !== undefined) throw refusal;
      const seq = seqFromWire(reply.seq);
      if (seq < args.to) throw protocolError(`the counter is at ${seq} after advancing to ${args.to}`);
      const [low, high] = [lowOf(seq), highOf(seq)];
      const request = { idLow, idHigh, key, floorLow: 0, floorHigh: 0, count: 0, isExact: true, returnedBefore: 0 };
      const error = this.#validator.validate({
        ...request,
        low,
        high,
        lastLow: low,
        lastHigh: high,
        epoch: Number(reply.epoch),
      });
      if (error !== undefined) throw error;
      return { type: 'current', seq: toSeq(seq), exact: true, epoch: Number(reply.epoch) as Epoch };
    });
  }

  /**
   * Resolves once the cache is at least as new as that node's table. With `strict`, it rejects with UNAVAILABLE unless
   * the node has confirmed that it knows of every change.
   */
  async getRoute(
    address: string,
    {
      strict,
      hedgeMs = 0,
      isBusy = false,
      isWhole = false,
      ...options
    }: ChannelCallOptions & Partial<FetchOptions> & { readonly strict?: true },
  ): Promise<void> {
    const fetch = (isChecked: boolean) => {
      const request = {
        routingVersion: this.#versions(isChecked).routingVersion,
        setsVersion: BigInt(this.#setsVersion()),
        strict,
      };
      return this.#callPatiently(options, (given) =>
        this.#pool.to(address).call(RouteService.getRoute, request, given),
      );
    };
    const isUnconfirmed = await this.#callUnary(address, async () => {
      const { vote } = this.#events;
      if (vote?.refusal !== undefined) throw vote.refusal;
      let reply = await fetch(!isWhole);
      await vote?.admit(address, reply, { timeoutMs: options.timeoutMs, hedgeMs, isBusy });
      // Only a whole table shows whose set map this is.
      if (reply.sets !== undefined && reply.routing === undefined && this.#cache.clusterId !== undefined)
        reply = await fetch(false);
      if (reply.routing !== undefined || reply.routingDelta !== undefined) this.#validator.applyRouting(address, reply);
      else if (this.#cache.table === undefined)
        throw new SeqError('UNAVAILABLE', 'the node has no routing table yet', { definite: true });
      // AFTER the table, which may show that the node belongs to another cluster.
      if (reply.sets !== undefined) this.#events.onSets(setMapFromWire(reply.sets));
      return reply.unconfirmed === true;
    });
    // The node itself is healthy, so this does not count as a failure of its address.
    if (isUnconfirmed)
      throw new SeqError('UNAVAILABLE', 'the StoreSvrs have not confirmed that the routing table is the newest', {
        definite: true,
      });
  }

  /** Retires the streams to all other addresses. */
  keepOnly(inUse: ReadonlySet<string>): void {
    this.#ownerStreams = [];
    for (const stream of this.#retired) if (stream.isIdle) this.#retired.delete(stream);
    for (const [address, lanes] of this.#streams) {
      if (inUse.has(address)) continue;
      this.#streams.delete(address);
      for (const stream of lanes) {
        stream?.retire();
        if (stream?.isIdle === false) this.#retired.add(stream);
      }
    }
  }

  get underWay(): UnderWay {
    return sumUnderWay([...this.#streams.values()].flat().map((stream) => stream?.underWay ?? {}));
  }

  /** Fails all operations and closes their streams. A later operation opens a new one. */
  close(error: SeqError): void {
    const streams = [...this.#streams.values(), [...this.#retired]].flat();
    this.#streams.clear();
    this.#ownerStreams = [];
    for (const stream of streams) stream?.close(error);
  }

  #streamToAlloc(alloc: number, lane: number): OperationStream | undefined {
    const { table } = this.#cache;
    const owner = alloc < 0 ? undefined : table?.allocs[alloc];
    if (owner === undefined) return undefined;
    if (table !== this.#table) [this.#table, this.#ownerStreams] = [table, []];
    return (this.#ownerStreams[alloc * LANE_COUNT + lane] ??= this.#streamTo(owner.address, lane));
  }

  /** Returns the stream to an address, creating it if necessary. */
  #streamTo(address: string, lane: number): OperationStream {
    const lanes = this.#streams.getOrInsert(address, []);
    const [hasKeys, strict] = [lane % 2 === 1, lane >= 2];
    return (lanes[lane] ??= new OperationStream({
      channel: () => this.#pool.to(address),
      clock: this.#clock,
      handler: this.#validator.handlerFor(address, hasKeys),
      scheduler: this.#scheduler,
      strict,
      hasKeys,
    }));
  }

  async #attempt<Value>(
    address: string,
    { target, floor, strict = false }: Attempt,
    scope: AttemptScope,
    send: (stream: OperationStream, terms: CallTerms) => Promise<Value>,
  ): Promise<Value> {
    if (scope.stopError !== undefined) throw scope.stopError.with({ definite: true });
    const span = this.#spanOf(address, target, scope);
    // The scope enforces the deadline.
    const terms = { timeoutMs: Number.POSITIVE_INFINITY, signal: scope.signal, strict, floor, span };
    try {
      const value = await send(this.#streamTo(address, laneOf(typeof target === 'string', strict)), terms);
      span?.end();
      return value;
    } catch (error) {
      span?.fail(error instanceof SeqError ? error.code : 'INTERNAL');
      throw error;
    }
  }

  /** Starts a span for an attempt if its call belongs to a sampled trace. */
  #spanOf(address: string, target: Target, scope: AttemptScope): Span | undefined {
    if (this.#tracing?.active() === undefined) return undefined;
    scope.attemptCount = (scope.attemptCount ?? 0) + 1;
    const section = sectionOf(this.#cache, target, idLowOf(this.#cache, target), idHighOf(this.#cache, target));
    const attributes = { 'server.address': address, 'seqsvr.attempt': scope.attemptCount, 'seqsvr.section': section };
    return this.#tracing.child('client.attempt', { kind: 'client', attributes });
  }

  /** Makes an idempotent call. It is repeated once, with more time, if this process was too busy to read the reply. */
  async #callPatiently<Value>(
    options: ChannelCallOptions,
    call: (options: ChannelCallOptions) => Promise<Value>,
  ): Promise<Value> {
    const clock = this.#clock;
    const sinceMs = clock.nowMs();
    const isBusy = (): boolean => wasTooBusy({ sinceMs, dueMs: sinceMs + options.timeoutMs, nowMs: clock.nowMs() });
    try {
      return await call(options);
    } catch (error) {
      if (!SeqError.is(error, 'TIMEOUT')) throw error;
      // A timer can be punctual by chance, between two long turns.
      if (!isBusy()) await new Promise<void>((resolve) => clock.defer(resolve));
      if (!isBusy()) throw error;
    }
    const timeoutMs = Math.min(EXCHANGE_TURNS * (clock.nowMs() - sinceMs), BUSY_UNARY_MAX_MS);
    return call({ ...options, timeoutMs }).catch((error: unknown) => {
      throw error instanceof SeqError ? error.with({ definite: false }) : error;
    });
  }

  async #callUnary<Value>(address: string, send: () => Promise<Value>): Promise<Value> {
    try {
      const value = await send();
      this.#events.onOutcome(address, undefined);
      return value;
    } catch (thrown) {
      if (!(thrown instanceof SeqError)) throw thrown;
      throw this.#validator.recordFailure(address, thrown);
    }
  }

  /** Redirects queued operations whose section has a different owner in the new table. */
  #redirectQueued(): void {
    for (const [address, lanes] of this.#streams) {
      for (const stream of lanes) {
        if (stream?.isSilent) stream.onTable({ isOwner: this.#cache.hasSectionsAt(address) });
        if (stream?.isWaiting)
          stream.failQueued((low, high) => this.#movedFrom(address, { low, high }, stream.hasKeys));
      }
    }
  }

  /** Returns NOT_OWNER if `address` no longer owns the counter. */
  #movedFrom(address: string, { low, high }: Uint64Parts, isKey: boolean): SeqError | undefined {
    const owner = (isKey ? this.#cache.ownerOfSlot(low, high) : this.#cache.ownerAt(low, high))?.alloc;
    if (owner?.address === address) return undefined;
    return new SeqError('NOT_OWNER', `${address} lost the section while the call was queued`, {
      ...optional('redirect', owner),
    });
  }

  #versions(isChecked: boolean): {
    readonly routingVersion: common.Version | undefined;
    readonly heardVersion: common.Version | undefined;
  } {
    const { routingVersion, heardVersion } = this.#validator.versions(isChecked);
    return { routingVersion: toWire(routingVersion), heardVersion: toWire(heardVersion) };
  }
}

/** A frame has uids or keys. STRICT calls are slower, and have their own streams so that they do not delay others. */
function laneOf(isKey: boolean, strict: boolean): number {
  return (isKey ? 1 : 0) + (strict ? 2 : 0);
}

function toWire(version: Version): common.Version | undefined {
  return isSame(version, NO_VERSION) ? undefined : versionToWire(version);
}
