import { assert } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import type { SeqError } from '../../base/errors.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import type { Random } from '../../base/random.ts';
import { FairQueue } from '../../base/scheduler.ts';
import { highestOf } from '../../model/ceilings.ts';
import { type AllocId, type Epoch, type SectionId, toSectionId } from '../../model/ids.ts';
import type { WindowRange } from '../../model/window.ts';
import type { Assignment } from '../../store/client/client.ts';
import type { OwnedSections, OwnedSectionRange } from '../counters/owned-sections.ts';
import type { SectionAllocator } from '../counters/section-allocator.ts';
import type { AllocEvent } from '../events.ts';
import type { SectionHolds } from '../readers/section-holds.ts';
import type { SealedSection } from './holds.ts';
import { FORCE_RELEASE_AFTER_MS, WORK_PER_TURN } from './limits.ts';
import { HandoffReceiver, type PullCounters } from './receiver.ts';
import { HandoffSender } from './sender.ts';

const ALL_SECTIONS: readonly OwnedSectionRange[] = [
  { firstSection: toSectionId(0), sectionCount: Number.POSITIVE_INFINITY },
];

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
  /** Seals an allocator synchronously and passes its counters to the sender. */
  readonly seal: (allocator: SectionAllocator) => void;
  /** Starts to release sealed allocators. */
  readonly release: (sealed: readonly SectionAllocator[]) => void;
  /** Called in the turn in which a section opens with counters that came with holds. */
  readonly installHolds?: (allocator: SectionAllocator, holds: SectionHolds) => void;
  /** Resolves when another batch may be sealed. By default it always may. */
  readonly waitForReleases?: () => Promise<void>;
  /** Keeps the counters over a clean stop without a successor. If `undefined`, uids skip numbers after such a stop. */
  readonly saved: SavedCounters | undefined;
}

/** Storage for counters that outlives the process. */
export interface SavedCounters {
  /** Resolves with the size in bytes once the counters are durable. Rejects if the write fails. */
  save(sealed: readonly SealedSection[], clusterId: string): Promise<number>;
  /** Returns the counters that a previous incarnation saved, or the reason why they are invalid. */
  load(whose: {
    readonly clusterId: string;
    readonly uidCountOf: (section: SectionId) => number;
  }): Promise<readonly SealedSection[] | { readonly refused: string; readonly isHarmless?: boolean }>;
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
  #mustReleaseSinceMs: number | undefined;
  #isForcing = false;
  readonly #turns: FairQueue;
  /** The sections of recent tables that await their counters and have not been tried yet. */
  #untriedCount = 0;
  /** The sections whose counters are being fetched, and since when they have waited. */
  readonly #installing = new Map<SectionId, number>();
  /** The awaited sections for which calls are waiting. */
  readonly #waiters = new Map<SectionId, PromiseWithResolvers<void>>();
  /** The sections to try again. Those with waiting calls have their own queue, so they do not wait behind thousands. */
  readonly #due = new Set<SectionId>();
  readonly #urgent = new Set<SectionId>();

  constructor(options: HandoffCoordinatorOptions) {
    const { clock, random, sections, pull, uidCountOf, observe } = options;
    this.#options = options;
    this.#turns = new FairQueue(clock, WORK_PER_TURN);
    const broken = new EventThrottle({ clock });
    this.sender = new HandoffSender({
      clock,
      turns: this.#turns,
      // An unused section is opened only if it is leaving and was not given up, which is how short gaps move.
      allocatorOf: (section) => (sections.isLeaving(section) ? sections.get(section) : undefined),
      isLeavingTo: (section, allocId) => sections.isLeavingTo(section, allocId),
      seal: options.seal,
      release: options.release,
      waitForReleases: async () => options.waitForReleases?.(),
      isAwaited: (section) => this.isInstalling(section),
      onDropped: (sectionCount) => {
        if (sectionCount > 0 && !this.#isStopped) observe({ type: 'handoffUnfinished', stage: 'fetch', sectionCount });
        this.#checkRestored();
      },
    });
    this.#receiver = new HandoffReceiver({
      clock,
      random,
      pull,
      uidCountOf,
      isKeySection: options.isKeySection,
      onReady: (section) => this.#enqueue(this.#waiters.has(section) ? this.#urgent : this.#due, section),
      onStreamError: (address: string, error: SeqError) =>
        broken.emit((leftOutCount) => observe({ type: 'handoffBroken', address, error, leftOutCount })),
    });
  }

  /** Loads the counters that a previous incarnation saved. The digest in the table decides whether they are used. */
  async loadSavedCounters(clusterId: string): Promise<void> {
    const { saved, observe, uidCountOf } = this.#options;
    const found = (await saved?.load({ clusterId, uidCountOf })) ?? [];
    if ('refused' in found)
      return observe({ type: 'countersRefused', why: found.refused, isHarmless: found.isHarmless });
    if (found.length === 0) return;
    observe({ type: 'countersFound', sectionCount: found.length });
    for (const sealed of found) {
      this.sender.keep(sealed, { isRestored: true });
      await this.#turns.admit();
    }
    this.#hasRestored = true;
  }

  /**
   * Starts the handoffs of a newly adopted table. `epochOf` returns a section's epoch in that table, and `changed` has
   * the sections in which it may differ from the previous one.
   */
  adopted(
    { incoming }: Pick<Assignment, 'incoming'>,
    epochOf: (section: SectionId) => Epoch,
    changed = ALL_SECTIONS,
  ): void {
    this.sender.adopted(epochOf, changed);
    void this.#tryAll(this.#options.sections.awaitedSections());
    this.#receiver.expect(incoming, (section) => this.isInstalling(section));
  }

  /** Call with each renewal. Ends a drain whose successors do not pull; they then start from each trueMax. */
  setMustRelease(mustRelease: boolean): void {
    const nowMs = this.#options.clock.nowMs();
    this.#mustReleaseSinceMs = mustRelease ? (this.#mustReleaseSinceMs ?? nowMs) : undefined;
    const idleMs = nowMs - Math.max(this.#mustReleaseSinceMs ?? nowMs, this.sender.pullsEndAtMs);
    if (idleMs >= FORCE_RELEASE_AFTER_MS && !this.#isForcing) void this.#forceRelease(nowMs);
  }

  /** Whether the section awaits the counters of its previous owner. */
  isInstalling(section: SectionId): boolean {
    return !this.#isStopped && this.#options.sections.awaited(section) !== undefined;
  }

  /**
   * Installs the section ahead of others, and resolves when it opens, with or without counters. Returns `undefined` if
   * it awaits no handoff.
   */
  installing(section: SectionId): Promise<void> | undefined {
    if (!this.isInstalling(section)) return undefined;
    if (!this.#waiters.has(section)) {
      this.#waiters.set(section, Promise.withResolvers());
      this.#enqueue(this.#urgent, section);
    }
    return this.#waiters.get(section)?.promise;
  }

  /** Sections that wait for their counters. */
  get installingCount(): number {
    return this.#isStopped ? 0 : this.#untriedCount + this.#installing.size;
  }

  stop(): void {
    this.#isStopped = true;
    this.#receiver.stop();
    for (const { resolve } of this.#waiters.values()) resolve();
  }

  async #forceRelease(beganMs: number): Promise<void> {
    const { sections, observe } = this.#options;
    const isDue = (): boolean => !this.#isStopped && this.sender.pullsEndAtMs < beganMs;
    this.#isForcing = true;
    const sectionCount = await this.sender.releaseUnpulled(sections.leavingSections(), isDue);
    this.#isForcing = false;
    if (sectionCount > 0) observe({ type: 'handoffUnfinished', stage: 'move', sectionCount });
  }

  #checkRestored(): void {
    if (!this.#hasRestored || this.sender.restoredCount > 0) return;
    this.#hasRestored = false;
    void this.#removeCounters();
  }

  /** Only frees space. A stale file is harmless, because no table has its digests any more. */
  async #removeCounters(): Promise<void> {
    const why = await this.#options.saved?.remove();
    if (why !== undefined) this.#options.observe({ type: 'countersRefused', why, isHarmless: true });
  }

  async #tryAll(sections: readonly SectionId[]): Promise<void> {
    const sinceMs = this.#options.clock.nowMs();
    this.#untriedCount += sections.length;
    // Adopting the table has used up this turn.
    if (sections.length > 0) await this.#turns.yield();
    for (const section of sections) {
      await this.#turns.admit();
      this.#untriedCount -= 1;
      this.#try(section, sinceMs);
    }
  }

  /** A queue that is not empty is being processed. */
  #enqueue(queue: Set<SectionId>, section: SectionId): void {
    const isIdle = queue.size === 0;
    queue.add(section);
    if (isIdle) void this.#process(queue);
  }

  async #process(queue: Set<SectionId>): Promise<void> {
    for (const section of queue) {
      await this.#turns.admit();
      queue.delete(section);
      this.#try(section, this.#options.clock.nowMs());
    }
  }

  #try(section: SectionId, fromMs: number): void {
    if (this.#isStopped) return;
    const sinceMs = this.#installing.get(section) ?? fromMs;
    const range = this.#options.sections.awaited(section);
    if (range !== undefined && this.#install(section, range, sinceMs) === 'pending') {
      this.#installing.set(section, sinceMs);
      return;
    }
    this.#installing.delete(section);
    this.#waiters.get(section)?.resolve();
    this.#waiters.delete(section);
  }

  /** Opens the section, with or without counters, unless they are still being fetched. */
  #install(section: SectionId, { epoch, base, ceilings, handoff }: WindowRange, sinceMs: number): 'opened' | 'pending' {
    assert(handoff !== undefined, 'an awaited section has a handoff');
    const { clock, sections, observe, id } = this.#options;
    const own = this.sender.take(section, handoff.epoch);
    // A stale file does not match the committed digest.
    const ours = own?.digest === handoff.digest ? own : undefined;
    const found = handoff.from === id ? ours : this.#receiver.take(section, handoff);
    if (found === 'pending') return found;
    // The digest does not cover trueMax, and numbers above `base` and the own ceilings belong to this epoch.
    const counters = found !== undefined && found.trueMax <= highestOf(base, ceilings) ? found : undefined;
    sections.install(section, epoch, counters);
    const allocator = sections.at(section);
    if (allocator !== undefined && counters?.holds !== undefined)
      this.#options.installHolds?.(allocator, counters.holds);
    // This epoch has opened, so nobody can use the retained counters any more.
    if (own !== undefined) this.sender.forget(section);
    const tookMs = clock.nowMs() - sinceMs;
    if (counters === undefined) observe({ type: 'handoffFellBack', section, epoch, from: handoff.from, tookMs });
    else
      observe({
        type: 'handoffInstalled',
        section,
        epoch,
        from: handoff.from,
        pageCount: [...counters.touchedPages()].length,
        tookMs,
      });
    return 'opened';
  }
}
