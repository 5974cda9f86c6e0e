import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { SeqError, show } from '../../base/errors.ts';
import { allowHeader, methodOf, targetOf } from '../../base/request-target.ts';
import { isLoopback } from '../../model/address.ts';
import type { RawRequest, Endpoint } from './endpoints.ts';
import type { GatewayLimits } from './limits.ts';
import { ALL_ENDPOINTS, TIMEOUT_HEADER, TIMEOUT_PARAMETER } from './openapi.ts';
import { type HttpError, httpError } from './response.ts';

const NO_BYTES = Buffer.alloc(0);
/** More chunks of a body are merged, because each takes far more memory than a byte. */
const CHUNKS_MAX = 256;
const PATTERNS = ALL_ENDPOINTS.map((endpoint) => ({ endpoint, pattern: patternOf(endpoint.path) }));
const UTF8 = new TextDecoder('utf-8', { fatal: true });

/** The endpoint that matches a request. */
export interface MatchedEndpoint {
  readonly endpoint: Endpoint;
  /** The path parameters. */
  readonly path: RawRequest['path'];
}

/** The parsed query and headers of a request. */
export interface Head {
  readonly query: RawRequest['query'];
  readonly timeoutMs: number;
}

type RequestHead = Pick<IncomingMessage, 'method' | 'url' | 'headers'>;

/**
 * Finds the endpoint for a request. Call it BEFORE parsing the query or the body. `isLocal` means that the gateway
 * listens on loopback. Throws PERMISSION_DENIED for a request from a web page, and an HttpError if nothing matches.
 */
export function matchEndpoint(request: RequestHead, isLocal: boolean): MatchedEndpoint {
  const { host, path } = targetOf(request);
  checkCaller(request.headers, { host, isLocal });
  return findEndpoint(methodOf(request), path);
}

/** Throws an HttpError if there are too many headers or they violate HTTP. Call it BEFORE using any header. */
export function checkHead(
  request: RequestHead & Pick<IncomingMessage, 'rawHeaders' | 'httpVersion'>,
  { headerCountMax }: GatewayLimits,
): void {
  const count = request.rawHeaders.length / 2;
  if (count > headerCountMax)
    throw httpError(431, `a request must have at most ${headerCountMax} headers, got ${count}`);
  if (request.httpVersion === '1.1' && targetOf(request).host === undefined)
    throw httpError(400, 'an HTTP/1.1 request requires a host header');
  const { expect } = request.headers;
  if (expect !== undefined && !/^100-continue$/i.test(expect))
    throw httpError(417, `expect must be 100-continue, got ${show(expect)}`);
}

/** Parses the query and the timeout. Throws a SeqError if the endpoint does not accept the request. */
export function readHead(request: RequestHead, endpoint: Endpoint, limits: GatewayLimits): Head {
  const { method = '', headers } = request;
  if (endpoint.bodyFields === undefined && hasBody({ headers }))
    throw new SeqError('INVALID_ARGUMENT', `${method} ${endpoint.path} takes no body`);
  const all = readQuery(targetOf(request).query);
  if (!endpoint.isCall) return { query: all, timeoutMs: limits.timeoutDefaultMs };
  const { [TIMEOUT_PARAMETER]: inQuery, ...query } = all;
  return { query, timeoutMs: readTimeoutMs(inQuery, headers[TIMEOUT_HEADER.toLowerCase()], limits) };
}

/** Throws an HttpError with 404, or with 405 and the allowed methods. */
function findEndpoint(method: string, path: string): MatchedEndpoint {
  // Some clients percent-encode colons. Nothing else in our paths needs decoding.
  const plain = path.includes('%') ? path.replaceAll(/%3a/gi, ':') : path;
  for (const { endpoint, pattern } of PATTERNS) {
    const match = endpoint.method === method ? pattern.exec(plain) : null;
    if (match !== null) return { endpoint, path: match.groups ?? {} };
  }
  const found = PATTERNS.filter(({ pattern }) => pattern.test(plain));
  if (found.length === 0) throw httpError(404, `unknown path ${show(path)}; see /openapi.json`);
  const allow = allowHeader(found.map(({ endpoint }) => endpoint.method));
  throw httpError(405, `${show(path)} takes ${allow}, got ${show(method)}`, { allow });
}

/** Compiles a path such as '/v1/uids/{uid}:next' to named groups. Values contain no slash or colon. */
function patternOf(path: string): RegExp {
  return new RegExp(`^${path.replaceAll(/[.*+?^$|()[\]\\]/g, '\\$&').replaceAll(/\{(\w+)\}/g, '(?<$1>[^/:]*)')}$`);
}

/** Throws INVALID_ARGUMENT for a repeated parameter, which would be ambiguous. */
function readQuery(text: string): Record<string, string> {
  if (text === '') return {};
  const query = new Map<string, string>();
  for (const [key, value] of new URLSearchParams(text)) {
    if (query.has(key)) throw new SeqError('INVALID_ARGUMENT', `the query has ${show(key)} twice`);
    query.set(key, value);
  }
  return Object.fromEntries(query);
}

/** Throws INVALID_ARGUMENT if the timeout is malformed, out of range, or given in both the query and the header. */
function readTimeoutMs(
  inQuery: string | undefined,
  inHeader: string | string[] | undefined,
  limits: GatewayLimits,
): number {
  const text = inQuery ?? inHeader;
  if (inQuery !== undefined && inHeader !== undefined)
    throw new SeqError('INVALID_ARGUMENT', `set the timeout with ?timeout= or with ${TIMEOUT_HEADER}, not with both`);
  if (text === undefined) return limits.timeoutDefaultMs;
  const match = typeof text === 'string' ? /^(\d{1,6})(ms|s)$/.exec(text) : null;
  const timeoutMs = Number(match?.[1]) * (match?.[2] === 's' ? 1_000 : 1);
  if (!(timeoutMs >= 1 && timeoutMs <= limits.timeoutMaxMs)) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `timeout must be 1ms to ${limits.timeoutMaxMs / 1_000}s, with its unit, got ${show(text)}`,
    );
  }
  return timeoutMs;
}

/**
 * Throws PERMISSION_DENIED for a request from a web page, since any site could otherwise allocate numbers through its
 * visitors' browsers. On loopback, the Host header must also name this machine, which prevents DNS rebinding.
 */
function checkCaller(
  headers: IncomingHttpHeaders,
  { host, isLocal }: { readonly host: string | undefined; readonly isLocal: boolean },
): void {
  if (headers.origin !== undefined)
    throw denied(`requests from browser pages are not allowed, got origin ${show(headers.origin)}`);
  const site = headers['sec-fetch-site'];
  if (site !== undefined && site !== 'none')
    throw denied(`requests from browser pages are not allowed, got sec-fetch-site ${show(site)}`);
  if (isLocal && !isLocalHost(host)) {
    throw denied(
      'this port accepts only local requests: ' +
        `the host header must be localhost or a loopback address, got ${show(host)}`,
    );
  }
}

function isLocalHost(host: string | undefined): boolean {
  // Only HTTP/1.0 may omit the header, and browsers do not use it.
  if (host === undefined) return true;
  try {
    const name = host.toLowerCase();
    return isLoopback(/:\d+$/.test(name) ? name : `${name}:80`);
  } catch (error) {
    if (error instanceof SeqError) return false;
    throw error;
  }
}

/** Parses a JSON object; an empty body yields {}. Throws a SeqError or HttpError for other content or content types. */
export function parseBody(bytes: Uint8Array, headers: IncomingHttpHeaders): RawRequest['body'] {
  if (bytes.length === 0) return {};
  checkContent(headers);
  let value: unknown;
  try {
    value = JSON.parse(UTF8.decode(bytes));
  } catch (cause) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the body is not JSON in UTF-8: ${cause instanceof Error ? cause.message : ''}`,
      { cause },
    );
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the body must be a JSON object, got ${Array.isArray(value) ? 'an array' : show(value)}`,
    );
  }
  return value as RawRequest['body'];
}

/**
 * Reads the body, calling `sendContinue` first. Rejects with an HttpError if the body is too large, and with ABORTED
 * if the client disconnects.
 */
export function readBody(request: IncomingMessage, bytesMax: number, sendContinue: () => void): Promise<Buffer> {
  if (!hasBody(request)) return Promise.resolve(NO_BYTES);
  const tooLong = (): HttpError => httpError(413, `the body must be at most ${bytesMax} bytes`);
  if (Number(request.headers['content-length'] ?? 0) > bytesMax) return Promise.reject(tooLong());
  sendContinue();
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    let sizeBytes = 0;
    const onClose = (): void => {
      if (!request.readableEnded)
        reject(new SeqError('ABORTED', 'the connection ended before the body did', { definite: true }));
    };
    const onData = (chunk: Buffer): void => {
      sizeBytes += chunk.length;
      if (sizeBytes > bytesMax) {
        // Destroying the request would close the connection before the error response is sent.
        request.off('data', onData).pause();
        return reject(tooLong());
      }
      chunks.push(chunk);
      if (chunks.length > CHUNKS_MAX) chunks.push(Buffer.concat(chunks.splice(0)));
    };
    // The client may have disconnected while the request was queued.
    if (request.destroyed) return onClose();
    request
      .on('data', onData)
      .on('close', onClose)
      .on('end', () => resolve(chunks.length > 1 ? Buffer.concat(chunks) : (chunks[0] ?? NO_BYTES)));
  });
}

function checkContent(headers: IncomingHttpHeaders): void {
  const type = headers['content-type'];
  if (!/^application\/json\s*(;\s*charset=("?)utf-8\2\s*)?$/i.test(type ?? '')) {
    throw httpError(
      415,
      `a body must come with content-type: application/json, got ${type === undefined ? 'none' : show(type)}`,
    );
  }
  const encoding = headers['content-encoding'] ?? 'identity';
  if (encoding !== 'identity')
    throw httpError(415, `the body must not be compressed, got content-encoding ${show(encoding)}`);
}

function denied(message: string): SeqError {
  return new SeqError('PERMISSION_DENIED', message);
}

/** Whether the headers announce a body. */
export function hasBody({ headers }: Pick<IncomingMessage, 'headers'>): boolean {
  return headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) !== 0;
}
