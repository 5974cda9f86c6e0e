import { type Clock, sleep } from '../base/clock.js';
import { messageOf, SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import type { Assignment, Draining, StoreCall } from '../store/client/client.js';
import type { SealedCounters } from './counters/counters.js';
import type { OwnedSections } from './counters/owned-sections.js';
import type { SectionAllocator } from './counters/section-allocator.js';
import type { AllocEvent } from './events.js';
import type { SavedCounters } from './handoff/handoff.js';
import { INSTALL_LIMIT_MS } from './handoff/receiver.js';
import type { HandoffSender } from './handoff/sender.js';
import type { RoutingState } from './routing-state.js';

/** How often the store is polled for progress while no new table arrives. */
const STORE_POLL_EVERY_MS = 200;
/** Time reserved at the end of a drain to seal, save and release the remaining sections. */
const FINAL_RELEASE_MS = 2_000;
const POLL_EVERY_MS = 20;
/** Timeout of one drain request to the store. It outlasts an election. */
const REQUEST_TIMEOUT_MS = 3_000;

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
  /** Stops serving for good. */
  readonly stopServing: () => void;
  /** Seals the allocators synchronously and keeps their counters for a successor. */
  readonly seal: (allocators: readonly SectionAllocator[]) => void;
  /** Releases sealed sections and resolves when the store has answered. */
  readonly release: (sealed: readonly SectionAllocator[]) => Promise<void>;
  readonly sender: Pick<HandoffSender, 'unfetched' | 'unclaimed'>;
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

  /** Resolves when the drain is complete, or after `withinMs`. */
  async run(withinMs: number): Promise<void> {
    const { clock, stopped } = this.#options;
    const giveUpMs = clock.nowMs() + withinMs - Math.min(FINAL_RELEASE_MS, withinMs / 2);
    await Promise.race([this.#drain(giveUpMs), sleep(clock, withinMs, stopped)]);
  }

  async #drain(giveUpMs: number): Promise<void> {
    const { clock, stopped, sections, stopServing, seal, release, sender } = this.#options;
    const successors = await this.#handOffAll(giveUpMs);
    // Incoming counters need only a few more milliseconds and would otherwise be lost.
    for (let leftMs = INSTALL_LIMIT_MS; leftMs > 0 && sections.awaitedSections().length > 0 && !stopped.aborted; leftMs -= POLL_EVERY_MS)
      await sleep(clock, POLL_EVERY_MS, stopped);
    if (stopped.aborted) return;
    stopServing();
    const allocators = sections.openAllocators();
    // Seal everything BEFORE the first write, so that the saved counters are exactly the released ones.
    seal(allocators);
    const isSaved = await this.#save(sender.unclaimed);
    // If the counters can be neither fetched nor saved, a digest would make the next owner wait in vain.
    if (!isSaved && successors !== 'some') for (const allocator of allocators) allocator.withholdCounters();
    const released = release(allocators);
    // An unreachable store gets only a short wait.
    await (successors === 'unknown' ? Promise.race([released, sleep(clock, FINAL_RELEASE_MS, stopped)]) : released);
    // A successor that has just taken over may still be fetching counters.
    if (successors !== 'some') return;
    while (sender.unfetched.length > 0 && !stopped.aborted) await sleep(clock, POLL_EVERY_MS, stopped);
  }

  /** Waits for the sections to move. Returns whether successors exist, or 'unknown' if the store was unreachable. */
  async #handOffAll(giveUpMs: number): Promise<'some' | 'none' | 'unknown'> {
    const { clock, stopped, sections, routing, drain, adopt, observe } = this.#options;
    let successors: 'some' | 'unknown' = 'unknown';
    while (!stopped.aborted) {
      const leftMs = giveUpMs - clock.nowMs();
      if (leftMs <= 0) break;
      try {
        // The reply includes sections that were granted before the store recorded the drain.
        const { assignment, successorCount } = await drain({ timeoutMs: Math.min(leftMs, REQUEST_TIMEOUT_MS), signal: stopped });
        adopt(assignment);
        if (successorCount === 0) return 'none';
        successors = 'some';
      } catch (error) {
        if (!SeqError.is(error)) throw error;
        if (!stopped.aborted) observe({ type: 'drainFailed', error });
        // Retry only once the store has recorded the drain. Otherwise go on to release the sections; if that fails too,
        // they move when the lease expires.
        if (successors === 'unknown') break;
      }
      if (sections.count === 0) break;
      await routing.waitForUpdate(Math.min(STORE_POLL_EVERY_MS, leftMs));
      if (sections.count === 0) break;
    }
    return successors;
  }

  /** Syncs the counters BEFORE the release commits their digest. Returns false if they could not be saved. */
  async #save(sealed: readonly SealedCounters[]): Promise<boolean> {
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
