import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { sharedCore } from '../../../src/gateway/backend.ts';
import { makeKeySlots } from '../../../src/model/keys.ts';
import { errorToDetail } from '../../../src/rpc/status.ts';
import { expectIdle } from '../../harness/idle.ts';
import { ScriptedCluster } from './scripted-cluster.ts';

describe("the client's core", () => {
  it('sends all keys of nextOfEach() in one frame, but retries and counts them separately', async () => {
    const cluster = new ScriptedCluster();
    const { table } = cluster;
    cluster.table = { ...table, keySlots: makeKeySlots(1, new Uint8Array(16)), runs: [...table.runs, ...table.runs] };
    const core = sharedCore(cluster.options);
    const take = (...keys: string[]) =>
      cluster.after(core.nextOfEach(keys, { timeoutMs: 4_000, signal: undefined, strict: false }), 500);
    cluster.script = [{ seq: 1n }, { seq: 2n }];
    expect(await take('a', 'b'), 'without a routing table').to.deep.equal([1n, 2n]);

    const failure = (code: 'UNAVAILABLE' | 'OUT_OF_RANGE') => ({
      seq: 0n,
      error: errorToDetail(new SeqError(code, 'scripted', { definite: true })),
    });
    cluster.script = [failure('UNAVAILABLE'), { seq: 7n }, failure('OUT_OF_RANGE'), { seq: 9n }];
    const items = (await take('c', 'd', 'e')) as (bigint | SeqError)[];
    expect(items.map((item) => (typeof item === 'bigint' ? item : item.code))).to.deep.equal([9n, 7n, 'OUT_OF_RANGE']);
    expect(cluster.ops.slice(2).map(({ frame }) => frame.keyEnds.length)).to.deep.equal([3, 3, 3, 1]);
    expect(core.metrics().requests.filter(({ count }) => count > 0)).to.deep.equal([
      { method: 'next', code: 'OK', count: 4 },
      { method: 'next', code: 'OUT_OF_RANGE', count: 1 },
    ]);
    await Promise.all([core.close(), cluster.client.close()]);
    await expectIdle(core, cluster.clock);
  });
});
