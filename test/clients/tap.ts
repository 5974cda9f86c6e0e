import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { portOf } from '../harness/ports.js';

/** A TCP proxy in front of one Redis port. It shows whether a client uses that node, and can drop all its traffic. */
export class Tap {
  /** The number of packets with a command on a counter. */
  callCount = 0;
  isDropping = false;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  readonly #subscribers = new Set<Socket>();

  private constructor(target: string) {
    this.#server = createServer({ noDelay: true }, (near) => {
      const far = connect({ host: '127.0.0.1', port: portOf(target), noDelay: true });
      this.#forward({ from: near, to: far });
      this.#forward({ from: far, to: near });
      near.on('data', (bytes) => {
        if (/SEQ\./.test(String(bytes))) this.callCount += 1;
        if (/SUBSCRIBE/i.test(String(bytes))) this.#subscribers.add(near);
      });
    });
  }

  static async open(target: string): Promise<Tap> {
    const tap = new Tap(target);
    await once(tap.#server.listen(0, '127.0.0.1'), 'listening');
    return tap;
  }

  get address(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  get hasSubscriber(): boolean {
    return this.#subscribers.size > 0;
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #forward({ from, to }: { readonly from: Socket; readonly to: Socket }): void {
    this.#sockets.add(from);
    from.on('data', (bytes) => this.isDropping || to.write(bytes));
    from.on('error', () => to.destroy());
    from.on('close', () => {
      this.#sockets.delete(from);
      this.#subscribers.delete(from);
      to.end();
    });
  }
}
