import { assert } from '../base/assert.ts';
import type { ErrorCode, SeqError } from '../base/errors.ts';
import { DURATION_BUCKETS } from '../base/histogram.ts';

/** Calls for keys count like those for uids. A reserve counts as `next`; a settle and a stable count as `current`. */
export type CallMethod = 'next' | 'nextRange' | 'nextMany' | 'current' | 'advance';
const METHODS: readonly CallMethod[] = ['next', 'nextRange', 'nextMany', 'current', 'advance'];
/** The upper bound of the first bucket (50 us). Each further bound doubles. */
const FIRST_BUCKET_MS = (DURATION_BUCKETS[0] ?? 0) * 1000;

/** A client's metrics since its creation. Counters never decrease. */
export interface SeqClientMetrics {
  /** Completed calls by method and result (OK or an error code). Error codes with a count of 0 are omitted. */
  readonly requests: readonly {
    readonly method: CallMethod;
    readonly code: 'OK' | ErrorCode;
    readonly count: number;
  }[];
  /** A cumulative histogram of calls that took at most `le` seconds, including retries. The last `le` is Infinity. */
  readonly durations: readonly { readonly method: CallMethod; readonly le: number; readonly count: number }[];
  /** The total duration of completed calls. */
  readonly durationSums: readonly { readonly method: CallMethod; readonly seconds: number }[];
  /** Retried attempts by error code. NOT_OWNER means that the section had moved. */
  readonly retries: readonly { readonly reason: ErrorCode; readonly count: number }[];
  /** Routing table fetches, excluding tables that were piggybacked on replies. */
  readonly routeRefreshes: number;
  /** The nodes in the routing table, and whether each responded to its last request. */
  readonly endpoints: readonly { readonly address: string; readonly isUp: boolean }[];
  /** Calls that have not returned yet. */
  readonly inFlight: number;
  /** Out-of-order numbers among the sampled uids (`auditedUids`). Must be 0; see the event `monotonicityViolation`. */
  readonly monotonicityViolations: number;
}

/** Collects the metrics of one client. Recording a call allocates no memory. */
export class ClientStats {
  readonly #methods = new Map(METHODS.map((method) => [method, new CallCounts()]));
  /** Cached because nearly all calls are `next`. */
  readonly #next = this.of('next');
  readonly #retryCounts = new Map<ErrorCode, number>();
  /** When the current reply arrived. The clock is read once for all answers in a reply. */
  replyAtMs = 0;
  violationCount = 0;

  of(method: CallMethod): CallCounts {
    const counts = this.#methods.get(method);
    assert(counts !== undefined, 'every method has its counts');
    return counts;
  }

  /** Records a call that the current reply completed. */
  answered(method: CallMethod, startedMs: number): void {
    const counts = method === 'next' ? this.#next : this.of(method);
    counts.answered(this.replyAtMs - startedMs);
  }

  /** Records a failed attempt that will be retried. */
  retried({ code }: SeqError): void {
    this.#retryCounts.set(code, (this.#retryCounts.get(code) ?? 0) + 1);
  }

  read(): Pick<SeqClientMetrics, 'requests' | 'durations' | 'durationSums' | 'retries' | 'monotonicityViolations'> {
    const all = [...this.#methods];
    return {
      requests: all.flatMap(([method, counts]) => counts.codes().map(([code, count]) => ({ method, code, count }))),
      durations: all.flatMap(([method, counts]) => counts.durations(method)),
      durationSums: all.map(([method, { sumMs }]) => ({ method, seconds: sumMs / 1000 })),
      retries: [...this.#retryCounts].map(([reason, count]) => ({ reason, count })),
      monotonicityViolations: this.violationCount,
    };
  }
}

/** The completed calls of one method. */
class CallCounts {
  readonly #errorCounts = new Map<ErrorCode, number>();
  readonly #durationCounts = new Float64Array(DURATION_BUCKETS.length + 1);
  #answeredCount = 0;
  sumMs = 0;

  answered(tookMs: number): void {
    this.#answeredCount += 1;
    this.#observe(tookMs);
  }

  failed(code: ErrorCode, tookMs: number): void {
    this.#errorCounts.set(code, (this.#errorCounts.get(code) ?? 0) + 1);
    this.#observe(tookMs);
  }

  codes(): readonly (readonly ['OK' | ErrorCode, number])[] {
    return [['OK', this.#answeredCount], ...this.#errorCounts];
  }

  durations(method: CallMethod): SeqClientMetrics['durations'] {
    let count = 0;
    return Array.from(this.#durationCounts, (own, bucket) => ({
      method,
      le: DURATION_BUCKETS[bucket] ?? Number.POSITIVE_INFINITY,
      count: (count += own),
    }));
  }

  #observe(tookMs: number): void {
    this.sumMs += tookMs;
    // clz32 finds the power of two without a loop or a logarithm.
    const bucket = tookMs <= FIRST_BUCKET_MS ? 0 : 32 - Math.clz32(Math.ceil(tookMs / FIRST_BUCKET_MS) - 1);
    const index = Math.min(bucket, DURATION_BUCKETS.length);
    this.#durationCounts[index] = (this.#durationCounts[index] ?? 0) + 1;
  }
}

/** Counts calls in flight, up to a limit. */
export class InFlightCounter {
  readonly #limit: number;
  #count = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get count(): number {
    return this.#count;
  }

  allows(amount: number): boolean {
    return this.#count + amount <= this.#limit;
  }

  add(amount: number): void {
    this.#count += amount;
  }

  /** Counts a call, or returns false if the limit is reached. */
  tryAcquire(): boolean {
    if (this.#count >= this.#limit) return false;
    this.#count += 1;
    return true;
  }

  release(): void {
    this.#count -= 1;
  }
}
