import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, posix } from 'node:path';
import { expect } from 'chai';
import { need } from '../../harness/processes/tools.js';
import { dependsOn, fingerprintOf } from '../inputs.js';
import { filesOf } from '../job-process.js';
import { type Job, jobsOf, script, type Stage } from '../stage.js';
import { PLANS } from '../table.js';
import { testFiles } from '../test-files.js';

describe('fingerprintOf', () => {
  const stage: Stage = { name: 'stage', reads: ['test/sim/', 'docs/read.md'] };
  let root: string;
  const write = (file: string, text: string): void => {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), text);
  };

  before(function () {
    need(this, 'git');
  });
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'seqsvr-inputs-'));
    execFileSync('git', ['init', '--quiet'], { cwd: root });
    write('.gitignore', 'dist/');
  });
  afterEach(() => rmSync(root, { recursive: true }));

  for (const [effect, changed, files] of [
    ['changes', [true, true], ['src/a.ts', 'package-lock.json', 'test/harness/a.ts', 'test/sim/a.json', 'new/a']],
    ['keeps the hash of the code', [false, true], ['docs/read.md']],
    [
      'is unchanged',
      [false, false],
      ['README.md', 'docs/a.md', 'src/README.md', 'test/sim/README.md', 'test/cli/a', 'dist/a'],
    ],
  ] as const) {
    for (const file of files)
      it(`${effect} after an edit of ${file}`, () => {
        write(file, 'old');
        const before = fingerprintOf(stage, root);
        write(file, 'new');
        const after = fingerprintOf(stage, root);
        expect([before.code !== after.code, before.all !== after.all]).to.deep.equal(changed);
      });
  }

  it('is unchanged when a file is added to Git, and changes when it is deleted', () => {
    write('src/a.ts', '');
    const before = fingerprintOf(stage, root);
    execFileSync('git', ['add', '.'], { cwd: root });
    expect(fingerprintOf(stage, root)).to.deep.equal(before);
    rmSync(join(root, 'src/a.ts'));
    expect(fingerprintOf(stage, root).code).not.to.equal(before.code);
  });

  it("changes with the stage's jobs", () => {
    expect(fingerprintOf({ ...stage, serial: [script('sim')] }, root).all).not.to.equal(fingerprintOf(stage, root).all);
  });
});

describe('the inputs of a release stage', () => {
  const pages = readdirSync('docs', { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.md') && name !== 'README.md')
    .map((name) => `docs/${name}`);
  const suites = testFiles().map((file) => `test/${file}`);
  const stageCalled = (name: string): Stage => PLANS.release.find((stage) => stage.name === name)!;

  for (const stage of PLANS.release.filter(({ reads }) => reads !== undefined))
    it(`include the code that ${stage.name} imports and the pages that this code names`, () => {
      expect(undeclaredOf(stage)).to.deep.equal([]);
      expect(stage.reads?.filter((path) => !existsSync(path))).to.deep.equal([]);
    });

  it('are reported as incomplete if the suite or a page is left out', () => {
    const undeclared = undeclaredOf({ ...stageCalled('kubernetes'), reads: [] });
    expect(undeclared).to.include.members(['test/kubernetes/main.ts', 'docs/operations/kubernetes.md']);
  });

  it('include the READMEs whose examples the clients stage runs', () => {
    const readmes = ['clients/go/README.md', 'clients/python/README.md'];
    expect(readmes.filter((page) => dependsOn(stageCalled('clients'), page))).to.deep.equal(readmes);
  });

  it('include no documentation page for the seeds stage', () => {
    expect(['README.md', ...pages].filter((page) => dependsOn(stageCalled('seeds'), page))).to.deep.equal([]);
  });

  function undeclaredOf(stage: Stage): string[] {
    const reached = new Set(jobsOf(stage).flatMap(entriesOf));
    for (const file of reached) {
      if (!/^test\/.*\.ts$/.test(file)) continue;
      const text = readFileSync(file, 'utf8');
      for (const [, path] of text.matchAll(/^(?:import .*|\}) from '(\.[^']+)\.js';$/gm))
        reached.add(posix.join(posix.dirname(file), `${path}.ts`));
      for (const page of pages) if (text.includes(`${basename(page)}'`)) reached.add(page);
    }
    return [...reached].filter((file) => !dependsOn(stage, file));
  }

  /** Returns the source files with which a job starts. */
  function entriesOf(job: Job): string[] {
    if (job.type === 'files') return filesOf(job).map((file) => file.replace(/^dist\/(.*)\.js$/, '$1.ts'));
    const task = new RegExp(`^ {2}'?${job.args[0]}'?: .*?\\('([^']+)'`, 'm');
    const program = `test/${task.exec(readFileSync('scripts/boot.mjs', 'utf8'))?.[1]}.ts`;
    return [program, ...suites.filter((file) => dirname(file) === dirname(program) && !file.endsWith('.test.ts'))];
  }
});
