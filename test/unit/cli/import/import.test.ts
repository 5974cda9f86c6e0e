import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { runProgram } from '../../../../src/cli/program.ts';
import { SeqClient } from '../../../../src/client/client.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const LAST_UID = 4_294_999_999n;
const TWO_COUNTERS = { 17: 310n, 29: 8_642n };
/** Tables as spreadsheets and databases export them, with the counters that each must give. */
const ACCEPTED: readonly (readonly [what: string, text: string, counters: Readonly<Record<string, bigint>>])[] = [
  ['rows of empty cells at its end', 'uid,seq\n17,310\n29,8642\n,\n,\n,\n', TWO_COUNTERS],
  ['the number before the uid', 'seq,uid\n310,17\n8642,29\n', TWO_COUNTERS],
  ['carriage returns as line ends', 'uid,seq\r17,310\r29,8642\r', TWO_COUNTERS],
  ['a row id before the uid', 'id,uid,seq\n1,17,310\n2,29,8642\n', TWO_COUNTERS],
  ['no header, and a quoted first uid that begins with a space', '" 17",310\n29,8642\n', TWO_COUNTERS],
  ['semicolons as separators', 'uid;seq\n17;310\n29;8642\n', TWO_COUNTERS],
  [
    'tabs, and commas between thousands',
    'uid\tseq\n17\t9,080,706\n29\t31,000,002\n',
    { 17: 9_080_706n, 29: 31_000_002n },
  ],
  [
    'one row for each message of a user',
    `uid,seq\n${Array.from({ length: 1_500 }, (_, at) => `17,${at + 1}\n`).join('')}`,
    { 17: 1_500n },
  ],
];
/** Tables that must be rejected, with the text that follows the file name in the error. */
const REJECTED: readonly (readonly [what: string, text: string, error: string])[] = [
  [
    'a dump whose first uid is NULL',
    '\\N\t55\n17\t310\n29\t8642\n',
    ":1: a uid must be a whole number in [0, 2^64), got '\\N'",
  ],
  [
    'a number too far above its counter',
    `uid,seq\n17,${2n ** 60n}\n`,
    ':2: uid 17 is at 0, and an import must advance by at most 70368744177664',
  ],
  [
    'a uid outside the cluster',
    `uid,seq\n17,310\n${LAST_UID + 1n},55\n29,8642\n`,
    ":3: uid must be in this cluster's range",
  ],
  // A workbook is a zip archive: a header of 30 bytes, and then the name of its first file.
  [
    'an Excel workbook',
    `${'PK\u0003\u0004'.padEnd(30, '\0')}[Content_Types].xml`,
    ' is an Excel workbook: save the sheet as CSV',
  ],
];

describe('seqctl import', () => {
  let server: MemorySeqServer;
  let client: SeqClient;
  const folder = temporaryFolder();

  beforeEach(async () => {
    server = await MemorySeqServer.start({ lastUid: LAST_UID });
    client = await SeqClient.connect({ endpoints: [server.address] });
  });

  afterEach(async () => {
    await client.close();
    await server.close();
  });

  for (const [what, text, counters] of ACCEPTED)
    it(`imports a table with ${what}`, async () => {
      await lifted(['--file', fileOf(text)], counters);
    });

  for (const [what, text, error] of REJECTED)
    it(`rejects ${what}, and names the file`, async () => {
      const file = fileOf(text);
      await refused(['--file', file], `${file}${error}`);
    });

  it('merges repeated --file or --command sources, using the highest number of each uid', async () => {
    const [one, other] = [fileOf('uid,seq\n42,5000\n600,900\n'), fileOf('last_seq;user\n950;600\n7;7\n')];
    await lifted(['--file', one, '--file', other], { 7: 7n, 42: 5_000n, 600: 950n });
    await lifted(['--command', printing(one), '--command', 'echo 600,960&& echo 8,80'], {
      8: 80n,
      42: 5_000n,
      600: 960n,
    });
    await refused(['--file', one, '--file', fileOf('uid,seq\n')], 'there is no counter in');
    const outside = fileOf('uid,seq\n4,5\n5000000000,1\n');
    await refused(['--file', one, '--file', outside], `${outside}:3: uid must be in`);
  });

  it('advances each of 3,000 uids with several rows to its highest number', async () => {
    const rows = Array.from({ length: 12_000 }, (_, at) => `${at % 3_000},${at}`);
    const source = fileOf(rows.join('\n'));
    const ran = await run('--file', source, '--yes', '-o', 'json');
    expect([ran.code, JSON.parse(ran.out)], ran.told).to.deep.equal([
      0,
      {
        apiVersion: 'seqsvr/v1',
        kind: 'Import',
        source,
        mode: 'apply',
        margin: '0',
        uidCount: 3_000,
        keyCount: 0,
        rowCount: 12_000,
        mergedCount: 9_000,
        columns: [{ table: source, counter: '1', seq: '2' }],
        ignoredCount: 0,
        highest: '11999',
        behindCount: 0,
        behind: [],
        leastAhead: '0',
      },
    ]);
    expect([(await client.current(0)).seq, (await client.current(2_999)).seq]).to.deep.equal([9_000n, 11_999n]);
  });

  it('advances nothing if one row is invalid, and prints the same error with --dry-run', async () => {
    const rows = Array.from({ length: 3_000 }, (_, at) => `${at},${at + 1}`);
    await refused(['--file', fileOf(`${rows.join('\n')}\n7,x\n`)], ':3001: an allocated number must be');
    await refused(['--file', fileOf(`${rows.join('\n')}\n${LAST_UID + 1n},7\n`)], ':3001: uid must be in');
    await refused(
      ['--file', fileOf('1,9223372036854775807'), '--margin', '1'],
      ':1: uid 1: 9223372036854775807 and a margin of 1 exceed',
    );
  });

  it('rereads the source, and exits with 1 if a counter has grown or with 2 if it is empty', async () => {
    const file = fileOf('1,10\n2,20\n');
    // Its second reading has one uid less, and one that went on.
    const ran = await run('--command', printing(file, { next: '2,25' }), '--yes', '-o', 'json');
    expect([ran.code, JSON.parse(ran.out).behind], ran.told).to.deep.equal([
      1,
      [{ uid: '2', source: '25', current: '20' }],
    ]);
    expect(JSON.parse(ran.out).uidCount).to.equal(2);
    const emptied = await run('--command', printing(file, { next: '' }), '--yes');
    expect([emptied.code, emptied.told], 'a proof over nothing').to.satisfy(
      ([code, told]: [number, string]) => code === 2 && told.includes('nothing was compared'),
    );
  });

  it('rejects conflicting or unreadable sources, and uses the last of a repeated --margin', async () => {
    const file = fileOf('1,10\n');
    for (const [args, why] of [
      [['--from', 'redis', '--redis', 'a:1', '--redis', 'b:1'], '--redis is given more than once'],
      [['--from', 'redis', '--prefix', 'a:', '--prefix', 'b:'], '--prefix is given more than once'],
      [['--from', 'redis', '--file', file], '--file is not for redis'],
      [['--from', 'csv', '--file', file, '--command', 'cat'], '--command and --file are two sources'],
      [['--from', 'csv', '--file', join(folder, 'none')], 'there is no file'],
      [['--from', 'csv', '--file', folder], 'cannot be read'],
    ] as const) {
      const ran = await runWith([...args, '--yes']);
      expect([ran.code, ran.told.includes(why)], ran.told).to.deep.equal([2, true]);
    }
    const again = await runWith([
      '--from',
      'csv',
      '--from',
      'csv',
      '--file',
      file,
      '--margin',
      '1',
      '--margin',
      '5',
      '--yes',
    ]);
    expect([again.code, (await client.current(1)).seq], again.told).to.deep.equal([0, 15n]);
  });

  it('advances keys with --keys, and leaves the uid with the same digits alone', async () => {
    const file = fileOf('biz_tag,max_id\n42,5000\norder,9000000000\n');
    await refused(['--file', file], 'add --keys');
    const before = await run('--keys', '--file', file, '--shadow');
    expect([before.code, before.out.includes("key 'order': 9000000000 in the source, 0 in seqsvr")]).to.deep.equal([
      1,
      true,
    ]);
    expect(JSON.parse((await run('--keys', '--file', file, '--yes', '-o', 'json')).out)).to.include({
      uidCount: 0,
      keyCount: 2,
      behindCount: 0,
    });
    expect([...(await client.nextManyKeys(['42', 'order'])), await client.next(42)]).to.deep.equal([
      5_001n,
      9_000_000_001n,
      1n,
    ]);
  });

  it('prints the columns, the merged rows and the highest number of the source in every mode', async () => {
    const args = ['--command', printing(fileOf('Report\nid,user_id,last_seq\n1,42,5000\n2,42,70\n3,43,9\n'))];
    for (const mode of ['--dry-run', '--shadow', '--yes']) {
      const { out, told } = await run(...args, mode);
      expect(out, mode)
        .to.include('the highest number is 5000')
        .and.include("the uid is column 'user_id', the number is column 'last_seq'")
        .and.include('3 rows were read, and 1 merged');
      expect(told.match(/warning: command output:1: skipped the title/g), mode).to.have.lengthOf(1);
      expect(told.includes('no snapshot covers this import'), mode).to.equal(mode === '--yes');
    }
  });

  it('warns that no snapshot covers an import that failed after it advanced counters', async () => {
    const file = fileOf('1,10\n');
    const { code, told } = await run('--command', printing(file, { next: 'x' }), '--yes');
    expect([code, told.includes('no snapshot covers this import')], told).to.deep.equal([2, true]);
  });

  it('changes nothing and reports no result in any mode while it doubts its input', async () => {
    const args = ['--file', fileOf(Array.from({ length: 200 }, (_, uid) => `${uid},50\n`).join(''))];
    for (const mode of ['--dry-run', '--shadow', '--yes']) {
      const { code, out, told } = await run(...args, mode);
      expect([code, out, told.includes('--accept row-count')], told).to.deep.equal([2, '', true]);
    }
    expect((await client.current(7n)).seq).to.equal(0n);
    expect((await run(...args, '--accept', 'title', '--accept', 'row-count', '--yes')).out).to.include('NO OVERLAP');
  });

  it('accepts the flags that its errors suggest', async () => {
    const args = ['--keys', '--file', fileOf('owner,name,seq\nada,why?,500\n')];
    await refused(args, "--columns=-,key,seq for 'name'");
    await refused([...args, '--columns=-,key,seq'], '--verbatim-keys');
    const ran = await run(...args, '--columns=-,key,seq', '--verbatim-keys', '--yes');
    expect([ran.code, await client.key('why?').next()], ran.told).to.deep.equal([0, 501n]);
  });

  async function lifted(args: readonly string[], comes: Readonly<Record<string, bigint>>): Promise<void> {
    const ran = await run(...args, '--yes', '-o', 'json');
    expect([ran.code, ran.code === 0 && JSON.parse(ran.out).uidCount], ran.told).to.deep.equal([
      0,
      Object.keys(comes).length,
    ]);
    for (const [uid, seq] of Object.entries(comes))
      expect((await client.current(BigInt(uid))).seq, `uid ${uid}`).to.equal(seq);
  }

  /** Beforehand and in earnest, with the same words, and nothing is lifted. */
  async function refused(args: readonly string[], why: string): Promise<void> {
    const before = await numbers();
    const [dry, real] = [await run(...args, '--dry-run'), await run(...args, '--yes')];
    expect([dry.code === 0, dry.told], dry.told).to.deep.equal([false, real.told]);
    expect(dry.told).to.contain(why);
    // No control character reaches a terminal.
    expect(dry.told).to.match(/^[^\p{Cc}]*\n(?:[^\p{Cc}]*\n)*$/u);
    expect(await numbers()).to.deep.equal(before);
  }

  /** Of some uids that the tables above have. */
  function numbers(): Promise<bigint[]> {
    return Promise.all([0, 1, 4, 42, 601, 602, 604].map(async (uid) => (await client.current(uid)).seq));
  }

  function run(...args: readonly string[]) {
    return runWith(['--from', 'csv', ...args]);
  }

  async function runWith(
    args: readonly string[],
  ): Promise<{ readonly code: number; readonly out: string; readonly told: string }> {
    const [out, told]: [string[], string[]] = [[], []];
    const output = { out: (text: string) => void out.push(text), talk: (line: string) => void told.push(`${line}\n`) };
    const terminal = { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') };
    const code = await runProgram(['import', ...args, '--endpoints', server.address], {
      name: 'seqctl',
      output,
      terminal,
    });
    return { code, out: out.join(''), told: told.join('') };
  }

  let fileCount = 0;
  function fileOf(text: string): string {
    const file = join(folder, `table-${(fileCount += 1)}.csv`);
    writeFileSync(file, text);
    return file;
  }
});

/** A command for any shell that prints a file, and then replaces its content with `next`. */
function printing(file: string, { next }: { readonly next?: string } = {}): string {
  const replace = next === undefined ? '' : `fs.writeFileSync(process.argv[1], '${next}')`;
  return `"${process.execPath}" -e "process.stdout.write(fs.readFileSync(process.argv[1])); ${replace}" "${file}"`;
}
