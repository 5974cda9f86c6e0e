import type { RecordedOperation } from '../../../src/verify/history.ts';

/** A call with attempts that timed out. Times are on the clock of the history. */
export interface TimedOutCall {
  readonly uid: bigint;
  readonly invokedNs: number;
  readonly returnedNs: number;
  /** The most numbers that those attempts can have taken. */
  readonly numberCount: number;
}

/** A skip is the numbers of a uid in (from, to), which no call received. `from` is 0 before the uid's first number. */
export interface Skip {
  readonly uid: bigint;
  readonly from: bigint;
  readonly to: bigint;
  /** When the call that received `to` returned. */
  readonly atNs: number;
}

export interface Skips {
  /** The skips that timed-out attempts can explain. They are permitted. */
  readonly gaps: readonly Skip[];
  /** All other skips. A planned operation, such as a handoff, must cause none. */
  readonly jumps: readonly Skip[];
}

/**
 * Finds the skips in a history, which must contain all calls on its uids. A skip is a gap if calls on the same uid, in
 * flight between the skip's two ends, can have lost that many numbers. Each lost number explains at most one skip.
 */
export function skipsOf(operations: readonly RecordedOperation[], timedOut: readonly TimedOutCall[]): Skips {
  const unmatched = timedOut.map((call) => ({ ...call }));
  const [gaps, jumps]: [Skip[], Skip[]] = [[], []];
  for (const [uid, ranges] of rangesByUid(operations)) {
    const ofUid = unmatched.filter((call) => call.uid === uid);
    for (const [at, { first: to, returnedNs: atNs }] of ranges.entries()) {
      const { last: from, invokedNs: sinceNs } = ranges[at - 1] ?? { last: 0n, invokedNs: 0 };
      if (to <= from + 1n) continue;
      const calls = ofUid.filter(({ invokedNs, returnedNs }) => invokedNs <= atNs && returnedNs >= sinceNs);
      const isGap = tryMatch(calls, Number(to - from - 1n));
      (isGap ? gaps : jumps).push({ uid, from, to, atNs });
    }
  }
  return { gaps, jumps };
}

/** The calls that were in flight at some moment since `fromNs`. */
export function since(operations: readonly RecordedOperation[], fromNs: number): RecordedOperation[] {
  return operations.filter(({ returnedNs }) => returnedNs >= fromNs);
}

export function failedOf(operations: readonly RecordedOperation[]): RecordedOperation[] {
  return operations.filter(({ outcome }) => 'error' in outcome);
}

/** The last number that each uid received in these calls. */
export function lastSeqsOf(operations: readonly RecordedOperation[]): Map<bigint, bigint> {
  const lastSeqs = new Map<bigint, bigint>();
  for (const { uid, outcome } of operations) if (outcome.type === 'numbers') lastSeqs.set(uid, outcome.last);
  return lastSeqs;
}

/** The duration that this share of the calls did not exceed. `share` is in (0, 1], and 1 gives the longest call. */
export function latencyMs(operations: readonly RecordedOperation[], share: number): number {
  const sorted = Float64Array.from(operations, ({ invokedNs, returnedNs }) => (returnedNs - invokedNs) / 1e6).sort();
  return sorted[Math.ceil(sorted.length * share) - 1] ?? 0;
}

type Range = Pick<RecordedOperation, 'invokedNs' | 'returnedNs'> & { readonly first: bigint; readonly last: bigint };

/** The numbers that each uid received, in ascending order. */
function rangesByUid(operations: readonly RecordedOperation[]): Map<bigint, Range[]> {
  const byUid = new Map<bigint, Range[]>();
  for (const { uid, outcome, invokedNs, returnedNs } of operations) {
    if (outcome.type !== 'numbers') continue;
    const ranges = byUid.get(uid) ?? [];
    ranges.push({ first: outcome.first, last: outcome.last, invokedNs, returnedNs });
    byUid.set(uid, ranges);
  }
  for (const ranges of byUid.values()) ranges.sort((one, other) => Number(one.first - other.first));
  return byUid;
}

/** Deducts `skippedCount` from the numbers that the calls may have lost. If they are too few, it only returns false. */
function tryMatch(calls: readonly { numberCount: number }[], skippedCount: number): boolean {
  if (calls.reduce((sum, { numberCount }) => sum + numberCount, 0) < skippedCount) return false;
  let leftCount = skippedCount;
  for (const call of calls) {
    const takenCount = Math.min(leftCount, call.numberCount);
    call.numberCount -= takenCount;
    leftCount -= takenCount;
  }
  return true;
}
