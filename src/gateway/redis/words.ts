const LOWER_CASE_BIT = 0x20;
const KEYWORD_BYTES_MAX = 32;
export const NO_BYTES = Buffer.alloc(0);

/** A complete command: its name and its arguments. It is valid only until its reader moves to the next command. */
export abstract class Words {
  bytes: Buffer = NO_BYTES;
  count = 0;

  /** Where a word begins in `bytes`. */
  abstract from(index: number): number;
  /** Where a word ends in `bytes`. */
  abstract to(index: number): number;

  /** A word with one character for each byte, or '' if the command is shorter. */
  text(index: number): string {
    return index < this.count ? this.bytes.toString('latin1', this.from(index), this.to(index)) : '';
  }

  /** A word in upper case. It is '' if the word is too long for a name or an option. */
  keyword(index: number): string {
    return this.to(index) - this.from(index) > KEYWORD_BYTES_MAX ? '' : this.text(index).toUpperCase();
  }

  /** Whether a word equals `text`. It allocates nothing. */
  is(index: number, text: string): boolean {
    const from = this.from(index);
    if (index >= this.count || this.to(index) - from !== text.length) return false;
    for (let at = 0; at < text.length; at++) if (this.bytes[from + at] !== text.charCodeAt(at)) return false;
    return true;
  }

  /** Whether a word equals `keyword`, which has only the letters A to Z, in any letter case. It allocates nothing. */
  isKeyword(index: number, keyword: string): boolean {
    const from = this.from(index);
    if (index >= this.count || this.to(index) - from !== keyword.length) return false;
    for (let at = 0; at < keyword.length; at++)
      if (((this.bytes[from + at] ?? 0) & ~LOWER_CASE_BIT) !== keyword.charCodeAt(at)) return false;
    return true;
  }
}
