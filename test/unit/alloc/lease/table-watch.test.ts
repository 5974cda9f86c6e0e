import { expect } from 'chai';
import { TableWatch } from '../../../../src/alloc/lease/table-watch.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Assignment, WatchHandlers } from '../../../../src/store/client/client.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('TableWatch', () => {
  let clock: VirtualClock;
  let streams: WatchHandlers[];
  let cancelledCount: number;
  let adopted: Assignment[];
  let adopt: (assignment: Assignment) => void;
  let errors: SeqError[];
  let told: number[];
  let keeper: TableWatch;

  beforeEach(() => {
    clock = new VirtualClock();
    streams = [];
    cancelledCount = 0;
    adopted = [];
    errors = [];
    told = [];
    adopt = (assignment) => adopted.push(assignment);
    keeper = new TableWatch({
      clock,
      random: new SeededRandom(1),
      observe: (event) => {
        if (event.type === 'watchEnded') told.push(event.leftOutCount);
      },
      open: (handlers) => {
        streams.push(handlers);
        return () => {
          cancelledCount += 1;
        };
      },
      adopt: (assignment) => adopt(assignment),
      onError: (error) => errors.push(error),
    });
    keeper.start();
  });

  it('passes each pushed table to adopt()', () => {
    streams[0]!.onAssignment({} as Assignment);
    expect(adopted).to.have.length(1);
  });

  it('opens another stream when one ends, within a second', async () => {
    for (let round = 1; round <= 20; round++) {
      streams.at(-1)!.onEnd(new SeqError('UNAVAILABLE', 'gone'));
      expect(streams).to.have.length(round);
      await clock.elapse(1000);
      expect(streams).to.have.length(round + 1);
    }
    expect(errors).to.have.length(20);
  });

  it('emits watchEnded at most once in 5 s, and resets that limit when a table arrives', async () => {
    for (let round = 0; round < 28; round++) {
      streams.at(-1)!.onEnd(new SeqError('UNAVAILABLE', 'gone'));
      await clock.elapse(1000);
    }
    expect(told).to.deep.equal([0, 4, 4, 4, 4, 4]);
    expect(errors).to.have.length(28);
    streams.at(-1)!.onAssignment({} as Assignment);
    streams.at(-1)!.onEnd(new SeqError('UNAVAILABLE', 'gone'));
    expect(told).to.deep.equal([0, 4, 4, 4, 4, 4, 2]);
  });

  it('cancels and reopens the stream if adopt() throws', async () => {
    adopt = () => {
      throw new SeqError('PROTOCOL', 'nonsense');
    };
    streams[0]!.onAssignment({} as Assignment);
    expect(cancelledCount).to.equal(1);
    expect(errors.map(({ code }) => code)).to.deep.equal(['PROTOCOL']);
    await clock.elapse(1000);
    expect(streams).to.have.length(2);
  });

  it('ignores stream events and does not reconnect after stop()', async () => {
    streams[0]!.onEnd(new SeqError('UNAVAILABLE', 'gone'));
    keeper.stop();
    streams[0]!.onEnd(new SeqError('UNAVAILABLE', 'gone'));
    streams[0]!.onAssignment({} as Assignment);
    expect([adopted.length, errors.length]).to.deep.equal([0, 1]);
    await clock.elapse(5000);
    expect(streams).to.have.length(1);
    expect(clock.timerCount).to.equal(0);
  });
});
