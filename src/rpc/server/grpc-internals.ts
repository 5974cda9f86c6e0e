import { EventEmitter } from 'node:events';
import type { Http2Server, ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import {
  type ChannelCredentials,
  Server,
  ServerCredentials,
  ServerInterceptingCall,
  type ServerInterceptingCallInterface,
  type ServerInterceptor,
  type ServerOptions,
} from '@grpc/grpc-js';

/** The version of grpc-js that the tests run with: package.json asks for this very one. */
export const GRPC_TESTED = '1.14.7';

/** What a server does without where grpc-js keeps its own things elsewhere than GRPC_TESTED does, for people who run one. */
export const LEFT_OUT_OF_PLAIN =
  'unary calls cost three times as much; compressed requests are taken; a deadline of more than 24 days is over at once; connections end without notice when a certificate does; ' +
  'no bounds on headers beyond those of Node, on all messages under way together, on calls that are taken back at once, and on frames that want nothing but an answer';

/** What grpc-js has of its own on a server and gives no option for. */
interface ServerInternals {
  /** Those that it made. */
  readonly http2Servers: ReadonlyMap<Http2Server, unknown>;
  /** Counts the open streams of a connection: one without any is closed in the end. */
  onStreamOpened(stream: ServerHttp2Stream): void;
}

/** What cuts the bytes of a call into messages, each with its prefix of 5 bytes. */
export interface Decoder {
  write(data: Buffer): Buffer[];
}

/** The same on a call. */
interface CallInternals {
  /** How its messages say that they are compressed; 'identity': they are not. */
  readonly incomingEncoding: string;
  decoder: Decoder;
}

/** Undefined: nobody has looked yet. */
let isFound: boolean | undefined;

/** Whether the functions below can be used: all of them or none. The grpc-js of a process is looked at once. */
export function hasInternals(): boolean {
  isFound ??= areInternalsOf((options) => new Server(options));
  return isFound;
}

/** The HTTP/2 servers that grpc-js made. */
export function http2ServersOf(server: Server): readonly Http2Server[] {
  return [...(server as unknown as ServerInternals).http2Servers.keys()];
}

/** Tells grpc-js of a stream that it does not serve, so that it does not take its connection for an idle one. */
export function noteStream(server: Server, stream: ServerHttp2Stream): void {
  (server as unknown as ServerInternals).onStreamOpened(stream);
}

/** How the messages of a call say that they are compressed; 'identity': they are not. */
export function encodingOf(call: ServerInterceptingCallInterface): string {
  return (call as unknown as CallInternals).incomingEncoding;
}

/** Has the messages of a call read by `decoder`, before any of them has come. */
export function readMessagesWith(call: ServerInterceptingCallInterface, decoder: Decoder): void {
  (call as unknown as CallInternals).decoder = decoder;
}

/** What makes a socket of a channel secure, or leaves it plain. */
type Connector = ReturnType<ChannelCredentials['_createSecureConnector']>;

/**
 * Has the sockets of a channel closed with it on which the other side has not said a word. grpc-js (1.14.7) forgets a socket that still waits for the first
 * frame: each try at a process that stands still would cost both machines one, until that process speaks. Where grpc-js makes its connections in another
 * way, nothing changes.
 */
export function closingSilentSockets(credentials: ChannelCredentials): ChannelCredentials {
  const make = (credentials as Partial<ChannelCredentials>)._createSecureConnector;
  if (typeof make === 'function') credentials._createSecureConnector = (...about) => new ClosingConnector(make.apply(credentials, about));
  return credentials;
}

class ClosingConnector implements Connector {
  readonly #connector: Connector;
  readonly #sockets = new Set<Socket>();
  #isDestroyed = false;

  constructor(connector: Connector) {
    this.#connector = connector;
  }

  connect(socket: Socket): ReturnType<Connector['connect']> {
    // grpc-js destroys what could not be made secure.
    if (this.#isDestroyed) return Promise.reject(new Error('the channel was closed while it connected'));
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    return this.#connector.connect(socket);
  }

  waitForReady(): Promise<void> {
    return this.#connector.waitForReady();
  }

  getCallCredentials(): ReturnType<Connector['getCallCredentials']> {
    return this.#connector.getCallCredentials();
  }

  /** The channel wants no more connections. On those that the other side has spoken on calls may still end. */
  destroy(): void {
    this.#isDestroyed = true;
    this.#connector.destroy();
    for (const socket of this.#sockets) if (socket.bytesRead === 0) socket.destroy();
  }
}

/** Whether servers made so work with all of the above as GRPC_TESTED does: one is made for it that nobody can reach, and served one call that nobody made. */
export function areInternalsOf(make: (options: ServerOptions) => Server): boolean {
  let call: Partial<CallInternals> | undefined;
  const look: ServerInterceptor = (_method, given) => {
    call = given as Partial<CallInternals>;
    return new ServerInterceptingCall(given);
  };
  const server = make({ 'grpc.enable_channelz': 0, interceptors: [look] });
  try {
    server.addService({ trial: TRIAL }, { trial: () => undefined });
    server.createConnectionInjector(ServerCredentials.createInsecure());
    const internals = server as unknown as Partial<ServerInternals>;
    const http2Servers = internals.http2Servers instanceof Map ? [...internals.http2Servers.keys()] : [];
    const [http2] = http2Servers as unknown[];
    if (http2Servers.length !== 1 || !(http2 instanceof EventEmitter) || typeof internals.onStreamOpened !== 'function') return false;
    let countedCount = 0;
    internals.onStreamOpened = () => (countedCount += 1);
    const stream = new TrialStream();
    http2.emit('stream', stream, { ':path': TRIAL.path, 'content-type': 'application/grpc', 'grpc-encoding': 'gzip' }, 0, []);
    if (countedCount !== 1 || call?.incomingEncoding !== 'gzip' || typeof call.decoder?.write !== 'function') return false;
    let readBytes = 0;
    call.decoder = {
      write: (data) => {
        readBytes += data.length;
        return [];
      },
    };
    stream.emit('data', Buffer.alloc(1));
    stream.emit('close');
    return readBytes === 1;
  } catch {
    // It looks for something that the tested version does not.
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

/** As much of an HTTP/2 stream as grpc-js looks at before a message has come. */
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
