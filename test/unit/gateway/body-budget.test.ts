import { expect } from 'chai';
import { BodyBudget } from '../../../src/gateway/body-budget.js';
import { VirtualClock } from '../../harness/virtual-clock.js';

describe('BodyBudget', () => {
  let clock: VirtualClock;
  let budget: BodyBudget<string>;
  const acquire = (name: string, sizeBytes: number): Promise<boolean> =>
    budget.acquire(name, { sizeBytes, timeoutMs: 1_000 });

  beforeEach(async () => {
    clock = new VirtualClock();
    budget = new BodyBudget(100, clock);
    await acquire('first', 90);
  });

  it('makes a body wait for room, and lets a smaller one overtake it', async () => {
    const large = acquire('large', 50);
    expect([await acquire('small', 10), budget.heldBytes]).to.deep.equal([true, 100]);
    budget.release('first');
    expect([await large, budget.heldBytes, clock.timerCount]).to.deep.equal([true, 60, 0]);
  });

  it('gives up at the timeout, and holds nothing afterwards', async () => {
    const late = acquire('late', 50);
    clock.advance(1_000);
    budget.release('first');
    expect([await late, budget.heldBytes]).to.deep.equal([false, 0]);
  });

  it('ends the wait of a request that is released', async () => {
    const gone = acquire('gone', 50);
    for (const name of ['gone', 'first', 'first']) budget.release(name);
    expect([await gone, budget.heldBytes, clock.timerCount]).to.deep.equal([false, 0, 0]);
  });
});
