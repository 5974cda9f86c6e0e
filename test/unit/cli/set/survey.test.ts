import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { surveySets } from '../../../../src/cli/set/survey.ts';
import { StoreFinder } from '../../../../src/admin/store-finder.ts';
import type { SetEntry } from '../../../../src/model/sets.ts';
import { ChannelPool } from '../../../../src/rpc/client/channel-pool.ts';
import type { Channel } from '../../../../src/rpc/client/channel.ts';
import {
  AdminServiceService,
  GetStatusResponse,
  type StoreMember,
  StoreStatus,
} from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { systemRandom } from '../../../../src/base/random.ts';

const NOTHING = Buffer.alloc(0);
const LEADER: GetStatusResponse = {
  ...GetStatusResponse.decode(NOTHING),
  role: {
    $case: 'store',
    value: { ...StoreStatus.decode(NOTHING), raftRole: 'leader', members: [{ address: 'b:1' } as StoreMember] },
  },
};

describe('surveySets', () => {
  /** Surveys a set whose first call waits 5 s for a lookup, and whose leader answers with a recognizable error. */
  async function survey(timeoutMs: number) {
    const clock = new VirtualClock();
    let callCount = 0;
    const call = async (method: unknown) => {
      if (callCount++ === 0) clock.advance(5_000);
      if (method === AdminServiceService.getStatus) return LEADER;
      throw new SeqError('PERMISSION_DENIED', 'the leader answered', { definite: true });
    };
    const pool = new ChannelPool({ clock, wire: { channel: () => ({ call }) as unknown as Channel } });
    const finder = new StoreFinder({ random: systemRandom, endpoints: [], pool, clock, timeoutMs });
    const [answer] = await surveySets(finder, [{ name: 'b', seeds: ['b:1'] } as unknown as SetEntry]);
    return answer?.error;
  }

  it('reaches the leader after a lookup of 5 s if the command has a minute', async () => {
    expect(await survey(60_000)).to.equal('the leader answered');
  });

  it('gives up on that set after 3 s if the command has only 9 s', async () => {
    expect(await survey(9_000)).to.include('not done within 3s');
  });
});
