import { unreachable } from '../../base/assert.js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Observer } from '../../base/observer.js';
import type { Message } from '../../raft/message.js';
import type { NodeId } from '../../raft/types.js';
import { type FarEnd, farEndOf } from '../../rpc/auth/authenticator.js';
import { numberFromWire } from '../../rpc/codec/model.js';
import { deliverResponse, type FrameStream, offerFromWire, peerServiceOf, snapshotRequest, snapshotResponse } from '../../rpc/codec/peer.js';
import { type DeliverFrame, type FramedMessage, openDeliver, raftFromWire } from '../../rpc/codec/raft.js';
import {
  type Checkpoint as WireCheckpoint,
  type Hello,
  Lane,
  type LevelNote,
  type RaftMessages,
  type Removed,
  type SnapshotRequest,
} from '../../rpc/gen/seqsvr/v1/raft.js';
import type { Handlers } from '../../rpc/server/server.js';
import type { Service } from '../../rpc/server/service.js';
import { HOLD_REASON_MAX, type LevelNotes } from '../cluster-level.js';
import type { RefusalReason, StoreEvent } from '../events.js';
import type { PeerAdmission } from './handshake.js';
import { FRAME_BYTES_MAX, HELLO_TIMEOUT_MS } from './outbound.js';
import type { Progress, SnapshotIntake } from './snapshot-receiver.js';
import type { PeerNotices } from './stats.js';

/** Streams that have not said hello yet; the next one is refused. Room for all members that come back at once. */
const UNGREETED_MAX = 64;

export interface PeerReceptionOptions {
  readonly admission: PeerAdmission;
  readonly inbox: PeerInbox;
  /** A peer was believed. */
  readonly onWelcome: (hello: Hello) => void;
  readonly notices: PeerNotices;
  readonly clock: Clock;
}

/** Takes in the streams of other nodes: nobody is heard before its hello, and a member has one stream in each lane. */
export class PeerReception implements GuestHost {
  readonly #options: PeerReceptionOptions;
  readonly #ungreeted = new Set<Guest>();
  /** By node id and lane. */
  readonly #guests = new Map<string, Guest>();
  #isClosed = false;

  constructor(options: PeerReceptionOptions) {
    this.#options = options;
  }

  service(handlers: Handlers): Service {
    const { clock, inbox } = this.#options;
    const serve = <Body extends { readonly $case: string }>(method: GuestMethod<Body>) =>
      handlers.duplex<Buffer, Buffer>((stream) => this.#onGuest(new PeerGuest({ stream, method, handlers, host: this, clock })));
    return peerServiceOf({ deliver: serve(inbox.deliver), installSnapshot: serve(inbox.installSnapshot) });
  }

  /** Asks again about everybody who is here: who is no member any more, or another data directory's by now, is cut. */
  refresh(): void {
    for (const guest of this.#guests.values()) {
      const { hello } = guest;
      if (hello !== undefined) this.#admits(guest, hello);
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const guest of [...this.#ungreeted, ...this.#guests.values()]) guest.cut('this node is closed');
  }

  onHello(guest: Guest, hello: Hello): void {
    if (!this.#admits(guest, hello)) return;
    const { admission, onWelcome } = this.#options;
    admission.welcome(hello);
    const key = keyOf(hello);
    // The former stream is half of a dead connection, or of a process that is no more: what it still says is stale.
    this.#guests.get(key)?.cut('the same node has opened a newer stream');
    this.#ungreeted.delete(guest);
    this.#guests.set(key, guest);
    guest.welcome(hello, admission.hello(hello.nodeId, hello.lane));
    onWelcome(hello);
  }

  onRefused({ hello }: Guest, reason: RefusalReason, { message }: SeqError): void {
    this.#options.notices.refused(hello?.nodeId ?? 0, reason, message);
  }

  onGone(guest: Guest): void {
    this.#ungreeted.delete(guest);
    const { hello } = guest;
    if (hello !== undefined && this.#guests.get(keyOf(hello)) === guest) this.#guests.delete(keyOf(hello));
  }

  #onGuest(guest: Guest): void {
    if (this.#isClosed) return guest.cut('this node is closed');
    if (this.#ungreeted.size >= UNGREETED_MAX)
      return guest.refuse('tooMany', new SeqError('RESOURCE_EXHAUSTED', `${UNGREETED_MAX} streams are here that have not said hello`));
    this.#ungreeted.add(guest);
  }

  /** Tells whoever is not admitted why, and ends its stream. */
  #admits(guest: Guest, hello: Hello): boolean {
    const { admission, notices } = this.#options;
    const verdict = admission.judge(hello, { farEnd: guest.farEnd });
    if (verdict.type === 'accepted') return true;
    if (verdict.type === 'removed') {
      notices.refused(hello.nodeId, 'removed', `data directory ${hello.nodeUuid} was removed from the cluster`);
      guest.sayRemoved(admission.removed(hello.nodeUuid));
    } else {
      guest.refuse(verdict.reason, verdict.error);
    }
    return false;
  }
}

function keyOf({ nodeId, lane }: Hello): string {
  return `${nodeId} ${lane}`;
}

export type HelloFrame = { readonly $case: 'hello'; readonly value: Hello };
type Greeting = HelloFrame | { readonly $case: 'removed'; readonly value: Removed };

/** What one of the two methods does with a stream. */
export interface GuestMethod<Body> {
  /** Throws PROTOCOL; undefined is a frame that this version does not know. */
  readonly open: (bytes: Buffer) => HelloFrame | Body | undefined;
  readonly seal: (answer: Greeting) => Buffer;
  readonly lanes: readonly Lane[];
  /** Made for each stream: takes what comes after the hello, and gives the answer if there is one. Throws a SeqError to end the stream. */
  readonly taker: () => (from: NodeId, body: Body) => Buffer | undefined;
  /** Counts an error of a believed peer. */
  readonly onBad: (from: NodeId, error: SeqError) => void;
}

/** Who looks after the guests. */
export interface GuestHost {
  /** Somebody says who it is: answers with `welcome`, `sayRemoved` or `refuse`. */
  onHello(guest: Guest, hello: Hello): void;
  onRefused(guest: Guest, reason: RefusalReason, error: SeqError): void;
  /** The stream is over. */
  onGone(guest: Guest): void;
}

export interface Guest {
  /** Undefined until it was believed. */
  readonly hello: Hello | undefined;
  /** Undefined: it shows no certificate, for nobody does here. */
  readonly farEnd: FarEnd | undefined;
  /** Lets it in, with this node's own hello. */
  welcome(theirs: Hello, ours: Hello): void;
  /** The last thing it hears. */
  sayRemoved(removed: Removed): void;
  /** Ends the stream, with a reason that is counted. */
  refuse(reason: RefusalReason, error: SeqError): void;
  /** Ends the stream; nobody is to blame. */
  cut(why: string): void;
}

/** One stream that another node opened. What was on its way when it ended is ignored. */
export class PeerGuest<Body extends { readonly $case: string }> implements Guest {
  readonly #stream: FrameStream;
  readonly #method: GuestMethod<Body>;
  readonly #handlers: Handlers;
  readonly #host: GuestHost;
  readonly #take: (from: NodeId, body: Body) => Buffer | undefined;
  readonly #cancelTimer: () => void;
  #hello: Hello | undefined;
  #isOver = false;

  constructor(options: {
    readonly stream: FrameStream;
    readonly method: GuestMethod<Body>;
    readonly handlers: Handlers;
    readonly host: GuestHost;
    readonly clock: Clock;
  }) {
    const { stream, method } = options;
    this.#stream = stream;
    this.#method = method;
    this.#handlers = options.handlers;
    this.#host = options.host;
    this.#take = method.taker();
    this.#cancelTimer = options.clock.after(HELLO_TIMEOUT_MS, () =>
      this.refuse('silent', new SeqError('UNAVAILABLE', `no hello within ${HELLO_TIMEOUT_MS} ms`)),
    );
    stream.on('data', (bytes: Buffer) => this.#onData(bytes));
    stream.on('end', () => {
      this.#over();
      stream.end();
    });
    stream.on('cancelled', () => this.#over());
  }

  get hello(): Hello | undefined {
    return this.#hello;
  }

  get farEnd(): FarEnd | undefined {
    return farEndOf(this.#stream);
  }

  welcome(theirs: Hello, ours: Hello): void {
    this.#cancelTimer();
    this.#hello = theirs;
    this.#answer(this.#method.seal({ $case: 'hello', value: ours }));
  }

  sayRemoved(removed: Removed): void {
    if (this.#isOver) return;
    this.#answer(this.#method.seal({ $case: 'removed', value: removed }));
    this.#over();
    this.#stream.end();
  }

  refuse(reason: RefusalReason, error: SeqError): void {
    if (this.#isOver) return;
    this.#host.onRefused(this, reason, error);
    this.#end(error);
  }

  cut(why: string): void {
    if (!this.#isOver) this.#end(new SeqError('CLOSED', why));
  }

  #onData(bytes: Buffer): void {
    if (this.#isOver) return;
    try {
      this.#onFrame(this.#method.open(bytes));
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      if (this.#hello === undefined) return this.refuse('badFrame', error);
      this.#method.onBad(this.#hello.nodeId, error);
      this.#end(error);
    }
  }

  #onFrame(frame: HelloFrame | Body | undefined): void {
    if (frame === undefined) throw new SeqError('PROTOCOL', 'a frame that this version does not know');
    const hello = isHello(frame) ? frame.value : undefined;
    if ((hello === undefined) === (this.#hello === undefined)) throw new SeqError('PROTOCOL', 'the first frame, and only the first, is a hello');
    if (hello !== undefined) {
      if (!this.#method.lanes.includes(hello.lane)) throw new SeqError('PROTOCOL', `lane ${hello.lane} has another method`);
      return this.#host.onHello(this, hello);
    }
    if (this.#hello === undefined || isHello(frame)) return;
    const answer = this.#take(this.#hello.nodeId, frame);
    if (answer !== undefined) this.#answer(answer);
  }

  #answer(bytes: Buffer): void {
    if (!this.#isOver) this.#stream.write(bytes);
  }

  #end(error: SeqError): void {
    this.#over();
    this.#handlers.refuse(this.#stream, error);
  }

  #over(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#cancelTimer();
    this.#host.onGone(this);
  }
}

function isHello(frame: { readonly $case: string }): frame is HelloFrame {
  return frame.$case === 'hello';
}

/** A frame of the largest message, with its envelope. A larger one is refused; grpc-js itself stops at the listener's limit. */
const FRAME_TAKEN_BYTES_MAX = FRAME_BYTES_MAX + 64 * 1024;
/** Hex digits of a state hash. */
const HASH_TEXT_MAX = 128;

/** A replica's state at one place in the log. */
export interface Checkpoint {
  readonly appliedIndex: number;
  /** Hex digits. */
  readonly stateHash: string;
}

export interface PeerInboxOptions {
  /** This node. */
  readonly nodeId: NodeId;
  readonly receive: (message: Message) => void;
  readonly onCheckpoint: (from: NodeId, checkpoint: Checkpoint) => void;
  readonly onLevelNotes: (from: NodeId, notes: LevelNotes) => void;
  readonly intake: SnapshotIntake;
  readonly notices: PeerNotices;
  readonly observe: Observer<StoreEvent>;
}

type DeliverBody = Exclude<DeliverFrame, { $case: 'hello' }>;
type SnapshotBody = Exclude<NonNullable<SnapshotRequest['frame']>, { $case: 'hello' }>;

/** What believed peers send: checked, and handed to Raft and the other listeners. */
export class PeerInbox {
  readonly #options: PeerInboxOptions;

  constructor(options: PeerInboxOptions) {
    this.#options = options;
  }

  get deliver(): GuestMethod<DeliverBody> {
    return {
      open: (bytes) => openDeliver(checkSize(bytes)),
      seal: (answer) => deliverResponse.seal({ answer }),
      lanes: [Lane.LANE_CONTROL, Lane.LANE_APPEND],
      taker: () => (from, body) => this.#take(from, body),
      onBad: (from, error) => this.#options.notices.refused(from, 'badFrame', error.message),
    };
  }

  get installSnapshot(): GuestMethod<SnapshotBody> {
    return {
      open: (bytes) => snapshotRequest.open(checkSize(bytes)).frame,
      seal: (answer) => snapshotResponse.seal({ answer }),
      lanes: [Lane.LANE_SNAPSHOT],
      taker: () => {
        let isOffered = false;
        return (from, body) => {
          if ((body.$case === 'offer') === isOffered) throw new SeqError('PROTOCOL', 'the second frame, and only the second, is an offer');
          isOffered = true;
          return sealProgress(this.#takeSnapshot(from, body));
        };
      },
      onBad: (from, error) => {
        this.#options.intake.drop(from);
        this.#options.notices.snapshotRefused(from, error.message);
      },
    };
  }

  #take(from: NodeId, body: DeliverBody): undefined {
    switch (body.$case) {
      case 'steady':
        for (const message of body.value) this.#guarded(from, () => this.#takeMessage(from, message));
        return undefined;
      case 'messages':
        return this.#takeMessages(from, body.value);
      case 'checkpoint':
        return this.#guarded(from, () => this.#options.onCheckpoint(from, checkpointFromWire(body.value)));
      case 'levelNote':
        return this.#guarded(from, () => this.#options.onLevelNotes(from, levelNotesFromWire(body.value)));
      default:
        return unreachable(body);
    }
  }

  #takeMessages(from: NodeId, { messages }: RaftMessages): undefined {
    if (messages.length === 0) this.#options.notices.badMessage(from, 'a frame without messages');
    for (const message of messages) this.#guarded(from, () => this.#takeMessage(from, raftFromWire(message)));
  }

  #takeMessage(from: NodeId, message: FramedMessage): void {
    if (message.from !== from) throw new SeqError('PROTOCOL', `node ${from} sent a message in the name of node ${message.from}`);
    const { nodeId, receive } = this.#options;
    if (message.to !== nodeId) throw new SeqError('PROTOCOL', `node ${from} sent a message for node ${message.to} to node ${nodeId}`);
    receive(message);
  }

  /** A message that breaks a rule is dropped alone: it came whole, so the stream is sound. */
  #guarded(from: NodeId, take: () => void): undefined {
    try {
      take();
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#options.notices.badMessage(from, error.message);
    }
  }

  #takeSnapshot(from: NodeId, body: SnapshotBody): Progress {
    const { intake } = this.#options;
    return body.$case === 'offer' ? intake.open(from, offerFromWire(body.value)) : intake.take(from, body.value);
  }
}

function checkSize(bytes: Buffer): Buffer {
  if (bytes.length > FRAME_TAKEN_BYTES_MAX)
    throw new SeqError('PROTOCOL', `a frame must have at most ${FRAME_TAKEN_BYTES_MAX} bytes, got ${bytes.length}`);
  return bytes;
}

function sealProgress({ receivedBytes, isComplete }: Progress): Buffer {
  return snapshotResponse.seal({ answer: { $case: 'progress', value: { receivedBytes: BigInt(receivedBytes), isComplete } } });
}

export function levelNotesToWire({ number, hold, quietMs }: LevelNotes): LevelNote {
  const since = BigInt(hold?.sinceMs ?? 0);
  return { number: BigInt(number), isHeld: hold !== undefined, reason: hold?.reason ?? '', sinceUnixMs: since, quietMs: BigInt(Math.round(quietMs)) };
}

function levelNotesFromWire({ number, isHeld, reason, sinceUnixMs, quietMs }: LevelNote): LevelNotes {
  if (reason.length > HOLD_REASON_MAX) throw new SeqError('PROTOCOL', `a reason to hold the level has at most ${HOLD_REASON_MAX} characters`);
  const hold = isHeld ? { reason, sinceMs: numberFromWire(sinceUnixMs, 'time') } : undefined;
  return { number: numberFromWire(number, 'number of a level note'), hold, quietMs: numberFromWire(quietMs, 'quiet time') };
}

function checkpointFromWire({ appliedIndex, stateHash }: WireCheckpoint): Checkpoint {
  const index = numberFromWire(appliedIndex, 'applied index');
  if (index === 0) throw new SeqError('PROTOCOL', 'a checkpoint of nothing');
  if (stateHash.length > HASH_TEXT_MAX || !/^[0-9a-f]+$/.test(stateHash))
    throw new SeqError('PROTOCOL', `a state hash must be 1 to ${HASH_TEXT_MAX} hex digits`);
  return { appliedIndex: index, stateHash };
}
