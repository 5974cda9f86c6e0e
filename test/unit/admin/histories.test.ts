import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { inspectHistories } from '../../../src/admin/inspection.ts';
import { checkStop } from '../../../src/admin/stop-check.ts';
import type { RoutingTable } from '../../../src/model/routing.ts';
import { NO_SETS, type SetMap } from '../../../src/model/sets.ts';
import { ChannelPool, type Dialer } from '../../../src/rpc/client/channel-pool.ts';
import { setMapToWire, tableToWire, versionToWire } from '../../../src/rpc/codec/model.ts';
import type { GetStatusResponse } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { RouteServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { type CallTarget, misdirected } from '../../../src/rpc/misdirected.ts';
import { leaderAmong, viewOf } from '../../../src/admin/cluster-health.ts';
import { sampleOf } from '../../harness/fixtures/console.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const OWN = { clusterId: 'a'.repeat(32), foundingId: '1'.repeat(32) };
const REFOUNDED = { ...OWN, foundingId: '2'.repeat(32) };
const OTHER = { clusterId: 'b'.repeat(32), foundingId: '3'.repeat(32) };
const NAMES = ['s1', 's2', 's3', 'a1', 'a2'];

interface FakeNode {
  readonly table: RoutingTable | undefined;
  readonly sets?: SetMap;
  readonly status: GetStatusResponse;
}
type Nodes = Record<string, FakeNode | undefined>;

/** A host `s1` or `s1.far` runs the store s1, and `a1` an AllocSvr. The last store leads. */
function clusterOf(identity: Partial<RoutingTable>, hosts = NAMES, removed = ''): Nodes {
  const sample = sampleOf();
  const base = leaderAmong(sample.answers)!;
  const placed = (name: string) => hosts.filter((host) => host.startsWith(name)).map((host) => `${host}:1`);
  const uuidOf = (name: string) => `${identity.clusterId}${identity.foundingId}${name}`;
  const members = base.members.flatMap((one) =>
    placed(one.name).map((address) => ({ ...one, address, nodeUuid: uuidOf(one.name) })),
  );
  const allocs = base.allocs.flatMap((one) =>
    placed(one.id).map((address) => ({
      ...one,
      address,
      isRemoved: one.id === removed,
    })),
  );
  const runs = sample.table.runs.map((run) => ({ ...run, alloc: undefined }));
  const version = { generation: Number(identity.foundingId?.[0] ?? 9), value: 1 };
  const table = { ...sample.table, version, ...identity, stores: members, allocs, runs } as unknown as RoutingTable;
  const nodes = hosts.map((host) => {
    const status = sample.answers[NAMES.indexOf(host.slice(0, 2))]!.status!;
    const { name, role } = status;
    const raftRole = name === members.at(-1)?.name ? 'leader' : 'follower';
    const value = {
      ...role!.value,
      members,
      allocs,
      routingVersion: versionToWire(version),
      raftRole,
      nodeUuid: uuidOf(name),
    };
    return [host, { table, status: { ...status, clusterId: identity.clusterId, role: { ...role, value } } }];
  });
  return Object.fromEntries(nodes);
}

async function inspect(nodes: Nodes, endpoints: readonly string[]) {
  const tableRequests: string[] = [];
  const channel = ({ address, target }: { address: string; target: () => CallTarget }) => ({
    call: async (method: unknown) => {
      const node = nodes[address.slice(0, -2)];
      if (node === undefined) throw new SeqError('UNAVAILABLE', 'refused');
      const { cluster = node.status.clusterId } = target();
      if (cluster !== node.status.clusterId && !node.table?.formerClusterIds?.includes(cluster))
        throw misdirected('cluster', 'another cluster');
      if (method !== RouteServiceService.getRoute) return node.status;
      tableRequests.push(address);
      if (node.table === undefined) throw new SeqError('UNAVAILABLE', 'no table yet');
      return { routing: tableToWire(node.table), sets: node.sets && setMapToWire(node.sets) };
    },
  });
  const clock = new VirtualClock();
  const pool = new ChannelPool({ clock, wire: { channel } as unknown as Dialer });
  const addresses = endpoints.map((host) => `${host}:1`);
  const inspection = await inspectHistories(addresses, { pool, clock, timeoutMs: 5_000 });
  const canStop = (...names: string[]) =>
    checkStop(names, { ...inspection, arbiter: undefined, removed: new Set() }).canStop;
  return { split: inspection.split, view: viewOf(inspection), canStop, tableRequests };
}

describe('the search for two histories', () => {
  const own = clusterOf(OWN);
  const refounded = clusterOf(REFOUNDED, ['s1', 'a1']);
  const far = clusterOf(
    OTHER,
    NAMES.map((name) => `${name}.far`),
  );

  describe('after a restore', () => {
    const successor = { ...OWN, clusterId: 'd'.repeat(32), formerClusterIds: [OWN.clusterId] };
    const restored = clusterOf({ ...successor, version: { generation: 5, value: 1 } }, ['s1.new', 's2', 's3', 'a2']);

    for (const endpoints of [['s1', 's2'], ['s2', 's1'], ['s1']])
      it(`names the host of a replaced store, and not its replacement, from ${endpoints.join()}`, async () => {
        const { split, view, canStop } = await inspect({ s1: own['s1'], ...restored }, endpoints);
        expect(split?.strays).to.deep.equal([{ name: 's1', address: 's1:1' }]);
        expect(split?.problem).to.include('which a restore has replaced');
        expect(view).to.include({ health: 'degraded', clusterId: successor.clusterId });
        expect(view.next?.why).to.include('the stray one on s1 ');
        expect(canStop('s1')).to.equal(false);
      });

    it('calls the predecessor stray even if more of its stores run', async () => {
      const { split } = await inspect({ ...own, 's1.new': restored['s1.new'] }, ['s1', 's1.new']);
      expect(split?.strays.map(({ address }) => address)).to.have.members(NAMES.map((name) => `${name}:1`));
    });

    it('accepts an AllocSvr that has yet to join the restored cluster', async () => {
      expect((await inspect({ ...restored, a2: own['a2'] }, ['s2'])).split).to.equal(undefined);
    });
  });

  for (const [title, nodes, endpoints, strays] of [
    ['names a machine that founded again', refounded, ['s1', 's2', 's3'], ['s1', 'a1']],
    ['names a stray machine that is no endpoint', refounded, ['s2'], ['s1', 'a1']],
    ['names a stray machine if the endpoints are AllocSvrs', refounded, ['a1', 'a2'], ['s1', 'a1']],
    ['names a stray machine beside one leaderless store', { ...refounded, s3: undefined }, ['s1', 's2'], ['s1', 'a1']],
    ['names a stray store that has no AllocSvr', clusterOf(REFOUNDED, ['s1']), ['s1', 's2'], ['s1']],
    ['names a stray AllocSvr whose store has stopped', { ...refounded, s1: undefined }, ['a1', 's2'], ['a1']],
    ['names a machine with another id', clusterOf(OTHER, ['s1', 'a1']), ['s1', 's2'], ['s1', 'a1']],
    ['names an AllocSvr with another id', clusterOf(OTHER, ['s1.far', 'a2']), ['s2'], ['a2']],
    [
      'names a stray machine in a cluster without a founding id',
      { ...clusterOf({ clusterId: OWN.clusterId }), ...refounded },
      ['s1', 's2'],
      ['s1', 'a1'],
    ],
    ['names no stray between two equal clusters', far, ['s1', 's1.far'], []],
    [
      'names no stray if only an AllocSvr knows the older history',
      clusterOf(REFOUNDED, ['s1', 's2', 's3', 'a1']),
      ['s1', 'a2'],
      [],
    ],
    ['keeps a member that shares its name with a stray endpoint', clusterOf(OTHER, ['s1.far']), ['s1.far', 's2'], []],
  ] as const) {
    it(`${title}, in either order of the endpoints`, async () => {
      for (const order of [endpoints, endpoints.toReversed()]) {
        const { view, canStop } = await inspect({ ...own, ...nodes }, order);
        expect(view.health).to.equal('degraded');
        expect(view.problems[0])
          .to.include('2 histories')
          .and.include(title.includes('no stray') ? 'unclear' : 'Stray');
        expect(view.nodes.filter(({ state }) => state === 'stray').map(({ name }) => name)).to.deep.equal(strays);
        expect(NAMES.filter((name) => canStop(name))).to.deep.equal(strays);
        expect([canStop(...strays, 's2'), canStop('unknown')]).to.deep.equal([false, false]);
        expect(view.next?.command).to.include(strays.length > 0 ? `can-stop ${strays.join(' ')}` : '--endpoints');
      }
    });
  }

  const entries = [OWN, OTHER].map((identity, at) => ({
    ...identity,
    name: `set-${at}`,
    firstUid: BigInt(at),
    lastUid: BigInt(at),
    seeds: ['s1:1'],
  }));
  const sets = { ...NO_SETS, version: 1, home: 'set-0', sets: entries } as unknown as SetMap;
  const linked = Object.fromEntries(
    Object.entries({ ...own, ...far }).map(([host, node]) => [host, { ...node!, sets }]),
  );
  for (const [title, nodes, endpoints] of [
    ['a linked set', linked, ['s1', 's1.far']],
    ['a store that waits to join', { s1: { ...refounded['s1']!, table: undefined } }, ['s1', 's2']],
    [
      'a node that names no cluster in its table',
      { a1: { ...own['a1']!, table: clusterOf({})['a1']!.table } },
      ['a1', 's2'],
    ],
    ['a second address of a member', { alias: own['s1'] }, ['alias', 's2']],
    ['an endpoint that is down', {}, ['down', 's2']],
    [
      "another cluster at a removed AllocSvr's address",
      { ...clusterOf(OWN, NAMES, 'a1'), ...clusterOf(OTHER, ['a1']) },
      ['s2'],
    ],
  ] as const) {
    it(`accepts ${title}`, async () => {
      for (const order of [endpoints, endpoints.toReversed()])
        expect((await inspect({ ...own, ...nodes }, order)).split).to.equal(undefined);
    });
  }

  it('lets a single foreign store among the endpoints stop, but no voter of a replicated cluster', async () => {
    const pair = clusterOf(OWN, ['s1', 's2', 'a1']);
    const single = await inspect({ ...pair, ...clusterOf(OTHER, ['s3.far']) }, ['s3.far', 's1']);
    const voter = await inspect({ ...pair, 's3.far': far['s3.far'] }, ['s3.far', 's1']);
    expect([single.canStop('s3'), voter.canStop('s3')]).to.deep.equal([true, false]);
  });

  it('fetches a routing table only from the endpoints of a healthy cluster', async () => {
    const { tableRequests } = await inspect(own, ['s1', 's2']);
    expect(tableRequests).to.deep.equal(['s1:1', 's2:1']);
  });
});
