import { expect } from 'chai';
import type { PeerInfo } from '../../../../src/rpc/auth/authenticator.ts';
import { type Hello, Lane } from '../../../../src/rpc/gen/seqsvr/v1/raft.ts';
import { Handshake, type PeerMember, type PeerDecision } from '../../../../src/store/peer/handshake.ts';

const CLUSTER_ID = 'c'.repeat(32);
const OWN_UUID = '1'.repeat(32);
const UUID_OF_2 = '2'.repeat(32);
const OTHER_UUID = 'e'.repeat(32);

describe('Handshake', () => {
  it('accepts a member whose nodeUuid matches the member table', () => {
    expect(judged(memberWith(UUID_OF_2))).to.equal('accepted');
  });

  // Checks Raft hazard 29.
  it('rejects a known node with a different data directory, such as a wiped one', () => {
    expect(judged(memberWith(OTHER_UUID))).to.equal('wrongUuid');
  });

  it('pins the first accepted nodeUuid of a member while the table has none', () => {
    const handshake = memberWith(undefined);
    expect(judged(handshake)).to.equal('accepted');
    handshake.accept(hello());
    expect(judged(handshake, { nodeUuid: OTHER_UUID })).to.equal('wrongUuid');
    expect(judged(handshake)).to.equal('accepted');
  });

  it('rejects a hello with a wrong clusterId, toNodeId or toNodeUuid', () => {
    const handshake = memberWith(UUID_OF_2);
    expect(judged(handshake, { clusterId: 'd'.repeat(32) })).to.equal('otherCluster');
    expect(judged(handshake, { toNodeId: 3 })).to.equal('otherNode');
    expect(judged(handshake, { toNodeUuid: OTHER_UUID })).to.equal('otherNode');
  });

  for (const [why, certified, said, decision] of [
    ['its own certificate', 's2', {}, 'accepted'],
    ['the certificate of another store', 's3', {}, 'otherName'],
    ['the certificate and name of another store', 's3', { name: 's3' }, 'otherName'],
    ['a certificate without a principal', undefined, {}, 'otherName'],
  ] as const) {
    it(`${decision === 'accepted' ? 'accepts' : 'refuses'} a hello from a peer that presents ${why}`, () => {
      const principal = certified && ({ role: 'store', name: certified } as const);
      expect(judged(memberWith(UUID_OF_2), said, { principal })).to.equal(decision);
    });
  }

  it('rejects a peer that is too old for the cluster level with oldProgram', () => {
    const handshake = memberWith(UUID_OF_2, 4);
    const decision = handshake.validateHello(hello());
    expect(decision).to.deep.include({ type: 'refused', reason: 'oldProgram' });
    expect(decision.type === 'refused' && decision.error.message).to.include(
      'the cluster has risen to level 4, and s2 knows levels up to 3',
    );
    expect(judged(handshake, { knownLevel: 4 })).to.equal('accepted');
    expect(judged(memberWith(UUID_OF_2, 0))).to.equal('accepted');
  });

  it('rejects a peer that does not support level 3, even in a cluster below it', () => {
    for (const knownLevel of [undefined, 2]) {
      const decision = memberWith(UUID_OF_2, 0).validateHello(hello({ knownLevel }));
      expect(decision.type === 'refused' && decision.error.message).to.include('s2 is too old to run beside');
    }
  });

  it('accepts a removal notice only from the dialed peer and only for its own data directory', () => {
    const notice = { clusterId: CLUSTER_ID, nodeId: 2, nodeUuid: UUID_OF_2, removedUuid: OWN_UUID };
    const check = (change: object) => () => memberWith(UUID_OF_2).checkRemoved({ ...notice, ...change }, 2);
    expect(check({})).not.to.throw();
    for (const change of [
      { clusterId: 'd'.repeat(32) },
      { nodeId: 3 },
      { nodeUuid: OTHER_UUID },
      { removedUuid: OTHER_UUID },
    ])
      expect(check(change)).to.throw('it is not the dialed peer or names another directory');
  });
});

describe("a peer's member table", () => {
  const added = { id: 4, name: 's4', nodeUuid: '4'.repeat(32), peerAddress: 's4:7200' };
  const itsHello = { nodeId: 4, name: 's4', nodeUuid: added.nodeUuid, toNodeUuid: OWN_UUID };
  const tableAt = (value: number, members = [added]) => ({ version: { generation: 1, value }, members });

  it('admits a member that the local table lacks if its nodeUuid and clusterId match', () => {
    const handshake = memberWith(UUID_OF_2);
    expect(judged(handshake, itsHello)).to.equal('unknownMember');
    handshake.learn(tableAt(6));
    const changes = [{}, { nodeUuid: '5'.repeat(32) }, { clusterId: '5'.repeat(32) }, { nodeId: 5 }];
    expect(changes.map((change) => judged(handshake, { ...itsHello, ...change }))).to.deep.equal([
      'accepted',
      'wrongUuid',
      'otherCluster',
      'unknownMember',
    ]);
    expect([...handshake.targets().keys()]).to.deep.equal([2, 4]);
  });

  it('is ignored once the local table has reached its version', () => {
    const version = { generation: 1, value: 5 };
    const handshake = memberWith(UUID_OF_2, 0, version);
    handshake.learn(tableAt(6));
    version.value = 6;
    expect(judged(handshake, itsHello)).to.equal('unknownMember');
  });

  it('does not bring back a member that a newer table lacks', () => {
    const handshake = memberWith(UUID_OF_2);
    for (const table of [tableAt(6), tableAt(7, []), tableAt(6)]) handshake.learn(table);
    expect(judged(handshake, itsHello)).to.equal('unknownMember');
  });

  it('is rejected if it is too long or has an invalid member', () => {
    const invalid = [{ id: 0 }, { nodeUuid: '' }, { peerAddress: '' }, { name: 'n'.repeat(257) }].map((change) => [
      { ...added, ...change },
    ]);
    for (const members of [...invalid, Array.from({ length: 65 }, () => added)])
      expect(() => memberWith(UUID_OF_2).learn(tableAt(6, members))).to.throw('a member table must have');
  });
});

function memberWith(nodeUuid: string | undefined, level = 0, version = { generation: 1, value: 5 }): Handshake {
  const peers: readonly PeerMember[] = [{ id: 2, name: 's2', peerAddress: 's2:7200', nodeUuid }];
  return new Handshake({
    identity: { clusterId: CLUSTER_ID, nodeId: 1, nodeUuid: OWN_UUID },
    self: { name: 's1', address: 's1:7100', peerAddress: 's1:7200' },
    peers: () => peers,
    memberTable: () => ({ version, members: [] }),
    isRemoved: () => false,
    isJoining: () => false,
    knownLevel: 4,
    level: () => level,
  });
}

/** Why not, or that it is. */
function judged(handshake: Handshake, said: Partial<Hello> = {}, farEnd?: PeerInfo): string {
  const decision: PeerDecision = handshake.validateHello(hello(said), { farEnd });
  return decision.type === 'refused' ? decision.reason : decision.type;
}

function hello(said: Partial<Hello> = {}): Hello {
  return {
    clusterId: CLUSTER_ID,
    nodeId: 2,
    nodeUuid: UUID_OF_2,
    toNodeId: 1,
    toNodeUuid: OWN_UUID,
    wireVersion: 2,
    oldestWireVersion: 2,
    lane: Lane.LANE_CONTROL,
    name: 's2',
    address: 's2:7100',
    peerAddress: 's2:7200',
    knownLevel: 3,
    ...said,
  };
}
