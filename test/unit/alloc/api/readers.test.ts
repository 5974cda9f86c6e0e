import { expect } from 'chai';
import { CHECKS_PER_SWEEP, UNSPREAD_WATCHES_MAX } from '../../../../src/alloc/api/watchers.ts';
import { SettleOutcome } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { UNKNOWN } from '../../../harness/fixtures/fake-store.ts';
import {
  counterOf,
  failureOf,
  FakeCall,
  type FakeWatch,
  KEY_SLOTS,
  ServiceFixture,
  STABLE_AFTER_MS,
  WRITE_TIMEOUT_MS,
} from './service-fixture.ts';

describe('readers of an AllocSvr', () => {
  const on = 7n;
  const counter = counterOf(on);
  let fixture: ServiceFixture;
  const reserve = (id: string) => fixture.call('reserve', { counter, id });
  const settle = (id: string) => fixture.call('settle', { counter, id });
  const stable = async () => (await fixture.call('stable', { counter })).stable;
  const write = async (id: string): Promise<void> => {
    await reserve(id);
    await settle(id);
    await fixture.clock.settle();
  };
  const assign = (owner: string, section: number): void => {
    fixture.store.assign(owner, section);
    fixture.store.push();
  };
  const expectHeld = async (at: bigint | undefined, then: bigint): Promise<void> => {
    await fixture.clock.elapse(STABLE_AFTER_MS - 1);
    expect(await stable()).to.equal(at);
    await fixture.clock.elapse(51);
    expect(await stable()).to.equal(then);
  };
  beforeEach(() => (fixture = new ServiceFixture()).start());
  afterEach(() => fixture.finish());

  describe('stable', () => {
    it('stays below the lowest open reservation', async () => {
      expect(await reserve('a')).to.include({ seq: 1n, lastsMs: WRITE_TIMEOUT_MS });
      await write('b');
      expect(await fixture.call('stable', { counter, after: 1n })).to.include({
        stable: 0n,
        latest: 2n,
        latestStableInMs: STABLE_AFTER_MS,
      });
      expect(await settle('a')).to.include({ outcome: SettleOutcome.SETTLE_OUTCOME_IN_TIME, seq: 1n });
      expect(await fixture.call('stable', { counter })).to.include({ stable: 2n, latestStableInMs: 0 });
    });

    it('advances past an expired reservation, whose settle then returns LATE', async () => {
      await reserve('a');
      await expectHeld(0n, 1n);
      expect(await settle('a')).to.include({ outcome: SettleOutcome.SETTLE_OUTCOME_LATE });
      expect(fixture.node.stabilityStats).to.deep.include({
        openCount: 0,
        expiredCount: 1,
        settledCounts: { inTime: 0, late: 1, unknown: 0 },
      });
    });

    const PLAIN: Record<string, () => Promise<unknown>> = {
      'a next on the fast path': () => fixture.frame([{ on, count: 2 }]),
      'a unary next': () => fixture.call('next', { uid: on, count: 2 }),
      'an advance': () => fixture.call('advance', { uid: on, to: 3n }),
    };
    for (const [name, move] of Object.entries(PLAIN)) {
      // Checks rule 46.
      it(`is held back for the write timeout by ${name}`, async () => {
        await write('a');
        expect(await stable()).to.equal(1n);
        await move();
        await write('b');
        await expectHeld(1n, 4n);
      });
    }

    // Checks rule 46.
    it('is unknown while unreserved numbers from before the first query may be open', async () => {
      fixture.enableKeys();
      await fixture.frame([
        { on: 'a', kind: 'reserve', id: 'a' },
        { on: 'a', kind: 'settle', id: 'a' },
      ]);
      expect(await fixture.frame([{ on: 'a' }, { on: 'a', kind: 'stable' }])).to.deep.equal([2n, 'stableUnknown 2']);
      await fixture.frame([{ on }]);
      await write('a');
      await expectHeld(undefined, 2n);
    });

    it('is not held by reads or by the plain numbers of neighbours', async () => {
      await write('a');
      await fixture.frame([{ on: 8n }, { on, count: 0 }]);
      expect(await stable()).to.equal(1n);
    });

    // Checks rule 46.
    it('is unknown to a new owner for the write timeout after the grant', async () => {
      await reserve('a');
      await stable();
      assign('a', 0);
      expect(fixture.node.stabilityStats).to.include({ openCount: 0, trackedCount: 0 });
      expect(await settle('a')).to.include({ outcome: SettleOutcome.SETTLE_OUTCOME_UNKNOWN, seq: 0n });
      expect(await fixture.call('stable', { counter, after: 1n })).to.include({
        stable: undefined,
        latest: 100n,
        latestStableInMs: STABLE_AFTER_MS,
      });
      await expectHeld(undefined, 100n);
      assign('a', 1);
      expect(await stable()).to.equal(100n);
    });

    it('fails without a valid lease, as do reserve and settle', async () => {
      await reserve('a');
      fixture.store.failures.set('renew', UNKNOWN);
      await fixture.clock.elapse(3_000);
      for (const failure of await Promise.all([stable(), settle('a'), reserve('a')].map(failureOf)))
        expect(failure).to.contain('no valid lease');
    });
  });

  describe('a reservation', () => {
    // Checks rule 46.
    it('returns the same number on a retry, with the remaining time', async () => {
      await reserve('é');
      await fixture.clock.elapse(300);
      expect(await reserve('é')).to.include({ seq: 1n, lastsMs: 700 });
      expect(fixture.node.stabilityStats).to.include({ openCount: 1, reservedCount: 1, lagMs: 300 });
      expect(await fixture.frame([{ on, kind: 'settle', id: 'é' }])).to.deep.equal(['inTime 1']);
      expect(await reserve('é')).to.include({ seq: 1n, lastsMs: 0 });
      await fixture.clock.elapse(2_000);
      expect(await settle('é')).to.include({ outcome: SettleOutcome.SETTLE_OUTCOME_IN_TIME });
    });

    // Checks rule 46.
    it('expires by its original timeout, even if the timeout was raised since', async () => {
      await reserve('a');
      fixture.store.writeTimeoutMs = 5_000;
      assign('a', 1);
      await fixture.clock.elapse(WRITE_TIMEOUT_MS + 1);
      expect(
        await fixture.frame([
          { on, kind: 'stable' },
          { on, kind: 'settle', id: 'a' },
        ]),
      ).to.deep.equal(['stable 0 of 1', 'late 1']);
      expect(await reserve('b')).to.include({ lastsMs: 5_000 });
    });

    // Checks rule 46.
    it('belongs to its key, even if another key shares the slot and the id', async () => {
      fixture.enableKeys({ ...KEY_SLOTS, slotCount: 1 });
      expect(await fixture.frame(['é', 'b'].map((key) => ({ on: key, kind: 'reserve', id: 'x' })))).to.deep.equal([
        'reserved 1',
        'reserved 2',
      ]);
      await fixture.call('settle', { counter: counterOf('é'), id: 'x' });
      expect(await fixture.frame([{ on: 'b', kind: 'stable' }])).to.deep.equal(['stable 1 of 2']);
    });

    it('waits for a raise, and allocates one number if a duplicate waits too', async () => {
      const op = { on, kind: 'reserve', id: 'a' } as const;
      expect(await fixture.frame([{ on, count: 100 }, op, op])).to.deep.equal([1n, 'reserved 101', 'reserved 101']);
    });

    it('does not leak its result kind into the plain results of a later frame', async () => {
      await fixture.frame([{ on, kind: 'reserve', id: 'a' }]);
      expect(await fixture.frame([{ on }, { on, kind: 'settle', id: 'b' }])).to.deep.equal([2n, 'unknown 0']);
    });

    it('is refused with a bad id, count, kind, counter or floor', async () => {
      const bad = [{}, { id: 'x'.repeat(129) }, { id: 'a', count: 2 }];
      expect(await fixture.frame(bad.map((op) => ({ on, kind: 'reserve', ...op })))).to.deep.equal(
        bad.map(() => 'INVALID_ARGUMENT'),
      );
      expect(await fixture.frame([{ on, count: 0 }], { kinds: [4] })).to.deep.equal(['INVALID_ARGUMENT']);
      expect(await failureOf(fixture.call('reserve', { id: 'a' }))).to.contain('a uid or a key');
      expect(await failureOf(fixture.call('reserve', { counter, id: 'a', floor: 5n }))).to.contain(
        'the caller has seen 5',
      );
      expect(await reserve('a')).to.include({ seq: 1n });
    });
  });

  describe('a long poll', () => {
    const poll = (waitMs: number, call?: FakeCall) => {
      const startMs = fixture.clock.nowMs();
      return fixture
        .call('stable', { counter, waitMs }, call)
        .then((answer) => [answer.stable, fixture.clock.nowMs() - startMs]);
    };

    it('returns immediately when the reservation is settled', async () => {
      const polled = poll(500);
      await fixture.call('reserve', { counter, id: 'a' });
      await fixture.clock.elapse(120);
      await fixture.call('settle', { counter, id: 'a' });
      await fixture.clock.elapse(500);
      expect(await polled).to.deep.equal([1n, 120]);
    });

    it('waits while stable is unknown, until waitMs or shortly before its deadline', async () => {
      assign('a', 0);
      const polls = [
        poll(70),
        poll(5_000, Object.assign(new FakeCall(), { deadlineMs: fixture.clock.wallMs() + 400 })),
        poll(5_000),
      ];
      await fixture.clock.elapse(1_500);
      expect(await Promise.all(polls)).to.deep.equal([
        [undefined, 70],
        [undefined, 300],
        [100n, 1_300],
      ]);
    });

    it('ends when its caller cancels or its section moves', async () => {
      const call = new FakeCall();
      const [cancelled, moved] = [poll(5_000, call), failureOf(poll(5_000))];
      call.cancelled = true;
      await fixture.clock.elapse(50);
      expect(await cancelled).to.deep.equal([0n, 50]);
      assign('b', 0);
      await fixture.clock.elapse(50);
      expect(await moved).to.contain("belongs to 'b'");
    });
  });

  describe('a watch', () => {
    let stream: FakeWatch;
    const watchOf = (uid: number) => ({ watchId: uid, counter: counterOf(BigInt(uid)), after: 0n, early: false });
    const eventsWithin = async (ms: number): Promise<string[]> => {
      await fixture.clock.elapse(ms);
      return stream.take();
    };
    beforeEach(async () => {
      stream = fixture.watch();
      stream.send({ add: [watchOf(7)] });
      await eventsWithin(100);
    });
    afterEach(() => stream.emit('cancelled'));

    // Checks rule 46.
    it('starts with the current state, then reports only changes above its cursor', async () => {
      stream.send({ remove: [7] });
      await write('a');
      await Promise.all([reserve('b'), reserve('c')]);
      stream.send({ add: [{ ...watchOf(7), after: 2n }] });
      await settle('b');
      expect(await eventsWithin(200)).to.deep.equal(['7: 1 of 3']);
      await settle('c');
      expect(await eventsWithin(0)).to.deep.equal(['7: 3 of 3']);
    });

    // Checks rule 46.
    it('reports a settle immediately, but at most ten times a second', async () => {
      await reserve('a');
      await fixture.clock.elapse(60);
      for (const id of ['a', 'b', 'c']) await write(id);
      expect(await eventsWithin(99)).to.deep.equal(['7: 1 of 1']);
      expect(await eventsWithin(1)).to.deep.equal(['7: 3 of 3']);
    });

    // Checks rule 46.
    it('reports an expiry without a further call', async () => {
      await fixture.frame([{ on }]);
      expect(await eventsWithin(STABLE_AFTER_MS - 1)).to.deep.equal(['7: 0 of 1']);
      expect(await eventsWithin(101)).to.deep.equal(['7: 1 of 1']);
    });

    // Checks rule 46.
    it('gets heartbeats only while the lease is valid', async () => {
      fixture.store.failures.set('renew', UNKNOWN);
      await fixture.clock.elapse(6_000);
      expect(stream.responses.splice(0).map(({ events, routing }) => [events, routing])).to.deep.equal([
        [[], undefined],
        [[], undefined],
      ]);
      stream.send({ add: [watchOf(8)] });
      expect(stream.take()).to.deep.equal(['8: UNAVAILABLE']);
      fixture.store.heal();
      await fixture.clock.elapse(1_000);
      expect(stream.responses).to.have.length(1);
    });

    it('fails if its counter is invalid or moves, without affecting other watches', async () => {
      stream.send({ add: [watchOf(1_000), watchOf(2_000), watchOf(9_000), { ...watchOf(1), after: 2n ** 63n }] });
      assign('b', 0);
      expect(await eventsWithin(200)).to.deep.equal([
        '1000: 0 of 0',
        '2000: NOT_OWNER',
        '9000: INVALID_ARGUMENT',
        '1: INVALID_ARGUMENT',
        '7: NOT_OWNER',
      ]);
      expect(fixture.service.exchangeStats.watchCount).to.equal(1);
    });

    it('queues nothing for a caller that does not read', async () => {
      stream.isTaking = false;
      for (const id of ['a', 'b', 'c']) await write(id).then(() => fixture.clock.elapse(500));
      stream.send({});
      await fixture.clock.settle();
      expect([stream.responses.length, stream.isPaused]).to.deep.equal([1, true]);
      stream.emit('drain');
      expect(await eventsWithin(50)).to.deep.equal(['7: 1 of 1', '7: 3 of 3']);
    });

    // Checks rule 46.
    it('is notified at a staggered time within the write timeout if many follow a takeover', async () => {
      assign('a', 1);
      for (const [batch, length] of [UNSPREAD_WATCHES_MAX, 1_000, 1_000].entries())
        stream.send({
          add: Array.from({ length }, (_, at) => ({ ...watchOf(1_000 + at), watchId: 1_000 * (batch + 1) + at })),
        });
      const promisedMs = stream.responses
        .splice(0)
        .flatMap(({ events }) => events.map(({ latestStableInMs }) => latestStableInMs - STABLE_AFTER_MS));
      expect(Math.max(...promisedMs)).to.be.within(0.9 * WRITE_TIMEOUT_MS, WRITE_TIMEOUT_MS);
      expect((await eventsWithin(1_300)).length).to.be.closeTo(UNSPREAD_WATCHES_MAX, 50);
      // So many plain numbers make the node check every watch before its time.
      for (let count = 0; count <= CHECKS_PER_SWEEP; count++) fixture.node.stability.stamp(0 as never, 0 as never);
      for (let quarter = 0; quarter < 4; quarter++)
        expect((await eventsWithin(WRITE_TIMEOUT_MS / 4)).length).to.be.closeTo(500, 50);
    });

    it('is delayed after a takeover by only a millisecond for each watch that will be woken before it', async () => {
      assign('a', 1);
      stream.send({ add: Array.from({ length: 500 }, (_, at) => ({ ...watchOf(1_500 + at), after: 100n })) });
      stream.send({ add: Array.from({ length: UNSPREAD_WATCHES_MAX + 50 }, (_, at) => watchOf(1_000 + at)) });
      const promisedMs = stream.responses
        .splice(0)
        .flatMap(({ events }) => events.map(({ latestStableInMs }) => latestStableInMs));
      expect(Math.max(...promisedMs)).to.equal(STABLE_AFTER_MS + 50);
      expect(await eventsWithin(STABLE_AFTER_MS + 100)).to.have.length(UNSPREAD_WATCHES_MAX + 50);
    });

    it('ends with its stream when a message is too large or the server closes', () => {
      const other = fixture.watch();
      other.send({ add: Array.from({ length: 1_025 }, (_, at) => watchOf(at)) });
      fixture.service.closeStreams();
      expect(other.failure).to.contain('at most 1024 watches');
      expect(stream.failure).to.contain('is closing');
    });
  });
});
