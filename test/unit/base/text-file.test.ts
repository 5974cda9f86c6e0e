import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqError, refusalOf } from '../../../src/base/errors.ts';
import { decodeChunks, decodeText, readTextFile } from '../../../src/base/text-file.ts';
import { Readable } from 'node:stream';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const TEXT = 'uid,seq\n42,5000 für 張\n\n7,1\n';
const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');

/** The same text as programs save it. */
const SAVED: readonly { readonly as: string; readonly bytes: Buffer }[] = [
  { as: 'UTF-8', bytes: Buffer.from(TEXT) },
  { as: 'UTF-8 with a byte-order mark', bytes: Buffer.from(`\uFEFF${TEXT}`) },
  { as: 'UTF-16LE with a byte-order mark', bytes: utf16(`\uFEFF${TEXT}`) },
  { as: 'UTF-16BE with a byte-order mark', bytes: utf16(`\uFEFF${TEXT}`).swap16() },
  { as: 'CRLF line endings', bytes: Buffer.from(TEXT.replaceAll('\n', '\r\n')) },
  { as: 'CR line endings', bytes: Buffer.from(TEXT.replaceAll('\n', '\r')) },
  { as: 'UTF-16LE with CRLF line endings', bytes: utf16(`\uFEFF${TEXT.replaceAll('\n', '\r\n')}`) },
  { as: 'two files with byte-order marks, joined', bytes: Buffer.from(`\uFEFF${TEXT.replace('\n7', '\n\uFEFF7')}`) },
];

const ASCII = 'uid,seq\n42,5000\n';
const utf32 = (text: string): Buffer => Buffer.from(Uint32Array.from(text, (char) => char.charCodeAt(0)).buffer);

const UNSUPPORTED = [
  { as: 'UTF-16LE without a byte-order mark', bytes: utf16(ASCII), cause: 'NUL characters' },
  { as: 'UTF-16BE without a byte-order mark', bytes: utf16(ASCII).swap16(), cause: 'NUL characters' },
  { as: 'UTF-32LE', bytes: utf32(`\uFEFF${ASCII}`), cause: 'NUL characters' },
  { as: 'UTF-32BE', bytes: utf32(`\uFEFF${ASCII}`).swap32(), cause: 'bytes that are not valid UTF-8' },
  { as: 'Latin-1', bytes: Buffer.from('für,1\n', 'latin1'), cause: 'bytes that are not valid UTF-8' },
  {
    as: 'UTF-16 that is cut short',
    bytes: utf16('\uFEFFab').subarray(0, 5),
    cause: 'bytes that are not valid UTF-16LE',
  },
];

describe('text file decoding', () => {
  for (const { as, bytes } of SAVED) {
    it(`reads ${as}`, () => expect(decodeText(bytes, 'a.csv')).to.equal(TEXT));

    it(`reads ${as} from chunks of any size`, async () => {
      for (const size of [1, 2, 3, 5, 7, bytes.length]) {
        let text = '';
        for await (const piece of decodeChunks(cut(bytes, size), 'a.csv')) text += piece;
        expect(text, `pieces of ${size} bytes`).to.equal(TEXT);
      }
    });
  }

  it('keeps U+FEFF inside a line of a stream, where it may be part of a key', async () => {
    const bytes = Buffer.from('\uFEFFa\uFEFFb,5\r\uFEFF\uFEFF"\uFEFFc\u2028\uFEFF",6\n\uFEFF');
    for (const size of [1, 2, 3, 5, 7, bytes.length]) {
      let text = '';
      for await (const piece of decodeChunks(cut(bytes, size), 'a.csv')) text += piece;
      expect(text, `pieces of ${size} bytes`).to.equal('a\uFEFFb,5\n"\uFEFFc\u2028\uFEFF",6\n');
    }
  });

  it('decodes input shorter than a byte-order mark', () => {
    expect(['', 'a', 'ab', '\n', '\uFEFF'].map((text) => decodeText(Buffer.from(text), 'a.csv'))).to.deep.equal([
      '',
      'a',
      'ab',
      '\n',
      '',
    ]);
  });

  for (const { as, bytes, cause } of UNSUPPORTED)
    it(`rejects ${as}, and names the cause`, async () => {
      const message = `a.csv is in an unsupported encoding: it has ${cause}`;
      expect(() => decodeText(bytes, 'a.csv')).to.throw(SeqError, message);
      const error = await Readable.from(decodeChunks(cut(bytes, 1), 'a.csv'))
        .toArray()
        .catch(refusalOf);
      expect(error).to.include({ code: 'INVALID_ARGUMENT' }).and.property('message').include('unsupported encoding');
    });

  it('keeps a U+FFFD that is validly encoded', () => {
    expect(decodeText(Buffer.from('f\uFFFDr'), 'a.csv')).to.equal('f\uFFFDr');
  });

  it('tolerates a comment in another encoding if only ASCII has a meaning', () => {
    expect(decodeText(Buffer.from('# für', 'latin1'), 'tokens', { isAsciiFormat: true })).to.equal('# f\uFFFDr');
  });

  it('throws INVALID_ARGUMENT with the path and purpose if readTextFile() cannot read a file', () => {
    const folder = temporaryFolder();
    const path = join(folder, 'a.txt');
    writeFileSync(path, utf16('\uFEFFa\r\n'));
    expect(readTextFile(path)).to.equal('a\n');
    expect(() => readTextFile(folder, 'token file'))
      .to.throw(SeqError, `the token file '${folder}' cannot be read`)
      .with.property('code', 'INVALID_ARGUMENT');
  });
});

async function* cut(bytes: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}
