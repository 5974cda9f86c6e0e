import { createHash } from 'node:crypto';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { MessageOf } from '../../../../src/raft/message.ts';
import type { Offer } from '../../../../src/rpc/codec/peer.ts';
import { type ReceiveProgress, SnapshotReceiver } from '../../../../src/store/peer/snapshot-receiver.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { bytesOf, snapshotOf } from '../../../harness/fixtures/peer.ts';

const DATA = Buffer.from(bytesOf(1_000));
const offerOf = (change: Partial<Offer> = {}, data: Uint8Array = DATA): Offer => ({
  term: 7,
  at: { index: 90, term: 4 },
  confState: snapshotOf(data).confState,
  totalBytes: data.length,
  sha256: createHash('sha256').update(data).digest(),
  transferId: 'a'.repeat(32),
  ...change,
});

describe('SnapshotReceiver', () => {
  let clock: VirtualClock;
  let received: MessageOf<'snapshot'>[];
  let receiver: SnapshotReceiver;

  beforeEach(() => {
    clock = new VirtualClock();
    received = [];
    receiver = new SnapshotReceiver({
      nodeId: 2,
      receive: (message) => received.push(message),
      bytesMax: 2_500,
      clock,
      observe: () => undefined,
    });
  });

  const take = (from: number, at: number, to: number): ReceiveProgress =>
    receiver.take(from, { offsetBytes: BigInt(at), data: DATA.subarray(at, to) });

  it('resumes a transfer, and delivers the complete snapshot with the term of the latest offer', () => {
    expect(receiver.open(1, offerOf())).to.deep.equal({ receivedBytes: 0, isComplete: false });
    expect(take(1, 0, 600)).to.deep.equal({ receivedBytes: 600, isComplete: false });
    expect(receiver.open(1, offerOf({ term: 8, transferId: 'b'.repeat(32) }))).to.deep.equal({
      receivedBytes: 600,
      isComplete: false,
    });
    expect(received).to.deep.equal([]);
    expect(take(1, 600, 1_000)).to.deep.equal({ receivedBytes: 1_000, isComplete: true });
    const snapshot = { index: 90, term: 4, confState: snapshotOf(DATA).confState, data: DATA };
    expect(received).to.deep.equal([{ type: 'snapshot', from: 1, to: 2, term: 8, snapshot }]);
    expect(clock.timerCount, 'nothing is left behind').to.equal(0);
  });

  it('delivers a repeated snapshot only if it has a new transferId', () => {
    for (const transferId of ['a', 'a', 'b']) {
      const { receivedBytes } = receiver.open(1, offerOf({ transferId: transferId.repeat(32) }));
      if (receivedBytes === 0) take(1, 0, 1_000);
    }
    expect(received.length).to.equal(2);
  });

  const others: readonly (readonly [string, Partial<Offer>])[] = [
    ['of another index', { at: { index: 91, term: 4 } }],
    ['of another term', { at: { index: 90, term: 5 } }],
    ['of another length', { totalBytes: 999 }],
    ['with another sha256', { sha256: Buffer.alloc(32, 1) }],
  ];
  for (const [name, change] of others) {
    it(`restarts at byte 0 for a snapshot ${name}`, () => {
      receiver.open(1, offerOf());
      take(1, 0, 600);
      expect(receiver.open(1, offerOf(change)).receivedBytes).to.equal(0);
    });
  }

  it('keeps concurrent transfers from two senders separate', () => {
    receiver.open(1, offerOf());
    take(1, 0, 600);
    receiver.open(3, offerOf());
    take(3, 0, 1_000);
    take(1, 600, 1_000);
    expect(received.map(({ from }) => from)).to.deep.equal([3, 1]);
  });

  it('discards a partial snapshot after 60 s of inactivity', () => {
    receiver.open(1, offerOf());
    clock.advance(59_999);
    take(1, 0, 600);
    clock.advance(59_999);
    expect(receiver.open(1, offerOf()).receivedBytes).to.equal(600);
    clock.advance(60_000);
    refuses(() => take(1, 600, 1_000), 'UNAVAILABLE', 'was discarded');
    expect(receiver.open(1, offerOf()).receivedBytes).to.equal(0);
  });

  it('rejects an offer beyond bytesMax unless it can evict transfers of earlier terms', () => {
    refuses(() => receiver.open(1, offerOf({ totalBytes: 2_501 })), 'RESOURCE_EXHAUSTED', 'at most 2500 bytes');
    receiver.open(1, offerOf());
    receiver.open(3, offerOf({ term: 8 }));
    refuses(() => receiver.open(4, offerOf({ term: 7 })), 'RESOURCE_EXHAUSTED', 'on top of 2000');
    receiver.open(4, offerOf({ term: 8 }));
    refuses(() => take(1, 0, 600), 'UNAVAILABLE', 'was discarded');
    take(3, 0, 600);
    take(4, 0, 600);
  });

  it('throws PROTOCOL and discards the snapshot on a sha256 mismatch', () => {
    receiver.open(1, offerOf({ sha256: Buffer.alloc(32, 1) }));
    refuses(() => take(1, 0, 1_000), 'PROTOCOL', 'does not have the sha256');
    expect(received).to.deep.equal([]);
    refuses(() => take(1, 0, 1_000), 'UNAVAILABLE', 'was discarded');
  });

  it('leaves no timer behind when it is closed', () => {
    receiver.open(1, offerOf());
    receiver.open(3, offerOf());
    receiver.close();
    expect(clock.timerCount).to.equal(0);
  });
});

function refuses(act: () => unknown, code: SeqError['code'], why: string): void {
  expect(act)
    .to.throw(SeqError, why)
    .that.satisfies((error: SeqError) => error.code === code);
}
