import { bucketOf, DURATION_BUCKETS } from '../../base/histogram.ts';

/** gRPC's status codes are 0 to 16. */
const CODE_COUNT = 17;
/** The gRPC status under which invalid codes are counted. */
const UNKNOWN = 2;

export type CallType = 'unary' | 'client_stream' | 'server_stream' | 'bidi_stream';

/** Call counts since the server started. */
export interface CallStats {
  openCount: number;
  refusedCount: number;
  /** Ended because the request, or a later message of the stream, did not arrive in time. */
  unfinishedCount: number;
  /** Rejected because the request was compressed. */
  compressedCount: number;
  /** Rejected because the caller was not authenticated or not authorized. */
  deniedCount: number;
}

/** The call counts of one method since the server started. */
export interface MethodCounts {
  readonly service: string;
  readonly method: string;
  readonly type: CallType;
  readonly startedCount: number;
  /** Completed calls, indexed by status code. */
  readonly codeCounts: Readonly<Float64Array>;
  /** Completed calls per bucket of DURATION_BUCKETS, not cumulative. The last element counts all slower calls. */
  readonly durationCounts: Readonly<Float64Array>;
  readonly durationSumMs: number;
}

/** Counts the calls of one method without allocating. */
export class MethodStats implements MethodCounts {
  readonly service: string;
  readonly method: string;
  readonly type: CallType;
  readonly codeCounts = new Float64Array(CODE_COUNT);
  readonly durationCounts = new Float64Array(DURATION_BUCKETS.length + 1);
  startedCount = 0;
  durationSumMs = 0;

  /** `path` has the form `/package.Service/Method`. */
  constructor(
    path: string,
    { requestStream, responseStream }: { readonly requestStream: boolean; readonly responseStream: boolean },
  ) {
    const [, service = '', method = ''] = path.split('/');
    this.service = service;
    this.method = method;
    if (requestStream) this.type = responseStream ? 'bidi_stream' : 'client_stream';
    else this.type = responseStream ? 'server_stream' : 'unary';
  }

  /** Calls that have no status yet. */
  get openCount(): number {
    return this.startedCount - this.codeCounts.reduce((sum, count) => sum + count, 0);
  }

  started(): void {
    this.startedCount += 1;
  }

  /** Records a completed call. `code` is a gRPC status. For a stream, `tookMs` is how long it was open. */
  handled(code: number, tookMs: number): void {
    const index = code in this.codeCounts ? code : UNKNOWN;
    this.codeCounts[index] = (this.codeCounts[index] ?? 0) + 1;
    this.durationSumMs += tookMs;
    const bucket = bucketOf(tookMs);
    this.durationCounts[bucket] = (this.durationCounts[bucket] ?? 0) + 1;
  }
}

/** Sums the counts of several servers by method. */
export function sumMethods(lists: readonly (readonly MethodCounts[])[]): readonly MethodCounts[] {
  const sums = new Map<string, MethodCounts>();
  for (const counts of lists.flat()) {
    const key = `${counts.service}/${counts.method}`;
    const before = sums.get(key);
    sums.set(key, before === undefined ? counts : plus(before, counts));
  }
  return [...sums.values()];
}

function plus(one: MethodCounts, other: MethodCounts): MethodCounts {
  const added = (to: Readonly<Float64Array>, from: Readonly<Float64Array>): Float64Array =>
    Float64Array.from(to, (count, at) => count + (from[at] ?? 0));
  return {
    service: one.service,
    method: one.method,
    type: one.type,
    startedCount: one.startedCount + other.startedCount,
    codeCounts: added(one.codeCounts, other.codeCounts),
    durationCounts: added(one.durationCounts, other.durationCounts),
    durationSumMs: one.durationSumMs + other.durationSumMs,
  };
}
