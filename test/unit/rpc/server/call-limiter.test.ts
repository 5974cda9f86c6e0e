import { Metadata, type ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { expect } from 'chai';
import { RouteServiceService, SeqServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import {
  CallLimiter,
  CALLS_PER_ADDRESS_MAX,
  CALLS_PER_CROWD_MAX,
  REQUEST_MAX_MS,
} from '../../../../src/rpc/server/call-limiter.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

type Listener = Parameters<ServerInterceptingCallInterface['start']>[0];

/** A call as grpc-js brings it, whose request is here at once, or never. */
class FakeCall {
  hasRequest = true;
  remotePort = 1;
  readonly incomingEncoding = 'identity';
  readonly decoder = { write: () => [] };
  readonly #remoteAddress: string;
  #listener: Listener | undefined;
  status: { readonly code?: unknown } | undefined;

  constructor(remoteAddress: string) {
    this.#remoteAddress = remoteAddress;
  }

  start(listener: Listener): void {
    this.#listener = listener;
    listener.onReceiveMetadata(new Metadata());
    if (this.hasRequest) listener.onReceiveMessage({});
  }

  sendStatus(status: { readonly code?: unknown }): void {
    this.status = status;
  }

  getConnectionInfo() {
    return { remoteAddress: this.#remoteAddress, remotePort: this.remotePort };
  }

  end(): void {
    this.#listener?.onCancel();
  }
}

describe('CallLimiter', () => {
  it('rejects calls above CALLS_PER_ADDRESS_MAX, and still accepts other addresses', () => {
    const penalize = (): void => expect.fail('nobody is to blame');
    const clock = new VirtualClock();
    const limiter = limiterOf(clock, penalize);
    const come = (address: string): FakeCall => begun(limiter, new FakeCall(address));
    const calls = Array.from({ length: CALLS_PER_ADDRESS_MAX }, () => come('10.0.0.1'));
    expect(calls.every(({ status }) => status === undefined)).to.equal(true);
    const refused = come('10.0.0.1');
    expect(refused.status).to.include({ code: 8 });
    expect(come('10.0.0.2').status).to.equal(undefined);
    // A refused call is over as any other is.
    for (const call of [refused, calls[0]!]) call.end();
    expect(come('10.0.0.1').status).to.equal(undefined);
    expect(limiter.stats).to.include({ openCount: CALLS_PER_ADDRESS_MAX + 1, refusedCount: 1 });
    limiter.close();
  });

  it('limits long polls separately from other calls', () => {
    const limiter = limiterOf(new VirtualClock(), () => expect.fail('no call violates the protocol'));
    const polls = Array.from({ length: CALLS_PER_ADDRESS_MAX + 1 }, () =>
      begun(limiter, new FakeCall('10.0.0.1'), SeqServiceService.stable),
    );
    expect(polls.findIndex(({ status }) => status !== undefined)).to.equal(CALLS_PER_ADDRESS_MAX);
    expect(begun(limiter, new FakeCall('10.0.0.1')).status).to.equal(undefined);
    limiter.close();
  });

  it('allows an address one call per connection up to CALLS_PER_CROWD_MAX, and still accepts others', () => {
    const limiter = limiterOf(new VirtualClock(), () => expect.fail('nobody is to blame'));
    const come = (remotePort: number): FakeCall =>
      begun(limiter, Object.assign(new FakeCall('10.0.0.1'), { remotePort }));
    const calls = Array.from({ length: CALLS_PER_CROWD_MAX + 1 }, (_, at) => come(at + 1));
    expect(calls.findIndex(({ status }) => status !== undefined)).to.equal(CALLS_PER_CROWD_MAX);
    expect(begun(limiter, new FakeCall('10.0.0.2')).status).to.equal(undefined);
    for (const call of calls) call.end();
    // Connections that have ended earn no further calls.
    const onOne = Array.from({ length: CALLS_PER_ADDRESS_MAX + 1 }, () => come(1));
    expect(onOne.findIndex(({ status }) => status !== undefined)).to.equal(CALLS_PER_ADDRESS_MAX);
    limiter.close();
  });

  it('ends a call without a request after REQUEST_MAX_MS, even after an idle period', async () => {
    const clock = new VirtualClock();
    let penaltyCount = 0;
    const limiter = limiterOf(clock, () => (penaltyCount += 1));
    begun(limiter, new FakeCall('10.0.0.1'));
    await clock.elapse(5_000);
    const slow = new FakeCall('10.0.0.1');
    slow.hasRequest = false;
    begun(limiter, slow);
    await clock.elapse(REQUEST_MAX_MS + 1_000);
    expect([slow.status?.code, penaltyCount, clock.timerCount]).to.deep.equal([8, 1, 0]);
    limiter.close();
  });
});

function limiterOf(clock: VirtualClock, penalize: () => void): CallLimiter {
  return new CallLimiter({
    messageBytesMax: 1_000,
    clock,
    definitions: [RouteServiceService],
    listener: { penalize, noteReset: penalize },
    authenticator: undefined,
    audit: undefined,
  });
}

function begun(
  limiter: CallLimiter,
  call: FakeCall,
  method: Parameters<CallLimiter['interceptor']>[0] = RouteServiceService.getRoute,
): FakeCall {
  const gated = limiter.interceptor(method, call as never);
  const nothing = (): void => undefined;
  gated.start({
    onReceiveMetadata: nothing,
    onReceiveMessage: nothing,
    onReceiveHalfClose: nothing,
    onCancel: nothing,
  });
  return call;
}
