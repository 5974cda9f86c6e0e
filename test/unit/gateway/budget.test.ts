import { expect } from 'chai';
import { Canceller } from '../../../src/base/cancellation.ts';
import type { SeqError } from '../../../src/base/errors.ts';
import { Budget } from '../../../src/gateway/budget.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const [ADA, BOB] = [{ name: 'ada' }, { name: 'bob' }];

describe('Budget', () => {
  let clock: VirtualClock;
  let budget: Budget;
  let refusals: string[];
  let ends: string[];

  beforeEach(() => {
    [clock, refusals, ends] = [new VirtualClock(), [], []];
    const onShareFull = (name: string, holder: { name: string }) => void refusals.push(`${name} ${holder.name}`);
    budget = new Budget('calls', { max: 160, waitingMax: 160 }, { clock, onShareFull });
    budget.take(ADA, 120);
  });

  function wait(holder: { name: string }, amount: number, signal?: Canceller): void {
    void Promise.resolve(budget.acquire(holder, amount, { timeoutMs: 1_000, signal })).then(
      () => ends.push(`${holder.name} ${amount}`),
      ({ code }: SeqError) => ends.push(code),
    );
  }

  it("throws with the caller's name and calls onShareFull when its share is used up", () => {
    expect(() => budget.take(ADA, 1)).to.throw('ada has used up its share of the 160 operations in flight');
    budget.take(BOB, 10);
    expect([refusals, budget.total]).to.deep.equal([['calls ada'], 130]);
  });

  it("grants one caller's queued requests in order, and lets another caller overtake them", async () => {
    for (const [holder, amount] of [
      [ADA, 50],
      [ADA, 1],
      [BOB, 10],
    ] as const)
      wait(holder, amount);
    budget.release(ADA, 20);
    await clock.settle();
    expect(ends).to.deep.equal(['bob 10']);
    budget.release(ADA, 100);
    await clock.settle();
    expect([ends, clock.timerCount]).to.deep.equal([['bob 10', 'ada 50', 'ada 1'], 0]);
  });

  it('rejects acquire on timeout, on abort and on a full queue, and leaks no budget or timer', async () => {
    const leaving = new Canceller();
    wait(ADA, 60);
    wait(ADA, 60, leaving);
    wait(ADA, 60);
    await clock.settle();
    leaving.abort(undefined);
    await clock.elapse(1_000);
    expect(ends).to.deep.equal(['RESOURCE_EXHAUSTED', 'ABORTED', 'RESOURCE_EXHAUSTED']);
    expect([refusals.length, budget.total, clock.timerCount]).to.deep.equal([2, 120, 0]);
  });
});
