import { expect } from 'chai';
import { BUMP_MAX, ESTIMATED_RATE_MAX } from '../../../src/model/jump.ts';
import {
  AgeGuard,
  CLOCK_SET_WITHIN_MS,
  IN_SERVICE_MAX_MS,
  RECORD_TIME_EVERY_MS,
} from '../../../src/store/age-guard.ts';
import type { StoreEvent } from '../../../src/store/events.ts';
import type { Command } from '../../../src/store/state/command.ts';
import { YOUNG_MAX_MS } from '../../../src/store/state/data-age.ts';
import { raiseOf, run, TestReplica } from '../../harness/fixtures/store.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

describe('AgeGuard', () => {
  let clock: VirtualClock;
  let store: TestReplica;
  let isLeading: boolean;
  let isSoleVoter: boolean;
  let isCaughtUp: () => Promise<boolean>;
  let proposed: Command['type'][];
  let events: StoreEvent['type'][];

  beforeEach(() => {
    clock = new VirtualClock();
    store = TestReplica.with(run('a1'));
    isLeading = false;
    isSoleVoter = false;
    isCaughtUp = () => Promise.resolve(true);
    proposed = [];
    events = [];
  });

  /** A guard whose data last served `ageMs` ago, in the present term. */
  function guardAfter(ageMs: number, jumpRate = 1_000): AgeGuard {
    store.run({ type: 'recordTime', atMs: Math.round(clock.wallMs() - ageMs), jumpRate });
    const term = store.state.age!.servedInTerm;
    const port = {
      state: () => store.state,
      term: () => term,
      isLeading: () => isLeading,
      isSoleVoter: () => isSoleVoter,
      resign: () => void (isLeading = false),
      isCaughtUp: () => isCaughtUp(),
      propose: async (command: Command) => {
        proposed.push(command.type);
        await Promise.resolve();
        store.run(command);
      },
      wake: () => undefined,
    };
    return new AgeGuard({ port, jumpRate, clock, observe: ({ type }) => void events.push(type) });
  }

  it('serves young data at once, and any data with a rate of 0', () => {
    expect([guardAfter(YOUNG_MAX_MS - 1).mayServe(), guardAfter(DAY_MS, 0).mayServe()]).to.deep.equal([true, true]);
    expect([proposed, events]).to.deep.equal([[], []]);
  });

  it('keeps data young through a stop of two minutes just before the next time is due', () => {
    expect(guardAfter(RECORD_TIME_EVERY_MS + 1_000 + 120_000).mayServe()).to.equal(true);
  });

  it('serves old data only after one jump by its age', async () => {
    const guard = guardAfter(HOUR_MS);
    expect([guard.mayServe(), guard.mayServe()]).to.deep.equal([false, false]);
    await clock.settle();
    expect([guard.mayServe(), proposed, events]).to.deep.equal([true, ['jump'], ['countersJumped']]);
    expect(store.section(0).base).to.equal(3_600_000n);
  });

  it('waits for the leases of the owners before it jumps, and again after it has lost the leadership', () => {
    store.assign(run('a1'), 0);
    const [guard, { waitMs }] = [guardAfter(HOUR_MS), store.state.cluster!];
    for (let round = 0; round < 2; round++) {
      guard.stepDown();
      guard.mayServe();
      clock.advance(waitMs - 1);
      guard.mayServe();
      expect(proposed).to.deep.equal([]);
    }
    clock.advance(1);
    guard.mayServe();
    expect(proposed).to.deep.equal(['jump']);
  });

  it('counts at most a year, and doubts an older or a future time', async () => {
    guardAfter(1_000 * DAY_MS, 1).mayServe();
    await clock.settle();
    expect(store.section(0).base).to.equal(365n * 86_400n);
    expect(guardAfter(-HOUR_MS).mayServe()).to.equal(true);
    expect(events).to.deep.equal(['dataAgeDoubted', 'countersJumped', 'dataAgeDoubted']);
  });

  it('campaigns in a term of the Unix time only if it would jump', () => {
    expect([guardAfter(1_000).leastTerm(), guardAfter(HOUR_MS, 0).leastTerm()]).to.deep.equal([0, 0]);
    expect(guardAfter(YOUNG_MAX_MS - 1_000).leastTerm()).to.equal(Math.floor(clock.wallMs() / 1000));
  });

  it('trusts old data for two minutes after it was caught up with a serving leader', async () => {
    const guard = guardAfter(HOUR_MS);
    guard.reconcile();
    await clock.settle();
    clock.advance(IN_SERVICE_MAX_MS);
    expect([guard.leastTerm(), guard.mayServe()]).to.deep.equal([0, true]);
    clock.advance(1);
    expect(guard.mayServe()).to.equal(false);
  });

  // Checks rule 44.
  it('does not trust old data after a suspend, even if the confirmation arrives afterwards', async () => {
    const guard = guardAfter(HOUR_MS);
    isCaughtUp = async () => {
      clock.suspend(IN_SERVICE_MAX_MS + 1);
      return true;
    };
    guard.reconcile();
    await clock.settle();
    expect(guard.mayServe()).to.equal(false);
  });

  it('does not trust old data for following a leader that has not served, or without a quorum', async () => {
    const guard = guardAfter(HOUR_MS);
    isCaughtUp = () => Promise.resolve(false);
    guard.reconcile();
    await clock.settle();
    isCaughtUp = () => Promise.resolve(true);
    store.state.setAge({ ...store.state.age!, servedInTerm: 0 });
    guard.reconcile();
    await clock.settle();
    expect(guard.mayServe()).to.equal(false);
  });

  // Checks rule 43.
  it('commits the time only while it serves, when that is due or the clock was set', async () => {
    const guard = guardAfter(RECORD_TIME_EVERY_MS);
    const countAfter = async (change: () => void): Promise<number> => {
      change();
      guard.reconcile();
      await clock.settle();
      return proposed.length;
    };
    expect(await countAfter(() => undefined)).to.equal(0);
    expect(await countAfter(() => (isLeading = true))).to.equal(1);
    expect(await countAfter(() => clock.advance(RECORD_TIME_EVERY_MS - 1_000))).to.equal(1);
    expect(await countAfter(() => clock.jumpWall(-HOUR_MS))).to.equal(2);
  });

  it('jumps past 2^31 by itself', async () => {
    guardAfter(25 * DAY_MS).mayServe();
    await clock.settle();
    expect(store.section(0).base).to.equal(2_160_000_000n);
  });

  // Checks rule 46.
  it('limits the rate if a large seed looks like traffic', async () => {
    store.assign(run('a1'), 3);
    store.raise(run('a1'), raiseOf(3, 1, 10n ** 12n));
    // The state remembers only the largest advances.
    store.state.setAge({ ...store.state.age!, advanced: new Map() });
    const guard = guardAfter(1_000 * DAY_MS);
    guard.mayServe();
    clock.advance(store.state.cluster!.waitMs);
    guard.mayServe();
    await clock.settle();
    expect(store.section(0).base).to.equal(BigInt(ESTIMATED_RATE_MAX) * 365n * 86_400n);
    expect(store.section(0).base < BUMP_MAX).to.equal(true);
  });

  // Checks rule 47.
  describe('of a single store', () => {
    beforeEach(() => {
      isSoleVoter = true;
    });

    /** Lets the guard serve for `forMs`. */
    async function serve(guard: AgeGuard, forMs = 0): Promise<AgeGuard> {
      isLeading = guard.mayServe();
      for (const stepMs of [0, forMs]) {
        clock.advance(stepMs);
        guard.reconcile();
        await clock.settle();
      }
      return guard;
    }

    it('gives up the leadership when the clock is set, and then jumps as a new leader does', async () => {
      const guard = await serve(guardAfter(0), CLOCK_SET_WITHIN_MS - 1_000);
      const { servedAtMs } = store.state.age!;
      clock.jumpWall(YOUNG_MAX_MS + 1_000);
      guard.reconcile();
      await clock.settle();
      expect([isLeading, store.state.age!.servedAtMs]).to.deep.equal([false, servedAtMs]);
      expect([guard.leastTerm() > 0, guard.mayServe()]).to.deep.equal([true, false]);
      await clock.settle();
      expect([guard.mayServe(), store.section(0).base]).to.deep.equal([true, 151_000n]);
    });

    for (const [what, change] of Object.entries({
      'a step of 150 s': () => clock.jumpWall(YOUNG_MAX_MS - 1),
      'a suspend': () => clock.suspend(HOUR_MS),
      'a step after 15 minutes': () => {
        clock.advance(CLOCK_SET_WITHIN_MS + 1);
        clock.jumpWall(HOUR_MS);
      },
      'a step once it has peers': () => {
        isSoleVoter = false;
        clock.jumpWall(HOUR_MS);
      },
    }))
      it(`serves on after ${what}`, async () => {
        const guard = await serve(guardAfter(0));
        change();
        guard.reconcile();
        expect(isLeading).to.equal(true);
      });

    it('counts on from the stored time while the clock is behind it, but only for 15 minutes', async () => {
      const storedMs = Math.round(clock.wallMs() + DAY_MS);
      const guard = await serve(guardAfter(-DAY_MS), 60_000);
      expect(store.state.age!.servedAtMs).to.equal(storedMs + 60_000);
      await serve(guard, CLOCK_SET_WITHIN_MS);
      expect(store.state.age!.servedAtMs).to.equal(Math.round(clock.wallMs()));
    });
  });
});
