import type { Clock } from '../../base/clock.js';
import { optional, SeqError } from '../../base/errors.js';
import { type Span, Tracing } from '../../base/tracing.js';
import { highOf, lowOf, type Uint64Parts } from '../../base/uint64.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import type { Seq } from '../../model/ids.js';
import { isSame, NO_VERSION, type Version } from '../../model/version.js';
import { stableAfterMsOf } from '../../model/stable.js';
import { OP_KIND, RESULT_KIND } from '../../rpc/codec/exchange.js';
import type { CallOptions, Channel } from '../../rpc/client/channel.js';
import { seqFromWire, setMapFromWire, versionToWire } from '../../rpc/codec/model.js';
import type * as common from '../../rpc/gen/seqsvr/v1/common.js';
import { RouteServiceService as RouteService, SeqServiceService as SeqService } from '../../rpc/gen/seqsvr/v1/seq.js';
import { protocolError } from '../errors.js';
import type { ClientStats } from '../metrics.js';
import type { OrderChecker } from '../order-checker.js';
import { type AttemptEvents, ReplyValidator } from '../routing/reply-validator.js';
import type { RoutingCache, Target } from '../routing/table.js';
import { type AttemptScope, BatchOps, type Located, type Operation, SingleOp } from './operations.js';
import { OperationStream } from './stream.js';

export interface SeqRange {
  /** The first allocated number. */
  readonly first: bigint;
  /** The last allocated number, inclusive. */
  readonly last: bigint;
}

export interface CurrentSeq {
  /** The last allocated number, or 0n if there is none. */
  readonly seq: bigint;
  /** False if `seq` is only an upper bound: for a key, or if nothing was allocated since the section changed owner. */
  readonly exact: boolean;
}

/** What the owner of a counter knows about the records that may still appear. */
export interface Stability {
  /** No record at or below this number can still appear. Absent if the owner does not know yet. */
  readonly stable?: bigint;
  /** No higher number has been allocated. It may be an upper bound that no record has. */
  readonly latest: bigint;
  /** `latest` is stable this long after the answer arrived, whatever happens to the owner. Includes clock drift. */
  readonly latestStableInMs: number;
}

/** The counter and the conditions of a single operation. */
interface Request {
  readonly target: Target;
  readonly floor?: bigint;
  readonly strict?: boolean;
}

const CURRENT: Operation<CurrentSeq> = { count: 0, intent: undefined, read: (seq, exact) => ({ seq, exact }) };

/** What Attempts needs of a ChannelPool. */
export interface Channels {
  to(address: string): Pick<Channel, 'call' | 'duplexStream' | 'errorOf' | 'unanswered'>;
}

/**
 * Makes single attempts: sends a request on a stream or as a unary call, validates the reply and applies its routing
 * update. A request that was sent fails with a SeqError that has `endpoint` and `attempts: 1`. An unsent request fails
 * with a definite error and `attempts: 0`, because the call was stopped or the section moved (NOT_OWNER).
 */
export class Attempts {
  readonly #pool: Channels;
  readonly #cache: RoutingCache;
  readonly #clock: Clock;
  readonly #events: AttemptEvents;
  readonly #setsVersion: () => number;
  readonly #validator: ReplyValidator;
  /** `undefined` if tracing is disabled. */
  readonly #tracing = Tracing.find();
  /** Streams by address. STRICT calls are slower and use separate streams so that they do not delay the others. */
  readonly #streams = { plain: new Map<string, OperationStream>(), strict: new Map<string, OperationStream>() };
  /** Keys have streams of their own, because a frame has uids or keys. */
  readonly #keyStreams = { plain: new Map<string, OperationStream>(), strict: new Map<string, OperationStream>() };
  readonly #allStreams = [...Object.values(this.#streams), ...Object.values(this.#keyStreams)];

  /** `setsVersion` returns the version of the client's set map, or 0 if it has none. */
  constructor(options: {
    readonly pool: Channels;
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
    this.#setsVersion = options.setsVersion ?? (() => 0);
    this.#validator = new ReplyValidator({ ...options, onMoved: () => this.#redirectQueued() });
  }

  /** The validator of the set, which Watch streams report to as well. */
  get validator(): Pick<ReplyValidator, 'versions' | 'checkReply' | 'recordFailure'> {
    return this.#validator;
  }

  async run<Value>(
    address: string,
    { target, floor = 0n, strict = false }: Request,
    operation: Operation<Value>,
    scope: AttemptScope,
  ): Promise<Value> {
    const counter = this.#locate(target);
    const op = new SingleOp({ address, counter, operation, floor, scope, span: this.#spanOf(address, counter, scope) });
    return op.sendOn(this.streamTo(address, strict, counter.key !== undefined));
  }

  next(address: string, request: Request & { readonly count: number }, scope: AttemptScope): Promise<SeqRange> {
    const { count } = request;
    return this.run(address, request, { count, intent: undefined, read: (first) => ({ first, last: first + BigInt(count - 1) }) }, scope);
  }

  /** Returns one result per counter, in input order. The counters are all uids or all keys. */
  async nextMany(address: string, targets: readonly Target[], scope: AttemptScope, strict = false): Promise<(Seq | SeqError)[]> {
    const counters = targets.map((target) => this.#locate(target));
    const ops = new BatchOps({ address, counters, scope, span: this.#spanOf(address, counters[0], scope) });
    return ops.sendOn(this.streamTo(address, strict, typeof targets[0] === 'string'));
  }

  current(address: string, request: Request, scope: AttemptScope): Promise<CurrentSeq> {
    return this.run(address, request, CURRENT, scope);
  }

  stability(address: string, request: Request, scope: AttemptScope): Promise<Stability> {
    const read: Operation<Stability>['read'] = (latest, _isExact, detail) => {
      if (detail?.kind === RESULT_KIND.stable) return { stable: detail.stable, latest, latestStableInMs: detail.durationMs };
      if (detail?.kind === RESULT_KIND.stableUnknown) return { latest, latestStableInMs: detail.durationMs };
      // A server of release 0.1.0 has answered `current`. An upper bound serves too, since all later numbers exceed it.
      return { latest, latestStableInMs: stableAfterMsOf(this.#cache.table ?? {}) };
    };
    return this.run(address, request, { count: 0, intent: { kind: OP_KIND.stable, id: '', mayBeKnown: false }, read }, scope);
  }

  /** Advances the counter to at least `to` and returns its value. */
  async advance(address: string, { target, to }: { readonly target: Target; readonly to: bigint }, scope: AttemptScope): Promise<bigint> {
    if (scope.stopError !== undefined) throw scope.stopError.with({ definite: true });
    const { low: uidLow, high: uidHigh, key } = this.#locate(target);
    return this.#callUnary(address, async () => {
      const channel = this.#pool.to(address);
      const reply = await (typeof target === 'string'
        ? channel.call(SeqService.advanceKey, { key: target, to, ...this.#versions(false) }, scope.attempt())
        : channel.call(SeqService.advance, { uid: target, to, ...this.#versions(false) }, scope.attempt()));
      const refusal = this.#validator.checkReply(address, reply);
      if (refusal !== undefined) throw refusal;
      const seq = seqFromWire(reply.seq);
      if (seq < to) throw protocolError(`the counter is at ${seq} after advancing to ${to}`);
      const [low, high] = [lowOf(seq), highOf(seq)];
      const request = { uidLow, uidHigh, key, floorLow: 0, floorHigh: 0, count: 0, isExact: true, returnedBefore: 0 };
      const error = this.#validator.validate({ ...request, low, high, lastLow: low, lastHigh: high, epoch: Number(reply.epoch) });
      if (error !== undefined) throw error;
      return seq;
    });
  }

  /** Resolves once the cache is at least as new as that node's table. */
  getRoute(address: string, options: CallOptions): Promise<void> {
    return this.#callUnary(address, async () => {
      const request = { routingVersion: this.#versions(true).routingVersion, setsVersion: BigInt(this.#setsVersion()) };
      const reply = await this.#pool.to(address).call(RouteService.getRoute, request, options);
      if (reply.routing !== undefined || reply.routingDelta !== undefined) this.#validator.applyRouting(reply);
      else if (this.#cache.table === undefined) throw new SeqError('UNAVAILABLE', 'the node has no routing table yet', { definite: true });
      // AFTER the table, which may show that the node belongs to another cluster.
      if (reply.sets !== undefined) this.#events.onSets(setMapFromWire(reply.sets));
    });
  }

  /** Returns the stream to an address, creating it if necessary. */
  streamTo(address: string, strict: boolean, hasKeys = false): OperationStream {
    const both = hasKeys ? this.#keyStreams : this.#streams;
    const streams = strict ? both.strict : both.plain;
    let stream = streams.get(address);
    if (stream === undefined) {
      stream = new OperationStream({
        channel: () => this.#pool.to(address),
        clock: this.#clock,
        handler: this.#validator.handlerFor(address, hasKeys),
        strict,
        hasKeys,
      });
      streams.set(address, stream);
    }
    return stream;
  }

  /** Retires the streams to all other addresses. */
  keepOnly(inUse: ReadonlySet<string>): void {
    for (const streams of this.#allStreams) {
      for (const [address, stream] of streams) {
        if (inUse.has(address)) continue;
        streams.delete(address);
        stream.retire();
      }
    }
  }

  get underWay(): UnderWay {
    return sumUnderWay(this.#allStreams.flatMap((streams) => [...streams.values()]).map((stream) => stream.underWay));
  }

  close(error: SeqError): void {
    for (const streams of this.#allStreams) for (const stream of streams.values()) stream.close(error);
  }

  /** Throws INVALID_ARGUMENT for a key unless the table has key slots, so that no older node is ever sent a key. */
  #locate(target: Target): Located {
    if (typeof target === 'string') return { low: this.#cache.slotOf(target), high: this.#cache.keySlotsVersion, key: target };
    return { low: lowOf(target), high: highOf(target), key: undefined };
  }

  /** Starts a span for an attempt if its call belongs to a sampled trace. */
  #spanOf(address: string, counter: Located | undefined, scope: AttemptScope): Span | undefined {
    const span = this.#tracing?.child('client.attempt', { kind: 'client' });
    if (span === undefined || counter === undefined) return undefined;
    scope.attemptCount = (scope.attemptCount ?? 0) + 1;
    const { low, high, key } = counter;
    const section = key === undefined ? this.#cache.sectionAt(low, high) : this.#cache.sectionOfSlot(low, high);
    span.set({ 'server.address': address, 'seqsvr.attempt': scope.attemptCount, 'seqsvr.section': section });
    return span;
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
    for (const streams of this.#allStreams) {
      for (const [address, stream] of streams) {
        if (stream.isWaiting) stream.failQueued((low, high) => this.#movedFrom(address, { low, high }, stream.hasKeys));
      }
    }
  }

  /** Returns NOT_OWNER if `address` no longer owns the counter. */
  #movedFrom(address: string, { low, high }: Uint64Parts, isKey: boolean): SeqError | undefined {
    const owner = (isKey ? this.#cache.ownerOfSlot(low, high) : this.#cache.ownerAt(low, high))?.alloc;
    if (owner?.address === address) return undefined;
    return new SeqError('NOT_OWNER', `${address} lost the section while the call was queued`, { ...optional('redirect', owner) });
  }

  #versions(isChecked: boolean): { readonly routingVersion: common.Version | undefined; readonly heardVersion: common.Version | undefined } {
    const { routingVersion, heardVersion } = this.#validator.versions(isChecked);
    return { routingVersion: toWire(routingVersion), heardVersion: toWire(heardVersion) };
  }
}

function toWire(version: Version): common.Version | undefined {
  return isSame(version, NO_VERSION) ? undefined : versionToWire(version);
}
