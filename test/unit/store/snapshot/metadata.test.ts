import { expect } from 'chai';
import { decodeHeader, metadataFromWire, metadataToWire } from '../../../../src/store/snapshot/metadata.ts';
import { titleOf, usedCluster } from './fixture.ts';

describe('snapshot metadata', () => {
  const { data: _, ...metadata } = titleOf(usedCluster(), { growth: { maxSeqPerSecond: 7, observedMs: 60_000 } });

  it('is unchanged by a round trip over the wire', () => {
    expect(metadataFromWire(metadataToWire(metadata))).to.deep.equal(metadata);
  });

  for (const [change, message] of [
    [{ clusterId: 'abc' }, 'a cluster id must be 32 hex digits'],
    [{ routingVersion: undefined }, 'without a version'],
    [{ index: 0n }, 'at index 0'],
    [{ term: 0n }, 'of term 0'],
    [{ totalBytes: 0n }, 'bytes, got 0'],
    [{ totalBytes: 2n ** 32n }, 'bytes, got 4294967296'],
    [{ stateHash: 'xyz' }, 'a state hash must be hex digits'],
    [{ sha256: Buffer.alloc(31) }, 'a sha256 of 31 bytes'],
  ] as const) {
    it(`is rejected with PROTOCOL if ${Object.keys(change).join()} is invalid (${message})`, () => {
      expect(() => metadataFromWire({ ...metadataToWire(metadata), ...change }))
        .to.throw(message)
        .with.property('code', 'PROTOCOL');
    });
  }

  it('is not decoded from a header that is not JSON or lacks fields', () => {
    for (const text of ['{"index":', 'null', '{}']) expect(decodeHeader(Buffer.from(text)), text).to.equal(undefined);
  });
});
