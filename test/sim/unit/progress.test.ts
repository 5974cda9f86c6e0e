import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { addProgress, readProgress } from '../progress.ts';
import type { RunSummary } from '../summary.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

describe('the progress file of the simulator', () => {
  let folder: string;
  let file: string;
  const add = (seed: number, failure?: object) =>
    addProgress(file, { summary: { seed, failure } as RunSummary, cpuMinutes: 1 });
  const seeds = () => readProgress(file).map(({ summary }) => summary.seed);

  beforeEach(() => {
    folder = temporaryFolder();
    file = join(folder, 'progress');
  });

  it('records only the seeds that passed', () => {
    expect(seeds()).to.deep.equal([]);
    add(2);
    add(3, { violations: [] });
    add(1);
    expect(seeds()).to.deep.equal([2, 1]);
  });

  it('ignores a truncated line and keeps appending after it', () => {
    add(1);
    appendFileSync(file, '{"summary":{"seed":2');
    expect(seeds()).to.deep.equal([1]);
    add(3);
    expect(seeds()).to.deep.equal([1, 3]);
  });
});
