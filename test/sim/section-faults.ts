import type { SectionAllocator } from '../../src/alloc/counters/section-allocator.ts';
import type { AllocEvent } from '../../src/alloc/events.ts';
import { toSectionId } from '../../src/model/ids.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimCluster } from './cluster.ts';
import { FALSE_FLOOR } from './client-host.ts';
import type { OperatorFaults } from './operator-faults.ts';

const LEVEL_EVERY_MS = 50;
const LEVEL_ROUNDS = 20;
/**
 * How long the owner's confirmation request is delayed. A release can overtake it, but the attempt does not time out.
 */
const CONFIRM_DELAY_MS = 150;

interface Suspect {
  readonly allocator: SectionAllocator;
  readonly sinceMs: number;
  isSealed: boolean;
}

/** Brings about states of sections that need two coincidences, which random faults alone hardly ever produce. */
export class SectionFaults {
  readonly #cluster: SimCluster;
  readonly #operators: OperatorFaults;
  readonly #suspects = new Map<AllocHost, Suspect>();

  constructor(cluster: SimCluster, operators: OperatorFaults) {
    this.#cluster = cluster;
    this.#operators = operators;
    cluster.allocObservers.push((host, event) => this.#onEvent(host, event));
  }

  /**
   * After a takeover, sections are raised to the ceiling of their right neighbour, so the two differ only in their
   * base. The restart of the former owner then makes the store send the windows again.
   */
  levelCeilings(host: AllocHost): boolean {
    const cluster = this.#cluster;
    return cluster.down(host, 2 * LEVEL_EVERY_MS, () => {
      host.kill();
      cluster.reportDeath(host);
      for (let round = 0; round < LEVEL_ROUNDS; round++)
        cluster.world.after(round * LEVEL_EVERY_MS, 'ceilings are levelled', () => this.#level());
    });
  }

  /** A client claims a number that was never handed out, and the section moves while its owner asks the store. */
  falseFloor(random: SeededRandom): boolean {
    random.pick(this.#cluster.clients).sendFalseFloor(random.pick(this.#cluster.uids));
    return true;
  }

  /**
   * Raises sections to their right neighbour's ceiling. To the owner, this looks like its own raise with a lost reply.
   */
  #level(): void {
    const sections = this.#cluster.leader?.state.sections ?? [];
    for (const [at, { owner, epoch, base, maxSeq }] of sections.entries()) {
      const right = sections[at + 1];
      if (owner === undefined || right?.owner?.incarnation !== owner.incarnation) continue;
      if (right.epoch !== epoch || right.base === base || right.maxSeq <= maxSeq) continue;
      const raises = [{ section: toSectionId(at), epoch, to: right.maxSeq }];
      this.#cluster.ask('raise', (leader) => leader.propose({ type: 'raise', ...owner, raises }));
    }
  }

  #onEvent(host: AllocHost, event: AllocEvent): void {
    if (event.type === 'floorAboveCurrent' && event.floor === FALSE_FLOOR)
      return this.#moveSuspect(host, event.section);
    const suspect = this.#suspects.get(host);
    if (suspect === undefined) return;
    const cluster = this.#cluster;
    const { section, epoch, isOpen } = suspect.allocator;
    if (event.type === 'sectionsSealed' && !isOpen && !suspect.isSealed) {
      suspect.isSealed = true;
      if (cluster.world.nowMs < suspect.sinceMs + CONFIRM_DELAY_MS) cluster.reached('sections.suspectSealed');
    }
    if (
      event.type === 'fatal' &&
      suspect.isSealed &&
      event.error.message.includes(`we serve section ${section} at epoch ${epoch},`)
    )
      cluster.onBug(
        host.name,
        new Error(`a false floor ended an AllocSvr that had sealed the section: ${event.error.message}`),
      );
  }

  #moveSuspect(host: AllocHost, section: number): void {
    const { net, world, stores, allocs } = this.#cluster;
    const allocator = [...(host.node?.opened ?? [])].find((opened) => opened.section === section);
    const successor = allocs.find((other) => other !== host && other.isUp);
    if (allocator === undefined || successor === undefined) return;
    this.#suspects.set(host, { allocator, sinceMs: world.nowMs, isSealed: false });
    // The owner sends its confirmation request in this turn of the event loop, so the brief slowdown delays nothing
    // else.
    for (const store of stores) net.slow(host.name, store.name, { byMs: CONFIRM_DELAY_MS, forMs: 0.001 });
    world.after(0, 'a suspect moves', () =>
      this.#operators.moveTo(successor.name, { first: section, sectionCount: 1 }),
    );
  }
}
