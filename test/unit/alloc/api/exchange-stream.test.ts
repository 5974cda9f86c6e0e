import { expect } from 'chai';
import { FRAMES_PENDING_MAX, COOLDOWN_MS } from '../../../../src/alloc/api/exchange-stream.ts';
import { DEFAULT_ADVANCE_LIMITS, FREE_COUNT_MAX } from '../../../../src/alloc/api/limits.ts';
import {
  PENDING_OPS_MAX,
  ROOM_PER_FRAME_MIN,
  SLOW_OPS_PER_TURN,
} from '../../../../src/alloc/api/pending-operations.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { AllocId, Epoch, SectionId } from '../../../../src/model/ids.ts';
import { COUNTED_HEADER } from '../../../../src/rpc/auth/authenticator.ts';
import { OpsFrame } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { OPS_PER_FRAME_MAX } from '../../../../src/rpc/limits.ts';
import { expectRecovery, SPARE_SECTION } from '../recovery.ts';
import {
  ExchangeFixture,
  FakeStream,
  frameOf,
  type FrameOptions,
  type Op,
  shown,
} from '../../../harness/fixtures/exchange.ts';

const FULL = OPS_PER_FRAME_MAX;
const EMPTY: OpsFrame = {
  id: 0,
  routingVersion: undefined,
  heardVersion: undefined,
  strict: false,
  timeoutMs: 0,
  uids: [],
  counts: [],
  floors: [],
  floorPlaces: [],
  traceparent: '',
  keys: Buffer.alloc(0),
  keyEnds: [],
  kinds: [],
  reservationIds: Buffer.alloc(0),
  reservationIdEnds: [],
  settleSeqs: [],
  cancels: [],
};
/** A frame that our own code would not write. */
const wireFrame = (fields: Partial<OpsFrame>): Uint8Array => OpsFrame.encode({ ...EMPTY, ...fields }).finish();

describe('ExchangeStream', () => {
  let fixture: ExchangeFixture;
  let stream: FakeStream;

  const begin = async (options = {}): Promise<void> => {
    fixture = new ExchangeFixture(options);
    await fixture.start();
    stream = fixture.open();
  };
  beforeEach(() => begin());
  const goodFrame = async (): Promise<void> => {
    const other = new FakeStream();
    // Another caller, because the test may have used up a quota.
    other.peer = '10.9.9.9:1';
    await new Promise((resolve) => {
      other.onWritten = resolve;
      fixture.open(other).receive(frameOf([{ uid: BigInt(SPARE_SECTION * fixture.store.geometry.uidsPerSection) }]));
    });
    expect(shown(other.replies[0]!)[0]).to.be.a('bigint');
  };
  afterEach(async () => {
    stream.drain();
    await expectRecovery(fixture, goodFrame);
    expect(fixture.bugs).to.deep.equal([]);
    expect(fixture.fatal).to.deep.equal([]);
    fixture.node.stop();
  });
  const send = (ops: readonly Op[], options: FrameOptions = {}): void => stream.receive(frameOf(ops, options));
  const answers = () => stream.replies.splice(0).map((reply) => ({ id: reply.id, ...shown(reply) }));
  const only = () => {
    expect(stream.replies).to.have.length(1);
    return answers()[0];
  };
  const repeat = (op: Op, count: number): Op[] => Array.from({ length: count }, () => op);

  describe('a frame', () => {
    it('is answered synchronously with one reply that has a result for each operation', () => {
      send([{ uid: 5n }, { uid: 1_005n, count: 10 }, { uid: 5n }, { uid: 5n, count: 0 }], { id: 9 });
      expect(only()).to.deep.equal({ id: 9, 0: 1n, 1: 1n, 2: 2n, 3: 2n });
      send([{ uid: 5n, floor: 2n }, { uid: 1_005n }, { uid: 999n }, { uid: 1_005n, count: 0, floor: 11n }], { id: 9 });
      expect(only()).to.deep.equal({ id: 9, 0: 3n, 1: 11n, 2: 1n, 3: 11n });
      expect(fixture.node.handedOutCount).to.equal(15);
    });

    it('returns a definite error for each failed operation and serves the others', () => {
      const bad: Op[] = [
        { uid: 5n },
        { uid: 4_000n },
        { uid: 2n ** 64n - 1n },
        { uid: 5n, count: 1_000_001 },
        { uid: 5n, count: 2 ** 32 - 1 },
        { uid: 5n, floor: 2n ** 63n },
        { uid: 5n, floor: 99n },
        { uid: 2_500n },
        { uid: 2_501n },
        { uid: 3_500n },
        { uid: 5n },
      ];
      send(bad);
      const [reply] = stream.replies;
      const invalid = 'INVALID_ARGUMENT';
      const refused = {
        1: invalid,
        2: invalid,
        3: invalid,
        4: invalid,
        5: invalid,
        6: 'UNAVAILABLE',
        7: 'NOT_OWNER',
        8: 'NOT_OWNER',
        9: 'UNAVAILABLE',
      };
      expect(only()).to.deep.equal({ id: 1, 0: 1n, ...refused, 10: 2n });
      for (const { error } of reply!.errors) {
        expect(error.definite).to.equal(true);
        expect(error.routingVersion?.value).to.equal(BigInt(fixture.version.value));
      }
      expect(reply!.errors.find(({ place }) => place === 7)?.error).to.include({
        redirectId: 'b',
        redirectAddress: 'b:1',
      });
    });

    it('fails only the operations whose floor is above the counter, and emits floorAboveCurrent', () => {
      send([{ uid: 5n }, { uid: 5n, floor: 7n }, { uid: 5n, floor: 1n }, { uid: 6n, count: 0, floor: 1n }]);
      expect(only()).to.deep.equal({ id: 1, 0: 1n, 1: 'UNAVAILABLE', 2: 2n, 3: 'UNAVAILABLE' });
      expect(fixture.events.map(({ type }) => type)).to.include('floorAboveCurrent');
    });

    it('checks a floor against the counter of its own operation, not a higher one before it', () => {
      send([{ uid: 5n, count: 10 }, { uid: 5n }, { uid: 6n, floor: 7n }, { uid: 5n }, { uid: 7n, floor: 7n }]);
      expect(only()).to.deep.equal({ id: 1, 0: 1n, 1: 11n, 2: 'UNAVAILABLE', 3: 12n, 4: 'UNAVAILABLE' });
    });

    it('marks the current number of an unused uid as inexact after a takeover', async () => {
      fixture.node.stop();
      fixture = new ExchangeFixture();
      fixture.store.assign('b', 0);
      await fixture.start();
      stream = fixture.open();
      send([
        { uid: 5n, count: 0 },
        { uid: 6n, count: 1 },
        { uid: 6n, count: 0 },
        { uid: 7n, count: 0 },
      ]);
      expect(only()).to.deep.equal({ id: 1, 0: '~100', 1: 101n, 2: 101n, 3: '~100' });
    });

    it('reports one epoch if all results share it, and otherwise one for each result', async () => {
      send([{ uid: 5n }, { uid: 1_005n }]);
      expect([stream.replies[0]?.epoch, stream.replies[0]?.epochs]).to.deep.equal([1, undefined]);
      fixture.store.assign('b', 1);
      fixture.store.push();
      fixture.store.assign('a', 1);
      fixture.store.push();
      send([{ uid: 9_999n }, { uid: 5n }, { uid: 1_005n }, { uid: 6n }, { uid: 2_500n }]);
      const { epochs } = stream.replies[1]!;
      expect([0, 1, 2, 3, 4].map((at) => epochs!.big(at))).to.deep.equal([0n, 1n, 3n, 1n, 0n]);
    });

    it('returns the full table to a caller without one, and a delta to one with an older version', () => {
      send([{ uid: 5n }]);
      send([{ uid: 5n }], { routingVersion: fixture.version });
      const before = fixture.version;
      fixture.store.assign('a', 3);
      fixture.store.push();
      send([{ uid: 5n }], { routingVersion: before });
      const routes = stream.replies.map(({ routing, routingDelta }) => [
        routing !== undefined,
        routingDelta !== undefined,
      ]);
      expect(routes).to.deep.equal([
        [true, false],
        [false, false],
        [false, true],
      ]);
    });

    it('does not resend a routing table that was already sent on its stream', () => {
      for (let sent = 0; sent < 3; sent++) send([{ uid: 5n }]);
      fixture.store.assign('a', 3);
      fixture.store.push();
      for (let sent = 0; sent < 2; sent++) send([{ uid: 5n }]);
      const routes = stream.replies.map(({ routing, routingDelta }) => [
        routing !== undefined,
        routingDelta !== undefined,
      ]);
      expect(routes.map(([whole, delta]) => (whole ? 'whole' : delta ? 'delta' : 'none'))).to.deep.equal([
        'whole',
        'none',
        'none',
        'delta',
        'none',
      ]);
    });

    it('includes the routing table only in its first reply if all its operations wait', async () => {
      // The second number of a section waits for a raise of its own, and so for a reply of its own.
      send([
        { uid: 5n, count: 500 },
        { uid: 6n, count: 7_000 },
      ]);
      expect(stream.replies).to.deep.equal([]);
      await fixture.clock.settle();
      expect(stream.replies.map(shown)).to.deep.equal([{ 0: 1n }, { 1: 1n }]);
      expect(stream.replies.map(({ routing }) => routing !== undefined)).to.deep.equal([true, false]);
    });

    it('with many slow operations is spread over several turns, so other streams are served', async () => {
      const other = fixture.open();
      send([...repeat({ uid: 9_999n }, 100), ...repeat({ uid: 5n }, 2)]);
      send([{ uid: 5n }], { id: 2 });
      other.receive(frameOf([{ uid: 6n }]));
      expect(shown(other.replies[0]!)).to.deep.equal({ 0: 1n });
      expect([stream.replies.map(({ opCount }) => opCount), stream.isPaused, stream.heldCount]).to.deep.equal([
        [SLOW_OPS_PER_TURN],
        true,
        1,
      ]);
      await fixture.clock.settle();
      expect(stream.replies.map(({ id, opCount }) => [id, opCount])).to.deep.equal([
        [1, SLOW_OPS_PER_TURN],
        [1, 102 - SLOW_OPS_PER_TURN],
        [2, 1],
      ]);
      expect(stream.replies.map(({ routing }) => routing !== undefined)).to.deep.equal([true, false, false]);
      const all = Object.assign({}, ...stream.replies.slice(0, 2).map(shown)) as Record<number, unknown>;
      expect(Object.values(all)).to.deep.equal([...Array<string>(100).fill('INVALID_ARGUMENT'), 1n, 2n]);
    });

    it('reads the clock once, however many operations it has', () => {
      send([{ uid: 5n }]);
      let readCount = 0;
      const now = fixture.clock.now.bind(fixture.clock);
      fixture.clock.now = () => {
        readCount += 1;
        return now();
      };
      send(repeat({ uid: 5n }, 90));
      expect(readCount).to.equal(1);
    });
  });

  describe('the lease', () => {
    it('is checked for each frame, so operations fail with UNAVAILABLE right after a stall', () => {
      send([{ uid: 5n }]);
      answers();
      fixture.clock.flushDeferred();
      // No timer fires: a process that was stopped and reads its sockets first.
      fixture.clock.stall(3_000);
      send([{ uid: 5n }, { uid: 5n, count: 0 }, { uid: 2_500n }]);
      expect(only()).to.deep.equal({ id: 1, 0: 'UNAVAILABLE', 1: 'UNAVAILABLE', 2: 'UNAVAILABLE' });
      expect(fixture.node.handedOutCount).to.equal(1);
    });

    it('is rechecked after a wait for a raise, which fails with UNAVAILABLE if it expired', async () => {
      fixture.store.held.add('raise');
      send([{ uid: 5n, count: 500 }], { timeoutMs: 9_000 });
      await fixture.clock.settle();
      fixture.store.failures.set('renew', new SeqError('TIMEOUT', 'no answer'));
      fixture.clock.stall(3_000);
      fixture.store.deliver('raise');
      await fixture.clock.settle();
      expect(only()).to.deep.equal({ id: 1, 0: 'UNAVAILABLE' });
      expect(fixture.node.handedOutCount).to.equal(0);
    });

    it('is rechecked when a frame continues in a later turn', async () => {
      send([...repeat({ uid: 9_999n }, SLOW_OPS_PER_TURN), { uid: 5n }]);
      fixture.clock.stall(3_000);
      await fixture.clock.settle();
      expect(stream.replies.slice(1).map(shown)).to.deep.equal([{ [SLOW_OPS_PER_TURN]: 'UNAVAILABLE' }]);
      expect(fixture.node.handedOutCount).to.equal(0);
    });

    it('ends when the AllocSvr stops, so every operation fails with UNAVAILABLE', () => {
      send([{ uid: 5n }]);
      answers();
      fixture.node.stop();
      send([{ uid: 5n }, { uid: 6n }]);
      expect(only()).to.deep.equal({ id: 1, 0: 'UNAVAILABLE', 1: 'UNAVAILABLE' });
    });
  });

  describe('operations that wait', () => {
    it('are answered when the raise commits, without delaying the rest of their frame', async () => {
      fixture.store.held.add('raise');
      send([{ uid: 5n, count: 500 }, { uid: 6n }, { uid: 1_005n, count: 500 }, { uid: 7n }]);
      expect(only()).to.deep.equal({ id: 1, 1: 1n, 3: 1n });
      await fixture.clock.settle();
      expect(stream.replies).to.deep.equal([]);
      fixture.store.deliver('raise');
      await fixture.clock.settle();
      expect(only()).to.deep.equal({ id: 1, 0: 1n, 2: 1n });
    });

    it('share one reply and keep their order if their waits end together', async () => {
      send([{ uid: 5n, count: 50_000 }, ...repeat({ uid: 6n, count: 150 }, 60), { uid: 1_005n, count: 150 }]);
      await fixture.clock.settle();
      const whole = Object.fromEntries(Array.from({ length: 60 }, (_, at) => [at + 1, BigInt(at * 150 + 1)]));
      expect(only()).to.deep.equal({ id: 1, 0: 1n, ...whole, 61: 1n });
    });

    it('fail together with a definite TIMEOUT at the deadline of their frame', async () => {
      fixture.store.held.add('raise');
      send(repeat({ uid: 5n, count: 200 }, 50), { timeoutMs: 300 });
      await fixture.clock.elapse(299);
      expect(stream.replies).to.deep.equal([]);
      await fixture.clock.elapse(1);
      expect(Object.values(shown(stream.replies[0]!))).to.deep.equal(Array(50).fill('TIMEOUT'));
      expect(stream.replies[0]!.errors.every(({ error }) => error.definite)).to.equal(true);
    });

    for (const [what, timeoutMs, lastsMs] of [
      ['1 s if the frame sets no timeoutMs', 0, 1_000],
      ['10 s if the frame sets a larger timeoutMs', 2 ** 32 - 1, 10_000],
    ] as const) {
      it(`time out after ${what}`, async () => {
        fixture.store.held.add('raise');
        send([{ uid: 5n, count: 200 }], { timeoutMs });
        await fixture.clock.elapse(lastsMs - 1);
        expect(stream.replies).to.deep.equal([]);
        await fixture.clock.elapse(1);
        expect(only()).to.deep.equal({ id: 1, 0: 'TIMEOUT' });
      });
    }

    it('allocate no numbers after their stream is cancelled', async () => {
      fixture.store.held.add('raise');
      send(repeat({ uid: 5n, count: 200 }, 5));
      await fixture.clock.settle();
      stream.cancel();
      fixture.store.deliver('raise');
      await fixture.clock.settle();
      expect([fixture.node.handedOutCount, stream.replies]).to.deep.equal([0, []]);
      expect(fixture.service.exchangeStats.streamCount).to.equal(0);
    });

    it('never delay later frames for other sections', async () => {
      fixture.store.held.add('raise');
      for (let id = 2; id < 4 * FRAMES_PENDING_MAX; id++) send([{ uid: 5n, count: 200 }], { id });
      await fixture.clock.settle();
      send([{ uid: 1_005n }]);
      expect(only()).to.deep.equal({ id: 1, 0: 1n });
    });

    it('do not delay the rest of a long frame when many of their waits end together', async () => {
      fixture.store.held.add('raise');
      for (let id = 2; id < 200; id++) send([{ uid: BigInt(id), count: 200 }], { id });
      await fixture.clock.settle();
      let [isSent, earlierCount] = [false, 0];
      stream.onWritten = () => {
        if (isSent) return;
        isSent = true;
        fixture.clock.defer(() => {
          earlierCount = stream.replies.length;
          send([...repeat({ uid: 9_999n }, SLOW_OPS_PER_TURN), { uid: 1_005n }]);
        });
      };
      fixture.store.heal();
      await fixture.clock.elapse(10);
      expect(stream.replies).to.have.length(200);
      expect(earlierCount).to.be.below(SLOW_OPS_PER_TURN);
      expect(stream.replies.findLastIndex(({ id }) => id === 1) - earlierCount).to.be.below(10);
    });

    it('get an immediate empty reply if their whole frame waits, once acknowledge was set', async () => {
      fixture.store.held.add('raise');
      send([{ uid: 5n, count: 200 }], { id: 1 });
      send([{ uid: 5n, count: 200 }], { id: 2, acknowledge: true });
      send(repeat({ uid: 5n, count: 200 }, 2 * SLOW_OPS_PER_TURN), { id: 3 });
      send([{ uid: 5n, count: 200 }, { uid: 1_005n }], { id: 4 });
      await fixture.clock.settle();
      expect(answers()).to.deep.equal([{ id: 2 }, { id: 3 }, { id: 4, 1: 1n }]);
    });

    it('count as at least ROOM_PER_FRAME_MIN pending operations for each frame', () => {
      fixture.store.held.add('raise');
      send([{ uid: 5n, count: 200 }]);
      expect(fixture.service.underWay['pendingOps']).to.equal(ROOM_PER_FRAME_MIN);
    });

    it('fail with RESOURCE_EXHAUSTED beyond PENDING_OPS_MAX across all streams', async () => {
      fixture.store.held.add('raise');
      const frameCount = Math.ceil(PENDING_OPS_MAX / FULL);
      const streams = Array.from({ length: frameCount }, (_, id) => {
        stream = fixture.open();
        send(repeat({ uid: 5n, count: 200 }, FULL), { id });
        return stream;
      });
      await fixture.clock.settle();
      const told = streams.flatMap(({ replies }) => replies.flatMap((reply) => Object.values(shown(reply))));
      expect(told).to.deep.equal(Array(frameCount * FULL - PENDING_OPS_MAX).fill('RESOURCE_EXHAUSTED'));
      stream.replies.splice(0);
      send([{ uid: 5n }], { id: 9_999, strict: true });
      expect(only()).to.deep.equal({ id: 9_999, 0: 'RESOURCE_EXHAUSTED' });
      await fixture.clock.elapse(1_000);
      // All is over, so there is room again.
      stream.replies.splice(0);
      send([{ uid: 5n, count: 200 }], { id: 3 });
      expect(stream.replies).to.deep.equal([]);
    });

    it('for a sealed section get NOT_OWNER after its release, without delaying other sections', async () => {
      send([{ uid: 5n }]);
      answers();
      fixture.store.planMove(0);
      fixture.store.push();
      fixture.store.held.add('release');
      const copied = { section: 0 as SectionId, epoch: 1 as Epoch, has: new Map() };
      await fixture.node.sender.pull(
        { allocId: 'b' as AllocId, sections: [copied] },
        { write: () => Promise.resolve(), isCancelled: () => false },
      );
      send([{ uid: 5n }, { uid: 1_005n }, { uid: 6n, count: 0 }], { timeoutMs: 5_000 });
      expect(only()).to.deep.equal({ id: 1, 1: 1n });
      fixture.store.deliver('release');
      await fixture.clock.elapse(500);
      expect(only()).to.deep.equal({ id: 1, 0: 'NOT_OWNER', 2: 'NOT_OWNER' });
      expect(fixture.node.handedOutCount).to.equal(2);
    });
  });

  describe('a STRICT frame', () => {
    for (const isStrict of [false, true]) {
      it(`waits for one ownership confirmation round${isStrict ? ', if the node is strict' : ''}`, async () => {
        if (isStrict) {
          fixture.node.stop();
          await begin({ isStrict });
        }
        fixture.store.held.add('confirm');
        send([{ uid: 5n }, { uid: 1_005n }, { uid: 5n, count: 0 }, { uid: 9_999n }, { uid: 2_500n }], {
          strict: !isStrict,
        });
        await fixture.clock.settle();
        expect(stream.replies).to.deep.equal([]);
        expect(fixture.store.confirms.map((sections) => sections.map(({ section }) => section))).to.deep.equal([
          [0, 1],
        ]);
        fixture.store.deliver('confirm');
        await fixture.clock.settle();
        expect(only()).to.deep.equal({ id: 1, 0: 1n, 1: 1n, 2: 1n, 3: 'INVALID_ARGUMENT', 4: 'NOT_OWNER' });
      });
    }

    it('fails an operation with UNAVAILABLE if its section changed epoch during the round', async () => {
      send([{ uid: 5n }, { uid: 1_005n }]);
      answers();
      fixture.store.held.add('confirm');
      send([{ uid: 5n }, { uid: 1_005n }], { strict: true });
      await fixture.clock.settle();
      fixture.store.assign('b', 0);
      fixture.store.push();
      fixture.store.assign('a', 0);
      fixture.store.push();
      // Another frame opens the new epoch, so that there is something to take from.
      send([{ uid: 5n }, { uid: 5n }], { id: 2 });
      answers();
      fixture.store.deliver('confirm');
      await fixture.clock.settle();
      expect(only()).to.deep.equal({ id: 1, 0: 'UNAVAILABLE', 1: 2n });
    });

    it('frees its share of PENDING_OPS_MAX if its stream is cancelled during the round', async () => {
      const most = repeat({ uid: 5n }, FULL);
      fixture.store.held.add('confirm');
      const streams = Array.from({ length: Math.floor(PENDING_OPS_MAX / FULL) }, () => {
        stream = fixture.open();
        send(most, { strict: true });
        return stream;
      });
      await fixture.clock.settle();
      for (const each of streams) each.cancel();
      fixture.store.held.clear();
      fixture.store.deliver('confirm');
      await fixture.clock.settle();
      stream = fixture.open();
      send(most, { strict: true });
      await fixture.clock.settle();
      expect(shown(stream.replies[0]!)[0]).to.equal(1n);
    });

    it('fails with UNAVAILABLE if the confirmation fails or the lease expires meanwhile', async () => {
      fixture.store.failures.set('confirm', new SeqError('UNAVAILABLE', 'no quorum'));
      send([{ uid: 5n }, { uid: 9_999n }], { strict: true });
      await fixture.clock.settle();
      expect(only()).to.deep.equal({ id: 1, 0: 'UNAVAILABLE', 1: 'UNAVAILABLE' });
      fixture.store.failures.clear();
      fixture.store.held.add('confirm');
      send([{ uid: 5n }], { strict: true, timeoutMs: 9_000 });
      await fixture.clock.settle();
      fixture.clock.stall(3_000);
      fixture.store.deliver('confirm');
      await fixture.clock.settle();
      expect(only()).to.deep.equal({ id: 1, 0: 'UNAVAILABLE' });
      expect(fixture.node.handedOutCount).to.equal(0);
    });

    it('answers an operation that needs a raise in a later reply', async () => {
      send([{ uid: 5n, count: 500 }, { uid: 6n }], { strict: true });
      await fixture.clock.settle();
      expect(answers()).to.deep.equal([
        { id: 1, 1: 1n },
        { id: 1, 0: 1n },
      ]);
    });
  });

  describe('a frame whose heardVersion is newer than the routing table', () => {
    it('waits for the newer table and is then served with it', async () => {
      const { generation, value } = fixture.version;
      send([{ uid: 5n }, { uid: 3_500n }], { heardVersion: { generation, value: value + 1 } });
      expect(stream.replies).to.deep.equal([]);
      fixture.store.assign('a', 3);
      fixture.store.push();
      await fixture.clock.settle();
      expect(only()).to.deep.equal({ id: 1, 0: 1n, 1: 1n });
    });

    it('is served with the current table after 100 ms', async () => {
      const { generation, value } = fixture.version;
      send([{ uid: 5n }, { uid: 3_500n }], { heardVersion: { generation, value: value + 1 } });
      await fixture.clock.elapse(99);
      expect(stream.replies).to.deep.equal([]);
      await fixture.clock.elapse(1);
      expect(only()).to.deep.equal({ id: 1, 0: 1n, 1: 'UNAVAILABLE' });
    });
  });

  describe('a stream', () => {
    const late = { uid: 5n, count: 200 };

    it('pauses at FRAMES_PENDING_MAX pending frames and resumes when they complete', async () => {
      fixture.store.held.add('confirm');
      for (let id = 0; id < FRAMES_PENDING_MAX + 3; id++) send([{ uid: 5n }], { id, strict: true });
      expect([stream.isPaused, stream.heldCount]).to.deep.equal([true, 3]);
      await fixture.clock.settle();
      fixture.store.heal();
      await fixture.clock.settle();
      expect([stream.isPaused, stream.heldCount]).to.deep.equal([false, 0]);
      expect(stream.replies.map(({ id }) => id).sort((one, other) => one - other)).to.deep.equal(
        Array.from({ length: FRAMES_PENDING_MAX + 3 }, (_, id) => id),
      );
    });

    it('pauses while its caller does not read replies, and resumes on drain', () => {
      stream.isTaking = false;
      for (let id = 0; id < 10; id++) send([{ uid: 5n }], { id });
      expect([stream.isPaused, stream.replies.length, stream.heldCount]).to.deep.equal([true, 1, 9]);
      stream.drain();
      expect([stream.isPaused, stream.replies.length, stream.heldCount]).to.deep.equal([false, 10, 0]);
    });

    it('stays paused under backpressure when a pending frame completes', async () => {
      fixture.store.held.add('raise');
      send([late], { id: 1 });
      stream.isTaking = false;
      send([{ uid: 6n }], { id: 2 });
      await fixture.clock.settle();
      fixture.store.deliver('raise');
      await fixture.clock.settle();
      send([{ uid: 6n }], { id: 3 });
      expect([stream.isPaused, stream.replies.length, stream.heldCount]).to.deep.equal([true, 2, 1]);
    });

    it('stays paused if the reply to a STRICT frame causes backpressure', async () => {
      stream.isTaking = false;
      send([{ uid: 6n }], { id: 1, strict: true });
      await fixture.clock.settle();
      expect([stream.isPaused, stream.replies.length]).to.deep.equal([true, 1]);
    });

    it('ends after a half-close only when all its frames are answered', async () => {
      fixture.store.held.add('raise');
      send([late]);
      stream.receive('end');
      await fixture.clock.settle();
      expect(stream.ended).to.equal(undefined);
      fixture.store.deliver('raise');
      await fixture.clock.settle();
      expect([only(), stream.ended]).to.deep.equal([{ id: 1, 0: 1n }, 'well']);
      const idle = fixture.open();
      idle.receive('end');
      expect(idle.ended).to.equal('well');
      expect(fixture.service.exchangeStats.streamCount).to.equal(0);
    });

    it('ends when the AllocSvr closes', () => {
      fixture.service.closeStreams();
      expect(stream.ended).to.include({ details: 'this AllocSvr is closing' });
      send([{ uid: 5n }]);
      expect(stream.replies).to.deep.equal([]);
    });

    const whole = wireFrame({ id: 1, uids: [5n] });
    const bad: readonly [string, Uint8Array, string][] = [
      ['no operation', wireFrame({ id: 1 }), 'got 0'],
      [
        'more operations than a frame may have',
        wireFrame({ uids: Array<bigint>(FULL + 1).fill(5n) }),
        `got ${FULL + 1}`,
      ],
      ['fewer counts than uids', wireFrame({ uids: [5n, 6n], counts: [1] }), '2 uids, got 1 counts'],
      ['more floors than uids', wireFrame({ uids: [5n], floors: [1n, 2n] }), '1 uids, got 2 floors'],
      [
        'floorPlaces that do not ascend',
        wireFrame({ uids: [5n, 6n], floors: [1n, 2n], floorPlaces: [1, 0] }),
        'got 0 after 1',
      ],
      ['truncated bytes', whole.subarray(0, whole.length - 3), 'not a message'],
      ['bytes that are not protobuf', Buffer.from('GET / HTTP/1.1\r\n'), 'not a message'],
      [
        'more than 65536 bytes',
        Buffer.concat([whole, Buffer.from([0x7a, 0x80, 0x80, 0x08]), Buffer.alloc(128 * 1024)]),
        '65536 bytes',
      ],
    ];
    for (const [what, bytes, rule] of bad) {
      it(`fails with the reason if a frame has ${what}, while other streams continue`, () => {
        const other = fixture.open();
        stream.receive(Buffer.from(bytes));
        expect(stream.ended).to.be.an('object').with.property('details').that.includes(rule);
        send([{ uid: 5n }]);
        expect(stream.replies).to.deep.equal([]);
        other.receive(frameOf([{ uid: 5n }]));
        expect(shown(other.replies[0]!)).to.deep.equal({ 0: 1n });
        expect(fixture.service.exchangeStats.streamCount).to.equal(1);
      });
    }

    it('fails on the id of a pending frame, but accepts the id of a completed one', () => {
      send([{ uid: 5n }], { id: 7 });
      send([{ uid: 5n }], { id: 7 });
      expect(answers()).to.deep.equal([
        { id: 7, 0: 1n },
        { id: 7, 0: 2n },
      ]);
      fixture.store.held.add('raise');
      send([late], { id: 7 });
      send([{ uid: 5n }], { id: 7 });
      expect(stream.ended).to.be.an('object').with.property('details').that.includes('frame 7');
    });

    it('ignores unknown fields in a frame', () => {
      stream.receive(Buffer.concat([whole, Buffer.from([(15 << 3) | 0, 1])]));
      expect(only()).to.deep.equal({ id: 1, 0: 1n });
    });
  });

  it('counts streams, frames, operations, delayed operations and failures in exchangeStats', async () => {
    const other = fixture.open();
    send([{ uid: 5n }, { uid: 6n }]);
    send([{ uid: 5n, count: 500 }, { uid: 6n }, { uid: 2n ** 64n - 1n }]);
    const { failedCounts, replies, ...stats } = fixture.service.exchangeStats;
    expect(stats).to.deep.equal({
      streamCount: 2,
      frameCount: 2,
      opCount: 5,
      lateOpCount: 1,
      keyOpCount: 0,
      watchCount: 0,
      overQuotaCount: 0,
      answeredCount: 4,
    });
    expect([failedCounts.INVALID_ARGUMENT, failedCounts.NOT_OWNER]).to.deep.equal([1, 0]);
    expect(replies.counts.reduce((sum, count) => sum + count)).to.equal(2);
    other.cancel();
    expect(fixture.service.exchangeStats.streamCount).to.equal(1);
    await fixture.clock.settle();
  });

  describe('caller quotas', () => {
    const LIMITS = { operationsPerSecond: 4, numbersPerSecond: 1_000, burstMs: 1_000 };
    const refused = (id: number) => ({ id, 0: 'RESOURCE_EXHAUSTED' });

    it('reject whole frames with RESOURCE_EXHAUSTED and pause the stream for COOLDOWN_MS', async () => {
      await begin({ limits: LIMITS });
      send(repeat({ uid: 5n }, 5), { id: 1 });
      expect(only()).to.deep.equal({ id: 1, 0: 1n, 1: 2n, 2: 3n, 3: 4n, 4: 5n });
      send([{ uid: 5n }], { id: 2 });
      send([{ uid: 5n }], { id: 3 });
      expect(answers()).to.deep.equal([refused(2)]);
      await fixture.clock.elapse(COOLDOWN_MS);
      expect(answers()).to.deep.equal([refused(3)]);
      expect(fixture.service.exchangeStats.overQuotaCount).to.equal(2);
      await fixture.clock.elapse(1_000);
      send([{ uid: 5n }], { id: 4 });
      expect(only()).to.deep.equal({ id: 4, 0: 6n });
    });

    it('pause the stream for longer after a large frame is rejected', async () => {
      await begin({ limits: LIMITS });
      send(repeat({ uid: 5n }, 5), { id: 1 });
      send(repeat({ uid: 5n }, 512), { id: 2 });
      send([{ uid: 5n }], { id: 3 });
      expect(answers()).to.have.length(2);
      await fixture.clock.elapse(3 * COOLDOWN_MS - 1);
      expect(answers()).to.deep.equal([]);
      await fixture.clock.elapse(1);
      expect(answers()).to.deep.equal([refused(3)]);
    });

    it('resume throttled streams one per turn', async () => {
      await begin({ limits: LIMITS });
      send(repeat({ uid: 5n }, 5), { id: 1 });
      const streams = Array.from({ length: 20 }, () => fixture.open());
      for (const one of streams) one.receive(frameOf([{ uid: 5n }], { id: 2 }));
      expect(streams.every(({ isPaused }) => isPaused)).to.equal(true);
      const defer = fixture.clock.defer.bind(fixture.clock);
      const counts: number[] = [];
      const count = (): unknown => counts.push(streams.filter(({ isPaused }) => !isPaused).length);
      fixture.clock.defer = (fire) => defer(() => [fire(), count()]);
      await fixture.clock.elapse(COOLDOWN_MS);
      expect(counts.filter((most, at) => most !== counts[at - 1])).to.deep.equal(streams.map((_, at) => at + 1));
    });

    it('are shared by all anonymous streams from one IP address, but not across addresses', async () => {
      await begin({ limits: LIMITS });
      send(repeat({ uid: 5n }, 5), { id: 1 });
      answers();
      const second = new FakeStream();
      second.peer = '10.0.0.1:4712';
      fixture.open(second).receive(frameOf([{ uid: 5n }], { id: 2 }));
      expect(second.replies.map((reply) => ({ id: reply.id, ...shown(reply) }))).to.deep.equal([refused(2)]);
      const stranger = new FakeStream();
      stranger.peer = '10.0.0.2:4711';
      fixture.open(stranger).receive(frameOf([{ uid: 5n }], { id: 3 }));
      expect(stranger.replies.map((reply) => ({ id: reply.id, ...shown(reply) }))).to.deep.equal([{ id: 3, 0: 6n }]);
    });

    it('are tracked by name, not by address, for authenticated callers', async () => {
      await begin({ limits: LIMITS });
      const request = (name: string, peer: string, id: number): object[] => {
        const from = Object.assign(new FakeStream(), { principal: { role: 'client', name }, peer });
        fixture.open(from).receive(frameOf(repeat({ uid: 5n }, 5), { id }));
        return from.replies.map((reply) => ({ id: reply.id, ...shown(reply) }));
      };
      expect(request('alice', '10.0.0.1:1', 1)).to.deep.equal([{ id: 1, 0: 1n, 1: 2n, 2: 3n, 3: 4n, 4: 5n }]);
      expect(request('alice', '10.0.0.2:1', 2)[0]).to.include({ 0: 'RESOURCE_EXHAUSTED' });
      expect(request('bob', '10.0.0.1:1', 3)).to.deep.equal([{ id: 3, 0: 6n, 1: 7n, 2: 8n, 3: 9n, 4: 10n }]);
      expect(() => fixture.service.charge("client 'alice'", { opCount: 1, numberCount: 1 })).to.throw(
        "client 'alice' must not exceed 4 operations a second",
      );
      expect(() => fixture.service.charge("client 'carol'", { opCount: 1, numberCount: 1 })).to.not.throw();
    });

    it('skip a stream with COUNTED_HEADER only if it has the alloc role or no principal', async () => {
      await begin({ limits: LIMITS });
      for (const [role, isFree] of [
        ['alloc', true],
        [undefined, true],
        ['client', false],
        ['admin', false],
      ] as const) {
        const gateway = Object.assign(new FakeStream(), {
          principal: role === undefined ? undefined : { role, name: 'x' },
        });
        gateway.metadata.set(COUNTED_HEADER, 'yes');
        fixture.open(gateway).receive(frameOf(repeat({ uid: 5n }, 5), { id: 1 }));
        gateway.receive(frameOf([{ uid: 5n }], { id: 2 }));
        expect(shown(gateway.replies[1]!)[0] !== 'RESOURCE_EXHAUSTED', role).to.equal(isFree);
      }
    });

    it('reject a range above rangeMax and serve the rest of its frame', async () => {
      fixture = new ExchangeFixture({ advanceLimits: { ...DEFAULT_ADVANCE_LIMITS, rangeMax: FREE_COUNT_MAX } });
      // Nothing else is in the way of a long range.
      fixture.store.raiseBy = 100_000n;
      await fixture.start();
      stream = fixture.open();
      send([{ uid: 5n }]);
      answers();
      send([{ uid: 5n, count: FREE_COUNT_MAX + 1 }, { uid: 5n }], { id: 1 });
      expect(only()).to.deep.equal({ id: 1, 0: 'INVALID_ARGUMENT', 1: 2n });
    });

    it('charge numbersPerSecond for a range that waits for a raise', async () => {
      await begin({ limits: LIMITS });
      send([{ uid: 5n, count: 50 }], { id: 1 });
      answers();
      send([{ uid: 5n, count: 5_000 }], { id: 2 });
      stream.replies.splice(0);
      send([{ uid: 6n }], { id: 3 });
      expect(answers()).to.deep.equal([refused(3)]);
      await fixture.clock.elapse(1_000);
      stream.replies.splice(0);
    });

    it('charge numbersPerSecond for a range that is answered immediately', async () => {
      fixture = new ExchangeFixture({ limits: LIMITS });
      fixture.store.raiseBy = 100_000n;
      await fixture.start();
      stream = fixture.open();
      send([{ uid: 5n, count: 900 }], { id: 1 });
      expect(only()).to.deep.equal({ id: 1, 0: 1n });
      send([{ uid: 5n, count: 900 }], { id: 2 });
      expect(only()).to.deep.equal({ id: 2, 0: 901n });
      send([{ uid: 6n }], { id: 3 });
      expect(only()).to.deep.equal(refused(3));
    });
  });
});
