import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { expect } from 'chai';
import { RELEASES } from '../../harness/releases/released.ts';
import { commandOf } from '../job-process.ts';
import { PROGRAMS, SEEDED_FILES } from '../programs.ts';
import { isAt, jobOf, jobsOf } from '../stage.ts';
import { PLANS, STAGES } from '../table.ts';
import { testFiles } from '../test-files.ts';

describe('the table of stages', () => {
  const jobs = STAGES.flatMap(jobsOf);
  const paths = jobs.flatMap((job) => (job.type === 'files' && job.only === undefined ? job.paths : []));
  const files = testFiles();

  it('gives every test file a stage', () => {
    expect(files).to.include.members(['unit/docs.test.ts', 'compat/data.compat.ts', 'deploy/procedures.long.ts']);
    expect(files.filter((file) => jobOf(file, STAGES) === undefined)).to.deep.equal([]);
  });

  it('jobOf returns undefined for an unlisted live test or an unknown kind of file', () => {
    for (const file of ['live/new.test.ts', 'deploy/new.test.ts', 'new/new.test.ts', 'unit/new.spec.ts'])
      expect(jobOf(file, STAGES), file).to.equal(undefined);
  });

  it('jobOf returns the job with the most specific path for a file', () => {
    expect(jobOf('unit/cli/program.test.ts', STAGES)?.name).to.equal('unit/cli/');
    expect(jobOf('unit/daemon/heap.test.ts', STAGES)?.name).to.equal('unit/daemon/heap');
  });

  it('names only files and programs that exist', () => {
    const named = jobs.flatMap((job) => job.paths ?? []);
    expect(named.filter((path) => !files.some((file) => isAt(file, path)))).to.deep.equal([]);
    for (const job of jobs) if (job.type === 'script') expect(PROGRAMS).to.have.property(job.args[0]);
    for (const file of Object.values(PROGRAMS)
      .flat()
      .filter((arg) => arg.includes('/')))
      expect(existsSync(file), file).to.equal(true);
  });

  it('runs every shard of a command, every seed, and every scope of the model', () => {
    const lines = jobs.map(({ name }) => name);
    for (const [, command, count] of lines.flatMap((line) => [...line.matchAll(/(.+) --shard 1\/(\d+)/g)]))
      expect(lines.filter((line) => line.startsWith(`${command} --shard`))).to.have.length(Number(count));
    for (const [command, seedCount] of [
      ['sim', 2_000],
      ['sim --mistakes', 500],
      ['sim --slow', 300],
    ] as const) {
      let next = 1;
      for (const stage of PLANS.soak)
        for (const job of jobsOf(stage).filter(({ name }) => name.startsWith(`${command} --seeds`))) {
          const line = commandOf({ stage, job, seed: 1 }, '').join(' ');
          next += Number(new RegExp(`--seeds (\\d+) --part --first ${next} `).exec(line)?.[1]);
        }
      expect(next - 1, command).to.equal(seedCount);
    }
    const help = execFileSync(process.execPath, ['test/model-checker/main.ts', '--help'], { encoding: 'utf8' });
    const scopes = /one of (.+), or whole/.exec(help)![1]!.split(', ');
    expect(lines).to.include.members(scopes.map((scope) => `model --scope ${scope}`));
  });

  it('checks the data of every release, and the programs of the newest one', () => {
    const versions = RELEASES.map(({ version }) => version);
    // Host bundles and marks began with 0.5.0 or later.
    const [hosts, mark] = [versions.slice(4), versions.slice(4)];
    const expected: Record<string, string[]> = {
      data: versions,
      dev: versions,
      keys: versions,
      snapshots: versions,
      hosts,
      mark,
    };
    for (const file of files.filter((each) => each.endsWith('.compat.ts'))) {
      const tested = jobs.filter((job) => job.paths?.includes(file)).map(({ name }) => name.split(' ')[2]);
      expect(tested, file).to.have.members(expected[basename(file, '.compat.ts')] ?? versions.slice(-1));
    }
  });

  it('runs each guarded part of the benchmark once', () => {
    const help = execFileSync(process.execPath, ['test/bench/main.ts', '--help'], { encoding: 'utf8' });
    const parts = jobs.flatMap(({ name }) => /^bench --guards --only (\S+)/.exec(name)?.[1]?.split(',') ?? []);
    expect(parts).to.have.members(/those of its parts\s+\((.+)\)/.exec(help)![1]!.split(','));
  });

  it("keeps all of security, the newest release's programs and the data of every format version in the release", () => {
    const names = PLANS.release.flatMap(jobsOf).map(({ name }) => name);
    const isRequired = (name: string) => name.startsWith('security --') || name.includes(RELEASES.at(-1)!.version);
    expect(names).to.include.members(jobs.map(({ name }) => name).filter(isRequired));
    const rows = readFileSync('docs/reference/compatibility.md', 'utf8').matchAll(/^\| .+ \| \d+ \| ([\d.]+) \| `/gm);
    const firstWriters = [...rows]
      .map(([, version]) => version)
      .filter((each) => RELEASES.some(({ version }) => version === each));
    expect(firstWriters).to.include('0.1.0');
    for (const version of firstWriters)
      expect(names).to.include(`compat --release ${version} --files data,dev,keys,snapshots`);
  });

  it('runs in the release all seeds of each test that the gate shortens', () => {
    const paths = files.map((file) => `test/${file}`);
    expect(paths.filter((path) => /\bseedCountOf\(\d/.test(readFileSync(path, 'utf8')))).to.deep.equal(SEEDED_FILES);
    expect(PLANS.release.flatMap(jobsOf).map(({ name }) => name)).to.include('all-seeds');
  });

  it('estimates the minutes of every job of the release and the soak', () => {
    const unknown = [...PLANS.release, ...PLANS.soak].flatMap(jobsOf).filter(({ minutes }) => minutes === undefined);
    expect(unknown.map(({ name }) => name)).to.deep.equal([]);
  });

  it('watches only paths that exist, for stages that the release has', () => {
    for (const stage of PLANS.soak)
      for (const path of jobsOf(stage).flatMap(({ watches = [] }) => watches)) {
        expect(existsSync(path), path).to.equal(true);
        expect(PLANS.release.map(({ name }) => name)).to.include(stage.name);
      }
  });

  it('names each job and path once, and each stage once in its plan', () => {
    const stageNames = [PLANS.release, PLANS.soak].map((stages) => [...PLANS.gate, ...stages].map(({ name }) => name));
    for (const names of [...stageNames, jobs.map(({ name }) => name), paths])
      expect(names).to.have.members([...new Set(names)]);
  });

  it("no test file calls Mocha's skip directly, which would give no reason", () => {
    const skipsDirectly = (file: string) =>
      /\b(?:this|context|it|describe)\.skip\b/.test(readFileSync(`test/${file}`, 'utf8'));
    expect(files.filter(skipsDirectly)).to.deep.equal([]);
  });

  it('runs every *.test.ts in either npm test or the plan full', () => {
    const both = [...PLANS.test, ...PLANS.full].flatMap(jobsOf);
    expect(both).to.have.members(jobs.filter((job) => job.type === 'files' && job.only === undefined));
  });
});
