import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { ATTEMPT_MAX_MS } from '../../../../src/client/retry.ts';
import { HighWatermarks } from '../../../../src/client/routing/reply-validator.ts';
import { FlushScheduler } from '../../../../src/client/transport/flush-scheduler.ts';
import type { Ops } from '../../../../src/client/transport/frame.ts';
import {
  FRAMES_IN_FLIGHT,
  type ReplyHandler,
  OperationStream,
  FLUSH_THRESHOLD_OPS,
  HOLD_MAX_MS,
  SLOW_SERVER_GRACE_MS,
  SMALL_FRAME_OPS,
} from '../../../../src/client/transport/stream.ts';
import { NO_VERSION } from '../../../../src/model/version.ts';
import { OPS_PER_FRAME_MAX } from '../../../../src/rpc/limits.ts';
import { errorFromDetail, errorToDetail } from '../../../../src/rpc/status.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { nextTurn } from '../../../harness/until.ts';
import { fakeChannels, FakeStream } from '../fake-stream.ts';

describe('OperationStream', () => {
  let fixture: Fixture;
  beforeEach(() => {
    fixture = new Fixture();
  });

  it('sends the calls of one turn in one frame, in call order', async () => {
    const ops = fixture.send(3);
    expect(fixture.frames).to.have.length(0);
    await fixture.turn();
    expect(fixture.frames.map(({ uids }) => uids)).to.deep.equal([[0n, 1n, 2n]]);
    fixture.answer(0, 10n);
    expect(ops.map(({ results }) => results)).to.deep.equal([['11'], ['12'], ['13']]);
  });

  it('sends a frame immediately at FLUSH_THRESHOLD_OPS operations', async () => {
    fixture.send(FLUSH_THRESHOLD_OPS + 5);
    expect(fixture.sizes).to.deep.equal([FLUSH_THRESHOLD_OPS]);
    await fixture.turn();
    expect(fixture.sizes).to.deep.equal([FLUSH_THRESHOLD_OPS, 5]);
  });

  it('keeps at most FRAMES_IN_FLIGHT frames in flight, and batches the queued calls', async () => {
    for (let turn = 0; turn < FRAMES_IN_FLIGHT + 3; turn++) {
      fixture.send(2);
      await fixture.clock.elapse(HOLD_MAX_MS);
    }
    expect(fixture.sizes).to.deep.equal(Array.from({ length: FRAMES_IN_FLIGHT }, () => 2));
    fixture.answer(1);
    await fixture.turn();
    expect(fixture.sizes.at(-1)).to.equal(6);
  });

  it('delivers the replies that arrived before the end of their stream', async () => {
    const ops = fixture.send(2 * FLUSH_THRESHOLD_OPS);
    for (const at of [0, 1]) fixture.answer(at);
    fixture.stream.break(new SeqError('UNAVAILABLE', 'the server is closing'));
    await fixture.clock.elapse(1);
    expect([ops[0]?.results, ops.at(-1)?.results]).to.deep.equal([['1'], [String(FLUSH_THRESHOLD_OPS)]]);
  });

  describe('while a small frame is unanswered', () => {
    beforeEach(async () => {
      for (const count of [1, 2, 3]) {
        fixture.send(count);
        await fixture.turn();
      }
      expect(fixture.sizes).to.deep.equal([1]);
    });

    it('collects calls, and sends them together when the reply arrives', async () => {
      fixture.answer(0);
      await fixture.turn();
      expect(fixture.sizes).to.deep.equal([1, 5]);
    });

    it('sends queued calls after HOLD_MAX_MS if no reply arrives', async () => {
      await fixture.clock.elapse(HOLD_MAX_MS - 1);
      expect(fixture.sizes).to.deep.equal([1]);
      await fixture.clock.elapse(1);
      expect(fixture.sizes).to.deep.equal([1, 5]);
    });

    it('sends queued calls immediately if one has a short timeout', async () => {
      fixture.sender.send(new TestOps(1, 0, HOLD_MAX_MS));
      await fixture.turn();
      expect(fixture.sizes).to.deep.equal([1, 6]);
    });

    it('sends queued calls as soon as they reach SMALL_FRAME_OPS', async () => {
      fixture.send(SMALL_FRAME_OPS - 5);
      await fixture.turn();
      expect(fixture.sizes).to.deep.equal([1, SMALL_FRAME_OPS]);
    });
  });

  it('does not delay STRICT calls for batching', async () => {
    const strict = new Fixture({ strict: true });
    for (const count of [1, 2]) {
      strict.send(count);
      await strict.turn();
    }
    expect(strict.sizes).to.deep.equal([1, 2]);
  });

  describe('while a stream to another AllocSvr awaits a reply', () => {
    let other: Fixture;
    beforeEach(async () => {
      other = new Fixture({ beside: fixture });
      other.send(1);
      await other.turn();
    });

    it('batches calls until the end of the turn, without waiting for the other AllocSvr', async () => {
      for (const count of [1, 2]) {
        fixture.send(count);
        await nextTurn();
      }
      expect(fixture.sizes).to.deep.equal([]);
      fixture.clock.flushDeferred();
      expect(fixture.sizes).to.deep.equal([3]);
    });

    for (const [title, end] of Object.entries({
      'has answered': () => other.answer(0),
      'has failed': () => other.stream.break(new SeqError('UNAVAILABLE', 'gone')),
    })) {
      it(`sends a lone call before the turn ends once the other ${title}`, async () => {
        end();
        fixture.send(1);
        await nextTurn();
        expect(fixture.sizes).to.deep.equal([1]);
      });
    }
  });

  it('splits a call above OPS_PER_FRAME_MAX operations into several frames', async () => {
    const many = new TestOps(2 * OPS_PER_FRAME_MAX + 1, 0);
    fixture.sender.send(many);
    await fixture.turn();
    expect(fixture.sizes).to.deep.equal([OPS_PER_FRAME_MAX, OPS_PER_FRAME_MAX]);
    for (const at of [1, 0, 2]) {
      fixture.answer(at, BigInt(at) * 5_000n);
      await fixture.turn();
    }
    expect(fixture.sizes.at(-1)).to.equal(1);
    expect([many.results[0], many.results[OPS_PER_FRAME_MAX], many.results[2 * OPS_PER_FRAME_MAX]]).to.deep.equal([
      '1',
      '5001',
      '10001',
    ]);
  });

  it('delivers partial replies to the operations at their indexes', async () => {
    const [one, two, three] = fixture.send(3);
    await fixture.turn();
    fixture.stream.reply({ id: fixture.idOf(0), places: [1], seqs: [7n] });
    expect([one?.results, two?.results, three?.results]).to.deep.equal([[], ['7'], []]);
    await fixture.turn();
    const detail = errorToDetail(new SeqError('OUT_OF_RANGE', 'at its end'));
    fixture.stream.reply({
      id: fixture.idOf(0),
      places: [0, 2],
      seqs: [0n, 9n],
      errors: [{ places: [0], error: detail }],
    });
    expect([one?.results, three?.results]).to.deep.equal([['OUT_OF_RANGE'], ['9']]);
    await fixture.idle();
  });

  it('cancels the stream and fails its calls with PROTOCOL on a malformed error detail', async () => {
    const [op] = fixture.send(1);
    await fixture.turn();
    const version = { generation: 2n ** 60n, value: 1n };
    const detail = { ...errorToDetail(new SeqError('NOT_OWNER', 'elsewhere')), routingVersion: version };
    fixture.stream.reply({ id: fixture.idOf(0), seqs: [0n], errors: [{ places: [0], error: detail }] });
    expect([op?.results, fixture.stream.isCancelled]).to.deep.equal([['PROTOCOL indefinite'], true]);
    await fixture.idle();
  });

  it('frees the in-flight slot of a frame on its first partial reply', async () => {
    for (let turn = 0; turn < FRAMES_IN_FLIGHT + 1; turn++) {
      fixture.send(2);
      await fixture.clock.elapse(HOLD_MAX_MS);
    }
    fixture.stream.reply({ id: fixture.idOf(0), places: [1], seqs: [7n] });
    await fixture.turn();
    expect(fixture.sizes).to.have.length(FRAMES_IN_FLIGHT + 1);
  });

  it('keeps sending while thousands of acknowledged frames wait at the server', async () => {
    for (let at = 0; at < 1_500; at++) {
      fixture.send(1);
      await fixture.turn();
      fixture.stream.reply({ id: fixture.stream.frames[at]!.id });
    }
    const [other] = fixture.send(1);
    await fixture.turn();
    fixture.answer(1_500, 6n);
    expect(other?.results).to.deep.equal(['7']);
    expect(fixture.frames.slice(0, 2).map(({ acknowledge }) => acknowledge === true)).to.deep.equal([true, false]);
    await fixture.idle();
  });

  it('fails the stream if a frame is acknowledged twice', async () => {
    const [op] = fixture.send(1);
    for (const expected of [[], ['PROTOCOL indefinite']]) {
      await fixture.turn();
      fixture.stream.reply({ id: fixture.idOf(0) });
      expect(op?.results).to.deep.equal(expected);
    }
    await fixture.idle();
  });

  it('processes one reply per turn', async () => {
    const [one] = fixture.send(1);
    await fixture.clock.elapse(HOLD_MAX_MS);
    const [two] = fixture.send(1);
    await fixture.turn();
    fixture.answer(0);
    fixture.answer(1);
    expect([one?.results.length, two?.results.length]).to.deep.equal([1, 0]);
    await fixture.turn();
    expect(two?.results.length).to.equal(1);
  });

  for (const { title, reply } of [
    { title: 'a frame that was not sent', reply: (id: number) => ({ id: id + 1, seqs: [5n] }) },
    { title: 'an index outside the frame', reply: (id: number) => ({ id, places: [1], seqs: [5n] }) },
    { title: 'a place that was answered before', reply: (id: number) => ({ id, places: [0, 0], seqs: [5n, 6n] }) },
    { title: 'more operations than there are', reply: (id: number) => ({ id, seqs: [5n, 6n] }) },
  ]) {
    it(`cancels and replaces a stream that answers ${title}`, async () => {
      const [op] = fixture.send(1);
      await fixture.turn();
      fixture.stream.reply(reply(fixture.idOf(0)));
      expect(op?.results.at(-1)).to.equal(title === 'a place that was answered before' ? '5' : 'PROTOCOL indefinite');
      expect(fixture.stream.isCancelled).to.equal(true);
      const [next] = fixture.send(1);
      await fixture.turn();
      expect([fixture.streams.length, next?.results]).to.deep.equal([2, []]);
      await fixture.idle();
    });
  }

  it('ignores a late reply on a broken stream, even with the id of a newer frame', async () => {
    fixture.send(1);
    await fixture.turn();
    const former = fixture.stream;
    former.break(new SeqError('UNAVAILABLE', 'gone', { definite: false }));
    const [op] = fixture.send(1);
    await fixture.turn();
    former.reply({ id: fixture.idOf(1), seqs: [3n] });
    await fixture.turn();
    expect(op?.results).to.deep.equal([]);
    await fixture.idle();
  });

  it('fails in-flight calls as indefinite if the stream breaks, and sends queued ones on a new one', async () => {
    const sent = fixture.send(FRAMES_IN_FLIGHT * FLUSH_THRESHOLD_OPS);
    const [inLine] = fixture.send(1);
    fixture.stream.break(new SeqError('UNAVAILABLE', 'gone', { definite: false }));
    expect(new Set(sent.flatMap(({ results }) => results))).to.deep.equal(new Set(['UNAVAILABLE indefinite']));
    await fixture.turn();
    expect([fixture.streams.length, fixture.stream.frames.length, inLine?.results]).to.deep.equal([2, 1, []]);
    await fixture.idle();
  });

  it('cancels the stream with TIMEOUT if a frame is unanswered for ATTEMPT_MAX_MS', async () => {
    const [op] = fixture.send(1);
    await fixture.clock.elapse(ATTEMPT_MAX_MS - 1);
    expect(op?.results).to.deep.equal([]);
    await fixture.clock.elapse(1);
    expect([op?.results, fixture.stream.isCancelled]).to.deep.equal([['TIMEOUT indefinite'], true]);
    await fixture.idle();
  });

  it('waits up to 3 s for its first reply if the process stalled meanwhile', async () => {
    const [op] = fixture.send(1);
    await fixture.turn();
    fixture.clock.stall(1_200);
    await fixture.clock.elapse(1_799);
    expect(op?.results).to.deep.equal([]);
    await fixture.clock.elapse(1);
    expect(op?.results).to.deep.equal(['TIMEOUT indefinite']);
    await fixture.idle();
  });

  it('calls channel.unanswered() on a timeout only if no other frame was answered meanwhile', async () => {
    fixture.send(1);
    await fixture.turn();
    const sentMs = fixture.clock.nowMs();
    await fixture.clock.elapse(HOLD_MAX_MS);
    fixture.send(1);
    await fixture.turn();
    fixture.answer(1);
    await fixture.clock.elapse(ATTEMPT_MAX_MS + SLOW_SERVER_GRACE_MS - HOLD_MAX_MS - 1);
    expect(fixture.streams[0]?.isCancelled, 'a server that answers is only slow').to.equal(false);
    await fixture.clock.elapse(1);
    expect([fixture.streams[0]?.isCancelled, fixture.unanswered]).to.deep.equal([true, []]);
    fixture.send(1);
    await fixture.turn();
    await fixture.clock.elapse(ATTEMPT_MAX_MS);
    expect(fixture.unanswered).to.deep.equal([sentMs + ATTEMPT_MAX_MS + SLOW_SERVER_GRACE_MS]);
    await fixture.idle();
  });

  it('delivers the rest of a reply and keeps the stream after one operation timed out', async () => {
    const late = new TestOps(1, 0, 100);
    fixture.sender.send(late);
    const [other] = fixture.send(1);
    await fixture.turn();
    await fixture.clock.elapse(101);
    fixture.answer(0, 6n);
    expect([late.results, other?.results, fixture.stream.isCancelled]).to.deep.equal([
      ['TIMEOUT indefinite'],
      ['8'],
      false,
    ]);
    await fixture.idle();
  });

  it('discards the late reply to a timed-out frame, and keeps the stream for later calls', async () => {
    const late = new TestOps(1, 0, 100);
    fixture.sender.send(late);
    await fixture.turn();
    await fixture.clock.elapse(101);
    const [next] = fixture.send(1);
    await fixture.turn();
    fixture.answer(0, 6n);
    await fixture.turn();
    fixture.answer(1, 7n);
    expect([late.results, next?.results, fixture.streams.length, fixture.stream.isCancelled]).to.deep.equal([
      ['TIMEOUT indefinite'],
      ['8'],
      1,
      false,
    ]);
    await fixture.idle();
  });

  it('times out in-flight and queued operations individually, without affecting others', async () => {
    const late = new TestOps(1, 0, 100);
    fixture.sender.send(late);
    const [other] = fixture.send(1);
    await fixture.clock.elapse(HOLD_MAX_MS);
    fixture.stream.isFull = true;
    fixture.send(1);
    await fixture.turn();
    const inLine = new TestOps(1, 0, 100);
    fixture.sender.send(inLine);
    await fixture.clock.elapse(101);
    expect([late.results, other?.results, inLine.results]).to.deep.equal([
      ['TIMEOUT indefinite'],
      [],
      ['TIMEOUT definite'],
    ]);
    fixture.stream.reply({ id: fixture.idOf(0), places: [1], seqs: [8n] });
    expect([late.results.length, other?.results]).to.deep.equal([1, ['8']]);
    await fixture.idle();
  });

  it('writes nothing while the stream is full', async () => {
    await fixture.fill();
    fixture.answer(0);
    await fixture.turn();
    fixture.send(1);
    await fixture.clock.elapse(HOLD_MAX_MS);
    expect(fixture.sizes).to.deep.equal([1, 1]);
    fixture.stream.isFull = false;
    fixture.stream.emit('drain');
    expect(fixture.sizes).to.deep.equal([1, 1, 1]);
    await fixture.idle();
  });

  it('writes to a new stream immediately if the old one broke under backpressure', async () => {
    await fixture.fill();
    fixture.stream.break(new SeqError('UNAVAILABLE', 'gone'));
    const [next] = fixture.send(1);
    await fixture.turn();
    fixture.answer(2, 6n);
    expect([fixture.streams.length, next?.results]).to.deep.equal([2, ['7']]);
    await fixture.idle();
  });

  it('keeps isWaiting correct after a partly sent call times out', async () => {
    fixture.sender.send(new TestOps(2 * OPS_PER_FRAME_MAX + 1, 0, 100));
    await fixture.turn();
    await fixture.clock.elapse(100);
    expect(fixture.sender.isWaiting).to.equal(false);
    const [next] = fixture.send(1);
    expect(fixture.sender.isWaiting).to.equal(true);
    fixture.stream.break(new SeqError('UNAVAILABLE', 'gone'));
    await fixture.turn();
    fixture.answer(2, 6n);
    expect(next?.results).to.deep.equal(['7']);
    await fixture.idle();
  });

  it('does not send operations that are already done', async () => {
    const gone = new TestOps(1, 9);
    gone.isDone = true;
    fixture.sender.send(gone);
    fixture.send(1);
    await fixture.turn();
    expect(fixture.frames.map(({ uids }) => uids)).to.deep.equal([[0n]]);
    await fixture.idle();
  });

  it('fails only the queued operations that failQueued() selects', async () => {
    await fixture.fill();
    const [stays, moves] = fixture.send(2);
    fixture.sender.failQueued((idLow) => (idLow === 1 ? new SeqError('NOT_OWNER', 'moved') : undefined));
    expect([stays?.results, moves?.results]).to.deep.equal([[], ['NOT_OWNER definite']]);
    await fixture.idle();
  });

  it('fails queued calls as definite and in-flight calls as indefinite on close()', async () => {
    await fixture.fill();
    const [inLine] = fixture.send(1);
    const [onTheWay] = fixture.first;
    fixture.sender.close(new SeqError('CLOSED', 'closed'));
    expect([onTheWay?.results, inLine?.results]).to.deep.equal([['CLOSED indefinite'], ['CLOSED definite']]);
    await fixture.turn();
    expect([fixture.clock.timerCount, fixture.stream.isCancelled, fixture.sizes.length]).to.deep.equal([0, true, 2]);
    await expectIdle(fixture.sender, fixture.clock);
  });

  it('cancels its stream after retire() once all frames are answered', async () => {
    fixture.send(1);
    await fixture.turn();
    fixture.sender.retire();
    expect(fixture.stream.isCancelled).to.equal(false);
    fixture.answer(0);
    expect(fixture.stream.isCancelled).to.equal(true);
    expect(fixture.clock.timerCount).to.equal(0);
    await expectIdle(fixture.sender, fixture.clock);
  });

  it('closes a retired stream whose last queued call was abandoned', async () => {
    fixture.send(1);
    await fixture.turn();
    const [held] = fixture.send(1);
    await fixture.turn();
    fixture.sender.retire();
    held!.isDone = true;
    fixture.answer(0);
    await fixture.turn();
    expect([fixture.sizes, fixture.stream.isCancelled]).to.deep.equal([[1], true]);
  });
});

class Fixture {
  readonly clock: VirtualClock;
  readonly scheduler: FlushScheduler;
  readonly streams: FakeStream[] = [];
  readonly unanswered: number[] = [];
  readonly sender: OperationStream;
  first: readonly TestOps[] = [];

  /** Every frame is answered by itself from now on. */
  #isServing = false;

  constructor({ strict = false, beside }: { readonly strict?: boolean; readonly beside?: Fixture } = {}) {
    this.clock = beside?.clock ?? new VirtualClock();
    const scheduler = (this.scheduler = beside?.scheduler ?? new FlushScheduler(this.clock));
    const channels = fakeChannels(
      (stream) => {
        stream.onFrame = (frame) => this.#isServing && queueMicrotask(() => stream.answer(frame));
        this.streams.push(stream);
      },
      undefined,
      (sentMs) => this.unanswered.push(sentMs),
    );
    this.sender = new OperationStream({
      channel: () => channels.to('a:1'),
      clock: this.clock,
      handler: HANDLER,
      scheduler,
      strict,
    });
  }

  get stream(): FakeStream {
    return this.streams.at(-1) ?? new FakeStream();
  }

  get frames() {
    return this.streams.flatMap(({ frames }) => frames);
  }

  get sizes(): number[] {
    return this.frames.map(({ uids }) => uids.length);
  }

  idOf(at: number): number {
    return this.frames[at]?.id ?? -1;
  }

  /** Operations on the uids 0, 1 and so on. */
  send(count: number): TestOps[] {
    const ops = Array.from({ length: count }, (_, uid) => new TestOps(1, uid));
    for (const each of ops) this.sender.send(each);
    return ops;
  }

  /** One operation is on the way, and nothing else will go. */
  async fill(): Promise<void> {
    this.first = this.send(1);
    await this.clock.elapse(HOLD_MAX_MS);
    this.stream.isFull = true;
    this.send(1);
    await this.turn();
  }

  answer(at: number, after = 0n): void {
    const frame = this.frames[at];
    if (frame !== undefined) this.stream.answer(frame, after);
  }

  /** One more call is answered, and nothing is left of those before it. */
  async idle(): Promise<void> {
    this.#isServing = true;
    this.stream.isFull = false;
    this.stream.emit('drain');
    const good = new TestOps(1, 0);
    const isAnswered = async (): Promise<void> => {
      this.sender.send(good);
      while (good.results.length === 0) await this.turn();
    };
    await expectIdle(isAnswered, this.sender, this.clock);
    expect(good.results).to.match(/^\d+$/);
  }

  async turn(): Promise<void> {
    await this.clock.settle();
  }
}

const HANDLER: ReplyHandler = {
  watermarks: new HighWatermarks(),
  versions: () => ({ routingVersion: NO_VERSION, heardVersion: NO_VERSION }),
  onReply: () => undefined,
  validate: () => undefined,
  acceptAll: () => true,
  returnCount: () => 0,
  newEpochCount: () => 0,
  refusal: errorFromDetail,
  onFailure: (error) => error,
};

class TestOps implements Ops {
  readonly size: number;
  readonly terms: Ops['terms'];
  deadlineMs = Number.POSITIVE_INFINITY;
  isSent = false;
  readonly #uid: number;
  /** Numbers, or codes. */
  readonly results: string[] = [];
  isDone = false;

  constructor(size: number, uid: number, timeoutMs = Number.POSITIVE_INFINITY) {
    this.size = size;
    this.#uid = uid;
    this.terms = { timeoutMs, floor: undefined };
  }

  idLow(index: number): number {
    return this.#uid + index;
  }

  idHigh(): number {
    return 0;
  }

  count(): number {
    return 1;
  }

  answered(index: number, low: number): void {
    this.#record(index, String(low));
  }

  failed(index: number, error: SeqError): void {
    this.#record(
      index,
      error.code === 'OUT_OF_RANGE' ? error.code : `${error.code} ${error.definite ? '' : 'in'}definite`,
    );
  }

  #record(index: number, what: string): void {
    if (this.results[index] !== undefined) throw new Error(`told twice: ${this.results[index]}, ${what}`);
    this.results[index] = what;
  }
}
