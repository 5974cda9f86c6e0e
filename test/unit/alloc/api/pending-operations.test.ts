import { expect } from 'chai';
import { PendingOperations, SLOW_OPS_PER_TURN, type WaitingOp } from '../../../../src/alloc/api/pending-operations.ts';
import type { AllocNode } from '../../../../src/alloc/node.ts';
import { systemClock } from '../../../../src/base/clock.ts';
import { FairQueue } from '../../../../src/base/scheduler.ts';
import type { Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.ts';
import type { Allocation } from '../../../../src/model/operation.ts';

const FRAMES = 30;

describe('pending operations', () => {
  it('of many large frames that wait for the same raise resume one frame per turn', async () => {
    const answeredIn = await turnsOfReplies({ frameCount: FRAMES, sectionCount: SLOW_OPS_PER_TURN });
    expect(answeredIn).to.have.length(FRAMES);
    expect(new Set(answeredIn).size).to.equal(FRAMES);
  });

  it('of small frames share their turns, up to a limit', async () => {
    const answeredIn = await turnsOfReplies({ frameCount: 5 * SLOW_OPS_PER_TURN, sectionCount: 1 });
    expect(new Set(answeredIn).size).to.equal(10);
  });

  // Their numbers are taken already, and would be skipped if the caller gave up meanwhile.
  it('of one frame are answered within a few turns, however many sections they waited for', async () => {
    expect(Math.max(...(await turnsOfReplies({ frameCount: 1, sectionCount: 1_000 })))).to.be.at.most(5);
  });
});

/** Lets frames wait with one operation for each section, ends all waits at once, and returns the turn of each reply. */
async function turnsOfReplies({ frameCount, sectionCount }: { frameCount: number; sectionCount: number }) {
  const { promise: raised, resolve: raise } = Promise.withResolvers<void>();
  const taken: Allocation = { type: 'allocation', first: 1n as Seq, last: 1n as Seq, epoch: 1 as Epoch };
  const node = { serve: (() => raised.then(() => taken)) as AllocNode['serve'] };
  // Turns of the real event loop, and no time: what is counted does not depend on how fast they are.
  let turn = 0;
  let isOver = false;
  const count = (): void => {
    turn += 1;
    if (!isOver) systemClock.defer(count);
  };
  systemClock.defer(count);
  const answeredIn: number[] = [];
  const waiting = Array.from(
    { length: sectionCount },
    (_, index): WaitingOp => ({
      index,
      request: { type: 'next', counter: { section: index as SectionId, slot: 0 as Slot }, count: 1, floor: 0n },
    }),
  );
  const workQueue = new FairQueue(systemClock, { tasksPerTurn: 1 });
  const flush = (): void => {
    answeredIn.push(turn);
  };
  const context = { deadlineMs: Number.POSITIVE_INFINITY, isCancelled: () => false };
  const frames = Array.from({ length: frameCount }, () =>
    new PendingOperations({ node, workQueue, waiting, context, confirmed: undefined, flush }).run(),
  );
  raise();
  await Promise.all(frames);
  isOver = true;
  return answeredIn;
}
