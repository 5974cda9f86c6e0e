import { readdirSync, readFileSync } from 'node:fs';
import { expect } from 'chai';
import { NEWEST_RELEASE } from '../../harness/releases/released.ts';
import { BREAKS, CHECKS, expectOnlyIntended } from '../breaks.ts';

describe('the list of intended breaks', () => {
  it('names an upgrade step of the unreleased version for each break', () => {
    const [unreleased = ''] = readFileSync('CHANGELOG.md', 'utf8').split(`\n## ${NEWEST_RELEASE}\n`);
    const steps = unreleased.split(/^### /m).find((section) => section.startsWith('Upgrade steps\n')) ?? '';
    expect(BREAKS.map(({ step }) => step).filter((step) => !steps.includes(step))).to.deep.equal([]);
  });

  it('has a finding or an edit for each break, and a suite that runs each check', () => {
    for (const { step, findings, edits = [] } of BREAKS)
      expect([...Object.values(findings).flat(), ...edits], step).not.to.deep.equal([]);
    const suites = readdirSync('test/compat')
      .filter((name) => name.endsWith('.compat.ts'))
      .map((name) => readFileSync(`test/compat/${name}`, 'utf8'))
      .join();
    for (const check of CHECKS) expect(suites).to.match(new RegExp(`expectOnlyIntended\\(\\s*'${check}'`));
  });

  it('accepts exactly the listed findings of a check', () => {
    const breaks = [{ step: '', findings: { metrics: ['a'], events: ['b'] } }];
    expectOnlyIntended('metrics', ['a'], breaks);
    for (const found of [[], ['b'], ['a', 'b']])
      expect(() => expectOnlyIntended('metrics', found, breaks), found.join()).to.throw('breaks.ts');
  });
});
