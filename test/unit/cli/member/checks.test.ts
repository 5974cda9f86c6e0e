import { expect } from 'chai';
import { StoreFinder } from '../../../../src/admin/store-finder.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { systemRandom } from '../../../../src/base/random.ts';
import type { ClusterSession } from '../../../../src/cli/connect/session.ts';
import { planTransfer } from '../../../../src/cli/leader/command.ts';
import { checkGroup } from '../../../../src/cli/member/checks.ts';
import { ChannelPool } from '../../../../src/rpc/client/channel-pool.ts';
import type { Channel } from '../../../../src/rpc/client/channel.ts';
import { GetStatusResponse, StoreMember, StoreStatus } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { whileTimePasses } from '../turning-clock.ts';

const NOTHING = Buffer.alloc(0);
const members = [1, 2].map((id) => ({
  ...StoreMember.decode(NOTHING),
  id,
  name: `s${id}`,
  address: `s${id}:1`,
  role: 'voter',
  isActive: true,
  lag: 0n,
  matchIndex: 1n,
}));
const STORES: Record<string, Partial<StoreStatus>> = {
  's1:1': { nodeId: 1, leaderId: 1, raftRole: 'leader', members },
  's2:1': { nodeId: 2, leaderId: 1, raftRole: 'follower', diskWaitMs: 60_000n },
};

/** Plans a transfer to s2, whose hung disk only its own status shows. Only s2 takes time to answer. */
function planWith({ answerMs, commandMs }: { answerMs: number; commandMs: number }) {
  const clock = new VirtualClock();
  const channel = ({ address }: { address: string }) => ({
    address,
    call: async (_method: unknown, _request: unknown, { timeoutMs }: { timeoutMs: number }) => {
      if (address === 's2:1') {
        clock.advance(Math.min(answerMs, timeoutMs));
        if (timeoutMs < answerMs) throw new SeqError('TIMEOUT', 'no answer');
      }
      const value = { ...StoreStatus.decode(NOTHING), ...STORES[address] };
      return { ...GetStatusResponse.decode(NOTHING), role: { $case: 'store', value } };
    },
  });
  const pool = new ChannelPool({ clock, wire: { channel: (options) => channel(options) as unknown as Channel } });
  const finder = new StoreFinder({ random: systemRandom, endpoints: ['s1:1'], pool, clock, timeoutMs: commandMs });
  const plan = checkGroup({ finder } as ClusterSession, (group) => planTransfer(group, 's2'));
  return whileTimePasses(
    clock,
    plan.catch((error) => error),
    2 * commandMs,
  );
}

describe('checkGroup', () => {
  it("keeps its refusal wherever the command's timeout cuts an attempt short", async () => {
    for (let commandMs = 1_000; commandMs <= 2_000; commandMs += 100) {
      const result = await planWith({ answerMs: 300, commandMs });
      expect(result, `with ${commandMs} ms`).to.include({ code: 'TIMEOUT', definite: true });
      expect(String(result)).to.include('s2 cannot persist');
    }
  });

  it("takes the leader's view of a follower that this program cannot reach", async () => {
    expect(await planWith({ answerMs: Infinity, commandMs: 15_000 })).to.deep.equal({ from: 's1', to: 's2' });
  });
});
