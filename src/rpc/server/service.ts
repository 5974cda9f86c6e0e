import {
  type handleBidiStreamingCall,
  type handleServerStreamingCall,
  type Metadata,
  type sendUnaryData,
  type ServerDuplexStream,
  type ServerUnaryCall,
  type ServerWritableStream,
  type ServiceDefinition,
  status,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Holder } from '../../base/shares.ts';
import { Tracing } from '../../base/tracing.ts';
import type { Version } from '../../model/version.ts';
import { nameOf } from '../auth/access.ts';
import { type CallerContext, sourceOfCall, holderOfCall, quotaKeyOf } from '../auth/authenticator.ts';
import { type OwnName, requireTarget, targetClusterOf } from '../misdirected.ts';
import { errorToWire } from '../status.ts';
import type { CallSource } from '../../base/caller.ts';

export interface Service {
  readonly definition: ServiceDefinition;
  readonly implementation: UntypedServiceImplementation;
}

/** What a handler knows about the call that it serves. */
export interface CallContext {
  /** The monotonic time at which the caller stops waiting; at most DEADLINE_MAX_MS ahead. */
  readonly deadlineMs: number;
  /** True once the caller has cancelled or disconnected. */
  isCancelled(): boolean;
  /** The quota that the call is charged to, or `undefined` if it is exempt (see quotaKeyOf). */
  readonly quotaKey?: string | undefined;
  /** The id of the cluster that the call is intended for, if it names one. */
  readonly cluster?: string | undefined;
  /** The caller's authenticated name, if any, and its address. */
  readonly who?: string;
  /** Like `who`, but it names the process that has forwarded the call, if any. */
  readonly caller?: CallSource;
  readonly holder?: Holder;
  /** Whether the caller has the role admin, or the node does not authenticate its callers. */
  readonly isAdmin?: boolean;
}

export interface StartObstacle {
  /** Returns a message for callers if waiting will not let this node start. Anonymous callers may read it. */
  readonly whyNotStarted?: (() => string | undefined) | undefined;
}

/** The parts of a unary call that handlers use. */
export type HandlerCall<Request> = Pick<
  ServerUnaryCall<Request, unknown>,
  'request' | 'metadata' | 'cancelled' | 'getPath' | 'getPeer' | 'getDeadline' | 'getAuthContext'
>;

/** Longer deadlines are capped at this value. */
export const DEADLINE_MAX_MS = 600_000;

/** The timeout of a call that has no deadline. */
const DEADLINE_DEFAULT_MS = 10_000;

type UnaryHandler<Request, Response> = (call: HandlerCall<Request>, answer: sendUnaryData<Response>) => void;

/** Adapts handlers to grpc-js. Converts errors to statuses with our trailer, and deadlines to monotonic times. */
export class Handlers {
  readonly #clock: Clock;
  readonly #routingVersion: () => Version | undefined;
  readonly #ownName: ((cluster: string | undefined) => OwnName) | undefined;
  readonly #onBug: (error: unknown) => void;
  readonly #whyNotStarted: StartObstacle['whyNotStarted'];
  /** `undefined` if tracing is disabled. */
  readonly #tracing = Tracing.find();

  /** `onBug` receives everything that a handler throws, except SeqErrors. */
  constructor(options: {
    readonly clock: Clock;
    readonly onBug: (error: unknown) => void;
    readonly routingVersion?: () => Version | undefined;
    /** If set, calls that target another node or cluster are rejected. `cluster` is the one that the call names. */
    readonly ownName?: (cluster: string | undefined) => OwnName;
    /** Its message replaces that of every UNAVAILABLE. */
    readonly whyNotStarted?: StartObstacle['whyNotStarted'];
  }) {
    this.#clock = options.clock;
    this.#onBug = options.onBug;
    this.#routingVersion = options.routingVersion ?? (() => undefined);
    this.#ownName = options.ownName;
    this.#whyNotStarted = options.whyNotStarted;
  }

  /** Wraps a unary handler. A synchronous result is sent without allocating a promise. */
  unary<Request, Response>(
    handle: (request: Request, context: CallContext) => Response | Promise<Response>,
  ): UnaryHandler<Request, Response> {
    return this.#traced((call, callback) => {
      try {
        this.#requireTarget(call.metadata);
        const answer = handle(call.request, new UnaryContext(call, this.#clock));
        if (answer instanceof Promise) {
          // The catch also covers a response that cannot be serialized.
          answer.then((value) => callback(null, value)).catch((error: unknown) => callback(this.#toWire(error)));
        } else callback(null, answer);
      } catch (error) {
        callback(this.#toWire(error));
      }
    });
  }

  /** Serves a call inside a span if it belongs to a sampled trace. */
  #traced<Request, Response>(serve: UnaryHandler<Request, Response>): UnaryHandler<Request, Response> {
    const tracing = this.#tracing;
    if (tracing === undefined) return serve;
    return (call, callback) => {
      const [traceparent] = call.metadata.get('traceparent');
      const span =
        traceparent === undefined
          ? undefined
          : tracing.startServerSpan(call.getPath().slice(1), traceparent.toString());
      if (span === undefined) return serve(call, callback);
      tracing.within(span, () =>
        serve(call, (error, answer) => {
          if (error) span.fail(status[error.code ?? status.UNKNOWN]);
          else span.end();
          callback(error, answer);
        }),
      );
    };
  }

  /** Wraps a server-streaming handler, which must end the stream. If it throws, the stream ends with that error. */
  serverStream<Request, Response>(
    handle: (request: Request, stream: ServerWritableStream<Request, Response>) => void,
  ): handleServerStreamingCall<Request, Response> {
    return (call) => {
      try {
        this.#requireTarget(call.metadata);
        handle(call.request, call);
      } catch (error) {
        call.emit('error', this.#toWire(error));
      }
    };
  }

  /** Wraps a bidirectional handler, which must end the stream. If it throws, the stream ends with that error. */
  duplex<Request, Response>(
    handle: (stream: ServerDuplexStream<Request, Response>) => void,
  ): handleBidiStreamingCall<Request, Response> {
    return (call) => {
      // Peers disconnect routinely. Without a listener, that would crash the process.
      call.on('error', () => call.end());
      try {
        this.#requireTarget(call.metadata);
        handle(call);
      } catch (error) {
        call.emit('error', this.#toWire(error));
      }
    };
  }

  #requireTarget(metadata: Metadata): void {
    if (this.#ownName !== undefined) requireTarget(metadata, this.#ownName(targetClusterOf(metadata)));
  }

  /** Ends a stream with an error. */
  refuse(call: { emit(event: 'error', error: unknown): boolean }, error: unknown): void {
    call.emit('error', this.#toWire(error));
  }

  /** Converts a thrown value to a status, and reports it if it is a bug. */
  #toWire(error: unknown) {
    if (!(error instanceof SeqError)) this.#onBug(error);
    const message = this.#whyNotStarted?.();
    const isReplaced = message !== undefined && SeqError.is(error, 'UNAVAILABLE') && error.misdirected === undefined;
    return errorToWire(isReplaced ? error.with({ message }) : error, this.#routingVersion());
  }
}

/** Computes the deadline lazily, because most calls never wait. */
class UnaryContext implements CallContext {
  readonly #call: HandlerCall<unknown>;
  readonly #clock: Clock;
  #deadlineMs: number | undefined;

  constructor(call: HandlerCall<unknown>, clock: Clock) {
    this.#call = call;
    this.#clock = clock;
  }

  get deadlineMs(): number {
    if (this.#deadlineMs === undefined) {
      const deadline = this.#call.getDeadline();
      const wallMs = deadline instanceof Date ? deadline.getTime() : deadline;
      // gRPC gives the deadline in wall-clock time, so only the remaining duration is meaningful.
      const leftMs = Number.isFinite(wallMs) ? wallMs - this.#clock.wallMs() : DEADLINE_DEFAULT_MS;
      this.#deadlineMs = this.#clock.nowMs() + Math.min(leftMs, DEADLINE_MAX_MS);
    }
    return this.#deadlineMs;
  }

  get quotaKey(): string | undefined {
    return quotaKeyOf(this.#call);
  }

  get cluster(): string | undefined {
    return targetClusterOf(this.#call.metadata);
  }

  get who(): string {
    const { principal }: CallerContext = this.#call.getAuthContext();
    return principal === undefined ? this.#call.getPeer() : `${nameOf(principal)} at ${this.#call.getPeer()}`;
  }

  get caller(): CallSource {
    return sourceOfCall(this.#call);
  }

  /** With TLS, an anonymous call reaches only the handlers of health checks. */
  get isAdmin(): boolean {
    const { principal }: CallerContext = this.#call.getAuthContext();
    return principal === undefined || principal.role === 'admin';
  }

  get holder(): Holder {
    return holderOfCall(this.#call);
  }

  isCancelled(): boolean {
    return this.#call.cancelled;
  }
}
