import { expect } from 'chai';
import { skip } from '../harness/skip.ts';
import { machineLimits, NEMESES } from './nemesis/all.ts';
import { runOnce } from './run.ts';
import { showCounts } from './workload.ts';

const SECONDS = 4;

/** These are only smoke tests. `node test/jepsen/main.ts` runs every nemesis, for any length of time. */
describe('live runs', function () {
  this.timeout(180_000);
  const whyNot = machineLimits();
  const scenarios = [
    { name: 'processes are killed and paused', nemeses: ['kill', 'pause'], seed: 11, isOnLoopback: false },
    { name: 'combined processes are killed and paused', nemeses: ['kill', 'pause'], seed: 15, combined: true },
    { name: 'all nodes lose power together', nemeses: ['power-loss'], seed: 12, isOnLoopback: false },
    { name: 'all disks are slow, or one hangs', nemeses: ['slow-disks', 'hung-disk'], seed: 13, isOnLoopback: false },
    {
      name: 'connections between proxies on loopback are held one way and cut in the middle',
      nemeses: ['partition', 'cut'],
      seed: 14,
      isOnLoopback: true,
    },
  ];

  for (const { name, nemeses: names, seed, isOnLoopback, combined = false } of scenarios) {
    it(`returned unique, ordered numbers while ${name}`, async function () {
      const nemeses = NEMESES.filter((nemesis) => names.includes(nemesis.name));
      const missing = nemeses.flatMap(({ needs }) => needs.flatMap((need) => whyNot(need) ?? []));
      if (missing.length > 0) skip(this, missing.join('; '));
      const inNamespaces = !isOnLoopback && whyNot('namespaces') === undefined;
      const report = await runOnce({
        seed,
        seconds: SECONDS,
        nemeses,
        stores: 3,
        allocs: 2,
        combined,
        inNamespaces,
        out: undefined,
      });
      for (const { nemesis, what, proof } of report.strikes)
        console.log(`      ${nemesis}: ${what} (${proof ?? 'nothing happened'})`);
      console.log(`      ${showCounts(report)}`);
      expect(report.problems, `${report.problems.join('\n')}\n${report.out ?? ''}`).to.deep.equal([]);
      expect(report.verdict).to.equal('valid');
    });
  }
});
