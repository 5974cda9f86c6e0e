import {
  constants,
  type Http2Server,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import type { Server } from '@grpc/grpc-js';
import { type Clock, nextTurn, TIMER_MAX_MS } from '../../base/clock.ts';
import { FairQueue } from '../../base/scheduler.ts';
import { FAULTS_MAX } from './abuse-tracker.ts';
import { type CallLimiter, CALLS_PER_ADDRESS_MAX, LONG_POLL_PATHS } from './call-limiter.ts';
import { type Listener, type PeerAddress, peerOf } from './listener.ts';
import { http2ServersOf, noteStream } from './grpc-internals.ts';
import { isReset, watchStreamResets } from './resets.ts';
import type { Service } from './service.ts';
import { timeoutMsOf, UnaryFastPath } from './unary.ts';

/** Maximum header size per call (RFC 9113, 6.5.2); enough for a path, a deadline, a token and a trace. */
export const HEADERS_MAX_BYTES = 16 * 1024;
/** The penalty for violating HTTP/2 itself, which no real library does. */
const PROTOCOL_ERROR_FAULTS = 16;

/** Concurrent calls per connection, besides its long polls. Its client queues further calls. */
export const CALLS_PER_CONNECTION_MAX = 100;
/**
 * This many connections per address start with CALLS_PER_CONNECTION_MAX, and later ones with REDUCED_CALLS_MAX.
 * Otherwise a hundred connections could start, and later end, ten thousand calls at once.
 */
export const FULL_CONNECTIONS_PER_ADDRESS_MAX = 16;
export const REDUCED_CALLS_MAX = 10;
/** The most that long polls add to the limits of all connections of one address. Any kind of call can use that room. */
export const ADDED_CALLS_MAX = 2 * CALLS_PER_ADDRESS_MAX;
/** The same on a gateway, where the callers of one address have shares of all long polls. */
const SHARED_ADDED_CALLS_MAX = 8 * CALLS_PER_ADDRESS_MAX;
/** A connection gives back the added room that its long polls have not needed for this long. */
export const ADDED_CALLS_REVIEW_MS = 1_000;

/**
 * Maximum PING and SETTINGS frames per connection in one turn of the event loop. Each is acknowledged in the same turn
 * and real clients keep only one PING in flight, so they stay far below this on any link.
 */
export const CONTROL_FRAMES_PER_TURN_MAX = 32;

/** Maximum header fields per call; enough for gRPC, a token and a trace. Each field costs far more than its bytes. */
export const HEADER_FIELDS_MAX = 48;

/** The time budget for starting calls in one turn of the event loop. Further calls are queued fairly by address. */
export const CALLS_TURN_MS = 2;
/**
 * Maximum queued calls, each of which may buffer 64 KiB. Further calls are refused before they start, so the client may
 * retry them (RFC 9113, 8.7).
 */
export const CALLS_WAITING_MAX = 2_048;

export interface LayerOptions {
  readonly clock: Clock;
  readonly services: readonly Service[];
  readonly limiter: CallLimiter;
  readonly responseBytesMax: number;
  readonly listener: Pick<Listener, 'penalize' | 'noteReset' | 'rest' | 'endResetFlood' | 'countFrom'>;
  /** See PortOptions. */
  readonly isShared: boolean;
  /** Called for each new HTTP/2 session. */
  readonly onSession: (session: ServerHttp2Session) => void;
}

/**
 * Hooks into the private HTTP/2 server of grpc-js to serve unary calls directly and to enforce limits that grpc-js has
 * no option for. Requires hasInternals(), and must run before the first connection.
 */
export function installHttp2Layer(
  server: Server,
  { clock, services, limiter, responseBytesMax, listener, isShared, onSession }: LayerOptions,
): void {
  const unary = new UnaryFastPath({ limiter, clock, services, responseBytesMax });
  const tryServe = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean => {
    if (!unary.tryServe(stream, headers)) return false;
    noteStream(server, stream);
    return true;
  };
  const queue = new FairQueue({ nowMs: () => clock.nowMs(), defer: nextTurn }, { msPerTurn: CALLS_TURN_MS });
  const addedByAddress = new Map<string, number>();
  const onStreamReset = (peer: PeerAddress, headers: IncomingHttpHeaders): void =>
    listener.noteReset(peer, { hasDeadline: timeoutMsOf(headers) !== Infinity });
  for (const http2 of http2ServersOf(server)) {
    // Node enforces this only once the client acknowledges it, so guardStreams() checks it too.
    http2.updateSettings({ maxHeaderListSize: HEADERS_MAX_BYTES });
    http2.on('session', (session) => {
      const peer = peerOf(session.socket);
      onSession(session);
      unary.opened(session, peer);
      const from = peer.remoteAddress ?? '';
      limitConcurrentCalls(session, {
        clock,
        from,
        addedByAddress,
        addedMax: isShared ? SHARED_ADDED_CALLS_MAX : ADDED_CALLS_MAX,
        isCrowded: listener.countFrom(from) > FULL_CONNECTIONS_PER_ADDRESS_MAX,
      });
      watchStreamResets(session, {
        clock,
        onEarlyReset: (headers) => onStreamReset(peer, headers),
        onBurst: () => listener.rest(peer),
        onFlood: () => listener.endResetFlood(peer),
      });
      watchProtocolErrors(session, () => listener.penalize(peer, PROTOCOL_ERROR_FAULTS));
      watchControlFrames(session, clock, () => listener.penalize(peer, FAULTS_MAX));
    });
    guardStreams(http2, { clock, queue, tryServe, onStreamReset, onFault: (peer) => listener.penalize(peer) });
  }
}

export interface CallLimitOptions {
  readonly clock: Pick<Clock, 'after'>;
  readonly from: string;
  /** The room that long polls have added to the connections of each address. */
  readonly addedByAddress: Map<string, number>;
  /** Defaults to ADDED_CALLS_MAX. */
  readonly addedMax?: number;
  readonly isCrowded: boolean;
}

/**
 * Raises the stream limit of a connection as its long polls pile up. A client queues calls above the limit in
 * silence, so they would otherwise block its writes. The limit falls only after a delay, because a client usually polls
 * again at once, and calls that cross a lower limit are refused and must be retried (RFC 9113, 8.7).
 */
export function limitConcurrentCalls(
  session: ServerHttp2Session,
  { clock, from, addedByAddress, addedMax = ADDED_CALLS_MAX, isCrowded }: CallLimitOptions,
): void {
  const base = isCrowded ? REDUCED_CALLS_MAX : CALLS_PER_CONNECTION_MAX;
  let limit = base;
  let longCount = 0;
  /** The highest `longCount` since the last review. */
  let peakCount = 0;
  let isUnacknowledged = false;
  let cancelReview: (() => void) | undefined;
  const addedCount = (): number => addedByAddress.get(from) ?? 0;
  const account = (newLimit: number): void => {
    const count = addedCount() + newLimit - limit;
    if (count > 0) addedByAddress.set(from, count);
    else addedByAddress.delete(from);
    limit = newLimit;
  };
  const setLimit = (newLimit: number): void => {
    // Node destroys a session that has too many unacknowledged SETTINGS frames.
    if (isUnacknowledged || session.destroyed || newLimit === limit) return;
    account(newLimit);
    isUnacknowledged = true;
    session.settings({ maxConcurrentStreams: limit }, () => {
      isUnacknowledged = false;
      raiseIfNeeded();
    });
  };
  const raiseIfNeeded = (): void => {
    if (session.destroyed || limit - longCount >= base / 2) return;
    // If the address has no room left, the review tries again.
    cancelReview ??= clock.after(ADDED_CALLS_REVIEW_MS, review);
    setLimit(Math.min(base + longCount, limit + addedMax - addedCount()));
  };
  const review = (): void => {
    setLimit(Math.min(limit, base + peakCount));
    peakCount = longCount;
    cancelReview = limit > base ? clock.after(ADDED_CALLS_REVIEW_MS, review) : undefined;
    raiseIfNeeded();
  };
  if (isCrowded) session.settings({ maxConcurrentStreams: limit });
  session.once('close', () => {
    cancelReview?.();
    account(base);
  });
  session.on('stream', (stream, headers) => {
    if (!LONG_POLL_PATHS.includes(headers[':path']) || isReset(stream)) return;
    longCount += 1;
    peakCount = Math.max(peakCount, longCount);
    stream.once('close', () => (longCount -= 1));
    raiseIfNeeded();
  });
}

export interface StreamGuardOptions {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly queue: FairQueue;
  /** Returns true if it serves the call in place of grpc-js. */
  readonly tryServe: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => boolean;
  /** Called when a peer has reset a queued call. */
  readonly onStreamReset: (peer: PeerAddress, headers: IncomingHttpHeaders) => void;
  /** Called when a peer has sent a call whose headers exceed a limit. */
  readonly onFault: (peer: PeerAddress) => void;
}

/**
 * Filters streams before grpc-js sees them. Drops streams that were reset immediately (CVE-2023-44487), which grpc-js
 * would start at great cost and never report as ended. Rejects streams with oversized headers. Starts the rest a few
 * at a time, because ten thousand calls in one turn would block the event loop for half a second.
 */
export function guardStreams(server: Http2Server, options: StreamGuardOptions): void {
  const { clock, queue, tryServe, onStreamReset, onFault } = options;
  const listeners = server.listeners('stream');
  const begin = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, rest: readonly unknown[]): void => {
    if (tryServe(stream, headers)) return;
    shortenTimeout(headers);
    for (const listener of listeners) Reflect.apply(listener, server, [stream, headers, ...rest]);
  };
  server.removeAllListeners('stream');
  server.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, ...rest: [number, string[]]) => {
    // An 'error' without a listener ends the process, and a dropped or queued stream gets no other one.
    stream.on('error', () => undefined);
    if (isReset(stream)) return;
    const [, rawHeaders] = rest;
    if (Object.keys(headers).length > HEADER_FIELDS_MAX || bytesOf(rawHeaders) > HEADERS_MAX_BYTES) {
      refuse(stream, constants.NGHTTP2_ENHANCE_YOUR_CALM);
      return onFault(peerOfStream(stream));
    }
    if (queue.tryStart(clock.nowMs())) return begin(stream, headers, rest);
    if (queue.waitingCount >= CALLS_WAITING_MAX) return refuse(stream, constants.NGHTTP2_REFUSED_STREAM);
    const peer = peerOfStream(stream);
    queue.enqueue(() => {
      if (isReset(stream)) onStreamReset(peer, headers);
      else begin(stream, headers, rest);
    }, peer.remoteAddress ?? '');
  });
}

/** Node decodes each byte of a header as one character. */
function bytesOf(rawHeaders: readonly string[]): number {
  return rawHeaders.reduce((sum, text) => sum + text.length, 0);
}

/** grpc-js treats a timeout of 2^31 ms or more as expired. Capping it is safe because no connection lasts that long. */
function shortenTimeout(headers: IncomingHttpHeaders): void {
  const timeoutMs = timeoutMsOf(headers);
  if (timeoutMs !== Infinity && timeoutMs > TIMER_MAX_MS)
    headers['grpc-timeout'] = `${Math.floor(TIMER_MAX_MS / 1_000)}S`;
}

function peerOfStream({ session }: ServerHttp2Stream): PeerAddress {
  return peerOf(session?.socket ?? {});
}

function refuse(stream: ServerHttp2Stream, code: number): void {
  // Closing with an error code emits 'error', which needs a listener.
  stream.on('error', () => stream.destroy());
  stream.close(code);
}

/** Reports a connection that ends because the peer violated HTTP/2, as opposed to disconnecting. */
export function watchProtocolErrors(session: ServerHttp2Session, onViolation: () => void): void {
  session.on('error', (error: NodeJS.ErrnoException) => {
    // Each call above the limit on concurrent calls is an invalid frame, and Node allows a connection 1,000 of those.
    if (error.code === 'ERR_HTTP2_ERROR' || error.code === 'ERR_HTTP2_TOO_MANY_INVALID_FRAMES') onViolation();
  });
}

/** Calls `onFlood` once if a connection exceeds CONTROL_FRAMES_PER_TURN_MAX. */
export function watchControlFrames(session: ServerHttp2Session, clock: Clock, onFlood: () => void): void {
  let frameCount = 0;
  let isReported = false;
  const onFrame = (): void => {
    frameCount += 1;
    if (frameCount === 1) clock.defer(() => (frameCount = 0));
    if (frameCount <= CONTROL_FRAMES_PER_TURN_MAX || isReported) return;
    isReported = true;
    onFlood();
  };
  session.on('ping', onFrame).on('remoteSettings', onFrame);
}
