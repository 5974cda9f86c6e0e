import type { Socket } from 'node:net';
import type { Instant } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { RoomClaim } from '../../base/room-claim.ts';
import type { FairQueue } from '../../base/scheduler.ts';
import type { Holder, Shares } from '../../base/shares.ts';
import type { Target } from '../../client/routing/table.ts';
import type { Items } from '../../client/transport/request.ts';
import type { Allocation } from '../../model/operation.ts';
import { certificateOf } from '../../rpc/auth/tls.ts';
import { peerOf, type Served } from '../../rpc/server/listener.ts';
import { type BudgetHost, BUDGETS } from '../budget.ts';
import { requireBackend, type Unreadiness, unreadinessOf, unreadyError } from '../port.ts';
import { COMMANDS } from './commands.ts';
import { exceptionOf } from './counter-commands.ts';
import type { RedisLimits } from './limits.ts';
import { MultiBatch } from './multi-batch.ts';
import { CommandParser, type Form } from './parser.ts';
import { Pipeline, type PipelineHost } from './pipeline.ts';
import { rejectionOf } from './refusals.ts';
import { errorLine, errorReply, OK, REFUSED, type Reply } from './reply.ts';
import { type RedisCommand, Session, type SessionConnection, type SessionHost } from './session.ts';

/** After commands with this many words, a connection lets the others have their turn. */
const WORDS_PER_TURN_MAX = 1_000;
/** A new channel costs at least as much as this many words of other commands. */
const WORDS_PER_CHANNEL = 4;
/** A long command costs one more word for each so many bytes. */
const BYTES_PER_WORD = 256;
/** The one argument of a batch packs words of about this size. */
const BYTES_PER_PACKED_WORD = 8;
/** What a subscribed connection may send in RESP2, where a client cannot tell other replies from messages. */
const SUBSCRIBER_COMMANDS = new Set(['SUBSCRIBE', 'UNSUBSCRIBE', 'PUNSUBSCRIBE', 'PING', 'QUIT', 'RESET']);
/** What balancers ask, inline, to learn whether a server should get calls. */
const HEALTH_CHECKS = new Set(['PING', 'INFO', 'ROLE']);
/** The memory that an unsent write takes beyond its bytes. */
const OVERHEAD_BYTES = 128;
/** How long a closing connection still reads. Closing it with unread input could destroy its last replies. */
const LINGER_MS = 250;

/** Counts since the port opened. */
export interface CommandStats {
  commandCount: number;
  /** The channels that connections are subscribed to now. */
  channelCount: number;
  /** The commands that got an error, by its code. An unknown or unsupported command has the code UNSUPPORTED. */
  readonly failedCounts: Map<string, number>;
  /** Connections that were closed for a command that was malformed or too large. */
  brokenCount: number;
  /** Connections that were closed because a command stayed incomplete or the replies stayed unread. */
  lateCount: number;
}

/** What all connections of a port share. */
export interface ConnectionHost extends SessionHost, BudgetHost {
  readonly limits: RedisLimits;
  readonly queue: FairQueue;
  readonly stats: CommandStats;
  /** What counts towards `inFlightMax` and `bytesMax`. Connections that wait for an owner are counted apart. */
  readonly usage: { readonly operations: Shares; readonly stalledOperations: Shares; readonly bytes: Shares };
  /** Set once a stopping node has begun to close the connections of its subscribers. */
  isReleasing?: boolean;
  readonly onBug: (error: unknown) => void;
}

/**
 * Serves one client. It reads commands only while their calls and replies fit the limits, so TCP slows a client that
 * is further ahead. Only its own calls and writes can stop a connection, and their end wakes it.
 */
export class RedisConnection implements Served, PipelineHost, SessionConnection {
  readonly #socket: Socket;
  readonly #host: ConnectionHost;
  readonly #parser = new CommandParser();
  readonly #pipeline = new Pipeline(this);
  readonly #session: Session;
  readonly #onRequest: () => void;
  /** Pipelines repeat one command, so its name is decoded only once. */
  #last: { readonly text: string; readonly name: string; readonly command: RedisCommand | undefined } | undefined;
  #batch: MultiBatch | undefined;
  /** The batch of an EXEC whose commands have not all run. No message may come between their replies. */
  #executing: MultiBatch | undefined;
  /** Whether a long SUBSCRIBE or UNSUBSCRIBE is partly confirmed. node-redis drops messages until its end. */
  #isMidReply = false;
  /** `draining` runs the commands that have arrived, and `closing` only sends the replies that are due. */
  #state: 'open' | 'draining' | 'closing' = 'open';
  #isScheduled = false;
  /** Whether the last commands left calls in flight. The next ones then wait for the end of the turn. */
  #wasForwarded = false;
  /** Whether the parser has returned all complete commands. */
  #needsInput = true;
  /** The writes that wait for the client to read. */
  #unsentBytes = 0;
  /** This connection's part of `usage.bytes`. */
  #chargedBytes = 0;
  /** Whose shares the connection uses. It changes only while the connection holds nothing. */
  #holder: Holder;
  /** Replies keep their order, so one unavailable owner sets the whole pipeline aside. */
  #operations: RoomClaim;
  /** Whether the client has sent nothing but PING and AUTH, as the health checks of some balancers do. */
  #isProbe = true;
  #lateCheckCount = 0;
  #checkCount = 0;
  /** The consecutive checks at which this connection's balancer preferred another node. */
  #detourCheckCount = 0;
  /** Whether the last check of the token found it revoked. */
  #wasRevoked = false;
  #cancelLinger: (() => void) | undefined;

  constructor(
    socket: Socket,
    host: ConnectionHost,
    { id, onRequest }: { readonly id: number; readonly onRequest: () => void },
  ) {
    this.#socket = socket;
    this.#host = host;
    this.#onRequest = onRequest;
    this.#session = new Session(
      host,
      {
        id,
        pipeline: this.#pipeline,
        certificate: certificateOf(socket),
        peer: peerOf(socket),
        onOutage: () => this.#operations.setAside(),
      },
      this,
    );
    this.#holder = this.#session.call.holder;
    this.#operations = this.#emptyClaim();
    socket.on('data', (chunk: Buffer) => this.#onData(chunk));
    // A script may close its side after its last command, and still read the replies.
    socket.allowHalfOpen = true;
    socket.on('end', () => {
      this.#session.isClosed = true;
      this.drain();
    });
  }

  drain(): void {
    if (this.#state === 'open') this.#state = 'draining';
    this.#session.ending.abort(undefined);
    this.onReady();
  }

  get isSubscribed(): boolean {
    return this.#session.channels.isSubscribed;
  }

  /** Closes the connection if it is subscribed, and returns how many channels will move to another node. */
  releaseSubscriber(): number {
    const { channels } = this.#session;
    if (!channels.isSubscribed || this.#isMidReply || this.#state !== 'open') return 0;
    this.drain();
    return channels.count;
  }

  /** Calls in flight still run, and their replies are dropped. */
  destroy(): void {
    this.#state = 'closing';
    this.#cancelLinger?.();
    this.#socket.destroy();
    this.#session.isClosed = true;
    this.#session.ending.abort(undefined);
    this.#session.channels.close();
    this.#charge(0);
  }

  /** Called at regular intervals. Closes the connection if its client has kept it waiting for too long. */
  check(): void {
    this.#session.forgetCaller();
    // The id spreads the lookups of thousands of connections over the checks.
    if ((++this.#checkCount + this.#session.id) % this.#host.limits.checksPerTokenCheck === 0) this.#checkToken();
    const { isSubscribed } = this.#session.channels;
    // ioredis miscounts the confirmations of a SUBSCRIBE that it resends after a partial reply.
    if (!this.#isMidReply) {
      if (isSubscribed && !this.#canServeSubscriptions()) this.drain();
      this.#moveToActiveNode();
    }
    // A slow subscriber only gets fewer messages.
    const isUnread = this.#socket.writableLength > 0 && !(isSubscribed && this.#state === 'open');
    const isIncomplete =
      this.#needsInput && (this.#parser.unreadBytes > 0 || (this.#chargedBytes > 0 && !isSubscribed));
    this.#lateCheckCount = isIncomplete || isUnread ? this.#lateCheckCount + 1 : 0;
    if (this.#lateCheckCount <= this.#host.limits.lateChecksMax) return;
    this.#host.stats.lateCount += 1;
    this.destroy();
  }

  take(counter: Target, count: number): Promise<Allocation> {
    const operation = { type: 'next', counter, count, floor: 0n } as const;
    return requireBackend(this.#host.backend, this.#host).forward(operation, this.#session.call);
  }

  takeEach(keys: readonly string[]): Promise<Items> {
    return requireBackend(this.#host.backend, this.#host).forwardNext(keys, this.#session.call);
  }

  replyTo(error: unknown): Reply {
    if (error instanceof SeqError) return this.#failed(error.code, errorReply(error));
    this.#host.onBug(error);
    return this.#failed('INTERNAL', errorLine(`${REFUSED} INTERNAL: the node failed; its log has the cause`));
  }

  onInFlight(count: number): void {
    this.#operations.add(count);
  }

  #emptyClaim(): RoomClaim {
    const { operations, stalledOperations } = this.#host.usage;
    return new RoomClaim({ active: operations.roomOf(this.#holder), aside: stalledOperations.roomOf(this.#holder) }, 0);
  }

  onBatch(callCount: number): void {
    // The batch itself was counted as one command.
    this.#host.stats.commandCount += callCount - 1;
  }

  onChannels(count: number): void {
    this.#host.stats.channelCount += count;
  }

  onFailure(code: string): void {
    const { failedCounts } = this.#host.stats;
    failedCounts.set(code, (failedCounts.get(code) ?? 0) + 1);
  }

  /**
   * Waits for the end of the turn, so that the calls of all connections share frames, and one write carries many
   * replies.
   */
  onReady(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#host.queue.enqueue(this.#resume);
  }

  readonly #resume = (): void => {
    this.#isScheduled = false;
    this.#serve(this.#host.clock.now());
  };

  #onData(chunk: Buffer): void {
    if (this.#state !== 'open') return;
    // A stopped connection reads one more chunk, so that it notices if its client disconnects.
    if (!this.#needsInput) this.#socket.pause();
    this.#parser.push(chunk);
    this.#needsInput = false;
    if (this.#isScheduled) return;
    const now = this.#host.clock.now();
    const isQuick = !this.#wasForwarded && !this.#session.channels.isSubscribed;
    if (isQuick && this.#host.queue.tryStart(now.monoMs)) this.#serve(now);
    else this.onReady();
  }

  /** `now` must be read AFTER the last input arrived, because the owner's lease is checked against it. */
  #serve(now: Instant): void {
    if (this.#socket.destroyed) return;
    const { callCount } = this.#session;
    const hasInput = !this.#needsInput;
    try {
      this.#runCommands(now);
    } catch (error) {
      this.#host.stats.brokenCount += 1;
      // The closed connection is loud enough, so bad input keeps the first word that Redis gives it.
      const isMalformed = SeqError.is(error, 'PROTOCOL');
      this.#pipeline.addReply(isMalformed ? this.#failed(error.code, errorReply(error, 'ERR')) : this.replyTo(error));
      this.#state = 'closing';
    }
    this.#pipeline.flush();
    if (hasInput) this.#wasForwarded = this.#pipeline.depth > 0;
    if (callCount !== this.#session.callCount) this.#host.drain.noteCall(now.monoMs);
    if (this.#session.channels.hasMessages) this.#addMessages();
    this.#send(this.#pipeline.takeReady());
    this.#charge(this.#heldBytes);
    const isFinished = this.#state === 'closing' || (this.#state === 'draining' && this.#needsInput);
    if (isFinished && this.#pipeline.depth === 0) this.#close();
    else if (this.#needsInput && this.#socket.isPaused()) this.#socket.resume();
  }

  /** Messages stay with their channels, where newer ones replace them, until the client has read the earlier ones. */
  #addMessages(): void {
    const { channels } = this.#session;
    const isBehind = this.#unsentBytes > 0 || this.#pipeline.heldBytes > this.#host.limits.freeBytesPerConnection;
    if (isBehind || this.#executing !== undefined || this.#state === 'closing') return;
    if (this.#isMidReply) return;
    this.#pipeline.addReply(channels.takeMessages());
    if (channels.hasMessages) this.onReady();
  }

  /** Commands with a revoked token fail at once. The connection stays for one more check, for a new AUTH. */
  #checkToken(): void {
    const { isRevoked } = this.#session;
    if (isRevoked && this.#wasRevoked) this.drain();
    this.#wasRevoked = isRevoked;
  }

  /**
   * Sends a client back to its balancer, which will connect it to the active AllocSvr. Redis' protocol cannot announce
   * a close, so clients that would report it as an error stay, and their calls are forwarded.
   */
  #moveToActiveNode(): void {
    const { backend, limits } = this.#host;
    const { resendsCommands, callCount, channels } = this.#session;
    const isDetour = backend?.balancers?.prefersAnother(this.#socket.remoteAddress) === true;
    this.#detourCheckCount = isDetour ? this.#detourCheckCount + 1 : 0;
    if (this.#detourCheckCount <= limits.checksBeforeMove || this.#batch !== undefined) return;
    if (callCount > 0 ? resendsCommands : channels.isSubscribed) this.drain();
  }

  /** A follower must never be left in silence, so its connection closes otherwise. */
  #canServeSubscriptions(): boolean {
    try {
      this.#session.authorize('stable');
    } catch (error) {
      this.onFailure(refusalOf(error).code);
      return false;
    }
    // A draining node releases its subscribers gradually. By then it has given up its lease, and looks cut off.
    const { backend, isReleasing } = this.#host;
    const isReady = isReleasing || unreadinessOf(backend, { isDraining: false }) === undefined;
    return isReady && !this.#session.channels.isStranded;
  }

  #close(): void {
    const socket = this.#socket;
    if (socket.writableEnded) return;
    socket.resume().end(() => {
      if (!socket.destroyed) this.#cancelLinger = this.#host.clock.after(LINGER_MS, () => socket.destroy());
    });
  }

  /** Throws a SeqError if the connection cannot go on. */
  #runCommands(now: Instant): void {
    for (let count = 0; !this.#needsInput && this.#mayRunCommand(); count += this.#wordCount) {
      if (count >= WORDS_PER_TURN_MAX) return this.onReady();
      const form = this.#parser.next();
      if (form === undefined) {
        this.#needsInput = true;
        if (this.#parser.unreadBytes > 0 && !this.#hasRoomFor(this.#heldBytes - this.#unsentBytes))
          throw this.#noRoom('a command');
        return;
      }
      if (count === 0) this.#noteProgress();
      this.#host.stats.commandCount += 1;
      this.#isMidReply = this.#parser.isPartial;
      this.#runCommand(form, now);
      if (this.#executing !== undefined) this.#continueExec(this.#executing);
      if (this.#session.channels.isEndingAll) return this.#repeatInNextTurn();
    }
  }

  /** The commands of an EXEC run like a pipeline, and their replies become the items of its array. */
  #continueExec(batch: MultiBatch): void {
    const part = batch.next();
    if (part === undefined) this.#executing = undefined;
    else if (part !== '') this.#parser.insert(Buffer.from(part, 'latin1'));
  }

  #repeatInNextTurn(): void {
    this.#parser.insert(Buffer.from(this.#parser.source, 'latin1'));
    this.#isMidReply = true;
    this.onReady();
  }

  /** What the last command counts towards WORDS_PER_TURN_MAX. */
  get #wordCount(): number {
    const parser = this.#parser;
    const bytesPerWord = this.#last?.name === 'SEQ.BATCH' ? BYTES_PER_PACKED_WORD : BYTES_PER_WORD;
    const forSize = Math.floor((parser.to(parser.count - 1) - parser.from(0)) / bytesPerWord);
    return forSize + Math.max(2, parser.count) * (this.#last?.name === 'SUBSCRIBE' ? WORDS_PER_CHANNEL : 1);
  }

  #mayRunCommand(): boolean {
    const { limits } = this.#host;
    const { depth, heldBytes, isBlocked } = this.#pipeline;
    if (this.#state === 'closing') return false;
    if (depth === 0 && this.#unsentBytes === 0) return true;
    if (depth > 0 && (isBlocked || depth >= limits.pipelineDepthMax || !this.#operations.allows(1))) return false;
    return this.#hasRoomFor(this.#unsentBytes + heldBytes);
  }

  #noteProgress(): void {
    this.#lateCheckCount = 0;
    if (this.#last === undefined) this.#onRequest();
  }

  #runCommand(form: Form, now: Instant): void {
    const words = this.#parser;
    if (this.#last === undefined || !words.is(0, this.#last.text)) {
      const name = words.keyword(0);
      this.#last = { text: name === '' ? '' : words.text(0), name, command: COMMANDS.get(name) };
      this.#isProbe &&= name === 'PING' || name === 'AUTH';
    }
    const { name, command = exceptionOf(name, words, this.#host) } = this.#last;
    const unreadiness = this.#whyCheckFails(form, name);
    if (unreadiness !== undefined) return this.#pipeline.addReply(errorReply(unreadyError(unreadiness, this.#host)));
    const misplaced = this.#whyMisplaced(name);
    if (misplaced !== undefined) return this.#reject(this.#failed('UNSUPPORTED', errorLine(`ERR ${misplaced}`)));
    const control = command === undefined ? this.#control(name) : undefined;
    if (control !== undefined) return this.#pipeline.addReply(control);
    const rejection = rejectionOf(command, words, this.#host.expireSetting);
    if (rejection !== undefined) return this.#reject(this.#failed('UNSUPPORTED', rejection));
    if (this.#batch !== undefined) return this.#enqueue(this.#batch);
    try {
      const outcome = command?.run(words, this.#session, now) ?? '';
      const { holder } = this.#session.call;
      if (holder !== this.#holder && this.#pipeline.depth === 0 && this.#chargedBytes === 0) {
        this.#holder = holder;
        this.#operations = this.#emptyClaim();
      }
      if (typeof outcome === 'string') this.#pipeline.addReply(outcome);
      else this.#pipeline.addCall(outcome, { isInMulti: this.#executing !== undefined });
    } catch (error) {
      this.#reject(this.replyTo(error));
    }
  }

  #whyMisplaced(name: string): string | undefined {
    const { version, channels } = this.#session;
    if (channels.isSubscribed && version === 2 && !SUBSCRIBER_COMMANDS.has(name))
      return `Can't execute '${name.toLowerCase()}': only (UN)SUBSCRIBE / PING / QUIT / RESET are allowed here`;
    if (this.#batch === undefined || !name.endsWith('SUBSCRIBE')) return undefined;
    return `${name} is not allowed inside MULTI`;
  }

  /** Runs a command that acts on the connection itself, even inside MULTI. Returns `undefined` for any other. */
  #control(name: string): Reply | undefined {
    const batch = this.#batch;
    switch (name) {
      case 'MULTI':
        this.#batch ??= new MultiBatch();
        return batch === undefined ? OK : errorLine('ERR MULTI calls can not be nested');
      case 'EXEC':
        this.#batch = undefined;
        if (batch === undefined) return errorLine('ERR EXEC without MULTI');
        if (batch.isRejected) return errorLine('EXECABORT Transaction discarded because of previous errors.');
        this.#executing = batch;
        return `*${batch.count}\r\n`;
      case 'DISCARD':
        this.#batch = undefined;
        return batch === undefined ? errorLine('ERR DISCARD without MULTI') : OK;
      case 'RESET':
        this.#batch = undefined;
        this.#session.reset();
        return '+RESET\r\n';
      case 'QUIT':
        this.#state = 'closing';
        return OK;
      default:
        return undefined;
    }
  }

  #enqueue(batch: MultiBatch): void {
    if (!batch.isRejected) {
      const { source } = this.#parser;
      if (!this.#hasRoomFor(batch.sizeBytes + source.length))
        return this.#reject(this.replyTo(this.#noRoom('a MULTI')));
      batch.add(source);
    }
    this.#pipeline.addReply('+QUEUED\r\n');
  }

  /** A rejected command discards its batch, so that a rate limiter's INCR does not run without its EXPIRE. */
  #reject(reply: Reply): void {
    this.#batch?.reject();
    // The other parts of the command would each get an error too, which the client would take for later replies.
    if (this.#parser.isPartial) this.#state = 'closing';
    this.#pipeline.addReply(reply);
  }

  /** Balancers send their checks inline and client libraries do not, so only balancers are told to leave. */
  #whyCheckFails(form: Form, name: string): Unreadiness | undefined {
    if (form === 'inline') return HEALTH_CHECKS.has(name) ? this.#unreadiness : undefined;
    const reason = this.#isProbe && name === 'PING' ? this.#unreadiness : undefined;
    return reason === 'starting' || reason === 'draining' ? undefined : reason;
  }

  get #unreadiness(): Unreadiness | undefined {
    return unreadinessOf(this.#host.backend, this.#host.drain);
  }

  #failed(code: string, reply: Reply): Reply {
    this.onFailure(code);
    return reply;
  }

  #send(replies: Reply): void {
    if (replies === '' || !this.#socket.writable) return;
    // A string that has to wait would keep all the small strings that it was joined from.
    if (this.#socket.write(this.#unsentBytes === 0 ? replies : Buffer.from(replies, 'latin1'), 'latin1')) return;
    if (this.#unsentBytes === 0) this.#socket.once('drain', () => this.#onDrain());
    this.#unsentBytes += replies.length + OVERHEAD_BYTES;
  }

  #onDrain(): void {
    this.#unsentBytes = 0;
    this.#lateCheckCount = 0;
    this.onReady();
  }

  get #heldBytes(): number {
    // A command may name any number of channels, and those that fail count towards no other limit.
    const errorBytes = this.#isMidReply ? this.#session.channels.failedBytes : 0;
    const commandBytes = this.#parser.unreadBytes + ((this.#batch ?? this.#executing)?.sizeBytes ?? 0) + errorBytes;
    return commandBytes + this.#pipeline.heldBytes + this.#unsentBytes;
  }

  /** Whether this connection may hold `sizeBytes` in all. */
  #hasRoomFor(sizeBytes: number): boolean {
    const { limits, usage } = this.#host;
    if (sizeBytes <= limits.freeBytesPerConnection) return true;
    return (
      !this.#session.isAnonymous &&
      sizeBytes <= limits.bytesPerConnectionMax &&
      usage.bytes.allows(this.#holder, sizeBytes - limits.freeBytesPerConnection - this.#chargedBytes)
    );
  }

  #charge(sizeBytes: number): void {
    const chargedBytes = Math.max(0, sizeBytes - this.#host.limits.freeBytesPerConnection);
    if (chargedBytes !== this.#chargedBytes)
      this.#host.usage.bytes.add(this.#holder, chargedBytes - this.#chargedBytes);
    this.#chargedBytes = chargedBytes;
  }

  #noRoom(what: string): SeqError {
    const { freeBytesPerConnection, bytesPerConnectionMax } = this.#host.limits;
    if (this.#session.isAnonymous)
      return new SeqError('UNAUTHENTICATED', `${what} above ${freeBytesPerConnection} bytes needs AUTH first`);
    this.#host.onShareFull?.('redis_bytes', this.#holder);
    return new SeqError(
      'RESOURCE_EXHAUSTED',
      `${what} must take at most ${bytesPerConnectionMax} bytes, and less while the node is busy: split it`,
      { retryAfterMs: BUDGETS.redis_bytes.retryAfterMs },
    );
  }
}
