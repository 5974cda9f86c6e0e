import type { SealedSection } from '../../src/alloc/handoff/holds.ts';
import { locate } from '../../src/model/geometry.ts';
import { parseUid, type SectionId } from '../../src/model/ids.ts';
import { locateKey } from '../../src/model/keys.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimCluster } from './cluster.ts';
import type { OperatorFaults } from './operator-faults.ts';

/** How long a stopped AllocSvr stays down, counted from its signal. */
const RESTART_MS = 300;

/** Aims planned moves at the sections of writers and readers, which random faults seldom hit while a write is open. */
export class MoveFaults {
  readonly #cluster: SimCluster;
  readonly #operators: OperatorFaults;

  constructor(cluster: SimCluster, operators: OperatorFaults) {
    this.#cluster = cluster;
    this.#operators = operators;
    cluster.allocObservers.push(({ node }, { type }) => {
      if (type === 'sectionsSealed') this.#note(node?.sender.unfetched ?? [], 'move');
      if (type === 'countersSaved') this.#note(node?.sender.unclaimed ?? [], 'file');
      if (
        type === 'tableAdopted' &&
        cluster.leader?.state.sections.some(({ isQuiet, base }) => isQuiet === true && base > 0n)
      )
        cluster.reached('move.quiet');
    });
  }

  move(random: SeededRandom, section = this.#pickSection(random)): boolean {
    const others = this.#cluster.allocs.filter((host) => host.isUp && host !== this.#ownerOf(section));
    if (section === undefined || others.length === 0) return false;
    this.#operators.moveTo(random.pick(others).name, { first: section, sectionCount: 1 });
    return true;
  }

  /** Crashes a section's owner, and moves the section again while that owner's writers may still be writing. */
  crashThenMove(random: SeededRandom): boolean {
    const cluster = this.#cluster;
    const section = this.#pickSection(random);
    const owner = this.#ownerOf(section);
    if (owner === undefined) return false;
    cluster.world.after(
      50 + random.below(cluster.lowestWriteTimeoutMs),
      'a move follows the crash',
      () => void this.move(random, section),
    );
    return cluster.down(owner, RESTART_MS, () => {
      owner.kill();
      cluster.reportDeath(owner);
    });
  }

  /** One step of a rolling restart, which waits until all AllocSvrs serve. */
  restartOwner(random: SeededRandom): boolean {
    const owner = this.#ownerOf(this.#pickSection(random));
    const isWhole = this.#cluster.allocs.every(({ node, isDraining }) => node !== undefined && !isDraining);
    return owner !== undefined && isWhole && this.#restart(owner);
  }

  /** Restarts all AllocSvrs at once. There is no successor, so each saves its counters to its file. */
  restartAll(): boolean {
    return this.#cluster.allocs.filter((host) => this.#restart(host)).length > 0;
  }

  #restart(host: AllocHost): boolean {
    return this.#cluster.down(host, RESTART_MS, () => host.drain());
  }

  #pickSection(random: SeededRandom): SectionId | undefined {
    const table = this.#cluster.leader?.state.table();
    const counter = random.pick(this.#cluster.syncedCounters);
    if (table === undefined) return undefined;
    if (typeof counter === 'bigint') return locate(table.geometry, parseUid(counter)).section;
    return table.keySlots === undefined ? undefined : locateKey(table, Buffer.from(counter)).section;
  }

  #ownerOf(section: SectionId | undefined): AllocHost | undefined {
    const owner = section === undefined ? undefined : this.#cluster.leader?.state.sections[section]?.owner;
    return this.#cluster.allocs.find(({ name }) => name === owner?.allocId);
  }

  #note(sections: readonly SealedSection[], way: 'move' | 'file'): void {
    for (const { holds } of sections) {
      if (holds === undefined) continue;
      if (holds.tracked.some(({ id }) => id !== undefined)) this.#cluster.reached(`${way}.withReservation`);
      if (holds.plain.length > 0) this.#cluster.reached(`${way}.withPlainNumbers`);
      if (holds.grantMs > 0) this.#cluster.reached(`${way}.withGrantWait`);
      if (holds.anyPlainMs > 0) this.#cluster.reached(`${way}.withOverflow`);
    }
  }
}
