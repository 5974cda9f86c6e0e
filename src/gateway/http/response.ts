import { type ErrorCode, optional, SeqError } from '../../base/errors.ts';

/** The HTTP status of each error code. An HttpError overrides it with a more specific one. */
export const HTTP_STATUS: Readonly<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: 400,
  // The request is valid, but the counter has reached its maximum.
  OUT_OF_RANGE: 409,
  NOT_OWNER: 503,
  NOT_LEADER: 503,
  UNAVAILABLE: 503,
  TIMEOUT: 504,
  // The status that proxies log when a client has disconnected.
  ABORTED: 499,
  RESOURCE_EXHAUSTED: 429,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  PROTOCOL: 502,
  WOULD_LOSE_QUORUM: 409,
  CLOSED: 503,
};

/** A response before serialization. The body becomes JSON, with bigints as decimal strings. */
export interface HttpResponse {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body: object;
}

/** An HTTP-specific error whose status is more precise than that of its error code. */
export class HttpError extends Error {
  override readonly name = 'HttpError';
  readonly status: number;
  readonly error: SeqError;
  readonly headers: Readonly<Record<string, string>>;

  constructor(status: number, error: SeqError, headers: Readonly<Record<string, string>> = {}) {
    super(error.message);
    this.status = status;
    this.error = error;
    this.headers = headers;
  }
}

export function httpError(status: number, message: string, headers: Readonly<Record<string, string>> = {}): HttpError {
  return new HttpError(status, new SeqError('INVALID_ARGUMENT', message), headers);
}

/** Builds an error response. Anything but a SeqError or HttpError is a bug, and its details are not exposed. */
export function errorResponse(error: unknown): HttpResponse {
  if (error instanceof HttpError) return responseFor(error.error, error.status, error.headers);
  if (error instanceof SeqError) return responseFor(error, HTTP_STATUS[error.code], {});
  return {
    status: 500,
    body: { error: { code: 'INTERNAL', message: 'internal error; see the log of the node for details' } },
  };
}

/** Returns the JSON form of an error. */
export function errorBody(error: SeqError): object {
  const { code, message, retryable, definite, retryAfterMs } = error;
  return { code, message, retryable, definite, ...optional('retryAfterMs', retryAfterMs) };
}

function responseFor(error: SeqError, status: number, headers: Readonly<Record<string, string>>): HttpResponse {
  const { retryAfterMs } = error;
  // Retry-After has whole seconds. Round up so that clients do not retry too early.
  const after = retryAfterMs === undefined ? {} : { 'retry-after': String(Math.ceil(retryAfterMs / 1000)) };
  // Every 401 requires this header (RFC 9110, 15.5.2).
  const challenge = status === 401 ? { 'www-authenticate': 'Bearer' } : {};
  return { status, headers: { ...after, ...challenge, ...headers }, body: { error: errorBody(error) } };
}

/** Serializes to JSON with bigints as decimal strings. */
export function jsonText(value: object): string {
  return `${JSON.stringify(withoutBigints(value))}\n`;
}

/** Copies plain data. A replacer function would take JSON.stringify() off its fast path. */
function withoutBigints(part: unknown): unknown {
  if (typeof part !== 'object' || part === null) return typeof part === 'bigint' ? part.toString() : part;
  if (Array.isArray(part)) return part.map(withoutBigints);
  const copy: Record<string, unknown> = { ...part };
  for (const key in copy) copy[key] = withoutBigints(copy[key]);
  return copy;
}

/** A large, constant response body that is serialized only once. */
export class PreparedJson {
  readonly text: string;

  constructor(value: object) {
    this.text = jsonText(value);
  }
}
