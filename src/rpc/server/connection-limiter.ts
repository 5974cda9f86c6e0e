import type { ServerHttp2Session } from 'node:http2';
import { createServer, type Server, type Socket } from 'node:net';
import { type Clock, nextTurn } from '../../base/clock.js';
import { messageOf } from '../../base/errors.js';
import { FairQueue } from '../../base/scheduler.js';
import { cannotListen, splitAddress } from '../../model/address.js';

/** What a server takes of connections. One more takes the place of one that never asked for anything, or is cut itself. */
export const CONNECTIONS_MAX = 12_288;
/** From one address of the network: thousands of clients may stand behind one, but never all that there is room for. */
export const CONNECTIONS_OF_ONE_MAX = 8_192;
/** Connections that the kernel may hold for a server that is busy: after its restart all of its clients come at once. */
const BACKLOG = 4_096;
/**
 * So many of them may have all the calls at once that a connection may have, and each later one CALLS_OF_LATER_MAX, whose clients keep the others back.
 * Or a hundred connections would begin ten thousand calls in the same moment, and end them in another.
 */
export const BUSY_CONNECTIONS_OF_ONE_MAX = 16;
export const CALLS_OF_LATER_MAX = 10;
/** How long a connection may be silent, in ms. */
export const SILENCE_MAX_MS = 3_000;
/** How long a connection keeps its place though it asked for nothing and others want it, in ms: its machine may be busy with a thousand like it. */
export const PLACE_KEPT_MS = 1_000;

/** How HTTP/2 begins (RFC 9113, 3.4). */
const PREFACE_TEXT = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';
const PREFACE = Buffer.from(PREFACE_TEXT, 'latin1');
/** How TLS begins: the type of a handshake record (RFC 8446, 5.1). */
const TLS_HANDSHAKE = 0x16;

/** How HTTP/1.1 begins. */
const HTTP1 = /^(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) /;
const HTTP1_BYTES = 8;

/** What became of connections, since the server started. */
export interface GateFigures {
  openCount: number;
  /** Above one of the bounds in number, or gave their place up to others. */
  refusedCount: number;
  /** Said nothing, or not enough, for too long. */
  silentCount: number;
  /** Spoke something else. */
  strangerCount: number;
  /** Broke the rules of the protocol, or came from an address that did so too often. */
  faultyCount: number;
  /** Told to go because a certificate of theirs or ours has ended, a root was taken away, or after a day. */
  expiredCount: number;
}

export interface GateOptions {
  readonly address: string;
  readonly clock: Clock;
  /** TLS comes first; otherwise HTTP/2 at once. */
  readonly isSecure: boolean;
  readonly ledger: FaultLedger;
  /** Takes a connection over that has begun to speak; what it said is still to be read. */
  readonly admit: (socket: Socket) => void;
  /** Connections at once. Default: CONNECTIONS_MAX and CONNECTIONS_OF_ONE_MAX. */
  readonly room?: { readonly forAll: number; readonly forOne: number };
}

/**
 * The door in front of a gRPC server. grpc-js takes every connection and keeps it, however many there are and whether or not they ever speak;
 * here they are counted, in all and by address, and only those that begin as they should come to HTTP/2.
 */
export class ConnectionGate {
  readonly figures: GateFigures = { openCount: 0, refusedCount: 0, silentCount: 0, strangerCount: 0, faultyCount: 0, expiredCount: 0 };
  readonly #options: GateOptions;
  readonly #server: Server;
  /** What begins well comes to HTTP/2 by turns: a hundred calls may come with it. */
  readonly #turns: FairQueue;
  #isClosed = false;
  readonly #countOf = new Map<string, number>();
  /** Those that were admitted, by address and port of their other end. */
  readonly #admitted = new Map<string, Cuttable>();
  /** Those that have said nothing yet, or speak HTTP/2 and never asked for anything: since when, the longest first. */
  readonly #idle = new Map<string, Idle>();

  private constructor(options: GateOptions) {
    this.#options = options;
    this.#turns = new FairQueue({ nowMs: () => options.clock.nowMs(), defer: nextTurn }, { tasksPerTurn: 1 });
    this.#server = createServer({ noDelay: true }, (socket) => this.#onConnection(socket));
  }

  /** Throws INVALID_ARGUMENT when the address cannot be had: in use, or not of this machine. */
  static async listen(options: GateOptions): Promise<ConnectionGate> {
    const gate = new ConnectionGate(options);
    const { host, port } = splitAddress(options.address);
    const server = gate.#server;
    await new Promise<void>((resolve, reject) => {
      const fail = (error: Error): void => reject(cannotListen(options.address, new Error(messageOf(error), { cause: error })));
      server.once('error', fail);
      server.listen({ host: host.replace(/^\[|\]$/g, ''), port, backlog: BACKLOG }, () => {
        server.off('error', fail);
        resolve();
      });
    });
    // Too many open files: the connection is lost, and the server is not.
    server.on('error', () => (gate.figures.refusedCount += 1));
    return gate;
  }

  /** As bound. */
  get port(): number {
    const bound = this.#server.address();
    return bound === null || typeof bound === 'string' ? 0 : bound.port;
  }

  /** Takes no more connections; those that were admitted stay. */
  close(): void {
    this.#isClosed = true;
    this.#server.close();
    for (const [end, { connection }] of this.#idle) if (!this.#admitted.has(end)) connection.destroy();
  }

  /** This end of the network broke the rules of the protocol so many times. Once it is not trusted any more, its connection is cut. */
  blame({ remoteAddress = '', remotePort = 0 }: RemoteEnd, count = 1): void {
    if (this.#options.ledger.blame(remoteAddress, count)) return;
    const connection = this.#admitted.get(endOf(remoteAddress, remotePort));
    if (connection === undefined || connection.destroyed) return;
    this.figures.faultyCount += 1;
    connection.destroy();
  }

  /** A connection was told to go: see ConnectionTerms. */
  expired(): void {
    this.figures.expiredCount += 1;
  }

  /** What is to be destroyed when this connection is cut: a session leaves unread at once what its socket has handed to it already. */
  speaksBy(session: Cuttable & Pick<ServerHttp2Session, 'settings' | 'once'>, { remoteAddress = '', remotePort = 0 }: RemoteEnd): void {
    if ((this.#countOf.get(remoteAddress) ?? 0) > BUSY_CONNECTIONS_OF_ONE_MAX) session.settings({ maxConcurrentStreams: CALLS_OF_LATER_MAX });
    const end = endOf(remoteAddress, remotePort);
    if (!this.#admitted.has(end)) return;
    this.#admitted.set(end, session);
    this.#idle.set(end, { from: remoteAddress, connection: session, sinceMs: this.#options.clock.nowMs() });
    session.once('stream', () => this.#idle.delete(end));
  }

  #onConnection(socket: Socket): void {
    const from = socket.remoteAddress ?? '';
    const ofOne = this.#countOf.get(from) ?? 0;
    // Without a listener a connection that is reset before anybody has it would end the process.
    socket.on('error', () => socket.destroy());
    if (!this.#options.ledger.isTrusted(from)) {
      this.figures.faultyCount += 1;
      socket.destroy();
      return;
    }
    const { forAll, forOne } = this.#options.room ?? { forAll: CONNECTIONS_MAX, forOne: CONNECTIONS_OF_ONE_MAX };
    if (ofOne >= forOne || this.figures.openCount >= forAll) {
      this.figures.refusedCount += 1;
      const idle = this.#idleLongest(ofOne >= forOne ? from : undefined);
      if (idle === undefined) {
        socket.destroy();
        return;
      }
      idle.connection.destroy();
    }
    this.figures.openCount += 1;
    this.#countOf.set(from, (this.#countOf.get(from) ?? 0) + 1);
    const end = endOf(from, socket.remotePort ?? 0);
    this.#idle.set(end, { from, connection: socket, sinceMs: this.#options.clock.nowMs() });
    socket.once('close', () => {
      this.#admitted.delete(end);
      this.#idle.delete(end);
      this.#onClose(from);
    });
    this.#listenTo(socket, end);
  }

  /** The connection that gives its place up: of `from`, or of anybody. Undefined: each has asked for something, or has only just come. */
  #idleLongest(from: string | undefined): Idle | undefined {
    const untilMs = this.#options.clock.nowMs() - PLACE_KEPT_MS;
    for (const [end, idle] of this.#idle) {
      if (idle.sinceMs > untilMs) return undefined;
      if (from !== undefined && idle.from !== from) continue;
      this.#idle.delete(end);
      return idle;
    }
    return undefined;
  }

  #onClose(from: string): void {
    this.figures.openCount -= 1;
    const left = (this.#countOf.get(from) ?? 0) - 1;
    if (left > 0) this.#countOf.set(from, left);
    else this.#countOf.delete(from);
  }

  /** Until it has said how it begins. */
  #listenTo(socket: Socket, end: string): void {
    let heard: Buffer = Buffer.alloc(0);
    let isSettled = false;
    const settle = (): void => {
      isSettled = true;
      cancel();
      socket.off('readable', onReadable).off('close', settle);
    };
    const cut = (): void => {
      if (isSettled) return;
      settle();
      this.figures.silentCount += 1;
      // Who says half of it plays with us; who says nothing may be one of a thousand on a busy machine.
      if (heard.length > 0) this.#options.ledger.blame(socket.remoteAddress ?? '');
      socket.destroy();
    };
    const onReadable = (): void => {
      const chunk = socket.read() as Buffer | null;
      if (chunk === null) return;
      heard = Buffer.concat([heard, chunk]);
      const beginning = this.#judge(heard);
      if (beginning === 'unfinished') return;
      settle();
      if (beginning === 'strange') {
        this.figures.strangerCount += 1;
        this.#options.ledger.blame(socket.remoteAddress ?? '');
        if (HTTP1.test(heard.toString('latin1', 0, HTTP1_BYTES))) socket.end(wrongPort(this.#options.isSecure), () => socket.destroy());
        else socket.destroy();
        return;
      }
      this.#turns.enqueue(() => this.#admit(socket, end, heard), socket.remoteAddress ?? '');
    };
    // What came while this process stood still is read first: in the turn after next at the latest.
    const cancel = this.#options.clock.after(SILENCE_MAX_MS, () => nextTurn(() => nextTurn(cut)));
    socket.on('readable', onReadable).once('close', settle);
  }

  /** Its address may have lost its trust since it came, and it may be gone. */
  #admit(socket: Socket, end: string, heard: Buffer): void {
    if (socket.destroyed) return;
    if (this.#isClosed) {
      socket.destroy();
      return;
    }
    if (!this.#options.ledger.isTrusted(socket.remoteAddress ?? '')) {
      this.figures.faultyCount += 1;
      socket.destroy();
      return;
    }
    socket.unshift(heard);
    this.#idle.delete(end);
    this.#admitted.set(end, socket);
    this.#options.admit(socket);
  }

  #judge(heard: Buffer): 'fine' | 'unfinished' | 'strange' {
    if (this.#options.isSecure) return heard[0] === TLS_HANDSHAKE ? 'fine' : 'strange';
    const length = Math.min(heard.length, PREFACE.length);
    if (!heard.subarray(0, length).equals(PREFACE.subarray(0, length))) return 'strange';
    return length === PREFACE.length ? 'fine' : 'unfinished';
  }
}

/** For who took this port for another one: a connection that is cut without a word tells nothing. */
function wrongPort(isSecure: boolean): string {
  const text = `this port speaks gRPC, which is HTTP/2${isSecure ? ' over TLS' : ''}; HTTP/1.1 is spoken at httpListen and adminListen of the node's config\n`;
  const head = ['HTTP/1.1 400 Bad Request', 'content-type: text/plain; charset=utf-8', `content-length: ${text.length}`, 'connection: close'];
  return `${head.join('\r\n')}\r\n\r\n${text}`;
}

/** A socket, or the session on it. */
export interface Cuttable {
  readonly destroyed: boolean;
  destroy(): unknown;
}

/** A connection that has asked for nothing yet. */
interface Idle {
  readonly from: string;
  readonly connection: Cuttable;
  readonly sinceMs: number;
}

/** The other end of a connection. */
export interface RemoteEnd {
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
}

function endOf(address: string, port: number): string {
  return `${address} ${port}`;
}

/** What one address may get wrong at once. */
export const FAULTS_MAX = 256;
/** What of it is forgotten each second. */
export const FAULTS_FORGOTTEN_PER_SECOND = 20;
/** Who had too many is heard again once no more are left, for with one less they would be back at once. */
export const FAULTS_FORGIVEN = FAULTS_MAX / 2;
/** No debt is larger, so that an address is heard again after a time that can be told: 12.8 s at most. */
const DEBT_MAX = FAULTS_MAX + FAULTS_FORGIVEN;
/** Addresses that are remembered; beyond it the one that came first is forgotten. */
export const ADDRESSES_MAX = 10_000;

interface Debt {
  faults: number;
  /** When that was right. */
  asOfMs: number;
  isKeptOut: boolean;
}

/**
 * Who breaks the rules of the protocol, by address of the network: requests that cannot be read or are taken back before they came, frames that no client
 * sends. An address with too many faults is not let in until some are forgotten, so that what it costs is bounded by their rate.
 */
export class FaultLedger {
  readonly #clock: Clock;
  readonly #debts = new Map<string, Debt>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Whether it may still come in. */
  isTrusted(address: string): boolean {
    const debt = this.#debts.get(address);
    if (debt === undefined) return true;
    this.#forget(debt);
    if (debt.faults === 0) this.#debts.delete(address);
    return !debt.isKeptOut;
  }

  /** Returns whether it is still trusted. */
  blame(address: string, count = 1): boolean {
    let debt = this.#debts.get(address);
    if (debt === undefined) {
      debt = { faults: 0, asOfMs: this.#clock.nowMs(), isKeptOut: false };
      this.#debts.set(address, debt);
      if (this.#debts.size > ADDRESSES_MAX) this.#forgetFirst();
    }
    this.#forget(debt);
    debt.faults = Math.min(DEBT_MAX, debt.faults + count);
    if (debt.faults >= FAULTS_MAX) debt.isKeptOut = true;
    return !debt.isKeptOut;
  }

  #forget(debt: Debt): void {
    const nowMs = this.#clock.nowMs();
    debt.faults = Math.max(0, debt.faults - ((nowMs - debt.asOfMs) / 1_000) * FAULTS_FORGOTTEN_PER_SECOND);
    debt.asOfMs = nowMs;
    if (debt.faults <= FAULTS_FORGIVEN) debt.isKeptOut = false;
  }

  #forgetFirst(): void {
    const [first] = this.#debts.keys();
    if (first !== undefined) this.#debts.delete(first);
  }
}
