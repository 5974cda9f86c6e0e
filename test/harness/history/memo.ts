import { assert } from '../../../src/base/assert.ts';

const SLOTS_AT_FIRST = 1 << 10;
/** The table doubles when more than this share of its slots would be in use. */
const LOAD_MAX = 0.5;
const BYTES_PER_WORD = 4;

/**
 * The set of configurations that a search has visited. A configuration is a bit set of the calls that are placed in the
 * order, plus the number of the resulting state. The table uses open addressing over 32-bit words. Entries are compared
 * word for word, so a hash collision cannot cause a false match.
 */
export class Memo {
  readonly #stride: number;
  readonly #bytesMax: number;
  /** A slot holds 0 if it is free, and otherwise its entry's index plus 1. */
  #slots = new Uint32Array(SLOTS_AT_FIRST);
  /** Each entry consists of its hash, its state number and the words of its bit set. */
  #entries: Uint32Array;
  #count = 0;

  constructor(options: { readonly wordCount: number; readonly bytesMax: number }) {
    this.#stride = options.wordCount + 2;
    this.#bytesMax = options.bytesMax;
    this.#entries = new Uint32Array(this.#stride * SLOTS_AT_FIRST * LOAD_MAX);
  }

  get count(): number {
    return this.#count;
  }

  get sizeBytes(): number {
    return (this.#slots.length + this.#entries.length) * BYTES_PER_WORD;
  }

  /** Adds a configuration. Returns 'full' if it is new but the table cannot grow within `bytesMax`. */
  add(words: Uint32Array, state: number, hash: number): 'new' | 'known' | 'full' {
    assert(words.length + 2 === this.#stride, 'every set of a search has the same number of words');
    const mask = this.#slots.length - 1;
    let slot = hash & mask;
    for (let taken = this.#slots[slot]; taken !== 0 && taken !== undefined; taken = this.#slots[slot]) {
      if (this.#isSame(taken - 1, words, state, hash)) return 'known';
      slot = (slot + 1) & mask;
    }
    if (this.#count + 1 > this.#slots.length * LOAD_MAX) {
      if (this.sizeBytes * 2 > this.#bytesMax) return 'full';
      this.#grow();
      return this.add(words, state, hash);
    }
    const at = this.#count * this.#stride;
    this.#entries[at] = hash;
    this.#entries[at + 1] = state;
    this.#entries.set(words, at + 2);
    this.#count += 1;
    this.#slots[slot] = this.#count;
    return 'new';
  }

  #isSame(entry: number, words: Uint32Array, state: number, hash: number): boolean {
    const entries = this.#entries;
    const at = entry * this.#stride;
    if (entries[at] !== hash >>> 0 || entries[at + 1] !== state) return false;
    for (let word = 0; word < words.length; word += 1) if (entries[at + 2 + word] !== words[word]) return false;
    return true;
  }

  #grow(): void {
    const entries = new Uint32Array(this.#entries.length * 2);
    entries.set(this.#entries);
    this.#entries = entries;
    this.#slots = new Uint32Array(this.#slots.length * 2);
    const mask = this.#slots.length - 1;
    for (let entry = 0; entry < this.#count; entry += 1) {
      let slot = (entries[entry * this.#stride] ?? 0) & mask;
      while (this.#slots[slot] !== 0) slot = (slot + 1) & mask;
      this.#slots[slot] = entry + 1;
    }
  }
}
