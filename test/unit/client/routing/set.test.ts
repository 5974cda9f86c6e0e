import { expect } from 'chai';
import { SeqClient, SeqError } from '../../../../src/client/client.ts';
import { MemorySeqServer, type SetMap } from '../../../../src/client/testing.ts';
import { setMapToWire, tableToWire } from '../../../../src/rpc/codec/model.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { SkippingClock } from '../../../harness/skipping-clock.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const SET_SIZE = 1_000n;

describe('client, with several sets', function () {
  this.timeout(30_000);
  const open: { close(): Promise<void> }[] = [];
  let clock: SkippingClock;

  beforeEach(() => {
    clock = new SkippingClock();
  });

  afterEach(async () => {
    await Promise.all(open.splice(0).map((one) => one.close()));
  });

  /** Sets of 1,000 uids side by side; every one of them tells the map, or only those that are asked to. */
  async function startSets(count: number, tellers = count): Promise<MemorySeqServer[]> {
    const servers = await Promise.all(
      Array.from({ length: count }, (_, at) =>
        MemorySeqServer.start({ firstUid: BigInt(at) * SET_SIZE, lastUid: BigInt(at + 1) * SET_SIZE - 1n }),
      ),
    );
    for (const server of servers.slice(0, tellers)) server.setSets(mapOf(servers));
    open.push(...servers);
    return servers;
  }

  function mapOf(servers: readonly MemorySeqServer[], version = 1): SetMap {
    const sets = servers.map(({ address }, at) => ({
      name: `set-${at}`,
      firstUid: BigInt(at) * SET_SIZE,
      lastUid: BigInt(at + 1) * SET_SIZE - 1n,
      seeds: [address],
      clusterId: String(at).repeat(32),
    }));
    return { version, home: 'set-0', sets };
  }

  async function connect(...endpoints: string[]): Promise<SeqClient> {
    const client = await SeqClient.connect({ endpoints, clock, timeoutMs: 20_000, retry: { baseMs: 1, maxMs: 5 } });
    open.push(client);
    return client;
  }

  it('routes each uid to its set, starting from a seed of any set', async () => {
    const servers = await startSets(3);
    for (const [at, seed] of servers.entries()) {
      const client = await connect(seed.address);
      expect(await Promise.all([5n, 1_005n, 2_005n].map((uid) => client.next(uid)))).to.deep.equal(
        Array(3).fill(BigInt(at + 1)),
      );
      expect(client.status().sets.map(({ name }) => name)).to.deep.equal(['set-0', 'set-1', 'set-2']);
    }
    expect(servers.map((server, at) => server.lastSeqOf(BigInt(at) * SET_SIZE + 5n))).to.deep.equal([3n, 3n, 3n]);
  });

  it('routes correctly when the endpoints belong to different sets', async () => {
    const servers = await startSets(2);
    for (let turn = 0; turn < 5; turn += 1) {
      const client = await connect(...servers.map(({ address }) => address));
      expect(await Promise.all([client.next(7n), client.next(1_007n)])).to.deep.equal([
        BigInt(turn + 1),
        BigInt(turn + 1),
      ]);
    }
  });

  it('gets new seeds for a set from the home set when all its known seeds are down', async () => {
    const servers = await startSets(2);
    const [home, former] = servers as [MemorySeqServer, MemorySeqServer];
    const client = await connect(home.address);
    expect(await client.next(1_005n)).to.equal(1n);
    await former.close();
    const successor = await MemorySeqServer.start({ firstUid: SET_SIZE, lastUid: 2n * SET_SIZE - 1n });
    open.push(successor);
    successor.setTable({ ...successor.table, version: { generation: 2, value: 1 } });
    successor.setLastSeq(1_005n, 1n);
    home.setSets(mapOf([home, successor], 2));
    expect(await client.next(1_005n)).to.equal(2n);
    await expectIdle(() => client.next(1_005n), client, clock);
  });

  it('coalesces map fetches for uids in no set, and a new client finds an added set', async () => {
    const [home, late] = (await startSets(2, 0)) as [MemorySeqServer, MemorySeqServer];
    const client = await connect(home.address);
    const before = home.callCounts.getRoute;
    const refused = await Promise.allSettled(Array.from({ length: 50 }, (_, at) => client.next(1_000n + BigInt(at))));
    for (const each of refused) expect(each).to.have.nested.property('reason.code', 'INVALID_ARGUMENT');
    expect(home.callCounts.getRoute - before).to.be.at.most(2);
    home.setSets(mapOf([home, late], 2));
    const other = await connect(home.address);
    expect(await other.next(1_001n)).to.equal(1n);
    await expectIdle(
      () => client.next(1n),
      () => other.next(1_001n),
      client,
      other,
      clock,
    );
  });

  it('splits a nextMany by set, keeps the order, and fails only the uids in no set', async () => {
    const servers = await startSets(3);
    const client = await connect(servers[1]!.address);
    const items = await client.nextMany([2_001n, 1n, 9_999n, 1_001n, 2_001n]);
    expect(items.map((item) => (item instanceof SeqError ? item.code : item))).to.deep.equal([
      1n,
      1n,
      'INVALID_ARGUMENT',
      1n,
      2n,
    ]);
    await expectIdle(() => client.next(1n), client, clock);
  });

  it('serves the other sets while 1,000 calls wait for a set that is down', async () => {
    const servers = await startSets(2);
    const client = await connect(servers[0]!.address);
    await client.next(1_001n);
    await servers[1]!.close();
    const dead = Array.from({ length: 1_000 }, () =>
      client.next(1_001n, { timeoutMs: 1_500 }).then(String, (error: SeqError) => error.code),
    );
    const alive = await Promise.all(Array.from({ length: 200 }, () => client.next(1n)));
    expect(new Set(alive).size).to.equal(200);
    const mixed = await client.nextMany([2n, 1_002n, 3n], { timeoutMs: 500 });
    expect(mixed.map((item) => typeof item === 'bigint')).to.deep.equal([true, false, true]);
    expect(new Set(await Promise.all(dead))).to.deep.equal(new Set(['TIMEOUT']));
    await expectIdle(() => client.next(1n), client, clock);
  });

  it('never lowers a counter in advance(), and rejects an invalid target', async () => {
    const [server] = (await startSets(1)) as [MemorySeqServer];
    const client = await connect(server.address);
    expect([await client.advance(5n, 100n), await client.advance(5n, 50n), await client.next(5n)]).to.deep.equal([
      100n,
      100n,
      101n,
    ]);
    for (const to of [0n, 2n ** 63n, 5 as never]) {
      const error = await client.advance(5n, to).then(
        () => undefined,
        (thrown: SeqError) => thrown,
      );
      expect(error).to.include({ code: 'INVALID_ARGUMENT' });
    }
    await expectIdle(() => client.next(5n), client, clock);
  });

  it('sends a STRICT frame for a uid only if the call asks for it', async () => {
    const cluster = new ScriptedCluster();
    open.push(cluster.client);
    cluster.script = [{ seq: 1n }, { seq: 2n }];
    expect(await cluster.after(cluster.client.next(5n, { strict: true }), 20)).to.equal(1n);
    expect(await cluster.after(cluster.client.next(5n), 20)).to.equal(2n);
    expect(cluster.ops.map(({ frame }) => frame.strict)).to.deep.equal([true, false]);
  });

  it('never returns a number at or below one that it has received before', async () => {
    const [server] = (await startSets(1)) as [MemorySeqServer];
    const client = await connect(server.address);
    server.setLastSeq(5n, 1_000n);
    expect(await client.next(5n)).to.equal(1_001n);
    server.setLastSeq(5n, 10n);
    const error = await client.next(5n, { timeoutMs: 300 }).then(
      (seq) => seq,
      (thrown: SeqError) => thrown,
    );
    expect(error).to.be.instanceOf(SeqError);
    server.setLastSeq(5n, 2_000n);
    // What a lost attempt took is a gap.
    expect((await client.next(5n)) > 2_000n).to.equal(true);
    await expectIdle(() => client.next(5n), client, clock);
  });

  it('makes a bounded number of route fetches when 1,000 calls fail together', async () => {
    const [server] = (await startSets(1)) as [MemorySeqServer];
    const client = await connect(server.address);
    const before = server.callCounts.getRoute;
    server.inject({ method: 'next', fault: { type: 'error', code: 'UNAVAILABLE' }, times: 1_000 });
    await Promise.all(Array.from({ length: 1_000 }, () => client.next(5n)));
    expect(server.callCounts.getRoute - before).to.be.at.most(60);
    await expectIdle(() => client.next(5n), client, clock);
  });
});

describe('client, with a counter that its table does not have', () => {
  const NEW_UID = 2n ** 40n;
  let cluster: ScriptedCluster;

  beforeEach(async () => {
    cluster = new ScriptedCluster();
    cluster.answer = () => ({ seq: BigInt(cluster.ops.length) });
    expect(await cluster.after(cluster.client.next(1n))).to.equal(1n);
  });

  afterEach(() => cluster.client.close());

  it('discovers a new set with a strict route fetch if the node has a stale map', async () => {
    const { geometry } = cluster.table;
    const sets = [
      { name: 'main', ...geometry, seeds: ['a:1'], clusterId: '0'.repeat(32) },
      { name: 'west', firstUid: NEW_UID, lastUid: NEW_UID, seeds: ['b:1'], clusterId: '1'.repeat(32) },
    ];
    cluster.route = ({ strict }) => ({
      routing: tableToWire(cluster.table),
      sets: strict ? setMapToWire({ version: 1, home: 'main', sets }) : undefined,
    });
    await cluster.after(cluster.client.next(NEW_UID, { timeoutMs: 500 }), 500);
    expect(cluster.client.status().sets.map(({ name }) => name)).to.deep.equal(['main', 'west']);
  });

  it('serves a key after a strict route fetch if the node has a stale table without keys', async () => {
    const keySlots = { slotCount: 10, slotsPerSection: 10, secret: new Uint8Array(16) };
    const enabled = { ...tableOf(2, ['a:1', 'a:1']), geometry: cluster.table.geometry, keySlots };
    cluster.route = ({ strict }) => ({ routing: tableToWire(strict ? enabled : cluster.table) });
    expect(await cluster.after(cluster.client.key('orders').next(), 500)).to.equal(2n);
  });

  it('rejects the uid with INVALID_ARGUMENT once a node has confirmed the table', async () => {
    expect(await cluster.after(cluster.client.next(NEW_UID), 500)).to.include({ code: 'INVALID_ARGUMENT' });
  });

  it('fails with a retryable error while no node can confirm the table', async () => {
    cluster.route = ({ strict }) => ({ routing: tableToWire(cluster.table), unconfirmed: strict });
    const error = await cluster.after(cluster.client.next(NEW_UID, { timeoutMs: 500 }), 600);
    expect(error).to.include({ retryable: true, definite: true });
  });

  it('fails the item with a retryable error if route fetches fail, and serves the rest', async () => {
    cluster.isDown = true;
    const items = await cluster.after(cluster.client.nextMany([NEW_UID, 1n], { timeoutMs: 500 }), 600);
    expect(items).to.have.nested.property('[0].retryable', true);
    expect(items).to.have.property('1', 2n);
  });
});
