import { EventEmitter } from 'node:events';
import { expect } from 'chai';
import { deliverResponse } from '../../../../src/rpc/codec/peer.ts';
import type { Transport } from '../../../../src/rpc/transport.ts';
import { OutboundStream } from '../../../../src/store/peer/outbound.ts';
import { PeerStats } from '../../../../src/store/peer/stats.ts';
import { helloOf } from '../../../harness/fixtures/peer.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const ignore = (): void => undefined;

describe('OutboundStream', () => {
  /** Dials a peer whose hello arrives `link.delayMs` after each attempt begins. */
  function dial(delayMs: number) {
    const clock = new VirtualClock();
    const link = { delayMs, calls: [] as EventEmitter[] };
    const duplexStream = (): EventEmitter => {
      const call = new EventEmitter();
      const hello = deliverResponse.encode({ answer: { $case: 'hello', value: helloOf() } });
      link.calls.push(call);
      return Object.assign(call, { write: ignore, cancel: clock.after(link.delayMs, () => call.emit('data', hello)) });
    };
    const stream = new OutboundStream({
      peerId: 2,
      address: 'peer:1',
      hello: helloOf,
      onHello: ignore,
      onRemoved: ignore,
      onLost: ignore,
      stats: new PeerStats({ clock, observe: ignore }),
      clock,
      wire: { channel: () => ({ duplexStream, close: ignore }) } as unknown as Transport,
      random: new SeededRandom(1),
      observe: ignore,
    });
    return { clock, link, stream };
  }

  it('connects if every handshake takes 5 s, and starts with the short timeout afterwards', () => {
    const { clock, link, stream } = dial(5_000);
    clock.advance(13_000);
    expect([stream.isUp, link.calls.length]).to.deep.equal([true, 4]);
    link.calls.at(-1)!.emit('end');
    clock.advance(1_500);
    expect(link.calls).to.have.length(6);
  });

  it('replaces a long attempt when the peer is seen again, but only once', () => {
    const { clock, link, stream } = dial(Infinity);
    clock.advance(9_000);
    link.delayMs = 1_500;
    for (let count = 0; count < 3; count++) {
      stream.onPeerSeen();
      clock.advance(501);
    }
    expect(stream.isUp).to.equal(true);
  });
});
