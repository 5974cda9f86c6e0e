import { connect, type Socket } from 'node:net';
import { nextTurn } from '../until.ts';

/**
 * The source address of the abusive client. It differs from the well-behaved client's, because the server would
 * otherwise penalize both. Loopback has many addresses to choose from.
 */
export const ABUSER_ADDRESS = '127.0.0.66';

/** The test server that the abusive client connects to, and a callback that records the outcomes. */
export interface Target {
  readonly host: string;
  readonly port: number;
  /** Counts an outcome for the abusive client: 'opened', 'cut', or the name of a status that it received. */
  readonly note: (what: string, count?: number) => void;
}

/** The frame types of RFC 9113. The tests build frames by hand, because no HTTP/2 client would send abusive ones. */
export const TYPES = {
  data: 0,
  headers: 1,
  rstStream: 3,
  settings: 4,
  ping: 6,
  windowUpdate: 8,
  continuation: 9,
} as const;
export const FLAGS = { acknowledge: 1, endStream: 1, endHeaders: 4 } as const;
export const PREFACE = Buffer.concat([Buffer.from('PRI * HTTP/2.0\r\n\r\n'), Buffer.from('SM\r\n\r\n')]);
const FRAME_HEAD_BYTES = 9;
const FRAME_MAX_BYTES = 16 * 1024;

export interface Frame {
  readonly type: number;
  readonly flags?: number;
  readonly stream?: number;
  readonly payload?: Buffer;
  /** Overrides the length in the frame header, so that it differs from the real length of the payload. */
  readonly length?: number;
}

export function frame({
  type,
  flags = 0,
  stream = 0,
  payload = Buffer.alloc(0),
  length = payload.length,
}: Frame): Buffer {
  const head = Buffer.alloc(FRAME_HEAD_BYTES);
  head.writeUIntBE(length, 0, 3);
  head.writeUInt8(type, 3);
  head.writeUInt8(flags, 4);
  head.writeUInt32BE(stream, 5);
  return Buffer.concat([head, payload]);
}

/** Encodes a header block (RFC 7541). Every field is a literal without indexing. */
export function headerBlock(fields: readonly (readonly [name: string, value: string])[]): Buffer {
  return Buffer.concat(fields.flatMap(([name, value]) => [Buffer.of(0), text(name), text(value)]));
}

function text(value: string): Buffer {
  const bytes = Buffer.from(value, 'latin1');
  return Buffer.concat([prefixed(bytes.length), bytes]);
}

/** An integer with a prefix of seven bits (RFC 7541, 5.1). */
function prefixed(value: number): Buffer {
  if (value < 127) return Buffer.of(value);
  const bytes = [127];
  let rest = value - 127;
  for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push((rest % 128) + 128);
  return Buffer.of(...bytes, rest);
}

/** The headers of a gRPC call. */
export function callHeaders(path: string, more: readonly (readonly [string, string])[] = []): Buffer {
  return headerBlock([
    [':method', 'POST'],
    [':scheme', 'http'],
    [':path', path],
    [':authority', 'localhost'],
    ['content-type', 'application/grpc'],
    ['te', 'trailers'],
    ...more,
  ]);
}

/** Splits a header block into as many frames as needed. By default, a peer accepts at most 16 KiB in one frame. */
export function headerFrames(block: Buffer, stream: number): Buffer {
  const frames: Buffer[] = [];
  for (let from = 0; from < block.length; from += FRAME_MAX_BYTES) {
    const payload = block.subarray(from, from + FRAME_MAX_BYTES);
    const flags = from + FRAME_MAX_BYTES >= block.length ? FLAGS.endHeaders : 0;
    frames.push(frame({ type: from === 0 ? TYPES.headers : TYPES.continuation, flags, stream, payload }));
  }
  return Buffer.concat(frames);
}

/** A TCP connection on which a test sends arbitrary bytes. */
export class RawConnection {
  readonly #socket: Socket;
  /** Resolves when either side has closed the connection. */
  readonly over: Promise<void>;
  #isOpen = true;

  private constructor(socket: Socket, note: Target['note']) {
    this.#socket = socket;
    this.over = new Promise((resolve) =>
      socket.once('close', () => {
        this.#isOpen = false;
        note('cut');
        resolve();
      }),
    );
  }

  /** Connects, or returns undefined if the connection is refused. With `reads`, incoming data is read and discarded. */
  static async dial({ host, port, note }: Target, { reads = true } = {}): Promise<RawConnection | undefined> {
    const socket = connect({ host, port, localAddress: ABUSER_ADDRESS });
    const isOpen = await new Promise<boolean>((resolve) => {
      socket.once('connect', () => resolve(true)).once('close', () => resolve(false));
      // Ignore errors: the server drops a connection with a reset, and 'close' follows the error.
      socket.on('error', () => undefined);
    });
    if (!isOpen) {
      note('refused');
      return undefined;
    }
    note('opened');
    const connection = new RawConnection(socket, note);
    if (reads) socket.resume();
    return connection;
  }

  /** Connects and sends the HTTP/2 preface and a SETTINGS frame. `settings` holds that frame's [id, value] pairs. */
  static async greet(
    target: Target,
    { reads = true, settings = [] }: { reads?: boolean; settings?: readonly (readonly [number, number])[] } = {},
  ) {
    const connection = await RawConnection.dial(target, { reads });
    const payload = Buffer.alloc(settings.length * 6);
    for (const [at, [id, value]] of settings.entries()) {
      payload.writeUInt16BE(id, at * 6);
      payload.writeUInt32BE(value, at * 6 + 2);
    }
    await connection?.send(Buffer.concat([PREFACE, frame({ type: TYPES.settings, payload })]));
    return connection;
  }

  /** Sends bytes, and resolves with true once more can be sent, or with false if the connection has closed. */
  async send(bytes: Buffer): Promise<boolean> {
    if (!this.#isOpen) return false;
    if (this.#socket.write(bytes)) await nextTurn();
    else await Promise.race([new Promise((resolve) => this.#socket.once('drain', resolve)), this.over]);
    return this.#isOpen;
  }

  close(): void {
    this.#socket.destroy();
  }
}
