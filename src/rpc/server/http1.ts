import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Listener, type PortOptions, type Served } from './listener.ts';

type Http1Handler = (request: IncomingMessage, response: ServerResponse) => void;

interface Http1Options extends PortOptions {
  /**
   * If true, close() also waits for new connections and for requests that have partly arrived. The handler must then
   * answer with `connection: close`.
   */
  readonly awaitsRequests?: boolean;
}

/** An HTTP/1.1 port. A caller without a certificate may connect, so that it can present a token or receive a 401. */
export class Http1Listener extends Listener {
  readonly #server: Server;

  /** `server` parses the requests and never listens itself. `handle` receives them, whatever their Expect header. */
  constructor(options: Http1Options, server: Server, handle: Http1Handler) {
    const connections = new WeakMap<Socket, Http1Connection>();
    const accept = (socket: Socket, onRequest: () => void): Served => {
      const connection = new Http1Connection(socket, onRequest);
      connections.set(socket, connection);
      server.emit('connection', socket);
      return connection;
    };
    const closeIdle = options.awaitsRequests === true ? () => server.closeIdleConnections() : undefined;
    super(
      { ...options, security: options.security && { ...options.security, isCertificateRequired: false } },
      { alpn: ['http/1.1'], accept, closeIdle },
    );
    this.#server = server;
    // Node silently drops headers above its limit on their count, even content-length. Their total size is still
    // limited.
    server.maxHeadersCount = 0;
    for (const event of ['request', 'checkContinue', 'checkExpectation']) {
      server.on(event, (request: IncomingMessage, response: ServerResponse) => {
        if (connections.get(request.socket)?.begin(response) === true) handle(request, response);
      });
    }
  }

  override async listen(): Promise<void> {
    await super.listen();
    // Node enforces its timeouts for headers and requests only between this event and close().
    this.#server.emit('listening');
  }

  override async close(): Promise<void> {
    await super.close();
    this.#server.close();
  }
}

/** Counts the unanswered requests of a connection, so that a drain can close it after the last one. */
class Http1Connection implements Served {
  readonly #socket: Socket;
  readonly #onRequest: () => void;
  #openCount = 0;
  #drainCause: 'expired' | 'closing' | undefined;

  constructor(socket: Socket, onRequest: () => void) {
    this.#socket = socket;
    this.#onRequest = onRequest;
  }

  /** Returns false, and destroys the connection, if it has expired. */
  begin(response: ServerResponse): boolean {
    if (this.#drainCause === 'expired') {
      this.destroy();
      return false;
    }
    this.#onRequest();
    this.#openCount += 1;
    response.on('close', () => {
      this.#openCount -= 1;
      this.#closeIfDrained();
    });
    return true;
  }

  drain(cause: 'expired' | 'closing'): void {
    this.#drainCause ??= cause;
    this.#closeIfDrained();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  #closeIfDrained(): void {
    if (this.#drainCause !== undefined && this.#openCount === 0) this.#socket.destroySoon();
  }
}
