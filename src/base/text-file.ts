import { closeSync, openSync, readSync } from 'node:fs';
import { TextDecoder } from 'node:util';
import { messageOf, SeqError } from './errors.js';

/** How many leading bytes are buffered to detect the encoding. */
const SNIFFED_BYTES = 4;
/** Far above any real config or token file. A larger file is the wrong one, and parsing it could exhaust memory. */
const FILE_BYTES_MAX = 1_048_576;
/** Far above any real row of a table or line of a history. */
export const LINE_CHARS_MAX = 1_048_576;

/**
 * Reads a text file in UTF-8, UTF-16LE or UTF-16BE, with or without a byte-order mark, and with any line endings.
 * Throws INVALID_ARGUMENT if the file cannot be read or exceeds 1 MiB. `what` describes the file in that error, e.g.
 * 'config file'.
 */
export function readTextFile(path: string, what = 'file'): string {
  let bytes: Uint8Array;
  try {
    bytes = readSmallFile(path);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `the ${what} '${path}' cannot be read: ${messageOf(cause)}`, { cause });
  }
  return decodeText(bytes);
}

/** Reads a whole file, pipe or device. Throws the system's error, or a RangeError as soon as it exceeds `bytesMax`. */
export function readSmallFile(path: string, bytesMax = FILE_BYTES_MAX): Buffer {
  const buffer = Buffer.allocUnsafe(bytesMax + 1);
  const file = openSync(path, 'r');
  try {
    for (let size = 0; size <= bytesMax; ) {
      const count = readSync(file, buffer, size, buffer.length - size, null);
      if (count === 0) return Buffer.from(buffer.subarray(0, size));
      size += count;
    }
    throw new RangeError(`it has more than ${bytesMax} bytes: is it the right file?`);
  } finally {
    closeSync(file);
  }
}

/** Decodes a whole file. Line endings become '\n', byte-order marks are removed, and invalid bytes become U+FFFD. */
export function decodeText(bytes: Uint8Array): string {
  const decoder = new TextFileDecoder();
  return (decoder.write(bytes) + decoder.end()).replaceAll('\uFEFF', '');
}

/**
 * Decodes a stream as decodeText() decodes a file, but keeps U+FEFF inside a line, where it may be part of a key.
 * A yielded chunk may end in the middle of a line.
 */
export async function* decodeChunks(chunks: AsyncIterable<Uint8Array | string>): AsyncGenerator<string> {
  const decoder = new TextFileDecoder();
  for await (const chunk of chunks) yield decoder.write(typeof chunk === 'string' ? Buffer.from(chunk) : chunk);
  yield decoder.end();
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
  /** `undefined` until enough bytes have arrived to detect the encoding. */
  #decoder: TextDecoder | undefined;
  #first: Uint8Array = new Uint8Array();
  /** True if the previous chunk ended with '\r', which may be the first half of '\r\n'. */
  #endsWithReturn = false;
  #isAtLineStart = true;

  write(chunk: Uint8Array): string {
    if (this.#decoder !== undefined) return this.#normalize(this.#decoder.decode(chunk, { stream: true }));
    this.#first = this.#first.length === 0 ? chunk : Buffer.concat([this.#first, chunk]);
    if (this.#first.length < SNIFFED_BYTES) return '';
    this.#decoder = new TextDecoder(encodingOf(this.#first));
    return this.#normalize(this.#decoder.decode(this.#first, { stream: true }));
  }

  end(): string {
    const last =
      this.#decoder === undefined
        ? new TextDecoder(encodingOf(this.#first)).decode(this.#first)
        : this.#decoder.decode();
    return this.#normalize(last) + (this.#endsWithReturn ? '\n' : '');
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

/** Input files start with an ASCII character, so a zero byte reveals UTF-16 even without a byte-order mark. */
function encodingOf([first, second]: Uint8Array): 'utf-8' | 'utf-16le' | 'utf-16be' {
  if ((first === 0xff && second === 0xfe) || (first !== 0 && second === 0)) return 'utf-16le';
  if ((first === 0xfe && second === 0xff) || (first === 0 && second !== 0 && second !== undefined)) return 'utf-16be';
  return 'utf-8';
}
