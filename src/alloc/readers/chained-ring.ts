import type { SectionId, Slot } from '../../model/ids.ts';

/** A counter's entries are in the chain (section x SECTION_STRIDE + slot) & CHAIN_MASK. The heads take 1 MiB. */
export const CHAIN_MASK = 2 ** 17 - 1;
export const SECTION_STRIDE = 81_007;
/** An entry begins with its distances to the previous entries of its chain and of its section. */
export const LINK_WORDS = 2;
/** A longer distance is cut to this one. It then leads to an overwritten entry, which errs on the safe side. */
const DISTANCE_MAX = 2 ** 32 - 1;

/**
 * The memory of a log: entries of a fixed size in a typed array, so that adding one costs a few writes and leaves
 * nothing for the garbage collector.
 *
 * Entries are numbered from 1 and overwrite each other. Each links to the previous entry of its hash chain and of its
 * section, so nothing is ever deleted: a reader follows the links until an entry is too old. 0 means no entry.
 */
export class ChainedRing {
  /** The words of an entry after its links belong to the log. The array is replaced when the ring grows. */
  words: Uint32Array;
  readonly #wordsPerEntry: number;
  readonly #chainCount: number;
  /** The newest entry of each chain, and of each section. Both are empty until the first entry. */
  #chainHeads = new Float64Array(0);
  #sectionHeads = new Float64Array(0);
  #capacity: number;
  #count = 0;

  /** `capacity` must be a power of two, and `wordsPerEntry` includes the links. */
  constructor(options: { readonly wordsPerEntry: number; readonly capacity?: number; readonly chainCount?: number }) {
    this.#wordsPerEntry = options.wordsPerEntry;
    this.#chainCount = options.chainCount ?? CHAIN_MASK + 1;
    this.#capacity = options.capacity ?? 1;
    this.words = new Uint32Array(this.#capacity * this.#wordsPerEntry);
  }

  /** The entries that were ever added. */
  get count(): number {
    return this.#count;
  }

  get capacity(): number {
    return this.#capacity;
  }

  /** No entry belongs to this section or a later one. */
  get sectionEnd(): number {
    return this.#sectionHeads.length;
  }

  /** Adds an entry, and returns the index of its first word. A log that does not list sections omits `section`. */
  add(chain: number, section = 0): number {
    if (section >= this.#sectionHeads.length) this.#addHeads(section);
    const entry = ++this.#count;
    const at = this.indexOf(entry);
    this.words[at] = Math.min(entry - this.newestInChain(chain), DISTANCE_MAX);
    this.words[at + 1] = Math.min(entry - this.newestInSection(section), DISTANCE_MAX);
    this.#chainHeads[chain] = entry;
    this.#sectionHeads[section] = entry;
    return at;
  }

  /** Doubles the ring if the next entry would overwrite `firstNeeded`, up to `capacityMax`. Returns whether it did. */
  growFor(firstNeeded: number, capacityMax: number): boolean {
    if (!this.isOverwritten(firstNeeded - 1) || this.#capacity >= capacityMax) return false;
    // With a copy in each half, every entry is found at its index in the larger ring.
    const words = new Uint32Array(2 * this.words.length);
    for (const at of [0, this.words.length]) words.set(this.words, at);
    this.words = words;
    this.#capacity *= 2;
    return true;
  }

  newestInChain(chain: number): number {
    return this.#chainHeads[chain] ?? 0;
  }

  newestInSection(section: number): number {
    return this.#sectionHeads[section] ?? 0;
  }

  /** `entry` must not be overwritten. */
  previousInChain(entry: number): number {
    return entry - (this.words[this.indexOf(entry)] ?? entry);
  }

  /** `entry` must not be overwritten. */
  previousInSection(entry: number): number {
    return entry - (this.words[this.indexOf(entry) + 1] ?? entry);
  }

  isOverwritten(entry: number): boolean {
    return entry <= this.#count - this.#capacity;
  }

  /** Returns the index of an entry's first word. */
  indexOf(entry: number): number {
    return (entry & (this.#capacity - 1)) * this.#wordsPerEntry;
  }

  #addHeads(section: number): void {
    if (this.#count === 0) this.#chainHeads = new Float64Array(this.#chainCount);
    const heads = new Float64Array(2 * section + 1);
    heads.set(this.#sectionHeads);
    this.#sectionHeads = heads;
  }
}

/** Sections share the chain of a slot only if they are a multiple of 2^17 apart. */
export function chainOf(section: SectionId, slot: Slot): number {
  return (Math.imul(section, SECTION_STRIDE) + slot) & CHAIN_MASK;
}
