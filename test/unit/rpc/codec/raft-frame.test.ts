import { expect } from 'chai';
import type { EntryType } from '../../../../src/raft/types.ts';
import { deliverRequest } from '../../../../src/rpc/codec/peer.ts';
import { encodeDeliverFrame, type FramedMessage, raftFromWire } from '../../../../src/rpc/codec/raft.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const FRAMES = 500;
/** Around each length that a varint can have. */
const SIZES = [0, 1, 0x7f, 0x80, 0x3fff, 0x4000, 2 ** 21, 2 ** 28, 2 ** 32 - 1, 2 ** 32, 2 ** 35, 2 ** 42, 2 ** 47];

describe('raft frame', () => {
  it('round-trips messages with numbers of every length', () => {
    const random = new SeededRandom(1);
    for (let count = 0; count < FRAMES; count++) {
      const messages = Array.from({ length: 1 + random.below(4) }, () => steadyMessage(random));
      expect(decoded(encodeDeliverFrame(messages))).to.deep.equal(messages);
    }
  });

  it('copies the data of entries out of the frame', () => {
    const entries = [{ index: 7, term: 4, type: 'normal' as const, data: Buffer.from('seven') }];
    const bytes = encodeDeliverFrame([
      { from: 1, to: 2, term: 9, type: 'append', previousIndex: 6, previousTerm: 4, commitIndex: 3, entries },
    ]);
    const [message] = decoded(bytes);
    bytes.fill(0);
    expect(message).to.have.deep.nested.property('entries[0].data', Buffer.from('seven'));
  });
});

function decoded(bytes: Buffer): FramedMessage[] {
  const { frame } = deliverRequest.verifyAndDecode(bytes);
  return frame?.$case === 'messages' ? frame.value.messages.map(raftFromWire) : [];
}

/** One that obeys the rules; numbers of every length. */
function steadyMessage(random: SeededRandom): FramedMessage {
  const size = (): number => random.pick(SIZES);
  const term = 1 + random.pick(SIZES.slice(0, -1));
  const envelope = { from: Math.max(1, random.pick(SIZES.slice(0, 9))), to: 1 + random.below(300), term };
  switch (random.below(4)) {
    case 0:
      return { ...envelope, type: 'heartbeat', commitIndex: size(), readRound: size() };
    case 1:
      return { ...envelope, type: 'heartbeatReply', readRound: random.chance(0.1) ? Number.MAX_SAFE_INTEGER : size() };
    case 2:
      return {
        ...envelope,
        type: 'appendReply',
        index: size(),
        rejected: random.chance(0.5),
        hintIndex: size(),
        hintTerm: size(),
      };
    default: {
      const previousIndex = size();
      const previousTerm = previousIndex === 0 ? 0 : 1 + random.below(Math.min(term, 2 ** 31));
      return {
        ...envelope,
        type: 'append',
        previousIndex,
        previousTerm,
        commitIndex: size(),
        entries: entriesOf(random, { previousIndex, previousTerm, term }),
      };
    }
  }
}

function entriesOf(
  random: SeededRandom,
  place: { readonly previousIndex: number; readonly previousTerm: number; readonly term: number },
) {
  let { previousTerm: term } = place;
  return Array.from({ length: random.below(6) }, (_, offset) => {
    if (term === 0 || random.chance(0.2)) term = Math.min(place.term, term + 1 + random.below(100));
    const type: EntryType = random.chance(0.2) ? 'confChange' : 'normal';
    return {
      index: place.previousIndex + 1 + offset,
      term,
      type,
      data: Buffer.alloc(random.pick([0, 1, 20, 127, 128, 300]), random.below(256)),
    };
  });
}
