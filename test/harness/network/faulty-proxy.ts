import { connect, createServer, type Server, type Socket } from 'node:net';

/**
 * A TCP proxy that can ignore connections. It accepts the first `swallowed` connections but never answers them, and
 * forwards later ones to `target`.
 */
export class FaultyProxy {
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  acceptedCount = 0;
  /** While this is true, new connections are accepted but never answered. */
  isWalled = false;
  /** The address to which new connections are forwarded. */
  target: string | undefined;

  private constructor(server: Server) {
    this.#server = server;
  }

  static async open({ swallowed, target }: { swallowed: number; target?: string }): Promise<FaultyProxy> {
    const server = createServer();
    const proxy = new FaultyProxy(server);
    proxy.target = target;
    server.on('connection', (socket) => {
      proxy.#keep(socket);
      if (++proxy.acceptedCount <= swallowed || proxy.isWalled || proxy.target === undefined) {
        // Keep reading, because otherwise the socket would not notice when the other side closes it.
        socket.resume();
        return;
      }
      const [host = '', port] = proxy.target.split(':');
      const inner = connect(Number(port), host);
      proxy.#keep(inner);
      socket.pipe(inner).pipe(socket);
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    return proxy;
  }

  get address(): string {
    const bound = this.#server.address();
    return typeof bound === 'object' && bound !== null ? `127.0.0.1:${bound.port}` : '';
  }

  /** The number of open sockets. An unanswered connection has one, and a forwarded connection has two. */
  get openCount(): number {
    return this.#sockets.size;
  }

  /** Stops reading from the open connections, so that data sent through them is left waiting. */
  stopReading(): void {
    for (const socket of this.#sockets) socket.pause();
  }

  /** Breaks every connection. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  async close(): Promise<void> {
    this.cut();
    await new Promise<void>((resolve) => void this.#server.close(() => resolve()));
  }

  #keep(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on('close', () => this.#sockets.delete(socket)).on('error', () => socket.destroy());
  }
}
