import { crc32 } from 'node:zlib';
import { expect } from 'chai';
import * as fc from 'fast-check';
import { SeqError } from '../../../../src/base/errors.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { CHAIN_START, decodeChunk, encodeChunk } from '../../../../src/store/storage/log-chunk.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';

const entry = fc.record({
  type: fc.constantFrom('normal' as const, 'confChange' as const),
  term: fc.integer({ min: 0, max: 2 ** 48 - 1 }),
  data: fc.uint8Array({ maxLength: 60 }),
});

describe('log chunk encoding', () => {
  it('round-trips the entries, the hash and the previous hash', async () => {
    await fc.assert(
      fc.property(
        fc.array(entry, { minLength: 1, maxLength: 20 }),
        fc.integer({ min: 1, max: 2 ** 48 - 100 }),
        (parts, firstIndex) => {
          const entries = parts.map(({ term, type, data }, offset) => ({
            index: firstIndex + offset,
            term,
            type,
            data,
          }));
          const before = encodeChunk(entriesOf([1]), CHAIN_START).hash;
          const { bytes, hash } = encodeChunk(entries, before);
          const chunk = decodeChunk(bytes, firstIndex);
          expect(chunk.entries).to.deep.equal(entries);
          expect(Buffer.compare(chunk.hash, hash)).to.equal(0);
          expect(Buffer.compare(chunk.previousHash, before)).to.equal(0);
        },
      ),
    );
  });

  // Checks Raft hazard 36.
  it('detects every single flipped bit', () => {
    const { bytes } = encodeChunk(entriesOf([1, 2, 2], 7), CHAIN_START);
    for (let bit = 0; bit < bytes.length * 8; bit += 1) {
      const flipped = Uint8Array.from(bytes);
      flipped[bit >> 3]! ^= 1 << (bit & 7);
      expect(() => decodeChunk(flipped, 7), `bit ${bit}`).to.throw(CorruptionError, 'log chunk 7');
    }
  });

  it('throws CorruptionError for a truncated chunk or trailing bytes', () => {
    const { bytes } = encodeChunk(entriesOf([1, 2, 2], 7), CHAIN_START);
    for (let length = 0; length < bytes.length; length += 1) {
      expect(() => decodeChunk(bytes.slice(0, length), 7), `${length} bytes`).to.throw(CorruptionError);
      expect(() => decodeChunk(bytes.slice(length + 1), 7), `without ${length + 1}`).to.throw(CorruptionError);
    }
    expect(() => decodeChunk(Buffer.concat([bytes, Buffer.alloc(1)]), 7)).to.throw(CorruptionError);
  });

  it('detects two flipped bits at random positions', async () => {
    const { bytes } = encodeChunk(entriesOf([1, 2], 7), CHAIN_START);
    const place = fc.nat({ max: bytes.length * 8 - 1 });
    await fc.assert(
      fc.property(place, place, (one, other) => {
        fc.pre(one !== other);
        const flipped = Uint8Array.from(bytes);
        for (const bit of [one, other]) flipped[bit >> 3]! ^= 1 << (bit & 7);
        expect(() => decodeChunk(flipped, 7)).to.throw(CorruptionError);
      }),
      { numRuns: 500 },
    );
  });

  it('throws CorruptionError if the first index is not the expected one', () => {
    const { bytes } = encodeChunk(entriesOf([1], 7), CHAIN_START);
    expect(() => decodeChunk(bytes, 8)).to.throw(CorruptionError, 'says it begins at 7');
  });

  it('reports an unsupported format as a SeqError, not as corruption', () => {
    const bytes = Buffer.from(encodeChunk(entriesOf([1], 7), CHAIN_START).bytes);
    bytes[0] = 1;
    bytes.writeUInt32BE(crc32(bytes.subarray(0, bytes.length - 4)), bytes.length - 4);
    expect(() => decodeChunk(bytes, 7)).to.throw(SeqError, 'log chunk 7 has format 1, this program reads 2');
  });

  it('throws for an entry of an unknown type', () => {
    const unknown = { ...entriesOf([1], 7)[0]!, type: 'other' as 'normal' };
    expect(() => encodeChunk([unknown], CHAIN_START)).to.throw();
  });

  it('produces a different hash for a different previous hash', () => {
    const one = encodeChunk(entriesOf([1], 7), CHAIN_START).hash;
    const other = encodeChunk(entriesOf([1], 7), one).hash;
    expect(Buffer.compare(one, other)).to.not.equal(0);
  });

  it('throws for an empty or non-contiguous list of entries', () => {
    expect(() => encodeChunk([], CHAIN_START)).to.throw('a chunk has entries');
    expect(() => encodeChunk([...entriesOf([1], 1), ...entriesOf([1], 3)], CHAIN_START)).to.throw('contiguous');
  });
});
