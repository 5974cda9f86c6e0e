import { assert } from '../../base/assert.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { type Epoch, type SectionId, type Seq, toSectionId } from '../../model/ids.ts';
import type { IncomingRange, WindowRange } from '../../model/window.ts';
import { rangeAt } from '../counters/owned-sections.ts';
import { checkPage, type CounterPage, digestOf, formatOf, hashPage, slotCountOf } from '../counters/page.ts';
import type { SectionHolds } from '../readers/section-holds.ts';
import { fitsCounters, type SealedSection } from './holds.ts';
import { BATCH_BYTES, BATCH_SECTIONS_MAX, BATCH_SECTIONS_MIN, PULL_LIMIT_MS } from './limits.ts';

/**
 * How long a released section waits for its counters while their holder delivers none. It then starts from the trueMax
 * in the release.
 */
export const INSTALL_LIMIT_MS = 1_000;
/** That wait is counted in timer ticks, so that a pause of this process does not count against the holder. */
const TICK_MS = 100;
/** The size that a pull aims at. */
const PULL_BYTES = 8 * BATCH_BYTES;
/** The most by which a pull may be larger than the previous one, whose sections may not have been typical. */
const PULL_GROWTH_MAX = 4;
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
  /** Whether the page is one of SPARSE_UID_PAGES. */
  readonly isSparse?: boolean | undefined;
}

/** The untrusted summary that follows a section's pages. */
interface Trailer {
  readonly epoch: Epoch;
  readonly defaultSeq: Seq;
  readonly trueMax: Seq;
  readonly digest: string | undefined;
  /** The digest does not cover them. An epoch is sealed only once, so it has only one copy. */
  readonly holds?: SectionHolds | undefined;
}

interface PulledTrailer extends Trailer {
  readonly section: SectionId;
}

interface PullHandlers {
  onPages(pages: readonly PulledPage[]): void;
  onSealed(seals: readonly PulledTrailer[]): void;
}

/** Pulls over one stream from the owner at `address`. Resolves when it ends, or rejects with a SeqError. */
export type PullCounters = (
  address: string,
  wanted: readonly PullSection[],
  handlers: PullHandlers,
  signal: AbortSignal,
) => Promise<void>;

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
  /** Called when take() has a result for a section for which it returned 'pending'. */
  readonly onReady?: (section: SectionId) => void;
}

type WindowHandoff = NonNullable<WindowRange['handoff']>;

/** An AllocSvr from which counters are being pulled. */
interface HandoffSource {
  /** The released sections that wait for its counters, oldest first, with the tick at which each began to wait. */
  readonly released: Map<SectionId, { readonly handoff: WindowHandoff; readonly sinceTick: number }>;
  /** The tick at which it last delivered the counters of a released section. */
  progressTick: number;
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
  /** By address. An entry exists while its loop runs. */
  readonly #sources = new Map<string, HandoffSource>();
  /** The released sections whose counters did not arrive in time, with the epoch of those counters. */
  readonly #expired = new Map<SectionId, Epoch>();
  #tick = 0;
  #cancelTick: (() => void) | undefined;
  readonly #stopped = new AbortController();

  constructor(options: HandoffReceiverOptions) {
    this.#options = options;
  }

  /** Starts to pull the newest table's incoming sections. Drops the copies of other sections unless `isAwaited`. */
  expect(incoming: readonly IncomingRange[], isAwaited: (section: SectionId) => boolean): void {
    this.#incoming = incoming;
    for (const [section, { epoch }] of this.#assemblers) {
      if (!isAwaited(section) && rangeAt(incoming, section)?.epoch !== epoch) this.#assemblers.delete(section);
    }
    for (const { fromAddress } of incoming) this.#sourceAt(fromAddress);
  }

  /**
   * Returns the counters that match `handoff`, or 'pending' while they are being fetched. Returns `undefined` if they
   * did not arrive in time, in which case the section starts from its base for good. A result is returned only once.
   */
  take(section: SectionId, handoff: WindowHandoff): SealedSection | undefined | 'pending' {
    const ready = this.#verifiedCopy(section, handoff);
    const isExpired = this.#expired.get(section) === handoff.epoch;
    if (ready !== undefined || isExpired || handoff.fromAddress === undefined) {
      this.#assemblers.delete(section);
      this.#expired.delete(section);
      return ready;
    }
    // A complete copy that does not match the committed digest is useless.
    if (this.#isComplete(section, handoff.epoch)) this.#assemblers.delete(section);
    const { released } = this.#sourceAt(handoff.fromAddress);
    if (released.get(section)?.handoff.epoch !== handoff.epoch) {
      released.delete(section);
      released.set(section, { handoff, sinceTick: this.#tick });
    }
    this.#cancelTick ??= this.#options.clock.after(TICK_MS, () => this.#onTick());
    return 'pending';
  }

  stop(): void {
    this.#stopped.abort(new SeqError('CLOSED', 'the AllocSvr is stopping'));
    this.#cancelTick?.();
  }

  /** Only the digest authenticates counters. Their origin proves nothing. */
  #verifiedCopy(section: SectionId, { epoch, digest }: WindowHandoff): SealedSection | undefined {
    const assembler = this.#assemblers.get(section);
    return assembler?.epoch === epoch && assembler.isComplete && assembler.digest === digest ? assembler : undefined;
  }

  /** Gives up on the released sections whose holder has delivered nothing for INSTALL_LIMIT_MS. */
  #onTick(): void {
    this.#tick += 1;
    this.#cancelTick = undefined;
    for (const { released, progressTick } of this.#sources.values()) {
      for (const [section, { handoff, sinceTick }] of released) {
        if ((this.#tick - Math.max(sinceTick, progressTick)) * TICK_MS < INSTALL_LIMIT_MS) break;
        released.delete(section);
        this.#expired.set(section, handoff.epoch);
        this.#options.onReady?.(section);
      }
      if (released.size > 0) this.#cancelTick ??= this.#options.clock.after(TICK_MS, () => this.#onTick());
    }
  }

  #sourceAt(address: string): HandoffSource {
    const known = this.#sources.get(address);
    if (known !== undefined) return known;
    const source: HandoffSource = { released: new Map(), progressTick: 0 };
    this.#sources.set(address, source);
    void this.#pullAll(address, source);
    return source;
  }

  /** Pulls all missing sections of one owner, and sizes each pull by the bytes that the previous one brought. */
  async #pullAll(address: string, source: HandoffSource): Promise<void> {
    const { clock, random } = this.#options;
    // Let the caller list its sections first.
    await Promise.resolve();
    for (let attempt = 0, count = BATCH_SECTIONS_MIN; !this.#stopped.signal.aborted;) {
      const missing = this.#nextPull(address, source, count);
      if (missing.length === 0) break;
      const { isBroken, sectionCount, sizeBytes } = await this.#pullOnce(address, source, missing);
      const fitting = isBroken ? 0 : Math.floor(sectionCount * Math.min(PULL_GROWTH_MAX, PULL_BYTES / sizeBytes));
      count = Math.min(BATCH_SECTIONS_MAX, Math.max(BATCH_SECTIONS_MIN, fitting));
      attempt = sectionCount > 0 ? 0 : attempt + 1;
      // Back off, so that an owner that sends nothing useful is not polled in a tight loop.
      if (attempt > 0)
        await sleep(
          clock,
          backoffMs(random, { attempt, baseMs: RETRY_BASE_MS, maxMs: RETRY_MAX_MS }),
          this.#stopped.signal,
        );
    }
    this.#sources.delete(address);
  }

  /**
   * Up to `count` sections of one owner whose counters are missing. Released ones go first, because nobody serves them.
   */
  #nextPull(address: string, { released }: HandoffSource, count: number): readonly Omit<PullSection, 'has'>[] {
    const missing: Omit<PullSection, 'has'>[] = [];
    for (const [section, { handoff }] of released)
      if (missing.push({ section, epoch: handoff.epoch }) === count) return missing;
    for (const { firstSection, sectionCount, epoch, fromAddress } of this.#incoming) {
      if (fromAddress !== address) continue;
      for (let offset = 0; offset < sectionCount; offset += 1) {
        const section = toSectionId(firstSection + offset);
        if (!this.#isComplete(section, epoch) && !released.has(section)) missing.push({ section, epoch });
        if (missing.length === count) return missing;
      }
    }
    return missing;
  }

  #isComplete(section: SectionId, epoch: Epoch): boolean {
    const assembler = this.#assemblers.get(section);
    return assembler?.epoch === epoch && assembler.isComplete;
  }

  /**
   * Pulls over one stream, and counts the sections that it completed. If it fails, the pages received so far are kept.
   */
  async #pullOnce(
    address: string,
    source: HandoffSource,
    sections: readonly Omit<PullSection, 'has'>[],
  ): Promise<{ readonly isBroken: boolean; readonly sectionCount: number; readonly sizeBytes: number }> {
    const wanted = sections.map(({ section, epoch }) => ({ section, epoch, has: this.#hashesOf(section, epoch) }));
    const requested = new Map(sections.map(({ section, epoch }) => [section, epoch]));
    const outcome = { isBroken: false, sectionCount: 0, sizeBytes: 0 };
    const limit = new AbortController();
    const cancel = this.#options.clock.after(PULL_LIMIT_MS, () => limit.abort());
    const handlers: PullHandlers = {
      onPages: (pages) => {
        for (const page of pages) {
          this.#addPage(page, requested.get(page.section));
          outcome.sizeBytes += page.bytes.length;
        }
      },
      onSealed: (seals) => {
        for (const seal of seals) {
          this.#addTrailer(seal, requested.get(seal.section));
          // The section may be installed now, so nothing more is accepted for it.
          requested.delete(seal.section);
          if (this.#acceptCopy(seal.section, source)) outcome.sectionCount += 1;
        }
      },
    };
    try {
      await this.#options.pull(address, wanted, handlers, AbortSignal.any([this.#stopped.signal, limit.signal]));
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      if (!this.#stopped.signal.aborted) this.#options.onStreamError(address, error);
      outcome.isBroken = true;
    } finally {
      cancel();
    }
    return outcome;
  }

  /** Reports the complete copy of a released section. Drops it and returns false if it has the wrong digest. */
  #acceptCopy(section: SectionId, source: HandoffSource): boolean {
    const handoff = source.released.get(section)?.handoff;
    if (handoff === undefined) return true;
    if (this.#verifiedCopy(section, handoff) === undefined) {
      this.#assemblers.delete(section);
      return false;
    }
    source.released.delete(section);
    source.progressTick = this.#tick;
    this.#options.onReady?.(section);
    return true;
  }

  /** Throws PROTOCOL for an unrequested or out-of-range page, which keeps memory bounded. */
  #addPage(page: PulledPage, epoch: Epoch | undefined): void {
    if (epoch === undefined) throw new SeqError('PROTOCOL', `received an unrequested page of section ${page.section}`);
    this.#assemble(page.section, epoch, (assembler) => assembler.add(page));
  }

  /** Throws PROTOCOL if the trailer does not match the pages before it. */
  #addTrailer(seal: PulledTrailer, epoch: Epoch | undefined): void {
    if (epoch === undefined)
      throw new SeqError('PROTOCOL', `received an unrequested trailer of section ${seal.section}`);
    this.#assemble(seal.section, epoch, (assembler) => assembler.end(seal));
  }

  /** Applies `act` to the section's assembler. If `act` throws, the copy is dropped and starts again. */
  #assemble(section: SectionId, epoch: Epoch, act: (assembler: CounterAssembler) => void): void {
    const { uidCountOf, isKeySection } = this.#options;
    const known = this.#assemblers.get(section);
    const assembler =
      known?.epoch === epoch
        ? known
        : new CounterAssembler({
            section,
            epoch,
            uidCount: uidCountOf(section),
            isKeySection: isKeySection?.(section),
          });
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
    return new Map(
      assembler?.epoch === epoch ? [...assembler.touchedPages()].map((page) => [page, assembler.hashOf(page)]) : [],
    );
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
export class CounterAssembler implements SealedSection {
  readonly section: SectionId;
  readonly epoch: Epoch;
  readonly uidCount: number;
  readonly isKeySection: boolean;
  /** Set by the first page. All pages have the same format. */
  isSparse = false;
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

  get holds(): SectionHolds | undefined {
    return this.#requiredTrailer.holds;
  }

  /** Adds or replaces a page. Throws PROTOCOL if it is invalid. */
  add({ page, bytes: given, isSparse = false }: Omit<PulledPage, 'section'>): void {
    if (this.#trailer !== undefined) throw this.#protocolError(`page ${page} after the trailer`);
    if (isSparse !== this.isSparse && (this.#pages.size > 0 || this.isKeySection))
      throw this.#protocolError(`page ${page} in the wrong format`);
    this.isSparse = isSparse;
    const format = formatOf(this);
    const slotCount = slotCountOf({ uidCount: this.uidCount, page }, format);
    if (slotCount === 0) throw this.#protocolError(`page ${page} of ${Math.ceil(this.uidCount / format.slotsPerPage)}`);
    // Copy the bytes, which may be a view that keeps a much larger buffer alive.
    const bytes = new Uint8Array(given);
    const { distanceMax, counterCount } = checkPage(bytes, slotCount, format);
    this.#pages.set(page, { bytes, hash: hashPage(bytes), distanceMax, counterCount });
  }

  /** Completes the counters. Throws PROTOCOL unless the trailer matches the pages. */
  end(trailer: Trailer): void {
    const { defaultSeq, trueMax, digest, holds } = trailer;
    if (trailer.epoch !== this.epoch) throw this.#protocolError(`the trailer of epoch ${trailer.epoch}`);
    const distanceMax = [...this.#pages.values()].reduce(
      (max, page) => (page.distanceMax > max ? page.distanceMax : max),
      0n,
    );
    if (defaultSeq + distanceMax > trueMax)
      throw this.#protocolError(`a counter ${defaultSeq + distanceMax} above its true maximum ${trueMax}`);
    const pages = [...this.#pages].sort(([one], [other]) => one - other);
    const found =
      pages.length === 0
        ? undefined
        : digestOf(
            { defaultSeq, uidCount: this.uidCount, hashes: pages.map(([page, { hash }]) => [page, hash]) },
            formatOf(this),
          );
    if (found !== digest)
      throw this.#protocolError(`counters with digest ${found ?? 'none'} instead of ${digest ?? 'none'}`);
    if (holds !== undefined && !fitsCounters(holds, { uidCount: this.uidCount, trueMax }))
      throw this.#protocolError('a hold outside its counters');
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
