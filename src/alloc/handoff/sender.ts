import type { Clock } from '../../base/clock.js';
import type { AllocId, Epoch, SectionId } from '../../model/ids.js';
import type { SealedCounters } from '../counters/counters.js';
import type { SectionAllocator } from '../counters/section-allocator.js';

/** How long sealed counters stay available after the next epoch has begun. */
const KEEP_MS = 1_000;
/** Approximate size of one message. */
const CHUNK_BYTES = 64 * 1024;

/** A successor's request for counters. */
export interface Pull {
  readonly allocId: AllocId;
  readonly sections: readonly { readonly section: SectionId; readonly epoch: Epoch; readonly has: ReadonlyMap<number, Uint8Array> }[];
}

export interface CounterChunk {
  readonly pages: readonly { readonly section: SectionId; readonly page: number; readonly bytes: Uint8Array }[];
  readonly sealed: readonly SealedCounters[];
  readonly refused: readonly SectionId[];
}

/** Receives the chunks of one pull. */
export interface Sink {
  /** Resolves when there is room for more. */
  write(chunk: CounterChunk): Promise<void>;
  isCancelled(): boolean;
}

interface Kept {
  readonly sealed: SealedCounters;
  readonly isRestored: boolean;
  /** A successor has fetched the complete counters. */
  isFetched: boolean;
  /** The table has the section in a later epoch. */
  isClaimed: boolean;
}

interface HandoffSenderOptions {
  readonly clock: Clock;
  /** Returns the allocator of an opened section, which may be sealed. */
  readonly allocatorOf: (section: SectionId) => SectionAllocator | undefined;
  /** Whether a planned move takes the section to `allocId`. */
  readonly isLeavingTo: (section: SectionId, allocId: AllocId) => boolean;
  /** Seals the allocators synchronously and starts to release them. */
  readonly seal: (allocators: readonly SectionAllocator[]) => void;
  /** Called after retained counters are dropped. */
  readonly onDropped: () => void;
}

/**
 * The owner's side of a handoff. It copies the counters while still serving them, seals all sections of the pull at
 * once, and then sends the changed pages and the digest. It retains sealed counters for a while in case the successor's
 * stream fails, and also offers the counters that a previous incarnation saved.
 */
export class HandoffSender {
  readonly #options: HandoffSenderOptions;
  readonly #kept = new Map<SectionId, Kept>();

  constructor(options: HandoffSenderOptions) {
    this.#options = options;
  }

  /** Counters that this incarnation sealed and that no successor has completely fetched yet. */
  get unfetched(): SealedCounters[] {
    return this.#keptWhere(({ isFetched, isRestored }) => !isFetched && !isRestored);
  }

  /** Counters that must outlive this process. Until the next epoch begins, a successor that has them may stop too. */
  get unclaimed(): SealedCounters[] {
    return this.#keptWhere(({ isFetched, isClaimed }) => !isFetched || !isClaimed);
  }

  /** Number of retained sections that a previous incarnation saved. */
  get restoredCount(): number {
    return [...this.#kept.values()].filter(({ isRestored }) => isRestored).length;
  }

  /** Retains sealed or restored counters for the owner of the next epoch. */
  keep(sealed: SealedCounters, { isRestored = false } = {}): void {
    this.#kept.set(sealed.section, { sealed, isRestored, isFetched: false, isClaimed: false });
  }

  /** Applies the epochs of a newer table. Once the next epoch has begun, its owner has KEEP_MS to finish fetching. */
  adopted(epochOf: (section: SectionId) => Epoch): void {
    for (const [section, kept] of this.#kept) {
      if (kept.isClaimed || epochOf(section) <= kept.sealed.epoch) continue;
      kept.isClaimed = true;
      this.#options.clock.after(KEEP_MS, () => {
        if (this.#kept.get(section) !== kept) return;
        this.#kept.delete(section);
        this.#options.onDropped();
      });
    }
  }

  /** Returns the retained counters of an epoch that this or a previous incarnation sealed. */
  take(section: SectionId, epoch: Epoch): SealedCounters | undefined {
    const sealed = this.#kept.get(section)?.sealed;
    return sealed?.epoch === epoch ? sealed : undefined;
  }

  /** Skips counters without a digest, which cannot be handed off. */
  #keptWhere(isWanted: (kept: Kept) => boolean): SealedCounters[] {
    const wanted = [...this.#kept.values()].filter(isWanted);
    return wanted.map(({ sealed }) => sealed).filter(({ digest }) => digest !== undefined);
  }

  async pull({ allocId, sections }: Pull, sink: Sink): Promise<void> {
    const live: { readonly allocator: SectionAllocator; readonly sent: Map<number, Uint8Array> }[] = [];
    const refused: SectionId[] = [];
    for (const { section, epoch, has } of sections) {
      const kept = this.take(section, epoch);
      const allocator = this.#options.allocatorOf(section);
      if (kept !== undefined) await this.#send(sink, kept, has);
      else if (allocator?.epoch === epoch && allocator.isOpen && this.#options.isLeavingTo(section, allocId))
        live.push({ allocator, sent: new Map(has) });
      else refused.push(section);
    }
    if (refused.length > 0) await sink.write({ pages: [], sealed: [], refused });
    // The sections are still served, so pages that change after this copy are sent again below.
    for (const { allocator, sent } of live) {
      await this.#sendPages(sink, allocator.section, allocator.counters, sent);
      // Thousands of keys fit one message, so #sendPages() may not have yielded.
      if (allocator.counters.isKeySection) await this.#nextTurn();
    }
    if (sink.isCancelled() || live.length === 0) return;
    // Check again after the waits, because the move may have been cancelled or the section lost.
    const leaving = live.filter(({ allocator }) => allocator.isOpen && this.#options.isLeavingTo(allocator.section, allocId));
    // Seal with no await after the check. The counters are then final, so the pages sent next match the digest.
    this.#options.seal(leaving.map(({ allocator }) => allocator));
    for (const { allocator, sent } of leaving) await this.#send(sink, allocator.sealedCounters(), sent);
    const lost = live.filter((each) => !leaving.includes(each)).map(({ allocator }) => allocator.section);
    if (lost.length > 0) await sink.write({ pages: [], sealed: [], refused: lost });
  }

  async #send(sink: Sink, sealed: SealedCounters, sent: ReadonlyMap<number, Uint8Array>): Promise<void> {
    await this.#sendPages(sink, sealed.section, sealed, new Map(sent));
    await sink.write({ pages: [], sealed: [sealed], refused: [] });
    const kept = this.#kept.get(sealed.section);
    if (kept?.sealed === sealed && !sink.isCancelled()) kept.isFetched = true;
  }

  /** Sends the pages that differ from `sent` and records them there. Yields to the event loop between messages. */
  async #sendPages(
    sink: Sink,
    section: SectionId,
    counters: Pick<SealedCounters, 'touchedPages' | 'copyPage' | 'hashOf'>,
    sent: Map<number, Uint8Array>,
  ): Promise<void> {
    let pages: { section: SectionId; page: number; bytes: Uint8Array }[] = [];
    let sizeBytes = 0;
    for (const page of counters.touchedPages()) {
      if (sent.has(page) && isSame(sent.get(page), counters.hashOf(page))) continue;
      const { bytes, hash } = counters.copyPage(page);
      sent.set(page, hash);
      pages.push({ section, page, bytes });
      sizeBytes += bytes.length;
      if (sizeBytes < CHUNK_BYTES) continue;
      await sink.write({ pages, sealed: [], refused: [] });
      if (sink.isCancelled()) return;
      [pages, sizeBytes] = [[], 0];
      await this.#nextTurn();
    }
    if (pages.length > 0) await sink.write({ pages, sealed: [], refused: [] });
  }

  #nextTurn(): Promise<void> {
    return new Promise((resolve) => this.#options.clock.defer(resolve));
  }
}

function isSame(one: Uint8Array | undefined, other: Uint8Array): boolean {
  return one === other || (one !== undefined && Buffer.compare(one, other) === 0);
}
