import { type IncomingMessage, request as requestPlain, type RequestOptions } from 'node:http';
import { request as requestSecure } from 'node:https';
import type { Clock } from '../../base/clock.ts';
import { type ErrorCode, ERRORS, messageOf, optional, SeqError } from '../../base/errors.ts';
import { isLoopback, isWildcard, splitAddress } from '../../model/address.ts';
import { classifyConnectionError } from '../../rpc/connection-fault.ts';
import type { NodeAnswer } from '../../admin/cluster-health.ts';
import type { DialFiles } from './connection.ts';
import { httpOptionsOf } from './dial.ts';

/** Longer pages are truncated. */
const PAGE_BYTES_MAX = 4 * 1_048_576;

export interface AdminRequest {
  /** `host:port` of adminListen. */
  readonly admin: string;
  readonly method?: 'GET' | 'PUT' | 'POST';
  /** Includes the query string. */
  readonly path: string;
  /** `undefined` for plain HTTP. */
  readonly tls?: DialFiles | undefined;
  /** Covers the whole response, including its body. */
  readonly timeoutMs: number;
  readonly clock: Clock;
}

/** Where to dial a node's admin port. `undefined` if it reports none, or one that only its own machine can reach. */
export function adminAddressOf({ address, status }: NodeAnswer): string | undefined {
  const admin = status?.adminAddress ?? '';
  if (admin === '' || (isLoopback(admin) && !isLoopback(address))) return undefined;
  return isWildcard(admin) ? `${splitAddress(address).host}:${splitAddress(admin).port}` : admin;
}

/** Reads an admin page, whatever its HTTP status, up to PAGE_BYTES_MAX. Rejects with UNAVAILABLE or TIMEOUT. */
export function readAdminPort(request: AdminRequest): Promise<string> {
  return openAdminPort(request, async (response) => {
    let text = '';
    response.setEncoding('utf8');
    for await (const chunk of response) {
      text += String(chunk);
      if (text.length >= PAGE_BYTES_MAX) break;
    }
    return text.slice(0, PAGE_BYTES_MAX);
  });
}

/** Requests a /debug page and passes the response to `take`. Rejects with the node's error unless the status is 200. */
export function requestDebugPage<Result>(
  request: AdminRequest,
  take: (response: IncomingMessage) => Promise<Result>,
): Promise<Result> {
  return openAdminPort(request, async (response) => {
    if (response.statusCode === 200) return take(response);
    throw errorOf(await textOf(response), request);
  });
}

export async function textOf(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of response) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks).toString('utf8');
}

async function openAdminPort<Result>(
  request: AdminRequest,
  take: (response: IncomingMessage) => Promise<Result>,
): Promise<Result> {
  const { admin, method = 'GET', path, timeoutMs, clock } = request;
  const { host, port } = splitAddress(admin);
  const abort = new AbortController();
  // Only PUT changes the node, so only its outcome can be unknown.
  const definite = method !== 'PUT';
  const cancel = clock.after(timeoutMs, () => abort.abort());
  try {
    const options = { host: host.replace(/^\[(.*)\]$/, '$1'), port, path, method, agent: false, signal: abort.signal };
    return await take(await responseTo(request.tls, options));
  } catch (cause) {
    if (SeqError.is(cause)) throw cause;
    if (abort.signal.aborted)
      throw new SeqError('TIMEOUT', `${admin} did not answer ${path} within ${timeoutMs}ms`, { cause, definite });
    throw new SeqError('UNAVAILABLE', `asking the admin port ${admin} for ${path} failed: ${messageOf(cause)}`, {
      cause,
      definite,
      ...optional('connectionFault', classifyConnectionError(messageOf(cause))),
    });
  } finally {
    cancel();
  }
}

function responseTo(tls: DialFiles | undefined, options: RequestOptions): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const request =
      tls === undefined
        ? requestPlain(options, resolve)
        : requestSecure({ ...options, ...httpOptionsOf(tls) }, resolve);
    request.once('error', reject);
    request.end();
  });
}

/** Decodes the node's error response. Any other body comes from a different server. */
function errorOf(text: string, { admin, path }: AdminRequest): SeqError {
  const body = tryParseJson(text);
  const options = { definite: true };
  if (body?.code === 'NOT_FOUND')
    return new SeqError('INVALID_ARGUMENT', `${admin} has no page ${path}: ${String(body.message)}`, options);
  const code = Object.keys(ERRORS).find((known): known is ErrorCode => known === body?.code);
  return new SeqError(
    code ?? 'PROTOCOL',
    code === undefined ? `${admin} does not know ${path}` : `${admin}: ${String(body?.message)}`,
    options,
  );
}

function tryParseJson(text: string): { readonly code?: unknown; readonly message?: unknown } | undefined {
  try {
    return JSON.parse(text) as { readonly code?: unknown };
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}
