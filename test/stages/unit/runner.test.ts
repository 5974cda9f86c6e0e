import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import type { Counts } from '../../harness/counts.js';
import { violation } from '../../harness/violation.js';
import { runJobProcess } from '../job-process.js';
import { Ledger } from '../ledger.js';
import { notesOf, summaryOf, tableOf, verdictOfStage } from '../report.js';
import { countsOf, verdictOf } from '../result.js';
import { runStage } from '../runner.js';
import { files, script, type Stage } from '../stage.js';

const PASSED = { passed: 1, failed: 0, skipped: 0 };
const STAGE: Stage = { name: 'stage', serial: [files('a'), files('b'), files('c')] };

describe('countsOf and verdictOf', () => {
  for (const [what, output, isSuccess, counts, verdict] of [
    ['a closing line', '2 passed, 1 failed\n7 passed, 0 failed\n', true, [7, 0, 0], 'passed'],
    ['a skipped test', '7 passed, 0 failed, 1 skipped\n', true, [7, 0, 1], 'skipped'],
    ['a missing tool', 'skipped: the suite needs helm\n', true, [0, 0, 1], 'skipped'],
    ['no test', '0 passed, 0 failed\n', true, [0, 0, 0], 'skipped'],
    ['a failure after the closing line', '7 passed, 0 failed\n', false, [7, 1, 0], 'FAILED'],
    ['a failure with exit code 0', '7 passed, 2 failed\n', true, [7, 2, 0], 'FAILED'],
    ['a crash', 'SyntaxError\n', false, [0, 1, 0], 'FAILED'],
    ['a silent success', '', true, [1, 0, 0], 'passed'],
  ] as const) {
    it(`return '${verdict}' for a job with ${what}`, () => {
      const found = countsOf(output, { isSuccess });
      expect([found.passed, found.failed, found.skipped]).to.deep.equal(counts);
      expect(verdictOf(found)).to.equal(verdict);
    });
  }
});

describe('a stage', () => {
  let folder: string;
  beforeEach(() => (folder = mkdtempSync(join(tmpdir(), 'seqsvr-ledger-'))));
  afterEach(() => rmSync(folder, { recursive: true }));

  const record = () => ({ stage: STAGE, ledger: new Ledger(folder) });

  /** Runs the stage as a new process would, and returns the jobs that began and the verdict. */
  async function attempt(
    results: Record<string, Counts | 'interrupt'> = {},
    { output = '', revision = 'current' } = {},
  ) {
    const [ledger, interruption, begun] = [new Ledger(folder, revision), new AbortController(), [] as string[]];
    await runStage(STAGE, {
      ledger,
      laneCount: 2,
      signal: interruption.signal,
      print: () => undefined,
      runJob: async ({ name }, { logFile }) => {
        begun.push(name);
        if (name in results) writeFileSync(logFile, output);
        const result = results[name] ?? PASSED;
        if (result === 'interrupt') interruption.abort();
        return { ...(result === 'interrupt' ? PASSED : result), seconds: 1 };
      },
    });
    return [begun.join(''), summaryOf({ stage: STAGE, ledger })];
  }

  it('is not run again once it has passed', async () => {
    expect(verdictOfStage(record())).to.equal('not run');
    expect(await attempt()).to.deep.equal(['abc', 'passed']);
    expect(await attempt()).to.deep.equal(['', 'passed']);
  });

  it('continues after a failed job, and reruns only that job', async () => {
    expect(await attempt({ a: { ...PASSED, failed: 1 } })).to.deep.equal(['abc', 'FAILED']);
    expect(await attempt()).to.deep.equal(['a', 'passed on attempt 2']);
  });

  it('keeps and names the log of a failed attempt after a rerun has passed, also with --again', async () => {
    await attempt({ a: { ...PASSED, failed: 1 } }, { output: 'too slow' });
    await attempt();
    record().ledger.forgetResults();
    expect(await attempt()).to.deep.equal(['abc', 'passed on attempt 2']);
    expect(tableOf([record()])).to.include('| stage | passed on attempt 2 | 3 ');
    expect(notesOf(record())).to.deep.equal(['stage:', `  a failed: ${join(folder, 'a.1.log')}`]);
    expect(readFileSync(join(folder, 'a.1.log'), 'utf8')).to.equal('too slow');
  });

  it('runs again at another revision of its inputs, but not after a return to the first', async () => {
    await attempt();
    expect(await attempt({}, { revision: 'other' })).to.deep.equal(['abc', 'passed']);
    expect(await attempt()).to.deep.equal(['', 'passed']);
  });

  for (const [ending, result] of [
    ['failed', { ...PASSED, failed: 1 }],
    ['was interrupted', 'interrupt'],
    ['exited with 0', PASSED],
  ] as const) {
    it(`stays failed through every kind of rerun if a job reported a violation and ${ending}`, async () => {
      const summary = 'FAILED: violated a guarantee';
      expect(await attempt({ a: result }, { output: violation('7 was repeated') })).to.include(summary);
      expect(await attempt()).to.include(summary);
      record().ledger.forgetResults();
      expect(await attempt()).to.include(summary);
      expect(await attempt({}, { revision: 'other' })).to.include(summary);
      expect(verdictOfStage(record())).to.equal('FAILED');
      expect(notesOf(record())[1]).to.match(/a violated a guarantee.*a\.1\.log$/);
    });
  }

  it('reports skipped tests and their reasons beside the pass, and repeats that job for a release', async () => {
    const output = '      skipped: helm is not installed\n'.repeat(16);
    expect(await attempt({ b: { ...PASSED, skipped: 16 } }, { output })).to.deep.equal(['abc', 'passed, 16 skipped']);
    expect(notesOf(record())).to.deep.equal(['stage:', '  skipped: helm is not installed']);
    expect(verdictOfStage(record())).to.equal('skipped');
    expect(await attempt()).to.deep.equal(['b', 'passed']);
    expect(notesOf(record())).to.deep.equal([]);
  });

  it('continues with the job that was interrupted, even if that exited with 0', async () => {
    expect(await attempt({ b: 'interrupt' })).to.deep.equal(['ab', 'unfinished']);
    expect(await attempt()).to.deep.equal(['bc', 'passed on attempt 2']);
  });

  it('is unfinished after an interruption of its first job', () => {
    new Ledger(folder).addSeconds(5);
    expect(verdictOfStage(record())).to.equal('unfinished');
  });

  it('runs one serial job at a time, beside a limited number of parallel ones at low priority', async () => {
    const running = new Set<string>();
    const moments: string[] = [];
    await runStage(
      { name: 'stage', serial: [files('A'), files('B')], parallel: [files('x'), files('y'), files('z')] },
      {
        ledger: new Ledger(folder),
        laneCount: 2,
        signal: new AbortController().signal,
        print: () => undefined,
        runJob: async ({ name }, { isLowPriority }) => {
          expect(isLowPriority).to.equal(name === name.toLowerCase());
          moments.push([...running.add(name)].sort().join(''));
          await new Promise(setImmediate);
          running.delete(name);
          return { ...PASSED, seconds: 1 };
        },
      },
    );
    expect(moments).to.include('Axy');
    expect(moments.filter((names) => /AB|xyz/.test(names))).to.deep.equal([]);
  });

  it('skips a job whose program is not installed', async () => {
    const options = {
      ledger: new Ledger(folder),
      signal: new AbortController().signal,
      isLowPriority: false,
      logFile: join(folder, 'log'),
    };
    const result = await runJobProcess(script('check:image', { needs: 'no-such-program' }), options);
    expect(verdictOf(result)).to.equal('skipped');
  });
});
