import { expect } from 'chai';
import { RESULT_KIND } from '../../../src/rpc/codec/exchange.ts';
import { sleep } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import type { SeqClientOptions } from '../../../src/client/client.ts';
import { SET_CALLS_WAITING_MAX } from '../../../src/client/options.ts';
import { RESUMED_PER_TURN, ROUTE_POLL_MS, WaitingCalls } from '../../../src/client/waiting-calls.ts';
import { CallScope } from '../../../src/client/retry.ts';
import { RouteRefresh } from '../../../src/client/routing/route-refresh.ts';
import { NEXT } from '../../../src/client/transport/operations.ts';
import { sharedCore } from '../../../src/gateway/backend.ts';
import { floorRefusal } from '../../../src/model/operation.ts';
import { errorToDetail } from '../../../src/rpc/status.ts';
import { expectIdle } from '../../harness/idle.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { type Result, ScriptedCluster } from './scripted-cluster.ts';
import { tableOf } from './tables.ts';

const refusal = (message: string): Result => ({
  seq: 0n,
  error: errorToDetail(new SeqError('UNAVAILABLE', message, { definite: true })),
});
const NO_LEASE = refusal('no lease');

describe('SeqClient with an unavailable owner', () => {
  /** Uids below 100 belong to a:1, which answers with `owner.fault` while that is set. The others belong to b:1. */
  async function start(fault: Result | 'lost' | undefined, options: Partial<SeqClientOptions> = {}) {
    const cluster = new ScriptedCluster(options);
    const owner = { fault };
    let seq = 0n;
    cluster.table = tableOf(1, ['a:1', 'b:1']);
    cluster.answer = ({ address }) => (address === 'a:1' ? owner.fault : undefined) ?? { seq: ++seq };
    await cluster.after(cluster.client.next(100), 1);
    const call = (count: number) => Promise.all(Array.from({ length: count }, () => cluster.client.next(1)));
    return { cluster, client: cluster.client, clock: cluster.clock, owner, call };
  }

  it('retries only one of many calls, and resumes the others when it succeeds', async () => {
    const { cluster, client, clock, owner, call } = await start(NO_LEASE);
    const calls = Promise.all([call(300), client.nextMany([1, 2]), client.nextMany([3, 4])]);
    await clock.elapse(3_000);
    expect(cluster.ops.length).to.be.below(360);
    expect(clock.timerCount, 'little more than the deadlines').to.be.below(310);
    owner.fault = undefined;
    expect(await cluster.after(calls, 600)).to.have.length(3);
    await expectIdle(client, clock);
  });

  it('resumes all calls within one poll of a takeover', async () => {
    const { cluster, client, clock, call } = await start(NO_LEASE);
    const calls = call(300);
    await clock.elapse(3_000);
    cluster.table = tableOf(2, ['b:1', 'b:1']);
    expect(await cluster.after(calls, ROUTE_POLL_MS)).to.have.length(300);
    await expectIdle(client, clock);
  });

  it('lets another call probe the owner when the probing call times out', async () => {
    const { cluster, client, owner, call } = await start(NO_LEASE);
    const [first, calls] = [client.next(1, { timeoutMs: 200 }), call(10)];
    expect(await cluster.after(first, 1_000)).to.include({ code: 'TIMEOUT' });
    owner.fault = undefined;
    expect(await cluster.after(calls, 600)).to.have.length(10);
  });

  for (const [reason, error] of [
    ['a wrong floor', floorRefusal(9n, 'the counter stands at 0')],
    ['a rate limit', new SeqError('RESOURCE_EXHAUSTED', 'too fast', { retryAfterMs: 10_000 })],
  ] as const) {
    it(`resumes all calls of a gateway when the recovered owner rejects the probing call for ${reason}`, async () => {
      const { cluster, clock } = await start(NO_LEASE);
      const { calls } = sharedCore(cluster.options);
      await cluster.after(calls.one(100, NEXT, {}), 1);
      // These calls have the most time left, so each would become the probe before the valid call does.
      const wrong = Array.from({ length: 100 }, () => calls.one(2, NEXT, { floor: 9n, timeoutMs: 9_000 }));
      void Promise.allSettled(wrong);
      await clock.elapse(1);
      const valid = calls.one(1, NEXT, {});
      await clock.elapse(200);
      cluster.answer = ({ frame, at }) =>
        frame.uids[at] === 1n ? { seq: 7n } : { seq: 0n, error: errorToDetail(error) };
      expect(await cluster.after(valid, 600)).to.equal(7n);
    });
  }

  it('retries each call by itself and keeps its room if the lease is only suspended', async () => {
    const error = new SeqError('UNAVAILABLE', 'no lease', { definite: true, retryAfterMs: 100, leaseSuspended: true });
    const { cluster, clock } = await start({ seq: 0n, error: errorToDetail(error) });
    const { calls } = sharedCore(cluster.options);
    await cluster.after(calls.one(100, NEXT, {}), 1);
    void Promise.allSettled([calls.one(2, NEXT, { strict: true })]);
    await clock.elapse(1);
    const valid = calls.one(1, NEXT, {});
    await clock.elapse(1);
    expect(calls.waitingCount).to.equal(0);
    cluster.answer = ({ frame, at }) => (frame.uids[at] === 1n ? { seq: 7n } : 'lost');
    expect(await cluster.after(valid, 150)).to.equal(7n);
  });

  it('keeps the other calls suspended when the probing call gives up on the same refusal', async () => {
    const error = new SeqError('UNAVAILABLE', 'no lease', { definite: true, retryAfterMs: 100 });
    const { cluster, client, call } = await start({ seq: 0n, error: errorToDetail(error) });
    const first = client.next(1, { timeoutMs: 190 });
    void call(300);
    expect(await cluster.after(first, 500)).to.include({ code: 'UNAVAILABLE' });
    expect(cluster.ops.length).to.be.below(320);
  });

  it('does not hold back a call or an item of a batch that failed for another reason', async () => {
    const { cluster, client } = await start(NO_LEASE);
    await cluster.after(client.next(1), 100);
    const counts = new Map<bigint, number>();
    cluster.answer = ({ frame, at }) => {
      const uid = frame.uids[at]!;
      counts.set(uid, (counts.get(uid) ?? 0) + 1);
      if (uid === 1n) return NO_LEASE;
      return counts.get(uid) === 1 ? refusal('moving') : { seq: 9n };
    };
    expect(await cluster.after(client.next(2), 200)).to.equal(9n);
    expect(await cluster.after(client.nextMany([1, 3], { timeoutMs: 500 }), 501)).to.have.property('1', 9n);
  });

  it('fails suspended calls with UNAVAILABLE about when maxAttempts would be used up', async () => {
    const { cluster, client, clock } = await start(NO_LEASE, { retry: { maxAttempts: 3 } });
    const calls = Array.from({ length: 50 }, () => client.next(1).catch(({ code }: SeqError) => code));
    expect(await cluster.after(Promise.all(calls), 400)).to.deep.equal(Array(50).fill('UNAVAILABLE'));
    await expectIdle(client, clock);
  });

  it('rejects suspended calls with CLOSED on close()', async () => {
    const { cluster, client, clock } = await start(NO_LEASE);
    const calls = Array.from({ length: 5 }, () => client.next(1).catch(({ code }: SeqError) => code));
    await clock.elapse(500);
    await client.close();
    expect(await cluster.after(Promise.all(calls))).to.deep.equal(Array(5).fill('CLOSED'));
    expect(clock.timerCount).to.equal(0);
  });

  it('rejects calls beyond SET_CALLS_WAITING_MAX, but still serves a healthy owner', async function () {
    this.timeout(30_000);
    const { cluster, client, call } = await start('lost');
    await cluster.after(call(1), 1_200);
    await cluster.after(call(SET_CALLS_WAITING_MAX - 1));
    expect(await cluster.after(client.next(100))).to.be.a('bigint');
    expect(await cluster.after(client.next(1))).to.include({ code: 'RESOURCE_EXHAUSTED', definite: true });
  });

  it('admits a writeMany to a healthy owner while 20,000 counters of other writes wait', async () => {
    const { cluster, client } = await start(NO_LEASE);
    const members = Array.from({ length: 100 }, (_, uid) => client.uid(uid));
    const writes = Array.from({ length: SET_CALLS_WAITING_MAX / 100 }, () =>
      client.writeMany(members, () => undefined),
    );
    await cluster.after(Promise.all(writes), 50);
    const { answer } = cluster;
    cluster.answer = (op) =>
      op.address === 'b:1' ? { seq: 2n, kind: RESULT_KIND.reserved, durationMs: 10_000 } : answer(op);
    expect(await cluster.after(client.writeMany([client.uid(100)], () => undefined))).to.be.an('array');
  }).timeout(30_000);

  it('grows its attempt timeout for an owner whose replies take 3 s, and keeps it', async () => {
    const { cluster, client } = await start(undefined);
    cluster.delayMs = 3_000;
    expect(await cluster.after(client.next(1, { timeoutMs: 20_000 }), 12_000)).to.be.a('bigint');
    expect(await cluster.after(client.next(1), 3_001)).to.be.a('bigint');
  });

  it('fetches its first routing table from a node whose replies take 3 s', async () => {
    const clock = new VirtualClock();
    const route = new RouteRefresh({
      clock,
      random: new SeededRandom(1),
      fetchFrom: async (_address, { timeoutMs }) => {
        await sleep(clock, Math.min(timeoutMs, 3_000));
        if (timeoutMs < 3_000) throw new SeqError('TIMEOUT', 'no answer');
      },
      seeds: () => ['a:1'],
      known: () => [],
      isFailing: () => false,
      onFailure: () => undefined,
    });
    const codes = [];
    while (codes.length < 5) codes.push((await Promise.all([route.refresh(), clock.elapse(4_000)]))[0]?.code);
    expect(codes).to.deep.equal(['TIMEOUT', 'TIMEOUT', 'TIMEOUT', undefined, undefined]);
  });

  it('leaves a silent former owner within one poll, without waiting for its attempt to time out', async () => {
    for (let hungMs = 2_500; hungMs < 4_000; hungMs += 250) {
      const { cluster, client, clock } = await start('lost');
      const call = client.next(1, { timeoutMs: 60_000 });
      await clock.elapse(hungMs);
      cluster.table = tableOf(2, ['b:1', 'b:1']);
      let seq: bigint | undefined;
      void call.then((value) => (seq = value));
      await clock.elapse(ROUTE_POLL_MS + 10);
      expect(seq, `after ${hungMs} ms`).to.be.a('bigint');
    }
  });

  it('fails over from a hung owner soon after the takeover, despite a grown attempt timeout', async () => {
    for (const hungMs of [10_000, 12_000]) {
      const { cluster, client, clock } = await start('lost');
      const call = client.next(1, { timeoutMs: 60_000 });
      await clock.elapse(hungMs);
      cluster.table = tableOf(2, ['b:1', 'b:1']);
      expect(await cluster.after(call, 1_600)).to.be.a('bigint');
    }
  });

  it('resumes at most RESUMED_PER_TURN calls per turn', async () => {
    const clock = new VirtualClock();
    const waiting = new WaitingCalls({ clock, refresh: () => undefined, isFailing: () => true });
    const scope = new CallScope({ clock, timeoutMs: 5_000, signal: undefined });
    // The parts of a nextMany share one scope, as these calls do.
    const calls = Array.from({ length: 1 + 2 * RESUMED_PER_TURN + 5 }, () => ({ scope, resume: undefined }));
    const errors = [new SeqError('TIMEOUT', '', { endpoint: 'a:1' })];
    for (const call of calls) if (waiting.join(call, errors, 0) === 'waiter') void waiting.suspend(call, Infinity);
    const suspendedCount = () => calls.filter(({ resume }) => resume !== undefined).length;
    waiting.onRecovered('a:1');
    await Promise.resolve();
    expect(suspendedCount()).to.equal(RESUMED_PER_TURN + 5);
    await clock.settle();
    expect(suspendedCount()).to.equal(0);
  });
});
