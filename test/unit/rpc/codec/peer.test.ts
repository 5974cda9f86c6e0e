import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { deliverRequest } from '../../../../src/rpc/codec/peer.ts';

const frame = { $case: 'checkpoint', value: { appliedIndex: 7n, stateHash: 'ab' } } as const;

describe('peer frame', () => {
  it('round-trips a frame', () => {
    expect(deliverRequest.verifyAndDecode(deliverRequest.encode({ frame })).frame).to.deep.equal(frame);
  });

  it('fails the checksum on any flipped bit, any truncation and appended bytes', () => {
    const sealed = deliverRequest.encode({ frame });
    for (let bit = 0; bit < sealed.length * 8; bit += 1) {
      const bytes = Buffer.from(sealed);
      bytes[bit >>> 3] = bytes[bit >>> 3]! ^ (1 << (bit & 7));
      refuses(bytes, /checksum/);
    }
    for (let length = 0; length < sealed.length; length += 1) refuses(sealed.subarray(0, length), /checksum/);
    refuses(Buffer.concat([sealed, Buffer.from([0])]), /checksum/);
    refuses(Buffer.concat([sealed, sealed]), /checksum/);
  });

  it('rejects a malformed message with a valid checksum', () => {
    // Field 2, a message of 100 bytes, of which none is there.
    const bytes = deliverRequest.encode({});
    const sealed = resealed(Buffer.concat([Buffer.from([0x12, 100]), bytes]));
    refuses(sealed, /that cannot be decoded/);
  });
});

function refuses(bytes: Buffer, why: RegExp): void {
  expect(() => deliverRequest.verifyAndDecode(bytes))
    .to.throw(SeqError, why)
    .that.satisfies(({ code }: SeqError) => code === 'PROTOCOL');
}

/** The same bytes under the right checksum: the last frame with a checksum of its own gives it. */
function resealed(bytes: Buffer): Buffer {
  try {
    deliverRequest.verifyAndDecode(bytes);
  } catch (error) {
    const right = /it must be (\d+)/.exec(String(error))?.[1];
    const copy = Buffer.from(bytes);
    copy.writeUInt32LE(Number(right), bytes.length - 4);
    return copy;
  }
  return bytes;
}
