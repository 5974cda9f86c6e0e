import { createHash, timingSafeEqual } from 'node:crypto';
import { SeqError } from '../../base/errors.ts';

/** These reveal no secret and change nothing. A restore reads the status to learn whether the node still runs. */
const OPEN_METHODS = new Set([
  '/grpc.health.v1.Health/Check',
  '/grpc.health.v1.Health/Watch',
  '/seqsvr.v1.AdminService/GetStatus',
]);

/** Guards a loopback port of a `serve` that has TLS on its other ports. The token grants every right. */
export class LocalTokenGuard {
  readonly #expected: Buffer;

  constructor(token: string) {
    this.#expected = hashOf(`Bearer ${token}`);
  }

  /** Throws UNAUTHENTICATED unless the method is open, or `authorization` carries the token. */
  admit(method: string, authorization = ''): void {
    if (OPEN_METHODS.has(method) || timingSafeEqual(hashOf(authorization), this.#expected)) return;
    throw new SeqError(
      'UNAUTHENTICATED',
      'this node has TLS, so its loopback ports need the token in its data directory: ' +
        "run seqctl as the node's user or as root, and set SEQSVR_DATA unless the directory is /var/lib/seqsvr",
    );
  }
}

function hashOf(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}
