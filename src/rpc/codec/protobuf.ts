import { endianness } from 'node:os';
import { SeqError } from '../../base/errors.ts';
import { toBigInt } from '../../base/uint64.ts';
import { writeText } from '../../model/keys.ts';

/**
 * Protobuf primitives for the hand-written codecs. Numbers are at most 2^53-1. Only length-delimited fields may have a
 * tag of two bytes.
 */

/** The payload bits and the continuation bit of a varint byte. */
const PAYLOAD_BITS = 0x7f;
export const CONTINUATION_BIT = 0x80;

/** Fixed-width fields are little-endian, like the typed arrays of nearly all machines. */
const IS_LITTLE_ENDIAN = endianness() === 'LE';

/** A loop copies this many bytes in less time than it takes to create a view of them. */
const LOOP_BYTES_MAX = 64;

/** The tag of a varint field. */
export const varint = (field: number): number => field << 3;
/** The tag of a length-delimited field: a nested message, bytes, or a packed column. */
export const nested = (field: number): number => (field << 3) | 2;

/**
 * Writes a message backwards, so that the length of a nested message is known when its header is written. Omits fields
 * that are 0.
 */
export class WireWriter {
  readonly #buffer: Buffer;
  #at: number;

  /** `capacityBytes` must be at least the size of the message. The writer uses `scratch` if that is large enough. */
  constructor(capacityBytes: number, scratch?: Buffer) {
    this.#buffer =
      scratch !== undefined && scratch.length >= capacityBytes ? scratch : Buffer.allocUnsafe(capacityBytes);
    this.#at = this.#buffer.length;
  }

  /** The offset at which the written bytes begin. */
  get at(): number {
    return this.#at;
  }

  number(tag: number, value: number): void {
    if (value === 0) return;
    this.#varint(value);
    this.#buffer[--this.#at] = tag;
  }

  /** Copies fields that are already encoded. */
  append(fields: Uint8Array): void {
    this.#at -= fields.length;
    this.#buffer.set(fields, this.#at);
  }

  /** Writes the first `sizeBytes` of `data` as a field. */
  bytes(tag: number, data: Uint8Array, sizeBytes = data.length): void {
    const buffer = this.#buffer;
    const at = (this.#at -= sizeBytes);
    if (sizeBytes > LOOP_BYTES_MAX) buffer.set(data.subarray(0, sizeBytes), at);
    else for (let index = 0; index < sizeBytes; index++) buffer[at + index] = data[index] ?? 0;
    this.#varint(sizeBytes);
    this.#varint(tag);
  }

  /** Writes the header that turns the bytes up to `end` into a nested message. */
  length(tag: number, end: number): void {
    this.#varint(end - this.#at);
    this.#buffer[--this.#at] = tag;
  }

  written(): Buffer {
    return this.#buffer.subarray(this.#at);
  }

  #varint(value: number): void {
    const buffer = this.#buffer;
    if (value < CONTINUATION_BIT) {
      buffer[--this.#at] = value;
      return;
    }
    let at = this.#at - sizeOf(value);
    this.#at = at;
    let left = value;
    for (; left >= CONTINUATION_BIT; left = Math.floor(left / CONTINUATION_BIT))
      buffer[at++] = (left % CONTINUATION_BIT) | CONTINUATION_BIT;
    buffer[at] = left;
  }
}

function sizeOf(value: number): number {
  let size = 1;
  for (let left = value; left >= CONTINUATION_BIT; left = Math.floor(left / CONTINUATION_BIT)) size += 1;
  return size;
}

/**
 * Reads each field once, in field-number order. Any other layout invalidates the cursor, and the values that it
 * returned must then be discarded.
 */
export class WireCursor {
  readonly end: number;
  readonly #bytes: Buffer;
  #at = 0;
  #isValid = true;

  constructor(bytes: Buffer, end: number) {
    this.#bytes = bytes;
    this.end = end;
  }

  get at(): number {
    return this.#at;
  }

  get isValid(): boolean {
    return this.#isValid;
  }

  /** The tag of the next field. */
  peek(): number {
    return this.#bytes[this.#at] ?? 0;
  }

  /** Reads a varint field. Returns 0 if the next field has another tag. */
  number(tag: number): number {
    if (this.#bytes[this.#at] !== tag) return 0;
    this.#at += 1;
    return this.#varint();
  }

  /** Enters a nested message and returns its end offset. Returns NaN if the tag differs or the message is truncated. */
  enter(tag: number): number {
    const isLong = tag >= CONTINUATION_BIT;
    if (this.#bytes[this.#at] !== (isLong ? (tag & PAYLOAD_BITS) | CONTINUATION_BIT : tag)) return Number.NaN;
    if (isLong && this.#bytes[this.#at + 1] !== tag >>> 7) return Number.NaN;
    this.#at += isLong ? 2 : 1;
    const end = this.#varint() + this.#at;
    if (end <= this.end) return end;
    this.#isValid = false;
    return Number.NaN;
  }

  /** Skips to `end`, as returned by enter(). */
  leave(end: number): void {
    this.#at = end;
  }

  /** Invalidates the cursor unless the nested message that ends at `end` was read completely. */
  mustEndAt(end: number): void {
    if (this.#at !== end) this.#isValid = false;
  }

  #varint(): number {
    let byte = this.#bytes[this.#at++] ?? CONTINUATION_BIT;
    if (byte < CONTINUATION_BIT) return byte;
    let value = byte & PAYLOAD_BITS;
    for (let scale = CONTINUATION_BIT; scale < Number.MAX_SAFE_INTEGER; scale *= CONTINUATION_BIT) {
      byte = this.#bytes[this.#at++] ?? CONTINUATION_BIT;
      value += (byte & PAYLOAD_BITS) * scale;
      if (byte >= CONTINUATION_BIT) continue;
      if (value <= Number.MAX_SAFE_INTEGER) return value;
      break;
    }
    this.#isValid = false;
    return Number.NaN;
  }
}

/**
 * A packed fixed32 or fixed64 field, read directly from the receive buffer. Values are read in 32-bit parts, because a
 * bigint would cost more than all other work on a value.
 */
export class Column {
  readonly length: number;
  readonly #view: DataView;
  readonly #at: number;
  readonly #width: 4 | 8;

  constructor(
    view: DataView,
    { at, length, width }: { readonly at: number; readonly length: number; readonly width: 4 | 8 },
  ) {
    this.#view = view;
    this.#at = at;
    this.length = length;
    this.#width = width;
  }

  /** Copies the values into 32-bit words, the low word of a fixed64 first. */
  copyTo(words: Uint32Array): void {
    const view = this.#view;
    const at = this.#at;
    for (let index = 0, end = (this.length * this.#width) / 4; index < end; index++)
      words[index] = view.getUint32(at + 4 * index, true);
  }

  /** The low 32 bits of a fixed64, or a whole fixed32, unsigned. */
  low(index: number): number {
    return this.#view.getUint32(this.#at + index * this.#width, true);
  }

  /** The high 32 bits of a fixed64, unsigned. */
  high(index: number): number {
    return this.#view.getUint32(this.#at + index * this.#width + 4, true);
  }

  /** A whole fixed64. Use it only on slow paths. */
  big(index: number): bigint {
    return toBigInt(this.low(index), this.high(index));
  }
}

/** A sentinel greater than every operation index. */
const NO_OPERATION = 2 ** 30;

/** Values for some or all operations of a frame. */
export class SparseColumn {
  readonly values: Column;
  /** The operation index of each value, ascending, or `undefined` if every operation has a value. */
  readonly places: Column | undefined;

  constructor(values: Column, places: Column | undefined) {
    this.values = values;
    this.places = places;
  }

  /** The operation that the value at `index` belongs to, or NO_OPERATION past the last value. */
  operationAt(index: number): number {
    if (index >= this.values.length) return NO_OPERATION;
    return this.places === undefined ? index : this.places.low(index);
  }

  /** The index of an operation's value, or -1 if it has none. */
  indexOf(opIndex: number): number {
    const index = this.countBefore(opIndex);
    return this.operationAt(index) === opIndex ? index : -1;
  }

  /** How many values belong to earlier operations. */
  countBefore(opIndex: number): number {
    let from = 0;
    let end = this.values.length;
    while (from < end) {
      const middle = (from + end) >>> 1;
      if (this.operationAt(middle) < opIndex) from = middle + 1;
      else end = middle;
    }
    return from;
  }

  /** The fixed64 value of an operation, or 0 if it has none. */
  bigFor(opIndex: number): bigint {
    const index = this.indexOf(opIndex);
    return index < 0 ? 0n : this.values.big(index);
  }
}

/** A reusable buffer for building a column whose length is not known yet. */
export class ColumnBuffer {
  readonly width: 4 | 8;
  /** The values, for loops that are too hot for put(). A fixed64 takes two words, the low one first. */
  readonly words: Uint32Array;
  readonly #bytes: Buffer;

  constructor({ width, lengthMax }: { readonly width: 4 | 8; readonly lengthMax: number }) {
    this.width = width;
    this.words = new Uint32Array((width / 4) * lengthMax);
    this.#bytes = Buffer.from(this.words.buffer);
  }

  /** `high` is used only for a fixed64. */
  put(index: number, low: number, high = 0): void {
    const { words } = this;
    if (this.width === 4) words[index] = low;
    else {
      words[2 * index] = low;
      words[2 * index + 1] = high;
    }
  }

  /** The first `length` values as encoded bytes. put() may overwrite the result. */
  first(length: number): Buffer {
    const bytes = this.#bytes.subarray(0, length * this.width);
    return IS_LITTLE_ENDIAN ? bytes : Buffer.from(bytes).swap32();
  }

  /** Writes the first `length` values as a field. */
  writeTo(writer: WireWriter, tag: number, length: number): void {
    writer.bytes(tag, IS_LITTLE_ENDIAN ? this.#bytes : this.first(length), length * this.width);
  }

  /** The first `length` values as a Column. put() may overwrite the result. */
  column(length: number): Column {
    return new Column(viewOf(this.first(length)), { at: 0, length, width: this.width });
  }
}

/** One text per operation: the concatenated bytes and the offset at which each text ends. The bytes are unchecked. */
export class TextColumn {
  readonly bytes: Buffer;
  readonly ends: Column;

  constructor(bytes: Buffer, ends: Column) {
    this.bytes = bytes;
    this.ends = ends;
  }

  /** The text at `index` occupies [from(index), to(index)) of `bytes`. */
  from(index: number): number {
    return index === 0 ? 0 : this.ends.low(index - 1);
  }

  to(index: number): number {
    return this.ends.low(index);
  }

  /** One text as a string with one character per byte. */
  latin1At(index: number): string {
    return this.bytes.toString('latin1', this.from(index), this.to(index));
  }

  /** A view of one text. Use it only on slow paths. */
  at(index: number): Buffer {
    return this.bytes.subarray(this.from(index), this.to(index));
  }
}

/** A reusable buffer for building a TextColumn. */
export class TextColumnBuffer {
  readonly ends: ColumnBuffer;
  readonly #bytes: Buffer;
  #sizeBytes = 0;

  constructor({ lengthMax, bytesMax }: { readonly lengthMax: number; readonly bytesMax: number }) {
    this.ends = new ColumnBuffer({ width: 4, lengthMax });
    this.#bytes = Buffer.alloc(bytesMax);
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Writes the texts so far as a field. */
  writeTo(writer: WireWriter, tag: number): void {
    writer.bytes(tag, this.#bytes, this.#sizeBytes);
  }

  /** Appends a text, which must fit. Call it for every index in order; index 0 starts a new column. */
  put(index: number, text: string | Uint8Array): void {
    const from = index === 0 ? 0 : this.#sizeBytes;
    if (typeof text !== 'string') this.#bytes.set(text, from);
    const to = typeof text === 'string' ? writeText(text, this.#bytes, from) : from + text.length;
    this.#sizeBytes = to;
    this.ends.put(index, to);
  }
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** The serializer and deserializer of a method whose users handle the encoding themselves. */
export function asIs(bytes: Buffer): Buffer {
  return bytes;
}

export function protocolError(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}
