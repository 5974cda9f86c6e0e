import type { Operation, Violation } from './history.js';

export { showViolations, type Violation } from './history.js';

/**
 * Is a recorded history one that a correct sequence service can give? Exact, in O(n log n), each uid by itself
 * (linearizability is local: Herlihy & Wing). Gaps are allowed.
 *
 * The service, per uid: c, the largest number so far (0 at first), and h, where the counter is known to stand (0 at first).
 *   next(n) -> [first, last]      legal if first > c and last = first + n - 1; then c := h := last
 *   current -> seq, exact: false  legal if seq >= c; then c := seq (a takeover lifts the counter: nothing later is at or below)
 *   current -> seq, exact: true   legal if seq = c = h
 *   advance(to) -> seq            legal if seq >= to and seq >= c; then h := to if seq = to > c, and c := seq (above `to`: it stood there)
 *
 * THEOREM. Give every answered operation a key: a range of numbers its last, a value (of `current` and `advance`) itself. Let m(o) be the
 * largest key among operations that returned strictly before o was invoked (0 if none). Operations of unknown outcome have no key. The
 * history is linearizable if and only if
 *   (a) the ranges are disjoint, and no value v lies within a range short of its end (first <= v < last);
 *   (b) every range has first > m(o), every value has v >= m(o), that of advance(to) v >= to;
 *   (c) every exact value v > 0 is the last number of a range, or is what an advance(v) with m < v lifted to (it answered v, or its outcome is unknown), or
 *       can be given a `next` of unknown outcome of its own (equal values share one) with m < v and count <= v - p(v), where p(v) is the
 *       largest key below v (0 if none).
 * Proof. (=>) Keys never fall along a legal sequence and rise at every next, so the place of any two operations with different
 * keys, and of a range before its own end as a value, is forced. (a) is legality there; what returned before o was invoked
 * comes before o, hence (b). An exact v is h, so some next ended at v or some advance(v) lifted to it, from below. If no answered next did, then either
 * an advance, or an unknown next, all of whose numbers lie above p(v); and no two values share that. None of them was invoked after a key of v or more
 * had returned, or it would have found c >= v: hence (c). (<=) Sort by key; among equal keys first the range, or else whatever (c) found for v, then values by
 * invocation. Drop the other unknowns (deleting one leaves every sequence legal, for it only raises c). The order is legal by (a) and (c), and by (b) it never turns round what real time
 * ordered: an answered advance(v) that (c) chose has m < v, so no other value v returned before it was invoked, and an unknown never returned, so it orders nothing
 * after it. QED.
 * (c) is matched greedily: values ascending, each takes the largest unknown `next` that fits. One with m < v also fits by m
 * for every later value, so a smaller one is never the better choice to keep back for v.
 */
export function checkHistory(operations: readonly Operation[]): CheckResult {
  const violations: Violation[] = [];
  const reportOf =
    (uid: bigint): Report =>
    (kind, pair, why) =>
      void violations.push({ kind, uid, ...pair, why });
  const columns = new Columns(operations);
  const counts = { answered: 0, unknown: 0 };
  for (const group of byUid(columns, counts, reportOf).values()) {
    const report = reportOf(group.uid);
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

type Pair = Pick<Violation, 'earlier' | 'operation'>;
type Report = (kind: Violation['kind'], pair: Pair, why: string) => void;

/** Of one uid. Answered operations are given by where they are in the columns; one whose numbers cannot be compared is left out. */
interface Group {
  readonly uid: bigint;
  readonly ranges: number[];
  readonly values: number[];
  /** What may have happened: a `current` that may have happened says nothing. */
  readonly unknowns: Operation[];
}

/** The one walk over all operations: counts them, fills the columns and checks what can be said of an answer alone. */
function byUid(columns: Columns, counts: { answered: number; unknown: number }, reportOf: (uid: bigint) => Report): ReadonlyMap<bigint, Group> {
  const groups = new Map<bigint, Group>();
  let group: Group | undefined;
  for (const [index, operation] of columns.operations.entries()) {
    const { uid, outcome, call } = operation;
    if (group?.uid !== uid) group = groups.get(uid);
    if (group === undefined) {
      group = { uid, ranges: [], values: [], unknowns: [] };
      groups.set(uid, group);
    }
    if (outcome.type === 'unknown' && call !== 'current') {
      counts.unknown += 1;
      group.unknowns.push(operation);
    }
    if (outcome.type !== 'numbers' && outcome.type !== 'value') continue;
    counts.answered += 1;
    const wrong = outcome.type === 'numbers' ? wrongRange(operation) : wrongValue(operation);
    if (wrong !== undefined) reportOf(uid)('shape', { earlier: undefined, operation }, wrong);
    if (wrong !== undefined && !isComparable(operation)) continue;
    columns.set(index, operation);
    (outcome.type === 'numbers' ? group.ranges : group.values).push(index);
  }
  return groups;
}

const SEQ_MAX = 2n ** 63n - 1n;

function wrongRange(operation: Operation): string | undefined {
  const [first, last] = [firstOf(operation), keyOf(operation)];
  if (first >= 1n && last <= SEQ_MAX && last - first === BigInt(operation.count - 1)) return undefined;
  return `${first}..${last} is not ${operation.count} numbers in [1, 2^63-1]`;
}

function wrongValue(operation: Operation): string | undefined {
  const { call, to } = operation;
  const value = keyOf(operation);
  if (value < 0n || value > SEQ_MAX) return `${value} is not in [0, 2^63-1]`;
  return call === 'advance' && to !== undefined && value < to ? `advance to ${to} left the counter at ${value}` : undefined;
}

function isComparable(operation: Operation): boolean {
  const [first, key] = [firstOf(operation), keyOf(operation)];
  return first >= 0n && first <= key && key <= SEQ_MAX;
}

/** The ranges are disjoint. No clock takes part in this: whatever the times were, no number comes twice. */
function checkUniqueness({ operationAt, rangeCount, firsts, keys }: Answers, report: Report): void {
  let highest = -1;
  for (const place of orderOf(new Float64Array(firsts.subarray(0, rangeCount)))) {
    if (highest !== -1 && at(firsts, place) <= at(keys, highest)) {
      const operation = operationAt(place);
      report('uniqueness', { earlier: operationAt(highest), operation }, `${firstOf(operation)} was handed out twice`);
    }
    if (highest === -1 || at(keys, place) > at(keys, highest)) highest = place;
  }
}

/** (b): what has returned before each invocation. */
function checkRealTime(answers: Answers, report: Report): void {
  const { operationAt, rangeCount, firsts, keys, invoked } = answers;
  const before = highestBefore(answers, invoked);
  for (const place of orderOf(invoked)) {
    const earlierPlace = at(before, place);
    if (earlierPlace === -1 || at(firsts, place) > at(keys, earlierPlace)) continue;
    const pair = { earlier: operationAt(earlierPlace), operation: operationAt(place) };
    const told = `${keyOf(pair.earlier)} had been ${earlierPlace < rangeCount ? 'returned' : 'told as current'}`;
    if (place < rangeCount) report('order', pair, `${firstOf(pair.operation)} was handed out after ${told}`);
    else if (at(keys, place) < at(keys, earlierPlace)) report('current', pair, `${pair.operation.call} said ${keyOf(pair.operation)} after ${told}`);
  }
}

/** The rest of (a): no value within a range. */
function checkWithin({ operationAt, count, rangeCount, firsts, keys, rankCount }: Answers, report: Report): void {
  // By rank: the range that reaches highest among those that begin at or below it; 0: none, else 1 + its place.
  const reaching = new Uint32Array(rankCount);
  for (let place = 0; place < rangeCount; place += 1) {
    const known = at(reaching, at(firsts, place));
    if (known === 0 || at(keys, place) > at(keys, known - 1)) reaching[at(firsts, place)] = place + 1;
  }
  for (let rank = 1; rank < rankCount; rank += 1) {
    const [below, here] = [at(reaching, rank - 1), at(reaching, rank)];
    if (below !== 0 && (here === 0 || at(keys, below - 1) > at(keys, here - 1))) reaching[rank] = below;
  }
  for (let place = rangeCount; place < count; place += 1) {
    const around = at(reaching, at(keys, place)) - 1;
    if (around === -1 || at(keys, around) <= at(keys, place)) continue;
    const pair = { earlier: operationAt(around), operation: operationAt(place) };
    const range = `${firstOf(pair.earlier)}..${keyOf(pair.earlier)}`;
    report('current', pair, `${pair.operation.call} said ${keyOf(pair.operation)}, within the range ${range}`);
  }
}

/** (c): exact values that no answered `next` ends at were lifted to by an advance, or need an unknown `next` each. */
function checkExact(answers: Answers, unknowns: readonly Operation[], report: Report): void {
  const { operationAt, count, rangeCount, keys, marks } = answers;
  // By rank: the place of an answer with that key, a range if there is one; -1: it is no key.
  const placeOf = new Int32Array(answers.rankCount).fill(-1);
  for (let place = count - 1; place >= 0; place -= 1) placeOf[at(keys, place)] = place;
  const open: number[] = [];
  for (let place = rangeCount; place < count; place += 1) {
    if (at(marks, place) === EXACT && at(placeOf, at(keys, place)) >= rangeCount && keyOf(operationAt(place)) > 0n) open.push(place);
  }
  if (open.length === 0) return;
  open.sort((one, other) => at(keys, one) - at(keys, other));
  const lifted = liftedTo(answers, unknowns);
  const nexts = new UnknownNexts(
    answers,
    unknowns.filter(({ call }) => call === 'next'),
  );
  let explained = -1;
  for (const place of open) {
    const rank = at(keys, place);
    const value = keyOf(operationAt(place));
    if (rank === explained || lifted.has(value)) continue;
    let belowRank = rank - 1;
    while (belowRank >= 0 && at(placeOf, belowRank) === -1) belowRank -= 1;
    const below = belowRank === -1 ? 0n : keyOf(operationAt(at(placeOf, belowRank)));
    if (nexts.take({ value, below })) explained = rank;
    else report('current', { earlier: undefined, operation: operationAt(place) }, `current was exactly ${value}, where no next can have ended`);
  }
}

/** What advances may have lifted to: none had found the counter there already. */
function liftedTo(answers: Answers, unknowns: readonly Operation[]): ReadonlySet<bigint> {
  const { count, rangeCount, marks, operationAt } = answers;
  const answered: Operation[] = [];
  for (let place = rangeCount; place < count; place += 1) if (at(marks, place) === ADVANCE) answered.push(operationAt(place));
  const lifting = answered.filter((operation) => keyOf(operation) === operation.to);
  const advances = [...lifting, ...unknowns.filter(({ call }) => call === 'advance')];
  const before = highestKeyBefore(answers, advances);
  return new Set(advances.flatMap(({ to = 0n }, index) => (at(before, index) < to ? [to] : [])));
}

/** The unknown `next`s that no value has taken yet. */
class UnknownNexts {
  /** By the highest key before them, lowest first: each may explain any value above that. */
  readonly #arriving: readonly { readonly count: bigint; readonly highest: bigint }[];
  #arrived = 0;
  /** How many numbers those took that have arrived, in ascending order. */
  readonly #counts: bigint[] = [];

  constructor(answers: Answers, unknowns: readonly Operation[]) {
    const before = highestKeyBefore(answers, unknowns);
    this.#arriving = unknowns
      .map((unknown, index) => ({ count: BigInt(unknown.count), highest: at(before, index) }))
      .sort((one, other) => compare(one.highest, other.highest));
  }

  /** Takes the largest that can have ended at `value` with all its numbers above `below`. Values must come in ascending order. */
  take({ value, below }: { readonly value: bigint; readonly below: bigint }): boolean {
    for (let next = this.#arriving[this.#arrived]; next !== undefined && next.highest < value; next = this.#arriving[++this.#arrived]) {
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

/** m of each operation. */
function highestKeyBefore(answers: Answers, operations: readonly Operation[]): bigint[] {
  const places = highestBefore(
    answers,
    Float64Array.from(operations, ({ invokedNs }) => invokedNs),
  );
  return Array.from(places, (place) => (place === -1 ? 0n : keyOf(answers.operationAt(place))));
}

/** How many items from the start satisfy `holds`, which holds for a beginning of the sorted list and for nothing after it. */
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

/** For places that are known to be there. */
function at<Item>(list: ArrayLike<Item>, place: number): Item {
  return list[place] as Item;
}

/** An exact `current`. */
export const EXACT = 1;
/** What an advance answered; its `exact` says nothing. */
export const ADVANCE = 2;

/**
 * A whole history as columns, filled in one walk over its operations: with a million of them it is memory that takes the time, and who
 * walks uid by uid waits for each object.
 */
export class Columns {
  readonly operations: readonly Operation[];
  readonly firsts: BigInt64Array;
  readonly keys: BigInt64Array;
  readonly invoked: Float64Array;
  readonly returned: Float64Array;
  /** What a value is: EXACT, ADVANCE, or 0 for any other answer. */
  readonly marks: Uint8Array;

  constructor(operations: readonly Operation[]) {
    const { length } = operations;
    this.operations = operations;
    this.firsts = new BigInt64Array(length);
    this.keys = new BigInt64Array(length);
    this.invoked = new Float64Array(length);
    this.returned = new Float64Array(length);
    this.marks = new Uint8Array(length);
  }

  /** Call it for each answered operation whose numbers fit into 63 bits. */
  set(index: number, operation: Operation): void {
    const { outcome } = operation;
    this.firsts[index] = firstOf(operation);
    this.keys[index] = keyOf(operation);
    this.invoked[index] = operation.invokedNs;
    this.returned[index] = operation.returnedNs;
    this.marks[index] = operation.call === 'advance' ? ADVANCE : outcome.type === 'value' && outcome.exact ? EXACT : 0;
  }
}

/**
 * The answered operations of one uid, each by its place: ranges come first, then values. Numbers are given as ranks among all numbers
 * that occur, which compare as the numbers do and are small.
 */
export interface Answers {
  readonly count: number;
  /** Places below it are ranges, [first, key]. From it on they are values, first = key. */
  readonly rangeCount: number;
  readonly firsts: Uint32Array;
  readonly keys: Uint32Array;
  readonly rankCount: number;
  readonly marks: Uint8Array;
  readonly invoked: Float64Array;
  readonly returned: Float64Array;
  /** Places in the order of return. */
  readonly byReturn: Uint32Array;
  readonly operationAt: (place: number) => Operation;
}

/** `ranges` and `values`: where in the columns the operations of the uid are. */
export function answersOf(columns: Columns, { ranges, values }: { readonly ranges: readonly number[]; readonly values: readonly number[] }): Answers {
  const indices = ranges.concat(values);
  const count = indices.length;
  const numbers = new BigInt64Array(count * 2);
  const invoked = new Float64Array(count);
  const returned = new Float64Array(count);
  const marks = new Uint8Array(count);
  for (let place = 0; place < count; place += 1) {
    const index = indices[place] as number;
    numbers[place] = columns.firsts[index] as bigint;
    numbers[count + place] = columns.keys[index] as bigint;
    invoked[place] = columns.invoked[index] as number;
    returned[place] = columns.returned[index] as number;
    marks[place] = columns.marks[index] as number;
  }
  const { ranks, rankCount } = ranksOf(numbers);
  const operationAt = (place: number): Operation => columns.operations[indices[place] as number] as Operation;
  const byPlace = { firsts: ranks.subarray(0, count), keys: ranks.subarray(count), marks, invoked, returned, operationAt };
  return { count, rangeCount: ranges.length, rankCount, byReturn: orderOf(returned), ...byPlace };
}

/** The first number of an answer; of a value, itself. */
export function firstOf(operation: Operation): bigint {
  const { outcome } = operation;
  return outcome.type === 'numbers' ? outcome.first : keyOf(operation);
}

/** The last number of an answer; of a value, itself. */
export function keyOf({ outcome }: Operation): bigint {
  if (outcome.type === 'numbers') return outcome.last;
  return outcome.type === 'value' ? outcome.seq : 0n;
}

/**
 * For each moment the place of the answer with the highest key that had returned strictly before it; -1: none had. A sweep through time.
 */
export function highestBefore(answers: Answers, moments: Float64Array): Int32Array {
  const { keys, returned, byReturn } = answers;
  const found = new Int32Array(moments.length);
  let next = 0;
  let highest = -1;
  for (const at of orderOf(moments)) {
    const moment = moments[at] as number;
    for (; next < byReturn.length; next += 1) {
      const place = byReturn[next] as number;
      if ((returned[place] as number) >= moment) break;
      if (highest === -1 || (keys[place] as number) > (keys[highest] as number)) highest = place;
    }
    found[at] = highest;
  }
  return found;
}

/** Below this many keys a comparison sort is quicker than eight rounds of counting. */
const COUNTING_MIN = 256;
const DIGITS = 8;
const DIGIT_VALUES = 256;
/** Where the low word of a 64-bit value lies in memory; the high one is beside it. */
const LOW_WORD = new Uint8Array(Uint32Array.of(1).buffer)[0] === 1 ? 0 : 1;
const SIGN = 0x8000_0000;

/** The places of the keys in ascending order of key; equal keys keep their order. O(n): a radix sort. No key is NaN. */
export function orderOf(keys: Float64Array | BigInt64Array): Uint32Array {
  // Loops here and below, for TypedArray.from goes by iterator and takes ten times as long.
  const places = new Uint32Array(keys.length);
  for (let at = 0; at < places.length; at += 1) places[at] = at;
  if (keys.length < COUNTING_MIN) return places.sort((one, other) => compareInOrder(keys[one], keys[other]) || one - other);
  const { low, high } = sortableWords(keys);
  let [from, to] = [places, new Uint32Array(keys.length)];
  for (let digit = 0; digit < DIGITS; digit += 1) {
    const starts = startsOf(digit < 4 ? low : high, (digit % 4) * 8);
    if (starts === undefined) continue;
    place(from, { to, starts, words: digit < 4 ? low : high, shift: (digit % 4) * 8 });
    [from, to] = [to, from];
  }
  return from;
}

/** The place of each key among the different keys, from 0; equal keys share one. */
export function ranksOf(keys: BigInt64Array): { readonly ranks: Uint32Array; readonly rankCount: number } {
  const ranks = new Uint32Array(keys.length);
  let rankCount = 0;
  let last: bigint | undefined;
  for (const at of orderOf(keys)) {
    const key = keys[at];
    if (key !== last) rankCount += 1;
    last = key;
    ranks[at] = rankCount - 1;
  }
  return { ranks, rankCount };
}

/** Two words for each key that compare, without a sign, as the keys do: a negative double has all its bits turned over, everything else the sign. */
function sortableWords(keys: Float64Array | BigInt64Array): { readonly low: Uint32Array; readonly high: Uint32Array } {
  const words = new Uint32Array(keys.buffer, keys.byteOffset, keys.length * 2);
  const low = new Uint32Array(keys.length);
  const high = new Uint32Array(keys.length);
  const isDouble = keys instanceof Float64Array;
  for (let at = 0; at < keys.length; at += 1) {
    const lowWord = words[at * 2 + LOW_WORD] as number;
    const highWord = words[at * 2 + 1 - LOW_WORD] as number;
    const isTurned = isDouble && highWord >= SIGN;
    low[at] = isTurned ? ~lowWord : lowWord;
    high[at] = isTurned ? ~highWord : highWord ^ SIGN;
  }
  return { low, high };
}

/** Where the keys with each value of the digit begin; undefined when all have the same. */
function startsOf(words: Uint32Array, shift: number): Uint32Array | undefined {
  const starts = new Uint32Array(DIGIT_VALUES);
  for (const word of words) starts[(word >>> shift) & 0xff] = (starts[(word >>> shift) & 0xff] as number) + 1;
  let sum = 0;
  for (let value = 0; value < DIGIT_VALUES; value += 1) {
    const count = starts[value] as number;
    if (count === words.length) return undefined;
    starts[value] = sum;
    sum += count;
  }
  return starts;
}

function place(
  from: Uint32Array,
  { to, starts, words, shift }: { readonly to: Uint32Array; readonly starts: Uint32Array; readonly words: Uint32Array; readonly shift: number },
): void {
  for (const at of from) {
    const value = ((words[at] as number) >>> shift) & 0xff;
    const start = starts[value] as number;
    to[start] = at;
    starts[value] = start + 1;
  }
}

function compareInOrder(one: number | bigint | undefined, other: number | bigint | undefined): number {
  if (one === undefined || other === undefined || one === other) return 0;
  return one < other ? -1 : 1;
}
