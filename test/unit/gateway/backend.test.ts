import { expect } from 'chai';
import { Canceller } from '../../../src/base/cancellation.ts';
import { SeqError } from '../../../src/base/errors.ts';
import type { OperationTerms } from '../../../src/client/core.ts';
import { ATTEMPT_MAX_MS } from '../../../src/client/retry.ts';
import { type GatewayCall, sharedCore, SLICE_OPERATIONS } from '../../../src/gateway/backend.ts';
import { parseUid } from '../../../src/model/ids.ts';
import type { Operation } from '../../../src/model/operation.ts';
import { backendTo, fakeBackend } from '../../harness/fixtures/backend.ts';
import { expectIdle } from '../../harness/idle.ts';
import { nextTurn } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { ScriptedCluster } from '../client/scripted-cluster.ts';
import { tableOf } from '../client/tables.ts';
import { SERVERS } from '../contract/servers.ts';
import { errorOf } from '../rpc/fixture.ts';

const callOf = (name: string, more: Partial<GatewayCall> = {}): GatewayCall => ({
  holder: { name },
  timeoutMs: 5_000,
  strict: false,
  signal: undefined,
  ...more,
});
const next = (counter: string, floor = 0n) => ({ type: 'next', counter, count: 1, floor }) as const;
const advance = (counter: string) => ({ type: 'advance', counter, to: 5n }) as const;

describe("a gateway's backend", () => {
  describe('with an unresponsive owner', () => {
    let clock: VirtualClock;
    let sent: { readonly counter: unknown; readonly terms: OperationTerms; readonly answer: () => void }[];
    const start = (limits = {}) =>
      fakeBackend(
        {
          perform: ({ counter }, terms) => new Promise((done) => sent.push({ counter, terms, answer: () => done({}) })),
        },
        { clock, limits },
      );
    const countOf = (counter: string): number => sent.filter((each) => each.counter === counter).length;

    beforeEach(() => {
      [clock, sent] = [new VirtualClock(), []];
    });

    it("queues the calls of a caller above its share of callsMax, and forwards another caller's", async () => {
      const backend = start({ callsMax: 160 });
      const batch = Array.from({ length: 60 }, () => next('many'));
      const batches = [1, 2, 3].map(() => backend.performAll<'next'>(batch, callOf('ada')));
      const own = backend.performAll<'next'>([next('few'), next('few')], callOf('bob'));
      await clock.elapse(1_000);
      expect([countOf('many'), countOf('few')]).to.deep.equal([120, 2]);
      for (const { answer } of sent.splice(0)) answer();
      await clock.settle();
      expect([countOf('many'), sent[0]?.terms.timeoutMs]).to.deep.equal([60, 4_000]);
      for (const { answer } of sent) answer();
      await Promise.all([...batches, own]);
      await expectIdle(backend, clock);
    });

    it('interleaves large batches in slices, and lets a small call overtake them', async () => {
      const backend = start({ batchedCallsMax: 10_000 });
      const calls = ['ada', 'bob'].map((name) =>
        backend.performAll<'next'>(Array(4 * SLICE_OPERATIONS).fill(next(name)), callOf(name)),
      );
      calls.push(backend.performAll<'next'>([next('small')], callOf('ada')));
      await nextTurn();
      expect(sent).to.have.length(SLICE_OPERATIONS + 1);
      await clock.settle();
      const order = sent.map(({ counter }) => counter).filter((counter, at, all) => counter !== all[at - 1]);
      expect(order.slice(0, 2)).to.include('small');
      expect(order.length).to.be.at.least(6);
      for (const { answer } of sent) answer();
      await Promise.all(calls);
      await expectIdle(backend, clock);
    });

    it('starts a single-slice batch without queueing behind large batches of other connections', async () => {
      const backend = start({ batchedCallsMax: 100_000 });
      const send = (name: string, count: number) =>
        backend.performAll<'next'>(Array(count).fill(next(name)), callOf(name));
      const calls = [
        ...['a', 'b', 'c'].map((name) => send(name, 2 * SLICE_OPERATIONS)),
        send('steady', SLICE_OPERATIONS),
      ];
      await nextTurn();
      expect([countOf('steady'), countOf('c')]).to.deep.equal([SLICE_OPERATIONS, 0]);
      await clock.settle();
      for (const { answer } of sent) answer();
      await Promise.all(calls);
    });

    it('schedules a caller with one connection fairly against a caller with 100 connections', async () => {
      const backend = start({ callsMax: 1e6, batchedCallsMax: 1e6 });
      const send = (name: string, connection: string) =>
        backend.performAll<'next'>(
          Array(2 * SLICE_OPERATIONS).fill(next(name)),
          callOf(name, { holder: { name, connection } }),
        );
      const calls = [...Array.from({ length: 100 }, (_, at) => send('many', `many ${at}`)), send('one', 'one 1')];
      await clock.settle();
      expect(sent.findIndex(({ counter }) => counter === 'one')).to.be.within(0, 3 * SLICE_OPERATIONS);
      for (const { answer } of sent) answer();
      await Promise.all(calls);
    });

    it('limits a large batch to its share, and fails the rest with RESOURCE_EXHAUSTED at timeout', async () => {
      const backend = start();
      const outcomes = backend.performAll<'next'>(Array(10_000).fill(next('a')), callOf('ada'));
      await clock.elapse(4_999);
      expect(sent.length).to.equal(3 * SLICE_OPERATIONS);
      await clock.elapse(10);
      for (const { answer } of sent) answer();
      const refused = (await outcomes).filter((outcome) => SeqError.is(outcome, 'RESOURCE_EXHAUSTED'));
      expect(refused.length).to.equal(10_000 - sent.length);
      await expectIdle(backend, clock);
    });

    it('keeps a forwarded advance running when its caller aborts or times out', async () => {
      const backend = start();
      const signal = new Canceller();
      const errors = [callOf('ada', { signal }), callOf('ada', { timeoutMs: 1 })].map((call) =>
        errorOf(backend.forward<'advance'>(advance('a'), call)),
      );
      signal.abort(undefined);
      await clock.elapse(10);
      expect((await Promise.all(errors)).map(({ code }) => code)).to.deep.equal(['ABORTED', 'TIMEOUT']);
      expect(sent.map(({ terms }) => [terms.signal, terms.timeoutMs])).to.deep.equal([
        [undefined, 5_000],
        [undefined, ATTEMPT_MAX_MS],
      ]);
      for (const { answer } of sent) answer();
      await expectIdle(backend, clock);
    });

    it('releases the shared budget of pending advances, so other calls are sent', async () => {
      const backend = start({ callsMax: 160 });
      const send = (operation: Operation<string>) => backend.performAll(Array(60).fill(operation), callOf('ada'));
      const batches = [send(advance('hung')), send(advance('hung')), send(next('healthy'))];
      await clock.elapse(1);
      expect(countOf('healthy')).to.equal(60);
      while (sent.length > 0) {
        for (const { answer } of sent.splice(0)) answer();
        await clock.settle();
      }
      await Promise.all(batches);
      await expectIdle(backend, clock);
    });

    it("limits one caller's concurrent advances, and still forwards another caller's", async () => {
      const backend = start();
      void backend.performAll<'advance'>(
        Array.from({ length: 500 }, () => advance('many')),
        callOf('ada'),
      );
      void backend.forward<'advance'>(advance('few'), callOf('bob'));
      await clock.settle();
      expect([countOf('many'), countOf('few')]).to.deep.equal([59, 1]);
    });
  });

  for (const size of [1, 100]) {
    it(`forwards to a healthy owner while batches of ${size} for a hung owner fill the budgets`, async () => {
      const cluster = new ScriptedCluster();
      const { clock } = cluster;
      let seq = 0n;
      cluster.table = tableOf(1, ['hung:1', 'a:1']);
      cluster.answer = ({ address }) => (address === 'hung:1' ? 'lost' : { seq: ++seq });
      const limits = { callsMax: 800, batchedCallsMax: 400 };
      const backend = backendTo('a:1', { clock, limits, core: sharedCore(cluster.options) });
      const send = (uid: number) =>
        backend.performAll<'next'>(
          Array.from({ length: size }, () => ({ ...next(''), counter: parseUid(uid) })),
          callOf('ada'),
        );
      await cluster.after(send(100));
      const waiting = Promise.all(Array.from({ length: 600 / size }, () => send(0)));
      await clock.elapse(2_100);
      expect(await cluster.after(send(100))).to.have.nested.property('0.type', 'allocation');
      cluster.table = tableOf(2, ['a:1', 'a:1']);
      await clock.elapse(2_000);
      expect((await waiting).flat().filter((outcome) => outcome instanceof SeqError)).to.deep.equal([]);
      await expectIdle(backend, backend.core, clock);
    });
  }

  it('fails with UNAVAILABLE and does not retry when a floor is confirmed as too high', async () => {
    const server = await SERVERS['an AllocSvr']!();
    const backend = backendTo(server.address);
    try {
      const call = callOf('ada', { timeoutMs: 600_000 });
      await backend.forward<'next'>(next('a'), call);
      const retriesAtStart = structuredClone(backend.core.metrics().retries);
      const error = await errorOf(backend.forward<'next'>(next('a', 9n), call));
      expect(error).to.include({ code: 'UNAVAILABLE', definite: true, retryAfterMs: undefined });
      expect(error.message).to.include('the caller has seen 9');
      expect(backend.core.metrics().retries).to.deep.equal(retriesAtStart);
      expect(await backend.forward<'next'>(next('a'), call)).to.include({ first: 2n, epoch: 1 });
    } finally {
      await backend.close();
      server.close();
    }
  });

  it('strips endpoint and misdirected from errors, and maps CLOSED to UNAVAILABLE', async () => {
    const errors = [
      new SeqError('UNAVAILABLE', 'elsewhere', { misdirected: 'cluster', endpoint: 'a:1', retryAfterMs: 7 }),
      new SeqError('CLOSED', 'the client was closed'),
    ];
    const backend = fakeBackend({ perform: () => Promise.reject(errors.shift()) });
    const current = { type: 'current', counter: parseUid(1), floor: 0n } as const;
    const [first, second] = await backend.performAll<'current'>([current, current], callOf('ada'));
    expect(first).to.include({ misdirected: undefined, endpoint: undefined, retryAfterMs: 7 });
    expect(second).to.include({ code: 'UNAVAILABLE', definite: true });
  });
});
