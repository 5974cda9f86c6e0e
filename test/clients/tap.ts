import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { portOf } from '../harness/ports.ts';

const COMMAND_NAME = /\*\d+\r\n\$\d+\r\n([\w.]+)\r\n/g;

/** A TCP proxy on loopback. It shows which Redis commands a client sends, and can drop traffic or change its target. */
export class Tap {
  /** Where new connections lead. They are closed immediately if it is `undefined`. */
  target: string | undefined;
  /** The number of packets with a command on a counter. */
  callCount = 0;
  /** In upper case. */
  readonly commandNames = new Set<string>();
  isDropping = false;
  /** How long the first reply of each connection is held. */
  delayMs = 0;
  readonly #server: Server = createServer({ noDelay: true }, (near) => this.#accept(near));
  readonly #sockets = new Set<Socket>();
  readonly #callers = new Set<Socket>();
  readonly #subscribers = new Set<Socket>();

  static async open(target: string | undefined): Promise<Tap> {
    const tap = new Tap();
    tap.target = target;
    await once(tap.#server.listen(0, '127.0.0.1'), 'listening');
    return tap;
  }

  get address(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  get hasSubscriber(): boolean {
    return this.#subscribers.size > 0;
  }

  disconnect(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Leaves open the connections that have carried only health checks. */
  disconnectCallsAndSubscriptions(): void {
    for (const socket of [...this.#callers, ...this.#subscribers]) socket.destroy();
  }

  close(): void {
    this.#server.close();
    this.disconnect();
  }

  #accept(near: Socket): void {
    if (this.target === undefined) return void near.destroy();
    const far = connect({ host: '127.0.0.1', port: portOf(this.target), noDelay: true });
    this.#forward({ from: near, to: far });
    this.#forward({ from: far, to: near });
    far.pause();
    setTimeout(() => far.resume(), this.delayMs);
    near.on('data', (bytes) => {
      const text = String(bytes).toUpperCase();
      for (const [, name] of text.matchAll(COMMAND_NAME)) this.commandNames.add(name!);
      if (text.includes('SUBSCRIBE')) this.#subscribers.add(near);
      if (!/SEQ\.|INCR/.test(text)) return;
      this.callCount += 1;
      this.#callers.add(near);
    });
  }

  #forward({ from, to }: { readonly from: Socket; readonly to: Socket }): void {
    this.#sockets.add(from);
    from.on('data', (bytes) => this.isDropping || to.write(bytes));
    from.on('error', () => to.destroy());
    from.on('close', () => {
      for (const sockets of [this.#sockets, this.#callers, this.#subscribers]) sockets.delete(from);
      to.end();
    });
  }
}
