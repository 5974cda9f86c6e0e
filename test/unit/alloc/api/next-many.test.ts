import { expect } from 'chai';
import { BATCH_UIDS_PER_TURN, serveBatch, serveBatchInTurns } from '../../../../src/alloc/api/pending-operations.ts';
import { AllocNode } from '../../../../src/alloc/node.ts';
import type { CounterLocation } from '../../../../src/alloc/types.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Outcome } from '../../../../src/model/operation.ts';
import { NextManyResponse } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { FairQueue } from '../../../../src/base/scheduler.ts';
import type { AllocId, SectionId, Slot } from '../../../../src/model/ids.ts';
import type { OperationOf } from '../../../../src/model/operation.ts';
import { encodeItems } from '../../../../src/service/codec.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { FakeStore, UNKNOWN } from '../../../harness/fixtures/fake-store.ts';
import { expectRecovery } from '../recovery.ts';

type Next = OperationOf<'next', CounterLocation>;

describe('nextMany', () => {
  let clock: VirtualClock;
  let store: FakeStore;
  let node: AllocNode;

  const request = (section: number, slot = 0): Next => ({
    type: 'next',
    counter: { section: section as SectionId, slot: slot as Slot },
    count: 1,
    floor: 0n,
  });
  const run = async (...requests: (Next | SeqError)[]): Promise<(bigint | string)[]> => {
    const context = { deadlineMs: clock.nowMs() + 1000, isCancelled: () => false };
    const items = await serveBatch<'next'>({ node, clock, requests, context });
    return items.map((item) => (item instanceof SeqError ? item.code : item.first));
  };

  const inPieces = (requests: readonly Next[]) => ({
    type: 'next' as const,
    itemCount: requests.length,
    requestsOf: (from: number, to: number) => requests.slice(from, to),
    partOf: (items: readonly Outcome<'next'>[]) => encodeItems(items, undefined),
  });

  beforeEach(async () => {
    clock = new VirtualClock();
    store = new FakeStore();
    store.assign('a', 0, 1);
    store.assign('b', 2);
    node = new AllocNode({
      id: 'a' as AllocId,
      zone: '',
      renewEveryMs: 500,
      store,
      pull: () => Promise.resolve(),
      clock,
      random: new SeededRandom(1),
      observe: () => {},
      onFatal: () => {},
    });
    await node.start({ address: 'a:1' });
  });
  afterEach(async () => {
    await expectRecovery({ node, store, clock });
    node.stop();
  });

  it('returns results in request order, with a new number for each repeat of a uid', async () => {
    expect(await run(request(0), request(1), request(0), request(0, 7), request(0))).to.deep.equal([
      1n,
      1n,
      2n,
      1n,
      3n,
    ]);
  });

  it('returns synchronously when no item needs a raise', () => {
    expect(
      serveBatch<'next'>({ node, clock, requests: [request(0)], context: { deadlineMs: 0, isCancelled: () => false } }),
    ).to.be.an('array');
  });

  it('fails items individually and serves the rest', async () => {
    const bad = new SeqError('INVALID_ARGUMENT', 'bad uid');
    expect(await run(request(2), bad, request(0), request(3), request(2, 5))).to.deep.equal([
      'NOT_OWNER',
      'INVALID_ARGUMENT',
      1n,
      'UNAVAILABLE',
      'NOT_OWNER',
    ]);
  });

  it('keeps the order of 2,000 items of one section that need raises', async () => {
    const requests = [...Array.from({ length: 2_000 }, () => request(0)), request(1), request(0, 3)];
    const pending = run(...requests);
    await clock.elapse(10);
    const numbers = await pending;
    expect(numbers.slice(0, 2_000)).to.deep.equal(Array.from({ length: 2_000 }, (_, index) => BigInt(index + 1)));
    expect(numbers.slice(2_000)).to.deep.equal([1n, 1n]);
  });

  it('serves a large batch in order over several turns, with other calls in between', async () => {
    const workQueue = new FairQueue(clock, { tasksPerTurn: 1 });
    const context = { deadlineMs: clock.nowMs() + 1000, isCancelled: () => false };
    // Each uid twice in a piece: no window is empty.
    const requests = Array.from({ length: 2 * BATCH_UIDS_PER_TURN + 1 }, (_, at) =>
      request(0, at % (BATCH_UIDS_PER_TURN / 2)),
    );
    const pending = serveBatchInTurns(inPieces(requests), { node, clock, context, workQueue });
    const other = serveBatch<'next'>({ node, clock, requests: [request(0)], context }) as readonly {
      readonly first: bigint;
    }[];
    expect(other[0]?.first).to.equal(3n);
    await clock.elapse(10);
    const numbers = NextManyResponse.decode(Buffer.concat(await pending)).items.map(({ seq }) => seq);
    expect(numbers).to.have.length(requests.length);
    expect([0, 0.5, 1, 1.5, 2].map((piece) => numbers[piece * BATCH_UIDS_PER_TURN])).to.deep.equal([
      1n,
      2n,
      4n,
      5n,
      6n,
    ]);
  });

  it('stops a large batch with an indefinite ABORTED when the caller cancels', async () => {
    let isCancelled = false;
    const context = { deadlineMs: clock.nowMs() + 1000, isCancelled: () => isCancelled };
    const requests = Array.from({ length: 3 * BATCH_UIDS_PER_TURN }, (_, at) => request(0, at % BATCH_UIDS_PER_TURN));
    const pending = serveBatchInTurns(inPieces(requests), {
      node,
      clock,
      context,
      workQueue: new FairQueue(clock, { tasksPerTurn: 1 }),
    }).catch((error: unknown) => error);
    isCancelled = true;
    await clock.elapse(10);
    expect(await pending).to.include({ code: 'ABORTED', definite: false });
    expect(node.handedOutCount).to.equal(BATCH_UIDS_PER_TURN);
  });

  it('confirms all sections of a STRICT batch in one round, and fails only those not owned', async () => {
    store.failures.set('renew', UNKNOWN);
    store.sections[1]!.owner = 'b';
    const context = { deadlineMs: clock.nowMs() + 1000, isCancelled: () => false };
    const requests = [request(0), request(1), request(0), request(2), request(1, 3)];
    const confirming = node.confirm(new Set(requests.map(({ counter }) => counter.section)), context);
    await clock.settle();
    const confirmed = await confirming;
    const items = await serveBatch<'next'>({ node, clock, requests, context, confirmed });
    expect(items.map((item) => (item instanceof SeqError ? item.code : item.first))).to.deep.equal([
      1n,
      'UNAVAILABLE',
      2n,
      'NOT_OWNER',
      'UNAVAILABLE',
    ]);
    expect(store.confirms).to.deep.equal([
      [
        { section: 0, epoch: 1 },
        { section: 1, epoch: 1 },
      ],
    ]);
  });

  it('fails the waiting items with UNAVAILABLE when the lease expires', async () => {
    store.held.add('raise');
    const pending = run(...Array.from({ length: 102 }, () => request(0)));
    await clock.settle();
    store.failures.set('renew', UNKNOWN);
    clock.stall(3000);
    store.deliver('raise');
    expect((await pending).slice(99)).to.deep.equal([100n, 'UNAVAILABLE', 'UNAVAILABLE']);
  });
});
