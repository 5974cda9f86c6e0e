import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { TargetOf } from '../system.js';
import type { Driver } from './driver.js';

/** Sends one frame of a fixed size for each call, on one connection. */
export async function openEchoFrames({ port, frameBytes, opsPerFrame }: TargetOf<'echo-frames'>): Promise<Driver> {
  const pipeline = await Pipeline.open(port, (bytes) => bytes.length);
  const frame = Buffer.alloc(frameBytes);
  return { opsPerCall: opsPerFrame, call: () => pipeline.send(frame, frameBytes), close: () => pipeline.close() };
}

/** A TCP connection whose answers arrive in order. `unitsIn` measures them, in bytes or lines for example. */
class Pipeline {
  readonly #socket: Socket;
  readonly #waiting: { readonly end: number; resolve(): void; reject(error: Error): void }[] = [];
  #expectedUnits = 0;
  #failure: Error | undefined;

  private constructor(socket: Socket, unitsIn: (bytes: Buffer) => number) {
    this.#socket = socket;
    let receivedUnits = 0;
    socket.on('data', (bytes) => {
      receivedUnits += unitsIn(bytes);
      while ((this.#waiting[0]?.end ?? Number.POSITIVE_INFINITY) <= receivedUnits) this.#waiting.shift()?.resolve();
    });
    socket.on('error', (error) => this.#fail(error));
    socket.on('close', () => this.#fail(new Error('the connection is closed')));
  }

  static async open(port: number, unitsIn: (bytes: Buffer) => number): Promise<Pipeline> {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true });
    await once(socket, 'connect');
    return new Pipeline(socket, unitsIn);
  }

  /** Resolves when the whole answer has arrived. */
  send(request: Buffer | string, answerUnits: number): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    this.#expectedUnits += answerUnits;
    this.#socket.write(request);
    return new Promise((resolve, reject) => void this.#waiting.push({ end: this.#expectedUnits, resolve, reject }));
  }

  close(): void {
    this.#socket.destroy();
  }

  #fail(error: Error): void {
    this.#failure ??= error;
    for (const call of this.#waiting.splice(0)) call.reject(error);
  }
}
