import { assert } from '../../base/assert.js';
import { type Clock, sleep } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { backoffMs, type Random } from '../../base/random.js';
import { type Epoch, type SectionId, type Seq, toSectionId } from '../../model/ids.js';
import type { Handoff, IncomingRange } from '../../model/window.js';
import type { SealedCounters } from '../counters/counters.js';
import { checkPage, type CounterPage, digestOf, hashPage, KEY_PAGES, type PageFormat, slotCountOf, UID_PAGES } from '../counters/page.js';

/** The sections of one pull are sealed together, so a smaller pull pauses each of them for less time. */
const SECTIONS_PER_PULL = 32;
/** How long a released section waits for its counters. It then starts from the trueMax in the release. */
export const INSTALL_LIMIT_MS = 1_000;
/** Timeout of one stream, so that a hanging owner cannot block other handoffs for ever. */
const PULL_LIMIT_MS = 10_000;
const RETRY_BASE_MS = 20;
const RETRY_MAX_MS = 250;

/** One section of a pull. */
export interface PullSection {
  readonly section: SectionId;
  readonly epoch: Epoch;
  /** Hashes of the pages already received. */
  readonly has: ReadonlyMap<number, Uint8Array>;
}

interface PulledPage {
  readonly section: SectionId;
  readonly page: number;
  readonly bytes: Uint8Array;
}

/** The untrusted summary that follows a section's pages. */
interface Trailer {
  readonly epoch: Epoch;
  readonly defaultSeq: Seq;
  readonly trueMax: Seq;
  readonly digest: string | undefined;
}

interface PulledTrailer extends Trailer {
  readonly section: SectionId;
}

interface PullHandlers {
  onPages(pages: readonly PulledPage[]): void;
  onSealed(seals: readonly PulledTrailer[]): void;
}

/** Pulls over one stream from the owner at `address`. Resolves when it ends, or rejects with a SeqError. */
export type PullCounters = (address: string, wanted: readonly PullSection[], handlers: PullHandlers, signal: AbortSignal) => Promise<void>;

interface HandoffReceiverOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly pull: PullCounters;
  /** How many slots a section has. */
  readonly uidCountOf: (section: SectionId) => number;
  /** By default every section is a uid section. */
  readonly isKeySection?: ((section: SectionId) => boolean) | undefined;
  /** Reports a failed stream for logging. */
  readonly onStreamError: (address: string, error: SeqError) => void;
}

/**
 * The successor's side of a handoff. It copies the counters of incoming sections over one stream per owner, and returns
 * a copy only if it matches the committed digest (allocation rule 16).
 */
export class HandoffReceiver {
  readonly #options: HandoffReceiverOptions;
  readonly #assemblers = new Map<SectionId, CounterAssembler>();
  /** A range may hold very many unused sections, so it is never expanded. */
  #incoming: readonly IncomingRange[] = [];
  readonly #pulling = new Map<string, Promise<void>>();
  /** Callbacks that wait for a section's trailer. */
  readonly #trailerWaiters = new Map<SectionId, () => void>();
  readonly #stopped = new AbortController();

  constructor(options: HandoffReceiverOptions) {
    this.#options = options;
  }

  /** Starts to pull the newest table's incoming sections. Drops the copies of other sections unless `isAwaited`. */
  expect(incoming: readonly IncomingRange[], isAwaited: (section: SectionId) => boolean): void {
    this.#incoming = incoming;
    for (const [section, { epoch }] of this.#assemblers) {
      const covers = (range: IncomingRange): boolean => section >= range.firstSection && section < range.firstSection + range.sectionCount;
      if (!isAwaited(section) && incoming.find(covers)?.epoch !== epoch) this.#assemblers.delete(section);
    }
    for (const { fromAddress } of incoming) this.#start(fromAddress);
  }

  /**
   * Returns the counters that match `handoff`, or `undefined` if they do not arrive within INSTALL_LIMIT_MS, in which
   * case the section starts from its base for good. The receiver drops its copy either way.
   */
  async take(section: SectionId, handoff: Handoff, fromAddress: string | undefined): Promise<SealedCounters | undefined> {
    const { clock, random } = this.#options;
    const deadlineMs = clock.nowMs() + INSTALL_LIMIT_MS;
    try {
      for (let attempt = 0; !this.#stopped.signal.aborted; attempt += 1) {
        const ready = this.#verifiedCopy(section, handoff);
        if (ready !== undefined) return ready;
        // A complete copy that does not match the committed digest is useless.
        if (this.#isComplete(section, handoff.epoch)) this.#assemblers.delete(section);
        const leftMs = deadlineMs - clock.nowMs();
        if (leftMs <= 0 || fromAddress === undefined) return undefined;
        // Back off, so that an owner that sends useless counters is not polled in a tight loop.
        const pauseMs = attempt === 0 ? 0 : backoffMs(random, { attempt, baseMs: RETRY_BASE_MS, maxMs: RETRY_MAX_MS });
        if (attempt > 0) await sleep(clock, Math.min(leftMs, pauseMs), this.#stopped.signal);
        await this.#fetch(fromAddress, section, handoff, { attempt, leftMs: leftMs - pauseMs });
      }
      return undefined;
    } finally {
      this.#assemblers.delete(section);
    }
  }

  stop(): void {
    this.#stopped.abort(new SeqError('CLOSED', 'the AllocSvr is stopping'));
  }

  /** Only the digest authenticates counters. Their origin proves nothing. */
  #verifiedCopy(section: SectionId, { epoch, digest }: Handoff): SealedCounters | undefined {
    const assembler = this.#assemblers.get(section);
    return assembler?.epoch === epoch && assembler.isComplete && assembler.digest === digest ? assembler : undefined;
  }

  /** Fetches one released section, by waiting for the current stream or by opening another. */
  async #fetch(address: string, section: SectionId, { epoch }: Handoff, { attempt, leftMs }: { attempt: number; leftMs: number }): Promise<void> {
    const { clock } = this.#options;
    const limit = new AbortController();
    const cancel = clock.after(leftMs, () => limit.abort());
    try {
      const running = this.#pulling.get(address);
      // The stream may continue with other sections, so wait only for this section's trailer.
      const completed = new Promise<void>((resolve) => this.#trailerWaiters.set(section, resolve));
      if (running !== undefined && attempt === 0) await Promise.race([running, completed, sleep(clock, leftMs, limit.signal)]);
      else await this.#pullOnce(address, [{ section, epoch }], AbortSignal.any([limit.signal, this.#stopped.signal]));
    } finally {
      cancel();
      this.#trailerWaiters.delete(section);
    }
  }

  #start(address: string): void {
    if (this.#pulling.has(address) || this.#stopped.signal.aborted) return;
    const running = this.#pullAll(address).finally(() => this.#pulling.delete(address));
    this.#pulling.set(address, running);
  }

  /** Pulls all incoming sections of one owner in batches, and retries a failed batch. */
  async #pullAll(address: string): Promise<void> {
    const { clock, random } = this.#options;
    for (let attempt = 0; !this.#stopped.signal.aborted; ) {
      const missing = this.#nextPull(address);
      if (missing.length === 0) return;
      const succeeded = await this.#pullOnce(address, missing, this.#stopped.signal);
      const isDone = succeeded && missing.every(({ section, epoch }) => this.#isComplete(section, epoch));
      attempt = isDone ? 0 : attempt + 1;
      if (!isDone) await sleep(clock, backoffMs(random, { attempt, baseMs: RETRY_BASE_MS, maxMs: RETRY_MAX_MS }), this.#stopped.signal);
    }
  }

  /** The first incoming sections of one owner whose counters are still missing. */
  #nextPull(address: string): readonly Omit<PullSection, 'has'>[] {
    const missing: Omit<PullSection, 'has'>[] = [];
    for (const { firstSection, sectionCount, epoch, fromAddress } of this.#incoming) {
      if (fromAddress !== address) continue;
      for (let offset = 0; offset < sectionCount; offset += 1) {
        const section = toSectionId(firstSection + offset);
        if (!this.#isComplete(section, epoch)) missing.push({ section, epoch });
        if (missing.length === SECTIONS_PER_PULL) return missing;
      }
    }
    return missing;
  }

  #isComplete(section: SectionId, epoch: Epoch): boolean {
    const assembler = this.#assemblers.get(section);
    return assembler?.epoch === epoch && assembler.isComplete;
  }

  /** Pulls over one stream. Returns false if it fails, but keeps the pages received so far. */
  async #pullOnce(
    address: string,
    sections: readonly { readonly section: SectionId; readonly epoch: Epoch }[],
    signal: AbortSignal,
  ): Promise<boolean> {
    const wanted = sections.map(({ section, epoch }) => ({ section, epoch, has: this.#hashesOf(section, epoch) }));
    const requested = new Map(sections.map(({ section, epoch }) => [section, epoch]));
    const limit = new AbortController();
    const cancel = this.#options.clock.after(PULL_LIMIT_MS, () => limit.abort());
    try {
      await this.#options.pull(
        address,
        wanted,
        {
          onPages: (pages) => {
            for (const page of pages) this.#addPage(page, requested.get(page.section));
          },
          onSealed: (seals) => {
            for (const seal of seals) this.#addTrailer(seal, requested.get(seal.section));
          },
        },
        AbortSignal.any([signal, limit.signal]),
      );
      return true;
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      if (!signal.aborted) this.#options.onStreamError(address, error);
      return false;
    } finally {
      cancel();
    }
  }

  /** Throws PROTOCOL for an unrequested or out-of-range page, which keeps memory bounded. */
  #addPage(page: PulledPage, epoch: Epoch | undefined): void {
    if (epoch === undefined) throw new SeqError('PROTOCOL', `received an unrequested page of section ${page.section}`);
    this.#assemble(page.section, epoch, (assembler) => assembler.add(page));
  }

  /** Throws PROTOCOL if the trailer does not match the pages before it. */
  #addTrailer(seal: PulledTrailer, epoch: Epoch | undefined): void {
    if (epoch === undefined) throw new SeqError('PROTOCOL', `received an unrequested trailer of section ${seal.section}`);
    this.#assemble(seal.section, epoch, (assembler) => assembler.end(seal));
    this.#trailerWaiters.get(seal.section)?.();
  }

  /** Applies `act` to the section's assembler. If `act` throws, the copy is dropped and starts again. */
  #assemble(section: SectionId, epoch: Epoch, act: (assembler: CounterAssembler) => void): void {
    const { uidCountOf, isKeySection } = this.#options;
    const known = this.#assemblers.get(section);
    const assembler =
      known?.epoch === epoch ? known : new CounterAssembler({ section, epoch, uidCount: uidCountOf(section), isKeySection: isKeySection?.(section) });
    this.#assemblers.set(section, assembler);
    try {
      act(assembler);
    } catch (error) {
      this.#assemblers.delete(section);
      throw error;
    }
  }

  #hashesOf(section: SectionId, epoch: Epoch): ReadonlyMap<number, Uint8Array> {
    const assembler = this.#assemblers.get(section);
    return new Map(assembler?.epoch === epoch ? [...assembler.touchedPages()].map((page) => [page, assembler.hashOf(page)]) : []);
  }
}

interface ReceivedPage extends CounterPage {
  /** The largest distance from the default on this page. */
  readonly distanceMax: bigint;
}

/**
 * Assembles and validates the counters of one (section, epoch) from another AllocSvr or a file. A page may be replaced
 * until the trailer arrives, and the result must then match the trailer's digest. The caller must still compare that
 * digest with the committed one.
 */
export class CounterAssembler implements SealedCounters {
  readonly section: SectionId;
  readonly epoch: Epoch;
  readonly uidCount: number;
  readonly isKeySection: boolean;
  readonly #format: PageFormat;
  readonly #pages = new Map<number, ReceivedPage>();
  #trailer: Trailer | undefined;

  constructor(options: {
    readonly section: SectionId;
    readonly epoch: Epoch;
    readonly uidCount: number;
    readonly isKeySection?: boolean | undefined;
  }) {
    this.section = options.section;
    this.epoch = options.epoch;
    this.uidCount = options.uidCount;
    this.isKeySection = options.isKeySection ?? false;
    this.#format = this.isKeySection ? KEY_PAGES : UID_PAGES;
  }

  /** Whether the trailer has arrived, after which the counters are immutable. */
  get isComplete(): boolean {
    return this.#trailer !== undefined;
  }

  get defaultSeq(): Seq {
    return this.#requiredTrailer.defaultSeq;
  }

  get trueMax(): Seq {
    return this.#requiredTrailer.trueMax;
  }

  get digest(): string | undefined {
    return this.#requiredTrailer.digest;
  }

  /** Adds or replaces a page. Throws PROTOCOL if it is invalid. */
  add({ page, bytes: given }: { readonly page: number; readonly bytes: Uint8Array }): void {
    if (this.#trailer !== undefined) throw this.#protocolError(`page ${page} after the trailer`);
    const slotCount = slotCountOf({ uidCount: this.uidCount, page }, this.#format);
    if (slotCount === 0) throw this.#protocolError(`page ${page} of ${Math.ceil(this.uidCount / this.#format.slotsPerPage)}`);
    const distanceMax = checkPage(given, slotCount, this.#format);
    // Copy the bytes, which may be a view that keeps a much larger buffer alive.
    const bytes = Uint8Array.from(given);
    this.#pages.set(page, { bytes, hash: hashPage(bytes), distanceMax });
  }

  /** Completes the counters. Throws PROTOCOL unless the trailer matches the pages. */
  end(trailer: Trailer): void {
    const { defaultSeq, trueMax, digest } = trailer;
    if (trailer.epoch !== this.epoch) throw this.#protocolError(`the trailer of epoch ${trailer.epoch}`);
    const distanceMax = [...this.#pages.values()].reduce((max, page) => (page.distanceMax > max ? page.distanceMax : max), 0n);
    if (defaultSeq + distanceMax > trueMax) throw this.#protocolError(`a counter ${defaultSeq + distanceMax} above its true maximum ${trueMax}`);
    const pages = [...this.#pages].sort(([one], [other]) => one - other);
    const found =
      pages.length === 0
        ? undefined
        : digestOf({ defaultSeq, uidCount: this.uidCount, hashes: pages.map(([page, { hash }]) => [page, hash]) }, this.#format);
    if (found !== digest) throw this.#protocolError(`counters with digest ${found ?? 'none'} instead of ${digest ?? 'none'}`);
    this.#trailer = trailer;
  }

  *touchedPages(): Generator<number> {
    yield* [...this.#pages.keys()].sort((one, other) => one - other);
  }

  copyPage(page: number): CounterPage {
    const known = this.#pages.get(page);
    assert(known !== undefined, 'only a received page is copied');
    return known;
  }

  hashOf(page: number): Uint8Array {
    return this.copyPage(page).hash;
  }

  get #requiredTrailer(): Trailer {
    assert(this.#trailer !== undefined, 'counters count only when they are completed');
    return this.#trailer;
  }

  #protocolError(what: string): SeqError {
    return new SeqError('PROTOCOL', `section ${this.section} at epoch ${this.epoch}: received ${what}`);
  }
}
