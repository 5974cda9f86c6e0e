import { expect } from 'chai';
import { SourceCounters } from '../../../../src/cli/import/counters.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const ADDED = 20_000;

describe('SourceCounters', () => {
  // Runs, far apart, and as the ids of other systems are: multiples of a power of two.
  for (const [what, uidOf] of [
    ['consecutive uids', (at: number) => BigInt(at)],
    ['multiples of 2^22', (at: number) => BigInt(at) << 22n],
    ['up to the last uid', (at: number) => 2n ** 64n - 1n - BigInt(at) * 99_999_999n],
  ] as const) {
    it(`keeps each uid once, in insertion order, with its highest number and row: ${what}`, () => {
      const random = new SeededRandom(7);
      const counters = new SourceCounters();
      const expected = new Map<bigint, { readonly uid: bigint; readonly seq: bigint; readonly row: number }>();
      for (let row = 1; row <= ADDED; row += 1) {
        const counter = { uid: uidOf(random.below(ADDED)), seq: BigInt(random.below(1_000)), row };
        counters.add(counter);
        const known = expected.get(counter.uid);
        if (known === undefined || counter.seq > known.seq) expected.set(counter.uid, counter);
      }
      expect(counters.size).to.equal(expected.size);
      expect([...counters]).to.deep.equal([...expected.values()]);
    });
  }

  it('refuses more keys than fit into its memory, but still updates known ones', () => {
    const counters = new SourceCounters(1_000);
    const add = (at: number) => counters.add({ key: `key-${at}`, seq: 1n, row: at });
    expect(() => Array.from({ length: 100 }, (_, at) => add(at))).to.throw(/more than the 17 counters.*split it/);
    expect(() => add(0)).not.to.throw();
  });

  it('stores the numbers 0 and 2^63-1', () => {
    const counters = new SourceCounters();
    counters.add({ uid: 0n, seq: 0n, row: 1 });
    counters.add({ uid: 1n, seq: 2n ** 63n - 1n, row: 2 });
    expect([...counters].map(({ seq }) => seq)).to.deep.equal([0n, 2n ** 63n - 1n]);
  });
});
