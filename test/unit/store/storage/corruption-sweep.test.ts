import { expect } from 'chai';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { violation } from '../../../harness/violation.ts';
import { type Corruption, CorruptionFixture, flipOf, tell } from './corruption-fixture.ts';

/** Flipped bits in each kind of file: in small ones every bit, some more than once. */
const FLIPS = 1_000;

/** Of the marker; used: up to the crc, included. */
const SLOT_BYTES = 512;
const SLOT_USED_BYTES = 46;

const SECTOR_BYTES = 512;

const KINDS: readonly { readonly name: string; readonly files: RegExp }[] = [
  { name: 'LevelDB log', files: /^db\/\d+\.log$/ },
  { name: 'LevelDB table', files: /^db\/\d+\.ldb$/ },
  { name: 'LevelDB MANIFEST', files: /^db\/MANIFEST-\d+$/ },
  { name: 'LevelDB CURRENT', files: /^db\/CURRENT$/ },
  { name: 'marker', files: /^marker$/ },
  { name: 'identity.json', files: /^identity\.json$/ },
];

describe('a corrupt data directory', function () {
  this.timeout(300_000);
  let fixture: CorruptionFixture;

  before(async () => {
    fixture = await CorruptionFixture.make();
  });

  after(() => fixture.remove());

  it('control case: an undamaged copy loses no acknowledged write', async () => {
    const tally = await fixture.sweep([{ what: 'nothing', files: new Map() }]);
    expect(tally.silent, violation('an acknowledged write was lost')).to.deep.equal([]);
    expect(tally).to.deep.equal({ detected: 0, crashed: 0, harmless: 1, silent: [] });
  });

  for (const { name, files } of KINDS) {
    // Checks Raft hazard 36.
    it(`with one flipped bit in ${name} is rejected or loses no acknowledged write`, async () => {
      const random = new SeededRandom(7);
      const bits = fixture
        .filesLike(files)
        .flatMap((file) => Array.from({ length: fixture.bytesOf(file).length * 8 }, (_, bit) => ({ file, bit })));
      expect(bits.length).to.be.greaterThan(0);
      const chosen =
        bits.length > 1.5 * FLIPS
          ? Array.from({ length: FLIPS }, () => random.pick(bits))
          : Array.from({ length: Math.max(FLIPS, bits.length) }, (_, at) => bits[at % bits.length]!);
      const tally = await fixture.sweep(chosen.map(({ file, bit }) => flipOf(fixture, file, bit)));
      // The marker has two slots, and may lag by one.
      tell(tally, `${chosen.length} flipped bits in ${name}`, { isRedundant: name === 'marker' });
    });
  }

  it('with a flipped bit in both slots of the marker is refused', async () => {
    const bits = Array.from({ length: SLOT_USED_BYTES * 8 }, (_, bit) => bit);
    const damages = bits.map((bit): Corruption => {
      const bytes = fixture.bytesOf('marker');
      for (const at of [0, SLOT_BYTES]) bytes[at + (bit >> 3)]! ^= 1 << (bit & 7);
      return { what: `bit ${bit} of both slots`, files: new Map([['marker', bytes]]) };
    });
    const tally = await fixture.sweep(damages);
    tell(tally, `${damages.length} bits flipped in both slots of the marker`);
    expect(tally.harmless).to.equal(0);
  });

  it('with a database that is older than its marker is refused', async () => {
    const isOfDatabase = ([name]: readonly [string, unknown]): boolean => name.startsWith('db/');
    const damages = fixture.earlier.map((image, age): Corruption => {
      const gone = [...fixture.image].filter(isOfDatabase).map(([name]) => [name, undefined] as const);
      return {
        what: `database of life ${age}`,
        files: new Map<string, Uint8Array | undefined>([...gone, ...[...image].filter(isOfDatabase)]),
      };
    });
    const tally = await fixture.sweep(damages);
    tell(tally, `${damages.length} old copies of the database`);
    expect(tally.detected).to.equal(damages.length);
  });

  it('with an outdated marker opens and loses no acknowledged write', async () => {
    const tally = await fixture.sweep(
      fixture.earlier.map((image, age) => ({
        what: `marker of life ${age}`,
        files: new Map([['marker', image.get('marker')]]),
      })),
    );
    expect(tally.silent, violation('an acknowledged write was lost')).to.deep.equal([]);
    expect(tally).to.deep.equal({ detected: 0, crashed: 0, harmless: fixture.earlier.length, silent: [] });
  });

  it('with a truncated file is refused or loses no acknowledged write', async () => {
    const random = new SeededRandom(8);
    const damages = [...fixture.image.keys()].flatMap((name) => {
      const { length } = fixture.bytesOf(name);
      const lengths = [0, 1, length - 1, length >> 1, ...Array.from({ length: 36 }, () => random.below(length))];
      return lengths.map(
        (kept): Corruption => ({
          what: `${name} cut to ${kept} bytes`,
          files: new Map([[name, fixture.bytesOf(name).subarray(0, kept)]]),
        }),
      );
    });
    tell(await fixture.sweep(damages), `${damages.length} truncated files`);
  });

  it('with a partly zeroed file is refused or loses no acknowledged write', async () => {
    const random = new SeededRandom(9);
    const names = [...fixture.image.keys()];
    const damages = Array.from({ length: 300 }, (): Corruption => {
      const name = random.pick(names);
      const bytes = fixture.bytesOf(name);
      const from = random.below(bytes.length);
      const to = Math.min(bytes.length, from + random.pick([16, 512, 4096]));
      return { what: `bytes ${from} to ${to} of ${name} zeroed`, files: new Map([[name, bytes.fill(0, from, to)]]) };
    });
    tell(await fixture.sweep(damages), `${damages.length} zeroed stretches`);
  });

  it('with any one sector zeroed is refused or loses no acknowledged write', async () => {
    const damages = [...fixture.image].flatMap(([name, { length }]) =>
      Array.from({ length: Math.ceil(length / SECTOR_BYTES) }, (_, sector): Corruption => {
        const bytes = fixture
          .bytesOf(name)
          .fill(0, sector * SECTOR_BYTES, Math.min(length, (sector + 1) * SECTOR_BYTES));
        return { what: `sector ${sector} of ${name} zeroed`, files: new Map([[name, bytes]]) };
      }),
    );
    tell(await fixture.sweep(damages), `${damages.length} zeroed sectors`);
  });

  it('with any one file missing is refused or loses no acknowledged write', async () => {
    const names = [...fixture.image.keys()];
    const tally = await fixture.sweep(
      names.map((name) => ({ what: `${name} gone`, files: new Map([[name, undefined]]) })),
    );
    tell(tally, `${names.length} files gone, one at a time`);
    // What a compaction has left behind is no part of the database any more.
    expect(tally.detected + tally.crashed).to.be.at.least(6);
    expect(tally.silent).to.deep.equal([]);
  });

  it('with all files of any one kind zeroed is refused', async () => {
    for (const { name, files } of KINDS) {
      const zeroed = new Map(fixture.filesLike(files).map((file) => [file, fixture.bytesOf(file).fill(0)]));
      const tally = await fixture.sweep([{ what: `all of ${name} zeroed`, files: zeroed }]);
      expect(tally.silent, violation('an acknowledged write was lost')).to.deep.equal([]);
      expect(tally.harmless, name).to.equal(0);
    }
  });
});
