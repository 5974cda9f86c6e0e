import { expect } from 'chai';
import { ReplyDraft, type WaitingOp } from '../../../../src/alloc/api/frame.js';
import { LateAnswers } from '../../../../src/alloc/api/pending-operations.js';
import type { Taken } from '../../../../src/alloc/types.js';
import { systemClock } from '../../../../src/base/clock.js';
import { FairQueue } from '../../../../src/base/scheduler.js';
import type { Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.js';

const FRAMES = 30;

describe('late answers', () => {
  it('of many frames that wait for one thing go on one frame in a turn, so that others are served between them', async () => {
    let raise = (): void => undefined;
    const raised = new Promise<void>((resolve) => (raise = resolve));
    const taken: Taken = { first: 1n as Seq, last: 1n as Seq, epoch: 1 as Epoch };
    const node = { next: () => raised.then(() => taken), current: () => expect.fail('nobody asks'), table: undefined };
    // Turns of the real event loop, and no time: what is counted does not depend on how fast they are.
    let turn = 0;
    let isOver = false;
    const count = (): void => {
      turn += 1;
      if (!isOver) systemClock.defer(count);
    };
    systemClock.defer(count);
    const answeredIn: number[] = [];
    const waiting: WaitingOp[] = [{ place: 0, ask: { section: 0 as SectionId, slot: 0 as Slot, count: 1, floor: 0n } }];
    const turns = new FairQueue(systemClock, { tasksPerTurn: 1 });
    const draft = new ReplyDraft();
    const flush = (write: (draft: ReplyDraft) => void): void => {
      draft.begin();
      write(draft);
      answeredIn.push(turn);
    };
    const patience = { deadlineMs: Number.POSITIVE_INFINITY, isCancelled: () => false };
    const frames = Array.from({ length: FRAMES }, () => new LateAnswers({ node, turns, waiting, patience, confirmed: undefined, flush }).run());
    raise();
    await Promise.all(frames);
    isOver = true;
    expect(answeredIn).to.have.length(FRAMES);
    expect(new Set(answeredIn).size).to.equal(FRAMES);
  });
});
