import { assert } from '../../base/assert.ts';
import { type Entry, type Index, sizeOf, type Term } from '../../raft/types.ts';
import { CorruptionError } from './errors.ts';
import type { LogStart } from './layout.ts';
import { CHAIN_START, decodeChunk, encodeChunk } from './log-chunk.ts';

/** Maximum size of the cached entries. Older chunks are read from disk on demand. */
const CACHE_BYTES_MAX = 64 * 1024 * 1024;
/** Maximum chunks removed by one write, which keeps its turn short. The next writes remove the rest. */
export const COMPACT_CHUNKS_MAX = 64;
/** References to compacted chunks are dropped once there are this many and they fill half of the list. */
const TRIM_AT = 1_024;

/** The start of an empty log, as on a joining member. */
export const EMPTY_LOG_START: LogStart = { firstIndex: 1, termBefore: 0, hashBefore: CHAIN_START };

/** Refers to the chunk with the entries [firstIndex, lastIndex]. */
export interface ChunkRef {
  readonly firstIndex: Index;
  readonly lastIndex: Index;
  readonly hash: Uint8Array;
}

/** An append that is prepared but not yet on disk. */
export interface LogChange {
  readonly bytes: Uint8Array;
  readonly added: ChunkRef;
  /** The chunks that `added` replaces. One of them may have the same key as `added`. */
  readonly removed: readonly ChunkRef[];
  readonly entries: readonly Entry[];
  /** The last index that the change leaves intact. */
  readonly keptTo: Index;
}

/** A compaction that is prepared but not yet on disk. */
export interface Compaction {
  readonly removed: readonly ChunkRef[];
  readonly start: LogStart;
}

/** An in-memory index of the log's contiguous chunks, with a cache of the newest entries. */
export class ChunkedLog {
  readonly #readChunk: (firstIndex: Index) => Uint8Array | undefined;
  #start: LogStart;
  /** The chunks before #head have been compacted. */
  #chunks: ChunkRef[] = [];
  #head = 0;
  #cache: EntryCache;
  /** The last chunk read from disk, so that consecutive entries cost one read. A replaced chunk has a new ChunkRef. */
  #lastRead: { readonly chunk: ChunkRef; readonly entries: readonly Entry[] } | undefined;

  constructor(readChunk: (firstIndex: Index) => Uint8Array | undefined, start: LogStart = EMPTY_LOG_START) {
    this.#readChunk = readChunk;
    this.#start = start;
    this.#cache = new EntryCache({ firstIndex: start.firstIndex, maxBytes: CACHE_BYTES_MAX });
  }

  get firstIndex(): Index {
    return this.#start.firstIndex;
  }

  get lastIndex(): Index {
    return this.#last?.lastIndex ?? this.#start.firstIndex - 1;
  }

  /** The hash of the last chunk, or the hash before the log if it is empty. */
  get lastHash(): Uint8Array {
    return this.#last?.hash ?? this.#start.hashBefore;
  }

  /** The chunks in log order. */
  get chunks(): readonly ChunkRef[] {
    return this.#chunks.slice(this.#head);
  }

  /** The hash of the chunk that ends at `index`, including the last compacted chunk. `undefined` if none ends there. */
  hashAt(index: Index): Uint8Array | undefined {
    if (index === this.#start.firstIndex - 1) return this.#start.hashBefore;
    const chunk = this.#chunkOf(index);
    return chunk?.lastIndex === index ? chunk.hash : undefined;
  }

  /** Returns `undefined` outside [firstIndex - 1, lastIndex]. */
  termAt(index: Index): Term | undefined {
    return index === this.#start.firstIndex - 1 ? this.#start.termBefore : this.entryAt(index)?.term;
  }

  /** Returns `undefined` outside [firstIndex, lastIndex]. */
  entryAt(index: Index): Entry | undefined {
    if (index >= this.#cache.firstIndex) return this.#cache.get(index);
    const chunk = this.#chunkOf(index);
    return chunk === undefined ? undefined : this.#read(chunk)[index - chunk.firstIndex];
  }

  /** Adds the next chunk read from disk. Throws CorruptionError for a gap, a broken chain or a bad checksum. */
  load(firstIndex: Index, bytes: Uint8Array): void {
    if (firstIndex < this.firstIndex)
      throw new CorruptionError(`the log begins at ${this.firstIndex}, but there is a chunk ${firstIndex}`);
    if (firstIndex !== this.lastIndex + 1)
      throw new CorruptionError(`the log has a hole: entry ${this.lastIndex} is followed by ${firstIndex}`);
    const chunk = decodeChunk(bytes, firstIndex);
    if (!Buffer.from(chunk.previousHash).equals(this.lastHash))
      throw new CorruptionError(`log chunk ${firstIndex} does not follow the one before it`);
    this.#add({ firstIndex, lastIndex: firstIndex + chunk.entries.length - 1, hash: chunk.hash }, chunk.entries);
  }

  /** Prepares an append that replaces the log from the first entry's index on. */
  prepare(entries: readonly Entry[]): LogChange {
    const first = entries[0];
    assert(
      first !== undefined && first.index >= this.firstIndex && first.index <= this.lastIndex + 1,
      'appends are contiguous',
    );
    // Search from the end, because most appends replace nothing.
    let keptCount = this.#chunks.length;
    while (keptCount > this.#head && (this.#chunks[keptCount - 1]?.lastIndex ?? 0) >= first.index) keptCount -= 1;
    const removed = this.#chunks.slice(keptCount);
    const cut = removed[0];
    // After a conflict inside a chunk, its surviving entries are rewritten in one chunk with the new entries.
    const kept = cut === undefined ? [] : this.#read(cut).slice(0, first.index - cut.firstIndex);
    const all = [...kept, ...entries];
    const before = keptCount > this.#head ? this.#chunks[keptCount - 1]?.hash : undefined;
    const { bytes, hash } = encodeChunk(all, before ?? this.#start.hashBefore);
    const firstIndex = first.index - kept.length;
    return {
      bytes,
      added: { firstIndex, lastIndex: firstIndex + all.length - 1, hash },
      removed,
      entries: all,
      keptTo: first.index - 1,
    };
  }

  /** Applies a prepared append once it is on disk. */
  commit({ added, removed, entries }: LogChange): void {
    this.#chunks.length -= removed.length;
    this.#cache.cutFrom(added.firstIndex);
    this.#add(added, entries);
  }

  /** Prepares the removal of the chunks entirely within [firstIndex, to]. Returns `undefined` if there are none. */
  prepareCompaction(to: Index): Compaction | undefined {
    let end = this.#head;
    while (end - this.#head < COMPACT_CHUNKS_MAX && (this.#chunks[end]?.lastIndex ?? Infinity) <= to) end += 1;
    const last = end > this.#head ? this.#chunks[end - 1] : undefined;
    if (last === undefined) return undefined;
    const termBefore = this.termAt(last.lastIndex);
    assert(termBefore !== undefined, 'the last entry of a chunk has a term');
    return {
      removed: this.#chunks.slice(this.#head, end),
      start: { firstIndex: last.lastIndex + 1, termBefore, hashBefore: last.hash },
    };
  }

  /** Applies a prepared compaction once it is on disk. */
  commitCompaction({ removed, start }: Compaction): void {
    this.#head += removed.length;
    this.#start = start;
    this.#cache.cutBefore(start.firstIndex);
    this.#lastRead = undefined;
    if (this.#head < TRIM_AT || this.#head < this.#chunks.length / 2) return;
    this.#chunks = this.#chunks.slice(this.#head);
    this.#head = 0;
  }

  /** Resets to an empty log at `start`, once the log on disk has been emptied. */
  restart(start: LogStart): void {
    this.#start = start;
    this.#chunks = [];
    this.#head = 0;
    this.#cache = new EntryCache({ firstIndex: start.firstIndex, maxBytes: CACHE_BYTES_MAX });
    this.#lastRead = undefined;
  }

  get #last(): ChunkRef | undefined {
    return this.#chunks.length > this.#head ? this.#chunks.at(-1) : undefined;
  }

  #add(chunk: ChunkRef, entries: readonly Entry[]): void {
    this.#chunks.push(chunk);
    this.#cache.add(entries);
  }

  /** Returns a chunk's entries, from the cache if it has all of them. */
  #read(chunk: ChunkRef): readonly Entry[] {
    if (chunk.firstIndex >= this.#cache.firstIndex) {
      const entries: Entry[] = [];
      for (let index = chunk.firstIndex; index <= chunk.lastIndex; index += 1) {
        const entry = this.#cache.get(index);
        assert(entry !== undefined, 'the cache has everything from its first index on');
        entries.push(entry);
      }
      return entries;
    }
    if (this.#lastRead?.chunk === chunk) return this.#lastRead.entries;
    const bytes = this.#readChunk(chunk.firstIndex);
    if (bytes === undefined) throw new CorruptionError(`log chunk ${chunk.firstIndex} is gone`);
    const { entries, hash } = decodeChunk(bytes, chunk.firstIndex);
    if (!Buffer.from(hash).equals(chunk.hash))
      throw new CorruptionError(`log chunk ${chunk.firstIndex} is not the one that was written`);
    this.#lastRead = { chunk, entries };
    return entries;
  }

  #chunkOf(index: Index): ChunkRef | undefined {
    let low = this.#head;
    let high = this.#chunks.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if ((this.#chunks[middle]?.firstIndex ?? 0) <= index) low = middle;
      else high = middle - 1;
    }
    const chunk = low >= this.#head && low < this.#chunks.length ? this.#chunks[low] : undefined;
    return chunk !== undefined && index >= chunk.firstIndex && index <= chunk.lastIndex ? chunk : undefined;
  }
}

/** Caches the newest entries of a log, up to `maxBytes`. It has every entry from `firstIndex` on. */
class EntryCache {
  readonly #maxBytes: number;
  readonly #entries = new Map<Index, Entry>();
  #firstIndex: Index;
  #lastIndex: Index;
  #bytes = 0;

  constructor({ firstIndex, maxBytes }: { readonly firstIndex: Index; readonly maxBytes: number }) {
    this.#maxBytes = maxBytes;
    this.#firstIndex = firstIndex;
    this.#lastIndex = firstIndex - 1;
  }

  /** The lowest cached index, or an index beyond the log if the cache is empty. */
  get firstIndex(): Index {
    return this.#firstIndex;
  }

  get(index: Index): Entry | undefined {
    return this.#entries.get(index);
  }

  /** Appends entries and evicts the oldest to fit the limit. The last entry always stays. */
  add(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#entries.set(entry.index, entry);
      this.#bytes += sizeOf(entry);
      this.#lastIndex = entry.index;
    }
    while (this.#bytes > this.#maxBytes && this.#firstIndex < this.#lastIndex) this.#evict(this.#firstIndex++);
  }

  /** Drops the entries from `index` on, which were replaced. */
  cutFrom(index: Index): void {
    for (let at = index; at <= this.#lastIndex; at += 1) this.#evict(at);
    this.#firstIndex = Math.min(this.#firstIndex, index);
    this.#lastIndex = Math.min(this.#lastIndex, index - 1);
  }

  /** Drops the entries before `index`, which were compacted. */
  cutBefore(index: Index): void {
    while (this.#firstIndex < index) this.#evict(this.#firstIndex++);
    this.#lastIndex = Math.max(this.#lastIndex, index - 1);
  }

  #evict(index: Index): void {
    const entry = this.#entries.get(index);
    if (entry === undefined) return;
    this.#entries.delete(index);
    this.#bytes -= sizeOf(entry);
  }
}
