import { isUtf8 } from 'node:buffer';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { locate } from '../../../src/model/geometry.ts';
import { toSectionId, toUid } from '../../../src/model/ids.ts';
import * as keys from '../../../src/model/keys.ts';

const BYTES = Uint8Array.from({ length: 64 }, (_, at) => at);
const SECRET = BYTES.slice(0, 16);
const geometry = { firstUid: 0n, lastUid: 94n, uidsPerSection: 10 };
/** The low 32 bits of SipHash-2-4's reference vectors: the key is 00..0f, and message n is the n bytes from 00 on. */
const VECTORS = [
  0xdd0e0e31, 0x93dc67fd, 0xd9a94f5a, 0xd7fb7e2d, 0x277187b7, 0xcd99a68d, 0x58fee3ce, 0x8b01d137, 0x9a932462,
  0x0ba9e4b0, 0x94ddb9f3, 0x226bada7, 0x860ee5fb, 0xc0843d90, 0x8e7af2ee, 0x49be45e5, 0x57c29bdb, 0x2cbe4794,
  0x968dd39c, 0xa77961bd, 0x1aa2ee98, 0x2e3b67c7, 0xe3a33e88, 0xcd5ccec8, 0xf649af94, 0x8a85b8ea, 0x5bbb15f3,
  0x076bcfad, 0xa71dc9a5, 0x87956571, 0x5c49ef28, 0xd841c342, 0x72f27cce, 0xf95978e3, 0xbb051238, 0x0fa197ae,
  0x0815a3b4, 0x29623981, 0x9ef40c4d, 0x6a33735c, 0x5304a7d0, 0xfc585992, 0x9bc215a9, 0xf3792b95, 0xe4f21df2,
  0x19755787, 0xf56ca510, 0x5c0975eb, 0x9ecba951, 0xfcadaf96, 0x9752fe72, 0xb245165a, 0x8ecb74b2, 0x20b49b6f,
  0xa3b2ecea, 0x3ca42499, 0x3a8d83bd, 0x322a1a0b, 0xa3795013, 0x46282b93, 0x5c5f91e1, 0x5c9625f3, 0x8ef25f57,
  0xeb064572,
];

describe('keys', () => {
  it('writeText encodes UTF-8, and throws instead of truncating if the buffer is too small', () => {
    for (const key of ['a', '\0\x7f', 'ab\x80', 'é-ada', 'inbox/🙂', 'x'.repeat(48), 'x'.repeat(49)]) {
      const target = Buffer.alloc(3 + Buffer.byteLength(key));
      expect(target.subarray(3, keys.writeText(key, target, 3))).to.deep.equal(Buffer.from(key));
      expect(() => keys.writeText(key, target, 4)).to.throw('a text fits');
    }
  });

  // Checks rule 46.
  it('sipHashLow matches the SipHash-2-4 reference vectors, also at a buffer offset', () => {
    const padded = Uint8Array.of(0xff, 0xff, 0xff, ...BYTES);
    expect(VECTORS.map((_, size) => keys.sipHashLow(SECRET, padded, 3, 3 + size) >>> 0)).to.deep.equal(VECTORS);
    expect(keys.sipHashLow(Buffer.alloc(16, 0xfe), Buffer.alloc(511, 0xf3), 0, 511) >>> 0).to.equal(0x89cb5a21);
  });

  // Checks rule 46.
  it('locateKey derives the slot from the secret, in a section after the uid sections', () => {
    const key = BYTES.slice(0, 7);
    // The hash of this key is 0x8b01d137, which is 2332152119.
    expect(keys.locateKey({ geometry, keySlots: keys.makeKeySlots(1000, SECRET) }, key)).to.deep.equal({
      keySlot: 119,
      section: 17,
      slot: 7,
    });
    expect(keys.keySlotOf(keys.makeKeySlots(1000, BYTES.slice(1, 17)), key)).not.to.equal(119);
  });

  it('locateKey throws if the set has no key slots or they are retired', () => {
    const keySlots = { ...keys.makeKeySlots(1000, SECRET), isRetired: true } as const;
    expect(() => keys.locateKey({ geometry }, BYTES)).to.throw(SeqError, 'seqctl keys enable');
    expect(() => keys.locateKey({ geometry, keySlots }, BYTES)).to.throw(SeqError, 'home set');
  });

  it('must be 1 to 512 bytes of well-formed Unicode, and are not normalised', () => {
    for (const key of ['\0', '42', 'e\u0301', '\u00e9', '\ufeffa', 'a'.repeat(512), '\u{1f600}'.repeat(128)])
      expect(keys.encodeKey(key).toString()).to.equal(key);
    for (const key of ['', 'a'.repeat(513), '\u20ac'.repeat(171), '\ud800', 'a\udc00', 42, undefined])
      expect(() => keys.parseKey(key)).to.throw(SeqError, 'a key must');
    for (const size of [0, 513])
      expect(() => keys.checkKeyBytes(new Uint8Array(size))).to.throw(SeqError, `got ${size}`);
  });

  it('checkKeyBytes accepts only valid UTF-8', () => {
    const leads = [0x7f, 0x80, 0xc1, 0xc2, 0xdf, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5];
    const samples = leads.flatMap((lead) =>
      [0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0].map((second) => Buffer.of(0xff, lead, second, 0x80, 0xbf)),
    );
    for (const bytes of samples) {
      for (const to of [2, 3, 4, 5]) {
        const check = expect(() => keys.checkKeyBytes(bytes, 1, to), bytes.toString('hex', 1, to));
        (isUtf8(bytes.subarray(1, to)) ? check.not : check).to.throw();
      }
    }
  });

  it('have at most 256 sections, of which the last may be short', () => {
    expect(
      [1, 17, 4097, 2 ** 26, 2 ** 31].map((count) => keys.keySectionCountOf(keys.makeKeySlots(count, SECRET))),
    ).to.deep.equal([1, 2, 241, 256, 256]);
    const layout = { geometry, keySlots: keys.makeKeySlots(17, SECRET) };
    expect([8, 9, 10, 11].map((section) => keys.counterCountOf(layout, toSectionId(section)))).to.deep.equal([
      10, 5, 16, 1,
    ]);
  });

  it('checkKeySlots rejects an invalid slot count, section size or secret length', () => {
    const good = keys.makeKeySlots(5000, SECRET);
    for (const change of [
      { slotCount: 0 },
      { slotCount: 2 ** 31 + 1 },
      { slotsPerSection: 0 },
      { slotsPerSection: 1 },
      { secret: BYTES },
    ])
      expect(() => keys.checkKeySlots({ ...good, ...change })).to.throw(SeqError);
  });

  it('locate suggests key() in its error for a uid outside the range', () => {
    expect(() => locate(geometry, toUid(95n))).to.throw(SeqError, 'key()');
  });
});
