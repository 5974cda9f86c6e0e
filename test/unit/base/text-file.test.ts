import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.js';
import { decodeChunks, decodeText, readTextFile } from '../../../src/base/text-file.js';

const TEXT = 'uid,seq\n42,5000 für 張\n\n7,1\n';
const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');

/** The same text as programs save it. */
const SAVED: readonly { readonly as: string; readonly bytes: Buffer }[] = [
  { as: 'UTF-8', bytes: Buffer.from(TEXT) },
  { as: 'UTF-8 with a byte-order mark', bytes: Buffer.from(`\uFEFF${TEXT}`) },
  { as: 'UTF-16LE with a byte-order mark', bytes: utf16(`\uFEFF${TEXT}`) },
  { as: 'UTF-16LE without a byte-order mark', bytes: utf16(TEXT) },
  { as: 'UTF-16BE with a byte-order mark', bytes: utf16(`\uFEFF${TEXT}`).swap16() },
  { as: 'UTF-16BE without a byte-order mark', bytes: utf16(TEXT).swap16() },
  { as: 'CRLF line endings', bytes: Buffer.from(TEXT.replaceAll('\n', '\r\n')) },
  { as: 'CR line endings', bytes: Buffer.from(TEXT.replaceAll('\n', '\r')) },
  { as: 'UTF-16LE with CRLF line endings', bytes: utf16(`\uFEFF${TEXT.replaceAll('\n', '\r\n')}`) },
  { as: 'two files with byte-order marks, joined', bytes: Buffer.from(`\uFEFF${TEXT.replace('\n7', '\n\uFEFF7')}`) },
];

describe('text file decoding', () => {
  for (const { as, bytes } of SAVED) {
    it(`reads ${as}`, () => expect(decodeText(bytes)).to.equal(TEXT));

    it(`reads ${as} from chunks of any size`, async () => {
      for (const size of [1, 2, 3, 5, 7, bytes.length]) {
        let text = '';
        for await (const piece of decodeChunks(cut(bytes, size))) text += piece;
        expect(text, `pieces of ${size} bytes`).to.equal(TEXT);
      }
    });
  }

  it('keeps U+FEFF inside a line of a stream, where it may be part of a key', async () => {
    const bytes = Buffer.from('\uFEFFa\uFEFFb,5\r\uFEFF\uFEFF"\uFEFFc\u2028\uFEFF",6\n\uFEFF');
    for (const size of [1, 2, 3, 5, 7, bytes.length]) {
      let text = '';
      for await (const piece of decodeChunks(cut(bytes, size))) text += piece;
      expect(text, `pieces of ${size} bytes`).to.equal('a\uFEFFb,5\n"\uFEFFc\u2028\uFEFF",6\n');
    }
  });

  it('decodes input shorter than a byte-order mark', () => {
    expect(['', 'a', 'ab', '\n', '\uFEFF'].map((text) => decodeText(Buffer.from(text)))).to.deep.equal([
      '',
      'a',
      'ab',
      '\n',
      '',
    ]);
    expect(decodeText(utf16('a'))).to.equal('a');
    expect(decodeText(utf16('a').swap16())).to.equal('a');
  });

  it('maps invalid bytes to U+FFFD', () => expect(decodeText(Buffer.from('für', 'latin1'))).to.equal('f\uFFFDr'));

  it('throws INVALID_ARGUMENT with the path and purpose if readTextFile() cannot read a file', () => {
    const folder = mkdtempSync(join(tmpdir(), 'seqsvr-text-'));
    try {
      const path = join(folder, 'a.txt');
      writeFileSync(path, utf16('\uFEFFa\r\n'));
      expect(readTextFile(path)).to.equal('a\n');
      expect(() => readTextFile(folder, 'token file'))
        .to.throw(SeqError, `the token file '${folder}' cannot be read`)
        .with.property('code', 'INVALID_ARGUMENT');
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});

async function* cut(bytes: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}
