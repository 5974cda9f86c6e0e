import type { IncomingMessage } from 'node:http';
import { Session } from 'node:inspector/promises';
import { isIP } from 'node:net';
import type { Readable } from 'node:stream';
import { getHeapSnapshot, getHeapStatistics } from 'node:v8';
import type { CancelSignal } from '../base/cancellation.ts';
import { type Clock, sleep } from '../base/clock.ts';
import { type ErrorCode, SeqError, show } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { allowHeader, methodOf, targetOf } from '../base/request-target.ts';
import { isLoopback } from '../model/address.ts';
import { authorizeDebug, type Principal } from '../rpc/auth/access.ts';
import { type AuditEvent, callerFields } from '../rpc/auth/audit.ts';
import { type LogThreshold, parseLogLevel } from './log-level.ts';

/** The default and maximum number of rows on a page. */
const ROWS_DEFAULT = 1_000;
const ROWS_MAX = 10_000;
/** The default duration of a CPU profile. */
const PROFILE_DEFAULT_MS = 10_000;

/** The maximum duration of a CPU profile, which keeps all its samples in memory. */
const PROFILE_MAX_MS = 60_000;
/** The sampling interval. A thousand samples a second cost about one percent of CPU. */
const SAMPLE_EVERY_US = 1_000;
/**
 * A snapshot of a larger heap must be requested explicitly. It pauses the process for about a second per 100 MB and
 * doubles its memory use.
 */
const HEAP_DEFAULT_MAX_MB = 128;
/** How long a client has to read a heap snapshot, which stays in memory until then. */
const READ_MAX_MS = 120_000;
const MB = 1_048_576;

const STATUS: { readonly [Code in ErrorCode]?: number } = {
  INVALID_ARGUMENT: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  RESOURCE_EXHAUSTED: 429,
  UNAVAILABLE: 503,
};

/** The requested part of a long list. */
export interface Slice {
  /** The zero-based index of the first row. */
  readonly from: number;
  readonly limit: number;
}

export interface DebugOptions {
  /** The node's debug pages, by name. */
  readonly pages: Readonly<Record<string, (slice: Slice) => object | Promise<object>>>;
  readonly threshold: LogThreshold;
  readonly profiler: Profiler;
  /** Records changes and failed requests. */
  readonly audit: Observer<AuditEvent>;
}

interface DebugResponse {
  readonly status: number;
  readonly body: string | Readable;
  /** The Allow header of a 405 response. */
  readonly allow?: string;
}

/** The sender of a request. `signal` aborts when the sender disconnects. */
interface Requester {
  /** Authenticates the sender, or throws a SeqError. `undefined` if TLS is disabled. */
  readonly identify: (() => Principal | undefined) | undefined;
  readonly signal: CancelSignal;
}

type Action = (query: URLSearchParams, signal: CancelSignal) => string | Readable | Promise<string>;

/** Serves the /debug endpoints. Responses are JSON with 64-bit numbers as strings; errors are `{ code, message }`. */
export class DebugHandler {
  readonly #options: DebugOptions;
  /** The endpoints, keyed by path and then by method. */
  readonly #endpoints: ReadonlyMap<string, Readonly<Record<string, Action>>>;

  constructor(options: DebugOptions) {
    this.#options = options;
    const { pages, profiler } = options;
    this.#endpoints = new Map<string, Readonly<Record<string, Action>>>([
      ...Object.entries(pages).map(([name, page]): [string, Readonly<Record<string, Action>>] => [
        `/debug/${name}`,
        { GET: async (query) => toJson(await page(sliceOf(query))) },
      ]),
      ['/debug/loglevel', { GET: () => this.#logLevel(), PUT: (query) => this.#setLogLevel(query) }],
      [
        '/debug/profile',
        { POST: (query, signal) => profiler.cpuProfile(numberOf(query, 'forMs') ?? PROFILE_DEFAULT_MS, signal) },
      ],
      [
        '/debug/heap',
        { POST: (query) => profiler.heapSnapshot({ maxMb: numberOf(query, 'maxMb') ?? HEAP_DEFAULT_MAX_MB }) },
      ],
    ]);
  }

  /** Rejects only on a bug. */
  async answer(request: IncomingMessage, { identify, signal }: Requester): Promise<DebugResponse> {
    const method = methodOf(request);
    const { path, query: search } = targetOf(request);
    let principal: Principal | undefined;
    let outcome = 'OK';
    let details = '';
    try {
      if (identify === undefined) requireLocal(request);
      else {
        principal = identify();
        authorizeDebug(path, principal);
      }
      refuseWebPages(request);
      const actions = this.#endpoints.get(path);
      if (actions === undefined)
        return {
          status: 404,
          body: toJson({ code: 'NOT_FOUND', message: `not found; try ${[...this.#endpoints.keys()].join(', ')}` }),
        };
      const action = actions[method];
      const methods = Object.keys(actions);
      const message = `${path} takes ${methods.join(', ')}, got ${method}`;
      if (action === undefined)
        return { status: 405, body: toJson({ code: 'INVALID_ARGUMENT', message }), allow: allowHeader(methods) };
      return { status: 200, body: await action(new URLSearchParams(search), signal) };
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      outcome = error.code;
      details = error.message;
      return { status: STATUS[error.code] ?? 500, body: toJson({ code: error.code, message: error.message }) };
    } finally {
      // Audit everything except successful reads.
      if (method !== 'GET' || outcome !== 'OK') {
        const from = `${request.socket.remoteAddress ?? ''}:${request.socket.remotePort ?? ''}`;
        const origin = { from, request: '', arguments: search };
        this.#options.audit({
          type: 'audit',
          method: `${method} ${path}`,
          ...callerFields(principal),
          ...origin,
          outcome,
          details,
        });
      }
    }
  }

  #logLevel(): string {
    const { level, usual, leftMs } = this.#options.threshold;
    return toJson({ level, usual, leftMs: leftMs === undefined ? undefined : Math.ceil(leftMs) });
  }

  #setLogLevel(query: URLSearchParams): string {
    this.#options.threshold.set(parseLogLevel(query.get('level') ?? undefined, 'level'), numberOf(query, 'forMs'));
    return this.#logLevel();
  }
}

/**
 * Without TLS the caller cannot be identified, so only local callers are allowed. The Host check also keeps out web
 * pages in a local browser: after DNS rebinding, such a page still sends its own host name.
 */
function requireLocal(request: IncomingMessage): void {
  const caller = (request.socket.remoteAddress ?? '').replace(/^::ffff:/, '');
  if (!isLoopback(isIP(caller) === 6 ? `[${caller}]:0` : `${caller || 'unknown'}:0`))
    throw new SeqError(
      'PERMISSION_DENIED',
      `without TLS /debug answers this machine only, and ${caller} is another one`,
    );
  const host = (targetOf(request).host ?? '').replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  if (host !== 'localhost' && isIP(host) === 0)
    throw new SeqError(
      'PERMISSION_DENIED',
      `without TLS /debug must be requested by IP address or as localhost, got the host ${show(host)}`,
    );
}

/** A browser that holds an admin's certificate for the console would present it for any site's request. */
function refuseWebPages({ headers: { origin } }: IncomingMessage): void {
  if (origin !== undefined)
    throw new SeqError('PERMISSION_DENIED', `/debug does not answer web pages, got the origin ${show(origin)}`);
}

function sliceOf(query: URLSearchParams): Slice {
  const limit = numberOf(query, 'limit') ?? ROWS_DEFAULT;
  if (limit < 1 || limit > ROWS_MAX)
    throw new SeqError('INVALID_ARGUMENT', `limit must be in [1, ${ROWS_MAX}], got ${limit}`);
  return { from: numberOf(query, `from`) ?? 0, limit };
}

/** `undefined` if the parameter is absent. */
function numberOf(query: URLSearchParams, name: string): number | undefined {
  const text = query.get(name);
  if (text === null) return undefined;
  if (!/^\d{1,15}$/.test(text))
    throw new SeqError('INVALID_ARGUMENT', `${name} must be a whole number, got ${show(text)}`);
  return Number(text);
}

function toJson(body: object): string {
  const json = JSON.stringify(
    body,
    (_key, value: unknown) => (typeof value === 'bigint' ? value.toString() : value),
    2,
  );
  return `${json}\n`;
}

/** Profiles this process. Only one profile runs at a time, because it takes CPU and memory from the service. */
export class Profiler {
  readonly #clock: Clock;
  #inProgress: string | undefined;

  constructor({ clock }: { readonly clock: Clock }) {
    this.#clock = clock;
  }

  /**
   * Samples the CPU for `forMs` or until `signal` aborts, and returns a .cpuprofile. Throws INVALID_ARGUMENT, or
   * RESOURCE_EXHAUSTED while another profile is running.
   */
  async cpuProfile(forMs: number, signal: CancelSignal): Promise<string> {
    if (!(forMs >= 1 && forMs <= PROFILE_MAX_MS))
      throw new SeqError('INVALID_ARGUMENT', `forMs must be in [1, ${PROFILE_MAX_MS}], got ${forMs}`);
    const finish = this.#begin('a CPU profile');
    const session = new Session();
    try {
      session.connect();
      await session.post('Profiler.enable');
      await session.post('Profiler.setSamplingInterval', { interval: SAMPLE_EVERY_US });
      await session.post('Profiler.start');
      await sleep(this.#clock, forMs, signal);
      const { profile } = await session.post('Profiler.stop');
      return JSON.stringify(profile);
    } finally {
      session.disconnect();
      finish();
    }
  }

  /**
   * Streams a .heapsnapshot. The process pauses while it is taken, and the profiler is busy until the stream closes.
   * Throws INVALID_ARGUMENT if the heap exceeds `maxMb`, or RESOURCE_EXHAUSTED while another profile is running.
   */
  heapSnapshot({ maxMb }: { readonly maxMb: number }): Readable {
    const usedMb = Math.ceil(getHeapStatistics().used_heap_size / MB);
    if (usedMb > maxMb)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `the heap has ${usedMb} MB, more than maxMb=${maxMb}, ` +
          'and a snapshot would pause the process for a long time; increase maxMb if that is acceptable',
      );
    const finish = this.#begin('a heap snapshot');
    try {
      const snapshot = getHeapSnapshot();
      const cancel = this.#clock.after(READ_MAX_MS, () => snapshot.destroy());
      return snapshot.once('close', () => {
        cancel();
        finish();
      });
    } catch (error) {
      finish();
      throw error;
    }
  }

  #begin(what: string): () => void {
    if (this.#inProgress !== undefined)
      throw new SeqError('RESOURCE_EXHAUSTED', `${this.#inProgress} is in progress, and only one can run at a time`);
    this.#inProgress = what;
    return () => {
      this.#inProgress = undefined;
    };
  }
}
