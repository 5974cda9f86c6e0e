import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { MemorySeqServer } from '../../../src/client/testing.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { SeqServiceService as Service, SettleOutcome } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { expectIdle } from '../../harness/idle.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { nextTurn, untilTrue } from '../../harness/until.ts';

describe('counters on a MemorySeqServer', () => {
  let server: MemorySeqServer;
  let client: SeqClient;

  beforeEach(async () => {
    server = await MemorySeqServer.start();
    client = await SeqClient.connect({ endpoints: [server.address] });
  });

  afterEach(async () => {
    await client.close();
    await server.close();
  });

  it('counts the key 42 and the uid 42 separately', async () => {
    for (const counter of [client.key('42'), client.uid('42')]) {
      const results = [
        await counter.next(),
        await counter.nextRange(2),
        await counter.advance(9n),
        await counter.current(),
      ];
      expect(results).to.deep.equal([1n, { first: 2n, last: 3n }, 9n, { seq: 9n, exact: counter.key === undefined }]);
    }
  });

  it('yields showUpTo past an open reservation, and rejects a cursor above the counter', async () => {
    const inbox = client.key('inbox');
    await inbox.reserve();
    const ranges = inbox.follow(0n, { early: true });
    await ranges.next();
    const { token } = await inbox.stability();
    const polled = inbox.stability({ token, waitMs: 60_000 });
    await inbox.write(() => undefined);
    expect((await ranges.next()).value).to.deep.equal({ after: 0n, upTo: 0n, showUpTo: 2n });
    expect(await polled).to.include({ stable: 0n, latest: 2n });
    expect(await inbox.stable({ after: 3n }).catch((error: unknown) => error)).to.include({ code: 'OUT_OF_RANGE' });
  });

  it('splits long keys and ids over as many frames as they need', async () => {
    const keys = Array.from({ length: 150 }, (_, at) => String(at).padEnd(512, 'x'));
    expect(await client.nextManyKeys(keys)).to.deep.equal(keys.map(() => 1n));
    await Promise.all(
      keys.flatMap((key) => [client.key(key).next(), client.key(key).reserve({ id: key.slice(0, 128) })]),
    );
    expect(keys.map((key) => server.lastSeqOfKey(key))).to.deep.equal(keys.map(() => 3n));
    await expectIdle(client);
  });

  it('sends keys to the home set of the set map', async () => {
    await using far = await MemorySeqServer.start({ firstUid: 2n ** 32n });
    const sets = [server, far].map(({ address, table }, at) => ({
      ...table.geometry,
      name: `s${at}`,
      seeds: [address],
      clusterId: String(at).repeat(32),
    }));
    far.setSets({ version: 1, home: 's0', sets });
    await using other = await SeqClient.connect({ endpoints: [far.address] });
    expect([await other.key('a').next(), await other.key('a').next(), await other.nextManyKeys(['a'])]).to.deep.equal([
      1n,
      2n,
      [3n],
    ]);
    expect([server.lastSeqOfKey('a'), far.lastSeqOfKey('a')]).to.deep.equal([3n, 0n]);
  });

  it('rejects keys when started with hasKeys: false', async () => {
    await using plain = await MemorySeqServer.start({ hasKeys: false });
    await using other = SeqClient.lazy({ endpoints: [plain.address] });
    expect(await other.nextManyKeys(['a']).catch(String)).to.include('seqctl keys enable');
    await expectIdle(() => other.next(1), other);
  });

  it('keeps stable below an open write until it settles', async () => {
    const inbox = client.key('inbox');
    const range = inbox.follow(0).next();
    await inbox.write(async () => {
      expect([await inbox.write(() => undefined), await inbox.stable({ after: 0 })]).to.deep.equal([2n, 0n]);
    });
    expect((await range).value).to.deep.equal({ after: 0n, upTo: 2n });
  });

  it('expires plain numbers and open writes on skipWriteTimeout()', async () => {
    const counter = client.uid(1);
    expect([await counter.next(), await counter.stable({ after: 0, waitMs: 0 })]).to.deep.equal([1n, 0n]);
    expect(await counter.write((seq) => seq === 2n && server.skipWriteTimeout(), { repeatable: true })).to.equal(3n);
    expect(await counter.stable({ after: 0 })).to.equal(3n);
  });

  it('shows a follower the numbers that setLastSeq() has skipped, after the write timeout', async () => {
    const counter = client.uid(9);
    await counter.stability();
    server.setLastSeq(9, 10_000n);
    expect(await counter.stability()).to.include({ stable: 0n, latest: 10_000n });
    server.skipWriteTimeout();
    expect((await counter.follow(0n).next()).value).to.deep.equal({ after: 0n, upTo: 10_000n });
  });

  it('wakes a waiting reader on skipWriteTimeout() without its clock advancing', async () => {
    const clock = new VirtualClock();
    const still = await MemorySeqServer.start({ clock });
    const reader = await SeqClient.connect({ endpoints: [still.address] });
    try {
      await reader.next(1);
      const range = reader.uid(1).follow(0n).next();
      await untilTrue(() => clock.timerCount >= 2);
      await reader.current(1);
      still.skipWriteTimeout();
      while ((await Promise.race([range, nextTurn()])) === undefined) await clock.elapse(0);
      expect((await range).value).to.deep.equal({ after: 0n, upTo: 1n });
    } finally {
      await reader.close();
      await still.close();
    }
  });

  it('returns the same number with lastsMs 0 for a repeated reserve of a settled id', async () => {
    const counter = client.uid(1);
    const { id } = await counter.reserve();
    await counter.next();
    expect([
      await counter.settle(id),
      await counter.settle(id, { seq: 2n }),
      await counter.settle('other'),
    ]).to.deep.equal(['inTime', 'unknown', 'unknown']);
    expect(await counter.reserve({ id })).to.deep.equal({ seq: 1n, id, lastsMs: 0 });
  });

  it('serves the unary reserve, nextKey, settle and stable methods', async () => {
    const channel = new GrpcChannel({ address: server.address, clock: systemClock });
    const request = {
      counter: { $case: 'key', value: 'a' },
      key: 'a',
      id: 'x',
      count: 1,
      floor: 0n,
      after: 0n,
      waitMs: 5_000,
      token: 0n,
      seq: 0n,
      cancel: false,
      strict: false,
    } as const;
    const options = { timeoutMs: 10_000 };
    const stable = channel.call(Service.stable, request, options);
    expect(await channel.call(Service.reserve, request, options)).to.include({ seq: 1n, lastsMs: 10_000 });
    expect(await channel.call(Service.nextKey, request, options)).to.include({ first: 2n });
    expect(await channel.call(Service.settle, request, options)).to.include({
      outcome: SettleOutcome.SETTLE_OUTCOME_IN_TIME,
    });
    expect(await stable).to.include({ stable: 1n, latest: 2n });
    channel.close();
  });
});
