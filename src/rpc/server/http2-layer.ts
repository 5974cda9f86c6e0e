import type { IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream } from 'node:http2';
import type { Server } from '@grpc/grpc-js';
import { type Clock, nextTurn } from '../../base/clock.js';
import { FairQueue } from '../../base/scheduler.js';
import { FAULTS_MAX } from './abuse-tracker.js';
import type { CallLimiter } from './call-limiter.js';
import type { PeerAddress } from './connection-limiter.js';
import { http2ServersOf, noteStream } from './grpc-internals.js';
import { CALLS_TURN_MS, guardStreams, watchProtocolErrors, watchControlFrames, watchStreamResets } from './http2-guard.js';
import type { Service } from './service.js';
import { UnaryFastPath } from './unary.js';

/** Maximum header size per call (RFC 9113, 6.5.2); enough for a path, a deadline, a token and a trace. */
export const HEADERS_MAX_BYTES = 16 * 1024;
/** The penalty for violating HTTP/2 itself, which no real library does. */
const PROTOCOL_ERROR_FAULTS = 16;

export interface LayerOptions {
  readonly clock: Clock;
  readonly services: readonly Service[];
  readonly limiter: CallLimiter;
  readonly responseBytesMax: number;
  /** Records `count` protocol violations by a peer; the default is 1. */
  readonly penalize: (peer: PeerAddress, count?: number) => void;
  /** Called for each new HTTP/2 session. */
  readonly onSession: (session: ServerHttp2Session, peer: PeerAddress) => void;
}

/**
 * Hooks into the private HTTP/2 server of grpc-js to serve unary calls directly and to enforce limits that grpc-js has
 * no option for. Requires hasInternals(), and must run before the first connection.
 */
export function installHttp2Layer(server: Server, { clock, services, limiter, responseBytesMax, penalize, onSession }: LayerOptions): void {
  const unary = new UnaryFastPath({ limiter, clock, services, responseBytesMax });
  const tryServe = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean => {
    if (!unary.tryServe(stream, headers)) return false;
    noteStream(server, stream);
    return true;
  };
  const queue = new FairQueue({ nowMs: () => clock.nowMs(), defer: nextTurn }, { msPerTurn: CALLS_TURN_MS });
  for (const http2 of http2ServersOf(server)) {
    // Node enforces this once the client acknowledges it. A client that never does may send 64 KiB, and the
    // AbuseTracker counts the resulting faults.
    http2.updateSettings({ maxHeaderListSize: HEADERS_MAX_BYTES });
    http2.on('session', (session) => {
      const { remoteAddress, remotePort } = session.socket;
      const peer = { remoteAddress, remotePort };
      onSession(session, peer);
      unary.opened(session, peer);
      watchStreamResets(session, () => penalize(peer));
      watchProtocolErrors(session, () => penalize(peer, PROTOCOL_ERROR_FAULTS));
      watchControlFrames(session, clock, () => penalize(peer, FAULTS_MAX));
    });
    guardStreams(http2, { clock, queue, tryServe, onStreamReset: penalize });
  }
}
