import { createHash } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { expect } from 'chai';
import type { MessageOf } from '../../../../src/raft/message.ts';
import { type Offer, offerToWire, snapshotRequest, snapshotResponse } from '../../../../src/rpc/codec/peer.ts';
import { Lane, type SnapshotResponse } from '../../../../src/rpc/gen/seqsvr/v1/raft.ts';
import type { Transport } from '../../../../src/rpc/transport.ts';
import { CHUNK_BYTES_MAX } from '../../../../src/store/peer/snapshot-receiver.ts';
import { SnapshotSender } from '../../../../src/store/peer/snapshot-sender.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { bytesOf, helloOf, type Peer, PeerFixture, snapshotOf, uuidOf } from '../../../harness/fixtures/peer.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { untilTrue } from '../../../harness/until.ts';
import { FaultyProxy } from '../../../harness/network/faulty-proxy.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

/** Five chunks, the last one short. */
const DATA = bytesOf(4 * CHUNK_BYTES_MAX + 12_345);
const CHUNK_COUNT = 5;
/** Frame 1 is the hello, 2 the offer, 3 the first chunk. */
const chunksAfter = (frame: number): number => CHUNK_COUNT - Math.max(0, frame - 2);
const message = (data: Uint8Array = DATA, index = 90): MessageOf<'snapshot'> => ({
  type: 'snapshot',
  from: 1,
  to: 2,
  term: 7,
  snapshot: snapshotOf(data, index),
});

describe('snapshots between peers', function () {
  this.timeout(30_000);
  const fixture = new PeerFixture();
  afterEach(() => fixture.close());

  /** Node 1, which dials node 2 through a door. */
  async function pair() {
    const two = fixture.peer(2, [1, 2]);
    const address = await two.listen();
    const door = fixture.opened(await FaultyProxy.open({ swallowed: 0, target: address }));
    const one = sender(door.address);
    return { one, two, door, address };
  }

  function sender(address: string): Peer {
    const one = fixture.peer(1, [1, 2]);
    one.dials(2, address);
    one.transport.start();
    return one;
  }

  /** Expects that a failed transfer left nothing behind, and that the next one succeeds. */
  async function expectRecovery(one: Peer, two: Peer): Promise<void> {
    await expectIdle(one.transport, two.transport);
    const goodTransfer = async (): Promise<void> => {
      one.transport.send(message());
      await untilTrue(() => one.snapshotsSent.at(-1)?.[1] === true);
    };
    await expectIdle(goodTransfer, one.transport, two.transport);
  }

  function expectWhole(two: Peer, sent = message()): void {
    expect(two.received.length).to.equal(1);
    const { snapshot, ...envelope } = two.received[0] as MessageOf<'snapshot'>;
    expect(envelope).to.deep.equal({ type: 'snapshot', from: 1, to: 2, term: 7 });
    expect([snapshot.index, snapshot.term, snapshot.confState]).to.deep.equal([
      sent.snapshot.index,
      sent.snapshot.term,
      sent.snapshot.confState,
    ]);
    expect(Buffer.compare(snapshot.data, sent.snapshot.data)).to.equal(0);
  }

  it('arrive intact with their configuration, and the sender reports success', async () => {
    const { one, two } = await pair();
    one.transport.send(message());
    expect(one.snapshotsSent).to.deep.equal([]);
    await untilTrue(() => one.snapshotsSent.length === 1);
    expect(one.snapshotsSent).to.deep.equal([[2, true]]);
    expectWhole(two);
    expect(two.eventsOf('snapshotReceived')).to.deep.equal([
      { type: 'snapshotReceived', peerId: 1, index: 90, totalBytes: DATA.length },
    ]);
    expect(one.eventsOf('snapshotSent').map(({ attemptCount }) => attemptCount)).to.deep.equal([1]);
  });

  it('arrive when they are empty', async () => {
    const { one, two } = await pair();
    one.transport.send(message(new Uint8Array()));
    await untilTrue(() => one.snapshotsSent.length === 1);
    expectWhole(two, message(new Uint8Array()));
  });

  it('arrive intact if they exceed the limit of bytes in flight', async () => {
    const { one, two } = await pair();
    const large = message(bytesOf(40 * CHUNK_BYTES_MAX));
    one.transport.send(large);
    await untilTrue(() => one.snapshotsSent.length === 1);
    expectWhole(two, large);
  });

  for (let frame = 1; frame <= 2 + CHUNK_COUNT; frame += 1) {
    // Checks Raft hazard 39.
    it(`resume after the connection breaks at frame ${frame}`, async () => {
      const { one, two, door } = await pair();
      let chunksAgain = 0;
      two.onSnapshotFrame = (count, stream) => {
        if (stream === 2 && count > 2) chunksAgain += 1;
        if (stream === 1 && count === frame) door.cut();
      };
      one.transport.send(message());
      await untilTrue(() => one.snapshotsSent.length === 1);
      expect(one.snapshotsSent).to.deep.equal([[2, true]]);
      expectWhole(two);
      expect(chunksAgain, 'no chunk that was taken is sent again').to.be.at.most(chunksAfter(frame));
      expect(one.eventsOf('snapshotSent')[0]?.attemptCount).to.equal(2);
    });

    // Checks Raft hazard 39.
    it(`restart after the receiver dies at frame ${frame}`, async () => {
      const { one, two, door } = await pair();
      const again = fixture.peer(2, [1, 2]);
      const address = await again.listen();
      two.onSnapshotFrame = (count) => {
        if (count !== frame) return;
        door.target = address;
        door.cut();
        two.close();
      };
      one.transport.send(message());
      await untilTrue(() => one.snapshotsSent.length === 1);
      const hadAll = frame === 2 + CHUNK_COUNT;
      expectWhole(again);
      expect(two.received.length, 'a dying receiver installs it whole or not at all').to.equal(hadAll ? 1 : 0);
    });

    // Checks Raft hazard 39.
    it(`resume after the sender dies at frame ${frame}`, async () => {
      const { one, two, address } = await pair();
      let isDead = false;
      let chunksAgain = 0;
      two.onSnapshotFrame = (count, stream) => {
        if (stream === 2 && count > 2) chunksAgain += 1;
        if (stream !== 1 || count !== frame) return;
        isDead = true;
        one.close();
      };
      one.transport.send(message());
      await untilTrue(() => isDead);
      const again = sender(address);
      again.transport.send(message());
      await untilTrue(() => again.snapshotsSent.length === 1);
      expect(one.snapshotsSent, 'a closed transport reports nothing').to.deep.equal([]);
      // The dead one's last bytes may still have come in: then it was whole, and this is a transfer of its own.
      const wasWhole = two.received.length === 2;
      if (wasWhole) two.received.shift();
      else expect(chunksAgain).to.be.at.most(chunksAfter(frame));
      expectWhole(two);
    });
  }

  it('are superseded by a newer snapshot during the transfer', async () => {
    const { one, two, door } = await pair();
    two.onSnapshotFrame = (count) => {
      if (count === 4 && one.eventsOf('snapshotSending').length === 1)
        one.transport.send(message(DATA.slice(0, 700_000), 95));
    };
    one.transport.send(message());
    await untilTrue(() => one.snapshotsSent.length > 0);
    expectWhole(two, message(DATA.slice(0, 700_000), 95));
    expect(one.snapshotsSent).to.deep.equal([[2, true]]);
    expect(door.acceptedCount).to.be.greaterThan(3);
  });

  it('are reported as failed if the receiver refuses the nodeUuid of the sender', async () => {
    const { one, two } = await pair();
    two.knows(1, { nodeUuid: 'e'.repeat(32) });
    two.transport.refresh();
    one.transport.send(message());
    await untilTrue(() => one.snapshotsSent.length === 1);
    expect(one.snapshotsSent).to.deep.equal([[2, false]]);
    expect(one.eventsOf('snapshotFailed')[0]?.why).to.contain('a wiped or replaced directory');
    expect(two.received).to.deep.equal([]);
    two.knows(1, { nodeUuid: uuidOf(1) });
    await expectRecovery(one, two);
  });

  it('fail after 20 attempts if the peer is unreachable', async () => {
    const one = sender('127.0.0.1:1');
    one.transport.send(message());
    await untilTrue(() => one.snapshotsSent.length === 1);
    expect(one.snapshotsSent).to.deep.equal([[2, false]]);
    expect(one.eventsOf('snapshotFailed')[0]?.attemptCount).to.equal(20);
    const two = fixture.peer(2, [1, 2]);
    one.dials(2, await two.listen());
    one.transport.refresh();
    await expectRecovery(one, two);
  });

  it('fail for an unknown node id', async () => {
    const one = sender('127.0.0.1:1');
    one.transport.send({ ...message(), to: 9 });
    await untilTrue(() => one.snapshotsSent.length === 1);
    expect(one.snapshotsSent).to.deep.equal([[9, false]]);
    await expectIdle(one.transport);
  });

  it('are aborted and discarded if the sender is removed during the transfer', async () => {
    const { one, two } = await pair();
    two.dials(1, await one.listen());
    two.transport.start();
    two.onSnapshotFrame = (count) => {
      if (count !== 4) return;
      two.members = [{ id: 2, peerAddress: '', nodeUuid: undefined }];
      two.removed.add(uuidOf(1));
      two.transport.refresh();
    };
    one.transport.send(message());
    await untilTrue(() => one.removedBy.length > 0);
    expect(two.received).to.deep.equal([]);
    await expectIdle(one.transport, two.transport);
  });

  describe('from a raw stream', () => {
    const offer: Offer = {
      term: 7,
      at: { index: 90, term: 4 },
      confState: snapshotOf(DATA).confState,
      totalBytes: DATA.length,
      sha256: createHash('sha256').update(DATA).digest(),
      transferId: 'a'.repeat(32),
    };
    const helloFrame = snapshotRequest.encode({
      frame: { $case: 'hello', value: helloOf({ lane: Lane.LANE_SNAPSHOT }) },
    });
    const offerFrame = (change: Partial<Offer> = {}): Buffer =>
      snapshotRequest.encode({ frame: { $case: 'offer', value: offerToWire({ ...offer, ...change }) } });
    const chunkFrame = (
      at: number,
      data = Buffer.from(DATA.subarray(at * CHUNK_BYTES_MAX, (at + 1) * CHUNK_BYTES_MAX)),
    ): Buffer =>
      snapshotRequest.encode({ frame: { $case: 'chunk', value: { offsetBytes: BigInt(at * CHUNK_BYTES_MAX), data } } });
    const flipped = (bytes: Buffer, at: number) => {
      const copy = Buffer.from(bytes);
      copy[at] = (copy[at] ?? 0) ^ 4;
      return copy;
    };
    const chunks = (count: number): Buffer[] => Array.from({ length: count }, (_, at) => chunkFrame(at));
    const wrongData = flipped(Buffer.from(DATA.subarray(0, CHUNK_BYTES_MAX)), 100_000);

    const rows: readonly (readonly [string, readonly Buffer[], string])[] = [
      [
        'a chunk with a flipped byte',
        [helloFrame, offerFrame(), ...chunks(2), flipped(chunkFrame(2), 200_000)],
        'with checksum',
      ],
      [
        'a byte that was flipped before it was sent',
        [helloFrame, offerFrame(), chunkFrame(0, wrongData), ...chunks(5).slice(1)],
        'does not have the sha256',
      ],
      ['half a frame', [helloFrame, offerFrame(), chunkFrame(0).subarray(0, 1_000)], 'checksum'],
      [
        'a chunk that comes twice',
        [helloFrame, offerFrame(), chunkFrame(0), chunkFrame(0)],
        'a chunk at byte 0, the next one is at 262144',
      ],
      ['a chunk too early', [helloFrame, offerFrame(), chunkFrame(1)], 'a chunk at byte 262144, the next one is at 0'],
      [
        'a chunk before the offer',
        [helloFrame, chunkFrame(0)],
        'the second frame, and only the second, must be an offer',
      ],
      [
        'a second offer',
        [helloFrame, offerFrame(), offerFrame()],
        'the second frame, and only the second, must be an offer',
      ],
      ['an empty chunk', [helloFrame, offerFrame(), chunkFrame(0, Buffer.alloc(0))], '1 to 262144 bytes, got 0'],
      [
        'a chunk too large',
        [helloFrame, offerFrame(), chunkFrame(0, Buffer.alloc(262_145))],
        '1 to 262144 bytes, got 262145',
      ],
      [
        'more than was offered',
        [helloFrame, offerFrame({ totalBytes: 10 }), chunkFrame(0)],
        'a chunk up to byte 262144 of a snapshot of 10',
      ],
      ['a snapshot too large', [helloFrame, offerFrame({ totalBytes: 2 ** 40 })], `at most ${512 * 1024 * 1024} bytes`],
    ];
    for (const [name, frames, why] of rows) {
      it(`refuses ${name}, counts the refusal, and discards the partial snapshot`, async () => {
        const two = fixture.peer(2, [1, 2]);
        const address = await two.listen();
        const stream = fixture.rawStreamTo(address, 'installSnapshot');
        stream.on('data', () => undefined);
        for (const frame of frames) stream.write(frame);
        const [error] = (await once(stream, 'error')) as [Error];
        expect(error.message).to.contain(why);
        expect(two.received).to.deep.equal([]);
        expect(
          two.eventsOf('snapshotRefused').map((event) => [event.peerId, event.count, event.why.includes(why)]),
        ).to.deep.equal([[1, 1, true]]);
        expect(two.transport.counts.snapshotsRefused).to.equal(1);
        await expectIdle(two.transport);
        expect(await receivedBytesOf(address), 'it begins anew').to.equal(0n);
      });
    }

    it('does not deliver a completed snapshot again when its offer is repeated', async () => {
      const two = fixture.peer(2, [1, 2]);
      const address = await two.listen();
      const first = fixture.rawStreamTo(address, 'installSnapshot');
      first.on('data', () => undefined);
      for (const frame of [helloFrame, offerFrame(), ...chunks(5)]) first.write(frame);
      await untilTrue(() => two.received.length === 1);
      expect(await receivedBytesOf(address)).to.equal(BigInt(DATA.length));
      expect(two.received.length).to.equal(1);
    });

    it("continues a transfer after a hello with the sender's id but a wrong nodeUuid", async () => {
      const two = fixture.peer(2, [1, 2]);
      const address = await two.listen();
      const first = fixture.rawStreamTo(address, 'installSnapshot');
      first.on('data', () => undefined);
      for (const frame of [helloFrame, offerFrame(), ...chunks(2)]) first.write(frame);
      await untilTrue(() => two.transport.uuidOf(1) !== undefined);
      const liar = fixture.rawStreamTo(address, 'installSnapshot');
      const lie = helloOf({ lane: Lane.LANE_SNAPSHOT, nodeUuid: 'e'.repeat(32) });
      liar.write(snapshotRequest.encode({ frame: { $case: 'hello', value: lie } }));
      await once(liar, 'error');
      for (const frame of chunks(5).slice(2)) first.write(frame);
      await untilTrue(() => two.received.length === 1);
    });

    /** What the answer to an offer of the same snapshot says. */
    async function receivedBytesOf(address: string): Promise<bigint | undefined> {
      const stream = fixture.rawStreamTo(address, 'installSnapshot');
      stream.write(helloFrame);
      await once(stream, 'data');
      stream.write(offerFrame());
      const [bytes] = (await once(stream, 'data')) as [Buffer];
      const { answer } = snapshotResponse.verifyAndDecode(bytes);
      return answer?.$case === 'progress' ? answer.value.receivedBytes : undefined;
    }
  });
});

describe('SnapshotSender', () => {
  const HELLO = { $case: 'hello', value: helloOf() } as const;
  const progress = (receivedBytes: bigint, isComplete: boolean) =>
    ({ $case: 'progress', value: { receivedBytes, isComplete } }) as const;
  let clock: VirtualClock;
  let sender: SnapshotSender;
  let address: string;
  let streams: (EventEmitter & { readonly address: string; isCancelled: boolean })[];
  let outcomes: boolean[];

  function reply(...answers: readonly SnapshotResponse['answer'][]): void {
    for (const answer of answers) streams.at(-1)!.emit('data', snapshotResponse.encode({ answer }));
  }

  async function expectSuccessOnSecondStream(): Promise<void> {
    await clock.elapse(500);
    expect(streams.map(({ isCancelled }) => isCancelled)).to.deep.equal([true, false]);
    expect(outcomes).to.deep.equal([]);
    reply(HELLO, progress(0n, false), progress(100n, true));
    expect(outcomes).to.deep.equal([true]);
  }

  beforeEach(async () => {
    [clock, address, streams, outcomes] = [new VirtualClock(), 'old:1', [], []];
    const ignore = (): void => undefined;
    const channel = (options: { readonly address: string }) => {
      const cancel = (): boolean => (stream.isCancelled = true);
      const stream = Object.assign(new EventEmitter(), {
        address: options.address,
        isCancelled: false,
        write: () => true,
        cancel,
      });
      streams.push(stream);
      return { duplexStream: () => stream, close: ignore };
    };
    sender = new SnapshotSender({
      peerId: 2,
      address: () => address,
      hello: helloOf,
      onHello: ignore,
      onRemoved: ignore,
      onSent: (ok) => outcomes.push(ok),
      clock,
      wire: { channel } as unknown as Transport,
      random: new SeededRandom(1),
      observe: ignore,
    });
    sender.send(message(bytesOf(100)));
    await clock.elapse(1);
  });
  afterEach(() => sender.close());

  it('continues at the new address of a peer that has moved', async () => {
    reply(HELLO);
    address = 'new:1';
    sender.redial();
    await expectSuccessOnSecondStream();
    expect(streams.map((stream) => stream.address)).to.deep.equal(['old:1', 'new:1']);
  });

  it('reconnects if the peer is silent for five seconds', async () => {
    reply(HELLO, progress(0n, false));
    await clock.elapse(4_999);
    expect(streams[0]?.isCancelled).to.equal(false);
    await expectSuccessOnSecondStream();
  });

  it('waits longer for progress on the stream after a stalled one', async () => {
    reply(HELLO);
    await clock.elapse(5_500);
    reply(HELLO);
    await clock.elapse(9_000);
    reply(progress(100n, true));
    expect([outcomes, streams.length]).to.deep.equal([[true], 2]);
  });

  for (const [what, answers] of [
    ['reports more bytes than the snapshot has', [HELLO, progress(101n, false)]],
    ['reports completion too early', [HELLO, progress(50n, true)]],
    ['reports fewer bytes than before', [HELLO, progress(50n, false), progress(40n, false)]],
    ['replies without a hello', [progress(100n, true)]],
    ['sends an unknown reply', [HELLO, undefined]],
  ] as const) {
    it(`reconnects if the peer ${what}`, async () => {
      reply(...answers);
      await expectSuccessOnSecondStream();
    });
  }
});
