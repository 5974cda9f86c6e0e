import { systemRandom as random } from '../../../src/base/random.js';
import { type KeyedCertificate, makeCa, makeLeaf } from '../../../src/cli/cert/x509.js';
import type { Principal } from '../../../src/rpc/auth/access.js';

export const DAY_MS = 86_400_000;
export const nowMs = Date.now();
export const today = { fromMs: nowMs - DAY_MS, toMs: nowMs + DAY_MS };
export const yesterday = { fromMs: nowMs - 2 * DAY_MS, toMs: nowMs - 1_000 };

/** The root that servers and callers of a test believe, and one of the same name that nobody does. */
export const ca = await makeCa({ name: 'root', validity: today, random });
export const strangers = await makeCa({ name: 'root', validity: today, random });

interface LeafOptions {
  readonly by?: KeyedCertificate;
  readonly hosts?: readonly string[];
  readonly validity?: typeof today;
  readonly isServer?: boolean;
}

/** A certificate for loopback. */
export function leaf(principal: Principal, options: LeafOptions = {}): Promise<KeyedCertificate> {
  const { by = ca, hosts = ['127.0.0.1', 'localhost'], validity = today, isServer = true } = options;
  return makeLeaf({ ca: by, principal, hosts, validity, isServer, random });
}
