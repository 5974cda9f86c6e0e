import { SeqError } from '../base/errors.ts';
import type { StartObstacle } from '../rpc/server/service.ts';
import type { Backend } from './backend.ts';
import type { GatewayDrain } from './drain.ts';

/** The retry delay suggested while the node is starting. */
const STARTING_RETRY_AFTER_MS = 200;

/** A port that serves every counter in one protocol. It listens from its start, and rejects calls until serve(). */
export interface Gateway {
  /** The bound `host:port`. */
  readonly address: string;
  serve(backend: Backend): void;
  /** Reports that the gateway is not ready, and keeps serving. */
  drain(): void;
  /** Waits for load balancers to notice the drain, and lets subscribers go. */
  untilQuiet(): Promise<void>;
  /** Resolves when the calls in flight have ended and the port is free. */
  stop(): Promise<void>;
}

/** Why a balancer should send no calls here. Every health check of every port tells this. */
export type Unreadiness = 'starting' | 'draining' | 'cut off from its cluster' | 'using an expired certificate';

/** `backend` is `undefined` until the node has started. */
export function unreadinessOf(
  backend: Backend | undefined,
  drain: Pick<GatewayDrain, 'isDraining'>,
): Unreadiness | undefined {
  if (backend === undefined) return 'starting';
  if (drain.isDraining) return 'draining';
  if (backend.isCertificateExpired()) return 'using an expired certificate';
  return backend.isCutOff() ? 'cut off from its cluster' : undefined;
}

export function unreadyError(reason: Unreadiness, port?: StartObstacle): SeqError {
  const options = { definite: true, ...(reason === 'starting' && { retryAfterMs: STARTING_RETRY_AFTER_MS }) };
  return new SeqError('UNAVAILABLE', port?.whyNotStarted?.() ?? `this node is ${reason}`, options);
}

/** Throws UNAVAILABLE until the node has started. */
export function requireBackend(backend: Backend | undefined, port?: StartObstacle): Backend {
  if (backend === undefined) throw unreadyError('starting', port);
  return backend;
}
