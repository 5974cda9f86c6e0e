import { Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { type ErrorCode, ERRORS, type Misdirection, optional, SeqError } from '../base/errors.ts';
import type { Version } from '../model/version.ts';
import { versionFromWire, versionToWire } from './codec/model.ts';
import { classifyConnectionError } from './connection-fault.ts';
import { ErrorDetail } from './gen/seqsvr/v1/common.ts';

/** Carries an ErrorDetail. A status without it came from gRPC itself, which cannot know whether the server acted. */
const DETAIL_TRAILER = 'seqsvr-error-bin';

/** The gRPC status for each error code, for clients that do not read the trailer. */
const STATUS_OF: Readonly<Record<ErrorCode, status>> = {
  INVALID_ARGUMENT: status.INVALID_ARGUMENT,
  OUT_OF_RANGE: status.OUT_OF_RANGE,
  NOT_OWNER: status.FAILED_PRECONDITION,
  NOT_LEADER: status.FAILED_PRECONDITION,
  UNAVAILABLE: status.UNAVAILABLE,
  TIMEOUT: status.DEADLINE_EXCEEDED,
  ABORTED: status.CANCELLED,
  RESOURCE_EXHAUSTED: status.RESOURCE_EXHAUSTED,
  UNAUTHENTICATED: status.UNAUTHENTICATED,
  PERMISSION_DENIED: status.PERMISSION_DENIED,
  PROTOCOL: status.INTERNAL,
  WOULD_LOSE_QUORUM: status.FAILED_PRECONDITION,
  CLOSED: status.UNAVAILABLE,
};

/** The error code for a gRPC status without our trailer. Such an error is never definite. */
const CODE_OF: Readonly<Partial<Record<status, ErrorCode>>> = {
  [status.CANCELLED]: 'UNAVAILABLE',
  [status.DEADLINE_EXCEEDED]: 'TIMEOUT',
  [status.RESOURCE_EXHAUSTED]: 'RESOURCE_EXHAUSTED',
  [status.UNAVAILABLE]: 'UNAVAILABLE',
  [status.UNAUTHENTICATED]: 'UNAUTHENTICATED',
  [status.PERMISSION_DENIED]: 'PERMISSION_DENIED',
  [status.INVALID_ARGUMENT]: 'INVALID_ARGUMENT',
  [status.UNIMPLEMENTED]: 'PROTOCOL',
};

/**
 * Maximum length of an error message, in UTF-16 units. The message is sent twice in the trailers, and clients accept
 * only 16 KiB of them.
 */
const DETAILS_MAX = 1_000;

/** Node reports only "Protocol error" if the first bytes from a server are not HTTP/2. */
const NOT_GRPC =
  'Protocol error: this port speaks HTTP/1 or another protocol, not gRPC; ' +
  'use the gRPC port of a node, not its HTTP or admin port';

export interface WireError {
  readonly code: status;
  readonly details: string;
  readonly metadata: Metadata;
}

/** Converts a thrown error to a status. Anything but a SeqError is a bug, and its details are not sent. */
export function errorToWire(error: unknown, routingVersion?: Version): WireError {
  const metadata = new Metadata();
  if (!(error instanceof SeqError)) return { code: status.INTERNAL, details: 'internal error', metadata };
  const details = detailsOf(error.message);
  metadata.set(
    DETAIL_TRAILER,
    Buffer.from(ErrorDetail.encode({ ...errorToDetail(error, routingVersion), message: details }).finish()),
  );
  return { code: STATUS_OF[error.code], details, metadata };
}

/**
 * Makes text, which may quote caller input, safe for a status. Truncates it and replaces lone surrogates, on which
 * grpc-js throws.
 */
export function detailsOf(text: string): string {
  return Buffer.from(text.length > DETAILS_MAX ? `${text.slice(0, DETAILS_MAX)}...` : text).toString();
}

/** Whether a seqsvr node sent this error. Otherwise gRPC produced it, possibly without reaching any server. */
export function isFromServer(error: ServiceError): boolean {
  return (error.metadata?.get(DETAIL_TRAILER) ?? []).length > 0;
}

/** Converts the status of a failed call to a SeqError. A bare status is never definite, not even UNAVAILABLE. */
export function errorFromWire(error: ServiceError, endpoint: string): SeqError {
  const [packed] = error.metadata?.get(DETAIL_TRAILER) ?? [];
  if (packed instanceof Buffer) {
    try {
      return errorFromDetail(ErrorDetail.decode(packed)).with({ endpoint });
    } catch (cause) {
      return new SeqError('PROTOCOL', `the error detail from ${endpoint} cannot be read`, {
        cause,
        endpoint,
        definite: false,
      });
    }
  }
  const code = isBrokenConnection(error) ? 'UNAVAILABLE' : (CODE_OF[error.code] ?? 'PROTOCOL');
  const what = error.details === '' ? status[error.code] : plainDetails(error.details);
  const fault = code === 'UNAVAILABLE' ? classifyConnectionError(error.details) : undefined;
  return new SeqError(code, `${endpoint}: ${what}`, {
    cause: error,
    endpoint,
    definite: false,
    ...optional('connectionFault', fault),
  });
}

/** Strips the boilerplate that grpc-js puts around a connection error, and explains a failed HTTP/2 handshake. */
function plainDetails(details: string): string {
  return details
    .replace(/^No connection established\. Last error: (?:Error: )?/, '')
    .replace(/\.? *Resolution note: *$/, '')
    .replace(/^Protocol error \([^)]*\)$/, NOT_GRPC);
}

/** grpc-js reports a failed write as INTERNAL. It maps only ECONNRESET and ETIMEDOUT to UNAVAILABLE. */
function isBrokenConnection(error: ServiceError): boolean {
  return error.code === status.INTERNAL && error.details.includes('Received RST_STREAM');
}

export function errorToDetail(error: SeqError, routingVersion?: Version): ErrorDetail {
  return {
    code: error.code,
    definite: error.definite,
    retryAfterMs: error.retryAfterMs ?? 0,
    redirectId: error.redirect?.id ?? '',
    redirectAddress: error.redirect?.address ?? '',
    routingVersion: routingVersion === undefined ? undefined : versionToWire(routingVersion),
    message: error.message,
    ...optional('superseded', error.superseded),
    ...optional('floorRefused', error.floorRefused),
    ...optional('leaseSuspended', error.leaseSuspended),
    ...optional('misdirected', error.misdirected),
  };
}

function misdirectionFrom(text: string | undefined): Misdirection | undefined {
  return text === 'cluster' || text === 'node' ? text : undefined;
}

export function errorFromDetail(detail: ErrorDetail): SeqError {
  // An unknown code comes from a newer release. Do not guess its meaning.
  const known = Object.hasOwn(ERRORS, detail.code);
  return new SeqError(
    known ? (detail.code as ErrorCode) : 'PROTOCOL',
    known ? detail.message : `unknown error code '${detail.code}': ${detail.message}`,
    {
      definite: detail.definite,
      superseded: detail.superseded === true,
      floorRefused: detail.floorRefused === true,
      ...optional('leaseSuspended', detail.leaseSuspended),
      ...optional('retryAfterMs', detail.retryAfterMs === 0 ? undefined : detail.retryAfterMs),
      ...optional(
        'redirect',
        detail.redirectAddress === '' ? undefined : { id: detail.redirectId, address: detail.redirectAddress },
      ),
      ...optional('seenVersion', detail.routingVersion && versionFromWire(detail.routingVersion)),
      ...optional('misdirected', misdirectionFrom(detail.misdirected)),
    },
  );
}
