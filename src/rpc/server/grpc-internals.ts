import { EventEmitter } from 'node:events';
import type { Http2Server, Http2Stream, ServerOptions as Http2Options, ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import {
  type ChannelCredentials,
  Server,
  ServerCredentials,
  ServerInterceptingCall,
  type ServerInterceptingCallInterface,
  type ServerInterceptor,
  type ServerOptions,
} from '@grpc/grpc-js';

/** The grpc-js version that the tests use. package.json pins exactly this version. */
export const GRPC_TESTED = '1.14.7';

/** The private members of a grpc-js server that have no public equivalent. */
interface ServerInternals {
  /** The options with which it creates its HTTP/2 servers. */
  readonly commonServerOptions: Http2Options;
  readonly http2Servers: ReadonlyMap<Http2Server, unknown>;
  /** Counts the open streams of a connection. grpc-js eventually closes a connection that has none. */
  onStreamOpened(stream: ServerHttp2Stream): void;
}

/** Splits the bytes of a call into messages, each including its 5-byte prefix. */
export interface Decoder {
  write(data: Buffer): Buffer[];
}

/** The private members of a grpc-js call. */
interface CallInternals {
  /** The declared compression of the requests; 'identity' means none. */
  readonly incomingEncoding: string;
  decoder: Decoder;
  readonly stream: Http2Stream;
}

/** The layers of a grpc-js client call: intercepting, resolving, retrying, load-balancing and subchannel call. */
interface ClientInternals {
  readonly call?: { readonly call?: { readonly child?: { readonly underlyingCalls?: readonly AttemptInternals[] } } };
}

interface AttemptInternals {
  readonly nextMessageToSend?: unknown;
  readonly call?: { readonly child?: { readonly http2Stream?: Http2Stream; readonly httpStatusCode?: unknown } };
}

/** The only attempt of a client's call. */
export interface ClientAttempt {
  readonly stream: Http2Stream;
  /** How many messages grpc-js has written to `stream`. */
  readonly sentCount: () => number;
  /** Passes received data to grpc-js. */
  readonly receive: (data: Buffer) => void;
}

/** Whether the accessors for servers work with the installed grpc-js. */
export function hasInternals(): boolean {
  return probeInternals((options) => new Server(options));
}

/** Adds options that grpc-js has no names for. Must be called before it creates an HTTP/2 server. */
export function addHttp2Options(server: Server, options: Http2Options): void {
  Object.assign((server as unknown as ServerInternals).commonServerOptions, options);
}

/** The HTTP/2 servers that grpc-js created. */
export function http2ServersOf(server: Server): readonly Http2Server[] {
  return [...(server as unknown as ServerInternals).http2Servers.keys()];
}

/** Registers a stream that bypasses grpc-js, so that grpc-js does not consider its connection idle. */
export function noteStream(server: Server, stream: ServerHttp2Stream): void {
  (server as unknown as ServerInternals).onStreamOpened(stream);
}

/** The declared compression of a call's requests; 'identity' means none. */
export function encodingOf(call: ServerInterceptingCallInterface): string {
  return (call as unknown as CallInternals).incomingEncoding;
}

/** Replaces the decoder of a call. Must be called before any data arrives. */
export function readMessagesWith(call: ServerInterceptingCallInterface, decoder: Decoder): void {
  (call as unknown as CallInternals).decoder = decoder;
}

export function http2StreamOf(call: ServerInterceptingCallInterface): Http2Stream {
  return (call as unknown as CallInternals).stream;
}

/**
 * Returns `undefined` unless grpc-js has the layers of GRPC_TESTED, the server has accepted the call, and grpc-js has
 * read none of its data yet.
 */
export function attemptOf(call: object): ClientAttempt | undefined {
  const attempts = (call as ClientInternals).call?.call?.child?.underlyingCalls;
  const attempt = attempts?.length === 1 ? attempts[0] : undefined;
  const { http2Stream: stream, httpStatusCode } = attempt?.call?.child ?? {};
  if (
    !(stream instanceof Duplex) ||
    stream.readableDidRead ||
    httpStatusCode !== 200 ||
    typeof attempt?.nextMessageToSend !== 'number'
  )
    return undefined;
  const [receive, surplus] = stream.listeners('data') as ClientAttempt['receive'][];
  return receive === undefined || surplus !== undefined
    ? undefined
    : { stream, receive, sentCount: () => Number(attempt.nextMessageToSend) };
}

/**
 * Checks that the servers from `make` have the internals of GRPC_TESTED, by sending a fake call through a server that
 * does not listen.
 */
export function probeInternals(make: (options: ServerOptions) => Server): boolean {
  let call: Partial<CallInternals> | undefined;
  const capture: ServerInterceptor = (_method, given) => {
    call = given as Partial<CallInternals>;
    return new ServerInterceptingCall(given);
  };
  const server = make({ 'grpc.enable_channelz': 0, interceptors: [capture] });
  try {
    server.addService({ trial: TRIAL }, { trial: () => undefined });
    server.createConnectionInjector(ServerCredentials.createInsecure());
    const internals = server as unknown as Partial<ServerInternals>;
    const http2Servers = internals.http2Servers instanceof Map ? [...internals.http2Servers.keys()] : [];
    const [http2] = http2Servers as unknown[];
    if (http2Servers.length !== 1 || !(http2 instanceof EventEmitter) || typeof internals.onStreamOpened !== 'function')
      return false;
    if (internals.commonServerOptions?.maxSessionMemory === undefined) return false;
    let openedCount = 0;
    internals.onStreamOpened = () => (openedCount += 1);
    const stream = new TrialStream();
    http2.emit(
      'stream',
      stream,
      { ':path': TRIAL.path, 'content-type': 'application/grpc', 'grpc-encoding': 'gzip' },
      0,
      [],
    );
    if (openedCount !== 1 || call?.incomingEncoding !== 'gzip' || typeof call.decoder?.write !== 'function')
      return false;
    let readBytes = 0;
    call.decoder = {
      write: (data) => {
        readBytes += data.length;
        return [];
      },
    };
    stream.emit('data', Buffer.alloc(1));
    stream.emit('close');
    return readBytes === 1 && Object.is(call.stream, stream);
  } catch {
    // This grpc-js needs something from the fake call that the tested version does not.
    return false;
  } finally {
    server.forceShutdown();
  }
}

const TRIAL = {
  path: '/seqsvr.Trial/Trial',
  requestStream: false,
  responseStream: false,
  requestSerialize: (value: Buffer) => value,
  requestDeserialize: (value: Buffer) => value,
  responseSerialize: (value: Buffer) => value,
  responseDeserialize: (value: Buffer) => value,
};

/** The parts of an HTTP/2 stream that grpc-js uses before the first message arrives. */
class TrialStream extends EventEmitter {
  readonly destroyed = false;
  readonly closed = false;

  pause(): this {
    return this;
  }

  resume(): this {
    return this;
  }
}

/** Sets up TLS, if any, on the sockets of a channel. */
type Connector = ReturnType<ChannelCredentials['_createSecureConnector']>;

/**
 * Takes control of a channel's sockets, for two things that grpc-js 1.14.7 has no option for. Has no effect if grpc-js
 * connects differently.
 *
 * Closing the channel also closes its sockets that have received nothing. Otherwise each attempt to reach a stalled
 * process would hold a socket on both machines until that process resumes.
 *
 * With `isUnref`, the sockets do not keep the process alive. Otherwise any open stream would, even an idle one.
 */
export function controlSockets(
  credentials: ChannelCredentials,
  { isUnref }: { readonly isUnref: boolean },
): ChannelCredentials {
  const make = (credentials as Partial<ChannelCredentials>)._createSecureConnector;
  if (typeof make === 'function')
    credentials._createSecureConnector = (...args) => new ControlledConnector(make.apply(credentials, args), isUnref);
  return credentials;
}

class ControlledConnector implements Connector {
  readonly #connector: Connector;
  readonly #isUnref: boolean;
  readonly #sockets = new Set<Socket>();
  #isDestroyed = false;

  constructor(connector: Connector, isUnref: boolean) {
    this.#connector = connector;
    this.#isUnref = isUnref;
  }

  async connect(tcp: Socket): ReturnType<Connector['connect']> {
    // grpc-js destroys the socket when this promise rejects.
    if (this.#isDestroyed) throw new Error('the channel was closed while it connected');
    this.#sockets.add(tcp);
    tcp.once('close', () => this.#sockets.delete(tcp));
    const connected = await this.#connector.connect(tcp);
    if (this.#isUnref) {
      const socket = connected.socket.unref();
      socket.ref = () => socket;
    }
    return connected;
  }

  waitForReady(): Promise<void> {
    return this.#connector.waitForReady();
  }

  getCallCredentials(): ReturnType<Connector['getCallCredentials']> {
    return this.#connector.getCallCredentials();
  }

  /** Called when the channel closes. Sockets that have received data stay open so that their calls can finish. */
  destroy(): void {
    this.#isDestroyed = true;
    this.#connector.destroy();
    for (const socket of this.#sockets) if (socket.bytesRead === 0) socket.destroy();
  }
}
