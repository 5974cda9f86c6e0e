import { expect } from 'chai';
import { DEFAULT_GEOMETRY } from '../../../../src/model/geometry.ts';
import { parseAllocId, toEpoch } from '../../../../src/model/ids.ts';
import type { RoutingTable } from '../../../../src/model/routing.ts';
import type { AllocMember, StoreMember, StoreStatus } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { type ClusterReport, misplacedNodesOf, viewOf, type NodeAnswer } from '../../../../src/admin/cluster-health.ts';

const STORES = [1, 2, 3].map((id) => ({ id, name: `store-${id}`, address: `s:${id}` }));
const ALLOCS = [1, 2].map((id) => ({ id: parseAllocId(`alloc-${id}`), address: `a:${id}`, zone: '' }));
const TABLE: RoutingTable = {
  version: { generation: 7, value: 3 },
  geometry: DEFAULT_GEOMETRY,
  allocs: ALLOCS,
  stores: STORES,
  runs: [{ sectionCount: 42_950, alloc: 0, epoch: toEpoch(1) }],
};

function member(one: Pick<StoreMember, 'id' | 'name' | 'address'>, change: Partial<StoreMember> = {}): StoreMember {
  const rest = {
    peerAddress: '',
    nodeUuid: 'u',
    isActive: true,
    role: 'voter',
    lag: 0n,
    wantsVote: false,
    replacesId: 0,
    matchIndex: 100n,
  };
  return { ...one, ...rest, ...change };
}

function store(id: number, change: Partial<StoreStatus> = {}): NodeAnswer {
  const value: StoreStatus = {
    nodeId: id,
    nodeUuid: 'u',
    raftRole: id === 1 ? 'leader' : 'follower',
    term: 4n,
    leaderId: 1,
    stateHash: '',
    lastIndex: 100n,
    commitIndex: 100n,
    appliedIndex: 99n,
    sectionCount: 42_950,
    unassignedCount: 0,
    allocs: ALLOCS.map((alloc) => ({ ...alloc, state: 'joined', sectionCount: 0, heardMsAgo: 5n })),
    members: STORES.map((one) => member(one, { matchIndex: one.id === 3 ? 90n : 100n })),
    firstIndex: 1n,
    standing: 'voter',
    peerAddress: '',
    address: `s:${id}`,
    dataBytes: 0n,
    diskFreeBytes: 0n,
    ...change,
  };
  return answer(`s:${id}`, { $case: 'store', value });
}

function alloc(id: number, change: { readonly isServing?: boolean } = {}): NodeAnswer {
  const value = {
    allocId: `alloc-${id}`,
    incarnation: '',
    isServing: true,
    leaseLeftMs: 1n,
    sectionCount: 5,
    plainCount: 0n,
    handedOutCount: 0n,
    residentUidCount: 0n,
    sections: [],
  };
  return answer(`a:${id}`, { $case: 'alloc', value: { ...value, ...change } });
}

function answer(address: string, role: NonNullable<NonNullable<NodeAnswer['status']>['role']>): NodeAnswer {
  return {
    address,
    error: '',
    status: { name: '', clusterId: 'c', version: '0.1.0', pid: 9, uptimeMs: 60_000n, role, alarms: [] },
  };
}

function silent(address: string): NodeAnswer {
  return { address, status: undefined, error: 'connection refused' };
}

describe('cluster view', () => {
  const all = [store(1), store(2), store(3), alloc(1), alloc(2)];
  const view = (...answers: NodeAnswer[]): ClusterReport => viewOf({ table: TABLE, answers });
  const without = (address: string): NodeAnswer[] =>
    all.map((one) => (one.address === address ? silent(address) : one));

  it('is healthy when all nodes respond, there is a leader and every section has an owner', () => {
    expect(view(...all)).to.deep.include({
      health: 'healthy',
      problems: [],
      clusterId: 'c',
      routingVersion: { generation: 7n, value: 3n },
    });
  });

  it('points at the firewall, and not at a start, for a node that the leader still hears', () => {
    const lease = { leaseMs: 3_000, driftPpm: 0, marginMs: 0, waitMs: 3_000 };
    for (const closed of [['a:1'], ['a:1', 'a:2'], ['s:2'], ['s:1']]) {
      const answers = [store(1, { lease }), ...all.slice(1)];
      const { next } = view(...answers.map((one) => (closed.includes(one.address) ? silent(one.address) : one)));
      expect(next?.why, closed.join()).to.include('firewall').and.not.include('start');
    }
  });

  it('stays healthy but warns about an absent, draining or drained AllocSvr, not a removed one', () => {
    const seen = (change: Partial<AllocMember>, own: NodeAnswer) => {
      const allocs = ALLOCS.map((one, at) => ({
        ...one,
        state: 'joined',
        sectionCount: 0,
        heardMsAgo: 5n,
        ...(at === 1 && change),
      }));
      const { health, nodes, warnings } = view(store(1, { allocs }), store(2), store(3), alloc(1), own);
      return [health, nodes.at(-1)?.condition, ...warnings.map((warning) => warning.split(':')[0])];
    };
    expect(seen({}, alloc(2))).to.deep.equal(['healthy', undefined]);
    expect(seen({ state: 'gone' }, silent('a:2'))).to.deep.equal([
      'healthy',
      'absent',
      'alloc-2 is absent',
      'no redundancy',
    ]);
    expect(seen({ state: 'gone' }, alloc(2))).to.deep.equal([
      'healthy',
      'drained',
      'alloc-2 is drained',
      'no redundancy',
    ]);
    expect(seen({ state: 'draining' }, alloc(2))).to.deep.equal([
      'healthy',
      'draining',
      'alloc-2 is draining',
      'no redundancy',
    ]);
    expect(seen({ state: 'gone', isRemoved: true }, silent('a:2'))).to.deep.equal([
      'healthy',
      'removed',
      'alloc-2 was removed, but is still listed',
    ]);
  });

  it('counts how many more nodes may fail, which is unknown without a leader', () => {
    expect(view(...all).redundancy).to.deep.equal({ stores: 1, allocs: 1 });
    expect(view(...without('s:3'))).to.deep.include({
      redundancy: { stores: 0, allocs: 1 },
      warnings: ['no redundancy: if one more store fails, the quorum is lost'],
    });
    expect(view(...without('s:1')).redundancy).to.equal(undefined);
  });

  it('has a line for each store, then each AllocSvr', () => {
    expect(
      view(...all).nodes.map(({ name, role, state, term, lag, sections }) => [name, role, state, term, lag, sections]),
    ).to.deep.equal([
      ['store-1', 'store', 'leader', 4n, 0n, undefined],
      ['store-2', 'store', 'follower', 4n, 0n, undefined],
      ['store-3', 'store', 'follower', 4n, 10n, undefined],
      ['alloc-1', 'alloc', 'serving', undefined, undefined, 5],
      ['alloc-2', 'alloc', 'serving', undefined, undefined, 5],
    ]);
  });

  for (const address of ['s:1', 's:2', 'a:2']) {
    it(`is degraded when ${address} is unreachable, and reports the error`, () => {
      const { health, problems } = view(...without(address));
      expect(health).to.equal('degraded');
      expect(problems.join()).to.include('connection refused');
    });
  }

  it('is degraded when two AllocSvrs advertise one address, unless one of them has stopped or is gone', () => {
    const viewWith = (state: string) => {
      const allocs = ALLOCS.map((each, at) => ({
        ...each,
        address: 'a:1',
        state: at === 0 ? 'joined' : state,
        sectionCount: 0,
        heardMsAgo: 5n,
      }));
      return view(store(1, { allocs }), store(2), store(3), alloc(1));
    };
    expect(viewWith('joined').health).to.equal('degraded');
    expect(viewWith('joined').problems.join()).to.include('alloc-1 and alloc-2 advertise the same address, a:1');
    expect(viewWith('draining').health).to.equal('healthy');
    expect(viewWith('gone').health).to.equal('healthy');
  });

  it('is degraded when there is no leader', () => {
    const { health, problems } = view(store(1, { raftRole: 'candidate' }), store(2), store(3), alloc(1), alloc(2));
    expect(health).to.equal('degraded');
    expect(problems.join()).to.include('no store leads');
  });

  it('is degraded when a section has no owner, or an AllocSvr no lease', () => {
    const { health, problems } = view(
      store(1, { unassignedCount: 3 }),
      store(2),
      store(3),
      alloc(1),
      alloc(2, { isServing: false }),
    );
    expect(health).to.equal('degraded');
    expect(problems).to.deep.equal(['3 of 42950 sections have no owner', 'alloc-2 holds no lease']);
  });

  it('is degraded while the arbiter is paused, and reports the start time and reason', () => {
    const { health, problems } = view(
      store(1, { pause: { reason: 'new switch', sinceUnixMs: 1_000n } }),
      ...all.slice(1),
    );
    expect(health).to.equal('degraded');
    expect(problems.join()).to.match(/paused since 1970-01-01T00:00:01.* \(new switch\)/);
  });

  it('is degraded with a single voter only after a forced recovery', () => {
    const members = [member(STORES[0]!), member(STORES[1]!, { role: 'learner' })];
    expect(view(store(1, { members, isRecovered: true }), store(2), alloc(1), alloc(2)).health).to.equal('degraded');
    expect(view(store(1, { members }), store(2), alloc(1), alloc(2)).health).to.equal('healthy');
    expect(view(store(1, { isRecovered: true }), ...all.slice(1)).health).to.equal('healthy');
  });

  const steps: readonly [string, NodeAnswer[], string | undefined][] = [
    ['nothing is wrong', [], undefined],
    [
      'a pause keeps sections without an owner',
      [store(1, { unassignedCount: 3, pause: { reason: '', sinceUnixMs: 0n } }), silent('a:1')],
      'seqctl arbiter resume',
    ],
    ['sections have no owner', [store(1, { unassignedCount: 3 })], 'seqctl arbiter status'],
    ['sections stay with a dead owner', [store(1, { expiredCount: 3 }), silent('a:1')], 'seqctl arbiter status'],
    [
      'a store is down',
      [store(1, { members: STORES.map((one) => member(one, { isActive: one.id !== 2 })) }), silent('s:2')],
      'seqsvr start --config FILE',
    ],
    [
      'no AllocSvr runs',
      [store(1, { unassignedCount: 3 }), silent('a:1'), silent('a:2')],
      'seqsvr start --config FILE',
    ],
    ['no store leads', [store(1, { raftRole: 'candidate' })], 'seqctl member list -o wide'],
    ['a store has lost its data', [store(2, { nodeUuid: 'v' })], 'seqctl member replace store-2'],
    ['an AllocSvr has no lease', [alloc(1, { isServing: false })], 'seqctl check network'],
  ];
  for (const [what, changed, command] of steps) {
    it(`suggests ${command ?? 'nothing'} when ${what}`, () => {
      expect(
        view(...all.map((one) => changed.find(({ address }) => address === one.address) ?? one)).next?.command,
      ).to.equal(command);
    });
  }

  describe('of stores that have lost their data', () => {
    const withoutState = { members: [], allocs: [], appliedIndex: 0n, leaderId: 0 };
    const LOSSES = {
      empty: { ...withoutState, nodeUuid: 'v', raftRole: 'empty', standing: 'joining', awaitsCreation: true },
      'empty and joining': { ...withoutState, nodeId: 70_000, raftRole: 'follower', standing: 'joining' },
      'an old copy': { ...withoutState, raftRole: 'quarantined', quarantine: { reason: 'old', sinceUnixMs: 5n } },
    };
    const newer = (id: number, highestCeiling: bigint): NodeAnswer =>
      store(id, { ...LOSSES['an old copy'], quarantine: { reason: 'forked', sinceUnixMs: 5n, highestCeiling } });
    const survivor = store(3, { raftRole: 'preCandidate', leaderId: 0 });

    for (const [what, loss] of Object.entries(LOSSES)) {
      it(`advises a forced recovery on the third store if two are ${what}`, () => {
        const { problems, next } = view(store(1, loss), store(2, loss), survivor);
        expect(problems[0]).to.equal('store-1 and store-2 have no data that the cluster can use, so it has no quorum');
        expect(next?.command).to.equal('seqsvr store recover --force-new-cluster --config FILE');
        expect(next?.why).to.include('on the machine of store-3');
      });

      it(`advises a restore if all are ${what}, and a start while a store that may have data is down`, () => {
        const commands = [
          [store(1, loss), store(2, loss), store(3, loss)],
          [store(1, loss), store(2, loss), silent('s:3')],
          [store(1, loss), silent('s:2'), survivor],
        ].map((answers) => view(...answers).next?.command);
        expect(commands).to.deep.equal([
          'seqctl snapshot restore FILE --bump auto',
          'seqsvr start --config FILE',
          'seqsvr start --config FILE',
        ]);
      });
    }

    it('says that a member has no data, whether or not it is ready to rejoin', () => {
      for (const loss of [LOSSES.empty, LOSSES['empty and joining']])
        expect(view(store(1), store(2, loss), ...all.slice(2)).problems.join()).to.match(/^store-2 has no data/);
    });

    // Checks rule 48.
    it('says first that numbers may repeat, unless a jump has passed the newer data', () => {
      const after = (liftedBy: bigint) => view(store(1, { liftedBy }), store(2), newer(3, 500n), alloc(1), alloc(2));
      expect(after(499n).problems[0]).to.match(/^numbers may repeat: store-3 .* 500$/);
      expect(after(499n).next?.command).to.equal('seqctl snapshot restore FILE --bump 500');
      expect(after(500n).problems).to.deep.equal(['store-3 is quarantined: forked']);
      expect(after(500n).next?.command).to.equal('seqctl member replace store-3');
    });

    it('names the largest bump of several stores, and lets the restore find one that is above the maximum', () => {
      const commands = [900n, 2n ** 60n].map((most) => view(newer(1, most), newer(2, 500n), survivor).next?.command);
      expect(commands).to.deep.equal(['900', 'auto'].map((bump) => `seqctl snapshot restore FILE --bump ${bump}`));
    });
  });

  it('is unavailable when no AllocSvr serves', () => {
    expect(view(store(1), store(2), store(3), silent('a:1'), alloc(2, { isServing: false })).health).to.equal(
      'unavailable',
    );
  });

  it('is unknown when no store answers while AllocSvrs serve', () => {
    const { health, nodes } = view(silent('s:1'), silent('s:2'), silent('s:3'), alloc(1), alloc(2));
    expect(health).to.equal('unknown');
    expect(nodes.map(({ name, state }) => `${name} ${state}`))
      .to.include('store-2 unreachable')
      .and.to.include('alloc-2 serving');
  });

  it('stays healthy when an unreachable AllocSvr is already marked as gone', () => {
    const [first, second] = ALLOCS.map((one) => ({ ...one, sectionCount: 0, heardMsAgo: -1n }));
    const allocs = [
      { ...first!, state: 'joined' },
      { ...second!, state: 'gone' },
    ];
    const { health, nodes } = view(store(1, { allocs }), store(2), store(3), alloc(1), silent('a:2'));
    expect(health).to.equal('healthy');
    expect(nodes.at(-1)).to.deep.include({ name: 'alloc-2', state: 'gone' });
  });

  it('computes lag from the leader with the higher term when two stores claim to lead', () => {
    const { nodes } = view(
      store(1),
      store(2, { raftRole: 'leader', term: 5n, lastIndex: 120n }),
      store(3),
      alloc(1),
      alloc(2),
    );
    expect(nodes.slice(0, 3).map(({ lag }) => lag)).to.deep.equal([20n, 0n, 30n]);
  });

  describe('with members that differ from the routing table', () => {
    const fourth = { id: 70_000, name: 'store-4', address: 's:4' };
    const withFourth = (change: Partial<StoreMember>): NodeAnswer[] =>
      [1, 2, 3].map((id) => store(id, { members: [...STORES.map((one) => member(one)), member(fourth, change)] }));

    it('lists a learner from the committed membership, and stays healthy', () => {
      const { health, nodes } = view(
        ...withFourth({ role: 'learner', matchIndex: 40n }),
        store(4, { nodeId: 70_000 }),
        alloc(1),
        alloc(2),
      );
      expect(nodes[3]).to.deep.include({ name: 'store-4', state: 'learner', lag: 60n });
      expect(health).to.equal('healthy');
    });

    it('is degraded by a quarantined store, reports the reason and ignores its member list', () => {
      const quarantine = { reason: 'the log has a hole', sinceUnixMs: 5n };
      const sick = store(2, {
        quarantine,
        raftRole: 'quarantined',
        standing: 'quarantined',
        members: [],
        appliedIndex: 0n,
      });
      const { health, nodes, problems } = view(store(1), sick, store(3), alloc(1), alloc(2));
      expect(health).to.equal('degraded');
      expect(problems).to.deep.equal(['store-2 is quarantined: the log has a hole']);
      expect(nodes[1]).to.deep.include({ name: 'store-2', state: 'quarantined' });
      const { nodes: leaderless } = view(sick, store(1, { raftRole: 'follower' }), store(3), alloc(1), alloc(2));
      expect(leaderless).to.have.length(5);
    });

    it('is degraded when a member responds with a different nodeUuid', () => {
      const { problems } = view(store(1), store(2, { nodeUuid: 'v' }), store(3), alloc(1), alloc(2));
      expect(problems.join()).to.include('store-2 answers with another data directory');
      expect(problems.join()).to.include('expected node 2 with directory u, found node 2 with directory v');
    });

    const moved = (node: NodeAnswer, name: string, address: string): NodeAnswer => ({
      ...node,
      address,
      status: { ...node.status!, name },
    });
    const swapped = [
      moved(store(1), 'store-1', 's:1'),
      moved(store(3), 'store-3', 's:2'),
      moved(store(2), 'store-2', 's:3'),
    ];

    it('names the expected and the found node after a swap, and does not advise a replacement', () => {
      const { problems, next, nodes } = view(
        ...swapped,
        moved(alloc(2), 'alloc-2', 'a:1'),
        moved(alloc(1), 'alloc-1', 'a:2'),
      );
      expect(problems.map((problem) => problem.split(': ')[0])).to.deep.equal([
        'expected store-2 at s:2, found store-3',
        'expected store-3 at s:3, found store-2',
        'expected alloc-1 at a:1, found alloc-2',
        'expected alloc-2 at a:2, found alloc-1',
      ]);
      expect(nodes[3]).to.include({ name: 'alloc-1', state: 'replaced', foundName: 'alloc-2' });
      expect(next?.why).to.equal('to run store-2 at s:2, instead of store-3');
    });

    it('takes the found name from a certificate for another host', () => {
      const rejected = { ...silent('s:2'), certified: { name: 'store-3', isFor: () => false } };
      expect(view(store(1), rejected).problems.join()).to.include('expected store-2 at s:2, found store-3');
      expect(misplacedNodesOf([rejected])).to.deep.equal(['at s:2, found store-3, which is set up for another host']);
    });

    it('advises a restore for lost data if no leader could replace a member', () => {
      const { next } = view(store(1, { raftRole: 'candidate' }), silent('s:2'), silent('s:3'));
      expect(next?.why).to.include('snapshot restore').and.not.to.include('member config');
    });

    it('finds swapped stores without a routing table', () => {
      expect(misplacedNodesOf(swapped))
        .to.have.length(2)
        .and.deep.equal(view(...swapped, alloc(1), alloc(2)).problems);
    });

    it('lists joining and removed stores, and stays healthy', () => {
      const joiner = store(4, { standing: 'joining', members: [] });
      const removed = answer('s:5', { $case: 'store', value: { ...statusOf(store(5)), standing: 'removed' } });
      const { health, nodes } = view(...all.slice(0, 3), joiner, removed, alloc(1), alloc(2));
      expect(nodes.slice(3, 5).map(({ state, address }) => [state, address])).to.deep.equal([
        ['joining', 's:4'],
        ['removed', 's:5'],
      ]);
      expect(health).to.equal('healthy');
    });
  });
});

function statusOf({ status }: NodeAnswer): StoreStatus {
  if (status?.role?.$case !== 'store') throw new Error('no store');
  return status.role.value;
}
