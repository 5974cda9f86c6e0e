import { connect, createServer, type Server, type Socket } from 'node:net';

/**
 * A door that a test can wall up: the first `swallowed` connections are accepted and never answered, later ones reach
 * `target`.
 */
export class FaultyProxy {
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  acceptedCount = 0;
  /** Connections that come from now on are accepted and never answered. */
  isWalled = false;
  /** Where they lead. */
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
        // Read all the same, or nobody would hear that the other side has closed it.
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

  /** Sockets that are open: one for a connection that is not answered, two for one that is. */
  get openCount(): number {
    return this.#sockets.size;
  }

  /** Nothing more is taken from the connections that are open: what is sent through them waits. */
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
