import { expect } from 'chai';
import { IDLE_CHECK_EVERY_MAX_MS, UNSPREAD_WATCHES_MAX } from '../../../../src/alloc/api/watch.js';
import { WATCHES_PER_STREAM_MAX } from '../../../../src/rpc/limits.js';
import { counterOf, type FakeWatch, ServiceFixture, STABLE_AFTER_MS } from './service-fixture.js';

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

  it('are checked only after a plain number, and then twice a second', async () => {
    const { executor } = fixture.node;
    const execute = executor.execute.bind(executor);
    let checkCount = 0;
    executor.execute = (...args) => {
      checkCount += 1;
      return execute(...args);
    };
    await fixture.clock.elapse(2 * IDLE_CHECK_EVERY_MAX_MS);
    expect(checkCount).to.be.below(WATCH_COUNT);
    for (let count = 0; count < 10; count++) {
      await fixture.call('next', { uid: 7n });
      await fixture.clock.elapse(IDLE_CHECK_EVERY_MAX_MS / 5);
    }
    expect(checkCount).to.be.within(WATCH_COUNT, 3 * WATCH_COUNT);
  });

  it('report an unsettled reservation within IDLE_CHECK_EVERY_MAX_MS', async () => {
    await fixture.call('reserve', { counter: counterOf(7n), id: 'a' });
    await fixture.clock.elapse(IDLE_CHECK_EVERY_MAX_MS);
    expect(stream.take()).to.have.length(WATCH_COUNT / 1_000);
  });

  it('all fail with NOT_OWNER within 200 ms after their section moves', async () => {
    fixture.store.assign('b', 0);
    fixture.store.push();
    await fixture.clock.elapse(200);
    expect(stream.take().filter((event) => event.endsWith('NOT_OWNER'))).to.have.length(WATCH_COUNT);
  });
});
