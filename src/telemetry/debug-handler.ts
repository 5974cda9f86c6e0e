import type { IncomingMessage } from 'node:http';
import { Session } from 'node:inspector/promises';
import { isIP } from 'node:net';
import type { Readable } from 'node:stream';
import { getHeapSnapshot, getHeapStatistics } from 'node:v8';
import type { StopSignal } from '../base/cancellation.js';
import { type Clock, sleep } from '../base/clock.js';
import { type ErrorCode, SeqError, show } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import { allowed, methodOf, targetOf } from '../base/request-target.js';
import { isLoopback } from '../model/address.js';
import { authorizeDebug, type Principal } from '../rpc/auth/access.js';
import { type AuditEvent, whoIs } from '../rpc/auth/audit.js';
import { type LogThreshold, parseLogLevel } from './log-level.js';

/** Lines of one page unless somebody asks for another number, and at most. */
const LINES_DEFAULT = 1_000;
export const LINES_MAX = 10_000;
/** How long a CPU profile runs when nobody says, in ms. */
const PROFILE_DEFAULT_MS = 10_000;

const STATUS: { readonly [Code in ErrorCode]?: number } = {
  INVALID_ARGUMENT: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  RESOURCE_EXHAUSTED: 429,
  UNAVAILABLE: 503,
};

/** Which lines of a long list are asked for. */
export interface Slice {
  /** Counted from 0. */
  readonly from: number;
  readonly limit: number;
}

export interface DebugParts {
  /** What a node shows of its inside, by the name of the page. */
  readonly pages: Readonly<Record<string, (slice: Slice) => object>>;
  readonly threshold: LogThreshold;
  readonly inspection: Inspection;
  /** Hears who changed something, or wanted to. */
  readonly audit: Observer<AuditEvent>;
}

export interface DebugAnswer {
  readonly status: number;
  readonly body: string | Readable;
  /** Of a 405: what may be done instead. */
  readonly allow?: string;
}

/** Who asks, and until when: `signal` says that the caller is gone. */
export interface Asker {
  /** Throws a SeqError; undefined where nobody is asked who they are. */
  readonly identify: (() => Principal | undefined) | undefined;
  readonly signal: StopSignal;
}

type Act = (query: URLSearchParams, signal: StopSignal) => string | Readable | Promise<string>;

/** /debug/*: what an operator asks of the process itself. All answers are JSON, 64-bit numbers as text; errors are `{ code, message }`. */
export class DebugDesk {
  readonly #parts: DebugParts;
  /** By path, then by method. */
  readonly #acts: ReadonlyMap<string, Readonly<Record<string, Act>>>;

  constructor(parts: DebugParts) {
    this.#parts = parts;
    const { pages, inspection } = parts;
    this.#acts = new Map<string, Readonly<Record<string, Act>>>([
      ...Object.entries(pages).map(([name, page]): [string, Readonly<Record<string, Act>>] => [
        `/debug/${name}`,
        { GET: (query) => toJson(page(sliceOf(query))) },
      ]),
      ['/debug/loglevel', { GET: () => this.#level(), PUT: (query) => this.#setLevel(query) }],
      ['/debug/profile', { POST: (query, signal) => inspection.cpuProfile(numberOf(query, 'forMs') ?? PROFILE_DEFAULT_MS, signal) }],
      ['/debug/heap', { POST: (query) => inspection.heapSnapshot({ maxMb: numberOf(query, 'maxMb') ?? HEAP_DEFAULT_MAX_MB }) }],
    ]);
  }

  /** Rejects with a bug only. */
  async answer(request: IncomingMessage, { identify, signal }: Asker): Promise<DebugAnswer> {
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
      const acts = this.#acts.get(path);
      if (acts === undefined) return { status: 404, body: toJson({ code: 'NOT_FOUND', message: `there is ${[...this.#acts.keys()].join(', ')}` }) };
      const act = acts[method];
      const methods = Object.keys(acts);
      const message = `${path} takes ${methods.join(', ')}, got ${method}`;
      if (act === undefined) return { status: 405, body: toJson({ code: 'INVALID_ARGUMENT', message }), allow: allowed(methods) };
      return { status: 200, body: await act(new URLSearchParams(search), signal) };
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      outcome = error.code;
      details = error.message;
      return { status: STATUS[error.code] ?? 500, body: toJson({ code: error.code, message: error.message }) };
    } finally {
      // Whoever only looks changes nothing; a denied look is worth a line.
      if (method !== 'GET' || outcome !== 'OK') {
        const from = `${request.socket.remoteAddress ?? ''}:${request.socket.remotePort ?? ''}`;
        const asked = { from, request: '', arguments: search };
        this.#parts.audit({ type: 'audit', method: `${method} ${path}`, ...whoIs(principal), ...asked, outcome, details });
      }
    }
  }

  #level(): string {
    const { level, usual, leftMs } = this.#parts.threshold;
    return toJson({ level, usual, leftMs: leftMs === undefined ? undefined : Math.ceil(leftMs) });
  }

  #setLevel(query: URLSearchParams): string {
    this.#parts.threshold.set(parseLogLevel(query.get('level') ?? undefined, 'level'), numberOf(query, 'forMs'));
    return this.#level();
  }
}

/**
 * A port without TLS cannot know who asks, so it answers who is on this machine already. Not a page of a browser that runs here, though: one whose name was
 * made to lead to this machine (DNS rebinding) says that name as the host.
 */
function requireLocal(request: IncomingMessage): void {
  const caller = (request.socket.remoteAddress ?? '').replace(/^::ffff:/, '');
  if (!isLoopback(isIP(caller) === 6 ? `[${caller}]:0` : `${caller || 'unknown'}:0`))
    throw new SeqError('PERMISSION_DENIED', `without TLS /debug answers this machine only, and ${caller} is another one`);
  const host = (targetOf(request).host ?? '').replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  if (host !== 'localhost' && isIP(host) === 0)
    throw new SeqError('PERMISSION_DENIED', `without TLS /debug is asked by address or as localhost, got the host ${show(host)}`);
}

function sliceOf(query: URLSearchParams): Slice {
  const limit = numberOf(query, 'limit') ?? LINES_DEFAULT;
  if (limit < 1 || limit > LINES_MAX) throw new SeqError('INVALID_ARGUMENT', `limit must be in [1, ${LINES_MAX}], got ${limit}`);
  return { from: numberOf(query, `from`) ?? 0, limit };
}

/** Undefined: it was not given. */
function numberOf(query: URLSearchParams, name: string): number | undefined {
  const text = query.get(name);
  if (text === null) return undefined;
  if (!/^\d{1,15}$/.test(text)) throw new SeqError('INVALID_ARGUMENT', `${name} must be a whole number, got ${show(text)}`);
  return Number(text);
}

function toJson(body: object): string {
  return `${JSON.stringify(body, (_key, value: unknown) => (typeof value === 'bigint' ? value.toString() : value), 2)}\n`;
}

/** For how long a CPU profile may run, in ms: each sample is kept in memory until its end. */
export const PROFILE_MAX_MS = 60_000;
/** Between two samples of a CPU profile, in microseconds: a thousand a second cost about one percent. */
const SAMPLE_EVERY_US = 1_000;
/** A heap above it is not written unless somebody says so, in MB: the process stands still for about a second per 100 MB, and needs as much again. */
export const HEAP_DEFAULT_MAX_MB = 128;
/** Whoever has not read a heap snapshot by then, in ms, is cut off: it is kept in memory until then. */
const READ_MAX_MS = 120_000;
const MB = 1_048_576;

/** Looks into its own process, for one who asks at a time: what it does costs CPU and memory of those that it looks at. */
export class Inspection {
  readonly #clock: Clock;
  #underWay: string | undefined;

  constructor({ clock }: { readonly clock: Clock }) {
    this.#clock = clock;
  }

  /** Which functions the CPU was in, for `forMs` or until `signal`: the text of a .cpuprofile. Throws INVALID_ARGUMENT, and RESOURCE_EXHAUSTED while another look is under way. */
  async cpuProfile(forMs: number, signal: StopSignal): Promise<string> {
    if (!(forMs >= 1 && forMs <= PROFILE_MAX_MS)) throw new SeqError('INVALID_ARGUMENT', `forMs must be in [1, ${PROFILE_MAX_MS}], got ${forMs}`);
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
   * All objects in memory: the text of a .heapsnapshot. The process stands still until it is made, and the next look may begin once the stream is
   * closed. Throws INVALID_ARGUMENT when the heap is larger than `maxMb`, and RESOURCE_EXHAUSTED while another look is under way.
   */
  heapSnapshot({ maxMb }: { readonly maxMb: number }): Readable {
    const usedMb = Math.ceil(getHeapStatistics().used_heap_size / MB);
    if (usedMb > maxMb)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `the heap has ${usedMb} MB, more than maxMb=${maxMb}, and the process would stand still for long: ask for more if that may be`,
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
    if (this.#underWay !== undefined) throw new SeqError('RESOURCE_EXHAUSTED', `${this.#underWay} is under way, and there is one at a time`);
    this.#underWay = what;
    return () => {
      this.#underWay = undefined;
    };
  }
}
