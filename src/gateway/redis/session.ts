import { Canceller } from '../../base/cancellation.ts';
import type { Clock, Instant } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { type Cost, type OperationOf, OPERATIONS, type OperationType, type Results } from '../../model/operation.ts';
import { authorize, type Principal } from '../../rpc/auth/access.ts';
import { type Authenticator, type CallerCredentials, sourceOf, holderOf } from '../../rpc/auth/authenticator.ts';
import type { PeerAddress } from '../../rpc/server/listener.ts';
import type { StartObstacle } from '../../rpc/server/service.ts';
import type { Backend, GatewayCall } from '../backend.ts';
import type { GatewayDrain } from '../drain.ts';
import { requireBackend } from '../port.ts';
import { type ChannelHost, Channels } from './channels.ts';
import type { RedisLimits } from './limits.ts';
import type { Words } from './words.ts';
import type { ParkedCalls } from './parked-calls.ts';
import type { RedisCall, Pipeline, PipelineHost } from './pipeline.ts';
import { bulk, integer, type Reply } from './reply.ts';

/** The clients for JavaScript start to round integer replies slightly below 2^53. */
const ROUNDED_FROM = 9e15;

/** The gRPC method whose access rule applies to each operation. */
const METHODS = new Map(
  Object.entries(OPERATIONS).map(([type, { methods }]) => [type, `/seqsvr.v1.SeqService/${methods.key}`]),
);

export interface RedisCommand {
  /** The syntax after the name, for the error about a wrong number of arguments. */
  readonly usage: string;
  /** The least and the most arguments. */
  readonly arity: readonly [number, number];
  /** Reads `words` before it returns. `now` was read after the command arrived. Throws a SeqError to reject it. */
  readonly run: (words: Words, session: Session, now: Instant) => Reply | RedisCall;
}

/** What all sessions of a port share. */
export interface SessionHost extends StartObstacle {
  /** `undefined` while the node is starting. */
  readonly backend: Backend | undefined;
  readonly drain: GatewayDrain;
  /** `undefined` without TLS, where access is unrestricted. */
  readonly authenticator: Authenticator | undefined;
  readonly clock: Clock;
  readonly limits: Pick<RedisLimits, 'holdMs' | 'batchWaitMs'>;
  readonly parked: ParkedCalls;
  /** Whether the commands that set an expiry succeed and do nothing. */
  readonly ignoresExpire: boolean;
  /** How the operator turns on `ignoresExpire`. Default: the key of a config file. */
  readonly expireSetting?: string | undefined;
  /** Called whenever a client sends a password. */
  readonly onPassword?: (() => void) | undefined;
}

/** What a session's commands need from their connection. */
export interface SessionConnection extends ChannelHost, Pick<PipelineHost, 'take' | 'replyTo'> {
  /** Called with the number of calls that a batch has run. */
  onBatch(callCount: number): void;
}

/** What a connection's commands know about their caller. */
export class Session {
  readonly id: number;
  readonly host: SessionHost;
  readonly pipeline: Pick<Pipeline, 'depth' | 'isBusy'>;
  readonly connection: SessionConnection;
  readonly channels: Channels;
  /** The version of the protocol. */
  version: 2 | 3 = 2;
  /** Set if the client's library would round a large integer, so that it looks like a repeated number. */
  roundsIntegers = false;
  /** Set if the client's library, by default, reconnects and resends its commands when the connection closes. */
  resendsCommands = false;
  /** Counts the commands that have asked for a counter. Health checks never do. */
  callCount = 0;
  /** The terms of the caller that admit() last let in. They hold a command through a takeover. */
  call: GatewayCall;
  /** Set once the client has closed its side of the connection. */
  isClosed = false;
  /** Aborted when the connection closes or drains. */
  readonly ending = new Canceller();
  readonly #peer: PeerAddress;
  readonly #onOutage: GatewayCall['onOutage'];
  #credentials: CallerCredentials;
  #name = '';
  /** `undefined` until the credentials are checked (again). */
  #caller: { readonly principal: Principal | undefined } | undefined;

  constructor(
    host: SessionHost,
    terms: Pick<Session, 'id' | 'pipeline'> &
      Pick<GatewayCall, 'onOutage'> &
      Pick<CallerCredentials, 'certificate'> & { readonly peer: PeerAddress },
    connection: SessionConnection,
  ) {
    this.host = host;
    this.id = terms.id;
    this.pipeline = terms.pipeline;
    this.connection = connection;
    this.channels = new Channels(this, connection);
    this.#peer = terms.peer;
    this.#onOutage = terms.onOutage;
    this.call = this.#callOf(undefined);
    this.#credentials = { certificate: terms.certificate };
  }

  /** The client's name for itself, with one character for each byte. */
  get name(): string {
    return this.#name;
  }

  set name(name: string) {
    this.#name = name;
    this.forgetCaller();
  }

  /** Whether the port demands credentials, and the caller has presented none. */
  get isAnonymous(): boolean {
    const { certificate, authorization } = this.#credentials;
    return this.host.authenticator !== undefined && certificate === undefined && authorization === undefined;
  }

  /** Whether the token with which the caller has authenticated is no longer known. */
  get isRevoked(): boolean {
    return this.#credentials.authorization !== undefined && !this.#isKnown(this.#credentials);
  }

  get nil(): Reply {
    return this.version === 2 ? '$-1\r\n' : '_\r\n';
  }

  /** Encodes a number for a command whose reply is an integer. */
  readonly encodeInteger = (seq: number | bigint): Reply =>
    this.roundsIntegers && seq >= ROUNDED_FROM ? bulk(BigInt(seq)) : integer(seq);

  /** Uses `token` from now on, or none. Returns false and changes nothing if it is unknown. */
  authenticate(token: string | undefined): boolean {
    if (token !== undefined) this.host.onPassword?.();
    const credentials = { ...this.#credentials, authorization: token === undefined ? undefined : `Bearer ${token}` };
    if (!this.#isKnown(credentials)) return false;
    this.#credentials = credentials;
    this.forgetCaller();
    return true;
  }

  /** Makes the next command check the credentials again, so that a revoked token stops working on open connections. */
  forgetCaller(): void {
    this.#caller = undefined;
  }

  /**
   * Authorizes and charges a command. Throws UNAUTHENTICATED, PERMISSION_DENIED, UNAVAILABLE or RESOURCE_EXHAUSTED.
   * `counters` is called only while somebody samples the calls.
   */
  admit(type: OperationType, cost: Cost, counters: () => Iterable<Target>): Backend {
    this.callCount += 1;
    this.authorize(type);
    const backend = requireBackend(this.host.backend, this.host);
    if (backend.sampler.isActive)
      backend.sampler.note(counters(), { type, count: cost.numberCount / cost.opCount }, this.call.caller);
    backend.charge(this.call.holder.name, cost);
    return backend;
  }

  /**
   * Serves an admitted operation at once. Returns `undefined` if it must become a call instead, as it must while an
   * earlier command on its counter or its reservation is unfinished.
   */
  tryServe<Type extends OperationType>(operation: OperationOf<Type, Target>, now: Instant): Results[Type] | undefined {
    const { counter, id } = operation as { readonly counter: Target; readonly id?: string };
    return this.pipeline.isBusy(counter, id)
      ? undefined
      : this.host.backend?.local?.tryServe(operation, now, this.call);
  }

  /** Throws UNAUTHENTICATED or PERMISSION_DENIED. */
  authorize(type: OperationType): void {
    this.#caller ??= this.#identify();
    if (this.host.authenticator !== undefined) authorize(METHODS.get(type) ?? type, this.#caller.principal);
  }

  /** Throws UNAUTHENTICATED if the port demands credentials, and the caller has no valid ones. */
  requireCredentials(): void {
    this.#caller ??= this.#identify();
    if (this.#caller.principal === undefined) this.authorize('next');
  }

  reset(): void {
    this.version = 2;
    this.name = '';
    this.channels.close();
    this.authenticate(undefined);
  }

  #isKnown(credentials: CallerCredentials): boolean {
    try {
      this.host.authenticator?.identify(credentials);
      return true;
    } catch (error) {
      if (SeqError.is(error, 'UNAUTHENTICATED')) return false;
      throw error;
    }
  }

  #identify(): { readonly principal: Principal | undefined } {
    const principal = this.host.authenticator?.identify(this.#credentials);
    this.call = this.#callOf(principal);
    return { principal };
  }

  #callOf(principal: Principal | undefined): GatewayCall {
    const holder = holderOf(principal, this.#peer);
    return {
      holder,
      caller: { ...sourceOf(principal, this.#peer), clientName: Buffer.from(this.#name, 'latin1').toString() },
      timeoutMs: this.host.limits.holdMs,
      strict: false,
      signal: undefined,
      requestedBy: holder.name,
      onOutage: this.#onOutage,
    };
  }
}
