import { readFile } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';
import { type ErrorCode, hasCode, SeqError, show } from '../base/errors.ts';
import { allowHeader, methodOf, targetOf } from '../base/request-target.ts';
import type { RoutingTable } from '../model/routing.ts';
import { authorizeRead } from '../rpc/auth/access.ts';
import type { AdminResponse, ConsolePort, Identify } from '../telemetry/admin-server.ts';
import { lookUp } from './lookup.ts';
import { pageFile } from './page-files.ts';

export const CONSOLE_PATH = '/console/';
const API_PATH = `${CONSOLE_PATH}api/`;

/** The page may load only its own files, may not be framed, and cannot turn a string into markup. */
const HEADERS = {
  'content-security-policy': [
    "default-src 'none'",
    ...['script', 'style', 'img', 'connect'].map((kind) => `${kind}-src 'self'`),
    ...['base-uri', 'form-action', 'frame-ancestors', 'trusted-types'].map((directive) => `${directive} 'none'`),
    "require-trusted-types-for 'script'",
  ].join('; '),
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'same-origin',
};

const FILE_TYPES: ReadonlyMap<string, string> = new Map([
  ['html', 'text/html'],
  ['css', 'text/css'],
  ['js', 'text/javascript'],
  ['mjs', 'text/javascript'],
  ['svg', 'image/svg+xml'],
  ['txt', 'text/plain'],
]);

/** Every other error is 503. */
const STATUS: { readonly [Code in ErrorCode]?: number } = {
  INVALID_ARGUMENT: 400,
  OUT_OF_RANGE: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
};

/** Changes a dev cluster, and optionally returns a result. Throws a SeqError to refuse. */
export type Act = (query: URLSearchParams) => Promise<object> | void;

export interface ConsoleOptions {
  /** Returns what the page shows. Rejects with a SeqError if that is unknown. */
  readonly overview: () => Promise<object>;
  /** Returns the current routing table. Rejects like `overview`. */
  readonly table: () => Promise<RoutingTable>;
  /** The acts, by path below api/. Only a dev cluster has any. */
  readonly acts?: ReadonlyMap<string, Act>;
  /** The node's advertised host. Without TLS, a browser must use this name, localhost or an IP address. */
  readonly hostName?: string | undefined;
}

/**
 * Serves the console. Its static files are public, because they hold no data and a browser needs them to ask for a
 * token. With TLS, the overview requires the role monitor or admin.
 */
export class ConsoleHandler implements ConsolePort {
  readonly #options: ConsoleOptions;

  constructor(options: ConsoleOptions) {
    this.#options = options;
  }

  /** `identify` is `undefined` if TLS is disabled. Rejects only on a bug. */
  async answer(request: IncomingMessage, identify: Identify | undefined): Promise<AdminResponse> {
    const response = await this.#dispatch(request, identify).catch((error: unknown) => {
      if (!SeqError.is(error)) throw error;
      return json(STATUS[error.code] ?? 503, { code: error.code, message: error.message });
    });
    return { ...response, headers: { ...HEADERS, ...response.headers } };
  }

  async #dispatch(request: IncomingMessage, identify: Identify | undefined): Promise<AdminResponse> {
    const { path, query } = targetOf(request);
    if (path === '/' || `${path}/` === CONSOLE_PATH)
      return { status: 302, body: `see ${CONSOLE_PATH}\n`, headers: { location: CONSOLE_PATH } };
    if (!path.startsWith(API_PATH)) return wrongMethod(request, 'GET') ?? (await staticFile(path));
    if (identify === undefined) requireOwnHost(request, this.#options.hostName);
    else authorizeRead(CONSOLE_PATH, identify());
    const name = path.slice(API_PATH.length);
    if (name === 'overview') return wrongMethod(request, 'GET') ?? json(200, await this.#options.overview());
    if (name === 'section')
      return wrongMethod(request, 'GET') ?? json(200, lookUp(await this.#options.table(), new URLSearchParams(query)));
    const act = this.#options.acts?.get(name);
    if (act === undefined) return notFound(path);
    requireSameOrigin(request);
    return wrongMethod(request, 'POST') ?? json(200, (await act(new URLSearchParams(query))) ?? {});
  }
}

async function staticFile(path: string): Promise<AdminResponse> {
  // The pattern admits no path that leaves the page's folder.
  const [, name = '', extension = ''] =
    /^\/console\/([a-z-]{1,32}\.([a-z]+))$/.exec(path === CONSOLE_PATH ? `${path}index.html` : path) ?? [];
  const type = FILE_TYPES.get(extension);
  if (type === undefined) return notFound(path);
  try {
    return {
      status: 200,
      type: `${type}; charset=utf-8`,
      body: await readFile(pageFile(name), 'utf8'),
    };
  } catch (cause) {
    if (hasCode(cause, 'ENOENT')) return notFound(path);
    // A node that is out of file descriptors must not exit because of a page.
    throw new SeqError('UNAVAILABLE', `${path} could not be read`, { cause });
  }
}

/** Keeps out other sites that resolve their name to this node (DNS rebinding): they still send their own name. */
function requireOwnHost(request: IncomingMessage, hostName = 'localhost'): void {
  const host = (targetOf(request).host ?? '').replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  if (host === 'localhost' || host === hostName.toLowerCase() || isIP(host) !== 0) return;
  throw new SeqError(
    'PERMISSION_DENIED',
    `without TLS, open the console by IP address, as localhost or by the node's advertised host, got ${show(host)}`,
  );
}

/** A browser sends Origin with every POST. A request without it comes from a program such as curl. */
function requireSameOrigin({ headers: { origin, host } }: IncomingMessage): void {
  if (origin === undefined || origin === `http://${host}`) return;
  throw new SeqError(
    'PERMISSION_DENIED',
    `only the console's own page may change the cluster, got the origin ${show(origin)}`,
  );
}

function wrongMethod(request: IncomingMessage, method: string): AdminResponse | undefined {
  if (methodOf(request) === method) return undefined;
  return {
    ...json(405, { code: 'INVALID_ARGUMENT', message: `the method must be ${method}, got ${request.method}` }),
    allow: allowHeader([method]),
  };
}

function notFound(path: string): AdminResponse {
  return json(404, { code: 'NOT_FOUND', message: `the console has no ${show(path)}` });
}

function json(status: number, value: object): AdminResponse {
  const body = JSON.stringify(value, (_key, field: unknown) => (typeof field === 'bigint' ? field.toString() : field));
  return { status, type: 'application/json', body: `${body}\n` };
}
