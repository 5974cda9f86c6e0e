import { expect } from 'chai';
import * as fc from 'fast-check';
import { quote, quoteIfNeeded, quoteName } from '../../../src/base/quote.ts';

describe('quote', () => {
  for (const [what, text, shown] of [
    ['a line break', 'ada\n', String.raw`"ada\n"`],
    ['a quotation mark', 'a"b', String.raw`"a\"b"`],
    ['a control character that JSON allows', 'a\u009b\u2028', String.raw`"a\u009b\u2028"`],
    ['a space that is not U+0020', 'a\u00a0b', String.raw`"a\u00a0b"`],
    ['invisible characters', 'a\u200b\ufe0f\u3164\u{e0041}', String.raw`"a\u200b\ufe0f\u3164\udb40\udc41"`],
    ['a change of direction', '\u202eada', String.raw`"\u202eada"`],
    ['a decomposed accent', 'jose\u0301', String.raw`"jose\u0301"`],
    ['a full-width letter', '\uff41da', String.raw`"\uff41da"`],
    ['a typographic hyphen', 'a\u2010b', String.raw`"a\u2010b"`],
    ['a Cyrillic letter in a Latin word', 'inbox/\u0430da', String.raw`"inbox/\u0430da"`],
    ['a Cyrillic word that looks Latin', '\u0441\u043e\u0440', String.raw`"\u0441\u043e\u0440"`],
  ] as const)
    it(`escapes ${what}`, () => expect([quote(text), quoteIfNeeded(text)]).to.deep.equal([shown, shown]));

  it('keeps ordinary words of any script readable, and long texts whole', () => {
    for (const text of [
      "o'brien@example.com",
      'inbox/josé',
      '收件箱/张三',
      'inbox/иван',
      'हिन्दी',
      '🙂',
      'x'.repeat(600),
    ])
      expect([quote(text), quoteIfNeeded(text)]).to.deep.equal([`"${text}"`, text]);
  });

  it('needs quotation marks for an empty text and for spaces', () => {
    expect(['', 'ada ', 'a b'].map(quoteIfNeeded)).to.deep.equal(['""', '"ada "', '"a b"']);
  });

  it('puts a name into single quotes unless it needs escapes, and cuts one that is longer than any key', () => {
    expect(['a b', 'a\\n', 'a\n'].map(quoteName)).to.deep.equal(["'a b'", String.raw`"a\\n"`, String.raw`"a\n"`]);
    expect(quoteName('x'.repeat(1_000_000))).to.have.length(605);
  });

  it('returns JSON that decodes to the text', async () => {
    await fc.assert(fc.property(fc.string({ unit: 'binary' }), (text) => JSON.parse(quote(text)) === text));
  });
});
