import type { IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream } from 'node:http2';
import type { Server } from '@grpc/grpc-js';
import { type Clock, nextTurn } from '../../base/clock.js';
import { FairQueue } from '../../base/scheduler.js';
import type { CallGate } from './call-limiter.js';
import { FAULTS_MAX, type RemoteEnd } from './connection-limiter.js';
import { http2ServersOf, noteStream } from './grpc-internals.js';
import { CALLS_TURN_MS, keepFromGrpc, watchBreach, watchSession, watchTakenBack } from './http2-guard.js';
import type { Service } from './service.js';
import { UnaryDoor } from './unary.js';

/** The headers of a call, in bytes as RFC 9113 counts them (6.5.2): its path, a deadline, a token, a trace. */
export const HEADERS_MAX_BYTES = 16 * 1024;
/** What it counts for when a connection breaks HTTP/2 itself, which no library does. */
const BREACH_FAULTS = 16;

export interface LayerOptions {
  readonly clock: Clock;
  readonly services: readonly Service[];
  readonly gate: CallGate;
  readonly answerBytesMax: number;
  /** This end of the network broke the rules of the protocol so many times; once when nothing is said. */
  readonly blame: (end: RemoteEnd, count?: number) => void;
  /** Hears of each connection once it speaks HTTP/2. */
  readonly onSession: (session: ServerHttp2Session, end: RemoteEnd) => void;
}

/**
 * Takes calls with one answer over, on the HTTP/2 server that grpc-js keeps to itself, and bounds there what grpc-js has no option for. Only where
 * hasInternals(), and before the first connection.
 */
export function serveBelow(server: Server, { clock, services, gate, answerBytesMax, blame, onSession }: LayerOptions): void {
  const unary = new UnaryDoor({ gate, clock, services, answerBytesMax });
  const takes = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean => {
    if (!unary.takes(stream, headers)) return false;
    noteStream(server, stream);
    return true;
  };
  const turns = new FairQueue({ nowMs: () => clock.nowMs(), defer: nextTurn }, { msPerTurn: CALLS_TURN_MS });
  for (const http2 of http2ServersOf(server)) {
    // Node asks for it once the client has acknowledged it; who never does may send 64 KiB, and comes into the FaultLedger for what follows.
    http2.updateSettings({ maxHeaderListSize: HEADERS_MAX_BYTES });
    http2.on('session', (session) => {
      const { remoteAddress, remotePort } = session.socket;
      const end = { remoteAddress, remotePort };
      onSession(session, end);
      unary.opened(session, end);
      watchTakenBack(session, () => blame(end));
      watchBreach(session, () => blame(end, BREACH_FAULTS));
      watchSession(session, clock, () => blame(end, FAULTS_MAX));
    });
    keepFromGrpc(http2, { clock, turns, takes, onTakenBack: blame });
  }
}
