import { expect } from 'chai';
import type { StoreMember } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { leaderAmong, viewOf } from '../../../src/admin/cluster-health.ts';
import { sampleOf } from '../../harness/fixtures/console.ts';

/** A cluster whose leader has ten entries and reports this about s3. */
function clusterWith(progress: Partial<StoreMember>) {
  const members = leaderAmong(sampleOf().answers)!.members.map((one) => (one.id === 3 ? { ...one, ...progress } : one));
  return sampleOf({ store: { members, lastIndex: 10n } });
}

describe('viewOf', () => {
  it('does not call an AllocSvr gone that runs and cannot register', () => {
    const allocs = leaderAmong(sampleOf().answers)!.allocs.map((alloc) => ({ ...alloc, state: 'gone' }));
    const sample = sampleOf({ silent: ['s1', 'a1', 'a2'], store: { allocs } });
    const error = 'a1 is starting and does not know its cluster yet';
    const answers = sample.answers.map((answer) => (answer.address.startsWith('a1') ? { ...answer, error } : answer));
    const { nodes, warnings } = viewOf({ ...sample, answers });
    expect(nodes.filter(({ role }) => role === 'alloc').map(({ state }) => state)).to.deep.equal(['noLease', 'gone']);
    expect(warnings.join()).to.include('a2 is absent').and.not.include('a1');
  });

  for (const [title, isBehind, problems] of [
    [
      'reports a member that its leader calls behind',
      true,
      ['s3 does not replicate in time: its disk lacks 2 entries'],
    ],
    ['accepts a lagging member that still advances', false, []],
  ] as const) {
    it(title, () => {
      const view = viewOf(clusterWith({ matchIndex: 8n, lag: 2n, isBehind }));
      expect([view.problems, view.redundancy?.stores]).to.deep.equal([problems, 1 - problems.length]);
    });
  }
});
