import { expect } from 'chai';
import type { ChannelPool } from '../../../src/rpc/client/channel-pool.js';
import type { StoreMember } from '../../../src/rpc/gen/seqsvr/v1/admin.js';
import { leaderAmong, viewOf, withProgress } from '../../../src/admin/cluster-health.js';
import { sampleOf } from '../../harness/fixtures/console.js';
import { VirtualClock } from '../../harness/virtual-clock.js';

/** A cluster whose leader has ten entries and reports this about s3. */
function clusterWith(progress: Partial<StoreMember>) {
  const members = leaderAmong(sampleOf().answers)!.members.map((one) => (one.id === 3 ? { ...one, ...progress } : one));
  return sampleOf({ store: { members, lastIndex: 10n } });
}

describe('withProgress', () => {
  for (const [title, isBehind, laterIndex, problems] of [
    [
      'reports a stuck member if the leader omits isBehind',
      undefined,
      8n,
      ['s3 does not replicate in time: its disk lacks 2 entries'],
    ],
    ['accepts a lagging member that advances if the leader omits isBehind', undefined, 10n, []],
    ['trusts isBehind: false from the leader', false, 8n, []],
  ] as const) {
    it(title, async () => {
      const clock = new VirtualClock();
      const { table, answers } = clusterWith({ matchIndex: 8n, lag: 2n, isBehind });
      const later = clusterWith({ matchIndex: laterIndex, lag: 2n }).answers[0]!.status;
      const pool = { to: () => ({ call: async () => later }) } as unknown as ChannelPool;
      const watched = Promise.all(answers.map((answer) => withProgress(answer, { pool, clock, timeoutMs: 5_000 })));
      await clock.elapse(2_000);
      const view = viewOf({ table, answers: await watched });
      expect([view.problems, view.redundancy?.stores]).to.deep.equal([problems, 1 - problems.length]);
    });
  }
});
