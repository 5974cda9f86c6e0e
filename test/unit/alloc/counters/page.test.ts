import { BinaryWriter } from '@bufbuild/protobuf/wire';
import { expect } from 'chai';
import {
  checkPage,
  decodePage,
  KEY_PAGES,
  NARROW_MAX,
  PAGE_BYTES_MAX,
  slotCountOf,
  SLOTS_PER_PAGE,
  UID_PAGES,
} from '../../../../src/alloc/counters/page.ts';
import { SEQ_MAX } from '../../../../src/model/ids.ts';
import { encodedPage } from '../../../harness/encoded-page.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const narrow = (...distances: number[]): Uint32Array => {
  const page = new Uint32Array(SLOTS_PER_PAGE);
  page.set(distances);
  return page;
};
const wide = (...distances: bigint[]): BigUint64Array => {
  const page = new BigUint64Array(SLOTS_PER_PAGE);
  page.set(distances);
  return page;
};
const decoded = (bytes: Uint8Array, format = UID_PAGES): Map<number, bigint> => {
  const columns = decodePage(bytes, format);
  return new Map(Array.from({ length: columns.count }, (_, at) => [columns.slots[at]!, columns.distanceAt(at)]));
};
const EDGES = [
  0n,
  1n,
  127n,
  128n,
  16_383n,
  16_384n,
  2n ** 31n,
  2n ** 32n - 1n,
  2n ** 32n,
  2n ** 53n - 1n,
  2n ** 53n,
  2n ** 53n + 1n,
  2n ** 62n,
  SEQ_MAX,
];

describe('an encoded counter page', () => {
  it('round-trips boundary values from 0 to SEQ_MAX', () => {
    for (let last = 0; last < EDGES.length; last++) {
      const distances = EDGES.slice(0, last + 1);
      const most = EDGES[last] ?? 0n;
      const page = most > NARROW_MAX ? wide(...distances) : narrow(...distances.map(Number));
      const bytes = encodedPage(page);
      expect([...decoded(bytes)]).to.deep.equal([...distances.entries()].slice(1));
      expect(checkPage(bytes, SLOTS_PER_PAGE)).to.deep.equal({ distanceMax: most, counterCount: last });
    }
  });

  it('writes the varints of protobuf, whatever their length', () => {
    const distances = Array.from({ length: 63 }, (_, bits) => 0x5a3c_96e1_d2b4_78f1n >> BigInt(bits));
    const bytes = distances.reduce((writer, distance) => writer.uint64(distance), new BinaryWriter()).finish();
    expect([...encodedPage(distances)]).to.deep.equal([...bytes]);
    expect([...decoded(bytes).values()]).to.deep.equal(distances);
  });

  it('reports its largest counter, wherever that stands', () => {
    for (const first of EDGES)
      for (const second of EDGES)
        expect(checkPage(encodedPage([first, second]), 2).distanceMax).to.equal(first > second ? first : second);
  });

  it('leaves trailing defaults out', () => {
    expect([...encodedPage(narrow(0, 3))]).to.deep.equal([0, 3]);
    expect([...encodedPage(wide(0n, 3n))]).to.deep.equal([0, 3]);
    expect(encodedPage(narrow()).length).to.equal(0);
  });

  it('is canonical: any bytes that checkPage accepts re-encode identically', () => {
    const random = new SeededRandom(1);
    let taken = 0;
    for (let round = 0; round < 20_000; round++) {
      const bytes = Uint8Array.from({ length: random.below(6) }, () => random.pick([0, 1, 2, 0x7f, 0x80, 0x81, 0xff]));
      const format = random.pick([UID_PAGES, KEY_PAGES]);
      try {
        checkPage(bytes, format.slotsPerPage, format);
      } catch {
        continue;
      }
      taken += 1;
      expect([...encodedPage(decoded(bytes, format), format)]).to.deep.equal([...bytes]);
    }
    expect(taken).to.be.greaterThan(1000);
  });

  const bad: [string, number[], number][] = [
    ['more counters than slots', [1, 1, 1], 2],
    ['more bytes than slots can take', Array.from({ length: 19 }, () => 1), 2],
    ['a trailing default', [1, 0], 2],
    ['a truncated varint', [1, 0x80], 2],
    ['a counter of ten bytes', [...Array.from({ length: 9 }, () => 0x80), 1], 2],
    ['a non-minimal varint', [0x81, 0x00, 1], 3],
  ];
  for (const [what, bytes, slotCount] of bad) {
    it(`is rejected with PROTOCOL if it has ${what}`, () => {
      expect(() => checkPage(Uint8Array.from(bytes), slotCount))
        .to.throw()
        .with.property('code', 'PROTOCOL');
    });
  }

  it('of keys counts the skipped slots instead of writing a zero for each', () => {
    const distances = new Map([
      [0, 5],
      [1, 6],
      [302, 128],
    ]);
    expect([...encodedPage(distances, KEY_PAGES)]).to.deep.equal([0, 5, 0, 6, 0xac, 2, 0x80, 1]);
  });

  it('of keys holds the largest counter in every slot', () => {
    const bytes = encodedPage(new BigUint64Array(KEY_PAGES.slotsPerPage).fill(SEQ_MAX), KEY_PAGES);
    expect([bytes.length, checkPage(bytes, KEY_PAGES.slotsPerPage, KEY_PAGES).distanceMax]).to.deep.equal([
      163_840,
      SEQ_MAX,
    ]);
  });

  const badKeys: [string, number[]][] = [
    ['a counter beyond its last slot', [9, 1, 0, 1]],
    ['a skip without a counter', [0, 1, 3]],
    ['a counter at the default', [0, 0, 0, 1]],
    ['a skip beyond 2^53', [...Array.from({ length: 8 }, () => 0xff), 0x7f, 1]],
  ];
  for (const [what, bytes] of badKeys) {
    it(`of keys is rejected with PROTOCOL if it has ${what}`, () => {
      expect(() => checkPage(Uint8Array.from(bytes), 10, KEY_PAGES))
        .to.throw()
        .with.property('code', 'PROTOCOL');
    });
  }

  it('is never longer than PAGE_BYTES_MAX', () => {
    const values = new BigUint64Array(SLOTS_PER_PAGE).fill(SEQ_MAX);
    expect(encodedPage(values).length).to.equal(PAGE_BYTES_MAX);
  });

  it('has 1,024 slots, or the remainder at the end of a section', () => {
    expect([0, 1, 2, 3].map((number) => slotCountOf({ uidCount: 2500, page: number }))).to.deep.equal([
      1024, 1024, 452, 0,
    ]);
  });
});
