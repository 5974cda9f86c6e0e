import { assert } from '../base/assert.ts';

/** Maximum bytes of incomplete messages per server, unless LARGEST_AT_ONCE requires more. */
export const RECEIVE_BUDGET_BYTES = 32 * 1024 * 1024;
/** The budget always fits this many messages of the maximum size. */
const LARGEST_AT_ONCE = 8;
/** Each gRPC message starts with a compression flag and its length (gRPC over HTTP/2, Length-Prefixed-Message). */
export const PREFIX_BYTES = 5;
const EMPTY = Buffer.alloc(0);

/**
 * Limits the memory held by partially received messages. HTTP/2 flow control bounds only unread data, and a server
 * keeps reading on every stream until its message is complete. Above the budget, the oldest message is aborted; real
 * clients complete theirs quickly.
 */
export class ReceiveBudget {
  readonly messageBytesMax: number;
  readonly #bytesMax: number;
  #heldBytes = 0;
  /** The readers with an incomplete message, oldest first. */
  readonly #unfinished = new Set<MessageReader>();

  constructor(messageBytesMax: number) {
    this.messageBytesMax = messageBytesMax;
    this.#bytesMax = Math.max(RECEIVE_BUDGET_BYTES, LARGEST_AT_ONCE * messageBytesMax);
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  /** Adjusts the bytes held by `reader`; `moreBytes` may be negative. This may abort `reader` itself. */
  adjust(reader: MessageReader, moreBytes: number): void {
    this.#heldBytes += moreBytes;
    if (reader.heldBytes === 0) this.#unfinished.delete(reader);
    else this.#unfinished.add(reader);
    while (this.#heldBytes > this.#bytesMax) {
      const [oldest] = this.#unfinished;
      assert(oldest !== undefined, 'all held bytes belong to an incomplete message');
      oldest.abort(`incomplete messages exceed the receive budget of ${this.#bytesMax} bytes`);
    }
  }
}

/** Splits the data of one call into messages. Replaces the decoder of grpc-js, which buffers without a shared limit. */
export class MessageReader {
  readonly #budget: ReceiveBudget;
  readonly #onAbort: (reason: string) => void;
  /** Holds the incomplete message in its first #filled bytes. */
  #buffer: Buffer = EMPTY;
  #filled = 0;
  /** The length of the incomplete message including its prefix, or 0 until the prefix is complete. */
  #length = 0;
  #isClosed = false;

  /** `onAbort` must end the call. The reader ignores all later data. */
  constructor(budget: ReceiveBudget, onAbort: (reason: string) => void) {
    this.#budget = budget;
    this.#onAbort = onAbort;
  }

  get heldBytes(): number {
    return this.#buffer.length;
  }

  /**
   * Returns each message that `data` completes, including its prefix; `data` must not change afterwards. Throws if a
   * prefix declares too large a message, which grpc-js reports as RESOURCE_EXHAUSTED.
   */
  write(data: Buffer): Buffer[] {
    const messages: Buffer[] = [];
    for (let at = 0; at < data.length && !this.#isClosed;) {
      if (this.#filled === 0 && data.length - at >= PREFIX_BYTES) {
        const length = this.#lengthAt(data, at);
        if (at + length <= data.length) {
          const view = length === data.length ? data : data.subarray(at, at + length);
          // A message may be kept for long. It must not retain much more than a copy from the buffer pool would.
          messages.push(data.buffer.byteLength <= Buffer.poolSize + 2 * length ? view : Buffer.from(view));
          at += length;
          continue;
        }
        this.#length = length;
      }
      at = this.#gather(data, at);
      if (this.#length > 0 && this.#filled === this.#length) messages.push(this.#take());
    }
    return messages;
  }

  /** Charges a complete message to the budget while it waits for the end of its stream. No more data may follow. */
  keep(message: Buffer): void {
    if (this.#isClosed) return;
    const before = this.#buffer;
    this.#buffer = message;
    this.#filled = message.length;
    this.#length = message.length;
    this.#budget.adjust(this, message.length - before.length);
  }

  /** Releases the buffer and ignores further data. */
  close(): void {
    this.#isClosed = true;
    this.#take();
  }

  abort(reason: string): void {
    this.close();
    this.#onAbort(reason);
  }

  /** Appends data to the incomplete message. Returns the offset of the first unconsumed byte. */
  #gather(data: Buffer, from: number): number {
    const end = Math.min(data.length, from + (this.#length === 0 ? PREFIX_BYTES : this.#length) - this.#filled);
    this.#grow(this.#filled + end - from);
    if (this.#isClosed) return end;
    this.#filled += data.copy(this.#buffer, this.#filled, from, end);
    if (this.#length === 0 && this.#filled === PREFIX_BYTES) this.#length = this.#lengthAt(this.#buffer, 0);
    return end;
  }

  /** Allocates at most twice the received size, because the declared length cannot be trusted. */
  #grow(bytes: number): void {
    const before = this.#buffer;
    if (bytes <= before.length) return;
    // Avoid the buffer pool, where a few bytes would retain a whole slab.
    this.#buffer = Buffer.allocUnsafeSlow(this.#length === 0 ? PREFIX_BYTES : Math.min(this.#length, 2 * bytes));
    before.copy(this.#buffer, 0, 0, this.#filled);
    this.#budget.adjust(this, this.#buffer.length - before.length);
  }

  #take(): Buffer {
    const message = this.#buffer;
    this.#buffer = EMPTY;
    this.#filled = 0;
    this.#length = 0;
    if (message.length > 0) this.#budget.adjust(this, -message.length);
    return message;
  }

  #lengthAt(bytes: Buffer, at: number): number {
    const length = bytes.readUInt32BE(at + 1);
    const { messageBytesMax } = this.#budget;
    if (length > messageBytesMax)
      throw new Error(`a message must have at most ${messageBytesMax} bytes here, got ${length}`);
    return PREFIX_BYTES + length;
  }
}

/** Writes an uncompressed message with its prefix into `target`, which has exactly that size, and returns `target`. */
export function writeMessage(body: Uint8Array, target: Buffer): Buffer {
  target[0] = 0;
  target.writeUInt32BE(body.length, 1);
  target.set(body, PREFIX_BYTES);
  return target;
}
