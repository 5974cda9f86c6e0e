import { type IncomingMessage, request as requestPlain, type RequestOptions } from 'node:http';
import { request as requestSecure } from 'node:https';
import type { Clock } from '../base/clock.js';
import { type ErrorCode, ERRORS, messageOf, SeqError } from '../base/errors.js';
import { splitAddress } from '../model/address.js';
import type { DialFiles } from './connection.js';
import { httpOptionsOf } from './dial.js';

/** The longest a page may be, in bytes; what is longer is cut off. */
const PAGE_BYTES_MAX = 4 * 1_048_576;

export interface AdminRequest {
  /** `host:port` of adminListen. */
  readonly admin: string;
  readonly method?: 'GET' | 'PUT' | 'POST';
  /** With its query. */
  readonly path: string;
  /** Undefined: plain. */
  readonly tls?: DialFiles | undefined;
  /** Until the answer is there, its text included. */
  readonly timeoutMs: number;
  readonly clock: Clock;
}

/** The text of a page of an admin port, whatever its status, cut at PAGE_BYTES_MAX. Rejects with UNAVAILABLE or TIMEOUT. */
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

/** What is below /debug: as `take` makes it of the answer. Rejects also with what the node refused it with. */
export function askDebug<Result>(request: AdminRequest, take: (response: IncomingMessage) => Promise<Result>): Promise<Result> {
  return openAdminPort(request, async (response) => {
    if (response.statusCode === 200) return take(response);
    throw refusalOf(await textOf(response), request);
  });
}

export async function textOf(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of response) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks).toString('utf8');
}

async function openAdminPort<Result>(asked: AdminRequest, take: (response: IncomingMessage) => Promise<Result>): Promise<Result> {
  const { admin, method = 'GET', path, timeoutMs, clock } = asked;
  const { host, port } = splitAddress(admin);
  const abort = new AbortController();
  // Whoever only looks leaves nothing open.
  const definite = method !== 'PUT';
  const cancel = clock.after(timeoutMs, () => abort.abort());
  try {
    const options = { host: host.replace(/^\[(.*)\]$/, '$1'), port, path, method, agent: false, signal: abort.signal };
    return await take(await responseTo(asked.tls, options));
  } catch (cause) {
    if (SeqError.is(cause)) throw cause;
    if (abort.signal.aborted) throw new SeqError('TIMEOUT', `${admin} did not answer ${path} within ${timeoutMs}ms`, { cause, definite });
    throw new SeqError('UNAVAILABLE', `asking the admin port ${admin} for ${path} failed: ${messageOf(cause)}`, { cause, definite });
  } finally {
    cancel();
  }
}

function responseTo(tls: DialFiles | undefined, options: RequestOptions): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const request = tls === undefined ? requestPlain(options, resolve) : requestSecure({ ...options, ...httpOptionsOf(tls) }, resolve);
    request.once('error', reject);
    request.end();
  });
}

/** As the node put it; what speaks otherwise is no admin port of ours, or an older one. */
function refusalOf(text: string, { admin, path }: AdminRequest): SeqError {
  const said = parsed(text);
  const options = { definite: true };
  if (said?.code === 'NOT_FOUND') return new SeqError('INVALID_ARGUMENT', `${admin} has no page ${path}: ${String(said.message)}`, options);
  const code = Object.keys(ERRORS).find((known): known is ErrorCode => known === said?.code);
  return new SeqError(code ?? 'PROTOCOL', code === undefined ? `${admin} does not know ${path}` : `${admin}: ${String(said?.message)}`, options);
}

function parsed(text: string): { readonly code?: unknown; readonly message?: unknown } | undefined {
  try {
    return JSON.parse(text) as { readonly code?: unknown };
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}
