import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import { errorInColour, inColour } from '../../../src/cli/print/output.ts';
import { projectRoot } from '../../harness/project-root.ts';

const paint = (colour: string, word: string): string => `<${colour} ${word}>`;

describe('coloured output', () => {
  it('colours only whole status words and the prefix of an error', () => {
    expect(inColour('cluster x is healthy\nstore-1   unavailable   unhealthy-ish\n', paint)).to.equal(
      'cluster x is <green healthy>\nstore-1   <red unavailable>   unhealthy-ish\n',
    );
    expect(errorInColour('error TIMEOUT: no error here', paint)).to.equal('<red error TIMEOUT>: no error here');
    expect(errorInColour('the error is old', paint)).to.equal('the error is old');
  });

  it('is off for JSON', () => expect(inColour('{ "health": "healthy" }', paint)).to.equal('{ "health": "healthy" }'));

  it('is disabled when stdout is not a terminal, unless FORCE_COLOR is set', () => {
    const module = pathToFileURL(join(projectRoot, 'src', 'cli', 'print', 'output.ts'));
    const said = (env: NodeJS.ProcessEnv): string =>
      spawnSync(
        process.execPath,
        ['-e', `import(${JSON.stringify(module)}).then(({ inColour }) => process.stdout.write(inColour('healthy')))`],
        {
          encoding: 'utf8',
          env: { PATH: process.env['PATH'], ...env },
        },
      ).stdout;
    expect([said({}), said({ FORCE_COLOR: '1' }), said({ NO_COLOR: '1' })]).to.deep.equal([
      'healthy',
      '\u001b[32mhealthy\u001b[39m',
      'healthy',
    ]);
  });
});
