import { expect } from 'chai';
import { read } from './fixture.ts';

// The two clients pad the same characters differently.
const PSQL = `
   name   | next_val | note
----------+----------+-------
 order    |     5000 |
 auth0|42 |        7 | a | b
 订单😀   |       12 | x
 a | b    |        9 |
 नमस्ते     |        4 | y
(5 rows)
`;
const MYSQL = `
+--------------------+----------+-------+
| name               | next_val | note  |
+--------------------+----------+-------+
| order              |     5000 | NULL  |
| auth0|42           |        7 | a | b |
| 订单😀              |       12 | x     |
| a | b              |        9 |       |
| नमस्ते             |        4 | y     |
+--------------------+----------+-------+
`;
const KEYS = ['order', 'auth0|42', '订单😀', 'a | b', 'नमस्ते'];

describe('the default output of psql and mysql', () => {
  for (const [what, text, warning] of [
    ['psql', PSQL],
    ['psql in German, with timing', `${PSQL.replace('rows', 'Zeilen')}\nTime: 3.424 ms\n`],
    ['mysql', MYSQL],
    ['mysql on Windows', MYSQL.replaceAll('\n', '\r\n')],
    ['a session', `mysql> select id, name, seq, note from t;${MYSQL}5 rows in set (0.02 sec)\n\nmysql> `, 'the title'],
  ] as const)
    it(`is read from ${what}`, async () => {
      const { warnings, ...result } = await read(text);
      expect(result).to.deep.equal({ keys: KEYS, seqs: [5000, 7, 12, 9, 4], error: undefined });
      if (warning === undefined) expect(warnings).to.deep.equal([]);
      else expect(warnings.join()).to.include(warning);
    });

  it('is rejected without its last line, unless the operator or a count vouches for it', async () => {
    for (const text of [PSQL.replace('(5 rows)', ''), MYSQL.replace(/\+[-+]+\n$/, '')]) {
      expect((await read(text)).error).to.match(/may be cut short.*--accept table-end/);
      const { keys, warnings } = await read(text, { accepted: ['table-end'] });
      expect([keys, warnings.length]).to.deep.equal([KEYS, 1]);
    }
    const counted = ' key | seq | expected_rows\n-----+-----+--------------\n a   |   5 |             1\n';
    expect(await read(counted)).to.deep.include({ keys: ['a'], error: undefined });
  });

  it('is read from several results', async () => {
    for (const text of [PSQL, MYSQL]) expect((await read(text + text)).keys).to.deep.equal([...KEYS, ...KEYS]);
  });

  it('keeps quotes and backslashes, and drops the padding of numeric keys', async () => {
    const text = ' key  | seq\n------+-----\n   42 |   5\n a"\\n |   5\n(2 rows)\n';
    expect((await read(text, { keys: 'database' })).keys).to.deep.equal(['42', 'a"\\n']);
  });

  for (const [what, text, error] of [
    ['a missing row', PSQL.replace(/ order.*\n/, ''), "has 4 rows, but ends with '(5 rows)'"],
    ['a cut row', MYSQL.slice(0, MYSQL.indexOf('00 |')), 'does not fit'],
    ['a NULL key in psql', PSQL.replace('order', '     '), 'list:4: a key must have'],
    ['a NULL key in mysql', MYSQL.replace('order', 'NULL '), 'is how databases print NULL'],
    ['a NULL number', PSQL.replace('5000', '    '), 'list:4: an allocated number'],
    ['a leading space', PSQL.replace('order ', ' order'), 'white space'],
    ['an expanded tab', PSQL.replace('order', 'o   r'), 'how psql shows a tab'],
    ['a line break in psql', PSQL.replace('order    |', 'order   +|'), 'psql --csv'],
    ['a line break in the last column', PSQL.replace('| x', '| x    +\n          |          | z'), 'psql --csv'],
    ['a line break in mysql', MYSQL.replace('order', 'or\ner'), 'mysql -B'],
    ['an error below it', `${PSQL}ERROR:  no such table\n`, 'does not fit'],
    ['a block number', MYSQL.replace('next_val', 'next_hi '), 'a block number'],
  ] as const)
    it(`is rejected with ${what}`, async () => {
      expect((await read(text)).error).to.include(error);
    });
});

describe('an SQL dump', () => {
  it('is rejected with the export to use', async () => {
    for (const text of [
      '--\n-- PostgreSQL database dump\n--\n',
      'PGDMP\u0001',
      '/*M!999999\\- enable the sandbox mode */\n-- MariaDB dump 10.19\n',
      'PRAGMA foreign_keys=OFF;\nCREATE TABLE t(name,seq);\n',
      "INSERT INTO `t` VALUES ('order',5);\n",
      'COPY t (id, name, seq, note) FROM stdin;\n',
    ])
      expect((await read(text)).error, text).to.match(/is an SQL dump.*psql --csv.*mysql -B/);
  });

  it('is not assumed for a statement in a value', async () => {
    expect((await read('key,seq,note\na,5,"\nINSERT INTO t"\n')).keys).to.deep.equal(['a']);
  });
});
