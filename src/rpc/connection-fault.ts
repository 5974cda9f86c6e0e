import type { ConnectionFault } from '../base/errors.ts';

/** How Node, OpenSSL and grpc-js describe each fault. A mismatch of TLS comes first, because waiting cannot fix it. */
const DESCRIPTIONS: readonly (readonly [ConnectionFault, RegExp])[] = [
  ['notTls', /wrong version number|before secure TLS/],
  ['closed', /ECONNRESET|Protocol error|Failed to connect/],
  ['refused', /ECONNREFUSED/],
];

/**
 * Classifies the error text of this process's own connection, because grpc-js discards the socket's error and keeps
 * only its text. Never pass a message from a server, which may describe one of the server's connections.
 */
export function classifyConnectionError(text: string): ConnectionFault | undefined {
  return DESCRIPTIONS.find(([, pattern]) => pattern.test(text))?.[0];
}

/** Returns the fault that best explains several failures, or `undefined` if none of them has a fault. */
export function mainFaultOf(
  failures: readonly { readonly connectionFault?: ConnectionFault }[],
): ConnectionFault | undefined {
  return DESCRIPTIONS.find(([fault]) => failures.some(({ connectionFault }) => connectionFault === fault))?.[0];
}
