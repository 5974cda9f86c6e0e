import { optional, SeqError } from '../base/errors.js';
import { isDialable } from '../model/address.js';

/** The retry delay suggested to a caller when too many calls are in flight. */
const BUSY_RETRY_AFTER_MS = 100;

/** Translates an error from a server or the network into what it means for the client. */
export function asRemote(error: SeqError): SeqError {
  // CLOSED refers to the server here, and another server may be available.
  return error.code === 'CLOSED' ? new SeqError('UNAVAILABLE', error.message, { definite: error.definite, cause: error.cause }) : error;
}

/** Attributes an error to one attempt at `address`. Drops a redirect to an invalid address. */
export function atAddress(error: SeqError, address: string): SeqError {
  const { code, message, definite, cause, retryAfterMs, redirect, seenVersion, misdirected } = error;
  return new SeqError(code, message, {
    definite,
    cause,
    endpoint: address,
    attempts: 1,
    ...optional('retryAfterMs', retryAfterMs),
    ...optional('seenVersion', seenVersion),
    ...optional('misdirected', misdirected),
    ...optional('redirect', redirect !== undefined && isDialable(redirect.address) ? redirect : undefined),
  });
}

/** Whether the node did not respond, violated the protocol or is the wrong node. A rejection is a valid response. */
export function isNodeFailure(error: SeqError): boolean {
  if (error.misdirected !== undefined) return true;
  return !error.definite && (error.code === 'UNAVAILABLE' || error.code === 'TIMEOUT' || error.code === 'PROTOCOL');
}

export function protocolError(what: string): SeqError {
  return new SeqError('PROTOCOL', `the server broke the protocol: ${what}`);
}

export function busyError(message: string): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: BUSY_RETRY_AFTER_MS });
}

export function closedError(): SeqError {
  return new SeqError('CLOSED', 'the client was closed');
}
