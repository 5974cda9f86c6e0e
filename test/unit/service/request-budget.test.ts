import { Metadata, status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { Handlers } from '../../../src/rpc/server/service.ts';
import { seqService } from '../../../src/service/handlers.ts';
import { RequestBudget } from '../../../src/service/request-budget.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const KEYS = Array.from({ length: 1_000 }, (_, at) => String(at).padStart(200, 'k'));
const ITEMS = KEYS.map((value) => ({ counter: { $case: 'key', value }, id: 'a', floor: 0n, after: 0n, seq: 0n }));
const BATCHES = {
  nextMany: { uids: Array.from({ length: 7_000 }, (_, at) => BigInt(at)), floors: [] },
  nextManyKeys: { keys: KEYS, floors: [] },
  reserveMany: { items: ITEMS },
};
/** One connection's share holds 150 to 190 of those batches. */
const CALL_COUNT = 200;

describe('the budget of gRPC requests in flight', () => {
  const clock = new VirtualClock();
  let waiting: { resolve: (parts: Uint8Array[]) => void; reject: (error: SeqError) => void }[];
  let codes: number[];
  let refused: string[];
  let call: (method: string, request: object, options?: { count?: number; peer?: string }) => void;

  beforeEach(() => {
    [waiting, codes, refused] = [[], [], []];
    const { implementation } = seqService(
      {
        locator: { locate: (name) => name },
        requests: new RequestBudget(({ name }) => refused.push(name)),
        admit: (_call, answer) => answer(),
        serveBatch: () => new Promise((resolve, reject) => waiting.push({ resolve, reject })),
        serve: () => expect.fail(),
        exchange: () => expect.fail(),
        watch: () => expect.fail(),
      },
      new Handlers({ clock, onBug: (error) => expect.fail(String(error)) }),
    );
    call = (method, request, { count = CALL_COUNT, peer = '127.0.0.1:1' } = {}) => {
      const unary = { request, metadata: new Metadata(), getPeer: () => peer, getAuthContext: () => ({}) };
      for (let at = 0; at < count; at++)
        implementation[method]!(unary as never, (error) => codes.push(error?.code ?? status.OK));
    };
  });

  for (const [method, request] of Object.entries(BATCHES))
    it(`refuses ${method} beyond its caller's share, and still accepts another caller's`, () => {
      call(method, request);
      expect(waiting.length).to.be.within(150, 190);
      expect(codes).to.deep.equal(Array(CALL_COUNT - waiting.length).fill(status.RESOURCE_EXHAUSTED));
      call(method, request, { count: 1, peer: '127.0.0.2:1' });
      expect([...new Set(refused)]).to.deep.equal(['127.0.0.1']);
    });

  it('frees the room of batches that have succeeded or failed', async () => {
    call('nextManyKeys', BATCHES.nextManyKeys);
    const accepted = waiting.splice(0);
    accepted.forEach(({ resolve, reject }, at) => (at % 2 ? resolve([]) : reject(new SeqError('TIMEOUT', 'late'))));
    await clock.settle();
    call('nextManyKeys', BATCHES.nextManyKeys);
    expect(waiting).to.have.length(accepted.length);
  });

  it('does not count long polls', () => {
    call('stableMany', { items: ITEMS, waitMs: 60_000 });
    expect(waiting).to.have.length(CALL_COUNT);
  });
});
