import { expect } from 'chai';
import { CHECKS_PER_SWEEP, FULL_CHECK_EVERY_MAX_MS, UNSPREAD_WATCHES_MAX } from '../../../../src/alloc/api/watchers.ts';
import { TRACK_IDLE_MS } from '../../../../src/alloc/readers/stability.ts';
import { WATCHES_PER_STREAM_MAX } from '../../../../src/rpc/limits.ts';
import { counterOf, type FakeWatch, ServiceFixture, STABLE_AFTER_MS } from './service-fixture.ts';

describe('early readers of an AllocSvr', () => {
  const counter = counterOf(7n);
  let fixture: ServiceFixture;
  const reserve = (id: string) => fixture.call('reserve', { counter, id });
  const settle = (id: string, uid = 7n) => fixture.call('settle', { counter: counterOf(uid), id });
  beforeEach(async () => {
    fixture = new ServiceFixture();
    await fixture.start();
    for (const id of ['dead', 'b', 'c']) await reserve(id);
  });
  afterEach(() => fixture.finish());

  // Checks rule 46.
  it('wait for the old write timeout while writers already get the lower one', async () => {
    fixture.store.grantMs = 100;
    fixture.store.assign('a', 1);
    fixture.store.push();
    expect(await reserve('new')).to.include({ lastsMs: 100 });
    expect(await fixture.call('stable', { counter })).to.include({ latestStableInMs: STABLE_AFTER_MS });
  });

  it('keep a 50 ms gap between two sweeps, even after a slow sweep', async () => {
    const { clock, node } = fixture;
    const polled = fixture.call('stable', { counter, after: 0n, waitMs: 500 });
    await clock.settle();
    const execute = node.executor.execute.bind(node.executor);
    const sweptAtMs: number[] = [];
    node.executor.execute = (...args) => {
      if (sweptAtMs.push(clock.nowMs()) === 1) clock.stall(60);
      return execute(...args);
    };
    await Promise.all([polled, clock.elapse(500)]);
    expect(sweptAtMs[1]! - sweptAtMs[0]!).to.equal(60 + 50);
  });

  describe('a long poll with a token', () => {
    async function waitedMs({ withToken = true, after = 0n }, act: () => Promise<unknown>): Promise<number> {
      const { token } = await fixture.call('stable', { counter });
      const startMs = fixture.clock.nowMs();
      const polled = fixture
        .call('stable', { counter, after, waitMs: 200, token: withToken ? token : 0n })
        .then(() => fixture.clock.nowMs() - startMs);
      await fixture.clock.elapse(70);
      await act();
      await fixture.clock.elapse(130);
      return polled;
    }

    it('returns on each settle above an open reservation, in any order', async () => {
      expect([await waitedMs({}, () => settle('c')), await waitedMs({}, () => settle('b'))]).to.deep.equal([70, 70]);
    });

    it('returns on the settle of a reservation that another owner made', async () => {
      expect(await waitedMs({}, () => settle('elsewhere'))).to.equal(70);
    });

    // Checks rule 46.
    it('keeps waiting on a reserve, and on a settle at or below its cursor', async () => {
      expect([await waitedMs({}, () => reserve('d')), await waitedMs({ after: 4n }, () => settle('c'))]).to.deep.equal([
        200, 200,
      ]);
    });

    it('keeps waiting on a settle above an open reservation if the token is 0', async () => {
      expect(await waitedMs({ withToken: false }, () => settle('c'))).to.equal(200);
    });
  });

  describe('an early watch', () => {
    let stream: FakeWatch;
    const watchOf = (uid: number, early = true) => ({
      watchId: uid,
      counter: counterOf(BigInt(uid)),
      after: 0n,
      early,
    });
    /** Returns the ids of the watches that got a token. */
    const tokensWithin = async (ms: number): Promise<number[]> => {
      await fixture.clock.elapse(ms);
      return stream.responses
        .splice(0)
        .flatMap(({ events }) => events.filter(({ token }) => token !== 0n).map(({ watchId }) => watchId));
    };
    beforeEach(() => {
      stream = fixture.watch();
    });
    afterEach(() => stream.emit('cancelled'));

    it('reports settles above an open reservation immediately, at most ten times a second', async () => {
      stream.send({ add: [watchOf(7), { ...watchOf(7, false), watchId: 8 }] });
      expect(await tokensWithin(200)).to.deep.equal([7]);
      await settle('c');
      await fixture.clock.settle();
      expect(stream.take()).to.deep.equal(['7: 0 of 3']);
      await settle('b');
      expect([await tokensWithin(99), await tokensWithin(1), await tokensWithin(500)]).to.deep.equal([[], [7], []]);
    });

    it('fails with RESOURCE_EXHAUSTED at WATCHES_PER_STREAM_MAX, until a watch is removed', () => {
      for (let first = 1; first <= WATCHES_PER_STREAM_MAX; first += 1_000) {
        const add = Array.from({ length: 1_000 }, (_, at) => ({ ...watchOf(8, false), watchId: first + at }));
        stream.emit('data', { add, remove: [] });
      }
      stream.responses.length = 0;
      const extra = { ...watchOf(7), watchId: 0 };
      stream.send({ add: [extra] });
      expect(stream.take()).to.deep.equal(['0: RESOURCE_EXHAUSTED']);
      stream.send({ add: [extra], remove: [1] });
      expect(stream.take()).to.deep.equal(['0: 0 of 3']);
    });

    // Checks rule 46.
    it('gets a staggered token among many watches after a takeover, but a prompt one on a settle', async () => {
      fixture.store.assign('a', 1);
      fixture.store.push();
      await settle('before', 1_900n);
      stream.send({ add: Array.from({ length: 1_000 }, (_, at) => watchOf(1_000 + at)) });
      expect(await tokensWithin(0))
        .to.have.length(UNSPREAD_WATCHES_MAX + 1)
        .and.include(1_900);
      await settle('after', 1_950n);
      expect(await tokensWithin(100))
        .to.have.length.below(110)
        .and.include(1_950);
      expect((await tokensWithin(400)).length).to.be.closeTo(400, 60);
      expect((await tokensWithin(500)).length).to.be.closeTo(400, 60);
    });
  });
});

describe('thousands of idle watches', () => {
  const WATCH_COUNT = 5_000;
  let fixture: ServiceFixture;
  let stream: FakeWatch;
  beforeEach(async () => {
    fixture = new ServiceFixture();
    await fixture.start();
    stream = fixture.watch();
    for (let first = 0; first < WATCH_COUNT; first += 1_000)
      stream.send({
        add: Array.from({ length: 1_000 }, (_, at) => ({
          watchId: first + at,
          counter: counterOf(BigInt(at)),
          after: 0n,
          early: false,
        })),
      });
    await fixture.clock.elapse(1_100);
    stream.take();
  });
  afterEach(() => {
    stream.emit('cancelled');
    return fixture.finish();
  });

  /** Counts the checks of watchers from now on. Each takes `costMs`. */
  function countChecks(costMs = 0) {
    const { executor } = fixture.node;
    const execute = executor.execute.bind(executor);
    const checks = { count: 0 };
    executor.execute = (...args) => {
      if (args[1].type === 'stable') checks.count += 1;
      fixture.clock.stall(costMs);
      return execute(...args);
    };
    return checks;
  }
  const watchesFrom = (firstUid: number) =>
    Array.from({ length: 1_000 }, (_, at) => ({
      watchId: WATCH_COUNT + at,
      counter: counterOf(BigInt(firstUid + at)),
      after: 0n,
      early: false,
    }));

  it('are not checked for a plain number or a move that concerns other counters', async () => {
    const checks = countChecks();
    await fixture.call('next', { uid: 1_007n });
    fixture.store.assign('b', 1);
    fixture.store.push();
    await fixture.clock.elapse(2_000);
    expect(checks.count).to.equal(0);
  });

  it('report a plain number of their own counter, without checking the others', async () => {
    const checks = countChecks();
    for (const uid of [7n, 1_007n, 8n]) await fixture.call('next', { uid });
    await fixture.clock.elapse(350);
    expect(stream.take()).to.have.length((2 * WATCH_COUNT) / 1_000);
    expect(checks.count).to.be.below(100);
  });

  it('are all checked twice a second while there are too many plain numbers to look up', async () => {
    const checks = countChecks();
    await fixture.call('next', { uid: 7n });
    for (let round = 0; round < 10; round++) {
      for (let count = 0; count <= CHECKS_PER_SWEEP; count++) fixture.node.stability.stamp(1 as never, 0 as never);
      await fixture.clock.elapse(FULL_CHECK_EVERY_MAX_MS / 5);
    }
    expect(stream.take()).to.include('7: 0 of 1');
    expect(checks.count).to.be.within(WATCH_COUNT, 3 * WATCH_COUNT);
  });

  it('keep their counters tracked without being checked', async () => {
    const checks = countChecks();
    await fixture.clock.elapse(2 * TRACK_IDLE_MS);
    expect([fixture.node.stabilityStats.trackedCount, checks.count]).to.deep.equal([1_000, 0]);
  });

  it('learn of a new epoch at the same owner', async () => {
    fixture.store.assign('a', 0);
    fixture.store.push();
    await fixture.clock.elapse(500);
    expect(stream.take()).to.have.length(WATCH_COUNT);
  });

  it('are not checked while they wait for their turn after a takeover', async () => {
    fixture.store.assign('a', 1);
    fixture.store.push();
    stream.send({ add: watchesFrom(1_000) });
    const checks = countChecks();
    await fixture.clock.elapse(500);
    expect(checks.count).to.be.at.most(10 * UNSPREAD_WATCHES_MAX);
  });

  it('are started for 2 ms in a turn, however many streams arrive together', async () => {
    const checks = countChecks(0.005);
    const streams = Array.from({ length: 20 }, () => fixture.watch());
    for (const each of streams) each.send({ add: watchesFrom(0) });
    expect([checks.count, streams.filter(({ isPaused }) => isPaused).length]).to.deep.equal([415, 20]);
    streams.pop()!.emit('cancelled');
    await fixture.clock.elapse(10);
    expect(streams.map((each) => [each.take().length, each.isPaused])).to.deep.equal(streams.map(() => [1_000, false]));
    for (const each of streams) each.emit('cancelled');
    await fixture.clock.elapse(10);
    expect(fixture.service.exchangeStats.watchCount).to.equal(WATCH_COUNT);
  });

  it('are not left behind by a stream that ends in the middle of a message', async () => {
    countChecks(0.005);
    const other = fixture.watch();
    other.send({ add: watchesFrom(0) });
    other.emit('cancelled');
    await fixture.clock.elapse(10);
    expect(fixture.service.exchangeStats.watchCount).to.equal(WATCH_COUNT);
  });

  it('report an unsettled reservation within FULL_CHECK_EVERY_MAX_MS', async () => {
    await fixture.call('reserve', { counter: counterOf(7n), id: 'a' });
    await fixture.clock.elapse(FULL_CHECK_EVERY_MAX_MS);
    expect(stream.take()).to.have.length(WATCH_COUNT / 1_000);
  });

  it('all fail with NOT_OWNER within 200 ms after their section moves', async () => {
    fixture.store.assign('b', 0);
    fixture.store.push();
    await fixture.clock.elapse(200);
    expect(stream.take().filter((event) => event.endsWith('NOT_OWNER'))).to.have.length(WATCH_COUNT);
  });
});
