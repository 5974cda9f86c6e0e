import type { Principal } from './access.ts';

/** The record of one completed administrative call. */
export interface AuditEvent {
  readonly type: 'audit';
  /** The gRPC path. */
  readonly method: string;
  /** The principal's name, or 'unknown' if the caller is not authenticated. */
  readonly who: string;
  readonly role: string;
  /** The caller's address and port. */
  readonly from: string;
  /** The request id chosen by the caller, or '' if it sent none. `seqctl` prints this id with an error. */
  readonly request: string;
  /** The request as JSON, truncated to ARGUMENTS_MAX characters, or '' if it never arrived. */
  readonly arguments: string;
  /** The name of the gRPC status, such as 'OK' or 'PERMISSION_DENIED'. */
  readonly outcome: string;
  /** The error message if the call was rejected. */
  readonly details: string;
}

/** Carries the request id, which groups related calls in the audit trail. */
export const REQUEST_HEADER = 'seqsvr-request';

/** A longer request id is truncated to this many characters. */
const REQUEST_ID_MAX = 64;
/** Maximum characters of a request that are recorded. */
const ARGUMENTS_MAX = 1_000;

export function callerFields(principal: Principal | undefined): Pick<AuditEvent, 'who' | 'role'> {
  return { who: principal?.name ?? 'unknown', role: principal?.role ?? '' };
}

/** Returns '' for a malformed id, because the value is written to the log. */
export function requestIdOf(header: string | Buffer | undefined): string {
  const name = header?.toString().slice(0, REQUEST_ID_MAX) ?? '';
  return /^[\w.-]+$/.test(name) ? name : '';
}

/** Formats a request as JSON, with 64-bit numbers as strings and byte arrays as their length. */
export function summaryOf(request: unknown): string {
  if (request === undefined) return '';
  const text = JSON.stringify(request, (_key, value: unknown) => {
    if (typeof value === 'bigint') return value.toString();
    return value instanceof Uint8Array ? `${value.length} bytes` : value;
  });
  return text.length > ARGUMENTS_MAX ? `${text.slice(0, ARGUMENTS_MAX)}...` : text;
}
