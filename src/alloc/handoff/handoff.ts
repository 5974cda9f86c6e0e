import type { Clock } from '../../base/clock.js';
import type { SeqError } from '../../base/errors.js';
import { EventThrottle, type Observer } from '../../base/observer.js';
import type { Random } from '../../base/random.js';
import type { AllocId, Epoch, SectionId } from '../../model/ids.js';
import type { WindowRange } from '../../model/window.js';
import type { Assignment } from '../../store/client/client.js';
import type { SealedCounters } from '../counters/counters.js';
import type { OwnedSections } from '../counters/owned-sections.js';
import type { SectionAllocator } from '../counters/section-allocator.js';
import type { AllocEvent } from '../events.js';
import { HandoffReceiver, type PullCounters } from './receiver.js';
import { HandoffSender } from './sender.js';

/** Key sections are decoded as they are installed, so further ones wait for a later turn of the event loop. */
const KEY_INSTALLS_PER_TURN_MAX = 2;

interface HandoffCoordinatorOptions {
  readonly id: AllocId;
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  readonly sections: OwnedSections;
  readonly pull: PullCounters;
  readonly uidCountOf: (section: SectionId) => number;
  /** By default every section is a uid section. */
  readonly isKeySection?: (section: SectionId) => boolean;
  /** Seals the allocators synchronously and starts to release them. */
  readonly seal: (allocators: readonly SectionAllocator[]) => void;
  /** Keeps the counters over a clean stop without a successor. If `undefined`, uids skip numbers after such a stop. */
  readonly saved: SavedCounters | undefined;
}

/** Storage for counters that outlives the process. */
export interface SavedCounters {
  /** Resolves with the size in bytes once the counters are durable. Rejects if the write fails. */
  save(sealed: readonly SealedCounters[], clusterId: string): Promise<number>;
  /** Returns the counters that a previous incarnation saved, or the reason why they are invalid. */
  load(whose: {
    readonly clusterId: string;
    readonly uidCountOf: (section: SectionId) => number;
  }): Promise<readonly SealedCounters[] | { readonly refused: string }>;
  /** Removes the saved counters. Resolves with a reason if that fails. */
  remove(): Promise<string | undefined>;
}

/** Coordinates the outgoing and incoming handoffs of one incarnation (allocation rules 15 and 16). */
export class HandoffCoordinator {
  readonly sender: HandoffSender;
  readonly #options: HandoffCoordinatorOptions;
  readonly #receiver: HandoffReceiver;
  #hasRestored = false;
  #isStopped = false;
  /** Key sections installed in this turn of the event loop. */
  #keyInstallCount = 0;
  readonly #installing = new Map<SectionId, { readonly epoch: number; readonly done: Promise<void> }>();

  constructor(options: HandoffCoordinatorOptions) {
    const { clock, random, sections, pull, uidCountOf, observe } = options;
    this.#options = options;
    const broken = new EventThrottle({ clock });
    this.sender = new HandoffSender({
      clock,
      // Do not open an unused section here. It has no counters and is released separately.
      allocatorOf: (section) => sections.at(section),
      isLeavingTo: (section, allocId) => sections.isLeavingTo(section, allocId),
      seal: (allocators) => {
        if (allocators.length > 0) options.seal(allocators);
      },
      onDropped: () => this.#checkRestored(),
    });
    this.#receiver = new HandoffReceiver({
      clock,
      random,
      pull,
      uidCountOf,
      isKeySection: options.isKeySection,
      onStreamError: (address: string, error: SeqError) =>
        broken.emit((leftOutCount) => observe({ type: 'handoffBroken', address, error, leftOutCount })),
    });
  }

  /** Loads the counters that a previous incarnation saved. The digest in the table decides whether they are used. */
  async loadSavedCounters(clusterId: string): Promise<void> {
    const { saved, observe, uidCountOf } = this.#options;
    const found = (await saved?.load({ clusterId, uidCountOf })) ?? [];
    if ('refused' in found) return observe({ type: 'countersRefused', why: found.refused });
    if (found.length === 0) return;
    observe({ type: 'countersFound', sectionCount: found.length });
    for (const sealed of found) this.sender.keep(sealed, { isRestored: true });
    this.#hasRestored = true;
  }

  /** Starts the handoffs of a newly adopted table. `epochOf` returns a section's epoch in that table. */
  adopted({ incoming }: Pick<Assignment, 'incoming'>, epochOf: (section: SectionId) => Epoch): void {
    this.sender.adopted(epochOf);
    const { sections } = this.#options;
    for (const section of sections.awaitedSections()) this.#begin(section);
    this.#receiver.expect(incoming, (section) => sections.awaited(section) !== undefined);
  }

  /** Resolves when the section opens, with or without counters. Returns `undefined` if it awaits no handoff. */
  installing(section: SectionId): Promise<void> | undefined {
    return this.#installing.get(section)?.done;
  }

  /** Sections that wait for their counters. */
  get installingCount(): number {
    return this.#installing.size;
  }

  stop(): void {
    this.#isStopped = true;
    this.#receiver.stop();
  }

  #checkRestored(): void {
    if (!this.#hasRestored || this.sender.restoredCount > 0) return;
    this.#hasRestored = false;
    void this.#removeCounters();
  }

  /** Only frees space. A stale file is harmless, because no table has its digests any more. */
  async #removeCounters(): Promise<void> {
    const why = await this.#options.saved?.remove();
    if (why !== undefined) this.#options.observe({ type: 'countersRefused', why });
  }

  #begin(section: SectionId): void {
    const range = this.#options.sections.awaited(section);
    if (range === undefined || this.#installing.get(section)?.epoch === range.epoch) return;
    const done = this.#install(section, range).finally(() => {
      if (this.#installing.get(section)?.epoch === range.epoch) this.#installing.delete(section);
    });
    this.#installing.set(section, { epoch: range.epoch, done });
  }

  async #install(section: SectionId, { epoch, base, handoff }: WindowRange): Promise<void> {
    if (handoff === undefined) return;
    const { clock, sections, observe, id } = this.#options;
    const startMs = clock.nowMs();
    const own = this.sender.take(section, handoff.epoch);
    // A stale file does not match the committed digest.
    const ours = own?.digest === handoff.digest ? own : undefined;
    const found = handoff.from === id ? ours : await this.#receiver.take(section, handoff, handoff.fromAddress);
    // The digest does not cover trueMax, and numbers above `base` belong to this epoch.
    const counters = found !== undefined && found.trueMax <= base ? found : undefined;
    if (counters?.isKeySection === true) await this.#admitKeyInstall();
    if (this.#isStopped) return;
    // install() refuses if the epoch has ended or was opened meanwhile: counters must precede the first answer.
    if (!sections.install(section, epoch, counters)) return;
    const tookMs = clock.nowMs() - startMs;
    if (counters === undefined) observe({ type: 'handoffFellBack', section, epoch, from: handoff.from, tookMs });
    else observe({ type: 'handoffInstalled', section, epoch, from: handoff.from, pageCount: [...counters.touchedPages()].length, tookMs });
  }

  async #admitKeyInstall(): Promise<void> {
    const { clock } = this.#options;
    while (this.#keyInstallCount >= KEY_INSTALLS_PER_TURN_MAX) await new Promise<void>((resolve) => clock.defer(resolve));
    this.#keyInstallCount += 1;
    if (this.#keyInstallCount > 1) return;
    clock.defer(() => {
      this.#keyInstallCount = 0;
    });
  }
}
