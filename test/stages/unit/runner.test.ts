import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import type { Counts } from '../../harness/counts.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { violation } from '../../harness/violation.ts';
import { Attempts } from '../attempts.ts';
import { runJobProcess } from '../job-process.ts';
import { notesOf, statusOf, tableOf } from '../report.ts';
import { countsOf, verdictOf } from '../result.ts';
import { type Runner, runRandomly, runStages } from '../runner.ts';
import { files, script, type Stage } from '../stage.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const PASSED = { passed: 1, failed: 0, skipped: 0, seconds: 60, cpuSeconds: 30 };
const FAILED = { ...PASSED, failed: 1 };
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

describe('the runner', () => {
  let folder: string;
  beforeEach(() => (folder = temporaryFolder()));

  /** Reads the attempts as a new process would. */
  const status = (stage = STAGE, options = {}) => statusOf(stage, new Attempts(folder), options);
  const runnerOf = (runJob: Runner['runJob'], signal = new AbortController().signal): Runner => ({
    attempts: new Attempts(folder),
    coreCount: 2,
    signal,
    repeatsFailures: true,
    runJob,
    onAttempt: () => undefined,
    print: () => undefined,
  });

  /** Runs the stage, and returns the jobs that began and the summary. The jobs in `results` print the output. */
  async function attempt(results: Record<string, Counts | 'interrupt'> = {}, output = '') {
    const [interruption, begun] = [new AbortController(), [] as string[]];
    const runJob: Runner['runJob'] = async ({ job: { name } }, { logFile }) => {
      begun.push(name);
      if (name in results) writeFileSync(logFile, output);
      const result = results[name] ?? PASSED;
      if (result === 'interrupt') interruption.abort();
      return { ...PASSED, ...(result !== 'interrupt' && result) };
    };
    await runStages([STAGE], 1, runnerOf(runJob, interruption.signal));
    return [begun.join(''), status().summary];
  }

  it('does not run a job again once it has passed', async () => {
    expect(status().verdict).to.equal('not run');
    expect(await attempt()).to.deep.equal(['abc', 'passed']);
    expect(await attempt()).to.deep.equal(['', 'passed']);
  });

  it('keeps listing a failed attempt after the passes were forgotten', async () => {
    expect(await attempt({ a: FAILED }, 'failed test: a node starts')).to.deep.equal(['abca', 'FAILED']);
    await attempt();
    new Attempts(folder).forgetPasses(STAGE.serial!, 1);
    expect(await attempt()).to.deep.equal(['bca', 'passed on attempt 3']);
    expect(notesOf(status())).to.include('    failed test: a node starts');
  });

  for (const [ending, result] of [
    ['failed', FAILED],
    ['was interrupted', 'interrupt'],
    ['exited with 0', PASSED],
  ] as const) {
    it(`fails the stage without a repeat if a job reported a violation and ${ending}`, async () => {
      expect(await attempt({ c: result }, violation('7 was repeated'))).to.deep.equal([
        'abc',
        'FAILED: violated a guarantee',
      ]);
      expect(notesOf(status())).to.include('    violation: 7 was repeated');
    });
  }

  it('reports skipped tests and their reasons beside the pass, and runs that job again the next time', async () => {
    const output = '      skipped: helm is not installed\n'.repeat(16);
    expect(await attempt({ b: { ...PASSED, skipped: 16 } }, output)).to.deep.equal(['abc', 'passed, 16 skipped']);
    expect(notesOf(status())).to.deep.equal(['stage:', '  skipped: helm is not installed']);
    expect(status().verdict).to.equal('skipped');
    expect(await attempt()).to.deep.equal(['b', 'passed']);
    expect(notesOf(status())).to.deep.equal([]);
  });

  it('continues with the job that was interrupted, even if that exited with 0', async () => {
    expect(await attempt({ b: 'interrupt' })).to.deep.equal(['ab', 'unfinished']);
    expect(await attempt()).to.deep.equal(['bc', 'passed']);
  });

  it('counts an interrupted attempt if one of its tests had failed', async () => {
    expect(await attempt({ b: 'interrupt' }, 'failed test: a node starts')).to.deep.equal(['ab', 'FAILED']);
    expect(await attempt()).to.deep.equal(['cb', 'passed on attempt 2']);
  });

  it('fails a stage if all of its jobs have left the same thing to the others, unless they are a sample', async () => {
    expect(await attempt({ a: PASSED, b: PASSED, c: PASSED }, 'not covered: a lost vote')).to.include('FAILED');
    expect(notesOf(status())).to.include('  no job covered: a lost vote');
    expect(status(STAGE, { isSample: true }).verdict).to.equal('passed');
  });

  it('passes a stage if one of its jobs has covered what the others have left', async () => {
    expect(await attempt({ a: PASSED, b: PASSED }, 'not covered: a lost vote')).to.include('passed');
  });

  it('counts the time of overlapping jobs once, and adds their CPU times', () => {
    const attempts = new Attempts(folder);
    for (const [name, second] of Object.entries({ a: 0, b: 30, c: 600 }))
      attempts.end({ ...attempts.begin(files(name), 1), startedAtMs: 1_000 * second }, PASSED);
    expect(tableOf([status()])).to.match(/stage +\| passed .*\| 2\.5 +\| 1\.5 /);
  });

  /** Returns the jobs that are running whenever one starts, with its priority if that is low. Job `x` fails. */
  async function momentsOf(...stages: Stage[]): Promise<string[]> {
    const [running, moments] = [new Set<string>(), [] as string[]];
    const runJob: Runner['runJob'] = async ({ job: { name } }, { hasLowPriority }) => {
      moments.push(`${hasLowPriority ? 'low ' : ''}${[...running.add(name)].sort().join('')}`);
      await new Promise(setImmediate);
      running.delete(name);
      return name === 'x' ? FAILED : PASSED;
    };
    await runStages(stages, 1, runnerOf(runJob));
    return moments;
  }
  const waitingOf = (jobs: Record<string, number>, minutes = 1): Stage => ({
    name: 'stage',
    waiting: Object.entries(jobs).map(([name, cores]) => ({ ...files(name), cores, minutes })),
  });

  it('runs one serial job at a time, beside a limited number of parallel ones at low priority', async () => {
    const parallel = ['p', 'q', 'r', 's'].map((name) => files(name));
    const moments = await momentsOf({ name: 'stage', serial: [files('A'), files('B')], parallel });
    expect(moments).to.deep.equal(['A', 'low Ap', 'low Apq', 'low Apqr', 'Bpqr', 'low Bqrs']);
  });

  it('runs waiting jobs together as far as the cores allow, and never beside a serial job', async () => {
    const moments = await momentsOf({ ...waitingOf({ v: 1.5, w: 1.5, y: 0.5, z: 3 }), serial: [files('A')] });
    expect(moments).to.deep.equal(['A', 'v', 'vy', 'wy', 'z']);
  });

  it('runs the waiting jobs of all stages together, the longest first', async () => {
    const moments = await momentsOf(waitingOf({ v: 1 }), { ...waitingOf({ w: 1 }, 9), serial: [files('A')] });
    expect(moments).to.deep.equal(['A', 'w', 'vw']);
  });

  it('repeats a failed waiting job once, alone', async () => {
    expect(await momentsOf(waitingOf({ x: 0.5, y: 0.5 }))).to.deep.equal(['x', 'xy', 'x']);
  });

  describe('with a number of minutes', () => {
    const MINUTES = { a: 1, b: 2, c: 3, long: 100 };
    const stage = {
      name: 'stage',
      serial: Object.entries(MINUTES).map(([name, minutes]) => ({ ...files(name), minutes })),
    };

    async function soak({ seed = 1, minutes = 20, failing = '' }) {
      const [random, runs] = [new SeededRandom(seed), [] as { name: string; seed: number }[]];
      let left = minutes;
      rmSync(folder, { recursive: true });
      const runner = runnerOf(async ({ job, seed: jobSeed }) => {
        runs.push({ name: job.name, seed: jobSeed });
        left -= job.minutes!;
        return job.name === failing ? FAILED : PASSED;
      });
      await runRandomly([stage], { minutesLeft: () => left, random: (count) => random.below(count) }, runner);
      return { names: runs.map(({ name }) => name), seeds: runs.map((run) => run.seed), left };
    }

    it('fills the time with the jobs that fit, each once before any twice, and each with a new seed', async () => {
      const { names, seeds, left } = await soak({});
      for (const first of [0, 3, 6]) expect(names.slice(first, first + 3)).to.have.members(['a', 'b', 'c']);
      expect([left, new Set(seeds).size]).to.deep.equal([0, names.length]);
    });

    it('takes the jobs in another order each time', async () => {
      const firsts = new Set<string | undefined>();
      for (let seed = 1; seed <= 20; seed++) firsts.add((await soak({ seed, minutes: 3 })).names[0]);
      expect([...firsts]).to.have.members(['a', 'b', 'c']);
    });

    it('gives a job that has failed no further turn', async () => {
      expect((await soak({ failing: 'b' })).names.filter((name) => name === 'b')).to.have.length(1);
      expect(status({ ...stage, serial: stage.serial.slice(0, 3) }, { isSample: true }).verdict).to.equal('FAILED');
    });
  });

  it('skips a job whose program is not installed', async () => {
    const task = { stage: STAGE, job: script('docker', { needs: 'no-such-program' }), seed: 1 };
    const options = { hasLowPriority: false, logFile: join(folder, 'log'), progressFile: '' };
    const result = await runJobProcess(task, { ...options, signal: new AbortController().signal });
    expect(verdictOf(result)).to.equal('skipped');
  });
});
