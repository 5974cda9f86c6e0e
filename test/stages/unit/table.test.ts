import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import { scriptCommandOf } from '../job-process.js';
import { isAt, jobOf, jobsOf } from '../stage.js';
import { PLANS, STAGES } from '../table.js';
import { testFiles } from '../test-files.js';

describe('the table of stages', () => {
  const jobs = STAGES.flatMap(jobsOf);
  const paths = jobs.flatMap((job) => (job.type === 'files' ? job.paths : []));
  const files = testFiles();

  it('gives every test file a stage', () => {
    expect(files).to.include.members(['unit/docs.test.ts', 'compat/data.compat.ts', 'deploy/procedures.long.ts']);
    expect(files.filter((file) => jobOf(file, STAGES) === undefined)).to.deep.equal([]);
  });

  it('jobOf returns undefined for an unlisted live test or an unknown kind of file', () => {
    for (const file of ['jepsen/new.test.ts', 'deploy/new.test.ts', 'new/new.test.ts', 'unit/new.spec.ts'])
      expect(jobOf(file, STAGES), file).to.equal(undefined);
  });

  it('jobOf returns the job with the most specific path for a file', () => {
    expect(jobOf('unit/cli/program.test.ts', STAGES)?.name).to.equal('unit/cli/');
    expect(jobOf('unit/cli/dev/dev.test.ts', STAGES)?.name).to.equal('unit/cli/dev/dev');
  });

  it('names only files and scripts that exist', () => {
    expect(paths.filter((path) => !files.some((file) => isAt(file, path)))).to.deep.equal([]);
    for (const job of jobs) if (job.type === 'script') expect(() => scriptCommandOf(job.args[0])).not.to.throw();
    expect(() => scriptCommandOf('docs')).to.throw('must run one Node program');
  });

  it('names each stage, job and path once', () => {
    for (const names of [STAGES.map(({ name }) => name), jobs.map(({ name }) => name), paths])
      expect(names).to.have.members([...new Set(names)]);
  });

  it("no test file calls Mocha's skip directly, which would give no reason", () => {
    const skipsDirectly = (file: string) =>
      /\b(?:this|context|it|describe)\.skip\b/.test(readFileSync(`test/${file}`, 'utf8'));
    expect(files.filter(skipsDirectly)).to.deep.equal([]);
  });

  it('runs every *.test.ts in either npm test or test:full', () => {
    const both = [...PLANS.test, ...PLANS.full].flatMap(jobsOf);
    expect(both).to.have.members(jobs.filter(({ type }) => type === 'files'));
  });
});
