import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { need } from '../harness/processes/tools.js';
import { projectRoot } from '../harness/project-root.js';
import { violation, VIOLATION_MARKER } from '../harness/violation.js';
import { script } from './stage.js';

/** A Git hook's variables would point these tests at the real clone. */
const ENV = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('GIT_')));
const JOB = `if (process.env.REPEATS) { console.log('${violation('7 was returned twice')}'); process.exit(1); }
if (process.env.FAILS) process.exit(1);`;

describe('the release record, with the built runner in a small clone', function () {
  this.timeout(180_000);
  let root: string;

  before(function () {
    need(this, 'git');
  });
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'seqsvr-record-'));
    for (const folder of ['dist/test/stages', 'dist/test/harness'])
      cpSync(join(projectRoot, folder), join(root, folder), { recursive: true });
    symlinkSync(join(projectRoot, 'dist/src'), join(root, 'dist/src'));
    mkdirSync(join(root, 'test/stages'), { recursive: true });
    writeTable('long');
    write('.gitignore', 'dist/');
    write('package.json', JSON.stringify({ type: 'module', scripts: { job: 'node job.js' } }));
    write('job.js', JOB);
    git('init');
    commit('code.js', 'bug', { GIT_COMMITTER_DATE: '2020-01-01T00:00:00Z' });
  });
  afterEach(() => rmSync(root, { recursive: true }));

  it('keeps a violation after an untracked file, a later commit and a renamed stage', () => {
    violate('release');
    write('notes.txt', 'look at this tomorrow');
    expectRun(['release', 'long'], 1, /long +\| FAILED: violated a guarantee/);
    commit('code.js', 'unrelated');
    expectRun(['release', '--again'], 1, /1 passed, 1 failed\n$/);
    writeTable('renamed');
    expectRun(['release'], 1, /OPEN violation: .*long/);
  });

  it('clears only the named violation, and only while HEAD has its fix', () => {
    const [first, second] = [violate('release'), violate('release')];
    const fix = commit('code.js', 'fixed');
    expectRun(['release', '--fixed-by', 'HEAD', first], 0, /OPEN violation: .*job\.2\.log/);
    expectRun(['release', '--fixed-by', fix, second], 0, /fixed by/);
    expectRun(['release', '--status'], 3, /long +\| not run/);
    expectRun(['release'], 0, new RegExp(`fixed by ${fix}`));
    git('checkout', 'HEAD~');
    commit('code.js', 'another branch');
    expectRun(['release'], 1, /HEAD lacks its fix/);
    expectRun(['release', '--fixed-by', fix, first], 2, /must name a commit in the history of HEAD/);
  });

  it('rejects a fix that the run already had, that changes no code, or that does not exist', () => {
    write('code.js', 'uncommitted');
    const log = violate('release');
    const expectRefusal = (fix: string, reason: RegExp) => expectRun(['release', '--fixed-by', fix, log], 2, reason);
    expectRefusal('HEAD', /already had this commit/);
    expectRefusal(commit('code.js', 'uncommitted'), /already had its changes/);
    expectRefusal(commit('README.md', 'fixed'), /changes no code/);
    expectRefusal('f'.repeat(40), /must name a commit/);
    const fix = commit('code.js', 'fixed');
    expectRun(['release', '--fixed-by', fix], 2, /at least one LOG/);
    expectRun(['release', '--fixed-by', fix, log, 'other.log'], 2, /LOG must be a violation/);
    expectRun(['release', '--status'], 1, /OPEN violation/);
  });

  it('requires a newer commit for a log whose source is unknown', () => {
    const log = violate('release');
    rmSync(`${log}.source`);
    expectRun(['release', '--fixed-by', 'HEAD', log], 2, /older than that run/);
    expectRun(['release', '--fixed-by', commit('code.js', 'fixed'), log], 0, /fixed by/);
  });

  it('reruns a gate that has passed, and fails the gate and the release until its violation is fixed', () => {
    expectRun(['gate'], 0, /quick +\| passed/);
    const log = violate('gate');
    const fix = commit('code.js', 'fixed');
    for (const plan of ['gate', 'release']) expectRun([plan], 1, /quick +\| FAILED: violated a guarantee/);
    expectRun(['release', '--fixed-by', fix, log], 0, /fixed by/);
    for (const plan of ['release', 'gate']) expectRun([plan], 0, /quick +\| passed/);
  });

  it('accepts a saved pass in another clone, until a file of the stage changes', () => {
    expectRun(['release'], 1, /long +\| FAILED/, { FAILS: '1' });
    expectRun(['release', '--save'], 1, /Saved 0 of 1/);
    expectRun(['release'], 0, /long +\| passed on attempt 2 /);
    expectRun(['gate'], 0, /quick +\| passed/);
    expectRun(['release', '--save'], 0, /Saved 1 of 1/);
    forgetRecord();
    expectRun(['release', '--save'], 0, /quick +\| not run.*\n\| long +\| passed on attempt 2 \(saved\) \| 1 /);
    expectRun(['release'], 0, /\(saved\)/, { FAILS: '1' });
    write('code.js', 'edited');
    expectRun(['release', '--status'], 3, /long +\| not run/);
  });

  it('never lets a saved pass hide a failure or a violation of this clone', () => {
    expectRun(['release'], 0, /long +\| passed/);
    expectRun(['release', '--save'], 0, /Saved 1 of 1/);
    forgetRecord();
    expectRun(['release', '--again'], 1, /long +\| FAILED/, { FAILS: '1' });
    expectRun(['release', '--status'], 1, /long +\| FAILED/);
    forgetRecord();
    write('code.js', 'edited');
    violate('release');
    git('checkout', 'code.js');
    expectRun(['release', '--save'], 1, /Saved 0 of 1[^]*long +\| FAILED: violated a guarantee/);
  });

  it('runs the gate outside a clone', () => {
    rmSync(join(root, '.git'), { recursive: true });
    expectRun(['gate'], 0, /quick +\| passed/);
  });

  /** Runs a plan whose job repeats a number, and returns the log of that attempt. */
  function violate(plan: string): string {
    return /its log is (.+)/.exec(expectRun([plan], 1, /OPEN violation/, { REPEATS: '1' }))![1]!;
  }

  /** Leaves what a fresh clone would have. */
  function forgetRecord(): void {
    rmSync(join(root, '.git/release-results'), { recursive: true });
  }

  function expectRun(args: readonly string[], code: number, pattern: RegExp, env = {}): string {
    const options = { cwd: root, encoding: 'utf8', env: { ...ENV, ...env } } as const;
    const { status, stdout, stderr } = spawnSync(process.execPath, ['dist/test/stages/main.js', ...args], options);
    // A failure of this test must not put the planted violation into the real record.
    const output = (stderr + stdout).replaceAll(VIOLATION_MARKER, 'planted');
    expect(status, output).to.equal(code);
    expect(output, output).to.match(pattern);
    return output;
  }

  function writeTable(releaseStage: string): void {
    const stages = JSON.stringify(['quick', releaseStage].map((name) => ({ name, serial: [script('job')] })));
    const plans = '{ gate: [STAGES[0]], release: [STAGES[1]] }';
    write('dist/test/stages/table.js', `export const STAGES = ${stages}, PLANS = ${plans};`);
  }

  function commit(file: string, text: string, env = {}): string {
    write(file, text);
    git('add', '.');
    const settings = ['user.name=test', 'user.email=test@example.net', 'commit.gpgSign=false'];
    const args = [...settings.flatMap((setting) => ['-c', setting]), 'commit', '--no-verify', '-m', text];
    execFileSync('git', args, { cwd: root, env: { ...ENV, ...env } });
    return git('rev-parse', 'HEAD');
  }

  function git(...args: readonly string[]): string {
    return execFileSync('git', args, { cwd: root, env: ENV, encoding: 'utf8', stdio: 'pipe' }).trim();
  }

  function write(file: string, text: string): void {
    writeFileSync(join(root, file), text);
  }
});
