import { constants, type Http2Stream } from 'node:http2';
import {
  Metadata,
  ServerInterceptingCall,
  type ServerInterceptingCallInterface,
  type ServerInterceptor,
  type ServiceDefinition,
  status,
} from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.ts';
import { refusalOf } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import { Shares } from '../../base/shares.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { ACCESS, authorize, authorizeRequest, type Principal } from '../auth/access.ts';
import { type AuditEvent, REQUEST_HEADER, requestIdOf, summaryOf, callerFields } from '../auth/audit.ts';
import { type Authenticator, type CallerContext, holderOf } from '../auth/authenticator.ts';
import { MessageReader, ReceiveBudget } from '../message-reader.ts';
import { offerRawCall } from '../message-stream.ts';
import { errorToWire } from '../status.ts';
import type { Listener as PortListener, PeerAddress } from './listener.ts';
import { encodingOf, http2StreamOf, readMessagesWith } from './grpc-internals.ts';
import { type CallStats, MethodStats } from './method-stats.ts';
import type { LocalTokenGuard } from '../auth/local-token.ts';

/**
 * The unary methods whose calls may wait for a minute. They have limits of their own, so that they never block other
 * calls.
 */
export const LONG_POLL_PATHS: readonly (string | undefined)[] = [
  '/seqsvr.v1.SeqService/Stable',
  '/seqsvr.v1.SeqService/StableMany',
];

/** Maximum open calls and streams per server. This and the next two limits apply separately to long polls. */
const CALLS_OPEN_MAX = 10_000;
/**
 * Maximum open calls from one address, not counting the first call of each further connection: thousands of clients
 * behind one address hold one stream each. Each call may buffer 64 KiB of unread data.
 */
export const CALLS_PER_ADDRESS_MAX = 2_048;
/** Maximum open calls from one address with all of them counted, so that it cannot take the whole capacity. */
export const CALLS_PER_CROWD_MAX = 8_192;
/** On a gateway, addresses and connections have shares of this total instead, and no connection has over 2,048. */
const SHARED_CALLS_MAX = 12_000;
/**
 * Maximum calls whose request is incomplete. Above it, the oldest is ended. In a burst, a client sends the headers of
 * all its calls before their requests, and 16 connections may start 100 calls each.
 */
export const UNFINISHED_MAX = 1_800;
/** A stream costs more than a unary call, so it must complete its first message before this many more streams open. */
const NEW_STREAMS_MAX = 256;
/** How long a request may take to arrive. */
export const REQUEST_MAX_MS = 10_000;
const SWEEP_EVERY_MS = 1_000;
/** How long the caller of a call that has its status may take to end its stream. */
export const DISCARD_MAX_MS = 1_000;
/** How much of such a stream is still read. Flow control then holds its caller back until the stream is reset. */
export const DISCARD_MAX_BYTES = 1024 * 1024;
/** How often the tokens of open streams are checked again. */
export const TOKEN_CHECK_EVERY_MS = 1_000;

/** Advertises that compression is not supported. By default grpc-js would advertise that it is. */
const ACCEPT_HEADER = 'grpc-accept-encoding';
const ACCEPTED = new Metadata();
ACCEPTED.set(ACCEPT_HEADER, 'identity');

export type InterceptingListener = Parameters<ServerInterceptingCallInterface['start']>[0];
export type Status = Parameters<ServerInterceptingCallInterface['sendStatus']>[0];

/**
 * A gRPC interceptor that limits, authorizes and audits calls. grpc-js allocates memory when a call's headers arrive
 * and waits for the request forever, so headers alone could exhaust a server. The limiter counts open calls and ends
 * those whose request does not arrive.
 */
export class CallLimiter {
  readonly stats: CallStats = { openCount: 0, refusedCount: 0, unfinishedCount: 0, compressedCount: 0, deniedCount: 0 };
  readonly #clock: Clock;
  readonly #authenticator: Authenticator | undefined;
  readonly #guard: LocalTokenGuard | undefined;
  readonly #onPassword: (() => void) | undefined;
  readonly audit: Observer<AuditEvent> | undefined;
  /** The calls that are waiting for their request, with their start times, oldest first. */
  readonly #unfinished = new Map<LimitedCall, number>();
  /** The open streams that were opened last, oldest first. */
  readonly #newStreams = new Set<LimitedCall>();
  readonly #calls: OpenCalls;
  readonly #longPolls: OpenCalls;
  /** The open streams that presented a token, with their `authorization` headers. */
  readonly #tokenStreams = new Map<LimitedCall, string>();
  /** `undefined` if no check of their tokens is scheduled. */
  #stopTokenChecks: (() => void) | undefined;
  /** `undefined` if no sweep is scheduled. */
  #stopSweeping: (() => void) | undefined;
  /** Stats by gRPC path. The map is bounded because only served methods reach the interceptor. */
  readonly #methods = new Map<string, MethodStats>();

  readonly #listener: Pick<PortListener, 'penalize' | 'noteReset'>;
  readonly #budget: ReceiveBudget;

  /**
   * `listener` is told of each call whose request was malformed, too large, or cancelled before it arrived.
   * `authenticator` is `undefined` if authentication is disabled.
   * `audit` receives every call of an audited method (access.ts), including denied calls.
   */
  constructor(options: {
    readonly messageBytesMax: number;
    readonly clock: Clock;
    readonly definitions: readonly ServiceDefinition[];
    readonly listener: Pick<PortListener, 'penalize' | 'noteReset'>;
    readonly isShared?: boolean;
    readonly authenticator: Authenticator | undefined;
    readonly guard?: LocalTokenGuard | undefined;
    readonly audit: Observer<AuditEvent> | undefined;
    readonly onPassword?: (() => void) | undefined;
  }) {
    const { clock, definitions, listener, isShared = false, authenticator, audit } = options;
    this.#clock = clock;
    this.#budget = new ReceiveBudget(options.messageBytesMax);
    this.#listener = listener;
    this.#calls = new OpenCalls(isShared);
    this.#longPolls = new OpenCalls(isShared);
    this.#authenticator = authenticator;
    this.#guard = options.guard;
    this.#onPassword = options.onPassword;
    this.audit = audit;
    for (const definition of definitions)
      for (const method of Object.values(definition))
        this.#methods.set(method.path, new MethodStats(method.path, method));
  }

  readonly interceptor: ServerInterceptor = (method, call) =>
    new LimitedCall({ call, limiter: this, stats: this.#statsOf(method), clock: this.#clock, method });

  /** Why a call is refused at the limit of open calls. */
  get fullReason(): string {
    return `too many open calls: ${this.#calls.rule}`;
  }

  /** The live stats objects, not copies. */
  get methods(): readonly MethodStats[] {
    return [...this.#methods.values()];
  }

  /** The work in flight. Streams are excluded because they may stay open indefinitely. */
  get underWay(): UnderWay {
    const streamCount = this.methods.reduce((sum, { type, openCount }) => sum + (type === 'unary' ? 0 : openCount), 0);
    const countOfAddresses = this.#calls.countOfAddresses + this.#longPolls.countOfAddresses;
    return {
      calls: this.stats.openCount - streamCount,
      callsOfAddresses: countOfAddresses - streamCount,
      unfinishedRequests: this.#unfinished.size,
      requestBytes: this.#budget.heldBytes,
    };
  }

  close(): void {
    this.#stopSweeping?.();
    this.#stopTokenChecks?.();
    // A non-empty value keeps late calls from starting another timer.
    this.#stopSweeping = () => undefined;
    this.#stopTokenChecks = () => undefined;
  }

  /** Counts a new call. Returns false if it exceeds a limit. */
  onOpened(call: LimitedCall): boolean {
    this.stats.openCount += 1;
    if (!this.#poolOf(call).count(call.getConnectionInfo(), 1)) {
      this.stats.refusedCount += 1;
      return false;
    }
    this.#unfinished.set(call, call.startedMs);
    this.#stopSweeping ??= this.#clock.after(SWEEP_EVERY_MS, () => this.#sweep());
    if (call.isStream) this.#newStreams.add(call);
    if (this.#newStreams.size > NEW_STREAMS_MAX)
      this.#endOldest(this.#newStreams, 'too many streams are waiting for their first message');
    if (this.#unfinished.size > UNFINISHED_MAX)
      this.#endOldest(this.#unfinished, `more than ${UNFINISHED_MAX} calls are waiting for their request`);
    return true;
  }

  /** Authorizes a call or stream at its start. Returns the status to reject it with, or `undefined`. */
  refusalOf(call: LimitedCall, metadata: Metadata): Status | undefined {
    const [authorization] = metadata.get('authorization');
    if (authorization !== undefined && this.#guard === undefined) this.#onPassword?.();
    try {
      this.#guard?.admit(call.method, authorization?.toString());
      if (this.#authenticator === undefined) return undefined;
      const certificate = call.getAuthContext().sslPeerCertificate;
      // Set the principal first, so that the audit trail names a denied caller too.
      call.principal = this.#authenticator.identify({ certificate, authorization: authorization?.toString() });
      authorize(call.method, call.principal);
      if (authorization !== undefined && call.staysOpen) this.#watchToken(call, authorization.toString());
      return undefined;
    } catch (error) {
      this.stats.deniedCount += 1;
      // The server no longer waits for the request, so its absence must not be penalized.
      this.#unfinished.delete(call);
      return errorToWire(error);
    }
  }

  /** Authorizes the content of a request. Returns the status to reject it with, or `undefined`. */
  refusalOfRequest({ method, principal }: LimitedCall, request: unknown): Status | undefined {
    try {
      authorizeRequest(method, principal, request);
      return undefined;
    } catch (error) {
      this.stats.deniedCount += 1;
      return errorToWire(error);
    }
  }

  /** Records that the request, or the first message of a stream, has arrived. */
  onRequest(call: LimitedCall): void {
    this.#unfinished.delete(call);
  }

  onClosed(call: LimitedCall): void {
    const peer = call.getConnectionInfo();
    this.#poolOf(call).count(peer, -1);
    this.stats.openCount -= 1;
    this.#newStreams.delete(call);
    this.#tokenStreams.delete(call);
    if (!this.#unfinished.delete(call)) return;
    if (call.isMalformed) this.#listener.penalize(peer);
    else this.#listener.noteReset(peer, { hasDeadline: call.getDeadline() !== Infinity });
  }

  /** Creates the message reader of a call. */
  readerOf(call: LimitedCall): MessageReader {
    return new MessageReader(this.#budget, (reason) => this.#endUnfinished(call, reason));
  }

  /** Penalizes the caller of a stream that was ended for a protocol violation. */
  onViolation(call: LimitedCall): void {
    this.#listener.penalize(call.getConnectionInfo());
  }

  #watchToken(call: LimitedCall, authorization: string): void {
    this.#tokenStreams.set(call, authorization);
    this.#stopTokenChecks ??= this.#clock.after(TOKEN_CHECK_EVERY_MS, () => this.#checkTokens());
  }

  /** Ends the streams whose tokens were revoked or have lost their role. */
  #checkTokens(): void {
    // A lookup compares against every known token, and thousands of streams may have the same.
    const valid = new Set<string>();
    for (const [call, authorization] of this.#tokenStreams) {
      const { sslPeerCertificate: certificate } = call.getAuthContext();
      const claim = `${call.method} ${authorization}`;
      if (valid.has(claim)) continue;
      try {
        this.#authenticator?.admit(call.method, { certificate, authorization });
        if (certificate === undefined) valid.add(claim);
      } catch (error) {
        this.stats.deniedCount += 1;
        this.#tokenStreams.delete(call);
        // The stream may have operations in flight.
        call.sendStatus(errorToWire(refusalOf(error).with({ definite: false })));
      }
    }
    this.#stopTokenChecks =
      this.#tokenStreams.size === 0 ? undefined : this.#clock.after(TOKEN_CHECK_EVERY_MS, () => this.#checkTokens());
  }

  #poolOf({ method }: LimitedCall): OpenCalls {
    return LONG_POLL_PATHS.includes(method) ? this.#longPolls : this.#calls;
  }

  #statsOf(method: Parameters<ServerInterceptor>[0]): MethodStats {
    return this.#methods.getOrInsertComputed(method.path, (path) => new MethodStats(path, method));
  }

  #sweep(): void {
    const dueMs = this.#clock.nowMs() - REQUEST_MAX_MS;
    for (const startedMs of this.#unfinished.values()) {
      if (startedMs > dueMs) break;
      this.#endOldest(this.#unfinished, `the request did not arrive within ${REQUEST_MAX_MS} ms`);
    }
    this.#stopSweeping =
      this.#unfinished.size === 0 ? undefined : this.#clock.after(SWEEP_EVERY_MS, () => this.#sweep());
  }

  #endOldest(calls: ReadonlySet<LimitedCall> | ReadonlyMap<LimitedCall, number>, reason: string): void {
    const [oldest] = calls.keys();
    if (oldest === undefined) return;
    this.#newStreams.delete(oldest);
    if (!this.#unfinished.has(oldest)) return;
    // A client may open a stream long before it has something to send.
    if (oldest.isIdleStream) this.#unfinished.delete(oldest);
    else this.#endUnfinished(oldest, reason);
  }

  #endUnfinished(call: LimitedCall, reason: string): void {
    this.#unfinished.delete(call);
    this.stats.unfinishedCount += 1;
    this.#listener.penalize(call.getConnectionInfo());
    call.abort(reason);
  }
}

/** Counts open calls in total, by address and by connection. A port stands for a connection. */
class OpenCalls {
  readonly #byAddress = new Map<string, { count: number; readonly countByPort: Map<number, number> }>();
  /** `undefined` unless the port is a gateway's. */
  readonly #shares: Shares | undefined;
  #count = 0;

  constructor(isShared: boolean) {
    this.#shares = isShared ? new Shares(SHARED_CALLS_MAX) : undefined;
  }

  get rule(): string {
    return this.#shares === undefined
      ? `the limit is ${CALLS_OPEN_MAX} in total and ${CALLS_PER_ADDRESS_MAX} per address, plus one per connection`
      : `a connection has a share of ${SHARED_CALLS_MAX}, and at most ${CALLS_PER_ADDRESS_MAX}`;
  }

  get countOfAddresses(): number {
    return [...this.#byAddress.values()].reduce((sum, { count }) => sum + count, 0);
  }

  /** Counts the start or end of a call. Returns whether the calls of its address are then within the limits. */
  count({ remoteAddress = '', remotePort = 0 }: PeerAddress, change: 1 | -1): boolean {
    const calls = this.#byAddress.get(remoteAddress) ?? { count: 0, countByPort: new Map<number, number>() };
    const ofConnection = (calls.countByPort.get(remotePort) ?? 0) + change;
    if (ofConnection > 0) calls.countByPort.set(remotePort, ofConnection);
    else calls.countByPort.delete(remotePort);
    calls.count += change;
    this.#count += change;
    if (calls.count > 0) this.#byAddress.set(remoteAddress, calls);
    else this.#byAddress.delete(remoteAddress);
    if (this.#shares !== undefined) {
      const holder = holderOf(undefined, { remoteAddress, remotePort });
      this.#shares.add(holder, change);
      return this.#shares.allows(holder, 0) && ofConnection <= CALLS_PER_ADDRESS_MAX;
    }
    return (
      this.#count <= CALLS_OPEN_MAX &&
      calls.count <= CALLS_PER_CROWD_MAX &&
      calls.count - calls.countByPort.size < CALLS_PER_ADDRESS_MAX
    );
  }
}

interface LimitedCallOptions {
  readonly call: ServerInterceptingCallInterface;
  readonly limiter: CallLimiter;
  readonly stats: MethodStats;
  readonly clock: Clock;
  readonly method: { readonly path: string; readonly requestStream: boolean; readonly responseStream: boolean };
}

/** One intercepted call. The limiter acts on its start and end; messages pass through. */
class LimitedCall extends ServerInterceptingCall {
  readonly #call: ServerInterceptingCallInterface;
  readonly #limiter: CallLimiter;
  readonly #stats: MethodStats;
  readonly #clock: Clock;
  readonly #startedMs: number;
  /** Whether the requests are a stream. */
  readonly isStream: boolean;
  /** Whether the requests or the responses are a stream. */
  readonly staysOpen: boolean;
  /** Whether the `allocId` in the request must name the caller. */
  readonly #isSelfOnly: boolean;
  readonly #reader: MessageReader;
  /** The gRPC path. */
  readonly method: string;
  #isHandled = false;
  #hasSentHeaders = false;
  /** `undefined` if the caller is anonymous or authentication is disabled. */
  principal: Principal | undefined;
  /** `undefined` if the call is not audited or its event was already emitted. */
  #audit: Observer<AuditEvent> | undefined;
  /** Retained only until the audit event is emitted. */
  #request: unknown;
  #requestId = '';

  constructor({ call, limiter, stats, clock, method: { path, requestStream, responseStream } }: LimitedCallOptions) {
    super(call);
    this.method = path;
    const rule = ACCESS.get(path);
    this.#audit = rule?.isAudited === true ? limiter.audit : undefined;
    this.#isSelfOnly = rule?.isSelfOnly === true;
    this.#call = call;
    this.#limiter = limiter;
    this.#stats = stats;
    this.#clock = clock;
    this.isStream = requestStream;
    this.staysOpen = requestStream || responseStream;
    this.#startedMs = clock.nowMs();
    this.#reader = limiter.readerOf(this);
    readMessagesWith(call, this.#reader);
  }

  get startedMs(): number {
    return this.#startedMs;
  }

  /** For a call that has closed without its request: whether neither its caller nor a deadline has ended it. */
  get isMalformed(): boolean {
    const isEndedHere = this.#isHandled || (this.isStream && !http2StreamOf(this.#call).aborted);
    return isEndedHere && this.getDeadline() === Infinity;
  }

  /** Whether this is a stream of requests that holds no part of a message. */
  get isIdleStream(): boolean {
    return this.isStream && this.#reader.heldBytes === 0;
  }

  override start(listener: InterceptingListener): void {
    this.#stats.started();
    const isWithinLimits = this.#limiter.onOpened(this);
    let isAdmitted = isWithinLimits;
    let hasStarted = false;
    this.#call.start({
      onReceiveMetadata: (metadata) => {
        hasStarted = true;
        if (this.#audit !== undefined) this.#requestId = requestIdOf(metadata.get(REQUEST_HEADER)[0]);
        if (!isAdmitted) return;
        const refusal = this.#limiter.refusalOf(this, metadata);
        if (refusal === undefined) return this.#admit(listener, metadata);
        isAdmitted = false;
        // The call was well-formed, so the caller is not penalized for the missing request.
        this.#limiter.onRequest(this);
        this.sendStatus(refusal);
      },
      onReceiveMessage: (message) => {
        this.#limiter.onRequest(this);
        if (this.#audit !== undefined) this.#request = message;
        if (!isAdmitted) return;
        const refusal = this.#isSelfOnly ? this.#limiter.refusalOfRequest(this, message) : undefined;
        if (refusal === undefined) return listener.onReceiveMessage(message);
        isAdmitted = false;
        this.#denyImpersonation(message, refusal);
      },
      // A half-close does not prove that the request arrived, because a cancelled call emits one too.
      onReceiveHalfClose: () => {
        if (isAdmitted) listener.onReceiveHalfClose();
      },
      onCancel: () => {
        this.#reader.close();
        this.#limiter.onClosed(this);
        // onCancel fires at the end of every call. A call without a status by now was cancelled by its caller.
        this.#recordOutcome(status.CANCELLED);
        this.#emitAudit({
          code: status.CANCELLED,
          details: 'the caller cancelled or disconnected; the outcome is unknown',
        });
        if (isAdmitted) listener.onCancel();
      },
    });
    // The caller reset the stream immediately. grpc-js reports neither the start nor the end of such a call.
    if (!hasStarted) {
      this.#limiter.onClosed(this);
      return this.#recordOutcome(status.CANCELLED);
    }
    if (!isWithinLimits) return this.abort(this.#limiter.fullReason);
    if (isAdmitted) this.#rejectIfCompressed();
  }

  /** A stream's messages may bypass the limiter only if it neither authorizes nor audits their content. */
  #admit(listener: InterceptingListener, metadata: Metadata): void {
    if (this.isStream && !this.#isSelfOnly && this.#audit === undefined) {
      const onFirstMessage = (): void => this.#limiter.onRequest(this);
      offerRawCall(metadata, {
        stream: http2StreamOf(this.#call),
        reader: this.#reader,
        abort: (reason) => this.abort(reason),
        onFirstMessage,
      });
    }
    listener.onReceiveMetadata(metadata);
  }

  /** Compression is not supported, because a small request could expand to a large one in memory. */
  #rejectIfCompressed(): void {
    if (encodingOf(this.#call) === 'identity') return;
    this.#limiter.stats.compressedCount += 1;
    this.sendStatus({
      code: status.UNIMPLEMENTED,
      details: 'compressed requests are not supported',
      metadata: ACCEPTED,
    });
  }

  /** An attempt at impersonation is audited for every method. */
  #denyImpersonation(message: unknown, refusal: Status): void {
    this.#audit = this.#limiter.audit;
    this.#request = message;
    this.sendStatus(refusal);
  }

  /** Ends the call with RESOURCE_EXHAUSTED. */
  abort(reason: string): void {
    this.sendStatus({ code: status.RESOURCE_EXHAUSTED, details: reason });
  }

  /** Records the outcome in the method's stats. Only the first outcome counts. */
  #recordOutcome(code: number): void {
    if (this.#isHandled) return;
    this.#isHandled = true;
    this.#stats.handled(code, this.#clock.nowMs() - this.#startedMs);
  }

  #emitAudit({ code, details }: Status): void {
    this.#audit?.({
      type: 'audit',
      method: this.method,
      ...callerFields(this.principal),
      from: this.getPeer(),
      request: this.#requestId,
      arguments: summaryOf(this.#request),
      outcome: status[code ?? status.OK],
      details: details ?? '',
    });
    this.#audit = undefined;
    this.#request = undefined;
  }

  /** Exposes the principal to the handler. */
  override getAuthContext(): CallerContext {
    return { ...this.#call.getAuthContext(), principal: this.principal };
  }

  // The send methods bypass the base class, which would allocate closures for each message.

  override sendMetadata(metadata: Metadata): void {
    this.#hasSentHeaders = true;
    metadata.set(ACCEPT_HEADER, 'identity');
    this.#call.sendMetadata(metadata);
  }

  override sendMessage(message: unknown, callback: () => void): void {
    if (!this.#hasSentHeaders) {
      this.#hasSentHeaders = true;
      this.#call.sendMetadata(ACCEPTED);
    }
    this.#call.sendMessage(message, callback);
  }

  override sendStatus(result: Status): void {
    this.#recordOutcome(result.code ?? status.UNKNOWN);
    this.#emitAudit(result);
    // A failed unary call is not penalized. A stream ends with these codes only if its caller violated the protocol.
    if (this.isStream && (result.code === status.INVALID_ARGUMENT || result.code === status.INTERNAL))
      this.#limiter.onViolation(this);
    if (this.isStream) {
      // grpc-js would keep the stream for as long as its caller does.
      const stream = http2StreamOf(this.#call);
      stream.once('finish', () => discardRest(stream, this.#clock));
    }
    this.#call.sendStatus(result);
  }
}

/** Discards the rest of a request. An immediate reset could overtake the status and hide it from the caller. */
export function discardRest(stream: Http2Stream, clock: Clock): void {
  if (stream.destroyed || stream.readableEnded) return;
  let discardedBytes = 0;
  const count = (data: Buffer): void => {
    discardedBytes += data.length;
    if (discardedBytes > DISCARD_MAX_BYTES) stream.pause();
  };
  const cancel = clock.after(DISCARD_MAX_MS, () => {
    stream.close(constants.NGHTTP2_NO_ERROR);
    // Node frees a closed stream only once its data has been read.
    stream.off('data', count).resume();
  });
  stream.on('data', count).resume().on('close', cancel);
}
