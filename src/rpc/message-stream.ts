import type { EventEmitter } from 'node:events';
import type { Http2Stream } from 'node:http2';
import { type ClientDuplexStream, Metadata, type ServerDuplexStream, status } from '@grpc/grpc-js';
import { messageOf, SeqError } from '../base/errors.ts';
import { RESPONSE_BYTES_MAX } from './limits.ts';
import { MessageReader, PREFIX_BYTES, ReceiveBudget, writeMessage } from './message-reader.ts';
import { type ClientAttempt, attemptOf } from './server/grpc-internals.ts';

/**
 * The messages of a long-lived bidirectional call bypass grpc-js, which spends several promises, ticks and copies on
 * each. grpc-js still starts and ends the call, so headers, deadlines and statuses work as for any other. If the call's
 * HTTP/2 stream is out of reach, the messages go through grpc-js too. The bytes on the wire are the same either way.
 */

/** Messages of this size range are sent from reused blocks. Node's buffer pool serves smaller ones cheaply. */
const BLOCK_USE_MIN_BYTES = 512;
const BLOCK_BYTES = 32 * 1024;
const SPARE_BLOCKS_MAX = 8;
/**
 * A stream is full with this many unsent messages, because each may keep a slab of Node's buffer pool alive. It is also
 * full at the high-water mark of its HTTP/2 stream.
 */
export const UNSENT_MESSAGES_MAX = 16;
/** The limit while all further messages share one slab. Such bursts let a stream catch up after a long turn. */
export const BURST_MESSAGES_MAX = 128;

export interface MessageListener<Message> {
  /** The deserializer of the call's method. It must not throw. */
  readonly decode: (bytes: Buffer) => Message;
  readonly onMessage: (message: Message) => void;
  /** Called when writing may continue after write() has returned false. */
  readonly onDrain: () => void;
  /** Called after the peer's last message. */
  readonly onEnd: () => void;
}

export interface ServerListener<Message> extends MessageListener<Message> {
  /**
   * Called with PROTOCOL if the caller sends bytes that are not a whole, uncompressed message. It must end the call.
   */
  readonly onBroken: (error: SeqError) => void;
}

type WriteCallback = (error?: Error | null) => void;

export interface MessageWriter {
  /**
   * Sends a COPY of an encoded message. Returns false if the caller should wait for onDrain(). Calls `onWritten` once
   * the message is written to the network or has failed. A call that has ended may never call it.
   */
  write(message: Buffer, onWritten?: WriteCallback): boolean;
}

export interface MessageStream extends MessageWriter {
  /** Delivers no further message until resume(). HTTP/2 flow control then stops the peer. */
  pause(): void;
  /** Continues delivery, but never before it returns. */
  resume(): void;
}

/** What lies beneath a call of grpc-js. */
export interface RawCall {
  readonly stream: Http2Stream;
  readonly reader: MessageReader;
  /** Ends the call with RESOURCE_EXHAUSTED. */
  readonly abort: (reason: string) => void;
  readonly onFirstMessage?: () => void;
}

/** The admitted calls of all servers. The key is a call's metadata, which its interceptor and its handler both see. */
const rawCalls = new WeakMap<Metadata, RawCall>();
const spareBlocks: Buffer[] = [];

/** Lets the handler of an admitted call bypass grpc-js, and with it the interceptor. */
export function offerRawCall(metadata: Metadata, call: RawCall): void {
  rawCalls.set(metadata, call);
}

/** Returns the messages of a call that this process serves. The handler must call it before it returns. */
export function serverMessages<Message>(
  call: ServerDuplexStream<Message, Buffer>,
  listener: ServerListener<Message>,
): MessageStream {
  const raw = rawCalls.get(call.metadata);
  if (raw === undefined) return new PlainStream(call, listener);
  const fail = (message: string): void => listener.onBroken(new SeqError('PROTOCOL', message));
  const onEnd = (): void =>
    raw.reader.heldBytes > 0 ? fail('the stream ended in the middle of a message') : listener.onEnd();
  const onCompressed = (): void => fail('compressed messages are not supported');
  const direct = new DirectStream(
    raw,
    { ...listener, onEnd },
    { sendHeaders: () => call.sendMetadata(new Metadata()), onCompressed },
  );
  raw.stream.once('end', () => direct.onEnd()).resume();
  return direct;
}

/** The messages of a call that this process has opened. They go through grpc-js until the server has responded. */
export class ClientMessages<Message> implements MessageWriter {
  #writer: MessageWriter;
  #writtenCount = 0;
  /** Set from the server's response until the writes are direct too. */
  #next: { readonly attempt: ClientAttempt; readonly writer: MessageWriter } | undefined;

  constructor(call: ClientDuplexStream<Buffer, Message>, listener: MessageListener<Message>) {
    this.#writer = new PlainStream(call, listener);
    call.on('metadata', () => {
      const attempt = attemptOf(call);
      if (attempt === undefined) return;
      const { stream, receive } = attempt;
      const abort = (reason: string): void => call.call?.cancelWithStatus(status.RESOURCE_EXHAUSTED, reason);
      const reader = new MessageReader(new ReceiveBudget(RESPONSE_BYTES_MAX), abort);
      this.#next = {
        attempt,
        writer: new DirectStream({ stream, reader, abort }, listener, { onCompressed: receive }),
      };
    });
  }

  write(message: Buffer, onWritten?: WriteCallback): boolean {
    // A direct message must not overtake one that is still inside grpc-js.
    if (this.#next?.attempt.sentCount() === this.#writtenCount) {
      this.#writer = this.#next.writer;
      this.#next = undefined;
    }
    this.#writtenCount += 1;
    return this.#writer.write(message, onWritten);
  }
}

/** Passes messages through grpc-js. */
class PlainStream<Message> implements MessageStream {
  readonly #call: MessageStream & EventEmitter;

  constructor(call: MessageStream & EventEmitter, { onMessage, onDrain, onEnd }: MessageListener<Message>) {
    this.#call = call;
    call.on('data', onMessage);
    call.on('drain', onDrain);
    call.on('end', onEnd);
  }

  write(message: Buffer, onWritten?: WriteCallback): boolean {
    return this.#call.write(Buffer.from(message), onWritten);
  }

  pause(): void {
    this.#call.pause();
  }

  resume(): void {
    this.#call.resume();
  }
}

interface DirectOptions {
  /** A server sends its headers before its first message. */
  readonly sendHeaders?: () => void;
  /** A client hands a message that a proxy has compressed back to grpc-js. A server rejects it. */
  readonly onCompressed: (message: Buffer) => void;
}

/** Reads and writes messages on an HTTP/2 stream. */
class DirectStream<Message> implements MessageStream {
  readonly #raw: RawCall;
  readonly #listener: MessageListener<Message>;
  readonly #onCompressed: DirectOptions['onCompressed'];
  /** These two are `undefined` once they were called. */
  #sendHeaders: (() => void) | undefined;
  #onFirstMessage: (() => void) | undefined;
  /** Complete messages with their prefixes, newest first. A paused stream is not read, so they are from one read. */
  #unread: Buffer[] = [];
  #isPaused = false;
  #unsentCount = 0;
  #burstSlab: ArrayBufferLike | undefined;
  #isFull = false;
  /** The block that holds the oldest unsent message, if any does. */
  #block: Buffer | undefined;
  /** The peer has ended its side, and the listener does not know yet. */
  #isEndPending = false;

  constructor(raw: RawCall, listener: MessageListener<Message>, { sendHeaders, onCompressed }: DirectOptions) {
    this.#raw = raw;
    this.#listener = listener;
    this.#onCompressed = onCompressed;
    this.#sendHeaders = sendHeaders;
    this.#onFirstMessage = raw.onFirstMessage;
    raw.stream.removeAllListeners('data');
    raw.stream.on('data', (data: Buffer) => this.#onData(data));
  }

  write(message: Buffer, onWritten?: WriteCallback): boolean {
    const { stream } = this.#raw;
    this.#sendHeaders?.();
    this.#sendHeaders = undefined;
    // The call has its status, and grpc-js is about to report that.
    if (!stream.writable) return true;
    const bytes = writeMessage(message, this.#bufferOf(PREFIX_BYTES + message.length));
    const hasRoom = stream.write(bytes, onWritten === undefined ? this.#onSent : this.#onSentAnd(onWritten));
    if ((++this.#unsentCount >= UNSENT_MESSAGES_MAX && !this.#continuesBurst(bytes)) || !hasRoom) this.#isFull = true;
    return !this.#isFull;
  }

  pause(): void {
    this.#isPaused = true;
    this.#raw.stream.pause();
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    queueMicrotask(() => {
      this.#deliver();
      if (!this.#isPaused) this.#raw.stream.resume();
    });
  }

  onEnd(): void {
    this.#isEndPending = true;
    this.#deliver();
  }

  #continuesBurst({ buffer }: Buffer): boolean {
    this.#burstSlab ??= buffer;
    return buffer === this.#burstSlab && this.#unsentCount < BURST_MESSAGES_MAX;
  }

  /** A stream holds at most one block. Node joins the messages that queue up behind it into one write. */
  #bufferOf(sizeBytes: number): Buffer {
    if (sizeBytes < BLOCK_USE_MIN_BYTES || sizeBytes > BLOCK_BYTES || this.#unsentCount > 0)
      return Buffer.allocUnsafe(sizeBytes);
    this.#block = spareBlocks.pop() ?? Buffer.allocUnsafeSlow(BLOCK_BYTES);
    return this.#block.subarray(0, sizeBytes);
  }

  #onSentAnd(onWritten: WriteCallback): WriteCallback {
    return (error) => {
      this.#onSent(error);
      onWritten(error);
    };
  }

  readonly #onSent: WriteCallback = (error) => {
    // grpc-js reports a failed stream. Its block is never reused, because the socket may still be sending from it.
    if (error || this.#raw.stream.destroyed) return;
    if (this.#block !== undefined && spareBlocks.length < SPARE_BLOCKS_MAX) spareBlocks.push(this.#block);
    this.#block = undefined;
    if (--this.#unsentCount > 0) return;
    this.#burstSlab = undefined;
    if (!this.#isFull) return;
    this.#isFull = false;
    this.#listener.onDrain();
  };

  #onData(data: Buffer): void {
    const { stream, reader, abort } = this.#raw;
    // A call that has its status only discards what is left.
    if (!stream.writable) return;
    let messages: Buffer[];
    try {
      messages = reader.write(data);
    } catch (error) {
      reader.close();
      return abort(messageOf(error));
    }
    if (messages.length > 1) messages.reverse();
    this.#unread = this.#unread.length === 0 ? messages : messages.concat(this.#unread);
    this.#deliver();
  }

  #deliver(): void {
    const { decode, onMessage, onEnd } = this.#listener;
    while (!this.#isPaused) {
      const message = this.#unread.pop();
      if (message === undefined) break;
      this.#onFirstMessage?.();
      this.#onFirstMessage = undefined;
      if (message[0] !== 0) this.#onCompressed(message);
      else onMessage(decode(message.subarray(PREFIX_BYTES)));
    }
    if (this.#isPaused || !this.#isEndPending) return;
    this.#isEndPending = false;
    onEnd();
  }
}
