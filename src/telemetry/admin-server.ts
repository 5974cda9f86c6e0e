import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import { Canceller } from '../base/cancellation.ts';
import { optional, SeqError } from '../base/errors.ts';
import { methodOf, targetOf } from '../base/request-target.ts';
import { authorizeRead, type Principal } from '../rpc/auth/access.ts';
import { certificateOf } from '../rpc/auth/tls.ts';
import { Http1Listener } from '../rpc/server/http1.ts';
import type { Listener, PortOptions } from '../rpc/server/listener.ts';
import type { ServerSecurity } from '../rpc/server/server.ts';
import type { StartObstacle } from '../rpc/server/service.ts';
import { DebugHandler, type DebugOptions } from './debug-handler.ts';

/** How long a whole request may take to arrive before its connection is closed. */
const REQUEST_TIMEOUT_MS = 5_000;
/** How often Node checks for timed-out requests. */
const TIMEOUT_CHECK_EVERY_MS = 1_000;
/** How long an idle connection stays open. Keeping it between scrapes is not worthwhile. */
const KEEP_ALIVE_MS = 5_000;
/** No single address can take all connections and make a probe fail. A running profile must not delay a stop. */
const LIMITS = { connectionsMax: 512, connectionsPerAddressMax: 256, drainMs: 200 };
/** After this many requests a client must reconnect. */
const REQUESTS_PER_CONNECTION_MAX = 100;

const TEXT = 'text/plain; charset=utf-8';

/** A condition that must hold for the node to be ready. */
export interface ReadinessCheck {
  readonly name: string;
  /** If set, the check counts only when the query has this parameter. */
  readonly onlyFor?: string;
  isPassed(): boolean | Promise<boolean>;
}

/** What /primary needs from an AllocSvr. */
export interface PrimaryCheck {
  isActive(): boolean;
  /** Told whether the load balancer at an IP address sends its new connections to another node. */
  readonly balancers: { report(address: string | undefined, prefersAnother: boolean): void };
}

/** Authenticates the sender of a request. Returns `undefined` for an anonymous one, or throws a SeqError. */
export type Identify = () => Principal | undefined;

/** Serves / and everything under /console. `identify` is `undefined` if TLS is disabled. */
export interface ConsolePort {
  answer(request: IncomingMessage, identify: Identify | undefined): Promise<AdminResponse>;
}

export interface AdminServerOptions extends PortOptions, StartObstacle {
  /** Rendered for each scrape. Concurrent scrapes share one rendering. */
  readonly metrics: { readonly contentType: string; render(): Promise<string> };
  readonly checks: readonly ReadinessCheck[];
  /** Absent on the port of a store or a gateway, where /primary always fails. */
  readonly primary?: PrimaryCheck | undefined;
  /** The /debug endpoints. They are restricted to admins or, without TLS, to callers on this machine. */
  readonly debug: DebugOptions;
  readonly console?: ConsolePort;
  /** Called if rendering or a check throws, which is a bug. */
  readonly onBug: (error: unknown) => void;
  /**
   * With TLS, everything but the probes and the console's static files requires credentials. `undefined` if TLS is
   * disabled, in which case callers are not authenticated.
   */
  readonly security?: ServerSecurity | undefined;
}

type ListenerOptions = PortOptions & Pick<AdminServerOptions, 'onBug'>;
type Dispatch = (request: IncomingMessage, response: ServerResponse) => Promise<AdminResponse>;

export interface AdminResponse {
  readonly status: number;
  readonly body: string | Readable;
  readonly type?: string;
  /** The Allow header of a 405 response. */
  readonly allow?: string;
  readonly headers?: Readonly<Record<string, string>>;
}

/**
 * The HTTP server for operators' tools. It serves /metrics, /livez (the event loop responds), /readyz (all checks pass;
 * ?verbose lists them), /primary (ready and active), the console and the /debug endpoints of DebugHandler.
 */
export class AdminServer {
  readonly #listener: Listener;

  private constructor(listener: Listener) {
    this.#listener = listener;
  }

  /** Binds and serves. Throws like Listener.listen(). */
  static start(options: AdminServerOptions): Promise<AdminServer> {
    const handler = new RequestHandler(options);
    return AdminServer.#listen(options, (request, response) => handler.dispatch(request, response));
  }

  /** Serves only a console, without TLS. Throws like start(). */
  static startConsole(
    options: Omit<ListenerOptions, 'security'> & { readonly console: ConsolePort },
  ): Promise<AdminServer> {
    return AdminServer.#listen(options, (request) => options.console.answer(request, undefined));
  }

  static async #listen(options: ListenerOptions, dispatch: Dispatch): Promise<AdminServer> {
    const server = createServer({
      requestTimeout: REQUEST_TIMEOUT_MS,
      headersTimeout: REQUEST_TIMEOUT_MS,
      connectionsCheckingInterval: TIMEOUT_CHECK_EVERY_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
    });
    server.maxRequestsPerSocket = REQUESTS_PER_CONNECTION_MAX;
    const handle = (request: IncomingMessage, response: ServerResponse): void =>
      void respond(response, dispatch(request, response), options);
    const listener = new Http1Listener({ ...options, limits: { ...LIMITS, ...options.limits } }, server, handle);
    await listener.listen();
    return new AdminServer(listener);
  }

  /** The bound `host:port`, with the actual port if 0 was requested. */
  get address(): string {
    return this.#listener.address;
  }

  /** Drains the connections. Resolves when the port is free. */
  close(): Promise<void> {
    return this.#listener.close();
  }
}

/** Never rejects. */
async function respond(
  response: ServerResponse,
  answer: Promise<AdminResponse>,
  { onBug }: ListenerOptions,
): Promise<void> {
  const { status, body, type, allow, headers } = await answer.catch((error: unknown): AdminResponse => {
    onBug(error);
    return { status: 500, body: 'this is a bug; see the log of the node\n' };
  });
  response.writeHead(status, {
    'content-type': type ?? TEXT,
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
    ...headers,
    ...optional('allow', allow),
    ...(hasBody(response.req) ? { connection: 'close' } : {}),
  });
  if (body instanceof Readable) pipe(body, response);
  else response.end(body);
}

/** Dispatches the requests of the admin port. */
class RequestHandler {
  readonly #options: AdminServerOptions;
  readonly #debug: DebugHandler;
  #rendering: Promise<string> | undefined;

  constructor(options: AdminServerOptions) {
    this.#options = options;
    this.#debug = new DebugHandler(options.debug);
  }

  async dispatch(request: IncomingMessage, response: ServerResponse): Promise<AdminResponse> {
    const { path, query } = targetOf(request);
    if (path.startsWith('/debug/')) return { ...(await this.#serveDebug(request, response)), type: 'application/json' };
    const { console: page, security } = this.#options;
    if (page !== undefined && /^\/(console(\/.*)?)?$/.test(path))
      return page.answer(request, security && (() => callerOf(security, request)));
    switch (path) {
      case '/primary':
        return this.#primary(request, new URLSearchParams(query));
      case '/metrics':
      case '/livez':
      case '/readyz':
        if (methodOf(request) !== 'GET')
          return { status: 405, body: `${path} is read-only: use GET or HEAD\n`, allow: 'GET, HEAD' };
        if (path === '/metrics') {
          const denied = this.#checkAccess(path, request);
          if (denied !== undefined) return denied;
        }
        if (path === '/readyz') return this.#ready(new URLSearchParams(query));
        return path === '/livez'
          ? { status: 200, body: 'ok\n' }
          : { status: 200, body: await this.#metrics(), type: this.#options.metrics.contentType };
      default:
        return {
          status: 404,
          body:
            'not found; try /console/, /metrics, /livez, /primary, /readyz, ' +
            '/readyz?verbose, and for admins /debug/status and others\n',
        };
    }
  }

  #serveDebug(request: IncomingMessage, response: ServerResponse): Promise<AdminResponse> {
    const disconnected = new Canceller();
    response.once('close', () => disconnected.abort('the caller is gone'));
    const { security } = this.#options;
    return this.#debug.answer(request, {
      identify: security === undefined ? undefined : () => callerOf(security, request),
      signal: disconnected,
    });
  }

  /** Returns a 401 or 403 response, or `undefined` if the caller is authorized. */
  #checkAccess(path: string, request: IncomingMessage): AdminResponse | undefined {
    const { security } = this.#options;
    if (security === undefined) return undefined;
    try {
      authorizeRead(path, callerOf(security, request));
      return undefined;
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      return { status: error.code === 'UNAUTHENTICATED' ? 401 : 403, body: `${error.message}\n` };
    }
  }

  /** Concurrent scrapes share one rendering. */
  #metrics(): Promise<string> {
    this.#rendering ??= this.#options.metrics.render().finally(() => {
      this.#rendering = undefined;
    });
    return this.#rendering;
  }

  /** Answers as Patroni does. A load balancer may pass the number of nodes that it sees as primary in `primaries`. */
  async #primary(request: IncomingMessage, query: URLSearchParams): Promise<AdminResponse> {
    if (!['GET', 'OPTIONS'].includes(methodOf(request)))
      return { status: 405, body: '/primary is read-only: use GET, HEAD or OPTIONS\n', allow: 'GET, HEAD, OPTIONS' };
    const { primary } = this.#options;
    if (primary === undefined) return { status: 503, body: "not primary: this is not an AllocSvr's admin port\n" };
    const ready = await this.#ready(query);
    const isActive = primary.isActive();
    if (query.has('primaries'))
      primary.balancers.report(request.socket.remoteAddress, !isActive && query.get('primaries') === '1');
    return isActive || ready.status !== 200
      ? ready
      : { status: 503, body: 'not primary: this AllocSvr is a standby\n' };
  }

  async #ready(query: URLSearchParams): Promise<AdminResponse> {
    const checks = this.#options.checks.filter(({ onlyFor }) => onlyFor === undefined || query.has(onlyFor));
    const results = await Promise.all(checks.map(async (check) => ({ ...check, isPassed: await check.isPassed() })));
    const failed = results.filter(({ isPassed }) => !isPassed).map(({ name }) => name);
    const lines = query.has('verbose')
      ? results.map(({ name, isPassed }) => `[${isPassed ? '+' : '-'}] ${name} ${isPassed ? 'ok' : 'failed'}\n`)
      : [];
    const summary = failed.length === 0 ? 'ok\n' : `not ready: ${failed.join(', ')}\n`;
    const why = this.#options.whyNotStarted?.();
    if (why !== undefined) lines.push(`${why}\n`);
    return { status: failed.length === 0 ? 200 : 503, body: `${lines.join('')}${summary}` };
  }
}

/** Throws UNAUTHENTICATED for an unknown token. */
function callerOf(
  { authenticator }: ServerSecurity,
  { socket, headers: { authorization } }: IncomingMessage,
): Principal | undefined {
  return authenticator.identify({ certificate: certificateOf(socket), authorization });
}

/** Destroys either stream if the other closes early: a partial snapshot is useless, and an unread one wastes memory. */
function pipe(body: Readable, response: ServerResponse): void {
  response.once('close', () => body.destroy());
  body.once('error', () => response.destroy());
  body.once('close', () => {
    if (!body.readableEnded) response.destroy();
  });
  body.pipe(response);
}

/** The server never reads a request body, so a connection that sent one cannot be reused. */
function hasBody({ headers }: IncomingMessage): boolean {
  return headers['transfer-encoding'] !== undefined || (headers['content-length'] ?? '0') !== '0';
}
