import { closeSync, openSync, readSync } from 'node:fs';
import { TextDecoder } from 'node:util';
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';
import { hasCode, invalid, messageOf, SeqError } from './errors.ts';

/** The length of the longest byte-order mark, that of UTF-32. */
const MARK_BYTES_MAX = 4;
/** Far above any real config or token file. A larger file is the wrong one, and parsing it could exhaust memory. */
const FILE_BYTES_MAX = 1_048_576;
/** Far above any real row of a table or line of a history. */
export const LINE_CHARS_MAX = 1_048_576;

interface DecodeOptions {
  /** For a format that gives a meaning only to ASCII. Invalid bytes, as in a comment, then become U+FFFD. */
  readonly isAsciiFormat?: boolean;
}

/**
 * Reads a file with decodeText(). Throws INVALID_ARGUMENT if it cannot be read or decoded, or exceeds 1 MiB. `what`
 * describes the file in that error, e.g. 'config file'.
 */
export function readTextFile(path: string, what = 'file', options: DecodeOptions = {}): string {
  const name = `the ${what} '${path}'`;
  let bytes: Uint8Array;
  try {
    bytes = readSmallFile(path);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `${name} cannot be read: ${messageOf(cause)}`, { cause });
  }
  return decodeText(bytes, name, options);
}

/** Reads a whole file, pipe or device. Throws the system's error, or a RangeError as soon as it exceeds `bytesMax`. */
export function readSmallFile(path: string, bytesMax = FILE_BYTES_MAX): Buffer {
  const buffer = Buffer.allocUnsafe(bytesMax + 1);
  const file = openSync(path, 'r');
  try {
    for (let size = 0; size <= bytesMax;) {
      const count = readSync(file, buffer, size, buffer.length - size, null);
      if (count === 0) return Buffer.from(buffer.subarray(0, size));
      size += count;
    }
    throw new RangeError(`it has more than ${bytesMax} bytes: is it the right file?`);
  } finally {
    closeSync(file);
  }
}

/**
 * Decodes a whole file in UTF-8, or in UTF-16 with a byte-order mark. Line endings become '\n', and byte-order marks
 * are removed. Throws INVALID_ARGUMENT, naming `name`, for any other encoding.
 */
export function decodeText(bytes: Uint8Array, name: string, options: DecodeOptions = {}): string {
  return new TextFileDecoder(bytes, name, options).decode(bytes, { isLast: true }).replaceAll('\uFEFF', '');
}

/**
 * Decodes a stream as decodeText() decodes a file, but keeps U+FEFF inside a line, where it may be part of a key.
 * A yielded chunk may end in the middle of a line.
 */
export async function* decodeChunks(chunks: AsyncIterable<Uint8Array>, name: string): AsyncGenerator<string> {
  let decoder: TextFileDecoder | undefined;
  let pending = Buffer.alloc(0);
  for await (const chunk of chunks) {
    pending = Buffer.concat([pending, chunk]);
    if (decoder === undefined && pending.length < MARK_BYTES_MAX) continue;
    decoder ??= new TextFileDecoder(pending, name);
    yield decoder.decode(pending, { isLast: false });
    pending = Buffer.alloc(0);
  }
  yield (decoder ?? new TextFileDecoder(pending, name)).decode(pending, { isLast: true });
}

/** Passes text through. Throws INVALID_ARGUMENT, naming `name` and the line, once a line exceeds LINE_CHARS_MAX. */
export async function* limitLines(text: AsyncIterable<string>, name: string): AsyncGenerator<string> {
  let line = 0;
  let length = 0;
  for await (const chunk of text) {
    for (const [at, part] of chunk.split('\n').entries()) {
      if (at > 0) line += 1;
      length = (at > 0 ? 0 : length) + part.length;
      if (length > LINE_CHARS_MAX)
        throw new SeqError(
          'INVALID_ARGUMENT',
          `${name}:${line + 1}: a row has more than ${LINE_CHARS_MAX} characters: is it the right file?`,
        );
    }
    yield chunk;
  }
}

class TextFileDecoder {
  readonly #decoder: TextDecoder;
  readonly #name: string;
  /** True if the previous chunk ended with '\r', which may be the first half of '\r\n'. */
  #endsWithReturn = false;
  #isAtLineStart = true;

  constructor(start: Uint8Array, name: string, { isAsciiFormat = false }: DecodeOptions = {}) {
    this.#decoder = new TextDecoder(getBOMEncoding(start) ?? 'utf-8', { fatal: !isAsciiFormat });
    this.#name = name;
  }

  decode(chunk: Uint8Array, { isLast }: { readonly isLast: boolean }): string {
    let text: string;
    try {
      text = this.#decoder.decode(chunk, { stream: !isLast });
    } catch (error) {
      if (!hasCode(error, 'ERR_ENCODING_INVALID_ENCODED_DATA')) throw error;
      throw this.#refusal(`bytes that are not valid ${this.#decoder.encoding.toUpperCase()}`);
    }
    // Wider encodings of ASCII are also valid UTF-8. Further into a line, a NUL may be part of a key.
    if (/\n.?\0/.test(this.#isAtLineStart ? `\n${text}` : text))
      throw this.#refusal('NUL characters, as UTF-32 or UTF-16 without a byte-order mark has');
    return this.#normalize(text) + (isLast && this.#endsWithReturn ? '\n' : '');
  }

  #refusal(found: string): SeqError {
    return invalid(`${this.#name} is in an unsupported encoding: it has ${found}; save it as UTF-8`);
  }

  /** Removes byte-order marks at the start of any line, because concatenated files also have them in the middle. */
  #normalize(text: string): string {
    if (text === '') return '';
    const whole = this.#endsWithReturn ? `\r${text}` : text;
    this.#endsWithReturn = whole.endsWith('\r');
    const lines = (this.#endsWithReturn ? whole.slice(0, -1) : whole)
      .replaceAll(/\r\n?/g, '\n')
      .replaceAll(/\n\uFEFF+/g, '\n');
    const normalized = this.#isAtLineStart ? lines.replace(/^\uFEFF+/, '') : lines;
    if (normalized !== '') this.#isAtLineStart = normalized.endsWith('\n');
    return normalized;
  }
}
