import { EventEmitter } from 'node:events';
import { constants, type Http2Server, type ServerHttp2Session } from 'node:http2';
import { expect } from 'chai';
import { FairQueue } from '../../../../src/base/scheduler.ts';
import { LONG_POLL_PATHS } from '../../../../src/rpc/server/call-limiter.ts';
import {
  ADDED_CALLS_MAX,
  ADDED_CALLS_REVIEW_MS,
  CALLS_PER_CONNECTION_MAX,
  limitConcurrentCalls,
} from '../../../../src/rpc/server/http2-layer.ts';
import { CALLS_TURN_MS, CALLS_WAITING_MAX, guardStreams } from '../../../../src/rpc/server/http2-layer.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

/** As Node tells of a call. */
class FakeCall extends EventEmitter {
  closed = false;
  readonly destroyed = false;
  code: number | undefined;
  readonly session: { readonly socket: { readonly remoteAddress: string; readonly remotePort: number } };

  constructor(remoteAddress = '10.0.0.1') {
    super();
    this.session = { socket: { remoteAddress, remotePort: 7 } };
  }

  close(code: number): void {
    this.closed = true;
    this.code = code;
  }
}

/** A connection whose client acknowledges each limit at once and keeps to it. */
class FakeSession extends EventEmitter {
  readonly destroyed = false;
  readonly polls: FakeCall[] = [];
  limit = CALLS_PER_CONNECTION_MAX;

  settings({ maxConcurrentStreams }: { readonly maxConcurrentStreams: number }, onAcknowledged: () => void): void {
    this.limit = maxConcurrentStreams;
    onAcknowledged();
  }

  pollUntilFull(): void {
    while (this.polls.length < this.limit) {
      const poll = new FakeCall();
      this.polls.push(poll);
      this.emit('stream', poll, { ':path': LONG_POLL_PATHS[0] });
    }
  }
}

describe('limitConcurrentCalls', () => {
  it('reassigns the extra streams of finished long polls to another connection of the address', () => {
    const clock = new VirtualClock();
    const addedByAddress = new Map<string, number>();
    const [first, second] = [new FakeSession(), new FakeSession()];
    for (const session of [first, second]) {
      limitConcurrentCalls(session as unknown as ServerHttp2Session, {
        clock,
        from: '10.0.0.1',
        addedByAddress,
        isCrowded: false,
      });
      session.pollUntilFull();
    }
    const addedAfterReview = (): number[] => {
      clock.advance(ADDED_CALLS_REVIEW_MS);
      return [first, second].map(({ limit }) => limit - CALLS_PER_CONNECTION_MAX);
    };
    expect(addedAfterReview()).to.deep.equal([ADDED_CALLS_MAX, 0]);
    for (const poll of first.polls.splice(1)) poll.emit('close');
    expect(addedAfterReview(), 'the client may poll again').to.deep.equal([ADDED_CALLS_MAX, 0]);
    expect(addedAfterReview()).to.deep.equal([1, second.polls.length]);
    for (const session of [first, second]) session.emit('close');
    expect([addedByAddress.size, clock.timerCount]).to.deep.equal([0, 0]);
  });
});

describe('guardStreams', () => {
  /** What it takes to begin one, in ms. */
  const BEGIN_MS = 0.9;
  let clock: VirtualClock;
  let server: EventEmitter;
  let begun: FakeCall[];
  let takenBack: unknown[];

  beforeEach(() => {
    clock = new VirtualClock();
    server = new EventEmitter();
    begun = [];
    takenBack = [];
    server.on('stream', (call: FakeCall) => {
      begun.push(call);
      clock.stall(BEGIN_MS);
    });
    const queue = new FairQueue(clock, { msPerTurn: CALLS_TURN_MS });
    guardStreams(server as Http2Server, {
      clock,
      queue,
      tryServe: () => false,
      onStreamReset: (end) => takenBack.push(end),
      onFault: () => expect.fail('no call has oversized headers'),
    });
  });

  const come = (count: number, address?: string): FakeCall[] =>
    Array.from({ length: count }, () => {
      const call = new FakeCall(address);
      server.emit('stream', call, {}, 0, []);
      return call;
    });

  it('starts a few calls per event loop turn, alternating between addresses', () => {
    const many = come(100);
    const [other] = come(1, '10.0.0.2');
    expect(begun).to.deep.equal(many.slice(0, 3));
    let ofFirstTurn = 0;
    clock.defer(() => (ofFirstTurn = begun.length));
    clock.flushDeferred();
    expect(ofFirstTurn).to.be.within(4, 6);
    expect(begun.indexOf(other!)).to.be.below(6);
    expect(begun).to.have.length(101);
  });

  it('skips a call that was reset while queued, and reports it to onStreamReset', () => {
    const [, , , waiting] = come(4);
    waiting!.emit('error', new Error('reset'));
    waiting!.closed = true;
    clock.flushDeferred();
    expect(begun).to.have.length(3);
    expect(takenBack).to.deep.equal([{ localAddress: undefined, remoteAddress: '10.0.0.1', remotePort: 7 }]);
  });

  it('closes calls above CALLS_WAITING_MAX with REFUSED_STREAM without starting them', () => {
    const calls = come(3 + CALLS_WAITING_MAX + 2);
    expect(calls.filter(({ code }) => code === constants.NGHTTP2_REFUSED_STREAM)).to.deep.equal(calls.slice(-2));
    clock.flushDeferred();
    expect(begun).to.have.length(3 + CALLS_WAITING_MAX);
  });
});
