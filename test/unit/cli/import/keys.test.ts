import { Readable } from 'node:stream';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { SourceCounters } from '../../../../src/cli/import/counters.ts';
import { type KeyOrigin, pairsOf } from '../../../../src/cli/import/tables.ts';
import { read } from './fixture.ts';

/** A table, and its keys or a part of the error. */
const TABLES: readonly (readonly [text: string | Buffer, expected: readonly string[] | string, origin?: KeyOrigin])[] =
  [
    ['007,5\n7,5\n1e3,5\n', ['007', '7', '1e3']],
    ['biz_tag\tmax_id\tstep\norder\t5\t1000\n', ['order']],
    ['id,biz_type,begin_id,max_id,step\n1,order,1,5,100\n', ['order']],
    ['id,slug,seq\n1,acme,5\n', ['acme']],
    ['seq,id\n5,acme\n', ['acme']],
    [
      'key,seq\nauth0|42,5\n" a ",5\n"NULL",5\n"a,""b""",5\nApp\\Order, 5\n',
      ['auth0|42', ' a ', 'NULL', 'a,"b"', 'App\\Order'],
    ],
    ['App\\\\name\t5\na\\tb\t5\n"q"\t5\n', ['App\\name', 'a\tb', '"q"'], 'database'],
    ['App\\Order\t5\n', 'has a backslash that is not escaped', 'database'],
    ['App\\\\Order\t5\n', 'may be quoted or escaped'],
    ['"q"\t5\n', 'may be quoted or escaped'],
    ['auth0|42,0\n', 'which is the separator?'],
    ['a,5\nb ,5\n', "list:2: the key 'b ' begins or ends with white space"],
    ['"a\r\nb",5\n', 'has a line break'],
    ['NULL\t5\n', 'is how databases print NULL', 'database'],
    [',5\n', 'list:1: a key must have 1 to 512 bytes'],
    [Buffer.from('caf\xe9,5\n', 'latin1'), 'is in an unsupported encoding'],
    ['a,b\nx,5\n', 'name them key and seq'],

    ['id,name,current_value\n1,order,5\n', ['order']],
    ['id,biz_tag,name,max_id\n17,order,Orders,5\n', ['order']],
    ['user_id,nickname,last_seq\nu-1,Ada,5\n', ['u-1']],
    ['name,next_val,cache,updated_by\norder,5,20,ada\n', ['order']],
    ['id,seq,expected_rows\nacme,5,1\n', ['acme']],
    ['id,topic,last_seq\n1,News,5\n', 'which column is the key'],
    ['_id,seq,__v\norder,5,0\n', ['order']],
    ['__v,_id,seq\n0,2026,5\n', ['2026']],
    ['_id,sequence_value,createdAt,updatedAt,__v\norder,5,2026-03-04T05:06:07Z,2026-03-04T05:06:07Z,0\n', ['order']],
    ['_id,seq,_class\norder,5,com.example.Counter\n', ['order']],
    ['id,seq,updated_at\norder,5,2026-03-04\n', ['order']],
    ['class,seq\norder,5\n', ['order']],
    ['id,seq,updated_at\n1,5,2026-03-04\n', 'which column is the key'],
    ['_id,model,seq,__v\n65f1c2a9e4b0a1b2c3d4e5f6,Order,5,0\n', 'which column is the key'],
    ['_id,name,seq,__v\n65f1c2a9e4b0a1b2c3d4e5f6,order,5,0\n', 'two columns may be the key'],
    ['name,count,shard\norder,5,1\n', 'which column is the key'],
    ['id,name,seq\n4f1c-9a,Ada,5\n', "give --columns=-,key,seq for 'name', or --columns=key,-,seq for 'id'"],
    ['id,email,seq\n42,ada@example.com,5\n', 'two columns may be the key'],
    ['id,user_id,seq\n4f1c-9a,u-1,5\n', 'two columns may be the key'],
    ['name,owner,seq\norder,ada,5\n', 'two columns may be the key'],
    ['handle,name,seq\nada,Ada,5\n', 'two columns may be the key'],
    ['imei,name,seq\n490154203237518,Ada,5\n', 'two columns may be the key'],
    ['customer,series,last_no\nacme,INV-A,5\n', 'two columns may be the key'],
    ['seq,name,current\n1,order,5\n', 'two columns may be the number'],
    ['uuid,title,seq\n4f1c-9a,General,5\n', ['4f1c-9a']],
    ['doc_id,customer,seq\n17,acme,5\n', 'two columns may be the key'],

    ['1541815603606036480,5\n1541815603606030000,5\n', ['1541815603606036480', '1541815603606030000']],
    [
      "/page?id=3,5\nO'Brien,5\n2026-03-01,5\nSÃO,5\n订单,5\na\ufeffb,5\n1.2.0,5\n",
      ['/page?id=3', "O'Brien", '2026-03-01', 'SÃO', '订单', 'a\ufeffb', '1.2.0'],
    ],
    ['"biz_tag"\t"max_id"\n"order"\t"5"\n', 'list:2: the key \'"order"\' is in quotes, like every key', 'database'],
    ['order\t5\n"a,b"\t5\n', 'may be quoted or escaped', 'database'],
  ];

const DAMAGED_KEYS = [
  [
    '1.54182E+18',
    '1,54182E+18',
    '1E+18',
    '1.54182E18',
    '13800138000.0',
    '13,800,138,000',
    '1541815603606030000',
    '1541815603606036500',
  ],
  ['1-Mar', 'Mar-26', '3/1/2026', '01.03.2026', '3月1日', 'TRUE', '#NAME?', '#N/A', '="0071"'],
  [
    "'order'",
    "'0071",
    "b'order'",
    'ObjectId(65f1)',
    '\\x6f72',
    '??',
    'room/?',
    'M?ller',
    'cafÃ©',
    'è®¢å\u008d•',
    'order\u200b',
    'a-long-na...',
  ],
  [
    '2026/3/1',
    '2026-03-01 00:00:00',
    '12:30:00 AM',
    '\t0071',
    '\\u8ba2',
    'A&amp;B',
    'caf√©',
    '138001380001234000000000',
    '\u001b[01;31m\u001b[Korder\u001b[m\u001b[K/eu',
    '^[[31morder^[[0m',
    'order\u001a',
    '0x9F1C2E7A80B44D3EA5C6E1F203948576',
  ],
].flat();

describe('a table of keys', () => {
  for (const [text, expected, origin = 'unknown'] of TABLES) {
    const shown = JSON.stringify(text.toString());
    const outcome =
      typeof expected === 'string' ? `is rejected with "${expected}"` : `yields the keys ${JSON.stringify(expected)}`;
    it(`with the content ${shown} and origin '${origin}' ${outcome}`, async () => {
      const pairs = await Readable.from(pairsOf({ chunks: Readable.from([text]), name: 'list', keys: origin }))
        .toArray()
        .catch((error: unknown) => error);
      if (typeof expected === 'string')
        expect(pairs).to.be.instanceOf(SeqError).with.property('message').that.includes(expected);
      else
        expect((pairs as { key: string; seq: bigint }[]).map(({ key, seq }) => [key, seq])).to.deep.equal(
          expected.map((key) => [key, 5n]),
        );
    });
  }

  it('rejects a key that looks damaged, and imports it with a warning if keys are verbatim', async () => {
    for (const key of DAMAGED_KEYS) {
      const text = `key,seq\nplain,5\n"${key.replaceAll('"', '""')}",5\n`;
      expect((await read(text)).error, key).to.match(/^list:3: the key .*--verbatim-keys/);
      const { keys, warnings } = await read(text, { hasVerbatimKeys: true });
      expect(keys, key).to.deep.equal(['plain', key]);
      expect(warnings[0], key).to.match(/^list:3: the key /);
    }
    expect((await read('NULL,5\n a,5\n b,5\n', { hasVerbatimKeys: true })).keys).to.deep.equal(['NULL', ' a', ' b']);
  });

  it('rejects keys that are all text in hexadecimal, unless keys are verbatim', async () => {
    const keys = ['0x6C6F626279', '0xE5A4A7E58E85', '0x636166c3a90000'];
    const text = keys.map((key) => `${key},5\n`).join('');
    expect((await read(text)).error).to.match(/^list:1: .*--skip-binary-as-hex.*--verbatim-keys/);
    expect((await read(text, { hasVerbatimKeys: true })).keys).to.deep.equal(keys);
    for (const other of ['lobby', '0xDEADBEEF', '0x0141', '0x414'])
      expect((await read(`${text}${other},5\n`)).keys).to.deep.equal([...keys, other]);
  });

  it('rejects a key that a BINARY column has padded with zero bytes', async () => {
    expect((await read('name\tseq\nfull-key\t4\nlobby\0\0\0\t5\n')).error).to.match(/zero bytes.*TRIM/);
  });

  it('rejects keys that are all bytes or UUIDs in hexadecimal, but not hashes and addresses', async () => {
    const uuid = '9f1c2e7a80b44d3ea5c6e1f203948576';
    for (const keys of [['0x6C6F626279', '0x9F3C11AA'], [uuid], [uuid.toUpperCase()], [`0x${uuid}`]]) {
      const text = keys.map((key) => `${key},5\n`).join('');
      expect((await read(text)).error, text).to.match(/UUID.*--verbatim-keys/);
      expect((await read(text, { hasVerbatimKeys: true })).keys).to.deep.equal(keys);
    }
    for (const text of ['0x9f3c11aa,5\n0x9F3C11AA,6\n', `${uuid},5\nd41d8cd98f00b204e9800998ecf8427e,6\n`])
      expect(await read(text), text).to.deep.include({ error: undefined, warnings: [] });
  });

  it('names the export options for a layout that it cannot read', async () => {
    for (const text of [
      'mysql> SELECT name, seq FROM rooms\\G\n******** 1. row ********\nname: lobby\n seq: 5\n',
      '-[ RECORD 1 ]\nname | lobby\nseq  | 5\n',
      '+-[ RECORD 1 ]-+\n| name | lobby |\n| seq  | 5     |\n+------+-------+\n',
      ' name  │ seq\n───────┼─────\n lobby │   5\n',
      '┌───────┬─────┐\n│ name  │ seq │\n├───────┼─────┤\n│ lobby │ 5   │\n└───────┴─────┘\n',
      '| name | seq |\n|:-----|----:|\n| lobby | 5 |\n',
      'name  seq\n----- ---\nlobby   5\n',
      'lobby 5\nsupport 7\n',
      ' name = lobby\n  seq = 5\n',
      '<TABLE BORDER=1><TR><TH>name</TH>',
    ])
      expect((await read(text)).error, text).to.match(/psql --csv.*mysql -B/);
  });

  it('does not skip a first row without a number as if it were a header', async () => {
    for (const number of ['NULL', '', 'N/A', '#REF!', '500 pcs', '-'])
      expect((await read(`order,${number}\nrefund,5\n`, { columns: ['key', 'seq'] })).error, number).to.include(
        'list:1: an allocated number',
      );
  });

  it('reads the columns that --columns names, even if the header is ambiguous', async () => {
    expect((await read('name,owner,seq\norder,ada,5\n', { columns: ['key', '-', 'seq'] })).keys).to.deep.equal([
      'order',
    ]);
  });

  const rows = (count: number, rest = ''): string =>
    Array.from({ length: count }, (_, at) => `k${at},5${rest}\n`).join('');

  for (const [what, text, doubt] of [
    ['exactly 1,000 rows', rows(1_000), 'row-count'],
    ['500 rows in the first of two results', `key,seq\n${rows(500)}key,seq\n${rows(3)}`, 'row-count'],
    ['a title that names a limit', `Showing the first 3 rows\nkey,seq\n${rows(3)}`, 'title'],
    ['a row above the header', `order,"5,000"\nkey,seq\n${rows(3)}`, 'title'],
    ['a coloured row above the header', `order,\u001b[31m5000\u001b[m\nkey,seq\n${rows(3)}`, 'title'],
  ] as const)
    it(`stops at ${what}, unless the operator accepts ${doubt}`, async () => {
      expect((await read(text, { accepted: ['table-end'] })).error).to.include(`add --accept ${doubt} if`);
      const { error, warnings } = await read(text, { accepted: [doubt] });
      expect([error, warnings.length]).to.deep.equal([undefined, 1]);
    });

  it('warns of a title and a row of totals, which leave no counter too low', async () => {
    for (const [text, warning] of [
      ['Report\nkey,seq\na,5\n', "list:1: skipped the title 'Report'"],
      ['a,5\nTotal,5\n', "list:2: 'Total' looks like a row of totals"],
      [`${rows(3)}Yhteensä,15\n`, "list:4: 'Yhteensä' looks like a row of totals"],
    ] as const)
      expect((await read(text)).warnings.join('\n')).to.include(warning);
    for (const text of [rows(2), rows(999), `key,seq,expected_rows\n${rows(1_000, ',1000')}`])
      expect((await read(text)).warnings).to.deep.equal([]);
  });

  it('SourceCounters keeps the highest number of each of 3,000 keys', () => {
    const counters = new SourceCounters();
    const keys = Array.from({ length: 3_000 }, (_, at) => `tag-${at}`);
    for (const seq of [2n, 3n, 1n]) for (const key of keys) counters.add({ key, seq, row: Number(seq) });
    expect([...counters]).to.deep.equal(keys.map((key) => ({ key, seq: 3n, row: 3 })));
  });
});
