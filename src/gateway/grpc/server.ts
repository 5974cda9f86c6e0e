import { isUtf8 } from 'node:buffer';
import { Canceller } from '../../base/cancellation.ts';
import { every } from '../../base/clock.ts';
import { type Redirect, refusalOf, SeqError } from '../../base/errors.ts';
import { FairQueue } from '../../base/scheduler.ts';
import type { Target } from '../../client/routing/table.ts';
import { parseUid } from '../../model/ids.ts';
import { checkKeyBytes } from '../../model/keys.ts';
import {
  BATCH_ITEMS_MAX,
  type Cost,
  costOf,
  type Operation,
  type OperationOf,
  type OperationType,
  type Outcome,
} from '../../model/operation.ts';
import { GATEWAY_ID } from '../../model/routing.ts';
import { NO_VERSION } from '../../model/version.ts';
import { sourceOfCall, holderOfCall, quotaKeyOf } from '../../rpc/auth/authenticator.ts';
import type { OpsServerStream } from '../../rpc/codec/exchange.ts';
import type { WatchServerStream } from '../../rpc/codec/seq-service.ts';
import { AdminServiceService, type CreateClusterResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { ExplainCounterResponse } from '../../rpc/gen/seqsvr/v1/inspect.ts';
import { type GetRouteRequest, RouteServiceService } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { OPS_TIMEOUT_DEFAULT_MS, OPS_TIMEOUT_MAX_MS } from '../../rpc/limits.ts';
import { GrpcHealth } from '../../rpc/server/health.ts';
import { withReflection } from '../../rpc/server/reflection.ts';
import type { RpcServer, ServerStats } from '../../rpc/server/server.ts';
import { type CallContext, Handlers, type Service, type StartObstacle } from '../../rpc/server/service.ts';
import type { Transport } from '../../rpc/transport.ts';
import { locateName, type Locator, operationAt } from '../../service/codec.ts';
import { type BatchItems, type SeqCall, type SeqServer, seqService } from '../../service/handlers.ts';
import { type ExplainRequest, inspectService } from '../../service/inspect.ts';
import { pollsOf } from '../../service/long-poll.ts';
import { ReplyBuilder } from '../../service/reply-builder.ts';
import { RequestBudget } from '../../service/request-budget.ts';
import type { Backend, GatewayCall } from '../backend.ts';
import type { BudgetHost } from '../budget.ts';
import { GatewayPoll } from '../polls.ts';
import { type Gateway, requireBackend, unreadinessOf, unreadyError } from '../port.ts';
import { GatewayDrain, DRAIN_LIMITS } from '../drain.ts';
import { ExchangeRelay } from './exchange.ts';
import { GatewayRoutes } from './routes.ts';
import { WatchRelay } from './watch.ts';
import { type GetLocalTokenResponse, LocalServiceService } from '../../rpc/gen/seqsvr/v1/local.ts';

/** The part of a call's time that the gateway uses, so that its error still reaches the caller. */
const TIMEOUT_SHARE = 0.95;
/** A long poll ends this long before its call's deadline, which leaves time to ask the owners once more. */
const LONG_POLL_MARGIN_MS = 250;
/** That last question ends this long before the deadline, so that its error still reaches the caller. */
const REPLY_MARGIN_MS = 20;
/** How often a long poll checks whether its caller has left. */
const CANCEL_CHECK_EVERY_MS = 250;
/** Each open frame counts this much more than its size, which also limits the number of small frames. */
const OPEN_FRAME_BYTES = 1_024;

/** A gateway refers to a counter by its name. The client's core finds the set and the owner. */
const NAMES: Locator<Target> = {
  locate(name) {
    if (typeof name === 'bigint') return parseUid(name);
    checkKeyBytes(name);
    return name.toString();
  },
};

/** A store at its loopback address. */
interface LocalStore extends Redirect {
  readonly clusterId: string;
  readonly createCluster: () => Promise<CreateClusterResponse>;
}

export interface GrpcGatewayOptions extends BudgetHost, StartObstacle {
  /** `host:port` to listen on. */
  readonly address: string;
  /** The address in the routing tables. Defaults to the bound one. */
  readonly advertise?: string | undefined;
  /** The store of `serve`. No call is forwarded to it but the one that creates its cluster. */
  readonly localStore?: LocalStore;
  /** The token of that address. Set only with TLS, which gives it to administrators alone. */
  readonly localToken?: string | undefined;
  readonly wire: Transport;
  readonly onBug: (error: unknown) => void;
}

/**
 * Serves SeqService for every counter. It never answers NOT_OWNER, and only GetRoute carries a routing table.
 */
export class GrpcGateway implements Gateway {
  readonly #options: GrpcGatewayOptions;
  readonly #handlers: Handlers;
  readonly #health: GrpcHealth;
  readonly #drain: GatewayDrain;
  readonly #slices: FairQueue;
  readonly #requests: RequestBudget;
  readonly #reply = new ReplyBuilder();
  readonly #streams = new Set<ExchangeRelay | WatchRelay>();
  #server: RpcServer | undefined;
  /** Ends the waits of all long polls. */
  readonly #stopping = new Canceller();
  /** These two are `undefined` while the gateway is starting. */
  #backend: Backend | undefined;
  #routes: GatewayRoutes | undefined;

  private constructor(options: GrpcGatewayOptions) {
    const { clock, onBug } = options;
    this.#options = options;
    this.#drain = new GatewayDrain(clock);
    this.#slices = new FairQueue(clock, { tasksPerTurn: 1 });
    this.#requests = new RequestBudget((holder) => options.onShareFull?.('grpc_bytes', holder));
    this.#handlers = new Handlers({
      clock,
      onBug,
      whyNotStarted: options.whyNotStarted,
      ownName: (cluster) => ({
        cluster: this.#routes?.identityFor(cluster),
        isFounded: true,
        node: GATEWAY_ID,
      }),
    });
    const isServing = (): boolean => unreadinessOf(this.#backend, this.#drain) === undefined;
    this.#health = new GrpcHealth(['seqsvr.v1.SeqService', 'seqsvr.v1.RouteService'], { clock, isServing });
  }

  /** Starts listening, and rejects calls with UNAVAILABLE until serve() is called. Throws like Listener.listen(). */
  static async start(options: GrpcGatewayOptions): Promise<GrpcGateway> {
    const gateway = new GrpcGateway(options);
    gateway.#server = await options.wire.serve({
      address: options.address,
      clock: options.clock,
      services: gateway.#services(),
      isShared: true,
      limits: { drainMs: DRAIN_LIMITS.drainMs },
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
    this.#backend = backend;
    this.#routes = new GatewayRoutes(backend.core.sets, this.#options.advertise ?? this.address);
  }

  drain(): void {
    this.#drain.begin();
    this.#health.close();
  }

  untilQuiet(): Promise<void> {
    return this.#drain.untilQuiet();
  }

  /** Answers the calls and frames that have begun, and ends the streams, whose callers retry elsewhere. */
  async stop(): Promise<void> {
    this.drain();
    this.#stopping.abort(undefined);
    for (const stream of this.#streams) stream.drain(closingError());
    await this.#server?.close();
  }

  #services(): Service[] {
    const handlers = this.#handlers;
    const { localStore, localToken } = this.#options;
    const server: SeqServer<Target> = {
      locator: NAMES,
      requests: this.#requests,
      admit: (call, answer) => {
        if (this.#backend?.sampler.isActive === true) this.#backend.sampler.noteCall(call);
        this.#charge(call.context.quotaKey, call.cost);
        return answer();
      },
      serve: async (operation, call) => {
        const [outcome] = await this.#perform([operation], call);
        if (outcome === undefined || outcome instanceof SeqError) throw outcome;
        return outcome;
      },
      serveBatch: (items, call) => this.#serveBatch(items, call),
      exchange: (stream) => this.#exchange(stream),
      watch: (stream) => this.#watch(stream),
    };
    const getRoute = handlers.unary((request: GetRouteRequest, { cluster }) => {
      if (this.#routes === undefined) throw unreadyError('starting');
      return this.#routes.getRoute(cluster, request);
    });
    const inspected = {
      sampler: () => requireBackend(this.#backend).sampler,
      isGateway: () => localStore === undefined,
      explain: (asked: ExplainRequest, context: CallContext) => this.#explain(asked, context),
    };
    return withReflection([
      seqService(server, handlers),
      inspectService(inspected, handlers),
      { definition: RouteServiceService, implementation: { getRoute } },
      this.#health.service(handlers),
      ...(localStore === undefined
        ? []
        : [localStoreService(localStore, handlers), localService({ ...localStore, token: localToken }, handlers)]),
    ]);
  }

  /** It is never forwarded, because the owner would answer with the rights of the gateway's certificate. */
  #explain(asked: ExplainRequest, { isAdmin }: CallContext): ExplainCounterResponse {
    const { name: target } = asked;
    const { local, core } = requireBackend(this.#backend);
    if (local !== undefined) return local.explain(asked);
    const owner = isAdmin === true ? core.sets.find(target)?.cache.ownerOf(target)?.alloc : undefined;
    const redirect = owner && { id: owner.id, address: owner.address };
    throw new SeqError('NOT_OWNER', 'a gateway cannot explain a counter: name a store or an AllocSvr as the endpoint', {
      ...(redirect && { redirect }),
    });
  }

  /** Starts a large batch in slices, one in each turn. They run together, so a dead owner delays only its own items. */
  async #serveBatch<Type extends OperationType>(
    { type, itemCount, requestsOf, partOf }: BatchItems<Type, Target>,
    seqCall: SeqCall,
  ): Promise<Uint8Array[]> {
    if (type !== 'next') return [partOf(await this.#perform<Type>(requestsOf(0, itemCount), seqCall))];
    const parts: Promise<Uint8Array>[] = [];
    for (let from = 0; from < itemCount; from += BATCH_ITEMS_MAX) {
      if (from > 0) await this.#slices.yield();
      const at = (index: number) => requestsOf(from + index, from + index + 1)[0];
      const slice = { length: Math.min(BATCH_ITEMS_MAX, itemCount - from), at };
      parts.push(requireBackend(this.#backend).performAll<Type>(slice, this.#callOf(seqCall)).then(partOf));
    }
    return Promise.all(parts);
  }

  #callOf({ isStrict: strict, context }: SeqCall): GatewayCall {
    const { deadlineMs, holder = { name: '' }, caller, who } = context;
    const timeoutMs = Math.max(1, Math.floor((deadlineMs - this.#options.clock.nowMs()) * TIMEOUT_SHARE));
    return { holder, caller, timeoutMs, strict, signal: undefined, requestedBy: who };
  }

  async #perform<Type extends OperationType>(
    decoded: readonly (OperationOf<Type, Target> | SeqError)[],
    seqCall: SeqCall,
  ): Promise<Outcome<Type>[]> {
    const { clock } = this.#options;
    const { context } = seqCall;
    const backend = requireBackend(this.#backend);
    const call = this.#callOf(seqCall);
    const operations = decoded.map(withTextId<Type>);
    const polls = pollsOf(operations);
    const waitMs = Math.floor(
      Math.min(polls?.[0].waitMs ?? 0, context.deadlineMs - LONG_POLL_MARGIN_MS - clock.nowMs()),
    );
    if (polls === undefined || waitMs <= 0) return backend.performAll<Type>(operations, call);
    const signal = new Canceller();
    const stopChecks = every(clock, CANCEL_CHECK_EVERY_MS, () =>
      context.isCancelled() ? signal.abort(undefined) : undefined,
    );
    const times = { waitMs, ending: this.#stopping, deadlineMs: context.deadlineMs - REPLY_MARGIN_MS };
    const states = await new GatewayPoll(backend, polls, { ...call, ...times, signal }).all().finally(stopChecks);
    return states as Outcome<Type>[];
  }

  #exchange(stream: OpsServerStream): void {
    const backend = this.#requireOpen();
    if (backend.local?.adoptExchange?.(stream, this.#handlers) === true) return;
    const [quotaKey, holder, caller] = [quotaKeyOf(stream), holderOfCall(stream), sourceOfCall(stream)];
    const admit = (operation: Operation<Target> | SeqError): Operation<Target> | SeqError => {
      try {
        if (!(operation instanceof SeqError)) this.#charge(quotaKey, costOf(operation));
        return withTextId(operation);
      } catch (error) {
        return refusalOf(error);
      }
    };
    const exchange: ExchangeRelay = new ExchangeRelay(stream, {
      clock: this.#options.clock,
      handlers: this.#handlers,
      reply: this.#reply,
      serve: (frame, onOutcome) => {
        if (backend.sampler.isActive) backend.sampler.noteFrame(frame, caller);
        const timeoutMs = Math.min(
          frame.timeoutMs === 0 ? OPS_TIMEOUT_DEFAULT_MS : frame.timeoutMs,
          OPS_TIMEOUT_MAX_MS,
        );
        const operations = { length: frame.opCount, at: (index: number) => admit(operationAt(NAMES, frame, index)) };
        const call = { holder, caller, timeoutMs, strict: frame.strict, signal: undefined };
        return this.#requests.hold(call, frame.sizeBytes + OPEN_FRAME_BYTES, () =>
          backend.performEach(operations, call, onOutcome),
        );
      },
      onClosed: () => this.#streams.delete(exchange),
    });
    this.#streams.add(exchange);
  }

  #watch(stream: WatchServerStream): void {
    const backend = this.#requireOpen();
    const quotaKey = quotaKeyOf(stream);
    const watch: WatchRelay = new WatchRelay(stream, {
      clock: this.#options.clock,
      handlers: this.#handlers,
      watches: backend.watches,
      holder: holderOfCall(stream),
      admit: (counter) => {
        this.#charge(quotaKey, costOf({ type: 'stable' }));
        return locateName(counter?.value, NO_VERSION, NAMES);
      },
      isReady: () => !backend.isCutOff() && !backend.isCertificateExpired(),
      onClosed: () => this.#streams.delete(watch),
    });
    this.#streams.add(watch);
  }

  /** Counts a call as activity, and charges it to its caller, unless another gateway has done so. */
  #charge(quotaKey: string | undefined, cost: Cost): void {
    const backend = requireBackend(this.#backend);
    this.#drain.noteCall(this.#options.clock.nowMs());
    if (quotaKey !== undefined) backend.charge(quotaKey, cost);
  }

  /** A stream that began after stop() would be cut off with its frames unanswered. */
  #requireOpen(): Backend {
    if (this.#stopping.aborted) throw closingError();
    return requireBackend(this.#backend);
  }
}

/** Refuses GetStatus with the address of the store, which seqctl then dials itself. */
function localStoreService({ id, address, createCluster }: LocalStore, handlers: Handlers): Service {
  const redirect = { id, address };
  const message = `this port serves only counters; inside its machine or container, use ${redirect.address}`;
  const getStatus = handlers.unary(() => Promise.reject(new SeqError('NOT_LEADER', message, { redirect })));
  return {
    definition: { getStatus: AdminServiceService.getStatus, createCluster: AdminServiceService.createCluster },
    implementation: { getStatus, createCluster: handlers.unary(createCluster) },
  };
}

/** The codecs deliver an id as bytes. Decoding ill-formed UTF-8 leniently would make two ids one. */
export function withTextId<Type extends OperationType>(
  operation: OperationOf<Type, Target> | SeqError,
): OperationOf<Type, Target> | SeqError {
  if (operation instanceof SeqError || !('id' in operation)) return operation;
  const bytes = Buffer.from(operation.id, 'latin1');
  if (isUtf8(bytes)) return { ...operation, id: bytes.toString() };
  return new SeqError('INVALID_ARGUMENT', 'at a gateway, a reservation id must be well-formed UTF-8');
}

function closingError(): SeqError {
  return new SeqError('UNAVAILABLE', 'this gateway is closing', { definite: false });
}

function localService({ token, clusterId }: GetLocalTokenResponse, handlers: Handlers): Service {
  const getLocalToken = handlers.unary(() => ({ token, clusterId }));
  return { definition: LocalServiceService, implementation: { getLocalToken } };
}
