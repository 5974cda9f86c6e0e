import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { need } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { violation, VIOLATION_MARKER } from '../harness/violation.ts';
import { script } from './stage.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** A Git hook's variables would point these tests at the real clone. */
const ENV = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('GIT_')));
/** Each variable names the job that misbehaves in that way. */
const JOB = `import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
const [name, , seed] = process.argv.slice(2);
const does = (what) => process.env[what] === name;
appendFileSync('dist/runs', name + (seed ? ':' + seed : '') + ' ');
const isFirst = readFileSync('dist/runs', 'utf8').split(name).length === 2;
if (does('EDITS')) writeFileSync('src/code.js', 'edited by a job');
if (does('REPEATS')) console.log('${violation('7 was returned twice')}');
if (does('KILLS')) process.kill(process.ppid, 'SIGKILL');
if (does('FAILS') || (does('FLAKES') && isFirst)) { console.log('failed test: a node starts'); process.exit(1); }`;
const STAGES = {
  gate: [{ name: 'quick', serial: [script('job gate')] }],
  release: [
    { name: 'one', serial: [script('job first'), script('job second')] },
    { name: 'two', serial: [script('job third')] },
  ],
  soak: [
    { name: 'two', serial: [script('job watcher', { watches: ['deploy/docker'], minutes: 5 })] },
    { name: 'seeds', serial: [script('job seeded', { seed: { flag: '--first', offset: 200 }, minutes: 0.01 })] },
  ],
};

describe('the runner in a small clone', function () {
  this.timeout(180_000);
  let root: string;

  before(function () {
    need(this, 'git');
  });
  beforeEach(() => {
    root = temporaryFolder();
    for (const folder of ['test/stages', 'test/harness'])
      cpSync(join(projectRoot, folder), join(root, folder), { recursive: true });
    cpSync(join(projectRoot, 'src'), join(root, 'src'), { recursive: true });
    symlinkSync(join(projectRoot, 'node_modules'), join(root, 'node_modules'));
    mkdirSync(join(root, 'dist/tmp'), { recursive: true });
    write('.gitignore', 'dist/\nnode_modules\ntest/stages\ntest/harness');
    write('package.json', JSON.stringify({ type: 'module' }));
    write('.ci/install', '');
    write('job.js', JOB);
    write('test/stages/programs.ts', "export const MOCHA = [], PROGRAMS = { job: ['job.js'] };");
    write('src/code.js', 'bug');
    git('init');
    const released = [{ commit: commit() }];
    write('test/harness/releases/released.ts', `export const RELEASES = ${JSON.stringify(released)};`);
    const plans = JSON.stringify({ ...STAGES, test: STAGES.gate });
    write('test/stages/table.ts', `export const PLANS = ${plans}, STAGES = Object.values(PLANS).flat();`);
  });

  describe('a release', () => {
    it('runs each job once, and keeps its passes while only tests and pages change', () => {
      expect(jobsOf(['release'])).to.equal('first second third');
      for (const file of ['test/new.ts', 'docs/new.md', 'clients/go/README.md']) write(file, 'new');
      commit();
      expect(jobsOf(['release'])).to.equal('');
      expect(jobsOf(['release', 'two', '--again'])).to.equal('third');
    });

    for (const file of ['src/code.js', 'clients/go/new.go', 'deploy/chart.yaml', 'package-lock.json'])
      it(`starts again after an edit of ${file}`, () => {
        expectRun(['release'], 0, /one +\| passed/);
        write(file, 'edited');
        expectRun(['release', '--status'], 3, /one +\| not run/);
      });

    it('stops if its code is edited meanwhile, and does not count the running job', () => {
      expect(jobsOf(['release'], { EDITS: 'second' }, 3)).to.equal('first second');
      write('src/code.js', 'bug');
      expect(jobsOf(['release'])).to.equal('second third');
    });

    it('resumes with the job that was running when the runner was killed', () => {
      expect(jobsOf(['release'], { KILLS: 'second' }, null)).to.equal('first second');
      expectRun(['release', '--status'], 3, /one +\| unfinished/);
      expect(jobsOf(['release'])).to.equal('second third');
      expectRun(['release', '--status'], 0, /one +\| passed +\|/);
    });

    it('repeats a failed job once at the end, and shows both attempts', () => {
      const rows = /one +\| passed on attempt 2 .*\n.*job first, attempt 1 +\| FAILED.*\n.*attempt 2 +\| passed/;
      expect(expectRun(['release'], 0, rows, { FLAKES: 'first' })).to.include('  failed test: a node starts');
      expect(takeRuns()).to.equal('first second third first');
    });

    it('fails if the second attempt fails too, and runs only that job the next time', () => {
      expect(jobsOf(['release'], { FAILS: 'second' }, 1)).to.equal('first second third second');
      expect(jobsOf(['release'])).to.equal('second');
      expectRun(['release', '--status'], 0, /one +\| passed on attempt 3/);
    });

    it('counts the stages that are listed as passed in another clone, but not on other code', () => {
      const advice = /To continue in another clone: npm run release -- (.+)/;
      const flags = advice.exec(expectRun(['release', 'one'], 0, advice))![1]!.split(' ');
      changeClone();
      write('src/code.js', 'edited');
      expectRun(['release', ...flags], 2, /do not count here/);
      write('src/code.js', 'bug');
      expect(jobsOf(['release', ...flags])).to.equal('third');
      expectRun(['release', '--status'], 0, /one +\| passed in another clone/);
      expect(jobsOf(['release', 'one', '--again'])).to.equal('first second');
      expectRun(['release', '--status', '--passed', 'one'], 2, /--status changes nothing/);
      expectRun(['release', '--passed', 'one,tree'], 2, /must name stages of the release, got 'tree'/);
    });

    it('does not let a listed stage hide a failure in this clone', () => {
      expectRun(['release'], 1, /one +\| FAILED/, { FAILS: 'first' });
      expectRun(['release', '--passed', 'one'], 1, /one +\| FAILED/);
    });

    it('adds a job of the soak once its files differ from the newest release', () => {
      write('deploy/docker/Dockerfile', 'new');
      expect(jobsOf(['release', 'two'])).to.equal('third watcher');
      commit();
      expect(jobsOf(['release', 'two', '--again'])).to.equal('third watcher');
    });
  });

  describe('a violation', () => {
    for (const [plan, job] of [
      ['gate', 'gate'],
      ['release', 'first'],
      ['soak', 'watcher'],
    ] as const)
      it(`in the ${plan} is not repeated, and fails every run in every clone until its file is deleted`, () => {
        const [, path = ''] = /OPEN violation: (\S+\.txt)/.exec(expectRun([plan], 1, /violated a/, { REPEATS: job }))!;
        expect(takeRuns().split(job)).to.have.length(2);
        expect(readFileSync(join(root, path), 'utf8').includes('Violation: 7 was returned twice')).to.equal(true);
        expect(git('diff', '--cached', '--name-only')).to.equal(path);
        commit();
        changeClone();
        for (const each of ['test', 'gate', 'release', 'soak'])
          expectRun([each], 1, /OPEN violation.*\n\n\d+ passed, 1 failed/);
        git('rm', path);
        for (const each of ['test', 'gate', 'release', 'soak']) expectRun([each], 0, /passed, 0 failed\n$/);
      });

    it('is saved by the next run if the runner was killed first', () => {
      expectRun(['release'], null, /one:/, { REPEATS: 'first', KILLS: 'first' });
      expectRun(['release'], 1, /OPEN violation/);
    });

    it('fails npm test without a file, so that a bug can be tried out', () => {
      expectRun(['test'], 1, /violated a guarantee/, { REPEATS: 'gate' });
      expect(existsSync(join(root, 'test/violations'))).to.equal(false);
    });
  });

  describe('the soak', () => {
    it('runs all of its jobs, or the named ones, which may belong to the release', () => {
      expect(jobsOf(['soak'])).to.equal('watcher seeded:201');
      expect(jobsOf(['soak', 'seeds', 'job third'])).to.equal('seeded:201 third');
      expectRun(['soak', 'nothing'], 2, /unknown stage or job 'nothing'/);
    });

    it('with --minutes runs a job that fits with a fresh seed, and prints a command that repeats its failure', () => {
      const command = /repeat it with: npm run soak -- --seed (\d+) '(.+)'/;
      const [, seed = '', name = ''] = command.exec(
        expectRun(['soak', '--minutes', '4'], 1, command, { FAILS: 'seeded' }),
      )!;
      const failed = takeRuns();
      expect(failed).to.match(/^seeded:\d{5,}$/);
      expect(jobsOf(['soak', '--seed', seed, name])).to.equal(failed);
    });

    it('names the rule that an option breaks', () => {
      expectRun(['soak', '--minutes', 'ten'], 2, /--minutes must be a number above 0.01.*got 'ten'/);
      expectRun(['soak', '--seed', '1.5'], 2, /--seed must be a whole number/);
      expectRun(['soak', '--seed', '1', '--minutes', '9'], 2, /cannot be combined/);
    });
  });

  it('runs the gate outside a clone, and never repeats one of its jobs', () => {
    rmSync(join(root, '.git'), { recursive: true });
    expect(jobsOf(['gate'])).to.equal('gate');
    expect(jobsOf(['gate'], { FLAKES: 'gate' }, 1)).to.equal('gate');
  });

  /** Runs a plan, and returns the jobs that it has started. */
  function jobsOf(args: readonly string[], env = {}, code: number | null = 0): string {
    write('dist/runs', '');
    expectRun(args, code, /./, env);
    return takeRuns();
  }

  function takeRuns(): string {
    const runs = readFileSync(join(root, 'dist/runs'), 'utf8').trim();
    write('dist/runs', '');
    return runs;
  }

  /** Continues with the repository of a fresh clone. */
  function changeClone(): void {
    git('clone', '.', 'dist/clone');
    rmSync(join(root, '.git'), { recursive: true });
    cpSync(join(root, 'dist/clone/.git'), join(root, '.git'), { recursive: true });
    rmSync(join(root, 'dist/clone'), { recursive: true });
  }

  function expectRun(args: readonly string[], code: number | null, pattern: RegExp, env = {}): string {
    const options = { cwd: root, encoding: 'utf8', env: { ...ENV, TMPDIR: join(root, 'dist/tmp'), ...env } } as const;
    const { status, stdout, stderr } = spawnSync(process.execPath, ['test/stages/main.ts', ...args], options);
    // A failure of this test must not pass for a real violation.
    const output = (stderr + stdout).replaceAll(VIOLATION_MARKER, 'planted');
    expect(status, output).to.equal(code);
    expect(output, output).to.match(pattern);
    return output;
  }

  function commit(): string {
    git('add', '.');
    const settings = ['user.name=test', 'user.email=test@example.net', 'commit.gpgSign=false'];
    git(...settings.flatMap((setting) => ['-c', setting]), 'commit', '--no-verify', '-m', 'Edit');
    return git('rev-parse', 'HEAD');
  }

  function git(...args: readonly string[]): string {
    return execFileSync('git', args, { cwd: root, env: ENV, encoding: 'utf8', stdio: 'pipe' }).trim();
  }

  function write(file: string, text: string): void {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), text);
  }
});
