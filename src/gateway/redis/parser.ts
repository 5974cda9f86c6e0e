import { SeqError } from '../../base/errors.ts';
import { NO_BYTES, Words } from './words.ts';

/** The size of one command. The largest valid one settles 1,000 keys of 512 bytes. */
export const COMMAND_BYTES_MAX = 1024 * 1024;
/** The words of one command. The longest valid one has three for each of 1,000 counters. */
export const WORDS_MAX = 4_096;
/**
 * A longer SUBSCRIBE or UNSUBSCRIBE is read as several commands with this many channels, so it has no limit. Clients
 * name all their channels at once when they reconnect.
 */
export const CHANNELS_PER_PART = 1_000;

const [CR, LF, DOLLAR, STAR, ZERO] = [0x0d, 0x0a, 0x24, 0x2a, 0x30];
const LENGTH_DIGITS_MAX = 10;
const INCOMPLETE = -1;
/** The commands that may come as a line of text, as health checks send them. None of them changes a counter. */
const INLINE_NAMES = 'PING ECHO AUTH HELLO SELECT CLIENT INFO ROLE COMMAND CONFIG RESET QUIT SEQ.CURRENT'.split(' ');
export const INLINE_BYTES_MAX = 1_024;
const INLINE_WORD = /"([^"]*)"|'([^']*)'|[^ \t\r]+/g;

/** How a command was sent: as an array of bulk strings, or as a line of text. */
export type Form = 'array' | 'inline';

/**
 * Splits a client's bytes into commands, which are arrays of bulk strings in both RESP2 and RESP3. It copies only the
 * commands that span chunks, and its work is linear in the input, however that is cut.
 */
export class CommandParser extends Words {
  /** The current command begins at `#start` and is parsed up to `#at`. The input ends at `#end`. */
  #start = 0;
  #at = 0;
  #end = 0;
  /** The words that the current command announced, or 0 between commands. */
  #wantedCount = 0;
  /** The beginning and end of each word, relative to `#start`. */
  #bounds: number[] = [];
  /** The header for the channels that the current command has left to its next part. */
  #nextPart: string | undefined;

  /** The bytes that belong to no returned command yet. */
  get unreadBytes(): number {
    return this.#end - (this.#wantedCount === 0 ? this.#at : this.#start);
  }

  /** Whether the current command is a part of a longer one, and not the last. */
  get isPartial(): boolean {
    return this.#nextPart !== undefined;
  }

  /** The current command as it was sent, with one character for each byte. */
  get source(): string {
    return this.bytes.toString('latin1', this.#start, this.#at);
  }

  from(index: number): number {
    return this.#start + (this.#bounds[2 * index] ?? 0);
  }

  to(index: number): number {
    return this.#start + (this.#bounds[2 * index + 1] ?? 0);
  }

  /** Appends input. */
  push(chunk: Buffer): void {
    if (this.#wantedCount === 0) this.#start = this.#at;
    const keptBytes = this.#end - this.#start;
    if (keptBytes === 0) return this.#use(chunk, chunk.length);
    if (this.#end + chunk.length > this.bytes.length) {
      const grown = Buffer.allocUnsafe(2 * keptBytes + chunk.length);
      this.#use(grown, this.bytes.copy(grown, 0, this.#start, this.#end));
    }
    this.#end += chunk.copy(this.bytes, this.#end);
  }

  /** Inserts whole commands after the current one. */
  insert(commands: Buffer): void {
    // Reusing the parsed bytes keeps a chunk with many insertions from being copied for each.
    if (commands.length <= this.#at) {
      this.#at -= commands.length;
      commands.copy(this.bytes, this.#at);
      return;
    }
    const bytes = Buffer.concat([commands, this.bytes.subarray(this.#at, this.#end)]);
    this.#start = this.#at;
    this.#use(bytes, bytes.length);
  }

  /**
   * Moves to the next command and returns its form, or `undefined` if more input is needed. Throws PROTOCOL as soon as
   * the input cannot become a command within the limits; the parser is then unusable.
   */
  next(): Form | undefined {
    if (this.#wantedCount === 0 && this.#nextPart !== undefined) {
      this.insert(Buffer.from(this.#nextPart));
      this.#nextPart = undefined;
    }
    while (this.#wantedCount === 0) {
      this.#start = this.#at;
      this.count = 0;
      if (this.#at === this.#end) return this.#release();
      if (this.bytes[this.#at] === STAR) {
        const wantedCount = this.#readLength();
        if (wantedCount === INCOMPLETE) return undefined;
        this.#wantedCount = wantedCount;
      } else {
        if (!this.#readInline()) return undefined;
        // `redis-cli --pipe` ends with an empty line.
        if (this.count > 0) return 'inline';
      }
    }
    while (this.count < this.#wantedCount) {
      if (!this.#readWord()) return undefined;
      if (this.count === 1 && this.#wantedCount > 1 + CHANNELS_PER_PART) this.#limitWords();
    }
    this.#wantedCount = 0;
    return 'array';
  }

  /** Called once the name of a long command is known. */
  #limitWords(): void {
    const name = this.keyword(0);
    if (name === 'SUBSCRIBE' || name === 'UNSUBSCRIBE') {
      this.#nextPart = `*${this.#wantedCount - CHANNELS_PER_PART}\r\n$${name.length}\r\n${name}\r\n`;
      this.#wantedCount = 1 + CHANNELS_PER_PART;
    } else if (this.#wantedCount > WORDS_MAX)
      throw malformed(`a command must have at most ${WORDS_MAX} words, got ${this.#wantedCount}`);
  }

  #readWord(): boolean {
    const headerAt = this.#at;
    if (headerAt === this.#end) return false;
    if (this.bytes[headerAt] !== DOLLAR)
      throw malformed("each word of a command must be a bulk string, which begins with '$'");
    const length = this.#readLength();
    if (length === INCOMPLETE) return false;
    const to = this.#at + length;
    if (to - this.#start > COMMAND_BYTES_MAX)
      throw malformed(`a command must have at most ${COMMAND_BYTES_MAX} bytes, got ${to - this.#start} or more`);
    if (to + 2 > this.#end) {
      this.#at = headerAt;
      return false;
    }
    if (this.bytes[to] !== CR || this.bytes[to + 1] !== LF)
      throw malformed('a bulk string must end with CR LF after its announced length');
    this.#bounds[2 * this.count] = this.#at - this.#start;
    this.#bounds[2 * this.count + 1] = to - this.#start;
    this.count += 1;
    this.#at = to + 2;
    return true;
  }

  /** Reads a header such as `$12\r\n`. Consumes nothing if it is incomplete. */
  #readLength(): number {
    const { bytes } = this;
    const first = this.#at + 1;
    let length = 0;
    for (let at = first; at < this.#end; at++) {
      const digit = (bytes[at] ?? 0) - ZERO;
      if (digit >= 0 && digit <= 9 && at - first < LENGTH_DIGITS_MAX) {
        length = length * 10 + digit;
        continue;
      }
      if (at > first && bytes[at] === CR && at + 1 === this.#end) break;
      if (at === first || bytes[at] !== CR || bytes[at + 1] !== LF)
        throw malformed(`a length must be 1 to ${LENGTH_DIGITS_MAX} digits and CR LF`);
      this.#at = at + 2;
      return length;
    }
    return INCOMPLETE;
  }

  /**
   * Returns false if the line is incomplete. Any line but those of INLINE_NAMES ends the connection: a web page can
   * send an HTTP request here, and its body must never run.
   */
  #readInline(): boolean {
    const rest = this.bytes.subarray(this.#at, Math.min(this.#end, this.#at + INLINE_BYTES_MAX));
    const lineEnd = rest.indexOf(LF);
    const line = rest.toString('latin1', 0, lineEnd < 0 ? rest.length : lineEnd);
    const words = [...line.matchAll(INLINE_WORD)];
    const name = words[0]?.[0].toUpperCase() ?? '';
    const isNameOpen = lineEnd < 0 && words.length === 1 && !/[ \t\r]$/.test(line);
    const isAllowed = INLINE_NAMES.some((known) => (isNameOpen ? known.startsWith(name) : known === name));
    if ((name !== '' && !isAllowed) || line.includes(' HTTP/'))
      throw malformed(
        'this port speaks the Redis protocol, without inline commands other than PING and those that change nothing; ' +
          "for HTTP, use the node's httpListen address",
      );
    if (lineEnd < 0 && rest.length < INLINE_BYTES_MAX) return false;
    if (lineEnd < 0) throw malformed(`an inline command must have at most ${INLINE_BYTES_MAX} bytes`);
    this.#bounds = words.flatMap(({ 0: word, 1: double, 2: single, index }) => {
      const quoteBytes = Number((double ?? single) !== undefined);
      return [index + quoteBytes, index + word.length - quoteBytes];
    });
    this.count = words.length;
    this.#at += lineEnd + 1;
    return true;
  }

  /** Continues in another buffer, which begins with the current command. */
  #use(bytes: Buffer, end: number): void {
    this.bytes = bytes;
    this.#at -= this.#start;
    this.#start = 0;
    this.#end = end;
  }

  /** An idle connection keeps neither its last chunk nor the bounds of a long command. */
  #release(): undefined {
    this.#use(NO_BYTES, 0);
    if (this.#bounds.length > 16) this.#bounds = [];
  }
}

function malformed(rule: string): SeqError {
  return new SeqError('PROTOCOL', rule, { definite: true });
}
