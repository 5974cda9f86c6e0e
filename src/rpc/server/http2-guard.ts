import { constants, type Http2Server, type IncomingHttpHeaders, type ServerHttp2Session, type ServerHttp2Stream } from 'node:http2';
import { type Clock, TIMER_MAX_MS } from '../../base/clock.js';
import type { FairQueue } from '../../base/scheduler.js';
import type { RemoteEnd } from './connection-limiter.js';
import { timeoutMsOf } from './unary.js';

/**
 * PING and SETTINGS frames of one connection in one turn of the event loop. Each is answered in that turn, and who measures a link has one PING under way
 * at a time, so that no client has reason to come near it, however fast the link is.
 */
export const IDLE_FRAMES_PER_TURN_MAX = 32;

/** Header fields of one call: grpc's own, a token, a trace. Who has not heard yet how long headers may be is held to this: each costs a server much more than its bytes. */
export const HEADER_FIELDS_MAX = 48;

/** A call that came and was taken back in one read of its connection: Node tells of it when it is over already. */
function isTakenBack({ destroyed, closed }: ServerHttp2Stream): boolean {
  return destroyed || closed;
}

/** Calls are begun in one turn of the event loop for so long, in ms; what comes then waits, and each address has its turn. */
export const CALLS_TURN_MS = 2;
/** Calls that wait so at the same time, for each may hold 64 KiB; one more is refused unbegun, and a client may send it again (RFC 9113, 8.7). */
export const CALLS_WAITING_MAX = 2_048;

export interface CallWatch {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly turns: FairQueue;
  /** True: it serves the call, and grpc-js is not to. */
  readonly takes: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => boolean;
  /** A call that waited was taken back by this end. */
  readonly onTakenBack: (end: RemoteEnd) => void;
}

/**
 * Keeps calls from grpc-js that were taken back in the same breath (CVE-2023-44487): it would begin each, at a price of many times what it costs to send
 * one, and never say that it ended. And those with more headers than any has use for, and those that `takes` takes. The others begin a few at a time:
 * a hundred connections bring ten thousand calls in one turn, which would stand still for half a second.
 */
export function keepFromGrpc(server: Http2Server, { clock, turns, takes, onTakenBack }: CallWatch): void {
  const listeners = server.listeners('stream');
  const begin = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, rest: readonly unknown[]): void => {
    if (takes(stream, headers)) return;
    shortenTimeout(headers);
    for (const listener of listeners) listener.call(server, stream, headers, ...rest);
  };
  server.removeAllListeners('stream');
  server.on('stream', (stream, headers, ...rest) => {
    if (isTakenBack(stream)) return;
    if (Object.keys(headers).length > HEADER_FIELDS_MAX) return refuse(stream, constants.NGHTTP2_ENHANCE_YOUR_CALM);
    if (turns.tryStart(clock.nowMs())) return begin(stream, headers, rest);
    if (turns.waitingCount >= CALLS_WAITING_MAX) return refuse(stream, constants.NGHTTP2_REFUSED_STREAM);
    // Its end may come before anybody else listens.
    stream.on('error', () => undefined);
    const { remoteAddress, remotePort } = stream.session?.socket ?? {};
    turns.enqueue(() => {
      if (isTakenBack(stream)) onTakenBack({ remoteAddress, remotePort });
      else begin(stream, headers, rest);
    }, remoteAddress ?? '');
  });
}

/** grpc-js takes a deadline of 2^31 ms or more for one that is over. No stream lasts that long: its connection ends before. */
function shortenTimeout(headers: IncomingHttpHeaders): void {
  const timeoutMs = timeoutMsOf(headers);
  if (timeoutMs !== Infinity && timeoutMs > TIMER_MAX_MS) headers['grpc-timeout'] = `${Math.floor(TIMER_MAX_MS / 1_000)}S`;
}

function refuse(stream: ServerHttp2Stream, code: number): void {
  // It tells of every end but a good one, this one too.
  stream.on('error', () => stream.destroy());
  stream.close(code);
}

/** Calls `onTakenBack` for each of them: the call itself does not know its connection any more. */
export function watchTakenBack(session: ServerHttp2Session, onTakenBack: () => void): void {
  session.on('stream', (stream) => {
    if (isTakenBack(stream)) onTakenBack();
  });
}

/** Calls `onBroken` when a connection ends because its other side does not speak HTTP/2 as it should, and not because it is gone. */
export function watchBreach(session: ServerHttp2Session, onBroken: () => void): void {
  session.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'ERR_HTTP2_ERROR') onBroken();
  });
}

/** Calls `onFlood`, once, when a connection sends more frames that want nothing but an answer than any client has reason to. */
export function watchSession(session: ServerHttp2Session, clock: Clock, onFlood: () => void): void {
  let ofThisTurn = 0;
  let isTold = false;
  const onFrame = (): void => {
    ofThisTurn += 1;
    if (ofThisTurn === 1) clock.defer(() => (ofThisTurn = 0));
    if (ofThisTurn <= IDLE_FRAMES_PER_TURN_MAX || isTold) return;
    isTold = true;
    onFlood();
  };
  session.on('ping', onFrame).on('remoteSettings', onFrame);
}
