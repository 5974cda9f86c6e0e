import { expect } from 'chai';
import { Canceller } from '../../../src/base/cancellation.ts';
import { SeqError } from '../../../src/base/errors.ts';
import type { Subscriber } from '../../../src/client/transport/watched-owner.ts';
import type { Backend, BackendLimits } from '../../../src/gateway/backend.ts';
import { GatewayPoll } from '../../../src/gateway/polls.ts';
import { LINGER_MS } from '../../../src/gateway/watches.ts';
import { toEpoch } from '../../../src/model/ids.ts';
import type { Outcome, StabilityResult } from '../../../src/model/operation.ts';
import { fakeBackend } from '../../harness/fixtures/backend.ts';
import { expectIdle } from '../../harness/idle.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { errorOf } from '../rpc/fixture.ts';

const WAIT_MS = 1_000;
const stateOf = (latest: bigint, more: Partial<StabilityResult> = {}): StabilityResult => ({
  type: 'stability',
  stable: latest,
  latest,
  latestStableInMs: 0,
  recent: [],
  token: 1n,
  epoch: toEpoch(1),
  ...more,
});
const shown = (states: readonly (Outcome<'stable'> | undefined)[]) =>
  states.map((state) => (state instanceof SeqError ? state.code : state?.stable));

describe("long polls on a gateway's watches", () => {
  let clock: VirtualClock;
  let backend: Backend;
  /** The watches at the owners. */
  let watches: Map<unknown, Subscriber>;
  let subscribeCount: number;
  /** The operations that the owners were asked, which the test answers. */
  let questions: { readonly counter: unknown; readonly answer: (outcome: Outcome<'stable'>) => void }[];

  function start(limits: Partial<BackendLimits> = {}): void {
    [clock, watches, subscribeCount, questions] = [new VirtualClock(), new Map(), 0, []];
    backend = fakeBackend(
      {
        subscribe: (subscriber) => {
          subscribeCount += 1;
          watches.set(subscriber.target, subscriber);
          return () => void watches.delete(subscriber.target);
        },
        perform: ({ counter }, { signal }) =>
          new Promise((resolve, reject) => {
            signal?.addEventListener('abort', () => reject(new SeqError('ABORTED', 'no longer needed')));
            questions.push({ counter, answer: (outcome) => (outcome instanceof SeqError ? reject : resolve)(outcome) });
          }),
      },
      { clock, limits },
    );
  }

  function poll(cursors: Record<string, bigint>, { name = 'ada', strict = false } = {}): GatewayPoll {
    const polls = Object.entries(cursors).map(
      ([counter, after]) => ({ type: 'stable', counter, after, waitMs: WAIT_MS }) as const,
    );
    const call = { holder: { name }, timeoutMs: 5_000, strict, signal: undefined };
    return new GatewayPoll(backend, polls, { ...call, waitMs: WAIT_MS, ending: new Canceller() });
  }

  const tell = (counter: string, state: StabilityResult): void => watches.get(counter)!.onStability(state);
  const cursorsOf = (count: number, prefix = 'k') =>
    Object.fromEntries(Array.from({ length: count }, (_, at) => [`${prefix}${at}`, 0n]));

  beforeEach(() => start());

  it('reuses the watches of 1,000 counters across polls, and sends the owners no operation', async () => {
    const cursors = cursorsOf(1_000);
    for (let seq = 1n; seq <= 3n; seq++) {
      const states = poll({ ...cursors, k7: seq - 1n }).all();
      if (seq === 1n) for (const counter of Object.keys(cursors)) tell(counter, stateOf(0n));
      tell('k7', stateOf(seq));
      expect(shown(await states).slice(6, 9)).to.deep.equal([0n, seq, 0n]);
      await clock.elapse(LINGER_MS - 1);
    }
    expect([subscribeCount, questions.length]).to.deep.equal([1_000, 0]);
    await expectIdle(backend, clock);
    expect(watches.size).to.equal(0);
  });

  it('shares one watch from 0 among callers, and evaluates each cursor separately', async () => {
    const ahead = poll({ a: 9n }).known();
    const fresh = poll({ a: 0n }, { name: 'bob' }).known();
    expect([subscribeCount, watches.get('a')?.after, watches.get('a')?.early]).to.deep.equal([1, 0n, true]);
    tell('a', stateOf(3n, { stable: 2n, latestStableInMs: 5_000 }));
    expect(shown(await fresh)).to.deep.equal([2n]);
    questions[0]!.answer(new SeqError('OUT_OF_RANGE', 'the cursor is above the counter'));
    expect(shown(await ahead)).to.deep.equal(['OUT_OF_RANGE']);
  });

  it('checks a cursor above the cached number with the owner, and keeps waiting if it is valid', async () => {
    const states = poll({ a: 5n }).known();
    tell('a', stateOf(4n));
    questions[0]!.answer(stateOf(5n));
    await clock.elapse(WAIT_MS - 1);
    tell('a', stateOf(6n));
    expect([shown(await states), questions.length]).to.deep.equal([[6n], 1]);
  });

  it('reduces a cached latestStableInMs by the time since the state arrived', async () => {
    const first = poll({ a: 0n }).all();
    tell('a', stateOf(2n, { stable: 1n, latestStableInMs: 3_000 }));
    await first;
    await clock.elapse(1_000);
    expect((await poll({ a: 0n }).all())[0]).to.include({ stable: 1n, latestStableInMs: 2_000 });
    await clock.elapse(2_010);
    expect((await poll({ a: 1n }).all())[0]).to.include({ stable: 2n, latestStableInMs: 0 });
  });

  it('fetches the result of a strict poll from the owner instead of the cache', async () => {
    const states = poll({ a: 0n }, { strict: true }).all();
    tell('a', stateOf(1n));
    await clock.settle();
    questions[0]!.answer(stateOf(2n));
    expect(shown(await states)).to.deep.equal([2n]);
  });

  it('reports an outage after waitMs, unless another counter advances during the check', async () => {
    const quiet = poll({ down: 0n, up: 0n }).known();
    for (const counter of ['down', 'up']) tell(counter, stateOf(0n));
    watches.get('down')!.onRetry!(new SeqError('UNAVAILABLE', 'no owner'));
    await clock.elapse(WAIT_MS);
    expect(questions.map(({ counter }) => counter)).to.deep.equal(['down']);
    questions[0]!.answer(new SeqError('TIMEOUT', 'no owner'));
    expect(shown(await quiet)).to.deep.equal(['TIMEOUT', 0n]);
    const busy = poll({ down: 0n, up: 0n }).known();
    await clock.elapse(WAIT_MS);
    tell('up', stateOf(1n));
    expect(shown(await busy)).to.deep.equal([undefined, 1n]);
  });

  it('returns a watch error that arrived between polls with the next poll', async () => {
    const first = poll({ busy: 0n, wrong: 0n }).known();
    tell('busy', stateOf(1n));
    expect(shown(await first)).to.deep.equal([1n, undefined]);
    watches.get('wrong')!.onError(new SeqError('INVALID_ARGUMENT', 'no set has it'));
    expect(shown(await poll({ busy: 0n, wrong: 0n }).known())).to.deep.equal([1n, 'INVALID_ARGUMENT']);
    await expectIdle(backend, clock);
  });

  it('fails with RESOURCE_EXHAUSTED and drops the watch when the owner is at its watch limit', async () => {
    const states = poll({ a: 0n }).known();
    watches.get('a')!.onRetry!(new SeqError('RESOURCE_EXHAUSTED', 'an AllocSvr has at most 200000 watches'));
    expect([shown(await states), watches.size]).to.deep.equal([['RESOURCE_EXHAUSTED'], 0]);
  });

  it('rejects a caller above its share of watchesMax, and evicts idle watches for new ones', async () => {
    start({ watchesMax: 160 });
    const greedy = poll(cursorsOf(120)).known();
    expect(await errorOf(poll({ more: 0n }).known())).to.include({ code: 'RESOURCE_EXHAUSTED', retryAfterMs: 1_000 });
    const modest = poll({ ...cursorsOf(120), own: 0n }, { name: 'bob' }).known();
    tell('k0', stateOf(1n));
    await Promise.all([greedy, modest]);
    void poll(cursorsOf(120, 'other')).known();
    expect([watches.size, watches.has('other119')]).to.deep.equal([160, true]);
  });

  it('applies subscriptionsMax even to counters that are already watched', async () => {
    start({ subscriptionsMax: 160 });
    for (let count = 0; count < 2; count++) void poll(cursorsOf(60)).known();
    expect((await errorOf(poll(cursorsOf(60)).known())).message).to.include('160 subscriptions');
    expect(backend.underWay).to.include({ watches: 60, listeners: 120 });
  });
});
