import { type KeyOrigin, pairsOf } from '../../../src/cli/import/tables.ts';
import { SEQ_MAX, UID_MAX } from '../../../src/model/ids.ts';
import type { SeededRandom } from '../../harness/seeded-random.ts';
import { mustHold, type Outcome, refusalOf, type Target } from '../target.ts';

const HEADERS = [
  'uid,seq',
  'seq,uid',
  'id,biz_type,begin_id,max_id,step',
  'biz_tag,max_id,step',
  'key,seq',
  'name,next_hi',
  'name,last_value,max_value',
  'a,b',
  'sep=;',
  '',
];
const UIDS = [
  '0',
  '42',
  '"43"',
  '18446744073709551615',
  '18446744073709551616',
  'order',
  '" a"',
  'a\\tb',
  'a|1',
  'a | 订单',
  '\\N',
  '',
];
const SEQS = ['1', '5000.0', '1,234,567', '1.2E+03', '9223372036854775807', '9223372036854775808', '-1', ''];
const SIGNS = [',', ';', '\t', '|', '"', '\r', '\n', '\r\n', '\0', '\u001b[31m', '\ufeff', 'PK\u0003\u0004'];
const CLIENT_WORDS = [' | ', '---+---', '+---+---+', '(1 row)', '2 rows in set', 'INSERT INTO '];

/** A table of uids and numbers, as text. */
export const importTables: Target = {
  name: 'import-tables',
  about: 'tables that seqctl import reads (cli/import/tables.ts, import-rows.ts, import-columns.ts, import-tables.ts)',
  shape: { parts: 'one', payload: 'text', words: [...HEADERS, ...UIDS, ...SEQS, ...SIGNS, ...CLIENT_WORDS] },
  generate(random) {
    const header = random.pick(HEADERS);
    const width = Math.max(2, header.split(',').length);
    const rows = Array.from({ length: 1 + random.below(5) }, () => rowOf(random, width));
    const lines = [...(header === '' ? [] : [header]), ...rows];
    return Buffer.from(
      (random.chance(0.3) ? align(lines, random.chance(0.5)) : lines).join(random.pick(['\n', '\r\n', '\r'])),
    );
  },
  feed: (input) => feed(input, undefined),
};

/** The same tables, read with --keys. */
export const importKeys: Target = {
  ...importTables,
  name: 'import-keys',
  about: 'tables that seqctl import --keys reads (cli/import/tables.ts)',
  feed: (input) => feed(input, input.length % 2 === 0 ? 'database' : 'unknown'),
};

async function feed(input: Uint8Array, keys: KeyOrigin | undefined): Promise<Outcome> {
  const [whole, inPieces] = [await outcomeOf(input, input.length, keys), await outcomeOf(input, 3, keys)];
  mustHold(whole === inPieces, 'how a table is cut into pieces changes nothing');
  mustHold(!/\p{Cc}/u.test(whole), 'no message has a sign that a terminal would obey');
  return whole;
}

async function outcomeOf(input: Uint8Array, pieceBytes: number, keys: KeyOrigin | undefined): Promise<Outcome> {
  let count = 0;
  try {
    for await (const { uid, key, seq, line } of pairsOf({ chunks: cut(input, pieceBytes), name: 'table', keys })) {
      if (keys === undefined) mustHold(uid !== undefined && uid >= 0n && uid <= UID_MAX, 'a pair has a uid');
      else
        mustHold(
          key !== undefined && /^[^\ufffd]+$/.test(key) && Buffer.byteLength(key) <= 512,
          'a pair has an intact key',
        );
      mustHold(seq >= 0n && seq <= SEQ_MAX, 'a pair has a number');
      mustHold(line > count, 'each pair has a line of its own');
      count += 1;
    }
    return `ok ${count}`;
  } catch (error) {
    return refusalOf(error);
  }
}

async function* cut(bytes: Uint8Array, pieceBytes: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += pieceBytes) yield bytes.subarray(at, at + pieceBytes);
}

/** Prints comma-separated lines as mysql does, in a box, or as psql does. */
function align(lines: readonly string[], isBoxed: boolean): string[] {
  const table = lines.map((line) => line.split(',').map((cell) => ` ${cell.padEnd(20)} `));
  const border = table[0]!.map((cell) => '-'.repeat(cell.length)).join('+');
  const [header = '', ...rows] = table.map((cells) => (isBoxed ? `|${cells.join('|')}|` : cells.join('|')));
  if (!isBoxed) return [header, border, ...rows, `(${rows.length} rows)`];
  return [`+${border}+`, header, `+${border}+`, ...rows, `+${border}+`];
}

function rowOf(random: SeededRandom, width: number): string {
  const uid = random.chance(0.8) ? '42' : random.pick(UIDS);
  const seq = random.chance(0.8) ? '5000' : random.pick(SEQS);
  return [uid, seq, ...Array.from({ length: width - 2 }, () => random.pick(['1000', '1', '', 'note']))].join(',');
}
