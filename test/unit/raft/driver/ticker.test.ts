import { expect } from 'chai';
import type { RaftCore } from '../../../../src/raft/core.js';
import { Ticker } from '../../../../src/raft/driver/ticker.js';
import { SeededRandom } from '../../../harness/seeded-random.js';
import { VirtualClock } from '../../../harness/virtual-clock.js';
import { TestNode } from '../../../harness/fixtures/raft-node.js';

const TICK_MS = 50;
const LIMITS = { electionTicks: 10, heartbeatTicks: 2 };

describe('Ticker', () => {
  let clock: VirtualClock;
  let wakeUps: number;
  let lags: number[];

  beforeEach(() => {
    clock = new VirtualClock();
    wakeUps = 0;
    lags = [];
  });

  /** A node that sleeps through the ticks that only count. `hear` is how its driver takes a message in. */
  function sleeper(
    options: { readonly seed?: number; readonly voters?: readonly number[]; readonly hasTimeouts?: () => boolean } = {},
  ) {
    const { seed = 1, voters = [1, 2, 3], hasTimeouts = () => false } = options;
    const node = new TestNode({ ...LIMITS, voters, random: new SeededRandom(seed) });
    const ticker = new Ticker({
      core: node.core,
      tickMs: TICK_MS,
      clock,
      hasTimeouts,
      onLate: (lateMs) => lags.push(lateMs),
      onTick: () => {
        wakeUps += 1;
        node.core.tick();
      },
    });
    ticker.start();
    const hear = (): void => {
      ticker.catchUp();
      heartbeat(node.core);
      ticker.arm();
    };
    return { node, core: node.core, ticker, hear };
  }

  it('lets nodes campaign at the very tick at which they would if they woke up for each', () => {
    const dice = new SeededRandom(7);
    for (let seed = 1; seed <= 40; seed += 1) {
      clock = new VirtualClock();
      const { core, ticker, hear } = sleeper({ seed });
      const awake = new TestNode({ ...LIMITS, random: new SeededRandom(seed) }).core;
      const tick = (): void => {
        clock.after(TICK_MS, tick);
        awake.tick();
      };
      clock.after(TICK_MS, tick);
      for (let step = 0; step < 50 && awake.role === 'follower'; step += 1) {
        clock.advance(1 + dice.below(LIMITS.electionTicks * TICK_MS));
        expect(core.role, `seed ${seed}, step ${step}`).to.equal(awake.role);
        if (awake.role !== 'follower') break;
        ticker.catchUp();
        expect(core.electionElapsed).to.equal(awake.electionElapsed);
        hear();
        heartbeat(awake);
      }
      expect(ticker.count).to.be.greaterThan(0);
    }
  });

  it('wakes a follower that hears its leader once in an election timeout at most, and not with each tick', () => {
    const { hear } = sleeper();
    for (let beat = 0; beat < 100; beat += 1) {
      clock.advance(2 * TICK_MS);
      hear();
    }
    expect(wakeUps).to.be.within(1, 20);
  });

  it('wakes a leader for each heartbeat', () => {
    const { core, ticker, node } = sleeper({ voters: [1] });
    node.campaign();
    ticker.arm();
    clock.advance(100 * TICK_MS);
    expect([core.role, wakeUps]).to.deep.equal(['leader', 50]);
  });

  it('wakes nobody less often than a heartbeat while something is watched', () => {
    const { core, hear } = sleeper({ hasTimeouts: () => true });
    for (let beat = 0; beat < 10; beat += 1) {
      clock.advance(4 * TICK_MS);
      hear();
    }
    expect([core.role, wakeUps]).to.deep.equal(['follower', 20]);
  });

  it('gives the leader the time of a heartbeat after a pause, and no less', () => {
    const { core } = sleeper();
    clock.stall(100_000);
    clock.advance(0);
    expect([core.role, lags.length]).to.deep.equal(['follower', 1]);
    clock.advance(LIMITS.heartbeatTicks * TICK_MS - 1);
    expect(core.role).to.equal('follower');
    clock.advance(1);
    expect(core.role).to.equal('preCandidate');
  });

  it('reads what waits before a follower campaigns, also after a pause that ended just as its timer was due', () => {
    const { core, hear } = sleeper();
    clock.stall(core.electionTimeoutTicks * TICK_MS);
    // Sockets are read between the timers and what these defer.
    const defer = clock.defer.bind(clock);
    clock.defer = (fire) => defer(() => (hear(), fire()));
    clock.advance(0);
    expect([core.role, lags]).to.deep.equal(['follower', []]);
  });

  it('counts a pause that a message finds out first no more than one that the timer does', () => {
    const { core, ticker } = sleeper();
    clock.stall(100_000);
    ticker.catchUp();
    expect(core.electionElapsed).to.equal(core.electionTimeoutTicks - 1 - LIMITS.heartbeatTicks);
  });

  it('that was stopped leaves no timer, and begins none', () => {
    const { ticker } = sleeper();
    ticker.stop();
    ticker.arm();
    expect(clock.timerCount).to.equal(0);
  });
});

function heartbeat(core: RaftCore): void {
  core.step({ from: 2, to: core.id, term: 1, type: 'heartbeat', commitIndex: 0, readRound: 0 });
}
