import { expect } from 'chai';
import type { AllocEvent } from '../../../../src/alloc/events.ts';
import {
  type SectionEpoch,
  STRICT_WAITERS_MAX,
  OwnershipConfirmer,
} from '../../../../src/alloc/lease/ownership-check.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Epoch, SectionId } from '../../../../src/model/ids.ts';
import type { OwnedSection, StoreCall } from '../../../../src/store/client/client.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

interface Round {
  readonly sections: readonly OwnedSection[];
  readonly call: StoreCall;
  answer(owned?: readonly boolean[]): void;
  fail(error: SeqError): void;
}

const claim = (section: number, epoch = 1): SectionEpoch => ({ section: section as SectionId, epoch: epoch as Epoch });

describe('OwnershipConfirmer', () => {
  let clock: VirtualClock;
  let rounds: Round[];
  let events: AllocEvent[];
  let errors: SeqError[];
  let disownedCount: number;
  let strict: OwnershipConfirmer;
  let done: string[];

  /** Notes `name: sections that are ours`, or the error, once it is known. */
  const request = (
    name: string,
    claims: readonly SectionEpoch[],
    { waitMs = 1_000, isCancelled = (): boolean => false } = {},
  ): void => {
    strict.confirm(claims, { deadlineMs: clock.nowMs() + waitMs, isCancelled }).then(
      (owned) => done.push(`${name}: ${claims.flatMap((one) => (owned.has(one) ? [one.section] : [])).join(' ')}`),
      (error: SeqError) => done.push(`${name}: ${error.code}${error.definite ? '' : '?'}`),
    );
  };

  beforeEach(() => {
    clock = new VirtualClock();
    rounds = [];
    events = [];
    errors = [];
    disownedCount = 0;
    done = [];
    strict = new OwnershipConfirmer({
      clock,
      observe: (event) => events.push(event),
      confirm: (sections, call) =>
        new Promise((resolve, reject) => {
          rounds.push({ sections, call, answer: (owned = sections.map(() => true)) => resolve(owned), fail: reject });
        }),
      onError: (error) => errors.push(error),
      onDisowned: () => {
        disownedCount += 1;
      },
    });
  });

  it('confirms concurrent calls in one round that lists each section once', async () => {
    const [one, two] = [claim(1), claim(2)];
    request('a', [one]);
    request('b', [two, one]);
    request('c', [one]);
    await clock.settle();
    expect(rounds.map(({ sections }) => sections)).to.deep.equal([[one, two]]);
    rounds[0]!.answer();
    await clock.settle();
    expect(done).to.deep.equal(['a: 1', 'b: 2 1', 'c: 1']);
  });

  // Checks rule 29.
  it('makes a call that arrives during a round wait for the next round', async () => {
    const one = claim(1);
    request('early', [one]);
    await clock.settle();
    request('late', [one]);
    await clock.settle();
    expect(rounds, 'one at a time').to.have.length(1);
    rounds[0]!.answer();
    await clock.settle();
    expect(done).to.deep.equal(['early: 1']);
    expect(rounds).to.have.length(2);
    rounds[1]!.answer([false]);
    await clock.settle();
    expect(done).to.deep.equal(['early: 1', 'late: ']);
  });

  it('omits sections that are not owned from the result, and calls onDisowned', async () => {
    const [one, two] = [claim(1), claim(2)];
    request('a', [one, two]);
    request('b', [one]);
    await clock.settle();
    rounds[0]!.answer([true, false]);
    await clock.settle();
    expect(done).to.deep.equal(['a: 1', 'b: 1']);
    expect(disownedCount).to.equal(1);
  });

  it('rejects the calls of a failed round with a definite UNAVAILABLE, then runs the next round', async () => {
    request('a', [claim(1)]);
    await clock.settle();
    request('b', [claim(1)]);
    rounds[0]!.fail(new SeqError('TIMEOUT', 'no answer'));
    await clock.settle();
    expect(done).to.deep.equal(['a: UNAVAILABLE']);
    expect(errors).to.have.length(1);
    rounds[1]!.answer();
    await clock.settle();
    expect(done).to.deep.equal(['a: UNAVAILABLE', 'b: 1']);
  });

  it('sets retryAfterMs on the error of a failed round', async () => {
    const refused = strict
      .confirm([claim(1)], { deadlineMs: clock.nowMs() + 1_000, isCancelled: () => false })
      .catch((error: unknown) => error);
    await clock.settle();
    rounds[0]!.fail(new SeqError('UNAVAILABLE', 'no leader'));
    expect(await refused).to.include({ code: 'UNAVAILABLE', definite: true, retryAfterMs: 100 });
  });

  it('rejects a queued or in-flight call with TIMEOUT at its deadline', async () => {
    request('inFlight', [claim(1)], { waitMs: 100 });
    await clock.settle();
    request('queued', [claim(1)], { waitMs: 50 });
    await clock.elapse(100);
    expect(done).to.deep.equal(['queued: TIMEOUT', 'inFlight: TIMEOUT']);
    rounds[0]!.answer();
    await clock.settle();
    expect(rounds, 'nobody waits').to.have.length(1);
    expect(clock.timerCount).to.equal(0);
  });

  it('sets the timeout of a round to the latest deadline of its calls, up to 5 s', async () => {
    request('a', [claim(1)], { waitMs: 300 });
    request('b', [claim(1)], { waitMs: 700 });
    await clock.settle();
    request('c', [claim(1)], { waitMs: 60_000 });
    rounds[0]!.answer();
    await clock.settle();
    expect(rounds.map(({ call }) => call.timeoutMs)).to.deep.equal([700, 5_000]);
  });

  it('rejects a cancelled call with ABORTED without starting a round', async () => {
    request('gone', [claim(1)], { isCancelled: () => true });
    await clock.settle();
    expect(done).to.deep.equal(['gone: ABORTED']);
    expect(rounds).to.have.length(0);
  });

  it('rejects with RESOURCE_EXHAUSTED and retryAfterMs beyond STRICT_WAITERS_MAX', async () => {
    const context = { deadlineMs: clock.nowMs() + 1_000, isCancelled: () => false };
    const waiting = Array.from({ length: STRICT_WAITERS_MAX }, () => strict.confirm([claim(1)], context));
    const error = await strict.confirm([claim(1)], context).catch((caught: unknown) => caught);
    expect(error).to.include({ code: 'RESOURCE_EXHAUSTED', definite: true, retryAfterMs: 50 });
    await clock.settle();
    rounds[0]!.answer();
    await Promise.all(waiting);
  });

  it('limits a round to 10,000 sections without splitting a call', async () => {
    const many = Array.from({ length: 6_000 }, (_, section) => claim(section));
    const others = Array.from({ length: 6_000 }, (_, section) => claim(10_000 + section));
    request('a', many);
    request('b', others);
    await clock.settle();
    rounds[0]!.answer();
    await clock.settle();
    rounds[1]!.answer();
    await clock.settle();
    expect(rounds.map(({ sections }) => sections.length)).to.deep.equal([6_000, 6_000]);
    expect(done).to.have.length(2);
  });

  it('emits confirmationFailed at most once in 5 s, with the number of failed calls', async () => {
    for (let round = 0; round < 60; round++) {
      request('a', [claim(1)]);
      await clock.settle();
      rounds.at(-1)!.fail(new SeqError('UNAVAILABLE', 'no leader'));
      await clock.elapse(100);
    }
    expect(events.flatMap((event) => (event.type === 'confirmationFailed' ? [event.callCount] : []))).to.deep.equal([
      1, 50,
    ]);
    expect(errors).to.have.length(60);
  });

  it('rejects queued, in-flight and new calls with UNAVAILABLE after stop()', async () => {
    request('inFlight', [claim(1)]);
    await clock.settle();
    request('queued', [claim(1)]);
    strict.stop();
    request('late', [claim(1)]);
    rounds[0]!.fail(new SeqError('CLOSED', 'the AllocSvr is stopping'));
    await clock.settle();
    expect(done).to.have.members(['queued: UNAVAILABLE', 'late: UNAVAILABLE', 'inFlight: UNAVAILABLE']);
    expect([rounds.length, clock.timerCount]).to.deep.equal([1, 0]);
  });
});
