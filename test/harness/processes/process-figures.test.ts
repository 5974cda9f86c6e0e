import { execFileSync } from 'node:child_process';
import { expect } from 'chai';
import { skip } from '../skip.ts';
import { familyCpuSecondsOf } from './process-figures.ts';

describe('familyCpuSecondsOf', () => {
  it('includes the CPU time of a child that has ended', function () {
    if (process.platform !== 'linux') skip(this, 'the test needs Linux');
    const before = familyCpuSecondsOf(process.pid);
    execFileSync(process.execPath, ['-e', 'while (process.cpuUsage().user < 300_000);']);
    expect(familyCpuSecondsOf(process.pid) - before).to.be.above(0.25);
  });
});
