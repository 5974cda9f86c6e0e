import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { type RecordedOperation, operationToLine } from '../../../../src/verify/history.ts';
import { next, unknown } from '../../../harness/history/histories.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('seqctl verify', () => {
  let folder = '';
  beforeEach(() => {
    folder = temporaryFolder();
  });
  // A rejected history is closed in the background, and Windows cannot remove it until then.

  async function verify(
    text: string | Buffer,
    ...flags: string[]
  ): Promise<{ readonly code: number; readonly out: string; readonly talk: string }> {
    const history = join(folder, 'h.jsonl');
    writeFileSync(history, text);
    return run('--history', history, ...flags);
  }

  async function run(
    ...args: string[]
  ): Promise<{ readonly code: number; readonly out: string; readonly talk: string }> {
    let out = '';
    let talk = '';
    const { runProgram } = await import('../../../../src/cli/program.ts');
    const output = { out: (text: string) => void (out += text), talk: (line: string) => void (talk += `${line}\n`) };
    return { code: await runProgram(['verify', ...args], { name: 'seqctl', output }), out, talk };
  }

  const lines = (operations: readonly RecordedOperation[]) =>
    operations.map((operation) => `${operationToLine(operation)}\n`).join('');
  const good = lines([next([0, 1], 1n), unknown([2, 3]), { ...next([4, 5], 1n), uid: 2n }]);
  const bad = lines([next([0, 1], 5n), next([2, 3], 5n)]);

  it('exits with 0 and prints a summary for a valid history', async () => {
    expect(await verify(good)).to.deep.equal({
      code: 0,
      out: 'OK: operations 3, uids 2, answered 2, unknown outcomes 1\n',
      talk: '',
    });
  });

  for (const [how, bytes] of [
    ['with a byte-order mark', `\uFEFF${good}`],
    ['in UTF-16 with CRLF line endings', Buffer.from(`\uFEFF${good.replaceAll('\n', '\r\n')}`, 'utf16le')],
  ] as const) {
    it(`reads a file ${how}`, async () => {
      expect(await verify(bytes)).to.include({ code: 0, talk: '' });
    });
  }

  it('exits with 1 and prints the offending pair for each kind of violation', async () => {
    const { code, out } = await verify(bad);
    expect(code).to.equal(1);
    expect(out.split('\n').slice(0, 3)).to.deep.equal([
      'VIOLATED: operations 2, uids 1, answered 2, unknown outcomes 0',
      'uniqueness 1, order 1, current 0, shape 0',
      'uniqueness: uid 1: 5 was handed out twice',
    ]);
    expect(out.match(/"first":"5"/g)).to.have.lengthOf(4);
  });

  it('reports the verdict and violations with -o json', async () => {
    const { code, out } = await verify(bad, '-o', 'json');
    const { violations, ...rest } = JSON.parse(out) as {
      readonly violations: readonly { readonly kind: string; readonly uid: string }[];
    };
    expect(code).to.equal(1);
    expect(rest).to.deep.include({ kind: 'Verification', verdict: 'VIOLATED', operationCount: 2 });
    expect(violations.map(({ kind, uid }) => [kind, uid])).to.deep.equal([
      ['uniqueness', '1'],
      ['order', '1'],
    ]);
  });

  it('writes the --timeline page only if there is a violation', async () => {
    const page = join(folder, 'h.html');
    expect((await verify(good, '--timeline', page)).talk).to.equal('no timeline was written: nothing is violated\n');
    const { code, out } = await verify(bad, '--timeline', page);
    expect([code, out.endsWith(`timeline: ${page}\n`)]).to.deep.equal([1, true]);
    expect(readFileSync(page, 'utf8')).to.match(/^<!doctype html>/);
  });

  it('warns about a truncated last line, and checks the rest', async () => {
    const { code, talk } = await verify(`${good}{"id":`);
    expect(code).to.equal(0);
    expect(talk).to.match(/h\.jsonl:4: the last line is cut off/);
  });

  it('exits with 2 for an invalid line, and reports file, line, value and rule', async () => {
    const { code, talk } = await verify(`${good}{"call":"take"}\n`);
    expect(code).to.equal(2);
    expect(talk).to.match(
      /^error INVALID_ARGUMENT: .*h\.jsonl:4: call must be one of next, current, advance, got 'take'/,
    );
  });

  it('exits with 2 for an empty or missing history file', async () => {
    expect(await verify('\n')).to.deep.include({ code: 2 });
    const { code, talk } = await run('--history', join(folder, 'gone'));
    expect(code).to.equal(2);
    expect(talk).to.include('--history must be a file that can be read').and.to.include('ENOENT');
  });

  it('exits with 2 when the --timeline file cannot be written', async () => {
    const { code, talk } = await verify(bad, '--timeline', join(folder, 'no', 'h.html'));
    expect(code).to.equal(2);
    expect(talk).to.include('--timeline must be a file that can be written');
  });
});
