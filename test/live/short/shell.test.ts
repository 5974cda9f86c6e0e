import { execFileSync } from 'node:child_process';
import { expect } from 'chai';
import { escapeControls } from '../../../src/cli/print/output.ts';
import { localShell, POWERSHELL } from '../../../src/cli/print/shell.ts';
import { IS_WINDOWS } from '../../harness/platform.ts';
import { need } from '../../harness/processes/tools.ts';

describe('printed commands', () => {
  it("pass words and variables unchanged through this platform's shell", function () {
    const shell = IS_WINDOWS ? 'pwsh' : 'sh';
    need(this, shell);
    const words = ['plain', 'Zoë Müller', "O'Brien’s", '$HOME;`a`&(b)*', 'C:\\a,b', 'a\r\n\tb\u001b\u202e'];
    const script = 'encodeURI(JSON.stringify([process.env.GIVEN, ...process.argv.slice(1)]))';
    const args = [script, ...words].map((word) => localShell.word(word));
    const line = `${localShell.setVariable('GIVEN', 'a b')}; node -p ${args.join(' ')}`;
    expect(JSON.parse(decodeURI(execFileSync(shell, ['-c', escapeControls(line)]).toString()))).to.deep.equal([
      'a b',
      ...words,
    ]);
  });

  it('double the quotes in a path for PowerShell', () => {
    expect(POWERSHELL.program("C:\\O'Brien’s\\seqctl")).to.equal("node 'C:\\O''Brien’’s\\seqctl'");
  });
});
