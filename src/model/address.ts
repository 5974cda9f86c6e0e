import { hasCode, messageOf, SeqError, show } from '../base/errors.ts';

/** The most nodes that a client or a gateway is configured to contact first. */
export const ENDPOINTS_MAX = 64;

/** Hosts that a server can listen on but a client cannot dial. */
const WILDCARD_HOSTS: ReadonlySet<string> = new Set(['0.0.0.0', '[::]', '*']);

/** Splits `host:port`. An IPv6 host must be in brackets. Throws INVALID_ARGUMENT for any other format. */
export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const match = /^(\[[0-9A-Fa-f:.]{2,45}\]|[^:\s[\]]{1,253}):(\d{1,5})$/.exec(address);
  const port = Number(match?.[2]);
  if (match?.[1] === undefined || port > 65_535) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `an address must be host:port with a port in [0, 65535], got ${show(address)}`,
    );
  }
  return { host: match[1], port };
}

/** True for `host:port` with a non-zero port. Addresses received from the wire are checked before dialling. */
export function isDialable(text: string): boolean {
  try {
    return splitAddress(text).port > 0;
  } catch (error) {
    if (error instanceof SeqError) return false;
    throw error;
  }
}

/** True if the host is a wildcard. Throws INVALID_ARGUMENT unless `address` is `host:port`. */
export function isWildcard(address: string): boolean {
  return WILDCARD_HOSTS.has(splitAddress(address).host);
}

/** True if the host of `host:port` is in 127.0.0.0/8, or is ::1 or localhost. */
export function isLoopback(address: string): boolean {
  const { host } = splitAddress(address);
  return host === 'localhost' || host === '[::1]' || /^127(\.\d{1,3}){3}$/.test(host);
}

/** System errors for an unresolved name or an unassigned address. Both may clear up while the machine boots. */
const TRANSIENT_LISTEN_ERRORS = ['ENOTFOUND', 'EAI_AGAIN', 'EAI_NODATA', 'EADDRNOTAVAIL', 'ENETDOWN'];

/**
 * Converts the system error of a failed listen into an error with advice. The code is UNAVAILABLE if a later attempt
 * may succeed without a config change, and INVALID_ARGUMENT otherwise.
 */
export function cannotListen(address: string, cause: unknown): SeqError {
  if (hasCode(cause, ...TRANSIENT_LISTEN_ERRORS)) {
    const { host } = splitAddress(address);
    const advice = 'start again once it is, or correct the address';
    const why = `${host} is not an address of this machine, or not yet: ${advice}`;
    return new SeqError('UNAVAILABLE', `cannot listen on ${address}: ${why} (${messageOf(cause)})`, {
      cause,
      definite: true,
    });
  }
  return new SeqError(
    'INVALID_ARGUMENT',
    `cannot listen on ${address}: ${portAdvice(cause, splitAddress(address).port)}`,
    { cause },
  );
}

function portAdvice(cause: unknown, port: number): string {
  if (hasCode(cause, 'EADDRINUSE')) return `port ${port} is in use by another process; stop it or choose another port`;
  if (hasCode(cause, 'EACCES')) return `port ${port} needs privileges; choose one above 1023`;
  return messageOf(cause);
}

/** The host of a valid `host:port`, without the brackets of an IPv6 address. */
export function bareHostOf(address: string): string {
  return splitAddress(address).host.replace(/^\[(.*)\]$/, '$1');
}
