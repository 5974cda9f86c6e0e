import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { need } from '../harness/processes/tools.js';
import { projectRoot } from '../harness/project-root.js';
import { violation, VIOLATION_MARKER } from '../harness/violation.js';
import { RECORD_FILE } from './ledger.js';
import { files, script } from './stage.js';

/** A Git hook's variables would point these tests at the real clone. */
const ENV = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('GIT_')));
const JOB = `if (process.env.REPEATS) { console.log('${violation('7 was returned twice')}'); process.exit(1); }
if (process.env.FAILS) { console.log('failed test: a node starts'); process.exit(1); }`;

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
    for (const path of ['dist/src', 'node_modules']) symlinkSync(join(projectRoot, path), join(root, path));
    mkdirSync(join(root, 'test/stages'), { recursive: true });
    writeTable('long');
    write('.gitignore', 'dist/\nnode_modules');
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
    expectRun(['release', '--fixed-by', 'HEAD', first], 0, /OPEN violation: .*job\.2\.\w+\.log/);
    expectRun(['release', '--fixed-by', fix, second], 0, /fixed by/);
    expectRun(['release', '--status'], 3, /long +\| not run/);
    expectRun(['release'], 0, new RegExp(`fixed by ${fix}`));
    write('code.js', 'bug');
    expectRun(['release', '--status'], 1, /restore its fix/);
    git('checkout', '--force', 'HEAD~');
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
    expectRefusal(commit('code.js', 'uncommitted // A comment.'), /changes no code/);
    expectRefusal('f'.repeat(40), /must name a commit/);
    const fix = commit('code.js', 'fixed');
    expectRun(['release', '--fixed-by', fix], 2, /at least one LOG/);
    expectRun(['release', '--fixed-by', fix, log, 'other.log'], 2, /LOG must be a violation/);
    expectRun(['release', '--status'], 1, /OPEN violation/);
  });

  it('requires a newer commit for a log of an earlier runner, whose source is unknown', () => {
    const log = violate('release');
    rmSync(`${log}.attempt`);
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

  for (const plan of ['release', 'gate'])
    it(`carries a violation of the ${plan} to the next clone, and its fix to the one after`, () => {
      write('code.js', 'uncommitted');
      violate(plan);
      expectRun(['release', '--save'], 1, /Attempts added.*: 1/);
      changeClone();
      const [, log = ''] = /OPEN violation: (.+)/.exec(expectRun(['release'], 1, /violation: 7 was returned twice/))!;
      expectRun(['release', '--fixed-by', 'HEAD', log], 2, /already had its changes/);
      const fix = commit('code.js', 'fixed');
      expectRun(['release'], 1, /OPEN violation/);
      expectRun(['release', '--fixed-by', fix, log], 0, /only this clone knows/);
      expectRun(['release', '--save'], 0, /fixed by/);
      expectRun(['release', '--save'], 0, /Attempts added.*: 0/);
      changeClone();
      expectRun(['release', '--status'], 0, new RegExp(`fixed by ${fix}`));
    });

  it('carries a failed attempt to the next clone, with its test and the version of Node', () => {
    expectRun(['release'], 1, /long +\| FAILED/, { FAILS: '1' });
    expectRun(['release', '--save'], 1, /Attempts added.*: 1/);
    changeClone();
    expectRun(['release', '--status'], 1, /job failed \(Node \d+.*\n +failed test: a node starts/);
    expectRun(['release'], 0, /long +\| passed on attempt 2 /);
    write('code.js', 'edited');
    expectRun(['release'], 0, /job failed \(earlier code.*\n +failed test: a node starts/);
  });

  it('accepts a saved pass in another clone, until more than a comment changes', () => {
    expectRun(['release'], 0, /only this clone knows: 1/);
    expectRun(['gate'], 0, /quick +\| passed/);
    expectRun(['release', '--save'], 0, /Attempts added.*: 1/);
    changeClone();
    write('code.js', 'bug // A comment.');
    expectRun(['release'], 0, /quick +\| not run.*\n\| long +\| passed +\| 1 /, { FAILS: '1' });
    write('code.js', 'edited');
    expectRun(['release', '--status'], 3, /long +\| not run/);
  });

  it('counts a pass of the release only on the same major version of Node, and one of the gate on any', () => {
    write('dist/version.cjs', "Object.defineProperty(process.versions, 'node', { value: process.env.VERSION });");
    const env = { NODE_OPTIONS: '--require ./dist/version.cjs' };
    for (const plan of ['gate', 'release']) expectRun([plan], 0, /quick +\| passed/, { ...env, VERSION: '20.19.0' });
    expectRun(['release', '--status'], 0, /long +\| passed/, { ...env, VERSION: '20.20.0' });
    expectRun(['release', '--status'], 3, /quick +\| passed.*\n\| long +\| not run/, { ...env, VERSION: '24.0.0' });
  });

  it('records the version of Node that a job of the matrix has used', () => {
    write('job.js', "console.log('=== Node v99.1.2'); process.exitCode = 1;");
    expectRun(['release'], 1, /job failed \(Node 99\.1\.2\)/);
  });

  it('continues an interrupted stage in another clone, after its finished jobs', () => {
    writeTable('long', { serial: [script('job first'), script('job second')] });
    write('job.js', 'if (process.argv[2] === process.env.KILLS) process.kill(process.ppid, "SIGKILL");');
    expectRun(['release'], null, /passed .* job first/, { KILLS: 'second' });
    expectRun(['release', '--save'], 3, /long +\| unfinished/);
    changeClone();
    expectRun(['release'], 0, /long:\n +passed .* job second/, { KILLS: 'first' });
  });

  it('refuses a saved record with a damaged line', () => {
    write(RECORD_FILE, '<<<<<<< HEAD\n');
    expectRun(['release'], 2, /must be JSON, got '<<<<<<< HEAD'/);
  });

  it("checks a missed limit on latency again alone, and records Mocha's name for the test", () => {
    cpSync(join(projectRoot, 'test/harness/reporter.mjs'), join(root, 'test/harness/reporter.mjs'));
    write('test/stop.test.ts', '');
    write(
      'dist/test/stop.test.js',
      `import { expectLatency } from './harness/latency.js';
      describe('a node', () => it('stops', () => expectLatency('the stop', { ms: 7, limitMs: 5 })));`,
    );
    writeTable('long', { waiting: [{ ...files('stop'), cores: 0.1 }] });
    expectRun(['release'], 1, /too slow: a node stops: the stop took 7 ms.*\n.*\n +failed test: a node stops/);
  });

  it('never lets a saved pass hide a failure or a violation of this clone', () => {
    expectRun(['release'], 0, /long +\| passed/);
    expectRun(['release', '--save'], 0, /Attempts added.*: 1/);
    changeClone();
    expectRun(['release', '--again'], 1, /long +\| FAILED/, { FAILS: '1' });
    expectRun(['release', '--status'], 1, /long +\| FAILED/);
    changeClone();
    write('code.js', 'edited');
    violate('release');
    git('checkout', 'code.js');
    expectRun(['release', '--save'], 1, /long +\| FAILED: violated a guarantee/);
  });

  it('runs the gate outside a clone', () => {
    rmSync(join(root, '.git'), { recursive: true });
    expectRun(['gate'], 0, /quick +\| passed/);
  });

  /** Runs a plan whose job repeats a number, and returns the log of that attempt. */
  function violate(plan: string): string {
    return /its log is (.+)/.exec(expectRun([plan], 1, /OPEN violation/, { REPEATS: '1' }))![1]!;
  }

  /** Commits the saved record, and continues with the repository of a fresh clone. */
  function changeClone(): void {
    commit(RECORD_FILE, readFileSync(join(root, RECORD_FILE), 'utf8'));
    git('clone', '.', 'dist/clone');
    rmSync(join(root, '.git'), { recursive: true });
    renameSync(join(root, 'dist/clone/.git'), join(root, '.git'));
    rmSync(join(root, 'dist/clone'), { recursive: true });
  }

  function expectRun(args: readonly string[], code: number | null, pattern: RegExp, env = {}): string {
    const options = { cwd: root, encoding: 'utf8', env: { ...ENV, ...env } } as const;
    const { status, stdout, stderr } = spawnSync(process.execPath, ['dist/test/stages/main.js', ...args], options);
    // A failure of this test must not put the planted violation into the real record.
    const output = (stderr + stdout).replaceAll(VIOLATION_MARKER, 'planted');
    expect(status, output).to.equal(code);
    expect(output, output).to.match(pattern);
    return output;
  }

  function writeTable(releaseStage: string, jobs: object = { serial: [script('job')] }): void {
    const stages = JSON.stringify(['quick', releaseStage].map((name) => ({ name, ...jobs })));
    const plans = '{ gate: [STAGES[0]], release: [STAGES[1]] }';
    write('dist/test/stages/table.js', `export const STAGES = ${stages}, PLANS = ${plans};`);
  }

  function commit(file: string, text: string, env = {}): string {
    write(file, text);
    git('add', '.');
    const settings = ['user.name=test', 'user.email=test@example.net', 'commit.gpgSign=false'];
    const args = [
      ...settings.flatMap((setting) => ['-c', setting]),
      'commit',
      '--no-verify',
      '--allow-empty',
      '-m',
      text,
    ];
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
