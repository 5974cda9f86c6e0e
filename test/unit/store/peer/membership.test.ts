import { once } from 'node:events';
import { expect } from 'chai';
import { deliverResponse } from '../../../../src/rpc/codec/peer.ts';
import { Lane } from '../../../../src/rpc/gen/seqsvr/v1/raft.ts';
import {
  append,
  heartbeat,
  helloFrame,
  messagesFrame,
  type Peer,
  PeerFixture,
  uuidOf,
} from '../../../harness/fixtures/peer.ts';
import { untilTrue } from '../../../harness/until.ts';

describe('PeerTransport, membership changes', () => {
  const fixture = new PeerFixture();
  afterEach(() => fixture.close());

  function removes(peer: Peer, id: number): void {
    peer.members = peer.members.filter((member) => member.id !== id);
    peer.removed.add(uuidOf(id));
    peer.transport.refresh();
  }

  // Checks Raft hazard 9.
  it('notifies a removed node when it connects, and that node stops dialing its peers', async () => {
    const [one, two] = [fixture.peer(1, [2, 3]), fixture.peer(2, [3])];
    two.removed.add(uuidOf(1));
    one.dials(2, await two.listen());
    one.transport.start();
    await untilTrue(() => one.removedBy.length > 0);
    expect(one.removedBy).to.deep.equal([2]);
    expect(one.eventsOf('removedFromCluster')).to.deep.equal([{ type: 'removedFromCluster', by: 2 }]);
    expect(two.transport.counts.refused.removed).to.be.greaterThan(0);
    // Nobody is dialed any more: what is sent now is for nobody.
    one.transport.send(append(1, 3));
    await untilTrue(() => one.unreachable.includes(3));
    expect(one.transport.counts.dropped.unknownPeer).to.equal(1);
  });

  it('notifies and disconnects a node that is removed while it is connected', async () => {
    const [one, two] = await fixture.pair();
    removes(two, 1);
    await untilTrue(() => one.removedBy.length > 0);
    expect(one.removedBy).to.deep.equal([2]);
    two.transport.send(heartbeat(2, 1));
    expect(two.transport.counts.dropped.unknownPeer).to.equal(1);
  });

  it('refuses a node as a non-member if there is no record of its removal', async () => {
    const two = fixture.peer(2, [3]);
    const stream = fixture.rawStreamTo(await two.listen());
    stream.write(helloFrame());
    const [error] = (await once(stream, 'error')) as [Error];
    expect(error.message).to.contain('node 1 is not a member');
  });

  it('is not removed by a peer with an unexpected node id or nodeUuid', async () => {
    for (const uuid of [undefined, 'e'.repeat(32)]) {
      const [one, two] = [fixture.peer(1, [2]), fixture.peer(2, [], uuid === undefined ? {} : { uuid })];
      two.removed.add(uuidOf(1));
      one.knows(2, { nodeUuid: uuidOf(2) });
      if (uuid === undefined) one.members = [{ id: 3, peerAddress: await two.listen(), nodeUuid: undefined }];
      else one.dials(2, await two.listen());
      one.transport.start();
      await untilTrue(() => one.eventsOf('peerDown').length > 0);
      expect(one.removedBy).to.deep.equal([]);
    }
  });

  // Checks Raft hazard 29.
  it('closes the stream of a member whose data directory was replaced', async () => {
    const two = fixture.peer(2);
    const stream = fixture.rawStreamTo(await two.listen());
    stream.write(helloFrame());
    await once(stream, 'data');
    two.transport.refresh();
    stream.write(messagesFrame(heartbeat(1, 2)));
    await untilTrue(() => two.received.length === 1);
    two.knows(1, { nodeUuid: 'e'.repeat(32) });
    two.transport.refresh();
    const [error] = (await once(stream, 'error')) as [Error];
    expect(error.message).to.contain('a wiped or replaced directory is not the old node');
    stream.write(messagesFrame(heartbeat(1, 2)));
    expect(two.received.length).to.equal(1);
  });

  it('disconnects from a peer whose nodeUuid no longer matches the member table', async () => {
    const [one, two] = await fixture.pair();
    one.knows(2, { nodeUuid: 'e'.repeat(32) });
    one.transport.refresh();
    one.transport.send(heartbeat(1, 2));
    await untilTrue(() => two.transport.counts.refused.otherNode > 0 && one.transport.counts.dropped.down > 0);
    expect(two.received).to.deep.equal([]);
  });

  it('refresh dials new members and changed addresses, and keeps the other connections', async () => {
    const [one, two] = await fixture.pair();
    const three = fixture.peer(3, [1, 2, 3]);
    one.members = [...one.members, { id: 3, peerAddress: await three.listen(), nodeUuid: uuidOf(3) }];
    one.transport.refresh();
    await untilTrue(() => one.eventsOf('peerUp').length === 4);
    one.transport.send(heartbeat(1, 2));
    await untilTrue(() => two.received.length === 1);
    expect(one.eventsOf('peerDown'), 'the links to node 2 are the same').to.deep.equal([]);

    const moved = fixture.peer(3, [1, 2, 3]);
    one.dials(3, await moved.listen());
    one.transport.refresh();
    await untilTrue(() => one.eventsOf('peerUp').length === 6);
    one.transport.send(heartbeat(1, 3));
    await untilTrue(() => moved.received.length === 1);
    expect(three.received).to.deep.equal([]);
  });

  it('asks for members only after rejecting an unknown peer', async () => {
    const [one, two] = await fixture.pair();
    const queriesAfterNextCall = async (): Promise<number> => {
      const { length } = one.received;
      two.transport.queryMembers();
      two.transport.send(heartbeat(2, 1));
      await untilTrue(() => one.received.length > length);
      return one.queryCount;
    };
    const greet = async (nodeId: number, outcome: 'data' | 'error'): Promise<void> => {
      const stream = fixture.rawStreamTo(one.members[1]!.peerAddress, 'installSnapshot');
      stream.write(helloFrame({ nodeId, lane: Lane.LANE_SNAPSHOT }));
      await once(stream, outcome);
    };
    expect(await queriesAfterNextCall()).to.equal(0);
    await greet(9, 'error');
    expect([await queriesAfterNextCall(), await queriesAfterNextCall()]).to.deep.equal([1, 1]);
  });

  describe('a node that joins', () => {
    const JOINER = 70_007;
    const uuid = 'f'.repeat(32);

    async function joining(): Promise<readonly [Peer, string]> {
      const joiningMember = fixture.peer(JOINER, [1, 2], { uuid });
      joiningMember.isJoining = true;
      const address = await joiningMember.listen();
      joiningMember.transport.start();
      return [joiningMember, address];
    }

    it('accepts and dials back an unconfigured leader that sends the correct toNodeUuid', async () => {
      const [joiningMember, address] = await joining();
      const leader = fixture.peer(4, [JOINER], { peerAddress: '' });
      const leaderAddress = await leader.listen();
      const known = fixture.peer(4, [4, JOINER], { peerAddress: leaderAddress });
      leader.cut();
      await known.listen(leaderAddress);
      known.knows(JOINER, { nodeUuid: uuid, peerAddress: address });
      known.transport.start();
      await untilTrue(() => known.eventsOf('peerUp').length === 2 && joiningMember.eventsOf('peerUp').length === 2);
      known.transport.send(heartbeat(4, JOINER));
      await untilTrue(() => joiningMember.received.length === 1);
      joiningMember.transport.send({ type: 'heartbeatReply', from: JOINER, to: 4, term: 1, readRound: 0 });
      await untilTrue(() => known.received.length === 1);
    });

    it('refuses an unconfigured peer that sends no toNodeUuid', async () => {
      const [, address] = await joining();
      const stream = fixture.rawStreamTo(address);
      stream.write(helloFrame({ nodeId: 9, nodeUuid: uuidOf(9), toNodeId: JOINER }));
      const [error] = (await once(stream, 'error')) as [Error];
      expect(error.message).to.contain('node 9 is not a member');
    });

    it('accepts a configured peer that sends no toNodeUuid', async () => {
      const [joiningMember, address] = await joining();
      const stream = fixture.rawStreamTo(address);
      stream.write(helloFrame({ toNodeId: JOINER }));
      const [answer] = (await once(stream, 'data')) as [Buffer];
      expect(deliverResponse.verifyAndDecode(answer).answer?.$case).to.equal('hello');
      stream.write(messagesFrame(heartbeat(1, JOINER)));
      await untilTrue(() => joiningMember.received.length === 1);
    });

    it('accepts 64 unconfigured peers, and refuses the next one', async () => {
      const [joiningMember, address] = await joining();
      const strangerOf = (id: number): Buffer =>
        helloFrame({
          nodeId: id,
          nodeUuid: String(id).padStart(32, '0'),
          toNodeId: JOINER,
          toNodeUuid: uuid,
          lane: Lane.LANE_CONTROL,
          peerAddress: '',
        });
      for (let id = 1_000; id < 1_064; id += 1) {
        const stream = fixture.rawStreamTo(address);
        stream.write(strangerOf(id));
        await once(stream, 'data');
      }
      const last = fixture.rawStreamTo(address);
      last.write(strangerOf(1_064));
      const [error] = (await once(last, 'error')) as [Error];
      expect(error.message).to.contain('knows 64 others already');
      expect(joiningMember.transport.counts.refused.tooMany).to.equal(1);
    });

    it('disconnects and forgets non-members once it has joined', async () => {
      const [joiningMember, address] = await joining();
      const stream = fixture.rawStreamTo(address);
      stream.write(helloFrame({ nodeId: 9, nodeUuid: uuidOf(9), toNodeId: JOINER, toNodeUuid: uuid }));
      await once(stream, 'data');
      expect(joiningMember.transport.uuidOf(9)).to.equal(uuidOf(9));
      joiningMember.isJoining = false;
      joiningMember.transport.refresh();
      const [error] = (await once(stream, 'error')) as [Error];
      expect(error.message).to.contain('node 9 is not a member');
      expect(joiningMember.transport.uuidOf(9)).to.equal(undefined);
    });
  });
});
