import { spawnSync } from 'node:child_process';
import { closeSync, existsSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../../harness/project-root.ts';
import { skip } from '../../harness/skip.ts';

/** A device that takes nothing, as a full disk does. Linux has it. */
const FULL = '/dev/full';

describe('a command whose output cannot be written', function () {
  this.timeout(30_000);
  before(function () {
    if (!existsSync(FULL)) skip(this, `this system has no ${FULL}`);
  });

  function run(args: readonly string[], stream: 'stdout' | 'stderr') {
    const full = openSync(FULL, 'w');
    try {
      const stdio = stream === 'stdout' ? (['ignore', full, 'pipe'] as const) : (['ignore', 'pipe', full] as const);
      const main = join(projectRoot, 'src/cli/main.ts');
      return spawnSync(process.execPath, [main, ...args], { stdio: [...stdio], encoding: 'utf8' });
    } finally {
      closeSync(full);
    }
  }

  it('prints a one-line error and exits with 1 when stdout is full', () => {
    for (const args of [['config', 'schema'], ['version'], ['start', '--help']]) {
      const { status, stderr } = run(args, 'stdout');
      expect([status, stderr.split('\n').length], args.join(' ')).to.deep.equal([1, 2]);
      expect(stderr).to.match(/^error: cannot write the output: ENOSPC/);
    }
  });

  it('keeps its output and exit code when only stderr is full', () => {
    const { status, stdout } = run(['version'], 'stderr');
    expect([status, stdout.startsWith('seqsvr ')]).to.deep.equal([0, true]);
    expect(run(['nonsense'], 'stderr').status).to.equal(2);
  });
});
