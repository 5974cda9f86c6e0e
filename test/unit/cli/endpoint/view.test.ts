import { expect } from 'chai';
import { endpointRow } from '../../../../src/cli/endpoint/command.ts';
import type { StoreStatus } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import type { NodeAnswer } from '../../../../src/admin/cluster-health.ts';

const STORE: StoreStatus = {
  nodeId: 1,
  nodeUuid: 'u',
  raftRole: 'follower',
  term: 4n,
  leaderId: 2,
  stateHash: 'h',
  lastIndex: 1_100n,
  commitIndex: 1_100n,
  appliedIndex: 1_099n,
  sectionCount: 7,
  unassignedCount: 0,
  allocs: [],
  members: [],
  firstIndex: 101n,
  standing: 'voter',
  peerAddress: '',
  address: 's:1',
  dataBytes: 3_500_000n,
  diskFreeBytes: 9_000_000n,
};

function store(change: Partial<StoreStatus> = {}): NodeAnswer {
  return answer({ $case: 'store', value: { ...STORE, ...change } });
}

function alloc(isServing: boolean, clusterId = 'c'): NodeAnswer {
  const value = {
    allocId: 'a',
    incarnation: '',
    isServing,
    leaseLeftMs: 5n,
    sectionCount: 7,
    plainCount: 0n,
    handedOutCount: 0n,
    residentUidCount: 0n,
    sections: [],
  };
  return answer({ $case: 'alloc', value }, clusterId);
}

function answer(role: NonNullable<NodeAnswer['status']>['role'], clusterId = 'c'): NodeAnswer {
  return {
    address: 'h:1',
    error: '',
    status: { name: 'n', clusterId, version: '0.1.0', pid: 9, uptimeMs: 60_000n, role, alarms: [] },
  };
}

describe('endpointRow', () => {
  const rows: readonly [string, NodeAnswer, string, RegExp][] = [
    ['a store with a leader', store(), 'healthy', /^$/],
    ['a store without a leader', store({ leaderId: 0 }), 'degraded', /no leader/],
    ['a store with a large apply backlog', store({ appliedIndex: 99n }), 'degraded', /apply 1001 committed/],
    [
      'a quarantined store',
      store({ quarantine: { reason: 'torn', sinceUnixMs: 1n }, standing: 'quarantined' }),
      'unavailable',
      /quarantined: torn/,
    ],
    ['a store that waits to be added', store({ standing: 'joining', leaderId: 0 }), 'unavailable', /member add/],
    ['a store that was removed', store({ standing: 'removed' }), 'unavailable', /removed/],
    ['an AllocSvr with a lease', alloc(true), 'healthy', /^$/],
    ['an AllocSvr without a lease', alloc(false), 'unavailable', /no lease/],
    ['an AllocSvr that never registered', alloc(false, ''), 'unavailable', /not registered/],
    ['a node without a role', answer(undefined), 'unknown', /does not report its role/],
    [
      'a node that refuses the connection',
      { address: 'h:1', status: undefined, error: 'any text', code: 'UNAVAILABLE', connectionFault: 'refused' },
      'unavailable',
      /any text/,
    ],
    [
      'a running node whose error quotes a refused connection',
      { address: 'h:1', status: undefined, error: 'h:2: connect ECONNREFUSED', code: 'UNAVAILABLE' },
      'unknown',
      /ECONNREFUSED/,
    ],
    [
      'a node that times out',
      { address: 'h:1', status: undefined, error: 'no answer', code: 'TIMEOUT' },
      'unknown',
      /no answer/,
    ],
    [
      'a node that returns PERMISSION_DENIED',
      { address: 'h:1', status: undefined, error: 'denied', code: 'PERMISSION_DENIED' },
      'unknown',
      /denied/,
    ],
  ];
  for (const [what, said, health, reason] of rows) {
    it(`reports ${what} as ${health}`, () => {
      const line = endpointRow(said, 1.6);
      expect(line).to.include({ endpoint: 'h:1', health, tookMs: 2 });
      expect(line.reason).to.match(reason);
    });
  }

  it("reports log length and known disk sizes, and shows 'quarantined' instead of the Raft role", () => {
    expect(endpointRow(store(), 0)).to.include({
      logEntries: 1_000n,
      state: 'follower',
      dataBytes: 3_500_000n,
      diskFreeBytes: 9_000_000n,
    });
    expect(endpointRow(store({ dataBytes: 0n, diskFreeBytes: 0n }), 0), 'an earlier version').not.to.have.any.keys(
      'dataBytes',
      'diskFreeBytes',
    );
    expect(endpointRow(store({ firstIndex: 0n, standing: 'quarantined' }), 0)).to.include({
      logEntries: 0n,
      state: 'quarantined',
    });
  });
});
