import { Readable } from 'node:stream';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.js';
import { SourceCounters } from '../../../../src/cli/import/counters.js';
import { type KeyOrigin, pairsOf } from '../../../../src/cli/import/tables.js';

/** A table, and its keys or a part of the error. */
const TABLES: readonly (readonly [text: string | Buffer, expected: readonly string[] | string, origin?: KeyOrigin])[] = [
  ['007,5\n7,5\n1e3,5\n', ['007', '7', '1e3']],
  ['biz_tag\tmax_id\tstep\norder\t5\t1000\n', ['order']],
  ['id,biz_type,begin_id,max_id,step\n1,order,1,5,100\n', ['order']],
  ['id,slug,seq\n1,acme,5\n', ['acme']],
  ['seq,id\n5,acme\n', ['acme']],
  ['key,seq\nauth0|42,5\n" a ",5\n"NULL",5\n"a,""b""",5\nApp\\Order, 5\n', ['auth0|42', ' a ', 'NULL', 'a,"b"', 'App\\Order']],
  ['App\\\\name\t5\na\\tb\t5\n"q"\t5\n', ['App\\name', 'a\tb', '"q"'], 'database'],
  ['App\\Order\t5\n', 'has a backslash that is not escaped', 'database'],
  ['App\\\\Order\t5\n', 'may be quoted or escaped'],
  ['"q"\t5\n', 'may be quoted or escaped'],
  ['auth0|42,0\n', 'which is the separator?'],
  ['a,5\nb ,5\n', "list:2: the key 'b ' begins or ends with white space"],
  ['"a\r\nb",5\n', 'has a line break'],
  ['NULL\t5\n', 'is how databases print NULL', 'database'],
  [',5\n', 'list:1: a key must have 1 to 512 bytes'],
  [Buffer.from('caf\xe9,5\n', 'latin1'), 'is it in another encoding?'],
  ['a,b\nx,5\n', 'name them key and seq'],
];

describe('a table of keys', () => {
  for (const [text, expected, origin = 'unknown'] of TABLES) {
    it(`${typeof expected === 'string' ? 'is refused' : 'is read exactly'}: ${JSON.stringify(text.toString())}`, async () => {
      const read = await Readable.from(pairsOf({ chunks: Readable.from([text]), name: 'list', keys: origin }))
        .toArray()
        .catch((error: unknown) => error);
      if (typeof expected === 'string') expect(read).to.be.instanceOf(SeqError).with.property('message').that.includes(expected);
      else expect((read as { key: string; seq: bigint }[]).map(({ key, seq }) => [key, seq])).to.deep.equal(expected.map((key) => [key, 5n]));
    });
  }

  it('keeps the largest number of each key while it grows', () => {
    const counters = new SourceCounters();
    const keys = Array.from({ length: 3_000 }, (_, at) => `tag-${at}`);
    for (const seq of [2n, 3n, 1n]) for (const key of keys) counters.add({ key, seq, row: Number(seq) });
    expect([...counters]).to.deep.equal(keys.map((key) => ({ key, seq: 3n, row: 3 })));
  });
});
