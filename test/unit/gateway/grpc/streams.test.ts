import { expect } from 'chai';
import { BACKEND_LIMITS } from '../../../../src/gateway/backend.ts';
import { SEQ_SERVICE } from '../../../../src/service/codec.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Subscriber } from '../../../../src/client/transport/watched-owner.ts';
import { ExchangeRelay, GATHER_MS, OPEN_FRAMES_MAX } from '../../../../src/gateway/grpc/exchange.ts';
import { withTextId } from '../../../../src/gateway/grpc/server.ts';
import type { Outcome } from '../../../../src/model/operation.ts';
import { LINGER_MS, Watches } from '../../../../src/gateway/watches.ts';
import { WatchRelay } from '../../../../src/gateway/grpc/watch.ts';
import { parseUid, toEpoch, toSeq } from '../../../../src/model/ids.ts';
import { WATCH_HEARTBEAT_EVERY_MS } from '../../../../src/rpc/limits.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { ReplyBuilder } from '../../../../src/service/reply-builder.ts';
import { FakeStream, frameOf, shown } from '../../../harness/fixtures/exchange.ts';
import { counterOf, FakeWatch } from '../../alloc/api/service-fixture.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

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
    let relay: ExchangeRelay;
    /** Answers each operation so far. */
    let owners: ((outcome: Outcome) => void)[];
    beforeEach(() => {
      [stream, owners] = [new FakeStream(), []];
      relay = new ExchangeRelay(stream as never, {
        ...shared,
        reply: new ReplyBuilder(),
        serve: async ({ opCount }, onOutcome) => {
          for (let index = 0; index < opCount; index++) owners.push((outcome) => onOutcome(index, outcome));
        },
      });
    });

    it('sends completed results after GATHER_MS without waiting for an unresponsive owner', async () => {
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

    it('acknowledges a pending frame only if the frame sets acknowledge', async () => {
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

    it('on drain answers the frames in flight, starts no new frame and ends the stream', async () => {
      stream.receive(frameOf([{ uid: 1n }], { id: 1 }));
      relay.drain(new SeqError('UNAVAILABLE', 'closing'));
      stream.receive(frameOf([{ uid: 1n }], { id: 2 }));
      await clock.elapse(1_000);
      expect([owners.length, stream.ended]).to.deep.equal([1, undefined]);
      owners[0]!(numberOf(7n));
      await clock.settle();
      expect([stream.replies.map(shown), owners.length]).to.deep.equal([[{ 0: 7n }], 1]);
      expect(stream.ended).to.have.property('details').that.includes('closing');
    });

    it('rejects a frame whose id is in use', () => {
      for (let count = 0; count < 2; count++) stream.receive(frameOf([{ uid: 1n }]));
      expect(stream.ended).to.have.property('details').that.includes('sent again');
    });

    it('rejects a reservation id that is not UTF-8 with INVALID_ARGUMENT', () => {
      const outcome = withTextId({ type: 'reserve', counter: parseUid(1), id: '\xfe', floor: 0n });
      expect(outcome).to.include({ code: 'INVALID_ARGUMENT' });
    });
  });

  describe('Watch', () => {
    let stream: FakeWatch;
    let subscribers: Set<Subscriber>;
    let isReady: boolean;
    let watches: Watches;
    const add = (uid: bigint) =>
      stream.send({ add: [{ watchId: 1, counter: counterOf(uid), after: 0n, early: false }] });
    const tell = (latest: bigint, stable?: bigint) => {
      for (const subscriber of subscribers)
        subscriber.onStability({
          type: 'stability',
          stable,
          latest,
          latestStableInMs: 60_000,
          recent: [],
          epoch: toEpoch(1),
        });
    };
    beforeEach(() => {
      [stream, subscribers, isReady] = [new FakeWatch(SEQ_SERVICE.watch as never), new Set(), true];
      const subscribe = (subscriber: Subscriber) => {
        subscribers.add(subscriber);
        return () => void subscribers.delete(subscriber);
      };
      watches = new Watches({ subscribe }, BACKEND_LIMITS, { clock });
      const options = { ...shared, watches, holder: { name: 'a' }, isReady: () => isReady };
      void new WatchRelay(stream as never, { ...options, admit: (counter) => parseUid(counter?.value) });
    });

    it('drops the pending event of the previous counter when a watch id is reused', async () => {
      add(1n);
      tell(9n, 9n);
      add(2n);
      await clock.settle();
      expect([stream.take(), watches.underWay['listeners']]).to.deep.equal([[], 1]);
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

    it('sends heartbeats only while ready, and releases subscriptions and timers on cancel', async () => {
      add(1n);
      await clock.elapse(WATCH_HEARTBEAT_EVERY_MS);
      isReady = false;
      await clock.elapse(WATCH_HEARTBEAT_EVERY_MS);
      stream.emit('cancelled');
      await clock.elapse(LINGER_MS);
      expect([stream.responses.length, subscribers.size, clock.timerCount]).to.deep.equal([1, 0, 0]);
    });
  });
});
