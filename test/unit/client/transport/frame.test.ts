import { expect } from 'chai';
import { toBigInt } from '../../../../src/base/uint64.ts';
import { OrderChecker } from '../../../../src/client/order-checker.ts';
import { ReplyValidator } from '../../../../src/client/routing/reply-validator.ts';
import { RoutingCache } from '../../../../src/client/routing/table.ts';
import { FlushScheduler } from '../../../../src/client/transport/flush-scheduler.ts';
import type { AnswerValidator } from '../../../../src/client/transport/frame.ts';
import { OperationStream } from '../../../../src/client/transport/stream.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { fakeChannels, type FakeStream } from '../fake-stream.ts';
import { tableOf } from '../tables.ts';

describe('a frame that is validated as a whole', () => {
  it('has the same results as per-operation validation, for random faulty replies', async () => {
    const [whole, oneByOne] = [await historyOf({}), await historyOf({ acceptAll: () => false })];
    expect(whole).to.deep.equal(oneByOne);
    for (const kind of ['answered', 'PROTOCOL', 'not above', 'in epoch', 'violation'])
      expect(whole.join()).to.include(kind);
  });
});

/** Sends the same 300 frames to the same faulty server, and returns all that callers and the server can observe. */
async function historyOf(overrides: Partial<AnswerValidator>): Promise<string[]> {
  const [random, clock, cache] = [new SeededRandom(1), new VirtualClock(), new RoutingCache()];
  const history: string[] = [];
  const violations: string[] = [];
  const ignore = () => undefined;
  cache.apply(tableOf(1, ['a:1', 'a:1', 'a:1']));
  const orderChecker = new OrderChecker({
    uidCount: 4,
    onViolation: ({ uid, seq, earlier }) => violations.push(`violation ${uid} ${seq} ${earlier.seq}`),
  });
  const validator = new ReplyValidator({
    cache,
    orderChecker,
    events: { onTable: ignore, onSets: ignore, onOutcome: ignore },
    onMoved: ignore,
  });
  let server: FakeStream | undefined;
  const channels = fakeChannels((opened) => (server = opened));
  const stream = new OperationStream({
    channel: () => channels.to('a:1'),
    clock,
    handler: { ...validator.handlerFor('a:1'), ...overrides },
    scheduler: new FlushScheduler(clock),
    strict: false,
  });
  let last = 2n ** 32n - 500n;
  for (let round = 0; round < 300; round++) {
    const uids = Array.from({ length: 1 + random.below(20) }, () => 50 * random.below(6));
    stream.send({
      size: uids.length,
      terms: { timeoutMs: Infinity, floor: undefined },
      deadlineMs: Infinity,
      isSent: false,
      isDone: false,
      idLow: (index) => uids[index]!,
      idHigh: () => 0,
      count: () => 1,
      answered: (index, low, high, isExact) => history.push(`${index} answered ${toBigInt(low, high)} ${isExact}`),
      failed: (index, error) => history.push(`${index} ${error.code} ${error.message}`),
    });
    await clock.settle();
    const { id, floors, floorPlaces } = server!.frames.at(-1)!;
    history.push(`floors ${floors.join()} at ${floorPlaces.join()}`);
    const epochs = [0, 1, 2].map(() => (random.below(12) === 0 ? 1n : 2n));
    const seqs = uids.map(() => [0n, 2n ** 63n, last, last - 30n][random.below(100)] ?? ++last);
    server!.reply({ id, seqs, epoch: 0n, epochs: uids.map((uid) => epochs[Math.floor(uid / 100)]!) });
    await clock.settle();
  }
  return [...history, ...violations];
}
