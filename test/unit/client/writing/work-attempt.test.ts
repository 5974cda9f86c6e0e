import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { WatchedWrite, WorkAttempt } from '../../../../src/client/writing/work-attempt.ts';

describe('WorkAttempt', () => {
  const outcomeOf = (attempt: WorkAttempt) =>
    Promise.race([attempt.awaitWrites().then(() => 'commits', String), nextTurn('waits')]);

  it('commits after a failed write that the work has handled', async () => {
    const attempt = new WorkAttempt(systemClock);
    new WatchedWrite([attempt]).end({ error: new Error('handled') });
    expect(await outcomeOf(attempt)).to.equal('commits');
  });

  it('leaves a running write to its innermost transaction', async () => {
    const { attempts } = new WatchedWrite([new WorkAttempt(systemClock), new WorkAttempt(systemClock)]);
    expect(await Promise.all(attempts.map(outcomeOf))).to.deep.equal(['waits', 'commits']);
  });
});
