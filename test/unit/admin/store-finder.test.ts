import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { StoreFinder } from '../../../src/admin/store-finder.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import type { Channel } from '../../../src/rpc/client/channel.ts';
import { AdminServiceService as Admin, GetStatusResponse, StoreStatus } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { errorOf } from '../rpc/fixture.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { whileTimePasses } from '../cli/turning-clock.ts';
import { systemRandom } from '../../../src/base/random.ts';

const NOTHING = Buffer.alloc(0);
const LEADER: GetStatusResponse = {
  ...GetStatusResponse.decode(NOTHING),
  role: { $case: 'store', value: { ...StoreStatus.decode(NOTHING), raftRole: 'leader' } },
};

describe('StoreFinder.callLeader', () => {
  it("times out with the leader's last error, even if the final leader search timed out", async () => {
    const clock = new VirtualClock();
    const endMs = clock.nowMs() + 1_000;
    const refusal = new SeqError('UNAVAILABLE', 'no other voter answers', { definite: true });
    const call = async (method: unknown): Promise<unknown> => {
      if (method !== Admin.getStatus) throw refusal;
      // As a deadline of a few ms ends.
      if (clock.nowMs() > endMs - 250) throw new SeqError('UNAVAILABLE', 'Deadline exceeded after 0.008s');
      return LEADER;
    };
    const wire = {
      channel: ({ address }: { readonly address: string }) =>
        ({ address, call, close: () => undefined }) as unknown as Channel,
      serve: () => Promise.reject(refusal),
    };
    const finder = new StoreFinder({
      random: systemRandom,
      endpoints: ['s1:1'],
      pool: new ChannelPool({ clock, wire }),
      clock,
      timeoutMs: 1_000,
    });
    const sent = errorOf(
      finder.callLeader((channel, options) => channel.call(Admin.transferLeader, { name: '' }, options)),
    );
    expect(await whileTimePasses(clock, sent, 2_000)).to.include({
      code: 'TIMEOUT',
      message: 'not done within 1s: no other voter answers',
      definite: true,
    });
  });

  for (const [emptyCount, reason] of [
    [1, 'no store leads; s1 has no data'],
    [2, 'there is no cluster here'],
  ] as const)
    it(`names the cause if ${emptyCount} of 2 stores are empty, even if the last searches time out`, async () => {
      const clock = new VirtualClock();
      const endMs = clock.nowMs() + 1_000;
      const endpoints = ['s1:1', 's2:1'];
      const statusAt = async (address: string): Promise<GetStatusResponse> => {
        const at = endpoints.indexOf(address);
        if (clock.nowMs() > endMs - 500 + 250 * at) throw new SeqError('UNAVAILABLE', 'Deadline exceeded');
        const value = { ...StoreStatus.decode(NOTHING), awaitsCreation: at < emptyCount };
        return { ...LEADER, name: `s${at + 1}`, role: { $case: 'store', value } };
      };
      const channel = ({ address }: { address: string }) => ({ call: () => statusAt(address) }) as unknown as Channel;
      const pool = new ChannelPool({ clock, wire: { channel } });
      const finder = new StoreFinder({ random: systemRandom, endpoints, pool, clock, timeoutMs: 1_000 });
      const sent = errorOf(finder.callLeader(() => expect.fail('no store leads')));
      expect(String(await whileTimePasses(clock, sent, 2_000))).to.include(reason);
    });
});

describe('StoreFinder', () => {
  it('finds a store whose every answer takes 3 s', async () => {
    const clock = new VirtualClock();
    const call = async (_method: unknown, _request: unknown, { timeoutMs }: { readonly timeoutMs: number }) => {
      clock.advance(Math.min(timeoutMs, 3_000));
      if (timeoutMs < 3_000) throw new SeqError('TIMEOUT', 'no answer');
      return LEADER;
    };
    const pool = new ChannelPool({ clock, wire: { channel: () => ({ call }) as unknown as Channel } });
    expect(
      await new StoreFinder({ random: systemRandom, endpoints: ['s1:1'], pool, clock, timeoutMs: 10_000 }).search(),
    ).to.have.length(1);
  });

  it('gives an attempt no more time than the whole command has left', async () => {
    const clock = new VirtualClock();
    const wire = {
      channel: ({ address }: { readonly address: string }) =>
        ({ address, close: () => undefined }) as unknown as Channel,
      serve: () => Promise.reject(new SeqError('UNAVAILABLE', 'nobody serves here')),
    };
    const finder = new StoreFinder({
      random: systemRandom,
      endpoints: ['s1:1'],
      pool: new ChannelPool({ clock, wire }),
      clock,
      timeoutMs: 1_000,
    });
    clock.advance(400);
    expect(await finder.callAt('s1:1', (_channel, { timeoutMs }) => Promise.resolve(timeoutMs))).to.equal(600);
  });
});
