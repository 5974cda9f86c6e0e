import { once } from 'node:events';
import { connect } from 'node:http2';
import { expect } from 'chai';
import type { Message } from '../../../../src/raft/message.ts';
import { deliverRequest, deliverResponse, peerMethods } from '../../../../src/rpc/codec/peer.ts';
import { raftToWire } from '../../../../src/rpc/codec/raft.ts';
import { type Hello, Lane } from '../../../../src/rpc/gen/seqsvr/v1/raft.ts';
import { PREFIX_BYTES, writeMessage } from '../../../../src/rpc/message-reader.ts';
import { expectIdle } from '../../../harness/idle.ts';
import {
  append,
  CLUSTER_ID,
  heartbeat,
  helloFrame,
  helloOf,
  messagesFrame,
  nameOf,
  PeerFixture,
  uuidOf,
} from '../../../harness/fixtures/peer.ts';
import { untilTrue } from '../../../harness/until.ts';
import { FaultyProxy } from '../../../harness/network/faulty-proxy.ts';

describe('peer transport', () => {
  const fixture = new PeerFixture();
  afterEach(() => fixture.close());

  describe('handshake', () => {
    it('sends level notes to connected peers', async () => {
      const [one, two] = await fixture.pair();
      const notes = { number: 2, hold: { reason: 'a test week', sinceMs: 1_750_000_000_000 }, quietMs: 5 };
      one.transport.sendLevelNotes(notes);
      await untilTrue(() => two.levelNotes.length === 1);
      expect(two.levelNotes).to.deep.equal([[1, notes]]);
      expect([one.transport.isConnected(2), one.transport.isConnected(3)]).to.deep.equal([true, false]);
    });

    it('replies to a valid hello with a hello, and then accepts messages', async () => {
      const two = fixture.peer(2);
      const stream = fixture.rawStreamTo(await two.listen());
      stream.write(helloFrame());
      const [answer] = (await once(stream, 'data')) as [Buffer];
      expect(deliverResponse.verifyAndDecode(answer).answer).to.deep.equal({
        $case: 'hello',
        value: helloOf({
          nodeId: 2,
          nodeUuid: uuidOf(2),
          toNodeId: 1,
          toNodeUuid: uuidOf(1),
          name: nameOf(2),
          knownLevel: 3,
        }),
      });
      stream.write(messagesFrame(heartbeat(1, 2)));
      await untilTrue(() => two.received.length === 1);
      expect(two.transport.uuidOf(1)).to.equal(uuidOf(1));
    });

    const rows: readonly (readonly [string, Partial<Hello>, string, string])[] = [
      ['another cluster', { clusterId: 'd'.repeat(32) }, 'otherCluster', `this node belongs to cluster ${CLUSTER_ID}`],
      ['a wrong toNodeId', { toNodeId: 3 }, 'otherNode', 'this is node 2, the peer expects node 3'],
      ['a wrong toNodeUuid', { toNodeUuid: 'e'.repeat(32) }, 'otherNode', 'the peer expects eee'],
      ['a non-member', { nodeId: 9 }, 'unknownMember', 'node 9 is not a member'],
      ['a peer with the local node id', { nodeId: 2 }, 'unknownMember', 'node 2 is not the member'],
      [
        'a wire version that is too old',
        { wireVersion: 1, oldestWireVersion: 1 },
        'wireVersion',
        'versions 1 to 1 of the peer protocol, this node 2 to 2',
      ],
      ['a wire version that is too new', { wireVersion: 9, oldestWireVersion: 3 }, 'wireVersion', 'versions 3 to 9'],
      [
        'a wrong nodeUuid',
        { nodeUuid: 'e'.repeat(32) },
        'wrongUuid',
        'a wiped or replaced directory is not the old node',
      ],
      ['a hello without a lane', { lane: Lane.LANE_UNSPECIFIED }, 'badFrame', 'lane 0'],
      [
        'the snapshot lane on a deliver stream',
        { lane: Lane.LANE_SNAPSHOT },
        'badFrame',
        'lane 3 belongs to the other method',
      ],
      ['a malformed nodeUuid', { nodeUuid: 'x' }, 'badFrame', 'has invalid fields'],
    ];
    for (const [name, change, reason, why] of rows) {
      it(`refuses ${name}, counts the refusal, and ignores later messages`, async () => {
        const two = fixture.peer(2);
        two.knows(1, { nodeUuid: uuidOf(1) });
        const stream = fixture.rawStreamTo(await two.listen());
        stream.write(helloFrame(change));
        for (let count = 0; count < 5; count += 1) stream.write(messagesFrame(heartbeat(1, 2)));
        const [error] = (await once(stream, 'error')) as [Error];
        expect(error.message).to.contain(why);
        expect(two.received).to.deep.equal([]);
        const eventsOf = two
          .eventsOf('peerRefused')
          .map((event) => [event.reason, event.count, event.why.includes(why)]);
        expect(eventsOf, 'once for a stream, whatever it goes on to say').to.deep.equal([[reason, 1, true]]);
        expect(two.transport.counts.refused).to.include({ [reason]: 1 });
      });
    }

    it('accepts a peer with a newer wire version that still supports this one', async () => {
      const two = fixture.peer(2);
      const stream = fixture.rawStreamTo(await two.listen());
      stream.write(helloFrame({ wireVersion: 9 }));
      await once(stream, 'data');
    });

    it('emits one peerRefused for repeated refusals, and counts them all', async () => {
      const two = fixture.peer(2);
      const address = await two.listen();
      for (let count = 0; count < 4; count += 1) {
        const stream = fixture.rawStreamTo(address);
        stream.write(helloFrame({ nodeId: 9 }));
        await once(stream, 'error');
      }
      expect([two.eventsOf('peerRefused').length, two.transport.counts.refused.unknownMember]).to.deep.equal([1, 4]);
    });

    it('refuses a second nodeUuid for a node before the member table has the first', async () => {
      const two = fixture.peer(2);
      const address = await two.listen();
      const first = fixture.rawStreamTo(address);
      first.write(helloFrame());
      await once(first, 'data');
      const second = fixture.rawStreamTo(address);
      second.write(helloFrame({ nodeUuid: 'e'.repeat(32) }));
      await once(second, 'error');
      expect(two.transport.uuidOf(1)).to.equal(uuidOf(1));
    });

    it('refuses messages before the hello, an empty frame, and a second hello', async () => {
      const two = fixture.peer(2);
      const address = await two.listen();
      const empty = deliverRequest.encode({});
      for (const frames of [
        [messagesFrame(heartbeat(1, 2))],
        [empty],
        [helloFrame(), helloFrame(), messagesFrame(heartbeat(1, 2))],
      ]) {
        const stream = fixture.rawStreamTo(address);
        stream.on('data', () => undefined);
        for (const frame of frames) stream.write(frame);
        const [error] = (await once(stream, 'error')) as [Error];
        expect(error.message).to.match(
          /the first frame, and only the first, must be a hello|a frame that this version does not know/,
        );
      }
      expect(two.received).to.deep.equal([]);
    });

    it('ends a stream that sends no hello within 1,000 ms', async () => {
      const two = fixture.peer(2);
      const stream = fixture.rawStreamTo(await two.listen());
      const [error] = (await once(stream, 'error')) as [Error];
      expect(error.message).to.contain('no hello within 1000 ms');
      expect(two.eventsOf('peerRefused').map(({ nodeId, reason }) => [nodeId, reason])).to.deep.equal([[0, 'silent']]);
    });

    it('allows at most 64 streams that have not sent a hello', async () => {
      const two = fixture.peer(2);
      const address = await two.listen();
      const streams = Array.from({ length: 66 }, () => fixture.rawStreamTo(address));
      await untilTrue(() => two.transport.counts.refused.tooMany === 2);
      for (const stream of streams) stream.cancel();
    });

    it('drops messages with a wrong sender, a wrong receiver or no body, and delivers the rest', async () => {
      const two = fixture.peer(2);
      const stream = fixture.rawStreamTo(await two.listen());
      stream.on('data', () => undefined);
      stream.write(helloFrame());
      const bad = [
        raftToWire(heartbeat(3, 2)),
        raftToWire(heartbeat(1, 3)),
        { from: 1, to: 2, term: 1n, body: undefined },
      ];
      const value = { messages: [...bad, raftToWire(heartbeat(1, 2, 7))] };
      stream.write(deliverRequest.encode({ frame: { $case: 'messages', value } }));
      stream.write(messagesFrame(heartbeat(1, 2, 8)));
      await untilTrue(() => two.received.length === 2);
      expect(two.received.map(({ from, term }) => [from, term])).to.deep.equal([
        [1, 7],
        [1, 8],
      ]);
      expect(two.eventsOf('badMessage').map(({ why }) => why)).to.deep.equal([
        'node 1 sent a message in the name of node 3',
      ]);
      expect(two.transport.counts.badMessages).to.equal(3);
    });

    it('ends the older stream when a member opens a new one on the same lane', async () => {
      const two = fixture.peer(2);
      const address = await two.listen();
      const [first, second, other] = [
        fixture.rawStreamTo(address),
        fixture.rawStreamTo(address),
        fixture.rawStreamTo(address),
      ];
      first.write(helloFrame());
      await once(first, 'data');
      other.write(helloFrame({ lane: Lane.LANE_APPEND }));
      await once(other, 'data');
      second.write(helloFrame());
      const [[error]] = (await Promise.all([once(first, 'error'), once(second, 'data')])) as [[Error], unknown];
      expect(error.message).to.contain('has opened a newer stream');
      other.write(messagesFrame(append(1, 2)));
      second.write(messagesFrame(heartbeat(1, 2, 3)));
      await untilTrue(() => two.received.length === 2);
      expect(two.eventsOf('peerRefused'), 'nobody is to blame').to.deep.equal([]);
    });
  });

  describe('between two nodes', () => {
    it('carries messages both ways, each lane in order, entries whole', async () => {
      const [one, two] = await fixture.pair();
      const data = (at: number): Uint8Array => new Uint8Array(50_000).fill(at);
      const appends = Array.from({ length: 50 }, (_, at) => append(1, 2, data(at), at + 1));
      for (const message of appends) one.transport.send(message);
      const vote: Message = { type: 'vote', from: 2, to: 1, term: 9, lastIndex: 4, lastTerm: 3, isTransfer: true };
      two.transport.send(vote);
      await untilTrue(() => two.received.length === 50 && one.received.length === 1);
      expect(one.received).to.deep.equal([vote]);
      for (const [at, message] of two.received.entries()) {
        expect(
          message.type === 'append' && [
            message.previousIndex,
            message.entries[0]!.data.length,
            message.entries[0]!.data.at(-1),
          ],
        ).to.deep.equal([at, 50_000, at]);
      }
    });

    it('splits a large batch of appends into frames within the size limit, keeping the connection', async () => {
      const [one, two] = await fixture.pair();
      for (let index = 1; index <= 8; index += 1) one.transport.send(append(1, 2, new Uint8Array(1024 * 1024), index));
      one.transport.send(append(1, 2, new Uint8Array(5 * 1024 * 1024), 9));
      await untilTrue(() => two.received.length === 9 || one.eventsOf('peerDown').length > 0);
      expect(one.eventsOf('peerDown')).to.deep.equal([]);
      expect(two.received.map((message) => message.type === 'append' && message.previousIndex)).to.deep.equal([
        0, 1, 2, 3, 4, 5, 6, 7, 8,
      ]);
    });

    it('drops an oversized message with a peerDropped event, and delivers later messages', async () => {
      const [one, two] = await fixture.pair();
      one.transport.send(append(1, 2, new Uint8Array(9 * 1024 * 1024)));
      await untilTrue(() => one.unreachable.length === 1);
      expect(one.eventsOf('peerDropped')).to.deep.equal([
        { type: 'peerDropped', peerId: 2, lane: Lane.LANE_APPEND, why: 'tooLarge', count: 1 },
      ]);
      one.transport.send(append(1, 2));
      await untilTrue(() => two.received.length === 1);
    });

    it('counts no bad frame if a connection breaks in the middle of a frame', async () => {
      const two = fixture.peer(2, [1]);
      const session = connect(`http://${await two.listen()}`);
      fixture.opened(session);
      const headers = { ':method': 'POST', ':path': peerMethods.deliver.path, 'content-type': 'application/grpc' };
      const stream = session.request(headers);
      const [hello, messages] = [helloFrame(), messagesFrame(heartbeat(1, 2))].map((frame) =>
        writeMessage(frame, Buffer.alloc(PREFIX_BYTES + frame.length)),
      );
      stream.resume().end(Buffer.concat([hello!, messages!, messages!.subarray(0, -1)]));
      await once(stream, 'close');
      expect(two.received).to.have.length(1);
      expect(two.eventsOf('peerRefused')).to.deep.equal([]);
    });

    it('reconnects to a restarted peer, and emits peerDown once per lane', async () => {
      const one = fixture.peer(1, [2]);
      const two = fixture.peer(2, [1]);
      const address = await two.listen();
      one.dials(2, address);
      one.transport.start();
      await untilTrue(() => one.eventsOf('peerUp').length === 2);
      two.cut();
      await untilTrue(() => one.eventsOf('peerDown').length === 2);
      one.transport.send(heartbeat(1, 2, 1));
      const again = fixture.peer(2, [1]);
      await again.listen(address);
      await untilTrue(() => one.eventsOf('peerUp').length === 4);
      one.transport.send(heartbeat(1, 2, 2));
      await untilTrue(() => again.received.length > 0);
      expect(
        again.received.map(({ term }) => term),
        'what was sent into the void is gone',
      ).to.deep.equal([2]);
      expect(one.eventsOf('peerDown').length).to.equal(2);
    });

    it('reconnects if an accepted connection stays silent for 1,000 ms', async () => {
      const two = fixture.peer(2, [1]);
      const door = fixture.opened(await FaultyProxy.open({ swallowed: 2, target: await two.listen() }));
      const one = fixture.peer(1, [2]);
      one.dials(2, door.address);
      one.transport.start();
      await untilTrue(() => one.eventsOf('peerUp').length === 2);
      expect(one.eventsOf('peerDown').map(({ why }) => why)[0]).to.contain('no response for 1000 ms');
      one.transport.send(heartbeat(1, 2));
      await untilTrue(() => two.received.length === 1);
    });

    it('delivers nothing if the dialed address belongs to another node', async () => {
      const [one, three] = [fixture.peer(1, [2, 3]), fixture.peer(3, [1])];
      one.dials(2, await three.listen());
      one.transport.start();
      await untilTrue(() => one.eventsOf('peerDown').length >= 2);
      one.transport.send(heartbeat(1, 2));
      await untilTrue(() => three.transport.counts.refused.otherNode >= 4);
      expect([one.eventsOf('peerUp').length, three.received.length]).to.deep.equal([0, 0]);
    });

    it('sendCheckpoint delivers the applied index and state hash to the peer', async () => {
      const [one, two] = await fixture.pair();
      one.transport.sendCheckpoint({ appliedIndex: 7, stateHash: 'ab12' });
      await untilTrue(() => two.checkpoints.length === 1);
      expect(two.checkpoints).to.deep.equal([[1, { appliedIndex: 7, stateHash: 'ab12' }]]);
    });
  });

  describe('calls onUnreachable once per outage', () => {
    it('when there is no connection', async () => {
      const one = fixture.peer(1, [2]);
      one.transport.start();
      for (let count = 0; count < 10; count += 1) one.transport.send(append(1, 2));
      expect(one.unreachable, 'never from within send').to.deep.equal([]);
      await untilTrue(() => one.unreachable.length > 0);
      one.transport.send(append(1, 2));
      one.transport.send(heartbeat(1, 2));
      await untilTrue(() => one.transport.counts.dropped.down === 12);
      expect(one.unreachable).to.deep.equal([2]);
      expect(one.eventsOf('peerDropped').map(({ lane, why, count }) => [lane, why, count])).to.deep.equal([
        [Lane.LANE_APPEND, 'down', 10],
        [Lane.LANE_CONTROL, 'down', 1],
      ]);
    });

    it('when the stream breaks, and again when it breaks after one got through', async () => {
      const two = fixture.peer(2, [1]);
      const door = fixture.opened(await FaultyProxy.open({ swallowed: 0, target: await two.listen() }));
      const one = fixture.peer(1, [2]);
      one.dials(2, door.address);
      one.transport.start();
      for (let round = 1; round <= 2; round += 1) {
        await untilTrue(() => one.eventsOf('peerUp').length === 2 * round);
        one.transport.send(append(1, 2));
        await untilTrue(() => two.received.length === round);
        door.cut();
        await untilTrue(() => one.unreachable.length === round);
      }
    });

    // Checks Raft hazard 48.
    it('bounds the send queue when the peer does not read, and resets it for the next connection', async () => {
      const two = fixture.peer(2, [1]);
      const door = fixture.opened(await FaultyProxy.open({ swallowed: 0, target: await two.listen() }));
      const one = fixture.peer(1, [2]);
      one.dials(2, door.address);
      one.transport.start();
      await untilTrue(() => one.eventsOf('peerUp').length === 2);
      door.stopReading();
      const data = new Uint8Array(1024 * 1024);
      await untilTrue(() => {
        one.transport.send(append(1, 2, data));
        return one.transport.counts.dropped.full > 0;
      });
      expect(one.unreachable).to.deep.equal([2]);
      expect(one.eventsOf('peerSlow')).to.deep.equal([{ type: 'peerSlow', peerId: 2, lane: Lane.LANE_APPEND }]);

      door.cut();
      await untilTrue(() => one.eventsOf('peerUp').length === 4);
      expect(one.transport.underWay).to.include({ peerBytes: 0 });
      one.transport.send(append(1, 2, undefined, 7));
      await expectIdle(
        () => untilTrue(() => two.received.some((message) => message.type === 'append' && message.previousIndex === 6)),
        one.transport,
      );
    });

    it('for an unknown node id, and ignores sends after close()', async () => {
      const one = fixture.peer(1, [2]);
      one.transport.start();
      one.transport.send(append(1, 9));
      await untilTrue(() => one.unreachable.length === 1);
      expect(one.unreachable).to.deep.equal([9]);
      one.transport.close();
      one.transport.send(append(1, 9));
      one.transport.send(heartbeat(1, 2));
      expect(one.transport.counts.dropped.unknownPeer).to.equal(1);
    });
  });

  it('drops and reports the messages of one turn beyond 4,096', async () => {
    const [one, two] = await fixture.pair();
    for (let count = 0; count < 4_097; count++) one.transport.send(heartbeat(1, 2));
    await untilTrue(() => two.received.length >= 4_096);
    expect(one.eventsOf('peerDropped').map(({ why, count }) => [why, count])).to.deep.equal([['full', 1]]);
  });

  it('does not connect to a peer that answers with another data directory than the known one', async () => {
    const [one, two] = [fixture.peer(1, [1, 2]), fixture.peer(2, [1, 2])];
    one.dials(2, await two.listen());
    one.transport.start();
    // The hello is already on its way without a directory, so only the dialing side can notice.
    one.knows(2, { nodeUuid: uuidOf(9) });
    await untilTrue(() => one.eventsOf('peerRefused').length > 0);
    expect(one.eventsOf('peerRefused')[0]).to.include({ nodeId: 2, reason: 'wrongUuid' });
    expect(one.transport.isConnected(2)).to.equal(false);
  });
});
