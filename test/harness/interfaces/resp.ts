import { connect, type Socket } from 'node:net';

export class ReplyError extends Error {}

/** A decoded reply. An integer is a bigint, and a map is an object. */
export type Value = string | bigint | null | ReplyError | readonly Value[] | { readonly [key: string]: Value };

export type Word = string | number | bigint | Buffer;

export function encode(...words: readonly Word[]): Buffer {
  const parts = words.map((word) => (Buffer.isBuffer(word) ? word : Buffer.from(String(word))));
  return Buffer.concat([
    Buffer.from(`*${parts.length}\r\n`),
    ...parts.flatMap((part) => [Buffer.from(`$${part.length}\r\n`), part, Buffer.from('\r\n')]),
  ]);
}

/** Returns the argument of SEQ.BATCH for calls that are given as their words. */
export function packBatch(calls: readonly (readonly string[])[]): Buffer {
  return Buffer.concat(
    calls.flatMap((words) =>
      words.flatMap((word, at) => [Buffer.from(word), Buffer.of(at === words.length - 1 ? 0xff : 0xfe)]),
    ),
  );
}

/**
 * Decodes the reply at `at`, and returns it with its end. Returns `undefined` if it is incomplete; throws if it is
 * malformed.
 */
export function decode(bytes: Buffer, at = 0): readonly [Value, number] | undefined {
  const lineEnd = bytes.indexOf('\r\n', at);
  if (lineEnd < 0) return undefined;
  const [type, line] = [bytes.toString('latin1', at, at + 1), bytes.toString('utf8', at + 1, lineEnd)];
  let end = lineEnd + 2;
  if (type === '+') return [line, end];
  if (type === '-') return [new ReplyError(line), end];
  if (type === ':') return [BigInt(line), end];
  if (type === '_' || (type === '$' && line === '-1')) return [null, end];
  if (type === '$')
    return bytes.length < end + Number(line) + 2
      ? undefined
      : [bytes.toString('utf8', end, end + Number(line)), end + Number(line) + 2];
  if (!['*', '>', '%'].includes(type)) throw new Error(`a reply begins with '${type}${line}'`);
  const items: Value[] = [];
  while (items.length < Number(line) * (type === '%' ? 2 : 1)) {
    const item = decode(bytes, end);
    if (item === undefined) return undefined;
    items.push(item[0]);
    end = item[1];
  }
  if (type !== '%') return [items, end];
  return [
    Object.fromEntries(items.flatMap((key, index) => (index % 2 === 0 ? [[key as string, items[index + 1]!]] : []))),
    end,
  ];
}

/**
 * A small Redis client that supports pipelining. It returns error replies and a closed connection as ReplyError values.
 */
export class RespClient {
  readonly socket: Socket;
  readonly closed: Promise<void>;
  /** The values that arrived while no reply was awaited, such as pub/sub messages. */
  readonly unasked: Value[] = [];
  readonly #waiting: ((value: Value) => void)[] = [];
  #received = Buffer.alloc(0);

  constructor(to: string | Socket) {
    this.socket =
      typeof to === 'string' ? connect({ host: '127.0.0.1', port: Number(to.split(':')[1]), noDelay: true }) : to;
    this.socket.on('error', () => undefined).on('data', (chunk: Buffer) => this.#onData(chunk));
    this.closed = new Promise((resolve) => this.socket.once('close', () => resolve()));
    void this.closed.then(() => this.#waiting.splice(0).map((resolve) => resolve(new ReplyError('closed'))));
  }

  call(...words: readonly Word[]): Promise<Value> {
    return this.send(encode(...words));
  }

  /** Splits a command at its spaces, and shows an error as text with a leading '-'. */
  async say(command: string): Promise<Value> {
    return plain(await this.call(...command.split(' ')));
  }

  /** Does say() for the calls of one SEQ.BATCH, and gives each call its own item. */
  async batch(calls: readonly string[]): Promise<Value> {
    const reply = plain(await this.call('SEQ.BATCH', packBatch(calls.map((call) => call.split(' ')))));
    if (!Array.isArray(reply)) return reply;
    return reply.flatMap((item) => (typeof item === 'string' && item[0] === '=' ? item.slice(1).split(' ') : [item]));
  }

  /** Sends raw bytes and returns the next reply. */
  send(bytes: Buffer | string): Promise<Value> {
    if (this.socket.destroyed) return Promise.resolve(new ReplyError('closed'));
    if (bytes.length > 0) this.socket.write(bytes);
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  /** Sends commands in one write, and returns a promise for each reply. */
  pipeline(commands: readonly string[]): Promise<Value>[] {
    this.socket.write(Buffer.concat(commands.map((command) => encode(...command.split(' ')))));
    return commands.map(() => this.send('').then(plain));
  }

  #onData(chunk: Buffer): void {
    this.#received = Buffer.concat([this.#received, chunk]);
    const values: Value[] = [];
    let at = 0;
    for (let reply = decode(this.#received); reply !== undefined; reply = decode(this.#received, at)) {
      values.push(reply[0]);
      at = reply[1];
    }
    this.#received = this.#received.subarray(at);
    for (const value of values) {
      const resolve = this.#waiting.shift();
      if (resolve === undefined) this.unasked.push(value);
      else resolve(value);
    }
  }
}

export function plain(value: Value): Value {
  if (value instanceof ReplyError) return `-${value.message}`;
  return Array.isArray(value) ? value.map(plain) : value;
}
