import { expect } from 'chai';
import { LoadStats } from '../../../src/cli/bench/load.ts';
import { violation } from '../../harness/violation.ts';
import { ATTACKS } from '../attacks/all.ts';
import { BOUNDS, excessesOf, formsOf, problemsOf } from '../siege.ts';

describe('formsOf', () => {
  for (const victim of ['alloc-1', 'gateway-1'] as const)
    it(`runs every attack on ${victim} once at full size, and checks its latency once`, () => {
      expect(ATTACKS.length).to.be.above(20);
      for (const attack of ATTACKS) {
        const forms = formsOf(attack, victim);
        const counts = [forms.filter((form) => !form.isLight), forms.filter((form) => form.checksLatency)];
        expect(
          counts.map(({ length }) => length),
          attack.name,
        ).to.deep.equal([1, 1]);
      }
    });
});

describe('excessesOf', () => {
  it('reports the count that an attack forbids, and no other', () => {
    const attack = ATTACKS.find(({ name }) => name === 'oversized-messages')!;
    expect(excessesOf(attack, { opened: 8 })).to.deep.equal([]);
    expect(excessesOf(attack, { opened: 8, [attack.forbidden!]: 3 }).join()).to.include('3 rejected calls');
  });
});

describe('problemsOf a run with a p99 of 300 ms', () => {
  const problemsWith = ({ checksLatency = false, rssMib = 100, unmadeCount = 0, wrongCount = 0 }) => {
    const figures = new LoadStats();
    figures.latency.record(300);
    figures.unmadeCount = unmadeCount;
    return problemsOf({ victim: 'alloc-1', checksLatency, rssMib, good: { figures, wrongCount } }).join();
  };

  it('reports the latency only if the run checks it', () => {
    expect(problemsWith({})).to.equal('');
    expect(problemsWith({ checksLatency: true })).to.include('p99');
  });

  it('reports memory, lost calls and wrong numbers even if the run does not check latency', () => {
    const rssMib = BOUNDS['alloc-1'].rssMib + 1;
    expect(problemsWith({ rssMib })).to.include(`${rssMib} MiB`);
    expect(problemsWith({ unmadeCount: 1 })).to.include('1 were never made');
    expect(problemsWith({ wrongCount: 1 })).to.include(violation('1 numbers'));
  });
});
