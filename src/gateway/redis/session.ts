import type { Instant } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { CallOptions } from '../../client/client.js';
import { type Cost, OPERATIONS, type OperationType } from '../../model/operation.js';
import { authorize, type Principal } from '../../rpc/auth/access.js';
import { type Authenticator, type CallerCredentials, quotaKeyFor } from '../../rpc/auth/authenticator.js';
import type { Backend } from '../backend.js';
import type { Words } from './parser.js';
import type { Call, Pipeline } from './pipeline.js';
import { bulk, integer, type Reply } from './reply.js';

/** The clients for JavaScript start to round integer replies slightly below 2^53. */
const ROUNDED_FROM = 9e15;

/** The gRPC method whose access rule applies to each operation. */
const METHODS = new Map(
  Object.entries(OPERATIONS).map(([type, { methods }]) => [type, `/seqsvr.v1.SeqService/${methods.key}`]),
);

export interface Command {
  /** The syntax after the name, for the error about a wrong number of arguments. */
  readonly usage: string;
  /** The least and the most arguments. */
  readonly arity: readonly [number, number];
  /** Reads `words` before it returns. `now` was read after the command arrived. Throws a SeqError to reject it. */
  readonly run: (words: Words, session: Session, now: Instant) => Reply | Call;
}

/** What all sessions of a port share. */
export interface SessionHost {
  /** `undefined` while the node is starting. */
  readonly backend: Backend | undefined;
  /** `undefined` without TLS, where access is unrestricted. */
  readonly authenticator: Authenticator | undefined;
  /** The options of a forwarded call, which hold it through a takeover. */
  readonly callOptions: CallOptions;
}

/** What a connection's commands know about their caller. */
export class Session {
  readonly id: number;
  readonly host: SessionHost;
  readonly pipeline: Pick<Pipeline, 'depth' | 'isBusy'>;
  /** The version of the protocol. */
  version: 2 | 3 = 2;
  /** The client's name for itself, with one character for each byte. */
  name = '';
  /** Set if the client's library would round a large integer, so that it looks like a repeated number. */
  roundsIntegers = false;
  /** Whether a command has asked for a counter. Health checks never do. */
  hasCalled = false;
  /** Set once the client has closed its side of the connection. */
  isClosed = false;
  readonly #address: string;
  #credentials: CallerCredentials;
  /** `undefined` until the credentials are checked (again). */
  #caller: { readonly principal: Principal | undefined; readonly quotaKey: string } | undefined;
  #waits: AbortController | undefined;
  #isEnding = false;

  constructor(
    host: SessionHost,
    connection: Pick<Session, 'id' | 'pipeline'> &
      Pick<CallerCredentials, 'certificate'> & { readonly address: string },
  ) {
    this.host = host;
    this.id = connection.id;
    this.pipeline = connection.pipeline;
    this.#address = connection.address;
    this.#credentials = { certificate: connection.certificate };
  }

  /** Whether the port demands credentials, and the caller has presented none. */
  get isAnonymous(): boolean {
    const { certificate, authorization } = this.#credentials;
    return this.host.authenticator !== undefined && certificate === undefined && authorization === undefined;
  }

  get nil(): Reply {
    return this.version === 2 ? '$-1\r\n' : '_\r\n';
  }

  /** Aborted when the connection closes or drains. */
  get ending(): AbortSignal {
    this.#waits ??= new AbortController();
    if (this.#isEnding) this.#waits.abort();
    return this.#waits.signal;
  }

  /** Encodes a number for a command whose reply is an integer. */
  readonly encodeInteger = (seq: number | bigint): Reply =>
    this.roundsIntegers && seq >= ROUNDED_FROM ? bulk(BigInt(seq)) : integer(seq);

  /** Uses `token` from now on, or none. Returns false and changes nothing if it is unknown. */
  authenticate(token: string | undefined): boolean {
    const credentials = { ...this.#credentials, authorization: token === undefined ? undefined : `Bearer ${token}` };
    try {
      this.host.authenticator?.identify(credentials);
    } catch (error) {
      if (SeqError.is(error, 'UNAUTHENTICATED')) return false;
      throw error;
    }
    this.#credentials = credentials;
    this.forgetCaller();
    return true;
  }

  /** Makes the next command check the credentials again, so that a revoked token stops working on open connections. */
  forgetCaller(): void {
    this.#caller = undefined;
  }

  /** The authenticated name or the address of the caller that admit() last let in. */
  get caller(): string | undefined {
    return this.#caller?.quotaKey;
  }

  /** Authorizes and charges a command. Throws UNAUTHENTICATED, PERMISSION_DENIED, UNAVAILABLE or RESOURCE_EXHAUSTED. */
  admit(type: OperationType, cost: Cost): Backend {
    const { authenticator, backend } = this.host;
    this.hasCalled = true;
    this.#caller ??= this.#identify();
    if (authenticator !== undefined) authorize(METHODS.get(type) ?? type, this.#caller.principal);
    if (backend === undefined) throw new SeqError('UNAVAILABLE', 'this node is starting', { definite: true });
    backend.charge(this.#caller.quotaKey, cost);
    return backend;
  }

  reset(): void {
    this.version = 2;
    this.name = '';
    this.authenticate(undefined);
  }

  end(): void {
    this.#isEnding = true;
    this.#waits?.abort();
  }

  #identify(): { readonly principal: Principal | undefined; readonly quotaKey: string } {
    const principal = this.host.authenticator?.identify(this.#credentials);
    return { principal, quotaKey: quotaKeyFor(principal, this.#address) };
  }
}
