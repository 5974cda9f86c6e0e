import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { FRAMES_IN_FLIGHT } from '../../../../src/client/transport/stream.js';
import { OPS_PER_FRAME_MAX } from '../../../../src/rpc/limits.js';
import type { TargetOf } from '../system.js';
import { echoFrame, linesIn, redisIncrement } from '../wire/protocols.js';
import type { Driver } from './driver.js';

/** Sends one frame of a fixed size for each call, on one connection. */
export async function openEchoFrames({ port, frameBytes, opsPerFrame }: TargetOf<'echo-frames'>): Promise<Driver> {
  const pipeline = await Pipeline.open(port, (bytes) => bytes.length);
  const frame = Buffer.alloc(frameBytes);
  return { opsPerCall: opsPerFrame, call: () => pipeline.send(frame, frameBytes), close: () => pipeline.close() };
}

/** Calls Redis or the echo without a client library, so that both see the arrivals that an AllocSvr sees. */
export async function openTcp({ port, isRedis, isBatched }: TargetOf<'tcp'>): Promise<Driver> {
  const pipeline = await Pipeline.open(port, isRedis ? integersIn : (bytes) => bytes.length);
  const send = (uids: readonly number[]): Promise<void> => {
    if (isRedis) return pipeline.send(uids.map(redisIncrement).join(''), uids.length);
    const frame = echoFrame(uids.length);
    return pipeline.send(frame, frame.length);
  };
  return { opsPerCall: 1, call: isBatched ? batched(send) : (draw) => send([draw()]), close: () => pipeline.close() };
}

function integersIn(bytes: Buffer): number {
  if (bytes.includes('-')) throw new Error(`Redis answered with an error: ${bytes.toString()}`);
  return linesIn(bytes);
}

/** Like our client, fills a frame until the turn ends and one of the frames in flight is answered. */
function batched(send: (uids: readonly number[]) => Promise<void>): Driver['call'] {
  const latest = Array.from({ length: FRAMES_IN_FLIGHT }, () => Promise.resolve());
  let filling: { readonly uids: number[]; readonly answered: Promise<void> } | undefined;
  const sendWhenFree = async (uids: readonly number[]): Promise<void> => {
    await latest.shift();
    if (filling?.uids === uids) filling = undefined;
    await send(uids);
  };
  return (draw) => {
    if (filling === undefined || filling.uids.length === OPS_PER_FRAME_MAX) {
      const uids: number[] = [];
      filling = { uids, answered: sendWhenFree(uids) };
      latest.push(filling.answered);
    }
    filling.uids.push(draw());
    return filling.answered;
  };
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
