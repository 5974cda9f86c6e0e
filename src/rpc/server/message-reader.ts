import { assert } from '../../base/assert.js';

/** What a server holds of messages that have not come whole, in bytes, of all its calls and streams together; more where one message may be large. */
export const INTAKE_BYTES_MAX = 32 * 1024 * 1024;
/** So many of the largest messages may be on their way at the same time. */
const LARGEST_AT_ONCE = 8;
/** Before each message: whether it is compressed, and how long it is. */
const PREFIX_BYTES = 5;
const NOTHING = Buffer.alloc(0);

/**
 * Bounds what messages take that are on their way. HTTP/2 bounds what waits to be read, and a server reads on until a message is whole: with many streams
 * that is many messages. Beyond the bound the one that has been coming for longest is given up, for a message comes at once or soon.
 */
export class Intake {
  /** Of one message. */
  readonly messageBytesMax: number;
  readonly #bytesMax: number;
  #heldBytes = 0;
  /** In the order in which their messages began. */
  readonly #unfinished = new Set<MessageReader>();

  constructor(messageBytesMax: number) {
    this.messageBytesMax = messageBytesMax;
    this.#bytesMax = Math.max(INTAKE_BYTES_MAX, LARGEST_AT_ONCE * messageBytesMax);
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  /** `reader` holds so many bytes more, or fewer. It may be given up by this very call. */
  holds(reader: MessageReader, moreBytes: number): void {
    this.#heldBytes += moreBytes;
    if (reader.heldBytes === 0) this.#unfinished.delete(reader);
    else this.#unfinished.add(reader);
    while (this.#heldBytes > this.#bytesMax) {
      const [oldest] = this.#unfinished;
      assert(oldest !== undefined, 'what is held belongs to a message');
      oldest.giveUp(`${this.#bytesMax} bytes of messages are not here whole yet`);
    }
  }
}

/** Cuts what comes on one call or stream into its messages, in the place of grpc-js' own decoder, which holds whatever comes. */
export class MessageReader {
  readonly #intake: Intake;
  readonly #onGivenUp: (why: string) => void;
  /** What has come of a message that is not whole, and room for more of it. */
  #room: Buffer = NOTHING;
  #filled = 0;
  /** Of that message, with its prefix; 0 while that is not here whole. */
  #length = 0;
  #isOver = false;

  /** `onGivenUp`: the call is to be ended, and what more comes of it means nothing. */
  constructor(intake: Intake, onGivenUp: (why: string) => void) {
    this.#intake = intake;
    this.#onGivenUp = onGivenUp;
  }

  get heldBytes(): number {
    return this.#room.length;
  }

  /** The messages that are whole now, each a copy with its prefix. Throws when one says that it is too long: grpc-js answers RESOURCE_EXHAUSTED then. */
  write(data: Buffer): Buffer[] {
    const whole: Buffer[] = [];
    for (let at = 0; at < data.length && !this.#isOver; ) {
      if (this.#filled === 0 && data.length - at >= PREFIX_BYTES) {
        const length = this.#lengthAt(data, at);
        if (at + length <= data.length) {
          const message = Buffer.allocUnsafe(length);
          at += data.copy(message, 0, at, at + length);
          whole.push(message);
          continue;
        }
        this.#length = length;
      }
      at = this.#gather(data, at);
      if (this.#length > 0 && this.#filled === this.#length) whole.push(this.#take());
    }
    return whole;
  }

  /** Counts a message that was whole as if it were not: it cannot be used before its stream ends. Nothing else may come behind it. */
  keep(message: Buffer): void {
    if (this.#isOver) return;
    const before = this.#room;
    this.#room = message;
    this.#filled = message.length;
    this.#length = message.length;
    this.#intake.holds(this, message.length - before.length);
  }

  /** Nothing more is wanted. */
  close(): void {
    this.#isOver = true;
    this.#take();
  }

  giveUp(why: string): void {
    this.close();
    this.#onGivenUp(why);
  }

  /** Returns up to where it has taken the data. */
  #gather(data: Buffer, from: number): number {
    const end = Math.min(data.length, from + (this.#length === 0 ? PREFIX_BYTES : this.#length) - this.#filled);
    this.#makeRoom(this.#filled + end - from);
    if (this.#isOver) return end;
    this.#filled += data.copy(this.#room, this.#filled, from, end);
    if (this.#length === 0 && this.#filled === PREFIX_BYTES) this.#length = this.#lengthAt(this.#room, 0);
    return end;
  }

  /** Never more than twice what has come: a prefix can say anything. */
  #makeRoom(bytes: number): void {
    const before = this.#room;
    if (bytes <= before.length) return;
    // Not from the pool: a few bytes would keep all of it.
    this.#room = Buffer.allocUnsafeSlow(this.#length === 0 ? PREFIX_BYTES : Math.min(this.#length, 2 * bytes));
    before.copy(this.#room, 0, 0, this.#filled);
    this.#intake.holds(this, this.#room.length - before.length);
  }

  #take(): Buffer {
    const message = this.#room;
    this.#room = NOTHING;
    this.#filled = 0;
    this.#length = 0;
    if (message.length > 0) this.#intake.holds(this, -message.length);
    return message;
  }

  #lengthAt(bytes: Buffer, at: number): number {
    const length = bytes.readUInt32BE(at + 1);
    const { messageBytesMax } = this.#intake;
    if (length > messageBytesMax) throw new Error(`a message has at most ${messageBytesMax} bytes here, got ${length}`);
    return PREFIX_BYTES + length;
  }
}
