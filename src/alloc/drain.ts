import { type Clock, sleep } from '../base/clock.ts';
import { messageOf, SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { FairQueue } from '../base/scheduler.ts';
import type { Assignment, Draining, StoreCall } from '../store/client/client.ts';
import type { OwnedSections } from './counters/owned-sections.ts';
import type { SectionAllocator } from './counters/section-allocator.ts';
import { DrainDeadline } from './drain-deadline.ts';
import type { AllocEvent } from './events.ts';
import type { HandoffCoordinator, SavedCounters } from './handoff/handoff.ts';
import type { SealedSection } from './handoff/holds.ts';
import { WORK_PER_TURN } from './handoff/limits.ts';
import { INSTALL_LIMIT_MS } from './handoff/receiver.ts';
import type { RoutingState } from './routing-state.ts';

/** How often the store is polled for progress and for successors. */
const STORE_POLL_EVERY_MS = 200;
/** Time reserved at the end of a drain to seal, save and release the remaining sections. */
const FINAL_RELEASE_MS = 2_000;
const POLL_EVERY_MS = 20;
/** Timeout of one drain request to the store. It outlasts an election. */
const REQUEST_TIMEOUT_MS = 3_000;
/** Stores that leave this many requests unanswered, and send no table either, count as unreachable. */
const UNANSWERED_MAX = 2;

/** Whether other AllocSvrs can take the sections. It is 'unknown' if the store was unreachable. */
type Successors = 'some' | 'none' | 'unknown';

interface DrainOptions {
  readonly clock: Clock;
  readonly stopped: AbortSignal;
  readonly observe: Observer<AllocEvent>;
  readonly sections: OwnedSections;
  readonly routing: RoutingState;
  readonly saved: SavedCounters | undefined;
  readonly clusterId: () => string | undefined;
  readonly drain: (call: StoreCall) => Promise<Draining>;
  readonly adopt: (assignment: Assignment) => void;
  /** Stops serving for good. Renewals go on, or the arbiter would take the sections before a long release has ended. */
  readonly stopServing: () => void;
  /** Seals an allocator synchronously and keeps its counters for a successor. */
  readonly seal: (allocator: SectionAllocator) => void;
  /** Releases sealed sections and resolves when the store has answered. */
  readonly release: (sealed: readonly SectionAllocator[]) => Promise<void>;
  readonly handoffs: Pick<HandoffCoordinator, 'sender' | 'installingCount'>;
}

/**
 * A clean stop. The AllocSvr announces the stop so that it is granted no more sections, and keeps serving while its
 * sections move to successors. If there is no successor or time runs out, it seals, saves and releases the rest.
 */
export class Drain {
  readonly #options: DrainOptions;

  constructor(options: DrainOptions) {
    this.#options = options;
  }

  /** Resolves when the drain is complete or has stalled, or after `withinMs`. */
  async run(withinMs: number): Promise<void> {
    const { clock, stopped, sections, handoffs } = this.#options;
    const deadline = new DrainDeadline({ clock, withinMs, sections });
    const giveUpMs = (): number => deadline.update() - Math.min(FINAL_RELEASE_MS, withinMs / 2);
    const isDone = await Promise.race([this.#drain(giveUpMs), deadline.wait(stopped)]);
    if (isDone === true || stopped.aborted) return;
    if (sections.openedCount > 0) this.#reportUnfinished('release', sections.openedCount);
    else this.#reportUnfinished('fetch', handoffs.sender.unfetched.length);
  }

  /** Runs the phases in order. Returns false if the store has not confirmed the release. */
  async #drain(giveUpMs: () => number): Promise<boolean> {
    const { stopped, sections, stopServing } = this.#options;
    const successors = await this.#handOffAll(giveUpMs);
    if (successors === 'some') this.#reportUnfinished('move', sections.openedCount);
    await this.#awaitIncomingCounters(giveUpMs());
    if (stopped.aborted) return true;
    stopServing();
    // Seal everything BEFORE the first write, so that the saved counters are exactly the released ones.
    const sealed = await this.#sealAll();
    if (stopped.aborted) return true;
    const isReleased = await this.#saveAndRelease(sealed, successors);
    if (isReleased) await this.#awaitFetches(sealed, successors);
    return isReleased;
  }

  /** Counters that are being handed to this node would be lost if it stopped now. The wait ends even if none arrive. */
  async #awaitIncomingCounters(giveUpMs: number): Promise<void> {
    const { clock, stopped, handoffs } = this.#options;
    const endMs = Math.max(giveUpMs, clock.nowMs() + INSTALL_LIMIT_MS);
    while (handoffs.installingCount > 0 && clock.nowMs() < endMs && !stopped.aborted)
      await sleep(clock, POLL_EVERY_MS, stopped);
  }

  /** Returns whether the store has confirmed the release. */
  async #saveAndRelease(sealed: readonly SectionAllocator[], successors: Successors): Promise<boolean> {
    const { clock, stopped, release, handoffs } = this.#options;
    const isSaved = await this.#save(handoffs.sender.unclaimed);
    // If the counters can be neither fetched nor saved, a digest would make the next owner wait in vain.
    if (!isSaved && successors !== 'some') for (const allocator of sealed) allocator.withholdCounters();
    // A pull may be in the middle of sealing a batch, and the stop must wait for that release too.
    handoffs.sender.releaseSealed();
    const released = release(sealed).then(() => true);
    if (successors !== 'unknown') return released;
    // An unreachable store gets only a short wait.
    return (await Promise.race([released, sleep(clock, FINAL_RELEASE_MS, stopped)])) === true;
  }

  /** Keeps the node running while successors may still fetch the counters of the released sections. */
  async #awaitFetches(sealed: readonly SectionAllocator[], successors: Successors): Promise<void> {
    const { clock, stopped, sections, routing, handoffs } = this.#options;
    const { sender } = handoffs;
    // A move that was planned earlier has its successor, whatever the store said since. The next table shows that.
    if (sections.count > 0 && sealed.some(({ section }) => sections.isLeaving(section)))
      await routing.waitForUpdate(INSTALL_LIMIT_MS);
    const isWanted = (): boolean =>
      sender.hasWaitingSuccessor || (successors === 'some' && sender.unfetched.length > 0);
    while (isWanted() && !stopped.aborted) await sleep(clock, POLL_EVERY_MS, stopped);
  }

  /** Seals the open sections over several turns. Nothing is served meanwhile, but a successor may still seal some. */
  async #sealAll(): Promise<readonly SectionAllocator[]> {
    const { clock, sections, seal, observe } = this.#options;
    const turns = new FairQueue(clock, WORK_PER_TURN);
    const sealed: SectionAllocator[] = [];
    for (const allocator of sections.openAllocators()) {
      await turns.admit();
      if (!allocator.isOpen) continue;
      seal(allocator);
      sealed.push(allocator);
    }
    if (sealed.length > 0) observe({ type: 'sectionsSealed', sectionCount: sealed.length });
    return sealed;
  }

  #reportUnfinished(stage: 'move' | 'release' | 'fetch', sectionCount: number): void {
    const { observe, stopped } = this.#options;
    if (sectionCount > 0 && !stopped.aborted) observe({ type: 'handoffUnfinished', stage, sectionCount });
  }

  /** Announces the stop, and keeps serving while the sections move. */
  async #handOffAll(giveUpMs: () => number): Promise<Successors> {
    const { clock, stopped, sections, routing, drain, adopt, observe } = this.#options;
    let successors: 'some' | 'unknown' = 'unknown';
    let failedCount = 0;
    const firstTable = routing.table;
    while (!stopped.aborted) {
      const leftMs = giveUpMs() - clock.nowMs();
      if (leftMs <= 0) break;
      try {
        // The reply includes sections that were granted before the store recorded the drain.
        const { assignment, successorCount } = await drain({
          timeoutMs: Math.min(leftMs, REQUEST_TIMEOUT_MS),
          signal: stopped,
        });
        adopt(assignment);
        if (successorCount === 0) return 'none';
        successors = 'some';
      } catch (error) {
        if (!SeqError.is(error)) throw error;
        if (!stopped.aborted) observe({ type: 'drainFailed', error });
        // Slow stores may have recorded the drain without answering in time, which a new table shows. Without any sign
        // of them, go on to release the sections; if that fails too, they move when the lease expires.
        const isSilent = successors === 'unknown' && routing.table === firstTable;
        failedCount += 1;
        if (isSilent && (error.code !== 'TIMEOUT' || failedCount >= UNANSWERED_MAX)) break;
      }
      const pollAtMs = clock.nowMs() + Math.min(STORE_POLL_EVERY_MS, leftMs);
      while (sections.count > 0 && clock.nowMs() < pollAtMs && !stopped.aborted)
        await routing.waitForUpdate(Math.ceil(pollAtMs - clock.nowMs()));
      if (sections.count === 0) break;
    }
    return successors;
  }

  /** Syncs the counters BEFORE the release commits their digest. Returns false if they could not be saved. */
  async #save(sealed: readonly SealedSection[]): Promise<boolean> {
    const { saved, observe, clusterId } = this.#options;
    const cluster = clusterId();
    if (sealed.length === 0 || cluster === undefined) return true;
    const sectionCount = sealed.length;
    if (saved === undefined) {
      observe({ type: 'countersNotSaved', sectionCount, why: 'there is no dataDir to save them in' });
      return false;
    }
    try {
      observe({ type: 'countersSaved', sectionCount, bytes: await saved.save(sealed, cluster) });
      return true;
    } catch (error) {
      observe({ type: 'countersNotSaved', sectionCount, why: messageOf(error) });
      return false;
    }
  }
}
