import { expect } from 'chai';
import { SEQ_SERVICE } from '../../../../src/alloc/api/codec.js';
import { ReplyBuilder } from '../../../../src/alloc/api/frame.js';
import { SeqError } from '../../../../src/base/errors.js';
import { SeqClient } from '../../../../src/client/client.js';
import type { Subscriber } from '../../../../src/client/transport/watch.js';
import { ExchangeRelay, GATHER_MS, OPEN_FRAMES_MAX } from '../../../../src/gateway/grpc/exchange.js';
import { type Outcome, relay } from '../../../../src/gateway/grpc/relay.js';
import { WatchRelay } from '../../../../src/gateway/grpc/watch.js';
import { parseUid, toEpoch, toSeq } from '../../../../src/model/ids.js';
import { WATCH_HEARTBEAT_EVERY_MS } from '../../../../src/rpc/limits.js';
import { Handlers } from '../../../../src/rpc/server/service.js';
import { FakeStream, frameOf, shown } from '../../../harness/fixtures/exchange.js';
import { counterOf, FakeWatch } from '../../alloc/api/service-fixture.js';
import { VirtualClock } from '../../../harness/virtual-clock.js';

const numberOf = (seq: bigint): Outcome => ({
  type: 'allocation',
  first: toSeq(seq),
  last: toSeq(seq),
  epoch: toEpoch(1),
});

describe("a gateway's streams", () => {
  let clock: VirtualClock;
  let shared: { readonly clock: VirtualClock; readonly handlers: Handlers; readonly onClosed: () => void };
  beforeEach(() => {
    clock = new VirtualClock();
    shared = {
      clock,
      handlers: new Handlers({ clock, onBug: (error) => expect.fail(String(error)) }),
      onClosed: () => undefined,
    };
  });

  describe('Exchange', () => {
    let stream: FakeStream;
    /** Answers each operation so far. */
    let owners: ((outcome: Outcome) => void)[];
    beforeEach(() => {
      [stream, owners] = [new FakeStream(), []];
      const serve = ({ opCount }: { readonly opCount: number }) =>
        Array.from({ length: opCount }, () => new Promise<Outcome>((resolve) => owners.push(resolve)));
      void new ExchangeRelay(stream as never, { ...shared, reply: new ReplyBuilder(), serve });
    });

    it('does not keep results waiting for a dead owner', async () => {
      stream.receive(frameOf([{ uid: 1n }, { uid: 2n }, { uid: 3n }]));
      stream.receive('end');
      owners[2]!(numberOf(30n));
      owners[0]!(numberOf(10n));
      await clock.elapse(GATHER_MS);
      expect([stream.replies.map(shown), stream.ended]).to.deep.equal([[{ 0: 10n, 2: 30n }], undefined]);
      owners[1]!(new SeqError('TIMEOUT', 'no owner'));
      await clock.settle();
      expect([shown(stream.replies[1]!), stream.ended, clock.timerCount]).to.deep.equal([{ 1: 'TIMEOUT' }, 'well', 0]);
    });

    it('acknowledges a waiting frame only for a caller that has asked', async () => {
      stream.receive(frameOf([{ uid: 1n }], { id: 1 }));
      stream.receive(frameOf([{ uid: 1n }], { id: 2, acknowledge: true }));
      await clock.elapse(10 * GATHER_MS);
      expect(stream.replies.map(({ id, opCount }) => [id, opCount])).to.deep.equal([[2, 0]]);
    });

    it('stops reading at the limit of open frames, and while the caller does not read', async () => {
      for (let id = 1; id <= OPEN_FRAMES_MAX + 1; id++) stream.receive(frameOf([{ uid: 1n }], { id }));
      stream.isTaking = false;
      owners[0]!(numberOf(1n));
      await clock.settle();
      expect(stream.heldCount).to.equal(1);
      stream.drain();
      await clock.settle();
      expect(stream.heldCount).to.equal(0);
    });

    it('rejects a frame whose id is in use', () => {
      for (let count = 0; count < 2; count++) stream.receive(frameOf([{ uid: 1n }]));
      expect(stream.ended).to.have.property('details').that.includes('sent again');
    });

    it('rejects a reservation id that is not UTF-8, which would equal another', async () => {
      await using client = SeqClient.lazy({ endpoints: ['127.0.0.1:1'], onWarning: () => undefined });
      const outcome = await relay(
        client,
        { type: 'reserve', counter: parseUid(1), id: '\xfe', floor: 0n },
        { timeoutMs: 1 },
      );
      expect(outcome).to.include({ code: 'INVALID_ARGUMENT' });
    });
  });

  describe('Watch', () => {
    let stream: FakeWatch;
    let subscribers: Set<Subscriber>;
    let isReady: boolean;
    const add = (uid: bigint) =>
      stream.send({ add: [{ watchId: 1, counter: counterOf(uid), after: 0n, early: false }] });
    const tell = (latest: bigint, stable?: bigint) => {
      for (const { onStability } of subscribers)
        onStability({ latest, latestStableInMs: 0, ...(stable === undefined ? {} : { stable }) });
    };
    beforeEach(() => {
      [stream, subscribers, isReady] = [new FakeWatch(SEQ_SERVICE.watch as never), new Set(), true];
      const subscribe = (subscriber: Subscriber) => {
        subscribers.add(subscriber);
        return () => void subscribers.delete(subscriber);
      };
      const options = { ...shared, subscriptions: { subscribe }, epochOf: () => 1, isReady: () => isReady };
      void new WatchRelay(stream as never, { ...options, admit: (counter) => parseUid(counter?.value) });
    });

    it("never gives a watch the event of its id's former counter", async () => {
      add(1n);
      tell(9n, 9n);
      add(2n);
      await clock.settle();
      expect([stream.take(), subscribers.size]).to.deep.equal([[], 1]);
    });

    it('keeps only the newest event and stable number for a caller that does not read', async () => {
      add(1n);
      stream.isTaking = false;
      for (const [latest, stable] of [[1n, 1n], [2n, 2n], [3n]] as const) {
        tell(latest, stable);
        await clock.settle();
      }
      expect(stream.take()).to.deep.equal(['1: 1 of 1']);
      stream.emit('drain');
      expect(stream.take()).to.deep.equal(['1: 2 of 3']);
    });

    it('sends heartbeats only while the gateway reaches its cluster, and leaves nothing behind', async () => {
      add(1n);
      await clock.elapse(WATCH_HEARTBEAT_EVERY_MS);
      isReady = false;
      await clock.elapse(WATCH_HEARTBEAT_EVERY_MS);
      stream.emit('cancelled');
      expect([stream.responses.length, subscribers.size, clock.timerCount]).to.deep.equal([1, 0, 0]);
    });
  });
});
