import { execSync } from 'node:child_process';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Pair } from '../../../../src/cli/import/counters.ts';
import { readCommandOutput } from '../../../../src/cli/import/input.ts';
import { pairsOf } from '../../../../src/cli/import/tables.ts';
import { IS_WINDOWS } from '../../../harness/platform.ts';
import { need } from '../../../harness/processes/tools.ts';
import { skip } from '../../../harness/skip.ts';

/** What a table holds: `uid:number`, one after the other. */
type Read = string;
/** What a refusal says. */
type Refused = { readonly refused: string };

const TWO = '42:5000 43:7000';
const TINYID = 'id\tbiz_type\tbegin_id\tmax_id\tstep\tdelta\tremainder\tcreate_time\tupdate_time\tversion\n';
const WHICH = 'which column is the uid, and which the number?';

/** What people bring, as they save or type it, and what must come of each. */
const TABLES: readonly (readonly [what: string, text: string | Buffer, comes: Read | Refused])[] = [
  ['the documented header', 'uid,seq\n42,5000\n43,7000\n', TWO],
  ['no header', '42,5000\n43,7000', TWO],
  ['tabs, as COPY and mysql -N print', '42\t5000\n43\t7000\n', TWO],
  ['the largest numbers', '18446744073709551615,9223372036854775807\n', '18446744073709551615:9223372036854775807'],
  ['a uid that repeats', '600,500\n600,950\n600,900\n', '600:500 600:950 600:900'],

  ['the columns swapped', 'seq,uid\n5000,42\n7000,43\n', TWO],
  ['the id of the row in front', 'id,uid,seq\n1,42,5000\n2,43,7000\n', TWO],
  ['the index of pandas in front', ',uid,seq\n0,42,5000\n1,43,7000\n', TWO],
  ['alternative column names', 'user_id,last_seq\n42,5000\n43,7000\n', TWO],
  ['alternative column names, swapped', 'currentValue;Account ID\n5000;42\n7000;43\n', TWO],
  ['a MAX(id) column', 'uid,MAX(id)\n42,5000\n43,7000\n', TWO],
  ['a query that computes the uid', 'SUBSTR(biz_tag, 7)\tmax_id\n42\t5000\n43\t7000\n', TWO],
  ['extra columns', 'uid,note,seq,updated_at\n42,a,5000,2024-01-01\n43,"b,\nc",7000,\n', TWO],
  ['unrecognized column names', 'a,b\n42,5000\n', { refused: `list:1: ${WHICH} there are 'a', 'b'` }],
  ['two uid columns', 'user_id,account_id,seq\n1,42,5000\n', { refused: WHICH }],
  ['two number columns', 'uid,cur_seq,max_seq\n42,5000,9000\n', { refused: WHICH }],
  ['a count(*) column instead of a number column', 'uid,count(*)\n42,17\n', { refused: WHICH }],
  ['a uid and the id of its row', 'id,uid\n1,42\n', { refused: WHICH }],
  ['one column', 'uid\n42\n', { refused: WHICH }],
  ['a title', 'Counters of May,\n,\nuid,seq\n42,5000\n', '42:5000'],
  [
    'a title with another separator and a lone quote',
    'Counters, 19" rack\nExported;2026-05-01\n\nuid;seq\n42;5000\n43;7000\n',
    TWO,
  ],
  ['a bad row below a title', 'sep=;\nCounters\nuid;seq\n42;x\n', { refused: 'list:4: an allocated number' }],
  ['a counter above the header', '42,5000\nuid,seq\n43,7000\n', { refused: 'list:2: a uid must be' }],
  ['an error message above the header', 'ERROR:  no such table\nuid,seq\n43,7000\n', { refused: `list:1: ${WHICH}` }],
  [
    'a row of totals',
    'uid,seq\n42,5000\nTotal,5000\n',
    { refused: "list:3: 'Total' is not a uid: remove the row of totals" },
  ],

  ['a row id, a known name and text', 'id,user_id,name,last_seq\n17,42,Ada,5000\n18,43,Bo,7000\n', TWO],
  ['an empty name', 'user_id,name,last_seq\n42,,5000\n43,Bo,7000\n', TWO],
  ['an id and text', 'id,title,seq\n42,General,5000\n43,Random,7000\n', TWO],
  ['other ids beside uid and seq', 'device_id,uid,seq,value\n9,42,5000,1\n9,43,7000,1\n', TWO],
  [
    'an id and an unknown column of numbers',
    'id,kunde,seq\n1,42,5000\n',
    {
      refused:
        "list:1: two columns may be the uid: give --columns=uid,-,seq for 'id', or --columns=-,uid,seq for 'kunde'",
    },
  ],
  ['an id and its owner', 'id,owner_id,seq\n42,7,5000\n', { refused: 'two columns may be the uid' }],
  ['a known and an unknown id', 'order_id,user_id,seq\n42,7,5000\n', { refused: 'two columns may be the uid' }],
  ['seq and a maximum', 'uid,seq,max_seq\n42,17,5000\n', { refused: 'two columns may be the number' }],
  ['a value and its limit', 'uid,value,max_value\n42,5000,999999\n', { refused: "'max_value' looks like a limit" }],
  [
    'a value and an unknown column of numbers',
    'uid,value,reserved\n42,17,5000\n',
    { refused: 'two columns may be the number' },
  ],
  ['a version and an unknown column', 'uid,version,shard\n42,5000,3\n', { refused: WHICH }],
  ['a count under another name', 'uid,message_count\n42,17\n', { refused: WHICH }],

  ['as many rows as expected', 'uid,seq,expected_rows\n42,5000,2\n43,7000,2\n', TWO],
  ['two complete results', 'uid,seq,expected_rows\n42,5000,1\nuid,seq,expected_rows\n43,7000,1\n', TWO],
  [
    'fewer rows than expected',
    'uid,seq,expected_rows\n42,5000,2\n',
    { refused: "list:2: the result ends after 1 rows, but expected_rows is '2'" },
  ],
  [
    'a short result before a complete one',
    'uid,seq,expected_rows\n42,5000,2\nuid,seq,expected_rows\n43,7000,1\n',
    { refused: 'list:2: the result ends' },
  ],
  [
    'a last row that is cut inside its number',
    'uid,seq,expected_rows\n42,5000,2\n43,70',
    { refused: 'list:3: the result ends' },
  ],
  [
    'a name that would end the suggested SQL string',
    "name,seq\nx' OR 'a,5\n",
    { refused: "SELECT CASE name WHEN 'NAME' THEN 1" },
  ],

  [
    "Leaf's table",
    'biz_tag\tmax_id\tstep\tdescription\tupdate_time\n' +
      '42\t5000\t1000\t"new\t2024-01-01 00:00:00\n43\t7000\t2000\tNULL\t2024-01-01 00:00:00\n',
    TWO,
  ],
  ["Leaf's headerless table", '42\t5000\t1000\tnew\t2024-01-01\n', { refused: 'list:1: 5 columns and no names' }],
  ["TinyID's table", `${TINYID}1\t42\t1\t5000\t1000\t1\t0\t2018-07-21 23:52:58\t2018-07-22 23:19:27\t3\n`, '42:5000'],
  [
    "TinyID's headerless table",
    '1\t42\t1\t5000\t1000\t1\t0\t2018-07-21\t2018-07-22\t3\n',
    { refused: 'list:1: 10 columns and no names' },
  ],
  [
    'counter names instead of uids',
    `${TINYID}1\torder\t1\t5000\t1000\t1\t0\t2018-07-21\t2018-07-22\t3\n`,
    {
      refused:
        "list:2: a uid must be a whole number in [0, 2^64), got 'order': " +
        'add --keys to import text as keys, or let the query give each name its uid, ' +
        "such as SELECT CASE biz_type WHEN 'order' THEN 1 END AS uid, max_id AS seq",
    },
  ],
  [
    'current_value and increment columns',
    'name,current_value,increment\n1,5000,100\n',
    { refused: 'let the query print name AS uid, current_value + increment AS seq' },
  ],
  ['segments and no header', '0\t3000\t1000\n1\t9000\t1000\n', '0:3000 1:9000'],
  ['three columns and no header', '1,42,5000\n2,43,7000\n', { refused: 'list:1: 3 columns and no names' }],
  [
    'three columns of which only the first row looks like a segment',
    '1,5000,1000\n2,43,1000\n',
    { refused: 'list:2: 3 columns and no names' },
  ],
  ['one row of three columns', '1,5000,1000\n', { refused: 'list:1: 3 columns and no names' }],

  [
    'a NULL uid from COPY',
    '\\N\t9000\n1\t5000\n',
    { refused: "list:1: a uid must be a whole number in [0, 2^64), got '\\N': the query returned NULL" },
  ],
  [
    'a NULL uid from mysql',
    'CASE biz_tag WHEN 1 THEN 1 END\tmax_id\nNULL\t9000\n',
    { refused: "list:2: a uid must be a whole number in [0, 2^64), got 'NULL': the query returned NULL" },
  ],
  ['a blank before the first uid', '" 42",5000\n43,7000\n', TWO],
  ['an apostrophe before the first uid', "'42,5000\n43,7000\n", { refused: 'list:1: a uid must be' }],
  [
    'text as the first uid',
    'alice,5000\n43,7000\n',
    { refused: "list:1: a uid must be a whole number in [0, 2^64), got 'alice'" },
  ],
  ['a repeated header from concatenated files', 'uid,seq\n42,5000\n\ufeffuid,seq\n43,7000\n', TWO],
  ['a second, different header', 'uid,seq\n42,5000\nseq,uid\n7000,43\n', { refused: 'list:3: a uid must be' }],

  ['semicolons', 'uid;seq\n42;5000\n43;7000\n', TWO],
  ['pipe separators, as psql -A prints', 'uid|seq\n42|5000\n43|7000\n', TWO],
  ["Excel's line for the separator", 'sep=;\nuid;seq\n42;5000\n43;7000\n', TWO],
  ['all fields quoted', '"uid","seq"\r\n"42","5000"\r\n"43","7000"\r\n', TWO],
  ['quotes and tabs', '"uid"\t"seq"\n"42"\t"5000"\n"43"\t"7000"\n', TWO],
  ['spaces around fields', ' uid , seq\n 42 , 5000\n43 ,"7000" \n', TWO],
  ['blank rows', '\n  \nuid,seq\n42,5000\n,\n\n43,7000\n,\n', TWO],
  ['CR line endings', 'uid,seq\r42,5000\r43,7000\r', TWO],
  ['a separator at the end of each row', 'uid,seq\n42,5000,\n43,7000,\n', TWO],
  ['a byte-order mark', '\ufeffuid,seq\n42,5000\n43,7000\n', TWO],
  ['UTF-16', Buffer.from('\ufeffuid\tseq\r\n42\t5000\r\n43\t7000\r\n', 'utf16le'), TWO],
  ['big-endian UTF-16', Buffer.from('\ufeffuid,seq\n42,5000\n43,7000\n', 'utf16le').swap16(), TWO],
  [
    'an unterminated quote',
    'uid,seq,note\n42,5000,"a\n43,7000,b\n',
    { refused: 'the quotes of this row do not match' },
  ],
  ["psql's aligned format", ' uid | seq  \n-----+------\n  42 | 5000\n(1 row)\n', '42:5000'],

  ['thousands separators', '42\t1,234,567\n43\t2.345.678\n44\t3 456\n', '42:1234567 43:2345678 44:3456'],
  ['an ambiguous 1.234', 'uid;seq\n42;1.234\n', { refused: "got '1.234': are these thousands, or a fraction?" }],
  [
    'unquoted commas as thousands separators',
    'uid,seq\n42,1,234,567\n',
    { refused: 'list:2: 4 fields, and the first row has 2: does a number have commas in it?' },
  ],
  [
    'unquoted commas as thousands separators and an empty last field',
    'uid,seq,note\n43,7000,\n42,1,234,\n',
    { refused: 'list:3: 4 fields, and the first row has 3' },
  ],
  ['whole numbers with a point', '42.0,5000.0\n43.0,7000.00\n', TWO],
  ['exponents with all digits', '4.2E+01,5.000e3\n43,7.000E+03\n', TWO],
  ['an exponent that was rounded', '42\t1,00E+18\n', { refused: "got '1,00E+18': a spreadsheet has rounded it" }],
  ['a fraction', '42,1.5\n', { refused: 'list:1: an allocated number must be a whole number in [0, 2^63)' }],
  ['a negative uid', '-1,5\n', { refused: "list:1: a uid must be a whole number in [0, 2^64), got '-1'" }],
  ['a uid too large', '18446744073709551616,1\n', { refused: 'list:1: a uid must be' }],
  ['a number too large', '1,9223372036854775808\n', { refused: 'list:1: an allocated number must be' }],
  [
    'no number',
    '42,5000\n43\n',
    { refused: "list:2: an allocated number must be a whole number in [0, 2^63), got ''" },
  ],
  ['an oversized row', `42,${'1'.repeat(2_000_000)}`, { refused: 'a row has more than 1048576 characters' }],

  [
    'an oversized row of separators',
    `uid,seq\n${','.repeat(2_000_000)}`,
    { refused: 'list:2: a row has more than 1048576 characters' },
  ],

  [
    'a workbook',
    Buffer.from('PK\u0003\u0004\u0014\0\0\0\b\0[Content_Types].xml\u001b[31m', 'latin1'),
    { refused: 'list is an Excel workbook: save the sheet as CSV' },
  ],
  ['an old workbook', Buffer.from('d0cf11e0a1b11ae1', 'hex'), { refused: 'list is an Excel workbook' }],
  [
    'a workbook of LibreOffice',
    Buffer.from('PK\u0003\u0004mimetypeapplication/vnd.oasis.opendocument.spreadsheet'),
    { refused: 'list is an OpenDocument workbook' },
  ],
  ['a compressed table', Buffer.from('1f8b0800', 'hex'), { refused: 'list is compressed' }],
  ['a web page named .xls', '<html><table><tr><td>42</td></tr></table>', { refused: 'list is HTML or XML' }],
  ['JSON', '[{"uid":42,"seq":5000}]', { refused: 'list is JSON' }],
  [
    'binary data',
    Buffer.from('SQLite format 3\0\u0010\0\u001b[31m,', 'latin1'),
    { refused: "'SQLite format 3\\u{0}\\u{10}\\u{0}\\u{1b}[31m'" },
  ],
  ['empty input', '', ''],
];

describe('a table of uids and numbers', () => {
  for (const [what, text, comes] of TABLES) {
    it(`${typeof comes === 'string' ? 'is parsed' : 'is rejected with INVALID_ARGUMENT'} given ${what}`, async () => {
      const bytes = Buffer.from(text);
      // Wherever a chunk ends; a long one only in large pieces, or it would take a while.
      for (const size of bytes.length > 10_000 ? [65_536] : [1, 3, 65_536]) {
        const read = await drain(pairsOf({ chunks: cut(bytes, size), name: 'list' }));
        if (typeof comes === 'string') expect(read, `by ${size}`).to.equal(comes);
        else expect(read, `by ${size}`).to.contain(`INVALID_ARGUMENT `).and.to.contain(comes.refused);
      }
    });
  }

  it('is read by the columns option, with or without a header', async () => {
    for (const text of ['7,42,5000,x\n8,43,7000,x\n', 'a,b,c,d\n7,42,5000,x\n8,43,7000,x\n'])
      expect(
        await drain(pairsOf({ chunks: cut(Buffer.from(text), 5), name: 'list', columns: ['id', 'uid', 'seq', '-'] })),
        text,
      ).to.equal(TWO);
    expect(
      await drain(pairsOf({ chunks: cut(Buffer.from('1,2\n'), 5), name: 'list', columns: ['x', 'y'] })),
    ).to.contain(`--columns: ${WHICH}`);
  });

  it('reports the line number of each pair, also after a multi-line field', async () => {
    const lines: number[] = [];
    for await (const { line } of pairsOf({
      chunks: cut(Buffer.from('uid,seq,note\r\n1,2,"a\r\nb"\r\n\r\n3,4,\r\n'), 4),
      name: 'list',
    }))
      lines.push(line);
    expect(lines).to.deep.equal([2, 5]);
  });
});

describe('readCommandOutput', () => {
  it("reports the exit code from any platform's shell", async () => {
    expect(await drain(printed('echo 7,70&& exit 3'))).to.contain('the command ended with exit code 3');
  });
});

describe('readCommandOutput with a POSIX shell', () => {
  before(function () {
    if (IS_WINDOWS) skip(this, 'Windows has no /bin/sh');
  });

  it('fails unless the command exits with 0', async () => {
    expect(await drain(printed('echo uid,seq; echo 7,70'))).to.equal('7:70');
    for (const [command, how] of [
      ['echo 7,70; exit 3', 'exit code 3'],
      ['echo 7,70; kill -9 $$', 'SIGKILL'],
      ['echo 7,70,2; exit 3', 'exit code 3'],
    ] as const)
      expect(await drain(printed(command))).to.contain(
        `INVALID_ARGUMENT the command ended with ${how}, so counters may be missing`,
      );
  });

  it('fails if a step, a part of a pipeline or an SQL statement fails', async function () {
    need(this, 'bash');
    for (const command of [
      '(echo 7,70; exit 3) | cat',
      '(exit 3); echo 7,70',
      'for n in 3 0; do (echo 7,70; exit $n); done',
    ])
      expect(await drain(printed(command)), command).to.contain('the command ended with exit code 3');
    for (const error of [
      'ERROR:  no table',
      'psql:a.sql:2: ERROR:  no table',
      'ERROR 1146 (42S02) at line 1: no table',
    ])
      expect(await drain(printed(`echo 7,70; echo '${error}' >&2`)), error).to.contain(
        `the command reported '${error}'`,
      );
  });

  it('returns the same output as /bin/sh', async function () {
    need(this, 'bash');
    const command = String.raw`echo '7\t70'; echo {8,80} | tr -d {}`;
    const chunks: Uint8Array[] = [];
    for await (const chunk of readCommandOutput(command)) chunks.push(chunk);
    expect(Buffer.concat(chunks).toString()).to.equal(execSync(command).toString());
  });

  it('fails on an invalid row without waiting for the command to exit', async () => {
    expect(await drain(printed('echo 7,x; yes 8,80 2>/dev/null'))).to.contain('list:1: an allocated number');
  });
});

function printed(command: string): AsyncGenerator<Pair> {
  return pairsOf({ chunks: readCommandOutput(command), name: 'list' });
}

async function drain(pairs: AsyncIterable<Pair>): Promise<string> {
  const all: string[] = [];
  try {
    for await (const { uid, seq } of pairs) all.push(`${uid}:${seq}`);
    return all.join(' ');
  } catch (error) {
    if (error instanceof SeqError) return `${error.code} ${error.message}`;
    throw error;
  }
}

async function* cut(bytes: Buffer, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}
