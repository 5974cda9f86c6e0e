import { createConnection, createServer, type Server, type Socket } from 'node:net';
import type { Clock } from '../../base/clock.ts';
import { messageOf, SeqError } from '../../base/errors.ts';

/** The maximum concurrent connections. Further connections are closed immediately. */
const CONNECTIONS_MAX = 2_000;
/** How long one AllocSvr may take to accept a connection, in ms, before the next one is tried. */
const CONNECT_TIMEOUT_MS = 1_000;
/** How long a connection may stay silent while the proxy waits to see whether it asks for the home page. */
const FIRST_BYTES_LIMIT_MS = 30_000;
const HOME_PAGE_REQUEST = /^GET \/(console\/?)? HTTP\/1\.[01]\r.*\naccept: text\/html/is;

export interface TcpProxyOptions {
  /** 0 selects any free port. */
  readonly port: number;
  /** Returns the loopback ports that are serving. It is called for each new connection. */
  readonly targets: () => readonly number[];
  /** The URL to which a browser that asks for / is redirected. Only for HTTP. */
  readonly homePage?: string;
  readonly clock: Clock;
}

/** Gives a dev cluster a single address by forwarding TCP connections to the live AllocSvrs, round-robin. */
export class TcpProxy {
  readonly #server: Server;
  readonly #options: TcpProxyOptions;
  readonly #sockets = new Set<Socket>();
  #nextTarget = 0;

  private constructor(options: TcpProxyOptions) {
    this.#options = options;
    this.#server = createServer((socket) => this.#accept(socket));
    this.#server.maxConnections = CONNECTIONS_MAX;
  }

  /** Throws INVALID_ARGUMENT if the port cannot be bound. */
  static async open(options: TcpProxyOptions): Promise<TcpProxy> {
    const proxy = new TcpProxy(options);
    await new Promise<void>((resolve, reject) => {
      proxy.#server.once('error', (cause) => reject(listenError(options.port, cause)));
      proxy.#server.listen({ port: options.port, host: '127.0.0.1' }, resolve);
    });
    // accept() fails when file descriptors run out. That connection is lost, but the proxy keeps listening.
    proxy.#server.on('error', () => undefined);
    return proxy;
  }

  get port(): number {
    const bound = this.#server.address();
    return typeof bound === 'object' && bound !== null ? bound.port : 0;
  }

  /** Stops listening and closes all connections. */
  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  #accept(socket: Socket): void {
    this.#track(socket);
    const { homePage, clock } = this.#options;
    if (homePage === undefined) return this.#balance(socket);
    const cancel = clock.after(FIRST_BYTES_LIMIT_MS, () => socket.destroy());
    socket.once('close', cancel);
    socket.once('data', (bytes: Buffer) => {
      if (HOME_PAGE_REQUEST.test(bytes.toString('latin1'))) {
        socket.end(`HTTP/1.1 302 Found\r\nlocation: ${homePage}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n`);
        return;
      }
      cancel();
      socket.pause().unshift(bytes);
      this.#balance(socket);
    });
  }

  #balance(socket: Socket): void {
    const targets = this.#options.targets();
    this.#nextTarget = (this.#nextTarget + 1) % Math.max(1, targets.length);
    this.#forward(socket, [...targets.slice(this.#nextTarget), ...targets.slice(0, this.#nextTarget)]);
  }

  /** Tries `targets` in order. Retrying is safe because nothing has been forwarded yet. */
  #forward(socket: Socket, targets: readonly number[]): void {
    const [target, ...others] = targets;
    if (target === undefined || socket.destroyed) return void socket.destroy();
    const upstream = this.#track(createConnection({ port: target, host: '127.0.0.1' }));
    const cancel = this.#options.clock.after(CONNECT_TIMEOUT_MS, () => upstream.destroy());
    let isConnected = false;
    upstream.once('connect', () => {
      cancel();
      isConnected = true;
      upstream.setNoDelay(true);
      socket.setNoDelay(true);
      socket.pipe(upstream).pipe(socket);
    });
    upstream.once('close', () => {
      cancel();
      if (isConnected) socket.destroy();
      else this.#forward(socket, others);
    });
    socket.once('close', () => upstream.destroy());
  }

  #track(socket: Socket): Socket {
    this.#sockets.add(socket);
    // An error is always followed by 'close', whose handlers clean up both sides.
    socket.on('error', () => undefined);
    socket.once('close', () => this.#sockets.delete(socket));
    return socket;
  }
}

/** True if this loopback port can be bound. Port 0 is always free. */
export function isPortFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = createServer();
    probe.once('error', () => resolve(false));
    probe.listen({ port, host: '127.0.0.1' }, () => probe.close(() => resolve(true)));
  });
}

/** Asks the kernel for a loopback port that is currently free. */
export function anyFreePort(): Promise<number> {
  return new Promise((resolve, reject) => {
    const probe = createServer();
    probe.once('error', reject);
    probe.listen({ port: 0, host: '127.0.0.1' }, () => {
      const bound = probe.address();
      probe.close(() => resolve(typeof bound === 'object' && bound !== null ? bound.port : 0));
    });
  });
}

function listenError(port: number, cause: Error & { readonly code?: string }): SeqError {
  const why =
    cause.code === 'EADDRINUSE'
      ? `port ${port} is in use by another process; stop it, or choose another with --port N (0: any free one)`
      : `port ${port} cannot be listened on: ${messageOf(cause)}; choose another with --port N`;
  return new SeqError('INVALID_ARGUMENT', why, { cause });
}
