import { expect } from 'chai';
import type { AllocEvent } from '../../../../src/alloc/events.ts';
import { LeaseKeeper, type LeaseKeeperOptions } from '../../../../src/alloc/lease/lease-keeper.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Renewal, RenewCall } from '../../../../src/store/client/client.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

interface Attempt {
  readonly sentAtMs: number;
  answer(leaseMs?: number): void;
  fail(error?: SeqError): void;
}

const renewal = (leaseMs: number): Renewal => ({
  lease: { leaseMs, driftPpm: 10_000, marginMs: 100 },
  assignment: undefined,
});

describe('LeaseKeeper', () => {
  let clock: VirtualClock;
  let attempts: Attempt[];
  let calls: RenewCall[];
  let events: AllocEvent[];
  let adopted: (renewal: Renewal) => void;
  let errors: SeqError[];
  let quiet: Pick<LeaseKeeperOptions, 'clock' | 'renewEveryMs' | 'observe' | 'adopt' | 'onRenewed' | 'onError'>;
  let keeper: LeaseKeeper;
  const isValid = (): boolean => keeper.isValidAt(clock.now());

  beforeEach(() => {
    clock = new VirtualClock();
    attempts = [];
    calls = [];
    events = [];
    errors = [];
    adopted = () => {};
    quiet = {
      clock,
      renewEveryMs: 500,
      observe: (event) => events.push(event),
      adopt: (reply) => adopted(reply),
      onRenewed: () => {},
      onError: (error) => errors.push(error),
    };
    keeper = new LeaseKeeper({
      ...quiet,
      standbyRenewEveryMs: 1_000,
      renewOnce: (call) => {
        calls.push(call);
        return new Promise((resolve, reject) => {
          attempts.push({
            sentAtMs: clock.nowMs(),
            answer: (leaseMs = 3000) => resolve(renewal(leaseMs)),
            fail: (error = new SeqError('TIMEOUT', 'no answer')) => reject(error),
          });
        });
      },
    });
  });

  describe('on a standby', () => {
    /** Answers the newest attempt, and returns the time until the next one. */
    async function intervalMs(): Promise<number> {
      const last = attempts.at(-1)!;
      last.answer();
      await clock.settle();
      while (attempts.at(-1) === last) await clock.elapse(1);
      return attempts.at(-1)!.sentAtMs - last.sentAtMs;
    }

    beforeEach(() => {
      keeper.setStandby(true);
      keeper.start();
    });

    it('renews less often, but four times a lease', async () => {
      expect(await intervalMs()).to.equal(750);
    });

    it('renews at the usual pace for one lease after a failure', async () => {
      attempts[0]!.fail();
      await clock.elapse(100);
      const intervals = [];
      while (intervals.length < 7) intervals.push(await intervalMs());
      expect(intervals).to.deep.equal([500, 500, 500, 500, 500, 500, 750]);
    });

    it('renews immediately when a section is coming', async () => {
      attempts[0]!.answer();
      await clock.elapse(100);
      keeper.setStandby(false);
      await clock.elapse(1);
      expect(attempts).to.have.length(2);
      expect(await intervalMs()).to.equal(500);
    });
  });

  it('holds no lease before the first renewal is answered', async () => {
    keeper.start();
    await clock.settle();
    expect(isValid()).to.equal(false);
    attempts[0]!.answer();
    await clock.settle();
    expect(isValid()).to.equal(true);
  });

  it('resolves concurrent catchUp() calls with one renewal that is sent after them', async () => {
    keeper.start();
    const outcomes: boolean[] = [];
    for (let count = 0; count < 3; count++) void keeper.catchUp().then((outcome) => outcomes.push(outcome));
    attempts[0]!.answer();
    await clock.elapse(49);
    expect([attempts.length, outcomes]).to.deep.equal([1, []]);
    await clock.elapse(1);
    attempts[1]!.answer();
    await clock.settle();
    expect([attempts.length, outcomes]).to.deep.equal([2, [true, true, true]]);
  });

  it('resolves catchUp() with false if the renewal fails or the keeper stops', async () => {
    keeper.start();
    const failed = keeper.catchUp();
    await clock.elapse(50);
    attempts[1]!.fail();
    const stopped = keeper.catchUp();
    keeper.stop();
    expect(await Promise.all([failed, stopped, keeper.catchUp()])).to.deep.equal([false, false, false]);
  });

  // Checks rule 18.
  it('expires one lease after the renewal was sent, however late the reply', async () => {
    keeper.start();
    const { sentAtMs } = attempts[0]!;
    await clock.elapse(2900);
    attempts[0]!.answer();
    await clock.settle();
    expect(isValid()).to.equal(true);
    clock.stall(99);
    expect(isValid()).to.equal(true);
    clock.stall(1);
    expect(clock.nowMs()).to.equal(sentAtMs + 3000);
    expect(isValid()).to.equal(false);
  });

  // Checks rule 18.
  it('matches a reply to its own attempt, not to the newest', async () => {
    keeper.start();
    await clock.elapse(2000);
    attempts[0]!.answer();
    await clock.settle();
    expect(keeper.leftMsAt(clock.now())).to.equal(1000);
  });

  it('keeps the lease of the newest renewal when replies arrive out of order', async () => {
    keeper.start();
    await clock.elapse(1000);
    attempts.at(-1)!.answer();
    await clock.settle();
    const leftMs = keeper.leftMsAt(clock.now());
    attempts[0]!.answer();
    await clock.settle();
    expect(keeper.leftMsAt(clock.now())).to.equal(leftMs);
  });

  // Checks rule 19.
  it('expires without a timer after a stall, a wall clock jump or a suspend', async () => {
    const ends: Record<string, () => void> = {
      'all clocks': () => clock.stall(3000),
      'the wall clock alone': () => clock.jumpWall(3000),
      'wall clock and uptime, as after a suspend': () => clock.suspend(3000),
    };
    for (const [name, end] of Object.entries(ends)) {
      clock.stall(1);
      keeper.renewNow();
      attempts.at(-1)!.answer();
      await clock.settle();
      expect(isValid(), name).to.equal(true);
      end();
      expect(isValid(), name).to.equal(false);
    }
  });

  it('renews every 500 ms, counted from the send', async () => {
    keeper.start();
    await clock.elapse(120);
    attempts[0]!.answer();
    await clock.elapse(379);
    expect(attempts).to.have.length(1);
    await clock.elapse(1);
    expect(attempts).to.have.length(2);
  });

  it('tries again 50 ms after a failure', async () => {
    keeper.start();
    attempts[0]!.fail();
    await clock.elapse(49);
    expect(attempts).to.have.length(1);
    await clock.elapse(1);
    expect(attempts).to.have.length(2);
  });

  it('sends another renewal after 250 ms without a reply', async () => {
    keeper.start();
    await clock.elapse(249);
    expect(attempts).to.have.length(1);
    await clock.elapse(1);
    expect(attempts).to.have.length(2);
  });

  it('keeps its schedule when an older attempt fails after a newer one succeeded', async () => {
    keeper.start();
    await clock.elapse(250);
    attempts[1]!.answer();
    await clock.settle();
    attempts[0]!.fail();
    await clock.elapse(499);
    expect(attempts).to.have.length(2);
    await clock.elapse(1);
    expect(attempts).to.have.length(3);
  });

  it('keeps the lease when every renewal takes 400 ms', async () => {
    keeper = new LeaseKeeper({
      ...quiet,
      renewOnce: ({ timeoutMs }) =>
        new Promise((resolve, reject) => {
          const cancel = clock.after(timeoutMs, () => reject(new SeqError('TIMEOUT', 'no answer')));
          clock.after(400, () => {
            cancel();
            resolve(renewal(3000));
          });
        }),
    });
    keeper.start();
    await clock.elapse(400);
    for (let tenth = 0; tenth < 300; tenth++) {
      await clock.elapse(100);
      expect(keeper.leftMsAt(clock.now()), `after ${tenth * 100} ms`).to.be.greaterThan(2000);
    }
  });

  it('keeps the lease while a paused leader is replaced, because attempts overlap', async () => {
    const asked: string[] = [];
    keeper = new LeaseKeeper({
      ...quiet,
      // One attempt in two is sent to a StoreSvr that says nothing until its deadline.
      renewOnce: ({ timeoutMs }) => {
        asked.push(asked.length % 2 === 0 ? 'paused' : 'leader');
        if (asked.at(-1) === 'leader') return Promise.resolve(renewal(3000));
        return new Promise((_, reject) => clock.after(timeoutMs, () => reject(new SeqError('TIMEOUT', 'no answer'))));
      },
    });
    keeper.start();
    await clock.elapse(249);
    expect(asked).to.deep.equal(['paused']);
    await clock.elapse(1);
    expect(asked).to.deep.equal(['paused', 'leader']);
    for (let tenth = 0; tenth < 300; tenth++) {
      await clock.elapse(100);
      expect(keeper.leftMsAt(clock.now())).to.be.greaterThan(2000);
    }
  });

  it('emits renewalFailed at most once in 5 s, and resets that limit after a success', async () => {
    const failures = (): number[] =>
      events.flatMap((event) => (event.type === 'renewalFailed' ? [event.leftOutCount] : []));
    keeper.start();
    const failFor = async (rounds: number): Promise<void> => {
      for (let round = 0; round < rounds; round++) {
        attempts.at(-1)!.fail();
        await clock.elapse(50);
      }
    };
    await failFor(101);
    expect(failures()).to.deep.equal([0, 99]);
    expect(errors).to.have.length(101);
    attempts.at(-1)!.answer();
    await clock.elapse(500);
    await failFor(1);
    expect(failures()).to.deep.equal([0, 99, 0]);
  });

  it('keeps throttling renewalFailed after a late reply to an older attempt', async () => {
    keeper.start();
    for (let round = 0; round < 8; round++) {
      await clock.elapse(250);
      attempts.at(-1)!.fail();
      await clock.elapse(50);
      attempts.at(-3)?.answer();
      await clock.settle();
    }
    expect(events.filter(({ type }) => type === 'renewalFailed')).to.have.length(1);
  });

  it('keeps at most 21 attempts in flight', async () => {
    keeper.start();
    await clock.elapse(60_000);
    expect(attempts).to.have.length(21);
  });

  for (const [leaseMs, timeoutMs] of [
    [3_000, 3_000],
    [60_000, 10_000],
  ] as const) {
    it(`waits ${timeoutMs} ms for a reply with a lease of ${leaseMs} ms, and keeps sending meanwhile`, async () => {
      keeper.start();
      attempts[0]!.answer(leaseMs);
      await clock.elapse(500 + timeoutMs);
      expect([calls[1]?.timeoutMs, attempts.at(-1)?.sentAtMs]).to.deep.equal([timeoutMs, clock.nowMs()]);
    });
  }

  it('renews faster when the lease becomes short, and emits renewalsSpedUp once', async () => {
    keeper.start();
    attempts[0]!.answer(400);
    await clock.elapse(100);
    expect(attempts).to.have.length(2);
    attempts[1]!.answer(400);
    await clock.settle();
    expect(calls).to.deep.equal([
      { timeoutMs: 2_600, moveOnAfterMs: 200 },
      { timeoutMs: 1_000, moveOnAfterMs: 50 },
    ]);
    expect(events.filter(({ type }) => type === 'renewalsSpedUp')).to.deep.equal([
      { type: 'renewalsSpedUp', leaseMs: 400, everyMs: 100 },
    ]);
  });

  it('uses the leaseMs of the latest reply, even if it is shorter', async () => {
    keeper.start();
    attempts[0]!.answer(3000);
    await clock.elapse(500);
    attempts[1]!.answer(600);
    await clock.settle();
    expect(keeper.leftMsAt(clock.now())).to.equal(600);
    clock.stall(600);
    expect(isValid()).to.equal(false);
  });

  describe('after requireFresh() for a clock anomaly', () => {
    beforeEach(async () => {
      keeper.start();
      attempts[0]!.answer();
      await clock.elapse(100);
      keeper.renewNow();
      keeper.requireFresh();
    });

    it('invalidates the lease and sends a renewal immediately', () => {
      expect(isValid()).to.equal(false);
      expect(keeper.leftMsAt(clock.now())).to.equal(0);
      expect(attempts).to.have.length(3);
    });

    it('ignores a renewal that was sent before the clock anomaly', async () => {
      attempts[1]!.answer();
      await clock.settle();
      expect(isValid()).to.equal(false);
      attempts[2]!.answer();
      await clock.settle();
      expect(isValid()).to.equal(true);
    });

    it('retries until a renewal succeeds', async () => {
      attempts[2]!.fail();
      await clock.elapse(50);
      attempts[3]!.answer();
      await clock.settle();
      expect(isValid()).to.equal(true);
    });
  });

  it('emits leaseLost once, then leaseRegained with the duration of the outage', async () => {
    const told = (): string[] =>
      events.flatMap((event) =>
        event.type.startsWith('leaseL') || event.type === 'leaseRegained' ? [event.type] : [],
      );
    keeper.start();
    attempts[0]!.answer();
    await clock.settle();
    clock.stall(2999);
    keeper.reportIfLost(clock.now());
    expect(told()).to.deep.equal([]);
    clock.stall(1);
    keeper.reportIfLost(clock.now());
    clock.stall(500);
    keeper.reportIfLost(clock.now());
    keeper.renewNow();
    attempts.at(-1)!.answer();
    await clock.settle();
    expect(told()).to.deep.equal(['leaseLost', 'leaseRegained']);
    expect(events.find((event) => event.type === 'leaseRegained')).to.include({ afterMs: 500 });
  });

  it('adopts the table of a reply before the lease becomes valid', async () => {
    adopted = () => expect(isValid()).to.equal(false);
    keeper.start();
    attempts[0]!.answer();
    await clock.settle();
    expect(isValid()).to.equal(true);
  });

  it('holds no lease and emits renewalFailed if adopt() throws', async () => {
    adopted = () => {
      throw new SeqError('PROTOCOL', 'nonsense');
    };
    keeper.start();
    attempts[0]!.answer();
    await clock.settle();
    expect(isValid()).to.equal(false);
    expect(events.map(({ type }) => type)).to.deep.equal(['renewalFailed']);
  });

  it('ignores a reply that arrives after stop(), and leaves no timer', async () => {
    let adoptedCount = 0;
    adopted = () => void (adoptedCount += 1);
    keeper.start();
    keeper.stop();
    attempts[0]!.answer();
    await clock.settle();
    expect([isValid(), adoptedCount]).to.deep.equal([false, 0]);
    await clock.elapse(5000);
    expect(attempts).to.have.length(1);
    expect(clock.timerCount).to.equal(0);
  });

  it('takes no lease and leaves no timer if adopt() stops it', async () => {
    adopted = () => keeper.stop();
    keeper.start();
    attempts[0]!.answer();
    await clock.settle();
    expect([isValid(), clock.timerCount]).to.deep.equal([false, 0]);
  });
});
