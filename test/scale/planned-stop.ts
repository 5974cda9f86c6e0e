import { OwnedSections } from '../../src/alloc/counters/owned-sections.ts';
import { SectionAllocator } from '../../src/alloc/counters/section-allocator.ts';
import { Releaser } from '../../src/alloc/handoff/releaser.ts';
import { sectionsIn } from '../../src/arbiter/cluster-view.ts';
import { planDrain } from '../../src/arbiter/planner.ts';
import { systemClock } from '../../src/base/clock.ts';
import { systemRandom } from '../../src/base/random.ts';
import { uidCountOf } from '../../src/model/geometry.ts';
import { type Slot, toSectionId } from '../../src/model/ids.ts';
import type { Caller } from '../../src/store/state/command.ts';
import { ScaledSet } from '../harness/fixtures/full-set.ts';

/** What the planned stop of one AllocSvr comes to, without network and disks. */
export interface StopFigures {
  readonly sections: number;
  readonly usedSections: number;
  readonly entries: number;
  readonly entryBytes: number;
  /** All of its steps, at the leader, the one that stops and one that takes over, added up, in ms. */
  readonly workMs: number;
  /** The longest of them: nothing else is done in a process meanwhile. */
  readonly longestMs: number;
}

/**
 * One of three AllocSvrs stops while every `usedEvery`th section of the set is in use: the real planner, state machine
 * and batches of releases.
 */
export async function plannedStop({
  sectionCount,
  usedCount,
}: {
  readonly sectionCount: number;
  readonly usedCount: number;
}): Promise<StopFigures> {
  const set = new ScaledSet(3, {
    firstUid: 0n,
    lastUid: BigInt(sectionCount) * 100_000n - 1n,
    uidsPerSection: 100_000,
  });
  set.dealOut();
  const [leaving, taker] = set.callers;
  if (leaving === undefined || taker === undefined) throw new Error('nobody is there');
  const owned = ownedBy(set, leaving);
  const used = use(owned, set, { leaving, every: Math.floor(sectionCount / usedCount) });
  const turnsMs: number[] = [];
  const turn = <Value>(act: () => Value): Value => {
    const startMs = performance.now();
    const value = act();
    turnsMs.push(performance.now() - startMs);
    return value;
  };
  let [entries, entryBytes] = [0, 0];
  const apply = (command: Parameters<ScaledSet['apply']>[0]): void => {
    entryBytes += turn(() => set.apply(command)).entryBytes;
    entries += 1;
    turn(() => set.state.table());
    turn(() => owned.adopt(set.state.windowsOf(leaving)));
    turn(() => set.state.windowsOf(taker));
  };
  const ignore = (): void => undefined;
  const releaser = new Releaser({
    clock: systemClock,
    random: systemRandom,
    release: async (releases) => {
      apply({ type: 'release', ...leaving, generation: set.state.version.generation, releases });
      return { releasedCount: sectionsIn(releases), refusedCount: 0 };
    },
    load: () => Promise.reject(new Error('no release is refused')),
    isGivenUp: (range) => owned.holdsGivenUp(range),
    observe: ignore,
    onReleased: ignore,
    onRefused: ignore,
    onError: ignore,
  });

  apply({ type: 'drain', ...leaving, reason: 'scale', atMs: 0 });
  const { moves } = turn(() => planDrain(set.situation()));
  apply(set.planMove(moves));
  releaser.releaseIdle(turn(() => owned.giveUpLeaving()));
  await releaser.idle();
  // The successors pull the rest, including short gaps. The owner seals those in turns of a millisecond.
  const pulled = [...owned.leavingSections()].flatMap((section) => owned.get(section) ?? []);
  for (const allocator of pulled) allocator.seal({ handsOff: true });
  releaser.release(pulled);
  await releaser.idle();
  if (set.state.windowsOf(leaving).length > 0) throw new Error('something was left behind');
  const workMs = turnsMs.reduce((sum, each) => sum + each, 0);
  return {
    sections: sectionCount,
    usedSections: used.length,
    entries,
    entryBytes,
    workMs,
    longestMs: Math.max(...turnsMs),
  };
}

function ownedBy(set: ScaledSet, caller: Caller): OwnedSections {
  const { cluster } = set.state;
  if (cluster === undefined) throw new Error('the set is not initialised');
  const raiser = { due: () => undefined, active: () => undefined };
  const owned = new OwnedSections({
    open: ({ epoch, base, maxSeq }, section) =>
      new SectionAllocator({
        section,
        epoch,
        base,
        maxSeq,
        uidCount: uidCountOf(cluster.geometry, section),
        raiseBy: cluster.raiseBy,
        clock: systemClock,
        raiser,
      }),
  });
  owned.adopt(set.state.windowsOf(caller));
  return owned;
}

/** Takes a number in every so many sections. */
function use(
  owned: OwnedSections,
  set: ScaledSet,
  { leaving, every }: { readonly leaving: Caller; readonly every: number },
): SectionAllocator[] {
  const used: SectionAllocator[] = [];
  for (const { firstSection, sectionCount } of set.state.windowsOf(leaving)) {
    for (
      let section = Math.ceil(firstSection / every) * every;
      section < firstSection + sectionCount;
      section += every
    ) {
      const allocator = owned.get(toSectionId(section));
      allocator?.take(7 as Slot, 3);
      if (allocator !== undefined) used.push(allocator);
    }
  }
  return used;
}
