import { expect } from 'chai';
import type { RaftCore } from '../../../../src/raft/core.ts';
import { Ticker } from '../../../../src/raft/driver/ticker.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { TestNode } from '../../../harness/fixtures/raft-node.ts';

const TICK_MS = 50;
const LIMITS = { electionTicks: 10, heartbeatTicks: 2 };

// Checks Raft hazard 10.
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

  it('keeps the same election timing as a node that wakes on every tick', () => {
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

  it('wakes a follower that receives heartbeats at most once per election timeout', () => {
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

  it('wakes a follower every heartbeat interval while hasTimeouts is true', () => {
    const { core, hear } = sleeper({ hasTimeouts: () => true });
    for (let beat = 0; beat < 10; beat += 1) {
      clock.advance(4 * TICK_MS);
      hear();
    }
    expect([core.role, wakeUps]).to.deep.equal(['follower', 20]);
  });

  it('waits one heartbeat interval after a process pause before campaigning', () => {
    const { core } = sleeper();
    clock.stall(100_000);
    clock.advance(0);
    expect([core.role, lags.length]).to.deep.equal(['follower', 1]);
    clock.advance(LIMITS.heartbeatTicks * TICK_MS - 1);
    expect(core.role).to.equal('follower');
    clock.advance(1);
    expect(core.role).to.equal('preCandidate');
  });

  it('handles pending messages before campaigning if a pause ends exactly at the election timeout', () => {
    const { core, hear } = sleeper();
    clock.stall(core.electionTimeoutTicks * TICK_MS);
    // Sockets are read between the timers and what these defer.
    const defer = clock.defer.bind(clock);
    clock.defer = (fire) => defer(() => (hear(), fire()));
    clock.advance(0);
    expect([core.role, lags]).to.deep.equal(['follower', []]);
  });

  it('catchUp leaves one heartbeat interval of the election timeout after a long pause', () => {
    const { core, ticker } = sleeper();
    clock.stall(100_000);
    ticker.catchUp();
    expect(core.electionElapsed).to.equal(core.electionTimeoutTicks - 1 - LIMITS.heartbeatTicks);
  });

  it('clears its timer on stop(), and ignores arm() afterwards', () => {
    const { ticker } = sleeper();
    ticker.stop();
    ticker.arm();
    expect(clock.timerCount).to.equal(0);
  });
});

function heartbeat(core: RaftCore): void {
  core.step({ from: 2, to: core.id, term: 1, type: 'heartbeat', commitIndex: 0, readRound: 0 });
}
