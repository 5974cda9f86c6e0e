import type { Clock } from '../../base/clock.ts';
import type { Observer } from '../../base/observer.ts';
import type { Random } from '../../base/random.ts';
import type { UnderWay } from '../../base/under-way.ts';
import type { RaftTransport } from '../../raft/driver/ports.ts';
import type { Message } from '../../raft/message.ts';
import type { NodeId } from '../../raft/types.ts';
import { versionToWire } from '../../rpc/codec/model.ts';
import { type Hello, Lane, type Removed } from '../../rpc/gen/seqsvr/v1/raft.ts';
import type { Handlers, Service } from '../../rpc/server/service.ts';
import type { Transport } from '../../rpc/transport.ts';
import type { LevelNotes } from '../cluster-level.ts';
import type { StoreEvent } from '../events.ts';
import { Handshake, type HandshakeOptions, type MemberTable, type PeerIdentity, type PeerMember } from './handshake.ts';
import { InboundStreams } from './inbound.ts';
import { type PeerCheckpoint, levelNotesToWire, MessageHandler } from './message-handler.ts';
import { OutboundStream } from './outbound.ts';
import { SnapshotReceiver } from './snapshot-receiver.ts';
import { SnapshotSender } from './snapshot-sender.ts';
import { type PeerCounts, PeerStats } from './stats.ts';

export interface PeerTransportOptions extends HandshakeOptions {
  /** Receives each valid message from an accepted peer. Snapshots arrive complete and verified. */
  readonly receive: (message: Message) => void;
  /** Called when a member's hello is accepted. `uuidOf` knows the member from then on. */
  readonly onHello: () => void;
  /** Receives a peer's state hash. */
  readonly onCheckpoint: (from: NodeId, checkpoint: PeerCheckpoint) => void;
  /** Receives a peer's notes on the cluster level. */
  readonly onLevelNotes: (from: NodeId, notes: LevelNotes) => void;
  /** Called when appends may have been lost, and not again until one is sent. Never called from within `send`. */
  readonly onUnreachable: (id: NodeId) => void;
  /** Reports the outcome of the latest snapshot for this peer. Never called from within `send`. */
  readonly onSnapshotSent: (id: NodeId, ok: boolean) => void;
  /** Called once when a member reports that this node was removed. The transport then stops dialing. */
  readonly onRemoved: (by: NodeId) => void;
  readonly clock: Clock;
  readonly wire?: Transport | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
}

interface PeerStreams {
  readonly control: OutboundStream;
  readonly append: OutboundStream;
}

interface Peer {
  target: PeerMember;
  streams: PeerStreams;
  readonly snapshots: SnapshotSender;
}

/**
 * Carries Raft messages between StoreSvrs. Appends and snapshots have their own streams, so a large one never delays a
 * heartbeat. Every stream starts with a handshake (handshake.ts).
 */
export class PeerTransport implements RaftTransport {
  readonly #options: PeerTransportOptions;
  readonly #stats: PeerStats;
  readonly #handshake: Handshake;
  readonly #receiver: SnapshotReceiver;
  readonly #inbound: InboundStreams;
  readonly #peers = new Map<NodeId, Peer>();
  #state: 'idle' | 'running' | 'removed' | 'closed' = 'idle';
  /** How many unknown peers had been rejected at the last query for members. */
  #unknownCountAtQuery = 0;

  constructor(options: PeerTransportOptions) {
    this.#options = options;
    const { identity, clock, observe } = options;
    const { nodeId } = identity;
    const stats = new PeerStats(options);
    this.#stats = stats;
    this.#handshake = new Handshake(options);
    this.#receiver = new SnapshotReceiver({ nodeId, receive: options.receive, observe, clock });
    const messageHandler = new MessageHandler({
      ...options,
      nodeId,
      receiver: this.#receiver,
      stats,
      onMemberQuery: (from) => this.#onMemberQuery(from),
      onMemberTable: (table) => this.#onMemberTable(table),
    });
    this.#inbound = new InboundStreams({
      handshake: this.#handshake,
      messageHandler,
      stats,
      clock,
      onAccepted: ({ nodeId }) => this.#onAccepted(nodeId),
    });
  }

  /** Starts dialing the peers. */
  start(): void {
    if (this.#state !== 'idle') return;
    this.#state = 'running';
    this.#redial();
  }

  /**
   * Applies a membership change: dials new or moved peers, disconnects removed ones and revalidates inbound streams.
   */
  refresh(): void {
    this.#handshake.refresh();
    this.#redial();
    this.#inbound.refresh();
  }

  send(message: Message): void {
    if (this.#state === 'closed') return;
    const peer = this.#peers.get(message.to);
    if (peer === undefined) return this.#cannotSend(message);
    if (message.type === 'snapshot') peer.snapshots.send(message);
    else if (message.type === 'append' || message.type === 'appendReply') peer.streams.append.send(message);
    else peer.streams.control.send(message);
  }

  /** Sends a checkpoint to all connected peers, best effort. */
  sendCheckpoint({ appliedIndex, stateHash }: PeerCheckpoint): void {
    const value = { appliedIndex: BigInt(appliedIndex), stateHash };
    for (const { streams } of this.#peers.values()) streams.control.sendFrame({ $case: 'checkpoint', value });
  }

  /** Sends the notes to all connected peers, best effort. */
  sendLevelNotes(notes: LevelNotes): void {
    const value = levelNotesToWire(notes);
    for (const { streams } of this.#peers.values()) streams.control.sendFrame({ $case: 'levelNote', value });
  }

  /**
   * Asks the peers for their member tables if an unknown peer was rejected since the last call. A rejected member keeps
   * dialing, so a lost query or reply is repeated.
   */
  queryMembers(): void {
    const unknownCount = this.counts.refused.unknownMember;
    if (unknownCount === this.#unknownCountAtQuery) return;
    this.#unknownCountAtQuery = unknownCount;
    for (const { streams } of this.#peers.values()) streams.control.sendFrame({ $case: 'memberQuery', value: {} });
  }

  /** Whether the control stream to the peer is up. */
  isConnected(id: NodeId): boolean {
    return this.#peers.get(id)?.streams.control.isUp === true;
  }

  /** The uuid of a peer's data directory, from the member table or else from its hello. */
  uuidOf(id: NodeId): string | undefined {
    return this.#handshake.uuidOf(id);
  }

  /** The identity in a peer's accepted hello, or `undefined` before one. */
  identityOf(id: NodeId): PeerIdentity | undefined {
    return this.#handshake.identityOf(id);
  }

  get counts(): PeerCounts {
    return this.#stats.counts;
  }

  get underWay(): UnderWay {
    const peers = [...this.#peers.values()];
    return {
      peerBytes: peers.reduce(
        (sum, { streams: { control, append } }) => sum + control.waitingBytes + append.waitingBytes,
        0,
      ),
      snapshotsSending: peers.filter(({ snapshots }) => snapshots.isSending).length,
      snapshotBytes: this.#receiver.heldBytes,
    };
  }

  service(handlers: Handlers): Service {
    return this.#inbound.service(handlers);
  }

  close(): void {
    this.#state = 'closed';
    this.#disconnect();
    this.#inbound.close();
    this.#receiver.close();
  }

  #onMemberQuery(from: NodeId): void {
    const { version, members } = this.#options.memberTable();
    this.#peers.get(from)?.streams.control.sendFrame({
      $case: 'memberTable',
      value: { version: versionToWire(version), members: [...members] },
    });
  }

  #onMemberTable(table: MemberTable): void {
    this.#handshake.learn(table);
    this.refresh();
  }

  #onAccepted(id: NodeId): void {
    const streams = this.#peers.get(id)?.streams;
    streams?.control.onPeerSeen();
    streams?.append.onPeerSeen();
    // A joining node dials back every peer that it accepts, and any node follows a peer to its new address.
    this.#redial();
    this.#options.onHello();
  }

  #redial(): void {
    if (this.#state !== 'running') return;
    const targets = this.#handshake.targets();
    for (const [id, peer] of this.#peers) {
      if (targets.has(id)) continue;
      disconnect(peer);
      this.#peers.delete(id);
      this.#receiver.drop(id);
    }
    for (const [id, target] of targets) {
      const peer = this.#peers.get(id);
      if (peer === undefined) this.#peers.set(id, this.#dial(target));
      else this.#update(peer, target);
    }
  }

  #update(peer: Peer, target: PeerMember): void {
    const hasMoved = peer.target.peerAddress !== target.peerAddress;
    const isAnother = Object.values(peer.streams).some(
      ({ peerUuid }) => peerUuid !== undefined && target.nodeUuid !== undefined && peerUuid !== target.nodeUuid,
    );
    peer.target = target;
    if (!hasMoved && !isAnother) return;
    closeStreams(peer.streams);
    peer.streams = this.#streamsTo(target);
    peer.snapshots.redial();
  }

  #dial(target: PeerMember): Peer {
    const snapshots = new SnapshotSender({
      ...this.#streamOptions(target.id, Lane.LANE_SNAPSHOT),
      address: () => this.#peers.get(target.id)?.target.peerAddress ?? target.peerAddress,
      onSent: (ok) => this.#options.onSnapshotSent(target.id, ok),
    });
    return { target, streams: this.#streamsTo(target), snapshots };
  }

  #streamsTo({ id, peerAddress }: PeerMember): PeerStreams {
    const stats = this.#stats;
    const control = new OutboundStream({
      ...this.#streamOptions(id, Lane.LANE_CONTROL),
      address: peerAddress,
      stats,
      onLost: () => undefined,
    });
    const onLost = (): void => this.#options.onUnreachable(id);
    const append = new OutboundStream({
      ...this.#streamOptions(id, Lane.LANE_APPEND),
      address: peerAddress,
      stats,
      onLost,
    });
    return { control, append };
  }

  /** The options that all streams to a peer share. */
  #streamOptions(peerId: NodeId, streamType: Lane) {
    const { clock, wire, random, observe } = this.#options;
    const hello = (): Hello => this.#handshake.hello(peerId, streamType);
    const onHello = (answered: Hello): void => this.#onHelloReply(peerId, answered);
    const onRemoved = (removed: Removed): void => this.#onRemoved(peerId, removed);
    return { peerId, hello, onHello, onRemoved, clock, wire, random, observe };
  }

  /** Throws a SeqError unless the hello comes from the peer that was dialed. */
  #onHelloReply(peerId: NodeId, hello: Hello): void {
    const decision = this.#handshake.validateHello(hello, { expected: peerId });
    if (decision.type === 'refused') {
      this.#stats.refused(hello.nodeId, decision.reason, decision.error.message);
      throw decision.error;
    }
    // A removed peer is notified when it dials. Sending to it until `refresh` disconnects is harmless.
    this.#handshake.accept(hello);
    this.#options.onHello();
  }

  #onRemoved(by: NodeId, removed: Removed): void {
    this.#handshake.checkRemoved(removed, by);
    if (this.#state !== 'running') return;
    this.#state = 'removed';
    this.#disconnect();
    this.#options.observe({ type: 'removedFromCluster', by });
    this.#options.onRemoved(by);
  }

  #disconnect(): void {
    for (const peer of this.#peers.values()) disconnect(peer);
    this.#peers.clear();
  }

  /** Reports the loss, so that Raft does not wait for a reply. The report is deferred because Raft is in mid-step. */
  #cannotSend({ to, type }: Message): void {
    const isAppend = type === 'append' || type === 'appendReply';
    this.#stats.dropped(to, isAppend ? Lane.LANE_APPEND : Lane.LANE_CONTROL, 'unknownPeer', 1);
    const { onUnreachable, onSnapshotSent } = this.#options;
    if (isAppend) queueMicrotask(() => onUnreachable(to));
    if (type === 'snapshot') queueMicrotask(() => onSnapshotSent(to, false));
  }
}

function disconnect({ streams, snapshots }: Peer): void {
  closeStreams(streams);
  snapshots.close();
}

function closeStreams({ control, append }: PeerStreams): void {
  control.close();
  append.close();
}
