import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { withLocalStore } from '../../../../src/cli/connect/local-store.ts';
import type { Channel } from '../../../../src/rpc/client/channel.ts';
import { ChannelPool, type Dialer } from '../../../../src/rpc/client/channel-pool.ts';
import { AdminServiceService as Admin } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { LocalServiceService as Local } from '../../../../src/rpc/gen/seqsvr/v1/local.ts';
import { discoverStatus } from '../../../../src/admin/discovery.ts';

describe('withLocalStore', () => {
  const routing = { clusterId: 'own', stores: [], allocs: [] };

  /** Asks a fake main port for its status. Returns the name in the reply or the error, and where a status was asked. */
  async function ask({ endpoint = '127.0.0.1:7070', storeAddress = '127.0.0.1:7071', store = { routing } as object }) {
    const asked: string[] = [];
    const dialerOf = (replies: { route: object; status: object }): Dialer => ({
      channel: ({ address }) => {
        const call = (method: object): Promise<object> => {
          if (method === Admin.getStatus) asked.push(address);
          if (method === Local.getLocalToken) return Promise.resolve({ clusterId: routing.clusterId });
          const reply = method === Admin.getStatus ? replies.status : replies.route;
          return reply instanceof SeqError ? Promise.reject(reply) : Promise.resolve(reply);
        };
        return { address, call, close: () => undefined } as unknown as Channel;
      },
    });
    const status = new SeqError('NOT_LEADER', 'only counters', { redirect: { id: 'store-1', address: storeAddress } });
    const wire = dialerOf({ route: { routing }, status });
    const plain = dialerOf({ route: store, status: { name: 'store-1' } });
    const pool = new ChannelPool({ clock, wire: withLocalStore({ wire, plain }) });
    const result = await discoverStatus(endpoint, { pool, clock, timeoutMs: 1_000 }).then(({ name }) => name, String);
    return { result, asked: asked.filter((address) => address !== endpoint) };
  }

  it('repeats the call at the loopback port that the node names', async () => {
    expect(await ask({ storeAddress: '127.0.0.1:4000' })).to.deep.equal({
      result: 'store-1',
      asked: ['127.0.0.1:4000'],
    });
  });

  for (const [when, facts] of [
    ['the store has another cluster id', { store: { routing: { ...routing, clusterId: 'restored' } } }],
    ["the store's port is closed", { store: new SeqError('UNAVAILABLE', 'refused') }],
    ['the endpoint is on another machine', { endpoint: '203.0.113.7:7070' }],
    ['the node names another machine', { storeAddress: '203.0.113.7:7071' }],
    ['the port is invalid', { storeAddress: '127.0.0.1:70000' }],
  ] as const)
    it(`keeps the first reply if ${when}`, async () => {
      expect(await ask(facts)).to.deep.equal({ result: 'SeqError: only counters', asked: [] });
    });
});
