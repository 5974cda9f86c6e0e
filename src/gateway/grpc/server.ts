import {
  type BatchRequest,
  decodeBatch,
  decodeMany,
  decodeOperation,
  encodeItems,
  encodeMany,
  encodeResult,
  handlersOfMany,
  handlersOfOperations,
  locateName,
  type ManyRequest,
  namesOf,
  NO_ROUTING_UPDATE,
  operationAt,
  rejectInvalid,
  SEQ_SERVICE,
  type UnaryRequest,
} from '../../alloc/api/codec.js';
import { ReplyBuilder } from '../../alloc/api/frame.js';
import { refusalOf } from '../../alloc/node.js';
import { type Clock, every } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { partsOf } from '../../client/parts.js';
import { type Allocation, costOf, type ManyType, type OperationType } from '../../model/operation.js';
import { GATEWAY_ID } from '../../model/routing.js';
import { NO_VERSION } from '../../model/version.js';
import { quotaKeyOf } from '../../rpc/auth/authenticator.js';
import type { OpsFrame, OpsServerStream } from '../../rpc/codec/exchange.js';
import type { WatchServerStream } from '../../rpc/codec/seq-service.js';
import { type GetRouteRequest, RouteServiceService } from '../../rpc/gen/seqsvr/v1/seq.js';
import { OPS_TIMEOUT_DEFAULT_MS, OPS_TIMEOUT_MAX_MS } from '../../rpc/limits.js';
import { Health } from '../../rpc/server/health.js';
import type { RpcServer, ServerStats } from '../../rpc/server/server.js';
import { type CallContext, Handlers, type Service } from '../../rpc/server/service.js';
import type { Transport } from '../../rpc/transport.js';
import { type Backend, counterOf, type Gateway } from '../backend.js';
import { Drain } from '../drain.js';
import { ExchangeRelay } from './exchange.js';
import { type Decoded, epochOf, NAMES, type Outcome, relay } from './relay.js';
import { GatewayRoutes } from './routes.js';
import { WatchRelay } from './watch.js';

/** The part of a call's time that the gateway uses, so that its error still reaches the caller. */
const TIMEOUT_SHARE = 0.95;
/** A long poll ends this long before its call's deadline, which leaves time to ask the owners once more. */
const LONG_POLL_MARGIN_MS = 250;
/** How often a long poll checks whether its caller has left. */
const CANCEL_CHECK_EVERY_MS = 250;
const STARTING_RETRY_AFTER_MS = 200;

export interface GrpcGatewayOptions {
  /** `host:port` to listen on. */
  readonly address: string;
  /** The address in the routing tables. Defaults to the bound one. */
  readonly advertise?: string | undefined;
  readonly clock: Clock;
  readonly wire: Transport;
  /** Whether the gateway reaches its cluster. */
  readonly isReady: () => boolean;
  readonly onBug: (error: unknown) => void;
}

interface Serving {
  readonly backend: Backend;
  readonly routes: GatewayRoutes;
}

/**
 * Serves SeqService for every counter, by decoding requests as an AllocSvr does and passing them to a client. It never
 * answers NOT_OWNER, and only GetRoute carries a routing table.
 */
export class GrpcGateway implements Gateway {
  readonly #options: GrpcGatewayOptions;
  readonly #handlers: Handlers;
  readonly #health: Health;
  readonly #drain: Drain;
  readonly #reply = new ReplyBuilder();
  readonly #streams = new Set<ExchangeRelay | WatchRelay>();
  #server: RpcServer | undefined;
  /** `undefined` while the gateway is starting. */
  #serving: Serving | undefined;
  #isStopping = false;

  private constructor(options: GrpcGatewayOptions) {
    const { clock, onBug, isReady } = options;
    this.#options = options;
    this.#drain = new Drain(clock);
    this.#handlers = new Handlers({
      clock,
      onBug,
      ownName: (cluster) => ({
        cluster: this.#serving?.routes.identityFor(cluster),
        isFounded: true,
        node: GATEWAY_ID,
      }),
    });
    const isServing = (): boolean => this.#serving !== undefined && isReady();
    this.#health = new Health(['seqsvr.v1.SeqService', 'seqsvr.v1.RouteService'], { clock, isServing });
  }

  /** Starts listening, and rejects calls with UNAVAILABLE until serve() is called. Throws like Listener.listen(). */
  static async start(options: GrpcGatewayOptions): Promise<GrpcGateway> {
    const gateway = new GrpcGateway(options);
    gateway.#server = await options.wire.serve({
      address: options.address,
      clock: options.clock,
      services: gateway.#services(),
    });
    return gateway;
  }

  get address(): string {
    return this.#server?.address ?? '';
  }

  get stats(): ServerStats | undefined {
    return this.#server?.stats;
  }

  serve(backend: Backend): void {
    this.#serving = {
      backend,
      routes: new GatewayRoutes(partsOf(backend.client).sets, this.#options.advertise ?? this.address),
    };
  }

  drain(): void {
    this.#drain.begin();
    this.#health.close();
  }

  untilQuiet(): Promise<void> {
    return this.#drain.untilQuiet();
  }

  /** Lets unary calls finish and ends the streams, whose callers retry elsewhere. */
  async stop(): Promise<void> {
    this.drain();
    this.#isStopping = true;
    for (const stream of this.#streams)
      stream.refuse(new SeqError('UNAVAILABLE', 'this gateway is closing', { definite: false }));
    await this.#server?.close();
  }

  #services(): Service[] {
    const handlers = this.#handlers;
    const batch = handlers.unary(rejectInvalid((request: BatchRequest, context) => this.#nextMany(request, context)));
    const implementation = {
      ...handlersOfOperations((type) =>
        handlers.unary(rejectInvalid((request: UnaryRequest, context) => this.#single(type, request, context))),
      ),
      ...handlersOfMany((type) =>
        handlers.unary(rejectInvalid((request: ManyRequest, context) => this.#many(type, request, context))),
      ),
      nextMany: batch,
      nextManyKeys: batch,
      exchange: handlers.duplex((stream: OpsServerStream) => this.#exchange(stream)),
      watch: handlers.duplex((stream: WatchServerStream) => this.#watch(stream)),
    };
    const getRoute = handlers.unary((request: GetRouteRequest, { cluster }) =>
      this.#requireServing().routes.getRoute(cluster, request),
    );
    return [
      { definition: SEQ_SERVICE, implementation },
      { definition: RouteServiceService, implementation: { getRoute } },
      this.#health.service(handlers),
    ];
  }

  async #single(type: OperationType, request: UnaryRequest, context: CallContext): Promise<object> {
    const [outcome] = await this.#serveCall([decodeOperation(type, request, NAMES)], request, context);
    if (outcome === undefined || outcome instanceof SeqError) throw outcome;
    return encodeResult(outcome, NO_ROUTING_UPDATE);
  }

  async #nextMany(request: BatchRequest, context: CallContext): Promise<Buffer> {
    const outcomes = await this.#serveCall(decodeBatch(request, NAMES)(0, namesOf(request).length), request, context);
    return Buffer.from(encodeItems(outcomes as (Allocation | SeqError)[], undefined));
  }

  async #many(type: ManyType, request: ManyRequest, context: CallContext): Promise<Buffer> {
    return Buffer.from(
      encodeMany(type, await this.#serveCall(decodeMany(type, request, NAMES), request, context), undefined),
    );
  }

  async #serveCall(operations: readonly Decoded[], request: object, context: CallContext): Promise<Outcome[]> {
    const { clock } = this.#options;
    const { deadlineMs, quotaKey } = context;
    const { client } = this.#requireServing().backend;
    const strict = 'strict' in request && request.strict === true;
    this.#drain.noteCall(clock.nowMs());
    const admitted = operations.map((operation) => this.#admit(operation, quotaKey));
    await this.#longPoll(admitted, context);
    const timeoutMs = Math.max(1, Math.floor((deadlineMs - clock.nowMs()) * TIMEOUT_SHARE));
    const options = { timeoutMs, strict, ...('to' in request && { requestedBy: context.caller }) };
    return Promise.all(admitted.map((operation) => relay(client, operation, options)));
  }

  /** Waits until one `stable` operation has news or fails, the time is up, the caller leaves or the gateway stops. */
  async #longPoll(operations: readonly Decoded[], context: CallContext): Promise<void> {
    const polls = operations.flatMap((operation) =>
      operation instanceof SeqError || operation.type !== 'stable' ? [] : [operation],
    );
    const { clock } = this.#options;
    const waitMs = Math.floor(
      Math.min(polls[0]?.waitMs ?? 0, context.deadlineMs - LONG_POLL_MARGIN_MS - clock.nowMs()),
    );
    if (waitMs <= 0 || polls.length < operations.length) return;
    const { client } = this.#requireServing().backend;
    const ending = new AbortController();
    const cancelTimer = clock.after(waitMs, () => ending.abort());
    const stopChecks = every(clock, CANCEL_CHECK_EVERY_MS, () =>
      this.#isStopping || context.isCancelled() ? ending.abort() : undefined,
    );
    const queries = polls.map(({ counter, after, token }) => ({ counter: counterOf(client, counter), after, token }));
    try {
      await client.stabilityMany(queries, { waitMs, signal: ending.signal });
    } catch (error) {
      if (!SeqError.is(error, 'ABORTED')) throw error;
    } finally {
      cancelTimer();
      stopChecks();
    }
  }

  #exchange(stream: OpsServerStream): void {
    const { clock } = this.#options;
    const { client } = this.#requireServing().backend;
    const quotaKey = quotaKeyOf(stream);
    const serve = (frame: OpsFrame) => {
      const timeoutMs = Math.min(frame.timeoutMs === 0 ? OPS_TIMEOUT_DEFAULT_MS : frame.timeoutMs, OPS_TIMEOUT_MAX_MS);
      const options = { timeoutMs, strict: frame.strict };
      return Array.from({ length: frame.opCount }, (_, index) =>
        relay(client, this.#admit(operationAt(NAMES, frame, index), quotaKey), options),
      );
    };
    const onClosed = (): void => void this.#streams.delete(exchange);
    const exchange: ExchangeRelay = new ExchangeRelay(stream, {
      clock,
      handlers: this.#handlers,
      reply: this.#reply,
      serve,
      onClosed,
    });
    this.#streams.add(exchange);
  }

  #watch(stream: WatchServerStream): void {
    const { client, charge } = this.#requireServing().backend;
    const quotaKey = quotaKeyOf(stream);
    const watch: WatchRelay = new WatchRelay(stream, {
      ...this.#options,
      handlers: this.#handlers,
      subscriptions: partsOf(client).subscriptions,
      admit: (counter) => {
        if (quotaKey !== undefined) charge(quotaKey, costOf({ type: 'stable' }));
        return locateName(counter?.value, NO_VERSION, NAMES);
      },
      epochOf: (target) => epochOf(client, target),
      onClosed: () => this.#streams.delete(watch),
    });
    this.#streams.add(watch);
  }

  /**
   * Charges an operation to its caller, unless another gateway has done so. Returns it, or the error that rejects it.
   */
  #admit(operation: Decoded, quotaKey: string | undefined): Decoded {
    try {
      if (!(operation instanceof SeqError) && quotaKey !== undefined)
        this.#requireServing().backend.charge(quotaKey, costOf(operation));
      return operation;
    } catch (error) {
      return refusalOf(error);
    }
  }

  #requireServing(): Serving {
    if (this.#serving !== undefined) return this.#serving;
    throw new SeqError('UNAVAILABLE', 'this gateway has not reached its cluster yet', {
      definite: true,
      retryAfterMs: STARTING_RETRY_AFTER_MS,
    });
  }
}
