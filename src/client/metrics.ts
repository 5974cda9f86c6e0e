import type { ErrorCode, SeqError } from '../base/errors.js';
import { DURATION_BUCKETS } from '../base/histogram.js';
import type { Version } from '../model/version.js';
import type { MonotonicityViolation } from './order-checker.js';

export type CallMethod = 'next' | 'nextRange' | 'nextMany' | 'current' | 'advance';
const METHODS: readonly CallMethod[] = ['next', 'nextRange', 'nextMany', 'current', 'advance'];
/** The first bound: 50 us. Each of the others is twice the one before. */
const FIRST_BUCKET_MS = (DURATION_BUCKETS[0] ?? 0) * 1000;

/** What a client has done since it was made, as plain numbers: counts only grow. */
export interface SeqClientMetrics {
  /** Calls that have returned, by method and by what came of them: OK, or the code of their error. What is 0 is left out, but for OK. */
  readonly requests: readonly { readonly method: CallMethod; readonly code: 'OK' | ErrorCode; readonly count: number }[];
  /** How many of them took at most `le` seconds, waits and retries included; Infinity: all. */
  readonly durations: readonly { readonly method: CallMethod; readonly le: number; readonly count: number }[];
  /** The sum of what they took, in seconds. */
  readonly durationSums: readonly { readonly method: CallMethod; readonly seconds: number }[];
  /** Attempts that were followed by another one of the same call, by the code that they failed with; NOT_OWNER: the section had moved. */
  readonly retries: readonly { readonly reason: ErrorCode; readonly count: number }[];
  /** How often a routing table was fetched; those that ride on answers are not counted. */
  readonly routeRefreshes: number;
  /** The nodes of the routing table, and whether each answered when it was last asked. */
  readonly endpoints: readonly { readonly address: string; readonly isUp: boolean }[];
  /** Calls that have not returned yet. */
  readonly inFlight: number;
  /** Numbers that broke the order, in the sample of uids that is watched (`auditedUids`). Anything but 0 is a fault: see the event `monotonicityViolation`. */
  readonly monotonicityViolations: number;
}

/** Counts what becomes of the calls of one client. Counting a call makes nothing new. */
export class ClientFigures {
  readonly #methods = new Map(METHODS.map((method) => [method, new CallCounts()]));
  /** Nearly all calls are of this one. */
  readonly #next = this.of('next');
  readonly #retryCounts = new Map<ErrorCode, number>();
  /** When the reply came whose answers are being given out: read once for all of them. */
  replyAtMs = 0;
  violationCount = 0;

  of(method: CallMethod): CallCounts {
    const counts = this.#methods.get(method) ?? new CallCounts();
    this.#methods.set(method, counts);
    return counts;
  }

  /** By the reply that came last. */
  answered(method: 'next' | 'nextMany', startedMs: number): void {
    const counts = method === 'next' ? this.#next : this.of(method);
    counts.answered(this.replyAtMs - startedMs);
  }

  /** An attempt failed so, and another one follows. */
  retried({ code }: SeqError): void {
    this.#retryCounts.set(code, (this.#retryCounts.get(code) ?? 0) + 1);
  }

  read(): Pick<SeqClientMetrics, 'requests' | 'durations' | 'durationSums' | 'retries' | 'monotonicityViolations'> {
    const all = [...this.#methods];
    return {
      requests: all.flatMap(([method, counts]) => counts.codes().map(([code, count]) => ({ method, code, count }))),
      durations: all.flatMap(([method, counts]) => counts.durations().map((row) => ({ method, ...row }))),
      durationSums: all.map(([method, { sumMs }]) => ({ method, seconds: sumMs / 1000 })),
      retries: [...this.#retryCounts].map(([reason, count]) => ({ reason, count })),
      monotonicityViolations: this.violationCount,
    };
  }
}

/** The calls of one method that have returned. */
class CallCounts {
  readonly #errorCounts = new Map<ErrorCode, number>();
  readonly #durationCounts = new Float64Array(DURATION_BUCKETS.length + 1);
  #answeredCount = 0;
  sumMs = 0;

  answered(tookMs: number): void {
    this.#answeredCount += 1;
    this.#took(tookMs);
  }

  failed(code: ErrorCode, tookMs: number): void {
    this.#errorCounts.set(code, (this.#errorCounts.get(code) ?? 0) + 1);
    this.#took(tookMs);
  }

  codes(): readonly (readonly ['OK' | ErrorCode, number])[] {
    return [['OK', this.#answeredCount], ...this.#errorCounts];
  }

  durations(): readonly { readonly le: number; readonly count: number }[] {
    let count = 0;
    return Array.from(this.#durationCounts, (own, bucket) => ({ le: DURATION_BUCKETS[bucket] ?? Number.POSITIVE_INFINITY, count: (count += own) }));
  }

  #took(tookMs: number): void {
    this.sumMs += tookMs;
    // clz32 finds the doubling without a loop and without a logarithm.
    const bucket = tookMs <= FIRST_BUCKET_MS ? 0 : 32 - Math.clz32(Math.ceil(tookMs / FIRST_BUCKET_MS) - 1);
    const place = Math.min(bucket, DURATION_BUCKETS.length);
    this.#durationCounts[place] = (this.#durationCounts[place] ?? 0) + 1;
  }
}

/** What a client tells about itself. */
export interface SeqClientEvents {
  /** A newer routing table is in use. */
  readonly route: { readonly version: Version; readonly previous: Version };
  /** A node stopped answering (`failing`, with the error), or answers again (`answering`). Told once for each change. */
  readonly endpoint: { readonly address: string; readonly state: 'answering' | 'failing'; readonly error: SeqError | undefined };
  /**
   * A number broke the order that is promised: log it whole, and read the runbook of the alert SeqsvrMonotonicityViolation. Looked for in a
   * sample of uids, `auditedUids`.
   */
  readonly monotonicityViolation: MonotonicityViolation;
  /** The client was closed. Told once. */
  readonly closed: { readonly callsCutCount: number };
}

export type SeqClientEventName = keyof SeqClientEvents;

/** A minimal typed emitter. Handlers run after the step that emitted, so that one that throws cannot break the client. */
export class Emitter<Events> {
  readonly #handlers = new Map<keyof Events, Set<(event: never) => void>>();

  /** Calls `handle` for each event of that name until the returned function is called. */
  on<Name extends keyof Events>(name: Name, handle: (event: Events[Name]) => void): () => void {
    const handlers = this.#handlers.get(name) ?? new Set();
    this.#handlers.set(name, handlers);
    // A wrapper of its own, so that one function may listen twice and stop once.
    const listener = (event: Events[Name]): void => handle(event);
    handlers.add(listener);
    return () => void handlers.delete(listener);
  }

  emit<Name extends keyof Events>(name: Name, event: Events[Name]): void {
    for (const handle of this.#handlers.get(name) ?? []) {
      queueMicrotask(() => (handle as (event: Events[Name]) => void)(event));
    }
  }
}
