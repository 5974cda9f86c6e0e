import type { ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { expect } from 'chai';
import { RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.js';
import { CallGate, CALLS_OF_ONE_MAX, REQUEST_MAX_MS } from '../../../../src/rpc/server/call-limiter.js';
import { VirtualClock } from '../../virtual-clock.js';

type Listener = Parameters<ServerInterceptingCallInterface['start']>[0];

/** A call as grpc-js brings it, whose request is here at once, or never. */
class FakeCall {
  hasRequest = true;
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
    listener.onReceiveMetadata(undefined as never);
    if (this.hasRequest) listener.onReceiveMessage({});
  }

  sendStatus(status: { readonly code?: unknown }): void {
    this.status = status;
  }

  getConnectionInfo() {
    return { remoteAddress: this.#remoteAddress };
  }

  end(): void {
    this.#listener?.onCancel();
  }
}

describe('CallGate', () => {
  it('leaves room for others when one address has all the calls that it may have', () => {
    const blame = (): void => expect.fail('nobody is to blame');
    const clock = new VirtualClock();
    const gate = gateOf(clock, blame);
    const come = (address: string): FakeCall => begun(gate, new FakeCall(address));
    const calls = Array.from({ length: CALLS_OF_ONE_MAX }, () => come('10.0.0.1'));
    expect(calls.every(({ status }) => status === undefined)).to.equal(true);
    const refused = come('10.0.0.1');
    expect(refused.status).to.include({ code: 8 });
    expect(come('10.0.0.2').status).to.equal(undefined);
    // A refused call is over as any other is.
    for (const call of [refused, calls[0]!]) call.end();
    expect(come('10.0.0.1').status).to.equal(undefined);
    expect(gate.figures).to.include({ openCount: CALLS_OF_ONE_MAX + 1, refusedCount: 1 });
    gate.close();
  });

  it('ends a request that never comes, also after a time in which none was awaited', async () => {
    const clock = new VirtualClock();
    let blameCount = 0;
    const gate = gateOf(clock, () => (blameCount += 1));
    begun(gate, new FakeCall('10.0.0.1'));
    await clock.elapse(5_000);
    const slow = new FakeCall('10.0.0.1');
    slow.hasRequest = false;
    begun(gate, slow);
    await clock.elapse(REQUEST_MAX_MS + 1_000);
    expect([slow.status?.code, blameCount, clock.timerCount]).to.deep.equal([8, 1, 0]);
    gate.close();
  });
});

function gateOf(clock: VirtualClock, blame: () => void): CallGate {
  return new CallGate({
    messageBytesMax: 1_000,
    isPlain: false,
    clock,
    definitions: [RouteServiceService],
    blame,
    authenticator: undefined,
    audit: undefined,
  });
}

function begun(gate: CallGate, call: FakeCall): FakeCall {
  const gated = gate.interceptor(RouteServiceService.getRoute, call as never);
  const nothing = (): void => undefined;
  gated.start({ onReceiveMetadata: nothing, onReceiveMessage: nothing, onReceiveHalfClose: nothing, onCancel: nothing });
  return call;
}
