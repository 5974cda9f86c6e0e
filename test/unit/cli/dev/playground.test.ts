import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { CheckedLoad } from '../../../../src/cli/dev/playground.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('CheckedLoad', () => {
  /** The nth call returns 10 n, unless `replies` has another value for it. A round is 8 calls and 25 ms. */
  function start(replies: Readonly<Record<number, bigint | SeqError>> = {}): {
    load: CheckedLoad;
    clock: VirtualClock;
  } {
    const clock = new VirtualClock();
    let count = 0;
    const next = async (): Promise<bigint> => {
      count += 1;
      const reply = replies[count] ?? BigInt(count * 10);
      if (reply instanceof SeqError) throw reply;
      return reply;
    };
    const load = new CheckedLoad({ next, uids: [1n], clock, onBug: (error) => expect.fail(String(error)) });
    load.start();
    return { load, clock };
  }

  for (const [what, replies, counts] of [
    ['lets concurrent calls return in any order', { 3: 5n }, {}],
    ['counts a repeat', { 3: 10n, 12: 20n }, { repeatCount: 2 }],
    ['counts a number below one that had been returned', { 9: 75n }, { violationCount: 1 }],
    ['counts a failed call and goes on', { 2: new SeqError('TIMEOUT', 'late') }, { failedCount: 1, checkedCount: 15 }],
  ] as const) {
    it(what, async () => {
      const { load, clock } = start(replies);
      await clock.elapse(30);
      load.stop();
      await clock.elapse(30);
      expect(load.stats).to.deep.equal({
        isRunning: false,
        checkedCount: 16,
        repeatCount: 0,
        violationCount: 0,
        failedCount: 0,
        waitingCount: 0,
        ...counts,
      });
      await expectIdle(clock);
    });
  }

  it('stops ten minutes after the last keepAlive', async () => {
    const { load, clock } = start();
    clock.advance(590_000);
    load.keepAlive();
    clock.advance(590_000);
    await clock.elapse(30);
    expect(load.stats.isRunning).to.equal(true);
    clock.advance(10_000);
    await clock.elapse(30);
    expect(load.stats.isRunning).to.equal(false);
  });
});
