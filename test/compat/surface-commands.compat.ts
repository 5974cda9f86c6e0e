import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { figure } from '../harness/figure.ts';
import { describePreviousRelease, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import { expectOnlyIntended } from './breaks.ts';
import { type HelpPage, lostSince, readHelp } from './surface/help-page.ts';
import { lostFields } from './surface/shapes.ts';
import { runTranscript } from './surface/transcript.ts';
import { loadVersion, type Version } from '../harness/releases/version.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** A busy machine takes its time with a cluster of five processes. */
const TRANSCRIPT_LIMIT_MS = 300_000;

describePreviousRelease('a script for the released commands', function (release) {
  this.timeout(60_000);
  let released: Released;
  let old: Version;
  let today: Version;

  before(async function () {
    released = await releasedOrSkip(this, release);
    old = await loadVersion(released.root);
    today = await loadVersion(projectRoot);
  });

  async function helpOf({ run }: Version, path: readonly string[]): Promise<HelpPage> {
    const { code, out, talk } = await run(...path, '--help');
    expect([code, talk], path.join(' ')).to.deep.equal([0, '']);
    return readHelp(out);
  }

  it('can still use every released command, argument and flag', async function () {
    const paths = Object.entries(old.commands).flatMap(([group, commands]) => [
      [group],
      ...commands.map((command) => [group, command]),
    ]);
    const lost: string[] = [];
    let flagCount = 0;
    for (const path of [[], ...paths]) {
      const [group, command] = path;
      const isThere =
        group === undefined ||
        (today.commands[group] !== undefined && (command === undefined || today.commands[group].includes(command)));
      if (!isThere) {
        lost.push(`${path.join(' ')} is gone`);
        continue;
      }
      const page = await helpOf(old, path);
      flagCount += page.flags.size;
      lost.push(...lostSince(page, await helpOf(today, path)).map((what) => `${path.join(' ')}: ${what}`));
    }
    figure(this, `${paths.length} commands, ${flagCount} flags`);
    expect(flagCount).to.be.greaterThan(900);
    expectOnlyIntended('commands', lost);
  });

  it('still gets every released field in the JSON of every command', function () {
    const kinds = Object.keys(old.shapes);
    figure(this, `${kinds.length} kinds`);
    const lost = kinds.flatMap((kind) => lostFields(old.shapes[kind] ?? {}, today.shapes[kind], kind));
    expectOnlyIntended('json', lost);
  });

  it('gets the same exit codes from a node that cannot start', async function () {
    const folder = temporaryFolder();
    const taken = createServer().listen(0, '127.0.0.1');
    await once(taken, 'listening');
    try {
      const { port } = taken.address() as AddressInfo;
      const config = { role: 'alloc', name: 'x', listen: `127.0.0.1:${port}`, stores: ['127.0.0.1:1'] };
      const files = {
        'is not there': undefined,
        'has an unknown key': { ...config, lisen: '' },
        'wants a port that is in use': config,
      };
      for (const [what, text] of Object.entries(files)) {
        const file = join(folder, `${what}.yaml`);
        if (text !== undefined) writeFileSync(file, JSON.stringify(text));
        const codes = await Promise.all(
          [released.main, PROGRAM].map((main) => exitCodeOf([main, 'start', '--config', file])),
        );
        expect(codes, `the file ${what}`).to.deep.equal([2, 2]);
      }
      figure(this, `${Object.keys(files).length} cases`);
    } finally {
      taken.close();
    }
  });

  it('gets the same exit codes and JSON from a live cluster', function () {
    this.timeout(TRANSCRIPT_LIMIT_MS);
    const folder = temporaryFolder();
    const { passedCount, failures } = runTranscript(released.root, folder);
    figure(this, `${passedCount} command lines`);
    expectOnlyIntended('transcript', failures);
    expect(passedCount).to.be.greaterThan(120);
  });
});

async function exitCodeOf(args: readonly string[]): Promise<unknown> {
  const [code] = (await once(spawn(process.execPath, args, { stdio: 'ignore' }), 'exit')) as unknown[];
  return code;
}
