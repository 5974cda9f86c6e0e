import { type Clock, sleep } from '../../base/clock.ts';
import type { FairQueue } from '../../base/scheduler.ts';
import type { AllocId, Epoch, SectionId } from '../../model/ids.ts';
import { keysIn, type OwnedSectionRange } from '../counters/owned-sections.ts';
import type { SectionAllocator } from '../counters/section-allocator.ts';
import { type SealedSection, sizeBytesOf } from './holds.ts';
import {
  BATCH_BYTES,
  BATCH_SECTIONS_MAX,
  BATCH_SECTIONS_MIN,
  BATCH_WATCHERS,
  PAUSE_MS_PER_WATCHER,
  PULL_LIMIT_MS,
  SEALING_MAX_MS,
} from './limits.ts';

/** How long sealed counters stay available after the next epoch has begun and the last of them was fetched. */
const KEEP_MS = 1_000;
/**
 * Approximate size of one message. The successor checks a message in one turn, which should take about a millisecond.
 */
const CHUNK_BYTES = 16 * 1024;
/** What a page or trailer counts beside its bytes, because its hash costs the successor as much as this many. */
const ITEM_BYTES = 128;
/** A pull of at most this many sections first copies the large ones slowly. A drain cannot afford that. */
const SLOW_COPY_SECTIONS_MAX = 4;
const SLOW_COPY_COUNTERS_MIN = 1_025;
const SLOW_COPY_CHUNK_BYTES = 4 * 1024;
/** What is left of a section after this many chunks is copied at full speed. */
const SLOW_COPY_CHUNKS_MAX = 64;
const PAUSE_AFTER_CHUNK_MS = 4;
/** Lets both nodes finish with the new table before the copy, and optimize the copy's code before the seal needs it. */
const PAUSE_AROUND_COPY_MS = 20;

/** A successor's request for counters. */
export interface Pull {
  readonly allocId: AllocId;
  readonly sections: readonly {
    readonly section: SectionId;
    readonly epoch: Epoch;
    readonly has: ReadonlyMap<number, Uint8Array>;
  }[];
}

export interface CounterChunk {
  readonly pages: readonly {
    readonly section: SectionId;
    readonly page: number;
    readonly bytes: Uint8Array;
    readonly isSparse?: boolean;
  }[];
  readonly sealed: readonly SealedSection[];
  readonly refused: readonly SectionId[];
}

/** Receives the chunks of one pull. */
export interface Sink {
  /** Resolves when there is room for more. */
  write(chunk: CounterChunk): Promise<void>;
  isCancelled(): boolean;
}

interface Kept {
  readonly sealed: SealedSection;
  readonly isRestored: boolean;
  /** A successor has fetched the complete counters. */
  isFetched: boolean;
}

/** An open section and the hashes of the pages that its successor has. */
interface Copied {
  readonly allocator: SectionAllocator;
  readonly sent: Map<number, Uint8Array>;
}

type PageSource = Pick<SealedSection, 'isSparse' | 'touchedPages' | 'copyPage' | 'hashOf'>;

interface HandoffSenderOptions {
  readonly clock: Clock;
  /** Spreads the work over turns of the event loop. */
  readonly turns: FairQueue;
  /** Returns the allocator of an opened section, which may be sealed. */
  readonly allocatorOf: (section: SectionId) => SectionAllocator | undefined;
  /** Whether a planned move takes the section to `allocId`. */
  readonly isLeavingTo: (section: SectionId, allocId: AllocId) => boolean;
  /** Seals an allocator synchronously and passes its counters to keep(). */
  readonly seal: (allocator: SectionAllocator) => void;
  /** Starts to release sealed allocators. */
  readonly release: (sealed: readonly SectionAllocator[]) => void;
  /** Resolves when few enough sealed sections wait for their release that another batch may be sealed. */
  readonly waitForReleases?: () => Promise<void>;
  /** Whether this AllocSvr itself has yet to install the section's counters. */
  readonly isAwaited?: (section: SectionId) => boolean;
  /** Called after retained counters are dropped, with the number of sections that no successor had fetched. */
  readonly onDropped: (unfetchedCount: number) => void;
}

/**
 * The owner's side of a handoff. For each batch of a pull, it copies the counters while still serving them, seals the
 * sections, releases them together, and then sends the changed pages and the digest. It retains sealed counters for a
 * while in case the successor's stream fails, and also offers the counters that a previous incarnation saved.
 */
export class HandoffSender {
  /** Counts the watches and long polls that move with a section. */
  watcherCountOf: (section: SectionId) => number = () => 0;
  readonly #options: HandoffSenderOptions;
  readonly #turns: FairQueue;
  readonly #kept = new Map<SectionId, Kept>();
  /** The retained sections whose next epoch has not begun. */
  readonly #unclaimed = new Map<SectionId, Kept>();
  /** The sealed sections of unfinished batches. */
  readonly #unreleased: SectionAllocator[] = [];
  #restoredCount = 0;
  /** Counts the sections that were fetched for the first time, to tell whether a successor is making progress. */
  #fetchedCount = 0;
  #openPullCount = 0;
  /** The watchers of the batches since the last pause. */
  #movedWatcherCount = 0;
  /** When a pull last began or ended. */
  #pulledAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: HandoffSenderOptions) {
    this.#options = options;
    this.#turns = options.turns;
  }

  /** Counters that this incarnation sealed and that no successor has completely fetched yet. */
  get unfetched(): SealedSection[] {
    return this.#keptWhere(({ isFetched, isRestored }) => !isFetched && !isRestored);
  }

  /** Whether the next epoch of some `unfetched` counters has begun, so that its owner is waiting for them. */
  get hasWaitingSuccessor(): boolean {
    return (
      this.#kept.size > this.#unclaimed.size && this.unfetched.some(({ section }) => !this.#unclaimed.has(section))
    );
  }

  /** Counters that must outlive this process. Until the next epoch begins, a successor that has them may stop too. */
  get unclaimed(): SealedSection[] {
    return this.#keptWhere(({ isFetched, sealed }) => !isFetched || this.#unclaimed.has(sealed.section));
  }

  /** Number of retained sections that a previous incarnation saved. */
  get restoredCount(): number {
    return this.#restoredCount;
  }

  /** Retains sealed or restored counters for the owner of the next epoch. */
  keep(sealed: SealedSection, { isRestored = false } = {}): void {
    const kept = { sealed, isRestored, isFetched: false };
    this.forget(sealed.section);
    this.#kept.set(sealed.section, kept);
    this.#unclaimed.set(sealed.section, kept);
    this.#restoredCount += Number(isRestored);
  }

  /** Stops retaining a section's counters. */
  forget(section: SectionId): void {
    if (this.#kept.get(section)?.isRestored) this.#restoredCount -= 1;
    this.#kept.delete(section);
    this.#unclaimed.delete(section);
  }

  /** Applies the epochs of a newer table, which differs from the previous one only in `changed`. */
  adopted(epochOf: (section: SectionId) => Epoch, changed: readonly OwnedSectionRange[]): void {
    // After a restart, one table may begin the next epoch of every section, and adopting it has used up this turn.
    if (this.#restoredCount > BATCH_SECTIONS_MAX) this.#turns.enqueue(() => this.#claim(epochOf, changed));
    else this.#claim(epochOf, changed);
  }

  #claim(epochOf: (section: SectionId) => Epoch, changed: readonly OwnedSectionRange[]): void {
    const claimed: Kept[] = [];
    for (const section of keysIn(this.#unclaimed, changed)) {
      const kept = this.#unclaimed.get(section);
      if (kept === undefined || epochOf(section) <= kept.sealed.epoch) continue;
      this.#unclaimed.delete(section);
      claimed.push(kept);
    }
    this.#dropLater(claimed);
  }

  /** Returns the retained counters of an epoch that this or a previous incarnation sealed. */
  take(section: SectionId, epoch: Epoch): SealedSection | undefined {
    const sealed = this.#kept.get(section)?.sealed;
    return sealed?.epoch === epoch ? sealed : undefined;
  }

  /** The next owner has KEEP_MS to fetch the counters, and longer for as long as it keeps fetching. */
  #dropLater(claimed: readonly Kept[]): void {
    if (claimed.length === 0) return;
    const { clock, isAwaited, onDropped } = this.#options;
    const fetchedCount = this.#fetchedCount;
    clock.after(KEEP_MS, () => {
      const waiting: Kept[] = [];
      let unfetchedCount = 0;
      for (const kept of claimed) {
        const { section, digest } = kept.sealed;
        if (this.#kept.get(section) !== kept) continue;
        const isNeeded = !kept.isFetched && digest !== undefined;
        if (isNeeded && (this.#fetchedCount > fetchedCount || isAwaited?.(section))) {
          waiting.push(kept);
          continue;
        }
        this.forget(section);
        if (isNeeded && !kept.isRestored) unfetchedCount += 1;
      }
      this.#dropLater(waiting);
      onDropped(unfetchedCount);
    });
  }

  /** Skips counters without a digest, which cannot be handed off. */
  #keptWhere(isWanted: (kept: Kept) => boolean): SealedSection[] {
    const wanted: SealedSection[] = [];
    for (const kept of this.#kept.values())
      if (isWanted(kept) && kept.sealed.digest !== undefined) wanted.push(kept.sealed);
    return wanted;
  }

  /** Starts to release the sections that pulls have sealed so far, without waiting for the rest of their batches. */
  releaseSealed(): void {
    this.#options.release(this.#unreleased.splice(0));
  }

  /** When the last pull ended, or when the successor will abandon an open one. A firewall may hide that from us. */
  get pullsEndAtMs(): number {
    return this.#pulledAtMs + (this.#openPullCount > 0 ? PULL_LIMIT_MS : 0);
  }

  async pull(request: Pull, sink: Sink): Promise<void> {
    this.#countPull(1);
    await this.#serve(request, sink).finally(() => this.#countPull(-1));
  }

  /** Seals and releases leaving sections that nobody pulls, while `isDue` holds. Resolves with their number. */
  async releaseUnpulled(sections: Iterable<SectionId>, isDue: () => boolean): Promise<number> {
    let count = 0;
    for (const section of sections) {
      await this.#turns.admit();
      if (!isDue()) break;
      const allocator = this.#options.allocatorOf(section);
      if (!allocator?.isOpen) continue;
      this.#options.seal(allocator);
      count += 1;
      if (this.#unreleased.push(allocator) < BATCH_SECTIONS_MAX) continue;
      this.releaseSealed();
      await this.#options.waitForReleases?.();
    }
    this.releaseSealed();
    return count;
  }

  #countPull(change: number): void {
    this.#openPullCount += change;
    this.#pulledAtMs = this.#options.clock.nowMs();
  }

  async #serve({ allocId, sections }: Pull, sink: Sink): Promise<void> {
    const writer = new ChunkWriter(sink, this.#turns, (sealed) => this.#markFetched(sealed));
    const live: Copied[] = [];
    for (const { section, epoch, has } of sections) {
      const kept = this.take(section, epoch);
      const allocator = this.#options.allocatorOf(section);
      if (kept !== undefined) await writer.addSealed(kept, new Map(has));
      else if (allocator?.epoch === epoch && allocator.isOpen && this.#options.isLeavingTo(section, allocId))
        live.push({ allocator, sent: new Map(has) });
      else writer.refuse(section);
      await this.#turns.admit();
    }
    await writer.flush();
    if (sections.length <= SLOW_COPY_SECTIONS_MAX)
      for (const each of live)
        if (each.allocator.residentUidCount >= SLOW_COPY_COUNTERS_MIN) await this.#copySlowly(each, writer);
    for (let first = 0; first < live.length && !sink.isCancelled();) {
      if (this.#movedWatcherCount >= BATCH_WATCHERS) {
        await sleep(this.#options.clock, Math.ceil(this.#movedWatcherCount * PAUSE_MS_PER_WATCHER));
        this.#movedWatcherCount = 0;
      }
      await this.#options.waitForReleases?.();
      const batch = await this.#copyBatch(live.slice(first, first + BATCH_SECTIONS_MAX), writer);
      if (!sink.isCancelled()) await this.#sealBatch(batch, allocId, writer);
      first += batch.length;
    }
  }

  /** Leaves most of both nodes' time to their calls. The batch then sends only the pages that changed meanwhile. */
  async #copySlowly({ allocator: { section, counters }, sent }: Copied, writer: ChunkWriter): Promise<void> {
    const { clock } = this.#options;
    await sleep(clock, PAUSE_AROUND_COPY_MS);
    let chunkCount = 0;
    for (const page of counters.touchedPages()) {
      if (writer.sink.isCancelled() || chunkCount === SLOW_COPY_CHUNKS_MAX) return;
      writer.addPage({ section, page }, counters, sent);
      if (writer.sizeBytes < SLOW_COPY_CHUNK_BYTES) continue;
      chunkCount += 1;
      await writer.flush();
      await sleep(clock, PAUSE_AFTER_CHUNK_MS);
    }
    await writer.flush();
    await sleep(clock, PAUSE_AROUND_COPY_MS);
  }

  /** Copies the first sections until the batch is full. They are still served, so pages may change after their copy. */
  async #copyBatch(live: readonly Copied[], writer: ChunkWriter): Promise<readonly Copied[]> {
    const batch: Copied[] = [];
    let sizeBytes = 0;
    for (const each of live) {
      if (batch.length >= BATCH_SECTIONS_MIN && sizeBytes >= BATCH_BYTES) break;
      sizeBytes += await writer.addPages(each.allocator.section, each.allocator.counters, each.sent);
      batch.push(each);
      this.#movedWatcherCount += this.watcherCountOf(each.allocator.section);
      await this.#turns.admit();
      if (this.#movedWatcherCount >= BATCH_WATCHERS) break;
    }
    await writer.flush();
    return batch;
  }

  async #sealBatch(batch: readonly Copied[], allocId: AllocId, writer: ChunkWriter): Promise<void> {
    const { clock } = this.#options;
    const leaving: Copied[] = [];
    let sinceMs = clock.nowMs();
    for (const each of batch) {
      const { allocator } = each;
      // Check again after the waits, because the move may have been cancelled or the section lost.
      if (allocator.isOpen && this.#options.isLeavingTo(allocator.section, allocId)) {
        // Seal with no await after the check. The counters are then final, so the pages sent next match the digest.
        this.#options.seal(allocator);
        this.#unreleased.push(allocator);
        leaving.push(each);
      } else writer.refuse(allocator.section);
      await this.#turns.admit();
      if (clock.nowMs() - sinceMs >= SEALING_MAX_MS) {
        await this.#handOver(leaving.splice(0), writer);
        sinceMs = clock.nowMs();
      }
      // Without its successor, the rest of the batch would only pause.
      if (writer.sink.isCancelled()) break;
    }
    await this.#handOver(leaving, writer);
  }

  /** Releases sealed sections, and sends their successor what it still lacks of them. */
  async #handOver(leaving: readonly Copied[], writer: ChunkWriter): Promise<void> {
    this.releaseSealed();
    for (const { allocator, sent } of leaving) {
      // Only the retained copy has the holds.
      await writer.addSealed(this.take(allocator.section, allocator.epoch) ?? allocator.sealedCounters(), sent);
      await this.#turns.admit();
    }
    await writer.flush();
  }

  #markFetched(sealed: SealedSection): void {
    const kept = this.#kept.get(sealed.section);
    if (kept?.sealed !== sealed || kept.isFetched) return;
    kept.isFetched = true;
    this.#fetchedCount += 1;
  }
}

/** Packs the pages, trailers and refusals of many sections into messages of about CHUNK_BYTES. */
class ChunkWriter {
  readonly sink: Sink;
  readonly #turns: FairQueue;
  readonly #onSent: (sealed: SealedSection) => void;
  #chunk = emptyChunk();
  #sizeBytes = 0;

  constructor(sink: Sink, turns: FairQueue, onSent: (sealed: SealedSection) => void) {
    this.sink = sink;
    this.#turns = turns;
    this.#onSent = onSent;
  }

  /** The size of the chunk that has not been sent yet. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Adds a page if it differs from `sent`, records it there, and returns the bytes that it added. */
  addPage(
    { section, page }: { readonly section: SectionId; readonly page: number },
    counters: PageSource,
    sent: Map<number, Uint8Array>,
  ): number {
    if (sent.has(page) && isSame(sent.get(page), counters.hashOf(page))) return 0;
    const { bytes, hash } = counters.copyPage(page);
    sent.set(page, hash);
    this.#chunk.pages.push({ section, page, bytes, isSparse: counters.isSparse === true });
    this.#sizeBytes += ITEM_BYTES + bytes.length;
    return bytes.length;
  }

  /** Does addPage() for all pages, and sends each chunk that is full. */
  async addPages(section: SectionId, counters: PageSource, sent: Map<number, Uint8Array>): Promise<number> {
    let sizeBytes = 0;
    for (const page of counters.touchedPages()) {
      if (this.sink.isCancelled()) break;
      sizeBytes += this.addPage({ section, page }, counters, sent);
      if (this.#sizeBytes >= CHUNK_BYTES) await this.flush();
    }
    return sizeBytes;
  }

  /** Adds the remaining pages of final counters, followed by their trailer. */
  async addSealed(sealed: SealedSection, sent: Map<number, Uint8Array>): Promise<void> {
    await this.addPages(sealed.section, sealed, sent);
    this.#chunk.sealed.push(sealed);
    this.#sizeBytes += ITEM_BYTES + sizeBytesOf(sealed.holds);
    if (this.#sizeBytes >= CHUNK_BYTES) await this.flush();
  }

  refuse(section: SectionId): void {
    this.#chunk.refused.push(section);
  }

  async flush(): Promise<void> {
    const chunk = this.#chunk;
    [this.#chunk, this.#sizeBytes] = [emptyChunk(), 0];
    if (chunk.pages.length + chunk.sealed.length + chunk.refused.length === 0 || this.sink.isCancelled()) return;
    await this.sink.write(chunk);
    if (!this.sink.isCancelled()) for (const sealed of chunk.sealed) this.#onSent(sealed);
    await this.#turns.admit();
  }
}

function emptyChunk(): { readonly [Field in keyof CounterChunk]: CounterChunk[Field][number][] } {
  return { pages: [], sealed: [], refused: [] };
}

function isSame(one: Uint8Array | undefined, other: Uint8Array): boolean {
  return one === other || (one !== undefined && Buffer.compare(one, other) === 0);
}
