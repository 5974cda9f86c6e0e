import { expect } from 'chai';
import { RetiredError } from '../../../src/alloc/registration.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { Incarnations, RESTART_AFTER_MS } from '../../../src/daemon/incarnations.ts';
import { createLog } from '../../../src/telemetry/log.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('Incarnations', () => {
  /** Returns after the first incarnation has ended. The next starts throw `failures` in turn. */
  async function afterFirstEnd(...failures: Error[]) {
    const clock = new VirtualClock();
    const steps: string[] = [];
    const ends: ((error: SeqError) => void)[] = [];
    const incarnations = new Incarnations({
      clock,
      log: createLog({ node: 'a', threshold: { isWritten: () => false } }),
      fail: () => steps.push('exit') as never,
      start: async (onEnded) => {
        if (ends.length > 0 && failures.length > 0) throw failures.shift();
        const number = ends.push(onEnded);
        return {
          cut: () => void steps.push(`cut ${number}`),
          drainAndStop: async () => void steps.push(`drain ${number}`),
        };
      },
    });
    await incarnations.start();
    ends[0]!(new SeqError('NOT_OWNER', 'superseded'));
    return { clock, steps, ends, incarnations };
  }

  it('closes an ended incarnation, retries a failed start, and drains only the newest', async () => {
    const { clock, steps, incarnations } = await afterFirstEnd(new SeqError('INVALID_ARGUMENT', 'the port is in use'));
    await clock.elapse(3 * RESTART_AFTER_MS);
    await Promise.all([incarnations.stop(20_000), clock.elapse(20_000)]);
    expect(steps).to.deep.equal(['cut 1', 'drain 2']);
  });

  it('starts no incarnation after a stop has begun', async () => {
    const { clock, ends, incarnations } = await afterFirstEnd();
    await Promise.all([incarnations.stop(20_000), clock.elapse(20_000)]);
    expect(ends).to.have.length(1);
  });

  it('starts another incarnation if a jump retires the first while it starts', async () => {
    const clock = new VirtualClock();
    let startCount = 0;
    const started = new Incarnations({
      clock,
      log: createLog({ node: 'a', threshold: { isWritten: () => false } }),
      fail: () => expect.fail('the process exits'),
      start: async () => {
        if (++startCount === 1) throw new RetiredError('the cluster began a generation');
        return { cut: () => undefined, drainAndStop: () => Promise.resolve() };
      },
    }).start();
    await Promise.all([started, clock.elapse(2 * RESTART_AFTER_MS)]);
    expect(startCount).to.equal(2);
  });

  it('exits the process if a restart throws an unexpected error', async () => {
    const { clock, steps } = await afterFirstEnd(new TypeError('a bug'));
    await clock.elapse(2 * RESTART_AFTER_MS);
    expect(steps).to.deep.equal(['cut 1', 'exit']);
  });
});
