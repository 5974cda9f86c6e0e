import { createServer, type Server, type Socket } from 'node:net';
import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { systemRandom } from '../../../../src/base/random.ts';
import type { AllocId, Epoch, Incarnation, SectionId, Seq } from '../../../../src/model/ids.ts';
import type { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { type Assignment, StoreClient } from '../../../../src/store/client/client.ts';
import { FakeStore } from '../../../harness/fixtures/fake-store.ts';
import { serveStore } from '../../alloc/store-over-wire.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { untilTrue } from '../../../harness/until.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const ME = { allocId: 'a' as AllocId, incarnation: 'ab'.repeat(16) as Incarnation };
const REGISTER = { ...ME, address: 'a:1', zone: '', clusterId: '' };
const RAISE = { ...ME, raises: [{ section: 0 as SectionId, epoch: 1 as Epoch, to: 500n as Seq }] };

describe('StoreClient', () => {
  let store: FakeStore;
  let client: StoreClient;
  /** What each node refuses with; undefined: it leads. By the order in which the nodes were started. */
  let refusals: (SeqError | undefined)[];
  let askedCounts: number[];
  const cleanups: (() => void)[] = [];

  const node = async (refusal?: SeqError): Promise<GrpcServer> => {
    const index = refusals.push(refusal) - 1;
    askedCounts.push(0);
    const refuse = (): SeqError | undefined => {
      askedCounts[index]! += 1;
      return refusals[index];
    };
    const server = await serveStore({ store, clock, refuse });
    cleanups.push(() => server.cut());
    return server;
  };
  /** Accepts connections and says nothing, as a paused process does. */
  const paused = async (): Promise<string> => {
    const sockets = new Set<Socket>();
    const server: Server = createServer((socket) => sockets.add(socket.on('error', () => {})));
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    cleanups.push(() => {
      for (const socket of sockets) socket.destroy();
      server.close();
    });
    const address = server.address();
    return typeof address === 'object' && address !== null ? `127.0.0.1:${address.port}` : expect.fail();
  };
  const connectTo = (endpoints: string[], options = {}): StoreClient => {
    client = new StoreClient({ endpoints, clock, random: { ...systemRandom, below: () => 0 }, ...options });
    cleanups.unshift(() => client.close());
    return client;
  };
  const errorOf = (call: Promise<unknown>): Promise<SeqError> =>
    call.then(
      () => expect.fail('it was not refused'),
      (error: SeqError) => error,
    );
  const toLeader = (address: string): SeqError =>
    new SeqError('NOT_LEADER', 'not me', { redirect: { id: '2', address } });
  const noLeader = new SeqError('NOT_LEADER', 'nobody leads');
  /** Ends all refusals and expects a good call, with nothing left in flight. */
  const expectRecovery = (): Promise<void> => {
    refusals.fill(undefined);
    return expectIdle(() => client.raise(RAISE, { timeoutMs: 5000 }), client);
  };

  beforeEach(() => {
    store = new FakeStore();
    store.assign('a', 0);
    refusals = [];
    askedCounts = [];
  });
  afterEach(() => {
    for (const cleanup of cleanups.splice(0)) cleanup();
  });

  it('round-trips register, renewOnce, load, raise and release', async () => {
    const { address } = await node();
    connectTo([address]);
    const call = { timeoutMs: 1000, moveOnAfterMs: 200 };
    const registration = await client.register(REGISTER, call);
    expect(registration).to.deep.equal({
      clusterId: 'c',
      geometry: store.geometry,
      raiseBy: 100n,
      lease: { leaseMs: 3000, driftPpm: 10_000, marginMs: 100 },
    });
    const renewal = await client.renewOnce({ ...ME, routingVersion: undefined }, call);
    expect(renewal.assignment).to.deep.equal(store.assignment());
    expect(
      (await client.renewOnce({ ...ME, routingVersion: store.assignment().table.version }, call)).assignment,
    ).to.equal(undefined);
    expect(await client.load(ME, call)).to.deep.equal(store.assignment());
    const [raised, refused] = await client.raise(
      { ...ME, raises: [RAISE.raises[0]!, { ...RAISE.raises[0]!, epoch: 9 as Epoch }] },
      call,
    );
    expect(raised).to.deep.equal({ type: 'raised', maxSeq: 500n });
    expect(refused?.type === 'refused' && refused.error.code).to.equal('NOT_OWNER');
    const releases = [{ firstSection: 0 as SectionId, sectionCount: 1, epoch: 1 as Epoch, trueMax: 3n as Seq }];
    expect(await client.release({ ...ME, generation: 1000, releases }, call)).to.deep.include({
      releasedCount: 1,
      refusedCount: 0,
    });
  });

  it('follows a redirect, and sends later calls directly to the leader', async () => {
    const leader = await node();
    const follower = await node(toLeader(leader.address));
    connectTo([follower.address]);
    await client.load(ME, { timeoutMs: 1000 });
    await client.load(ME, { timeoutMs: 1000 });
    expect(askedCounts).to.deep.equal([2, 1]);
  });

  it('finds the leader after an unreachable and an unresponsive endpoint', async () => {
    const dead = '127.0.0.1:1';
    const silent = await paused();
    const leader = await node();
    connectTo([dead, silent, leader.address], { attemptTimeoutMs: 50 });
    expect(await client.load(ME, { timeoutMs: 2000 })).to.deep.equal(store.assignment());
  });

  it('calls onStores with the store addresses from a pushed table', async () => {
    const leader = await node();
    const told: unknown[] = [];
    connectTo([leader.address], { onStores: (known: unknown) => told.push(known) });
    await client.register(REGISTER, { timeoutMs: 1000 });
    const pushed: Assignment[] = [];
    client.watch(
      { ...ME, routingVersion: undefined },
      { onAssignment: (assignment) => pushed.push(assignment), onEnd: () => undefined },
    );
    store.stores = [{ id: 1, name: 's1', address: leader.address }];
    while (pushed.length === 0) {
      store.push();
      await new Promise((resolve) => clock.after(5, () => resolve(undefined)));
    }
    expect(told).to.deep.equal([{ clusterId: 'c', stores: [leader.address] }]);
  });

  it('retries until a leader is elected within the timeout', async () => {
    const [one, two] = [await node(noLeader), await node(noLeader)];
    connectTo([one.address, two.address]);
    clock.after(100, () => {
      refusals[1] = undefined;
    });
    expect(await client.load(ME, { timeoutMs: 3000 })).to.deep.equal(store.assignment());
  });

  it('backs off and rejects with UNAVAILABLE if two nodes redirect to each other', async () => {
    const one = await node();
    const two = await node(toLeader(one.address));
    refusals[0] = toLeader(two.address);
    client = new StoreClient({
      endpoints: [one.address, two.address],
      clock,
      random: { ...systemRandom, below: (below) => below - 1 },
    });
    cleanups.unshift(() => client.close());
    const error = await errorOf(client.load(ME, { timeoutMs: 400 }));
    expect(error.code).to.equal('UNAVAILABLE');
    expect(askedCounts[0]! + askedCounts[1]!).to.be.within(3, 40);
    await expectRecovery();
  });

  it('rejects with a definite UNAVAILABLE if every attempt returns NOT_LEADER', async () => {
    const { address } = await node(noLeader);
    // The time runs out during the third attempt. By a real clock, a slow last attempt could end without its refusal.
    const timeoutMs = 60_000;
    connectTo([address], { clock: { ...clock, nowMs: () => clock.nowMs() + (askedCounts[0]! >= 3 ? timeoutMs : 0) } });
    const error = await errorOf(client.raise(RAISE, { timeoutMs }));
    expect(error).to.include({ code: 'UNAVAILABLE', definite: true });
    expect(error.message).to.include('raise').and.to.include('nobody leads');
    await expectRecovery();
  });

  it('sends the raises of one call in one request, also after a redirect, with an outcome for each', async () => {
    const leader = await node();
    const follower = await node(toLeader(leader.address));
    connectTo([follower.address]);
    const raises = [500n, 600n, 700n].map((to) => ({ ...RAISE.raises[0]!, to: to as Seq }));
    expect(await client.raise({ ...ME, raises }, { timeoutMs: 1000 })).to.deep.equal(
      [500n, 600n, 700n].map((maxSeq) => ({ type: 'raised', maxSeq })),
    );
    expect(askedCounts).to.deep.equal([1, 1]);
  });

  it('rejects with an indefinite TIMEOUT at its deadline if the store never replies', async () => {
    connectTo([await paused()], { attemptTimeoutMs: 50 });
    const startMs = clock.nowMs();
    expect(await errorOf(client.raise(RAISE, { timeoutMs: 200 }))).to.include({ code: 'TIMEOUT', definite: false });
    expect(clock.nowMs() - startMs).to.be.within(150, 1500);
    await expectIdle(client);
  });

  it("rejects with the leader's NOT_OWNER without retrying", async () => {
    const { address } = await node(new SeqError('NOT_OWNER', 'incarnation x is superseded'));
    connectTo([address]);
    expect(await errorOf(client.raise(RAISE, { timeoutMs: 1000 }))).to.include({
      code: 'NOT_OWNER',
      definite: true,
      message: 'incarnation x is superseded',
    });
    expect(askedCounts).to.deep.equal([1]);
    await expectRecovery();
  });

  it('rejects with ABORTED and the abort reason if its signal is aborted during retries', async () => {
    const { address } = await node(noLeader);
    connectTo([address]);
    const abort = new AbortController();
    const reason = new Error('enough');
    clock.after(60, () => abort.abort(reason));
    const error = await errorOf(client.raise(RAISE, { timeoutMs: 5000, signal: abort.signal }));
    expect(error).to.include({ code: 'ABORTED', cause: reason });
    await expectRecovery();
  });

  it('renewOnce makes a single attempt, and the next call follows its redirect', async () => {
    const leader = await node();
    const follower = await node(toLeader(leader.address));
    connectTo([follower.address, leader.address]);
    const renew = () => client.renewOnce({ ...ME, routingVersion: undefined }, { timeoutMs: 500, moveOnAfterMs: 200 });
    expect(await errorOf(renew())).to.include({ code: 'UNAVAILABLE', definite: true });
    expect(askedCounts).to.deep.equal([0, 1]);
    await renew();
    expect(askedCounts).to.deep.equal([1, 1]);
  });

  describe('renewOnce with moveOnAfterMs', () => {
    const MOVE_ON_MS = 123;
    /** Makes the clients' patience end, as if it had passed; every other timer of the clock is real. */
    let patienceEnds: (() => void)[];
    const handClock = {
      ...clock,
      after: (delayMs: number, fire: () => void): (() => void) => {
        if (delayMs !== MOVE_ON_MS) return clock.after(delayMs, fire);
        patienceEnds.push(fire);
        return () => {
          patienceEnds = patienceEnds.filter((other) => other !== fire);
        };
      },
    };
    const renew = () =>
      client.renewOnce({ ...ME, routingVersion: undefined }, { timeoutMs: 1_000, moveOnAfterMs: MOVE_ON_MS });

    beforeEach(() => {
      patienceEnds = [];
    });

    it('lets the next renewal try another store while the first is still pending', async () => {
      const leader = await node();
      connectTo([await paused(), leader.address], { clock: handClock });
      let isOver = false;
      const first = errorOf(renew()).finally(() => {
        isOver = true;
      });
      for (const end of patienceEnds) end();
      await renew();
      expect([isOver, askedCounts]).to.deep.equal([false, [1]]);
      expect((await first).code).to.equal('TIMEOUT');
    });

    it('keeps the leader that another call found when the pending renewal times out', async () => {
      const leader = await node();
      const other = await node(noLeader);
      connectTo([leader.address, other.address], { clock: handClock });
      store.held.add('renew');
      const first = errorOf(renew());
      for (const end of patienceEnds) end();
      // Another call finds the leader again before the renewal's deadline.
      await client.load(ME, { timeoutMs: 500 });
      const { 1: before } = askedCounts;
      await first;
      await client.load(ME, { timeoutMs: 500 });
      expect(askedCounts[1]).to.equal(before);
    });

    it('confirms the leader again when its answer comes late', async () => {
      const leader = await node();
      const other = await node(noLeader);
      connectTo([leader.address, other.address], { clock: handClock });
      store.held.add('renew');
      const first = renew();
      await untilTrue(() => askedCounts[0] !== 0);
      for (const end of patienceEnds) end();
      store.deliver('renew');
      expect((await first).lease.leaseMs).to.equal(3000);
      await client.load(ME, { timeoutMs: 500 });
      expect(askedCounts).to.deep.equal([2, 0]);
    });

    it('leaves no timer behind once it is answered', async () => {
      const leader = await node();
      connectTo([leader.address], { clock: handClock });
      await renew();
      expect(patienceEnds).to.deep.equal([]);
    });
  });

  const askAgain = new SeqError('UNAVAILABLE', 'ask again', { definite: true, retryAfterMs: 20 });

  it('registers with the leader although a joining store keeps sending retryAfterMs', async () => {
    const [joining, leader] = [await node(askAgain), await node()];
    connectTo([joining.address, leader.address]);
    await client.register(REGISTER, { timeoutMs: 2000 });
    expect(askedCounts[1]).to.equal(1);
  });

  it('renews with the new leader although the former one keeps sending retryAfterMs', async () => {
    const [former, leader] = [await node(), await node()];
    const virtual = new VirtualClock();
    // gRPC compares deadlines with the real date.
    virtual.jumpWall(clock.wallMs() - virtual.wallMs());
    connectTo([former.address, leader.address], { clock: virtual });
    const renew = () => client.renewOnce({ ...ME, routingVersion: undefined }, { timeoutMs: 5000, moveOnAfterMs: 200 });
    await renew();
    refusals[0] = askAgain;
    virtual.advance(2000);
    await errorOf(renew());
    await renew();
    expect(askedCounts).to.deep.equal([2, 1]);
  });

  it('retries a leader that has just answered if its error has retryAfterMs', async () => {
    const leader = await node();
    const follower = await node(noLeader);
    connectTo([leader.address, follower.address]);
    await client.load(ME, { timeoutMs: 2000 });
    refusals[0] = askAgain;
    clock.after(50, () => {
      refusals[0] = undefined;
    });
    await client.load(ME, { timeoutMs: 2000 });
    expect(askedCounts[1]).to.equal(0);
  });

  it('watch passes pushed tables to onAssignment, and calls onEnd once with CLOSED on close()', async () => {
    const { address } = await node();
    connectTo([address]);
    const seen: (Assignment | string)[] = [];
    const ended = new Promise<void>((resolve) => {
      client.watch(
        { ...ME, routingVersion: undefined },
        {
          onAssignment: (assignment) => {
            seen.push(assignment);
            client.close();
          },
          onEnd: (error) => {
            seen.push(error.code);
            resolve();
          },
        },
      );
    });
    while (seen.length === 0) {
      store.push();
      await new Promise((resolve) => clock.after(5, () => resolve(undefined)));
    }
    await ended;
    expect(seen).to.deep.equal([store.assignment(), 'CLOSED']);
  });

  it('ends a watch with UNAVAILABLE when another call finds a new leader', async () => {
    const one = await node();
    const two = await node(toLeader(one.address));
    connectTo([one.address, two.address]);
    const pushed: Assignment[] = [];
    const ended = new Promise<string>((resolve) => {
      client.watch(
        { ...ME, routingVersion: undefined },
        { onAssignment: (assignment) => pushed.push(assignment), onEnd: ({ code }) => resolve(code) },
      );
    });
    while (pushed.length === 0) {
      store.push();
      await new Promise((resolve) => clock.after(5, () => resolve(undefined)));
    }
    refusals = [toLeader(two.address), undefined];
    await client.load(ME, { timeoutMs: 1000 });
    expect(await ended).to.equal('UNAVAILABLE');
  });

  it('ends calls with CLOSED once it is closed', async () => {
    const { address } = await node();
    connectTo([address]);
    client.close();
    expect(await errorOf(client.load(ME, { timeoutMs: 1000 }))).to.include({ code: 'CLOSED', definite: true });
  });

  it('throws for an empty endpoint list or an invalid address', () => {
    expect(() => connectTo([])).to.throw('at least one StoreSvr');
    expect(() => connectTo(['nowhere'])).to.throw("'nowhere'");
  });
});
