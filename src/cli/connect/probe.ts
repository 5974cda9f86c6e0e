import { createConnection } from 'node:net';
import { ROUND_PAUSE_MS } from '../../admin/cluster-search.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { splitAddress } from '../../model/address.ts';
import type { ConnectionArgs } from './connection.ts';

/** How long all endpoints may refuse connections before a command fails. This allows for a cluster that is starting. */
export const REFUSED_LIMIT_MS = 1_000;

/** The probe passes if an endpoint neither accepts nor refuses within this time. */
const ANSWER_LIMIT_MS = 300;

/**
 * Fails fast if nothing is listening. Throws UNAVAILABLE once all endpoints have refused connections for
 * REFUSED_LIMIT_MS. Does nothing if the user set a timeout, because the user then wants to wait that long.
 */
export async function probe(
  { endpoints, isTimeoutGiven }: Pick<ConnectionArgs, 'endpoints'> & { readonly isTimeoutGiven?: boolean },
  clock: Clock,
): Promise<void> {
  if (isTimeoutGiven) return;
  const endMs = clock.nowMs() + REFUSED_LIMIT_MS;
  while (!(await isAnyListening(endpoints, clock))) {
    if (clock.nowMs() >= endMs) {
      throw new SeqError('UNAVAILABLE', `nothing is listening at ${endpoints.join(', ')} (connection refused)`, {
        connectionFault: 'refused',
        definite: true,
      });
    }
    await sleep(clock, ROUND_PAUSE_MS);
  }
}

function isAnyListening(endpoints: readonly string[], clock: Clock): Promise<boolean> {
  return Promise.any(endpoints.map((endpoint) => unlessRefused(endpoint, clock))).then(
    () => true,
    () => false,
  );
}

/** Rejects if the connection is refused, and resolves on any other outcome. */
function unlessRefused(endpoint: string, clock: Clock): Promise<void> {
  const { host, port } = splitAddress(endpoint);
  return new Promise((resolve, reject) => {
    const socket = createConnection({ host, port });
    const cancel = clock.after(ANSWER_LIMIT_MS, () => socket.destroy());
    socket.once('connect', () => socket.destroy());
    socket.once('error', (error: Error & { readonly code?: string }) =>
      error.code === 'ECONNREFUSED' ? reject(error) : resolve(),
    );
    socket.once('close', () => {
      cancel();
      resolve();
    });
  });
}
