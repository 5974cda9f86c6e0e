import { expect } from 'chai';
import { holdsFromWire, holdsToWire } from '../../../../src/alloc/handoff/holds.ts';
import { CHAIN_MASK } from '../../../../src/alloc/readers/chained-ring.ts';
import { STABILITY_LIMITS } from '../../../../src/alloc/readers/limits.ts';
import { StabilityTracker, TRACK_IDLE_MS } from '../../../../src/alloc/readers/stability.ts';
import { LONG_AGO, Timeline } from '../../../../src/alloc/readers/timeline.ts';
import type { Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.ts';
import { RECENT_RANGES_MAX } from '../../../../src/model/recent.ts';
import { stableAfterMsOf } from '../../../../src/model/stable.ts';
import type { WindowRange } from '../../../../src/model/window.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { seedCountOf } from '../../../harness/seeds.ts';

const DRIFT = 0.2;
const TERMS = { writeTimeoutMs: 1_000, driftPpm: DRIFT * 1e6, marginMs: 1 };
const STABLE_AFTER_MS = stableAfterMsOf(TERMS);
const SECTION = 3 as SectionId;
/** The last shares its chain of plain numbers with the first. */
const SLOTS = [0, 1, 2, CHAIN_MASK + 1];
const SEED_COUNT = seedCountOf(150);

describe('StabilityTracker', () => {
  // Checks rule 46.
  it('never reports a number as stable while its write can still commit, in random histories', () => {
    let promptCount = 0;
    for (let seed = 1; seed <= SEED_COUNT; seed++) promptCount += new History(seed).run();
    expect(promptCount, 'answers that were ahead of time alone').to.be.above(7 * SEED_COUNT);
  });

  it('never reports a number as stable too early while tight limits evict reservations and holds', () => {
    for (let seed = 1; seed <= SEED_COUNT; seed++) new History(seed, { isTight: true }).run();
  });

  it('explains each kind of hold, and names the oldest reservation', () => {
    const owner = new Owner();
    owner.takeOver({ isNewProcess: true });
    expect(owner.explain(0).hold).to.equal('takeover');
    owner.msUntilStable(0);
    expect(owner.explain(0)).to.include({ hold: undefined, leftMs: 0 });
    const { seq } = owner.reserve(0, 'first');
    owner.reserve(0, 'second');
    owner.next(1);
    expect(owner.explain(0)).to.include({ hold: 'reservation', openCount: 2 });
    expect(owner.explain(0).reservation).to.include({ id: 'first', seq });
    const { hold, leftMs } = owner.explain(1);
    expect([hold, owner.stats.trackedCount]).to.deep.equal(['plain', 1]);
    expect(leftMs).to.be.closeTo(owner.msUntilStable(1), 100);
  });

  it('remembers expired and late reservations for minutes, but no cancelled or punctual ones', () => {
    const owner = new Owner();
    for (const id of ['dead', 'slow', 'rolled back']) owner.reserve(0, id);
    owner.settle(0, 'rolled back', { cancel: true });
    owner.msUntilStable(0);
    owner.settle(0, 'slow');
    for (let write = 0; write < 600; write++) {
      owner.reserve(0, `punctual ${write}`);
      owner.settle(0, `punctual ${write}`);
      owner.pass(1_000);
    }
    const ends = owner.past(0).overdue.map((it) => [it.reservation.id, it.settledAfterMs !== undefined]);
    expect(ends).to.deep.equal([
      ['slow', true],
      ['dead', false],
    ]);
  });

  it('remembers a writer that cancels after its reservation has expired', () => {
    const owner = new Owner();
    owner.reserve(0, 'rejected');
    owner.msUntilStable(0);
    owner.settle(0, 'rejected', { cancel: true });
    expect(owner.past(0).overdue.map(({ isCancelled }) => isCancelled)).to.deep.equal([true]);
  });

  it('remembers a write that took a second but was in time, and no quicker one', () => {
    const owner = new Owner();
    for (const [slot, tookMs] of [999, 1_000].entries()) {
      owner.reserve(slot, 'write');
      owner.pass(tookMs);
      expect(owner.settle(slot, 'write')).to.equal('inTime');
    }
    expect([0, 1].map((slot) => owner.past(slot).slow?.settledAfterMs)).to.deep.equal([undefined, 1_000]);
  });

  it('remembers when a plain number last held a reader, also after the section has moved away', () => {
    const owner = new Owner();
    owner.stable(0);
    for (const slot of [0, 1]) owner.next(slot);
    owner.msUntilStable(0);
    const endedAtMs = owner.clock.nowMs();
    owner.pass(300_000);
    owner.handOff({ isNewProcess: false });
    expect(owner.past(0).plain?.endedAtMs).to.be.closeTo(endedAtMs, 200);
    expect(owner.past(1).plain).to.equal(undefined);
  });

  it('remembers a takeover, but takes no handoff for one', () => {
    const owner = new Owner();
    owner.takeOver({ isNewProcess: true });
    const takeoverAtMs = owner.clock.nowMs() + STABLE_AFTER_MS;
    owner.msUntilStable(0);
    owner.pass(300_000);
    owner.handOff({ isNewProcess: false });
    expect(owner.past(0)).to.include({ takeoverAtMs, completeFromMs: owner.clock.nowMs() });
    owner.handOff();
    expect(owner.past(0).takeoverAtMs).to.equal(undefined);
  });

  it('says from when its past delays are complete once it has displaced some', () => {
    const owner = new Owner();
    for (let slot = 0; slot < 5_000; slot++) owner.reserve(slot, 'dead');
    const before = owner.past(0).completeFromMs;
    owner.msUntilStable(4_999);
    expect([owner.past(0).overdue.length, owner.past(4_999).overdue.length]).to.deep.equal([0, 1]);
    expect(owner.past(0).completeFromMs).to.be.above(before + 1_000);
  });

  it('counts a hold by a plain number only for a counter that has readers', () => {
    const owner = new Owner();
    owner.stable(0);
    const counts = [1, 0].map((slot) => {
      owner.next(slot);
      for (let step = 0; step < 5; step++) owner.pass(50);
      return owner.stats.plainHeldCount;
    });
    for (let step = 0; step < 40; step++) owner.pass(50);
    expect([...counts, owner.stats.plainHeldCount]).to.deep.equal([0, 1, 0]);
  });

  it('treats reservations beyond the limit of a counter as plain numbers, and rejects no write', () => {
    const owner = new Owner({ openPerCounterMax: 2 });
    owner.stable(0);
    expect(['a', 'b', 'c'].map((id) => owner.reserve(0, id).seq)).to.deep.equal([1n, 2n, 3n]);
    expect(['a', 'b', 'c'].map((id) => owner.settle(0, id))).to.deep.equal(['inTime', 'inTime', 'unknown']);
    expect(owner.stats).to.include({ openCount: 0, droppedCount: 1 });
    expect(owner.stable(0).stable).to.equal(2n);
    expect(owner.msUntilStable(0)).to.be.within(STABLE_AFTER_MS, STABLE_AFTER_MS + 100);
  });

  for (const limits of [
    { openPerCounterMax: 2 },
    { openMax: 1 },
    { openMax: 0, plainHoldsMax: 0 },
    { openMax: 0, plainMax: 1 },
  ]) {
    // Checks rule 46.
    it(`keeps advancing stable during bursts of reservations above the limits ${JSON.stringify(limits)}`, () => {
      const owner = new Owner(limits);
      for (let burst = 0; burst < 20; burst++) {
        for (let write = 0; write < 5; write++) owner.reserve(0, `${burst}/${write}`);
        // A burst trails by two waits at most, which is less than seven bursts.
        expect(Number(owner.stable(0).stable ?? 0n)).to.be.at.least(5 * (burst - 7));
        for (let step = 0; step < 10; step++) owner.pass(50);
      }
    });
  }

  // Checks rule 46.
  it('advances for a reader that polls rarely beside a steady flow of plain numbers', () => {
    const owner = new Owner();
    const answers = [1, 2, 3].map(() => {
      for (let ms = 0; ms < 2 * TRACK_IDLE_MS; ms += 1_000) {
        owner.next(0);
        owner.pass(1_000);
      }
      return owner.stable(0).stable;
    });
    expect(answers).to.deep.equal([undefined, 120n, 240n]);
  });

  it('evicts idle counters, but those with plain numbers only near tracksMax', () => {
    const owner = new Owner({ tracksMax: 10 });
    const trackedAfterIdling = (slots: readonly number[]): number => {
      for (const slot of slots) owner.stable(slot);
      for (let round = 0; round < 3; round++) owner.pass(TRACK_IDLE_MS);
      return owner.stats.trackedCount;
    };
    const slots = Array.from({ length: 10 }, (_, slot) => slot);
    expect(trackedAfterIdling(slots)).to.equal(0);
    for (const slot of slots) owner.next(slot);
    expect(trackedAfterIdling(slots)).to.equal(9);
  });

  it('returns stable on a first read despite 30,000 plain numbers a second on other counters', () => {
    const [tracker, clock, random] = [new StabilityTracker(), new VirtualClock(), new SeededRandom(1)];
    tracker.timeline.adopt({}, [], clock.now());
    for (let tick = 0; tick < 150; tick++) {
      for (let count = 0; count < 3_000; count++)
        tracker.stamp(random.below(256) as SectionId, (1_000 + random.below(200_000)) as Slot);
      clock.advance(100);
      tracker.tick(clock.now());
    }
    const source = {
      section: SECTION,
      epoch: 1 as Epoch,
      isLost: false,
      current: () => ({ seq: 1n as Seq, exact: true }),
    };
    const slots = Array.from({ length: 1_000 }, (_, slot) => slot as Slot);
    expect(slots.filter((slot) => tracker.stabilityOf(source, slot, clock.now()).stable !== 1n)).to.deep.equal([]);
  });

  // Checks rule 46.
  it('shortens its waits when the write timeout falls, but not when the margin does', () => {
    for (const [change, waitMs] of [
      [{ writeTimeoutMs: 100 }, 150],
      [{ driftPpm: 0, marginMs: 0 }, STABLE_AFTER_MS],
    ] as const) {
      const owner = new Owner();
      owner.reserve(0, 'a');
      owner.pass(50);
      Object.assign(owner.terms, change);
      owner.adopt();
      expect(owner.msUntilStable(0)).to.be.within(waitMs, waitMs + 100);
    }
  });

  // Checks rule 46.
  it('bounds open reservations, ended ones and tracked counters', () => {
    const owner = new Owner({ openMax: 3, endedMax: 2, tracksMax: 4 });
    for (let slot = 0; slot < 9; slot++) owner.reserve(slot, 'a');
    for (let slot = 0; slot < 9; slot++) expect(owner.stable(slot).stable ?? 0n).to.equal(0n);
    expect(owner.stats).to.include({ openCount: 3, droppedCount: 6, trackedCount: 4 });
    expect([6, 7, 8, 7, 6].map((slot) => owner.settle(slot, 'a'))).to.deep.equal([
      'inTime',
      'inTime',
      'inTime',
      'inTime',
      'unknown',
    ]);
  });

  it('evicts abandoned reservations at openMax to admit a new one, and still holds their numbers', () => {
    const owner = new Owner({ openMax: 3 });
    for (const slot of [0, 1]) owner.stable(slot);
    for (let count = 0; count < 5; count++) owner.reserve(0, `abandoned ${count}`);
    owner.reserve(1, 'a');
    owner.reserve(0, 'one more');
    expect([owner.settle(1, 'a'), owner.stable(1).stable]).to.deep.equal(['inTime', 1n]);
    for (const id of ['abandoned 0', 'abandoned 4', 'one more']) owner.settle(0, id, { cancel: true });
    expect(owner.stable(0).stable).to.equal(0n);
    expect(owner.msUntilStable(0)).to.be.within(STABLE_AFTER_MS, STABLE_AFTER_MS + 100);
  });

  it('does not shorten a later hold when an evicted reservation is merged into it', () => {
    const owner = new Owner({ openMax: 1, plainHoldsMax: 2 });
    const takePlain = () => [owner.next(0), owner.stable(0), owner.pass(50)];
    owner.stable(0);
    takePlain();
    takePlain();
    owner.reserve(0, 'a');
    for (let step = 0; step < 10; step++) owner.pass(50);
    // No room is left for a hold of number 4, so that of number 2 lasts for it too.
    takePlain();
    owner.reserve(1, 'b');
    expect(owner.msUntilStable(0)).to.be.at.least(STABLE_AFTER_MS - 50);
  });

  it('reports stable as unknown to a first reader after a reservation was evicted', () => {
    const owner = new Owner({ openMax: 1 });
    for (const slot of [0, 1]) owner.reserve(slot, 'a');
    expect(owner.stable(0).stable).to.equal(undefined);
  });

  it('distinguishes reservations with the same hash, and drops those beyond chainMax', () => {
    const ids = Array.from({ length: 4_000 }, (_, at) => `write ${at * 7_919}`);
    const [owner, bounded] = [new Owner({ endedMax: 100 }), new Owner({ chainMax: 1 })];
    for (const id of ids) for (const each of [owner, bounded]) each.reserve(0, id);
    expect(bounded.stats.droppedCount).to.be.within(20, 400);
    ids.sort();
    for (const inTimeCount of [ids.length, 100])
      expect(ids.filter((id) => owner.settle(0, id) === 'inTime')).to.have.length(inTimeCount);
    expect(owner.stable(0).stable).to.equal(4_000n);
  });

  // Checks rule 46.
  it('keeps a reservation open if a settle or cancel has the wrong seq', () => {
    const owner = new Owner();
    owner.next(0);
    owner.msUntilStable(0);
    owner.reserve(0, 'a');
    for (const cancel of [false, true]) expect(owner.settle(0, 'a', { seq: 1n, cancel })).to.equal('unknown');
    expect(owner.stable(0).stable).to.equal(1n);
    expect([2n, 1n].map((seq) => owner.settle(0, 'a', { seq }))).to.deep.equal(['inTime', 'unknown']);
    expect(owner.stable(0).stable).to.equal(2n);
  });

  // Checks rule 46.
  it('makes a cancelled number stable, and returns late for a later settle of its id', () => {
    const owner = new Owner();
    owner.reserve(0, 'a');
    expect(owner.settle(0, 'a', { cancel: true })).to.equal('late');
    expect(owner.stable(0).stable).to.equal(1n);
    expect(owner.reserve(0, 'a')).to.include({ seq: 1n, lastsMs: 0 });
    expect(owner.settle(0, 'a', { seq: 1n })).to.equal('late');
    expect(owner.stats).to.deep.include({ cancelledCount: 1, settledCounts: { inTime: 0, late: 0, unknown: 0 } });
  });

  // Checks rule 46.
  it('does not hold stable back for a reserve that arrives after its cancel', () => {
    const owner = new Owner();
    owner.settle(0, 'a', { cancel: true });
    for (let repeat = 0; repeat < 2; repeat++) expect(owner.reserve(0, 'a')).to.include({ seq: 1n, lastsMs: 0 });
    expect(owner.stable(0).stable).to.equal(1n);
    expect(owner.settle(0, 'a', { seq: 1n })).to.equal('late');
  });

  it('ignores the seq of a cancel with an unknown id', () => {
    const owner = new Owner();
    const wrong = 9n * 10n ** 18n;
    expect(owner.settled(0, 'a', { seq: wrong, cancel: true })).to.include({ outcome: 'late', seq: 0n });
    expect(owner.reserve(0, 'a')).to.include({ seq: 1n, lastsMs: 0 });
  });

  // Checks rule 46.
  it('signals each settle of a held counter, also out of order and for an earlier owner', () => {
    const owner = new Owner();
    for (const id of ['a', 'b', 'c', 'd']) owner.reserve(0, id);
    const signalAfter = (id: string, cancel = false): number => {
      owner.settle(0, id, { cancel });
      return owner.signal(0);
    };
    expect([
      owner.signal(0),
      signalAfter('c'),
      signalAfter('b'),
      signalAfter('b'),
      signalAfter('d', true),
    ]).to.deep.equal([0, 1, 2, 2, 2]);
    owner.takeOver({ isNewProcess: false });
    expect([owner.signal(0), signalAfter('a'), owner.signal(1)]).to.deep.equal([0, 3, 0]);
  });

  it('keeps stable one write timeout behind a steady flow of plain numbers', () => {
    const owner = new Owner();
    for (let step = 0; step < 100; step++) {
      owner.next(0);
      owner.stable(0);
      owner.pass(50);
    }
    expect(owner.stable(0)).to.include({ stable: 69n, latest: 100n });
  });

  // Checks rule 46.
  it('marks a settle late once any clock passes the timeout, but holds the number until all do', () => {
    const owner = new Owner();
    owner.reserve(0, 'a');
    owner.reserve(1, 'a');
    owner.pass(50);
    owner.clock.suspend(60_000);
    expect(owner.settle(0, 'a')).to.equal('late');
    expect(owner.msUntilStable(1)).to.be.at.least(STABLE_AFTER_MS);
  });

  // Checks rule 46.
  it('restarts its waits once after a clock steps back', () => {
    const owner = new Owner();
    for (let step = 0; step < 10; step++) owner.pass(50);
    owner.next(0);
    owner.pass(50);
    owner.clock.jumpWall(-3_600_000);
    expect(owner.msUntilStable(0)).to.be.within(STABLE_AFTER_MS, STABLE_AFTER_MS + 100);
  });
});

describe('StabilityTracker after a handoff', () => {
  // Checks rule 46.
  it('returns stable numbers immediately, and holds back only the open ones', () => {
    const owner = new Owner();
    for (const slot of [0, 1]) {
      owner.reserve(slot, 'a');
      owner.settle(slot, 'a');
    }
    owner.reserve(1, 'b');
    owner.next(2);
    owner.stable(3);
    owner.next(3);
    owner.handOff();
    expect([0, 1, 2, 3].map((slot) => owner.stable(slot).stable)).to.deep.equal([1n, 1n, undefined, 0n]);
  });

  // Checks rule 46.
  it('returns lastsMs 0 for an inherited reservation, and frees it on a settle or cancel', () => {
    const owner = new Owner();
    for (const id of ['a', 'b']) owner.reserve(0, id);
    owner.handOff();
    expect(owner.reserve(0, 'a')).to.include({ seq: 1n, lastsMs: 0 });
    expect([owner.settle(0, 'a', { seq: 1n }), owner.settle(0, 'b', { cancel: true })]).to.deep.equal([
      'unknown',
      'late',
    ]);
    expect(owner.stable(0).stable).to.equal(2n);
  });

  it('holds an inherited reservation beyond openMax for the write timeout', () => {
    const owner = new Owner({ tracksMax: 0 });
    owner.reserve(0, 'a');
    owner.handOff({ meanwhile: () => Object.assign(owner.limits, { openMax: 0 }) });
    expect(owner.msUntilStable(0)).to.be.within(STABLE_AFTER_MS, STABLE_AFTER_MS + 100);
  });

  // Checks rule 46.
  it('inherits only the remainder of the wait that followed a crash', () => {
    const owner = new Owner();
    owner.reserve(0, 'a');
    owner.takeOver({ isNewProcess: true });
    owner.pass(500);
    owner.handOff();
    expect(owner.stable(0).stable).to.equal(undefined);
    expect(owner.msUntilStable(0)).to.be.within(STABLE_AFTER_MS - 500, STABLE_AFTER_MS - 400);
  });

  // Checks rule 46.
  it('does not renew a wait, however often the section moves to a new process', () => {
    const owner = new Owner();
    owner.reserve(0, 'a');
    owner.next(1);
    let ms = 0;
    for (; ms < 60_000 && [0, 1].some((slot) => owner.stable(slot).stable !== 1n); ms += 50) {
      owner.pass(50);
      if (ms % 200 === 0) owner.handOff();
    }
    expect(ms).to.be.within(STABLE_AFTER_MS, STABLE_AFTER_MS + 200);
  });

  for (const [side, plainCount] of [
    ['sender', 5],
    ['receiver', 1],
  ] as const) {
    // Checks rule 46.
    it(`reports stable as unknown for unread counters if plain numbers exceed the ${side}'s plainMax`, () => {
      const owner = new Owner({ plainMax: side === 'sender' ? 2 : 0 });
      for (const slot of [0, 1]) {
        owner.reserve(slot, 'a');
        owner.settle(slot, 'a');
      }
      owner.stable(0);
      for (let count = 0; count < plainCount; count++) owner.next(2 + count);
      for (let count = 0; count < 2; count++) owner.handOff();
      expect([1, 2].map((slot) => owner.stable(slot).stable)).to.deep.equal([undefined, undefined]);
      if (side === 'sender') expect(owner.stable(0).stable).to.equal(1n);
    });
  }
});

describe('The recent numbers of a StabilityTracker', () => {
  const passAll = (owner: Owner, ms: number): void => {
    for (let step = 0; step < ms / 10; step++) owner.pass(10);
  };

  it('are the reserved numbers that were not cancelled, until the wait of readers has passed', () => {
    const owner = new Owner();
    for (const cancel of [false, false, true, false]) owner.write(0, { cancel });
    passAll(owner, STABLE_AFTER_MS / 2);
    owner.write(0);
    expect([owner.ranges(0), owner.ranges(1)]).to.deep.equal(['1-2 4-4 5-5', '']);
    expect(owner.recent(0)[0]!.leftMs).to.be.closeTo(STABLE_AFTER_MS / 2, 30);
    passAll(owner, STABLE_AFTER_MS / 2 + 30);
    expect(owner.ranges(0)).to.equal('5-5');
  });

  it('take a few ranges for a busy counter with many cancels, whose old numbers still age', () => {
    const owner = new Owner();
    for (let count = 1; count <= 3_000; count++, owner.pass(1)) owner.write(0, { cancel: count % 7 === 0 });
    const recent = owner.recent(0);
    expect(recent).to.have.length(RECENT_RANGES_MAX);
    expect(Number(recent[0]!.first)).to.be.within(3_000 - 1.2 * STABLE_AFTER_MS, 3_000 - STABLE_AFTER_MS);
    expect(recent.at(-1)).to.include({ first: 2_997n, last: 3_000n });
  });

  it('travel with a handoff, also back to their first owner', () => {
    const owner = new Owner();
    owner.write(0);
    passAll(owner, STABLE_AFTER_MS + 30);
    for (const cancel of [false, true, false]) owner.write(0, { cancel });
    for (const isNewProcess of [false, true, false]) {
      owner.handOff({ isNewProcess });
      expect(owner.ranges(0)).to.equal('2-2 4-4');
    }
  });

  for (const [cause, limits, lose] of [
    ['a takeover', {}, (owner: Owner) => owner.takeOver({ isNewProcess: true })],
    ['a handoff that names none', {}, (owner: Owner) => (owner.handOff({ hasRecent: false }), owner.handOff())],
    ['an overflow of their log', { recentMax: 2 }, (owner: Owner) => [0, 1, 2].forEach((slot) => owner.write(slot))],
  ] as const)
    it(`include all numbers for one wait after ${cause}`, () => {
      const owner = new Owner(limits);
      owner.write(0);
      passAll(owner, STABLE_AFTER_MS + 30);
      lose(owner);
      expect(owner.ranges(0)).to.equal(`1-${owner.stable(0).latest}`);
      passAll(owner, STABLE_AFTER_MS + 30);
      expect(owner.ranges(0)).to.equal('');
    });
});

describe('Timeline', () => {
  it('returns from grantOf() when each section got its epoch, however ranges split and merge', () => {
    const [random, timeline, now] = [new SeededRandom(1), new Timeline(), new VirtualClock().now()];
    const sections = Array.from({ length: 12 }, () => ({ epoch: 0, grant: LONG_AGO }));
    timeline.adopt(TERMS, [], now);
    for (let round = 0; round < 200; round++) {
      const windows: WindowRange[] = [];
      for (const [index, section] of sections.entries()) {
        // Epoch 0 stands for a section of another owner.
        const epoch = random.chance(0.7) ? section.epoch : random.below(3);
        if (epoch !== 0 && epoch !== section.epoch) section.grant = timeline.current;
        const merged =
          epoch !== 0 && sections[index - 1]?.epoch === epoch && random.chance(0.7) ? windows.pop() : undefined;
        if (epoch !== 0)
          windows.push({ ...(merged ?? windowOf(index, epoch)), sectionCount: (merged?.sectionCount ?? 0) + 1 });
        section.epoch = epoch;
      }
      timeline.adopt(TERMS, windows, now);
      expect(sections.map((_, index) => timeline.grantOf(index as SectionId))).to.deep.equal(
        sections.map(({ grant }) => grant),
      );
    }
  });
});

function windowOf(section: number, epoch: number, base = 1n): WindowRange {
  return {
    firstSection: section as SectionId,
    sectionCount: 1,
    epoch: epoch as Epoch,
    base: base as Seq,
    maxSeq: base as Seq,
    leaving: false,
  };
}

/** A tracker with the counters of one section. */
class Owner {
  readonly clock = new VirtualClock();
  readonly terms = { ...TERMS };
  readonly limits: typeof STABILITY_LIMITS;
  readonly #seqs = new Map<number, bigint>();
  #tracker: StabilityTracker;
  #base = 0n;
  #source = this.#sourceOf(1);

  constructor(limits: Partial<typeof STABILITY_LIMITS> = {}) {
    this.limits = { ...STABILITY_LIMITS, ...limits };
    this.#tracker = new StabilityTracker(this.limits);
    this.adopt();
  }

  get stats() {
    return this.#tracker.statsAt(this.clock.now());
  }

  adopt(): void {
    this.#tracker.timeline.adopt(
      this.terms,
      [windowOf(SECTION, this.#source.epoch, BigInt(this.#source.epoch - 1))],
      this.clock.now(),
    );
    this.#tracker.forgetLost();
  }

  /** Starts the next epoch, in a new process or in this one. */
  takeOver({ isNewProcess }: { readonly isNewProcess: boolean }): void {
    if (isNewProcess) this.#tracker = new StabilityTracker(this.limits);
    this.#source.isLost = true;
    this.#source = this.#sourceOf(this.#source.epoch + 1);
    this.#base += 10_000n;
    this.#seqs.clear();
    this.adopt();
  }

  /**
   * Starts the next epoch with the counters and holds of this one. `meanwhile` runs between the seal and the install.
   */
  handOff({ isNewProcess = true, hasRecent = true, meanwhile = (): void => undefined } = {}): void {
    const holds = holdsToWire(this.#tracker.holdsOf(this.#source, this.clock.now()));
    meanwhile();
    if (isNewProcess) this.#tracker = new StabilityTracker(this.limits);
    this.#source.isLost = true;
    this.#source = this.#sourceOf(this.#source.epoch + 1);
    this.adopt();
    this.#tracker.install(
      this.#source,
      holdsFromWire(hasRecent ? holds : { ...holds, recent: undefined }),
      this.clock.now(),
    );
  }

  next(slot: number): bigint {
    this.#tracker.stamp(SECTION, slot as Slot);
    return this.#take(slot);
  }

  reserve(slot: number, id: string) {
    return this.#tracker.reserve(this.#source, { slot: slot as Slot, id }, this.clock.now(), () => this.#take(slot))!;
  }

  settle(slot: number, id: string, how: { seq?: bigint; cancel?: boolean } = {}): string {
    return this.settled(slot, id, how).outcome;
  }

  settled(slot: number, id: string, how: { seq?: bigint; cancel?: boolean }) {
    return this.#tracker.settle(this.#source, { slot: slot as Slot, id, ...how }, this.clock.now());
  }

  signal(slot: number): number {
    return this.#tracker.signalOf({ section: SECTION, slot: slot as Slot });
  }

  stable(slot: number) {
    return this.#tracker.stabilityOf(this.#source, slot as Slot, this.clock.now());
  }

  recent(slot: number) {
    return this.#tracker.recentOf({ section: SECTION, slot: slot as Slot }, this.stable(slot).latest, this.clock.now());
  }

  /** The recent numbers as text, such as `1-3 5-5`. */
  ranges(slot: number): string {
    return this.recent(slot)
      .map(({ first, last }) => `${first}-${last}`)
      .join(' ');
  }

  /** Reserves a number, and settles or cancels it. */
  write(slot: number, { cancel = false } = {}): void {
    const id = `write ${this.stats.reservedCount} of ${this.#source.epoch}`;
    this.reserve(slot, id);
    this.settle(slot, id, { cancel });
  }

  explain(slot: number) {
    return this.#tracker.explain(this.#source, slot as Slot, this.clock.now());
  }

  past(slot: number) {
    return this.#tracker.pastDelaysOf({ section: SECTION, slot: slot as Slot });
  }

  pass(ms: number): void {
    this.clock.advance(ms);
    this.#tracker.tick(this.clock.now());
  }

  msUntilStable(slot: number): number {
    let ms = 0;
    for (; ms < 60_000 && this.stable(slot).stable !== this.stable(slot).latest; ms += 50) this.pass(50);
    return ms;
  }

  #take(slot: number): bigint {
    const seq = (this.#seqs.get(slot) ?? this.#base) + 1n;
    this.#seqs.set(slot, seq);
    return seq;
  }

  #sourceOf(epoch: number) {
    const current = (slot: Slot) => ({
      seq: (this.#seqs.get(slot) ?? this.#base) as Seq,
      exact: this.#seqs.has(slot) || this.#base === 0n,
    });
    return { section: SECTION, epoch: epoch as Epoch, isLost: false, current };
  }
}

interface Write {
  readonly slot: number;
  readonly seq: bigint;
  /** `undefined` for a plain number. */
  readonly id: string | undefined;
  /** The true time until which a writer with the slowest clock may commit. */
  readonly deadlineMs: number;
  /** The true time from which a reader with the fastest clock may be past the number. */
  passedAtMs: number;
  isSettled: boolean;
  isCancelled?: boolean;
}

/** Random writers, readers, takeovers, handoffs and clock faults against one owner, judged in true time. */
class History {
  readonly #seed: number;
  readonly #random: SeededRandom;
  readonly #owner: Owner;
  readonly #rate: number;
  readonly #plainShare: number;
  readonly #writes: Write[] = [];
  #nowMs = 0;
  #promptCount = 0;

  constructor(seed: number, { isTight = false } = {}) {
    const random = new SeededRandom(seed);
    const choicesOf = (limit: string) => {
      if (!isTight) return [1, 3, 1_000, 1_000];
      return ['openMax', 'plainHoldsMax'].includes(limit) ? [1, 2, 3] : [1, 3, 1_000, 1_000, 1_000];
    };
    this.#seed = seed;
    this.#random = random;
    this.#owner = new Owner(
      Object.fromEntries(Object.keys(STABILITY_LIMITS).map((name) => [name, random.pick(choicesOf(name))])),
    );
    this.#rate = random.pick([1 - DRIFT, 1, 1 + DRIFT]);
    this.#plainShare = random.pick([0, 0.1, 0.6]);
  }

  /** Returns how many answers passed a settled number before its deadline. */
  run(): number {
    const owner = this.#owner;
    for (let step = 0; step < 500; step++) this.#step();
    for (let round = 0; round < 3; round++) owner.pass(TRACK_IDLE_MS);
    expect(owner.stats.openCount, `seed ${this.#seed}`).to.equal(0);
    for (const slot of SLOTS) expect(owner.msUntilStable(slot), `seed ${this.#seed}`).to.equal(0);
    owner.takeOver({ isNewProcess: false });
    expect(owner.stats.trackedCount, `seed ${this.#seed}`).to.equal(0);
    return this.#promptCount;
  }

  #step(): void {
    const [random, owner] = [this.#random, this.#owner];
    const dice = random.below(200);
    if (dice < 40) this.#write(random.pick(SLOTS));
    else if (dice < 90) this.#settle();
    else if (dice < 150) this.#read(random.pick(SLOTS));
    else if (dice < 190) this.#pass(random.below(random.pick([20, 200, 900])));
    else if (dice < 197)
      owner.handOff({ isNewProcess: random.chance(0.5), meanwhile: () => this.#pass(random.pick([0, 0, 20, 900])) });
    else if (dice === 197) owner.takeOver({ isNewProcess: random.chance(0.5) });
    else if (dice === 198) owner.clock.jumpWall(random.pick([-5_000, -300, 5_000]));
    else {
      owner.terms.writeTimeoutMs += 300;
      owner.adopt();
    }
  }

  #pass(ms: number): void {
    this.#nowMs += ms;
    if (this.#random.chance(0.75)) this.#owner.pass(ms * this.#rate);
    else if (this.#random.chance(0.8)) this.#owner.clock.stall(ms * this.#rate);
    else this.#owner.clock.suspend(ms * this.#rate);
  }

  #write(slot: number): void {
    const id = this.#random.chance(this.#plainShare) ? undefined : String(this.#writes.length);
    const { seq, lastsMs } =
      id === undefined
        ? { seq: this.#owner.next(slot), lastsMs: this.#owner.terms.writeTimeoutMs }
        : this.#owner.reserve(slot, id);
    this.#writes.push({
      slot,
      seq,
      id,
      deadlineMs: this.#nowMs + lastsMs / (1 - DRIFT),
      passedAtMs: Infinity,
      isSettled: false,
    });
  }

  #settle(): void {
    const write = this.#writes
      .filter(({ id, isSettled }) => id !== undefined && !isSettled)
      .at(-1 - this.#random.below(4));
    if (write === undefined) return;
    write.isSettled = true;
    write.isCancelled = write.seq % 5n === 0n;
    const outcome = this.#owner.settle(write.slot, write.id!, { cancel: write.isCancelled });
    if (outcome === 'inTime' && write.passedAtMs <= this.#nowMs)
      expect.fail(`seed ${this.#seed}: ${write.seq} was called in time after a reader had passed it`);
  }

  #read(slot: number): void {
    const { stable = 0n, latest, latestStableInMs } = this.#owner.stable(slot);
    if (stable > latest) expect.fail(`seed ${this.#seed}: ${stable} is stable before it was handed out`);
    const recent = this.#owner.recent(slot);
    for (const write of this.#writes) {
      if (write.slot !== slot) continue;
      const { leftMs = 0 } = recent.find(({ first, last }) => first <= write.seq && write.seq <= last) ?? {};
      if (write.id !== undefined && !write.isCancelled && this.#nowMs + leftMs / (1 + DRIFT) < write.deadlineMs)
        expect.fail(`seed ${this.#seed}: ${write.seq} stops being recent too early`);
      write.passedAtMs = Math.min(
        write.passedAtMs,
        this.#nowMs + (write.seq <= stable ? 0 : latestStableInMs / (1 + DRIFT)),
      );
      if (!write.isSettled && write.passedAtMs < write.deadlineMs)
        expect.fail(`seed ${this.#seed}: a reader passes ${write.seq} too early`);
      if (write.seq === stable && this.#nowMs < write.deadlineMs) this.#promptCount += 1;
    }
  }
}
