import { expect } from 'chai';
import { skip } from '../harness/skip.ts';
import { machineLimits } from './nemesis/all.ts';
import { pausedLeader } from './nemesis/processes.ts';
import { runOnce, type RunReport } from './run.ts';
import { showCounts } from './workload.ts';

/** This is time for two or three faults. `node test/jepsen/main.ts --allocs 0` runs for longer, and with all others. */
const SECONDS = 6;

describe('stores whose leader is paused, and wakes before its peers can reach it', function () {
  this.timeout(180_000);
  let report: RunReport;

  before(async function () {
    const whyNot = machineLimits();
    const missing = whyNot('proxy');
    if (missing !== undefined) skip(this, missing);
    report = await runOnce({
      seed: 21,
      seconds: SECONDS,
      nemeses: [pausedLeader],
      stores: 3,
      allocs: 0,
      combined: false,
      inNamespaces: whyNot('namespaces') === undefined,
      out: undefined,
    });
    console.log(`      ${report.strikes.length} faults, ${showCounts(report)}`);
  });

  // Mutants name this test, so it must not fail for a run that is merely invalid.
  it('keep their sections and routing linearizable', () => {
    expect(report.verdict, report.problems.join('\n')).to.not.equal('violation');
  });

  it('serve every kind of call before and after the faults', () => {
    expect(report.problems).to.deep.equal([]);
  });
});
