import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** Every role, worker and command starts at one of these two files. */
const PROGRAMS = ['dist/src/cli/main.js', 'dist/bundle/main.js'];

describe('log rotation signals (SIGUSR1, SIGUSR2, SIGHUP)', function () {
  this.timeout(60_000);
  let folder = '';
  before(() => {
    folder = temporaryFolder();
  });

  /**
   * Runs `seqsvr version` between two pieces of code, in one process. Resolves with whether the debugger is open at the
   * end.
   */
  async function isDebuggerOpen(
    program: string,
    { first = '', last = '', flag = '--inspect-port=127.0.0.1:0' },
  ): Promise<boolean> {
    const file = join(folder, 'run.mjs');
    const lines = [
      "import inspector from 'node:inspector';",
      "import { once } from 'node:events';",
      "import { setTimeout as sleep } from 'node:timers/promises';",
      'const exit = process.exit;',
      'process.exit = () => undefined;',
      'setInterval(() => undefined, 1000);',
      first,
      `await import('${pathToFileURL(join(projectRoot, program)).href}');`,
      last,
      "process.stdout.write('open: ' + (inspector.url() !== undefined), () => exit(0));",
    ];
    writeFileSync(file, lines.join('\n'));
    const { stdout } = await promisify(execFile)(process.execPath, [flag, file, 'version']);
    return JSON.parse(stdout.split('open: ')[1] ?? '');
  }

  for (const program of PROGRAMS) {
    it(`neither terminate ${program} nor open its debugger`, async () => {
      // SIGWINCH is harmless, and arrives after the others.
      const last = `
        for (const signal of ['SIGUSR1', 'SIGUSR2', 'SIGHUP']) if (process.listenerCount(signal) === 0)
          throw new Error(signal);
        const arrived = once(process, 'SIGWINCH');
        for (const signal of ['SIGUSR1', 'SIGUSR2', 'SIGHUP', 'SIGWINCH']) process.kill(process.pid, signal);
        await arrived;`;
      expect(await isDebuggerOpen(program, { last })).to.equal(false);
    });
  }

  it('leave no debugger open if they arrive before the program is loaded', async () => {
    const first = "process.kill(process.pid, 'SIGUSR1'); while (inspector.url() === undefined) await sleep(10);";
    expect(await isDebuggerOpen('dist/src/cli/main.js', { first })).to.equal(false);
  });

  it('do not close a debugger that was opened with --inspect', async () => {
    expect(await isDebuggerOpen('dist/src/cli/main.js', { flag: '--inspect=127.0.0.1:0' })).to.equal(true);
  });
});
