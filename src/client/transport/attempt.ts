import type { Clock } from '../../base/clock.js';
import { optional, SeqError } from '../../base/errors.js';
import { type Span, Tracing } from '../../base/tracing.js';
import { toBigInt, highOf, lowOf } from '../../base/uint64.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import type { Seq, Uid } from '../../model/ids.js';
import { isSame, NO_VERSION, type Version } from '../../model/version.js';
import type { CallOptions, Channel } from '../../rpc/client/channel.js';
import { seqFromWire, setMapFromWire, versionToWire } from '../../rpc/codec/model.js';
import type * as common from '../../rpc/gen/seqsvr/v1/common.js';
import { RouteServiceService as RouteService, SeqServiceService as SeqService } from '../../rpc/gen/seqsvr/v1/seq.js';
import { protocolError } from '../errors.js';
import type { ClientStats } from '../metrics.js';
import type { OrderChecker } from '../order-checker.js';
import { type AttemptEvents, ReplyValidator } from '../routing/reply-validator.js';
import type { RoutingCache } from '../routing/table.js';
import { type AttemptScope, BatchOps, SingleOp } from './operations.js';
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
  /** False if `seq` is only an upper bound, because nothing was allocated since the section changed owner. */
  readonly exact: boolean;
}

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

  async next(
    address: string,
    { uid, count, floor = 0n, strict = false }: { readonly uid: Uid; readonly count: number; readonly floor?: bigint; readonly strict?: boolean },
    scope: AttemptScope,
  ): Promise<SeqRange> {
    const first = await new SingleOp({ address, uid, count, floor, scope, span: this.#spanOf(address, uid, scope) }).sendOn(
      this.streamTo(address, strict),
    );
    const from = toBigInt(first.low, first.high);
    return { first: from, last: from + BigInt(count - 1) };
  }

  /** Returns one result per uid, in input order. */
  nextMany(address: string, uids: readonly Uid[], scope: AttemptScope, strict = false): Promise<(Seq | SeqError)[]> {
    return new BatchOps({ address, uids, scope, span: this.#spanOf(address, uids[0], scope) }).sendOn(this.streamTo(address, strict));
  }

  async current(
    address: string,
    { uid, floor = 0n, strict = false }: { readonly uid: Uid; readonly floor?: bigint; readonly strict?: boolean },
    scope: AttemptScope,
  ): Promise<CurrentSeq> {
    const last = await new SingleOp({ address, uid, count: 0, floor, scope, span: this.#spanOf(address, uid, scope) }).sendOn(
      this.streamTo(address, strict),
    );
    return { seq: toBigInt(last.low, last.high), exact: last.isExact };
  }

  /** Advances the counter to at least `to` and returns its value. */
  async advance(address: string, { uid, to }: { readonly uid: Uid; readonly to: bigint }, scope: AttemptScope): Promise<bigint> {
    if (scope.stopError !== undefined) throw scope.stopError.with({ definite: true });
    return this.#callUnary(address, async () => {
      const reply = await this.#pool.to(address).call(SeqService.advance, { uid, to, ...this.#versions() }, scope.attempt());
      this.#validator.tryApplyRouting(address, reply);
      const seq = seqFromWire(reply.seq);
      if (seq < to) throw protocolError(`the counter is at ${seq} after advancing to ${to}`);
      const [low, high] = [lowOf(seq), highOf(seq)];
      const request = { uidLow: lowOf(uid), uidHigh: highOf(uid), floorLow: 0, floorHigh: 0, count: 0, isExact: true, returnedBefore: 0 };
      const error = this.#validator.validate({ ...request, low, high, lastLow: low, lastHigh: high, epoch: Number(reply.epoch) });
      if (error !== undefined) throw error;
      return seq;
    });
  }

  /** Resolves once the cache is at least as new as that node's table. */
  getRoute(address: string, options: CallOptions): Promise<void> {
    return this.#callUnary(address, async () => {
      const request = { routingVersion: this.#versions().routingVersion, setsVersion: BigInt(this.#setsVersion()) };
      const reply = await this.#pool.to(address).call(RouteService.getRoute, request, options);
      if (reply.sets !== undefined) this.#events.onSets(setMapFromWire(reply.sets));
      if (reply.routing !== undefined || reply.routingDelta !== undefined) this.#validator.applyRouting(reply);
      else if (this.#cache.table === undefined) throw new SeqError('UNAVAILABLE', 'the node has no routing table yet', { definite: true });
    });
  }

  /** Returns the stream to an address, creating it if necessary. */
  streamTo(address: string, strict: boolean): OperationStream {
    const streams = strict ? this.#streams.strict : this.#streams.plain;
    let stream = streams.get(address);
    if (stream === undefined) {
      stream = new OperationStream({
        channel: () => this.#pool.to(address),
        clock: this.#clock,
        handler: this.#validator.handlerFor(address),
        strict,
      });
      streams.set(address, stream);
    }
    return stream;
  }

  /** Retires the streams to all other addresses. */
  keepOnly(inUse: ReadonlySet<string>): void {
    for (const streams of [this.#streams.plain, this.#streams.strict]) {
      for (const [address, stream] of streams) {
        if (inUse.has(address)) continue;
        streams.delete(address);
        stream.retire();
      }
    }
  }

  get underWay(): UnderWay {
    return sumUnderWay([...this.#streams.plain.values(), ...this.#streams.strict.values()].map((stream) => stream.underWay));
  }

  close(error: SeqError): void {
    for (const streams of [this.#streams.plain, this.#streams.strict]) for (const stream of streams.values()) stream.close(error);
  }

  /** Starts a span for an attempt if its call belongs to a sampled trace. */
  #spanOf(address: string, uid: Uid | undefined, scope: AttemptScope): Span | undefined {
    const span = this.#tracing?.child('client.attempt', { kind: 'client' });
    if (span === undefined || uid === undefined) return undefined;
    scope.attemptCount = (scope.attemptCount ?? 0) + 1;
    const section = this.#cache.sectionAt(lowOf(uid), highOf(uid));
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
    for (const streams of [this.#streams.plain, this.#streams.strict]) {
      for (const [address, stream] of streams) {
        if (stream.isWaiting) stream.failQueued((uidLow, uidHigh) => this.#movedFrom(address, uidLow, uidHigh));
      }
    }
  }

  /** Returns NOT_OWNER if `address` no longer owns the uid. */
  #movedFrom(address: string, uidLow: number, uidHigh: number): SeqError | undefined {
    const owner = this.#cache.ownerAt(uidLow, uidHigh)?.alloc;
    if (owner?.address === address) return undefined;
    return new SeqError('NOT_OWNER', `${address} lost the section while the call was queued`, { ...optional('redirect', owner) });
  }

  #versions(): { readonly routingVersion: common.Version | undefined; readonly heardVersion: common.Version | undefined } {
    const { routingVersion, heardVersion } = this.#validator.versions();
    return { routingVersion: toWire(routingVersion), heardVersion: toWire(heardVersion) };
  }
}

function toWire(version: Version): common.Version | undefined {
  return isSame(version, NO_VERSION) ? undefined : versionToWire(version);
}
