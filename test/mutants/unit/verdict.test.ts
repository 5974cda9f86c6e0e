import { expect } from 'chai';
import { violation, VIOLATION_MARKER } from '../../harness/violation.ts';
import { verdictOf } from '../verdict.ts';

describe('the verdict on a mutant', () => {
  it('omits the marker of a violation, which would fail the release', () => {
    const why = violation('7 was repeated');
    const failed = { file: 'a.ts', title: 'a', state: 'failed', why, isTimeLimit: false } as const;
    const run = { code: 1, cpuSeconds: 1, isOverBudget: false, output: '', tests: [failed] };
    const { type, how } = verdictOf({ test: { file: 'a.ts', name: 'a' } }, run);
    expect([type, how.includes(VIOLATION_MARKER), how.includes('7 was repeated')]).to.deep.equal([
      'found',
      false,
      true,
    ]);
  });
});
