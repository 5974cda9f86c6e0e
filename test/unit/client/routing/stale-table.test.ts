import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { errorToDetail } from '../../../../src/rpc/status.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

describe('a client that has missed a routing update', () => {
  it('fetches the table after a redirect without one, so the next call goes to the owner', async () => {
    const cluster = new ScriptedCluster();
    const moved = tableOf(2, ['b:1']);
    const error = errorToDetail(
      new SeqError('NOT_OWNER', 'moved', { redirect: { id: 'alloc-0', address: 'b:1' } }),
      moved.version,
    );
    cluster.script = [{ seq: 1n }];
    await cluster.after(cluster.client.next(7), 100);
    cluster.table = moved;
    cluster.answer = ({ address }) =>
      address === 'a:1' ? { seq: 0n, error } : { seq: BigInt(cluster.ops.length), epoch: 2n };
    for (let call = 0; call < 2; call++) await cluster.after(cluster.client.next(7), 200);
    expect(cluster.ops.map(({ address }) => address)).to.deep.equal(['a:1', 'a:1', 'b:1', 'b:1']);
    await cluster.client.close();
  });
});
