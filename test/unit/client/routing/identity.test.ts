import { expect } from 'chai';
import { SeqClient } from '../../../../src/client/client.ts';
import { MemorySeqServer, type SetMap } from '../../../../src/client/testing.ts';
import type { RoutingTable } from '../../../../src/model/routing.ts';
import { NO_FOUNDING_ID } from '../../../../src/model/sets.ts';
import { setMapToWire, tableToWire } from '../../../../src/rpc/codec/model.ts';
import { SkippingClock } from '../../../harness/skipping-clock.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const [OWN, OTHER, THIRD, FOUNDING] = ['a'.repeat(32), 'b'.repeat(32), 'c'.repeat(32), 'f'.repeat(32)];

describe('a client bound to a cluster id, with a node that ignores identity headers', () => {
  const own: RoutingTable = { ...tableOf(5, ['a:1']), clusterId: OWN, foundingId: FOUNDING };
  let cluster: ScriptedCluster;

  beforeEach(() => {
    cluster = new ScriptedCluster();
    cluster.table = own;
  });

  afterEach(() => cluster.client.close());

  for (const [what, routing] of Object.entries({
    'another cluster that is older': { ...tableOf(1, ['a:1'], 1), clusterId: OTHER },
    'another cluster that is newer': { ...tableOf(1, ['a:1'], 99), clusterId: OTHER },
    'a cluster recreated under the same id': { ...own, version: { generation: 99, value: 1 }, foundingId: OTHER },
    'a restore of a recreated cluster': {
      ...tableOf(1, ['a:1'], 99),
      clusterId: THIRD,
      formerClusterIds: [OWN],
      foundingId: OTHER,
    },
    'a node without a cluster id': { ...own, clusterId: undefined },
  })) {
    // Checks rule 34.
    it(`discards numbers that arrive with the table of ${what}`, async () => {
      cluster.script = [
        { seq: 1n, epoch: 5n, routing },
        { seq: 5_001n, epoch: 5n, routing: own },
      ];
      expect(await cluster.after(cluster.client.next(7), 1_000)).to.equal(5_001n);
      expect(cluster.client.status().routingVersion).to.deep.equal(own.version);
    });
  }

  // The lost cluster may have begun a generation after its snapshot, under a clock that was ahead of the restore's.
  for (const [what, generation] of Object.entries({ 'a lower': 8, 'the same': 9 })) {
    const lost: RoutingTable = { ...own, version: { generation: 9, value: 5 } };
    const restored = (address: string): RoutingTable => ({
      ...own,
      ...tableOf(1, [address], generation),
      clusterId: THIRD,
      formerClusterIds: [OWN],
    });

    it(`takes the table and the epochs of a restored cluster with ${what} generation, and never returns`, async () => {
      cluster.table = lost;
      cluster.script = [
        { seq: 1n, epoch: 5n, routing: lost },
        { seq: 101n, epoch: 1n, routing: restored('a:1') },
        { seq: 102n, epoch: 5n, routing: lost },
        { seq: 103n, epoch: 1n, routing: restored('a:1') },
      ];
      expect(await cluster.after(cluster.client.next(7), 1_000)).to.equal(1n);
      cluster.table = restored('a:1');
      for (const seq of [101n, 103n]) expect(await cluster.after(cluster.client.next(7), 1_000)).to.equal(seq);
      expect(cluster.client.status().routingVersion).to.deep.equal({ generation, value: 1 });
    });
  }

  it('ignores a set map that does not come with a table of the expected cluster', async () => {
    cluster.script = [{ seq: 1n, epoch: 5n }];
    await cluster.after(cluster.client.next(7), 100);
    const sets = setMapToWire({
      version: 9,
      home: 'x',
      sets: [{ name: 'x', firstUid: 500n, lastUid: 599n, seeds: ['x:1'], clusterId: OTHER }],
    });
    cluster.route = ({ routingVersion }) => ({
      sets,
      routing: routingVersion === undefined ? tableToWire(tableOf(1, ['a:1'], 1)) : undefined,
    });
    // Another cluster's reply does not show that the uid is invalid either.
    expect(await cluster.after(cluster.client.next(555), 1_000)).to.include({ code: 'UNAVAILABLE', definite: true });
    expect(cluster.client.status().sets.map(({ name }) => name)).to.not.include('x');
  });

  it('rejects a call with CLOSED immediately on close(), even if its node has left the table', async () => {
    cluster.table = { ...own, ...tableOf(5, ['b:1', 'a:1']) };
    cluster.script = ['lost', { seq: 1n, epoch: 6n, routing: { ...own, ...tableOf(6, ['a:1', 'a:1']) } }];
    const lost = cluster.client.next(7).catch((error: unknown) => error);
    await cluster.clock.elapse(100);
    expect(await cluster.after(cluster.client.next(107), 100)).to.equal(1n);
    void cluster.client.close();
    expect(await cluster.after(lost)).to.include({ code: 'CLOSED' });
    await cluster.clock.elapse(2_000);
  });

  // Checks rule 34.
  it('asks for the whole table until the node has sent it, and again on a new stream', async () => {
    cluster.script = [
      { seq: 1n, epoch: 5n, routing: own },
      { seq: 2n, epoch: 5n },
      'lost',
      { seq: 4n, epoch: 5n, routing: own },
    ];
    for (const seq of [1n, 2n, 4n]) expect(await cluster.after(cluster.client.next(7), 2_000)).to.equal(seq);
    expect(cluster.ops.map(({ frame }) => frame.routingVersion?.value ?? 0n)).to.deep.equal([0n, 5n, 5n, 0n]);
  });

  // Checks rule 34.
  it('discards the events of a watch that arrive with the table of another cluster', async () => {
    const watch = cluster.client.watch([{ counter: cluster.client.uid(7), after: 1 }]);
    const range = watch.next();
    await cluster.clock.elapse(20);
    cluster.watch.tell({ stable: 900n }, tableToWire({ ...own, clusterId: OTHER }));
    expect(await cluster.after(range, 600)).to.equal('pending');
    cluster.watch.tell({ stable: 3n }, tableToWire(own));
    expect((await range).value).to.include({ upTo: 3n });
    await watch.return?.(undefined);
  });
});

describe('a client with a set map', () => {
  const open: { close(): Promise<void> }[] = [];

  afterEach(async () => {
    for (const one of open.splice(0).reverse()) await one.close();
  });

  async function startSet(
    firstUid: bigint,
    clusterId: string,
    generation = 1,
    formerClusterIds: string[] = [],
  ): Promise<MemorySeqServer> {
    const server = await MemorySeqServer.start({ firstUid, lastUid: firstUid + 999n });
    server.setTable({ ...server.table, version: { generation, value: 1 }, clusterId, formerClusterIds });
    open.push(server);
    return server;
  }

  function mapOf(
    version: number,
    entries: readonly (readonly [MemorySeqServer, string])[],
    isConfirmed = true,
  ): SetMap {
    const sets = entries.map(([{ address, table }, clusterId], at) => {
      const { firstUid, lastUid } = table.geometry;
      return { name: `set-${at}`, firstUid, lastUid, seeds: [address], clusterId, isConfirmed };
    });
    return { version, home: 'set-0', sets };
  }

  async function connect({ address }: MemorySeqServer): Promise<SeqClient> {
    const client = await SeqClient.connect({
      endpoints: [address],
      clock: new SkippingClock(),
      retry: { baseMs: 1, maxMs: 5 },
    });
    open.push(client);
    return client;
  }

  // Checks rule 36.
  it('refuses another cluster at the seeds of a confirmed entry, but not of an unconfirmed one', async () => {
    const [home, stranger] = [await startSet(0n, OWN), await startSet(1_000n, THIRD)];
    const entries = [[home, OWN] as const, [stranger, OTHER] as const];
    home.setSets(mapOf(1, entries, false));
    expect(await (await connect(home)).next(1_005n)).to.equal(1n);
    home.setSets(mapOf(2, entries));
    expect(await (await connect(home)).next(1_005n).catch((error: unknown) => error)).to.include({
      code: 'UNAVAILABLE',
    });
    expect(stranger.lastSeqOf(1_005n)).to.equal(1n);
  });

  for (const foundingId of [FOUNDING, NO_FOUNDING_ID])
    it(`refuses a recreated set if the map has ${foundingId === FOUNDING ? 'its' : 'no'} old founding id`, async () => {
      const [home, wiped] = [await startSet(0n, OWN), await startSet(1_000n, OTHER)];
      wiped.setTable({ ...wiped.table, version: { generation: 2, value: 1 }, foundingId: THIRD });
      const map = mapOf(1, [
        [home, OWN],
        [wiped, OTHER],
      ]);
      home.setSets({ ...map, sets: map.sets.map((set) => (set.clusterId === OTHER ? { ...set, foundingId } : set)) });
      const error = await (await connect(home)).next(1_005n).catch((thrown: unknown) => thrown);
      expect(error).to.have.property('message').that.includes('bootstrapped again');
    });

  it('accepts any foundingId for an entry that an older seqctl wrote without that field', async () => {
    const [home, west] = [await startSet(0n, OWN), await startSet(1_000n, OTHER)];
    west.setTable({ ...west.table, version: { generation: 2, value: 1 }, foundingId: FOUNDING });
    home.setSets(
      mapOf(1, [
        [home, OWN],
        [west, OTHER],
      ]),
    );
    expect(await (await connect(home)).next(1_005n)).to.equal(1n);
  });

  it('follows a confirmed entry to a cluster that was not restored from the previous one', async () => {
    const [home, former, next] = [
      await startSet(0n, OWN),
      await startSet(1_000n, OTHER, 9),
      await startSet(1_000n, THIRD, 2),
    ];
    home.setSets(
      mapOf(1, [
        [home, OWN],
        [former, OTHER],
      ]),
    );
    const client = await connect(home);
    await client.next(1_005n);
    await former.close();
    next.setLastSeq(1_005n, 100n);
    home.setSets(
      mapOf(2, [
        [home, OWN],
        [next, THIRD],
      ]),
    );
    expect(await client.next(1_005n)).to.equal(101n);
  });

  it('finds its restored home set through the set map of another set', async () => {
    const [home, west, restored] = [
      await startSet(0n, OWN),
      await startSet(1_000n, OTHER),
      await startSet(0n, THIRD, 2, [OWN]),
    ];
    home.setSets(
      mapOf(1, [
        [home, OWN],
        [west, OTHER],
      ]),
    );
    const client = await connect(home);
    await client.next(5n);
    await home.close();
    restored.setLastSeq(5n, 100n);
    west.setSets(
      mapOf(2, [
        [restored, THIRD],
        [west, OTHER],
      ]),
    );
    expect(await client.next(5n)).to.equal(101n);
  });

  it('serves concurrent calls for a set that was added just after a uid was rejected', async () => {
    const [home, west] = [await startSet(0n, OWN), await startSet(1_000n, OTHER)];
    const client = await connect(home);
    expect(await client.next(1_005n).catch((error: unknown) => error)).to.include({ code: 'INVALID_ARGUMENT' });
    home.setSets(
      mapOf(1, [
        [home, OWN],
        [west, OTHER],
      ]),
    );
    expect(await Promise.all(Array.from({ length: 20 }, (_, at) => client.next(1_000 + at)))).to.deep.equal(
      Array(20).fill(1n),
    );
  });
});
