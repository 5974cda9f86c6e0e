import { SEQ_MAX } from '../model/ids.ts';
import { type AnyOperation, counterOf, type Violation } from './history.ts';
import { orderOf, ranksOf } from './order.ts';

export { showViolations, type Violation } from './history.ts';

/** Marks the answer of an exact `current`. */
const EXACT = 1;
/** Marks the answer of an `advance`, whose `exact` field is meaningless. */
const ADVANCE = 2;

/**
 * Checks whether a correct sequence service could have produced a history. The check is exact, takes O(n log n) and
 * treats each uid and each key separately, because linearizability is local (Herlihy & Wing). Gaps are allowed, so
 * keys that share a slot need no special case: to each of them, the numbers of the others are gaps.
 *
 * The model keeps two values per counter, both initially 0: the largest number so far, c, and the known counter value,
 * h.
 *   next(n) -> [first, last]      legal if first > c and last = first + n - 1; then c := h := last
 *   current -> seq, exact: false  legal if seq >= c; then c := seq (after a takeover, all later numbers exceed seq)
 *   current -> seq, exact: true   legal if seq = c = h
 *   advance(to) -> seq            legal if seq >= to and seq >= c; then h := to if seq = to > c, and c := seq
 *                                 (seq > to means that the counter was already there)
 *
 * THEOREM. Each answered operation has an end: the last number of a range, or the value that `current` or `advance`
 * returned. Operations with an unknown outcome have no end. Let m(o) be the largest end among the operations that
 * returned strictly before o was invoked, and p(v) the largest end below v (each 0 if there is none). The history is
 * linearizable if and only if
 *   (a) the ranges are disjoint, and no value v lies inside a range (first <= v < last);
 *   (b) every range has first > m(o), every value has v >= m(o), and the value of advance(to) has v >= to;
 *   (c) every exact value v > 0 is the last number of a range; or the target of an advance(v) with m < v that answered
 *       v or has an unknown outcome; or can be matched to its own unknown `next` with m < v and count <= v - p(v).
 *       Equal values share one such `next`.
 *
 * Proof. (=>) Along a legal sequence, ends never decrease, and they increase at every `next`. This forces the order of
 * any two operations with different ends, and puts a range before a value equal to its end. Legality in that order
 * gives (a). An operation that returned before o was invoked precedes o, which gives (b). An exact v equals h, so a
 * `next` ended at v or an advance(v) moved the counter up to v. If no answered `next` did, it was an advance or an
 * unknown `next` whose numbers all exceed p(v), which different values cannot share. That operation was not invoked
 * after an end >= v had returned, or it would have found c >= v. This gives (c).
 *
 * (<=) Sort by end. Among equal ends, put the range (or the operation that (c) matched to v) first, then the values by
 * invocation. Drop the other unknown operations; they only increase c, so the sequence stays legal. The order is legal
 * by (a) and (c), and respects real time by (b): an answered advance(v) chosen by (c) has m < v, so no other value v
 * returned before it was invoked, and an unknown operation never returned, so nothing has to follow it. QED.
 *
 * The matching for (c) is greedy. In ascending order, each value takes the largest unknown `next` that fits. A `next`
 * with m < v satisfies that condition for all later values too, so it is always best to keep the smaller ones.
 */
export function checkHistory(operations: readonly AnyOperation[]): CheckResult {
  const violations: Violation[] = [];
  const report: Report = (kind, pair, why) => {
    const counter = counterOf(pair.operation);
    violations.push({ kind, ...(typeof counter === 'string' ? { key: counter } : { uid: counter }), ...pair, why });
  };
  const columns = new HistoryColumns(operations);
  const counts = { answered: 0, unknown: 0 };
  for (const group of byCounter(columns, counts, report).values()) {
    const answers = answersOf(columns, group);
    checkUniqueness(answers, report);
    checkRealTime(answers, report);
    checkWithin(answers, report);
    checkExact(answers, group.unknowns, report);
  }
  return { isValid: violations.length === 0, violations, answeredCount: counts.answered, unknownCount: counts.unknown };
}

export interface CheckResult {
  readonly isValid: boolean;
  readonly violations: readonly Violation[];
  readonly answeredCount: number;
  readonly unknownCount: number;
}

type ViolatingPair = Pick<Violation, 'earlier' | 'operation'>;
type Report = (kind: Violation['kind'], pair: ViolatingPair, why: string) => void;

/** The operations of one counter. Answered operations are indexes into the columns; incomparable ones are omitted. */
interface Group {
  readonly counter: bigint | string;
  readonly ranges: number[];
  readonly values: number[];
  /** Operations with an unknown outcome, except `current`, which has no effect. */
  readonly unknowns: AnyOperation[];
}

/** Groups and counts the operations, fills the columns and validates each answer on its own, all in one pass. */
function byCounter(
  columns: HistoryColumns,
  counts: { answered: number; unknown: number },
  report: Report,
): ReadonlyMap<bigint | string, Group> {
  const groups = new Map<bigint | string, Group>();
  let group: Group | undefined;
  for (const [index, operation] of columns.operations.entries()) {
    const { outcome, call } = operation;
    const counter = counterOf(operation);
    if (group?.counter !== counter)
      group = groups.getOrInsertComputed(counter, () => ({ counter, ranges: [], values: [], unknowns: [] }));
    if (outcome.type === 'unknown' && call !== 'current') {
      counts.unknown += 1;
      group.unknowns.push(operation);
    }
    if (outcome.type !== 'numbers' && outcome.type !== 'value') continue;
    counts.answered += 1;
    const problem = outcome.type === 'numbers' ? validateRange(operation) : validateValue(operation);
    if (problem !== undefined) report('shape', { earlier: undefined, operation }, problem);
    if (problem !== undefined && !isComparable(operation)) continue;
    columns.set(index, operation);
    (outcome.type === 'numbers' ? group.ranges : group.values).push(index);
  }
  return groups;
}

function validateRange(operation: AnyOperation): string | undefined {
  const [first, last] = [firstOf(operation), endOf(operation)];
  if (first >= 1n && last <= SEQ_MAX && last - first === BigInt(operation.count - 1)) return undefined;
  return `${first}..${last} is not ${operation.count} numbers in [1, 2^63-1]`;
}

function validateValue(operation: AnyOperation): string | undefined {
  const { call, to, key, outcome } = operation;
  const value = endOf(operation);
  if (value < 0n || value > SEQ_MAX) return `${value} is not in [0, 2^63-1]`;
  if (key !== undefined && call === 'current' && outcome.type === 'value' && outcome.exact)
    return `current was exactly ${value}, but a key may share its counter and only has an upper bound`;
  return call === 'advance' && to !== undefined && value < to
    ? `advance to ${to} left the counter at ${value}`
    : undefined;
}

function isComparable(operation: AnyOperation): boolean {
  const [first, end] = [firstOf(operation), endOf(operation)];
  return first >= 0n && first <= end && end <= SEQ_MAX;
}

/** Checks the first part of (a): the ranges are disjoint. This does not depend on timestamps. */
function checkUniqueness({ operationAt, rangeCount, firsts, ends }: Answers, report: Report): void {
  let highest = -1;
  for (const index of orderOf(new Float64Array(firsts.subarray(0, rangeCount)))) {
    if (highest !== -1 && at(firsts, index) <= at(ends, highest)) {
      const operation = operationAt(index);
      report('uniqueness', { earlier: operationAt(highest), operation }, `${firstOf(operation)} was handed out twice`);
    }
    if (highest === -1 || at(ends, index) > at(ends, highest)) highest = index;
  }
}

/** Checks (b): each answer is consistent with everything that returned before its invocation. */
function checkRealTime(answers: Answers, report: Report): void {
  const { operationAt, rangeCount, firsts, ends, invoked } = answers;
  const before = highestBefore(answers, invoked);
  for (const index of orderOf(invoked)) {
    const earlierIndex = at(before, index);
    if (earlierIndex === -1 || at(firsts, index) > at(ends, earlierIndex)) continue;
    const pair = { earlier: operationAt(earlierIndex), operation: operationAt(index) };
    const verb = earlierIndex < rangeCount ? 'returned' : 'reported as current';
    const earlierText = `${endOf(pair.earlier)} had been ${verb}`;
    if (index < rangeCount) report('order', pair, `${firstOf(pair.operation)} was handed out after ${earlierText}`);
    else if (at(ends, index) < at(ends, earlierIndex))
      report('current', pair, `${pair.operation.call} said ${endOf(pair.operation)} after ${earlierText}`);
  }
}

/** Checks the second part of (a): no value lies inside a range. */
function checkWithin({ operationAt, count, rangeCount, firsts, ends, rankCount }: Answers, report: Report): void {
  // For each rank, 1 + the index of the highest-reaching range that starts at or below it, or 0 if there is none.
  const reaching = new Uint32Array(rankCount);
  for (let index = 0; index < rangeCount; index += 1) {
    const known = at(reaching, at(firsts, index));
    if (known === 0 || at(ends, index) > at(ends, known - 1)) reaching[at(firsts, index)] = index + 1;
  }
  for (let rank = 1; rank < rankCount; rank += 1) {
    const [below, here] = [at(reaching, rank - 1), at(reaching, rank)];
    if (below !== 0 && (here === 0 || at(ends, below - 1) > at(ends, here - 1))) reaching[rank] = below;
  }
  for (let index = rangeCount; index < count; index += 1) {
    const around = at(reaching, at(ends, index)) - 1;
    if (around === -1 || at(ends, around) <= at(ends, index)) continue;
    const pair = { earlier: operationAt(around), operation: operationAt(index) };
    const range = `${firstOf(pair.earlier)}..${endOf(pair.earlier)}`;
    report('current', pair, `${pair.operation.call} said ${endOf(pair.operation)}, within the range ${range}`);
  }
}

/** Checks (c): each exact value is explained by an answered `next`, an `advance`, or its own unknown `next`. */
function checkExact(answers: Answers, unknowns: readonly AnyOperation[], report: Report): void {
  const { operationAt, count, rangeCount, ends, marks } = answers;
  // For each rank, the index of an answer with that end (preferably a range), or -1 if there is none.
  const indexByRank = new Int32Array(answers.rankCount).fill(-1);
  for (let index = count - 1; index >= 0; index -= 1) indexByRank[at(ends, index)] = index;
  const unexplained: number[] = [];
  for (let index = rangeCount; index < count; index += 1) {
    if (at(marks, index) === EXACT && at(indexByRank, at(ends, index)) >= rangeCount && endOf(operationAt(index)) > 0n)
      unexplained.push(index);
  }
  if (unexplained.length === 0) return;
  unexplained.sort((one, other) => at(ends, one) - at(ends, other));
  const targets = advanceTargets(answers, unknowns);
  const nexts = new UnknownNexts(
    answers,
    unknowns.filter(({ call }) => call === 'next'),
  );
  let explained = -1;
  for (const index of unexplained) {
    const rank = at(ends, index);
    const value = endOf(operationAt(index));
    if (rank === explained || targets.has(value)) continue;
    let belowRank = rank - 1;
    while (belowRank >= 0 && at(indexByRank, belowRank) === -1) belowRank -= 1;
    const below = belowRank === -1 ? 0n : endOf(operationAt(at(indexByRank, belowRank)));
    if (nexts.take({ value, below })) explained = rank;
    else
      report(
        'current',
        { earlier: undefined, operation: operationAt(index) },
        `current was exactly ${value}, where no next can have ended`,
      );
  }
}

/** Returns the targets of the `advance` calls that may have moved the counter. */
function advanceTargets(answers: Answers, unknowns: readonly AnyOperation[]): ReadonlySet<bigint> {
  const { count, rangeCount, marks, operationAt } = answers;
  const answered: AnyOperation[] = [];
  for (let index = rangeCount; index < count; index += 1)
    if (at(marks, index) === ADVANCE) answered.push(operationAt(index));
  const reachedTarget = answered.filter((operation) => endOf(operation) === operation.to);
  const advances = [...reachedTarget, ...unknowns.filter(({ call }) => call === 'advance')];
  const before = highestEndBefore(answers, advances);
  return new Set(advances.flatMap(({ to = 0n }, index) => (at(before, index) < to ? [to] : [])));
}

/** The `next` calls with an unknown outcome that are not yet matched to a value. */
class UnknownNexts {
  /** Sorted by m, the highest end before the call. A call can explain any value above its m. */
  readonly #candidates: readonly { readonly count: bigint; readonly highest: bigint }[];
  #eligibleCount = 0;
  /** The counts of the eligible, unmatched calls in ascending order. */
  readonly #counts: bigint[] = [];

  constructor(answers: Answers, unknowns: readonly AnyOperation[]) {
    const before = highestEndBefore(answers, unknowns);
    this.#candidates = unknowns
      .map((unknown, index) => ({ count: BigInt(unknown.count), highest: at(before, index) }))
      .sort((one, other) => compare(one.highest, other.highest));
  }

  /** Matches the largest call that fits in (`below`, `value`]. Values must be passed in ascending order. */
  take({ value, below }: { readonly value: bigint; readonly below: bigint }): boolean {
    for (
      let next = this.#candidates[this.#eligibleCount];
      next !== undefined && next.highest < value;
      next = this.#candidates[++this.#eligibleCount]
    ) {
      const { count } = next;
      this.#counts.splice(
        countUpTo(this.#counts, (other) => other <= count),
        0,
        count,
      );
    }
    const fitting = countUpTo(this.#counts, (count) => count <= value - below);
    if (fitting === 0) return false;
    this.#counts.splice(fitting - 1, 1);
    return true;
  }
}

/** Returns m(o) of the theorem for each operation. */
function highestEndBefore(answers: Answers, operations: readonly AnyOperation[]): bigint[] {
  const indexes = highestBefore(
    answers,
    Float64Array.from(operations, ({ invokedNs }) => invokedNs),
  );
  return Array.from(indexes, (index) => (index === -1 ? 0n : endOf(answers.operationAt(index))));
}

/** Returns the length of the prefix that satisfies `holds`, by binary search. No later item may satisfy it. */
function countUpTo<Item>(sorted: readonly Item[], holds: (item: Item) => boolean): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (holds(at(sorted, middle))) low = middle + 1;
    else high = middle;
  }
  return low;
}

function compare(one: bigint, other: bigint): number {
  return one < other ? -1 : one > other ? 1 : 0;
}

/** Reads an index that is known to be in bounds. */
function at<Item>(list: ArrayLike<Item>, index: number): Item {
  return list[index] as Item;
}

/**
 * A history in columnar form. With a million operations, memory access dominates, and visiting the objects by counter
 * would cause a cache miss for each.
 */
class HistoryColumns {
  readonly operations: readonly AnyOperation[];
  readonly firsts: BigInt64Array;
  readonly ends: BigInt64Array;
  readonly invoked: Float64Array;
  readonly returned: Float64Array;
  /** EXACT, ADVANCE, or 0 for any other answer. */
  readonly marks: Uint8Array;

  constructor(operations: readonly AnyOperation[]) {
    const { length } = operations;
    this.operations = operations;
    this.firsts = new BigInt64Array(length);
    this.ends = new BigInt64Array(length);
    this.invoked = new Float64Array(length);
    this.returned = new Float64Array(length);
    this.marks = new Uint8Array(length);
  }

  /** Stores an answered operation. Its numbers must fit in 63 bits. */
  set(index: number, operation: AnyOperation): void {
    const { outcome } = operation;
    this.firsts[index] = firstOf(operation);
    this.ends[index] = endOf(operation);
    this.invoked[index] = operation.invokedNs;
    this.returned[index] = operation.returnedNs;
    this.marks[index] = operation.call === 'advance' ? ADVANCE : outcome.type === 'value' && outcome.exact ? EXACT : 0;
  }
}

/**
 * The answered operations of one counter, with ranges before values. Numbers are replaced by their ranks, which are
 * small and preserve the order.
 */
interface Answers {
  readonly count: number;
  /** Indexes below this are ranges [first, end]. The rest are values, with first = end. */
  readonly rangeCount: number;
  readonly firsts: Uint32Array;
  readonly ends: Uint32Array;
  readonly rankCount: number;
  readonly marks: Uint8Array;
  readonly invoked: Float64Array;
  readonly returned: Float64Array;
  /** The indexes sorted by return time. */
  readonly byReturn: Uint32Array;
  readonly operationAt: (index: number) => AnyOperation;
}

/** Extracts the answers of one counter. `ranges` and `values` are indexes into the columns. */
function answersOf(
  columns: HistoryColumns,
  { ranges, values }: { readonly ranges: readonly number[]; readonly values: readonly number[] },
): Answers {
  const rows = ranges.concat(values);
  const count = rows.length;
  const numbers = new BigInt64Array(count * 2);
  const invoked = new Float64Array(count);
  const returned = new Float64Array(count);
  const marks = new Uint8Array(count);
  for (let index = 0; index < count; index += 1) {
    const row = rows[index] as number;
    numbers[index] = columns.firsts[row] as bigint;
    numbers[count + index] = columns.ends[row] as bigint;
    invoked[index] = columns.invoked[row] as number;
    returned[index] = columns.returned[row] as number;
    marks[index] = columns.marks[row] as number;
  }
  const { ranks, rankCount } = ranksOf(numbers);
  const operationAt = (index: number): AnyOperation => columns.operations[rows[index] as number] as AnyOperation;
  const byIndex = {
    firsts: ranks.subarray(0, count),
    ends: ranks.subarray(count),
    marks,
    invoked,
    returned,
    operationAt,
  };
  return { count, rangeCount: ranges.length, rankCount, byReturn: orderOf(returned), ...byIndex };
}

/** Returns the first number of a range, or the value itself. */
function firstOf(operation: AnyOperation): bigint {
  const { outcome } = operation;
  return outcome.type === 'numbers' ? outcome.first : endOf(operation);
}

/** Returns the last number of a range, or the value itself. */
function endOf({ outcome }: AnyOperation): bigint {
  if (outcome.type === 'numbers') return outcome.last;
  return outcome.type === 'value' ? outcome.seq : 0n;
}

/** For each moment, returns the index of the highest answer that returned strictly before it, or -1 if none did. */
function highestBefore(answers: Answers, moments: Float64Array): Int32Array {
  const { ends, returned, byReturn } = answers;
  const found = new Int32Array(moments.length);
  let next = 0;
  let highest = -1;
  for (const at of orderOf(moments)) {
    const moment = moments[at] as number;
    for (; next < byReturn.length; next += 1) {
      const index = byReturn[next] as number;
      if ((returned[index] as number) >= moment) break;
      if (highest === -1 || (ends[index] as number) > (ends[highest] as number)) highest = index;
    }
    found[at] = highest;
  }
  return found;
}
