import { expect } from 'chai';
import { SelfFence, type Suspect } from '../../../../src/alloc/lease/ownership-check.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Epoch, SectionId } from '../../../../src/model/ids.ts';
import type { OwnedSection } from '../../../../src/store/client/client.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

interface RaiseRequest {
  readonly sections: readonly OwnedSection[];
  answer(...owned: readonly boolean[]): void;
  fail(error: SeqError): void;
}

describe('SelfFence', () => {
  let clock: VirtualClock;
  let asked: RaiseRequest[];
  let errors: SeqError[];
  let disowned: number[];
  let fence: SelfFence<Suspect>;
  const served = (section: number) => ({ section: section as SectionId, epoch: 3 as Epoch, isOpen: true });

  beforeEach(() => {
    clock = new VirtualClock();
    asked = [];
    errors = [];
    disowned = [];
    fence = new SelfFence({
      clock,
      confirm: (sections) =>
        new Promise((resolve, reject) => asked.push({ sections, answer: (...owned) => resolve(owned), fail: reject })),
      onError: (error) => errors.push(error),
      onDisowned: ({ section }) => disowned.push(section),
    });
  });

  it('does not call onDisowned if the store confirms ownership of a suspect section', async () => {
    fence.suspect(served(7));
    expect(asked.map(({ sections }) => sections.map(({ section, epoch }) => [section, epoch]))).to.deep.equal([
      [[7, 3]],
    ]);
    asked[0]!.answer(true);
    await clock.settle();
    expect(disowned).to.deep.equal([]);
  });

  it('calls onDisowned if the store denies ownership', async () => {
    fence.suspect(served(7));
    asked[0]!.answer(false);
    await clock.settle();
    expect(disowned).to.deep.equal([7]);
  });

  it('does not fence after a timeout, and checks again only on the next suspect()', async () => {
    const section = served(7);
    fence.suspect(section);
    asked[0]!.fail(new SeqError('TIMEOUT', 'no answer'));
    await clock.elapse(1_000);
    expect([disowned, errors.length, asked.length]).to.deep.equal([[], 1, 1]);
    fence.suspect(section);
    expect(asked).to.have.length(2);
  });

  it('batches all suspect sections into at most one request a second', async () => {
    const sections = [served(1), served(2), served(3)];
    for (let tenth = 0; tenth < 50; tenth++) {
      for (const section of sections) fence.suspect(section);
      asked.at(-1)!.answer(true, true, true);
      await clock.elapse(100);
    }
    expect(asked.length).to.be.within(5, 6);
    expect(asked[0]!.sections).to.have.length(1);
    expect(asked[1]!.sections.map(({ section }) => section)).to.have.members([1, 2, 3]);
  });

  it('does not call onDisowned for a section that closed during the request', async () => {
    const section = served(7);
    fence.suspect(section);
    section.isOpen = false;
    asked[0]!.answer(false);
    await clock.settle();
    expect(disowned).to.deep.equal([]);
  });

  it('confirms a later suspect after an earlier one closed while it waited for its turn', async () => {
    fence.suspect(served(1));
    const closing = served(2);
    fence.suspect(closing);
    closing.isOpen = false;
    await clock.elapse(2_000);
    expect(asked).to.have.length(1);
    fence.suspect(served(3));
    expect(asked.map(({ sections }) => sections.map(({ section }) => section))).to.deep.equal([[1], [3]]);
    asked[1]!.answer(false);
    await clock.settle();
    expect(disowned).to.deep.equal([3]);
  });

  it('sends no request and leaves no timer after stop()', async () => {
    fence.suspect(served(7));
    fence.suspect(served(8));
    fence.stop();
    fence.suspect(served(9));
    asked[0]!.answer(false);
    await clock.elapse(5_000);
    expect([asked.length, clock.timerCount]).to.deep.equal([1, 0]);
    expect(disowned).to.deep.equal([]);
  });
});
