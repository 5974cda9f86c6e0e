import { expect } from 'chai';
import { Canceller } from '../../../../src/base/cancellation.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { RoutingCache } from '../../../../src/client/routing/table.ts';
import { Attempts } from '../../../../src/client/transport/attempt.ts';
import { rangeOp } from '../../../../src/client/transport/operations.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { tableToWire } from '../../../../src/rpc/codec/model.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { fakeChannels, type FakeStream } from '../fake-stream.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

describe('a client whose stream is full', () => {
  it('redirects a queued call whose section has moved, and sends the other once the stream drains', async () => {
    const clock = new VirtualClock();
    const streams: FakeStream[] = [];
    const ignore = (): void => undefined;
    const attempts = new Attempts({
      pool: fakeChannels((opened) => streams.push(Object.assign(opened, { isFull: true }))),
      cache: new RoutingCache(),
      clock,
      events: { onTable: ignore, onSets: ignore, onOutcome: ignore },
    });
    const signal = new Canceller();
    const scope = { stopError: undefined, signal, attempt: () => ({ timeoutMs: 1_000, signal }) };
    const next = (uid: number) =>
      attempts.run('a:1', { target: parseUid(uid) }, rangeOp(1), scope).catch((error: unknown) => error);
    void next(1);
    await clock.elapse(1);
    void next(2);
    const moved = next(150);
    await clock.elapse(1);

    const stream = streams[0]!;
    stream.reply({ id: stream.frames[0]!.id, seqs: [1n], epoch: 2n, routing: tableToWire(tableOf(2, ['a:1', 'b:1'])) });
    stream.emit('drain');
    await clock.elapse(1);
    attempts.close(new SeqError('CLOSED', 'the test is over'));
    expect(await moved).to.nested.include({ code: 'NOT_OWNER', definite: true, 'redirect.address': 'b:1' });
    expect(stream.frames.map(({ uids }) => uids)).to.deep.equal([[1n], [2n]]);
  });

  it('holds new watches back until the stream drains', async () => {
    const cluster = new ScriptedCluster();
    const { client, clock } = cluster;
    const watch = async (uid: number): Promise<void> => {
      client.watch([{ counter: client.uid(uid), after: 0n }]);
      await clock.elapse(20);
    };
    await watch(1);
    const stream = cluster.watch;
    const write = stream.write.bind(stream);
    stream.write = (request) => {
      write(request);
      return false;
    };
    await watch(2);
    await watch(3);
    expect(stream.watched.size).to.equal(2);
    stream.emit('drain');
    expect(stream.watched.size).to.equal(3);
    await cluster.after(client.close());
  });
});
