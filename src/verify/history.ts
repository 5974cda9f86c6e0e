import { invalid, messageOf, SeqError, show } from '../base/errors.ts';
import { quote } from '../base/quote.ts';
import { parseSeq, parseUid } from '../model/ids.ts';
import { parseKey } from '../model/keys.ts';

/** The number of characters of an invalid line that an error message quotes. */
const SHOWN_MAX = 60;
const CALLS = ['next', 'current', 'advance'] as const;

/** A call for a uid. */
export type RecordedOperation = RecordedCall & { readonly uid: bigint; readonly key?: undefined };

/** A call for a key. Key '42' and uid 42 are different counters. */
export type KeyOperation = RecordedCall & { readonly key: string; readonly uid?: undefined };

export type AnyOperation = RecordedOperation | KeyOperation;

/** One call as its caller saw it. A range is one operation, and so is each item of a `nextMany`. */
interface RecordedCall {
  readonly id: number;
  readonly client: string;
  readonly call: 'next' | 'current' | 'advance';
  /** How many numbers were asked for; 0 for `current` and `advance`. */
  readonly count: number;
  /** The target of an `advance`; absent for other calls. */
  readonly to?: bigint;
  /** Times on the recorder's single monotonic clock, read BEFORE the call and AFTER it returned. */
  readonly invokedNs: number;
  readonly returnedNs: number;
  readonly outcome: RecordedOutcome;
}

/** The outcome of a call. */
export type RecordedOutcome =
  /** `next`: the numbers [first, last]. */
  | { readonly type: 'numbers'; readonly first: bigint; readonly last: bigint }
  /** `current`: the last number, or an upper bound unless `exact`. `advance`: the counter; `exact` is unused. */
  | { readonly type: 'value'; readonly seq: bigint; readonly exact: boolean }
  /** The call definitely had no effect. */
  | { readonly type: 'refused'; readonly error: string }
  /** The call may have taken effect once. With internal retries it may have done so more often (see `value`). */
  | { readonly type: 'unknown'; readonly error: string };

/** A fault injected into the cluster, timed on the same clock as the operations. It is displayed but not checked. */
export interface Fault {
  readonly fault: string;
  readonly fromNs: number;
  /** Absent for an instantaneous fault. */
  readonly toNs?: number;
}

/**
 * - `shape`: the answer is invalid on its own.
 * - `uniqueness`: a number was allocated twice, regardless of timing.
 * - `order`: a number is not above one that was returned earlier.
 * - `current`: the counter cannot have had this value at any time during the call.
 */
export type ViolationKind = 'shape' | 'uniqueness' | 'order' | 'current';

export interface Violation {
  readonly kind: ViolationKind;
  /** Exactly one of `uid` and `key` is set. */
  readonly uid?: bigint;
  readonly key?: string;
  /** The operation that contradicts `operation`, if there is a single one. */
  readonly earlier: AnyOperation | undefined;
  readonly operation: AnyOperation;
  readonly why: string;
}

/** Returns the uid or the key of an operation. Their types differ, so a uid never equals a key. */
export function counterOf(operation: AnyOperation): bigint | string {
  return operation.key === undefined ? operation.uid : operation.key;
}

/** Summarizes a violation in one line. */
export function headlineOf({ kind, uid, key, why }: Violation): string {
  return `${kind}: ${key === undefined ? `uid ${uid}` : `key ${quote(key)}`}: ${why}`;
}

/** Formats a fault with its times in seconds. */
export function faultLine({ fault, fromNs, toNs }: Fault): string {
  const times = [fromNs, toNs].flatMap((ns) => (ns === undefined ? [] : (ns / 1e9).toFixed(1)));
  return `${times.join(' to ')} s: ${fault}`;
}

/** Formats a line of a history file: one JSON object, with 64-bit numbers as strings. */
export function operationToLine(entry: AnyOperation | Fault): string {
  return JSON.stringify(entry, (_, value: unknown) => (typeof value === 'bigint' ? value.toString() : value));
}

/** Formats up to `limit` violations as text, each followed by its operations. */
export function showViolations(violations: readonly Violation[], limit = 10): string {
  const shown = violations.slice(0, limit).map((violation) => {
    const { earlier, operation } = violation;
    const lines = [earlier, operation].flatMap((one) => (one === undefined ? [] : [`    ${operationToLine(one)}`]));
    return [headlineOf(violation), ...lines].join('\n');
  });
  return [...shown, ...(violations.length > limit ? [`and ${violations.length - limit} more`] : [])].join('\n');
}

/** The contents of a history file. */
export interface RecordedHistory {
  readonly operations: readonly AnyOperation[];
  readonly faults: readonly Fault[];
  /** The number of the last line if it was truncated, for example because the recorder was killed. It is ignored. */
  readonly cutOffLine: number | undefined;
}

/**
 * Parses a history file, skipping empty lines. Throws INVALID_ARGUMENT with the file, line, value and rule. Invalid
 * JSON is tolerated only in a truncated last line, which has neither its closing brace nor its line break.
 */
export class HistoryParser {
  readonly #file: string;
  readonly #operations: AnyOperation[] = [];
  readonly #faults: Fault[] = [];
  #line = 0;
  /** The text after the last line break. */
  #rest = '';

  /** `file` is the name used in error messages. */
  constructor(file: string) {
    this.#file = file;
  }

  /** Takes the next piece of the file, which may end in the middle of a line. */
  write(text: string): void {
    const lines = (this.#rest + text).split('\n');
    this.#rest = lines.pop() ?? '';
    for (const line of lines) this.#addLine(line);
  }

  finish(): RecordedHistory {
    const isCutOff = isTruncated(this.#rest);
    if (!isCutOff) this.#addLine(this.#rest);
    return { operations: this.#operations, faults: this.#faults, cutOffLine: isCutOff ? this.#line + 1 : undefined };
  }

  #addLine(text: string): void {
    this.#line += 1;
    if (text.trim() === '') return;
    try {
      const entry = entryOf(parseJson(text));
      if ('fault' in entry) this.#faults.push(entry);
      else this.#operations.push(entry);
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      throw this.#errorAtLine(error.message, error);
    }
  }

  #errorAtLine(message: string, cause: unknown): SeqError {
    return new SeqError('INVALID_ARGUMENT', `${this.#file}:${this.#line}: ${message}`, { cause });
  }
}

/** True for an object without its closing brace, and for the zeros that a power loss can leave at the end of a file. */
function isTruncated(text: string): boolean {
  let depth = 0;
  for (const [token] of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"?|[{}]/g)) {
    if (token === '{') depth += 1;
    else if (token === '}' && (depth -= 1) <= 0) return false;
  }
  return text.trimStart().startsWith('{') || text.startsWith('\0');
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw invalid(
      `a line must be one JSON object, ` +
        `got ${show(text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}...` : text)}: ` +
        messageOf(error),
    );
  }
}

type LineFields = Readonly<Record<string, unknown>>;

function entryOf(value: unknown): AnyOperation | Fault {
  const fields = fieldsOf(value, 'a line');
  return 'fault' in fields ? faultOf(fields) : operationOf(fields);
}

function faultOf(fields: LineFields): Fault {
  const fault = text(fields, 'fault');
  const fromNs = time(fields, 'fromNs');
  if (fields['toNs'] === undefined) return { fault, fromNs };
  const toNs = time(fields, 'toNs');
  if (toNs < fromNs) throw invalid(`a fault cannot end before it begins: toNs must be at least ${fromNs}, got ${toNs}`);
  return { fault, fromNs, toNs };
}

function operationOf(fields: LineFields): AnyOperation {
  const call = CALLS.find((name) => name === fields['call']);
  if (call === undefined) throw invalid(`call must be one of ${CALLS.join(', ')}, got ${show(fields['call'])}`);
  const [invokedNs, returnedNs] = [time(fields, 'invokedNs'), time(fields, 'returnedNs')];
  if (returnedNs < invokedNs)
    throw invalid(
      `a call cannot return before it is invoked: returnedNs must be at least ${invokedNs}, got ${returnedNs}`,
    );
  const operation = {
    id: integer(fields, 'id', 0),
    client: text(fields, 'client'),
    call,
    ...uidOrKeyOf(fields),
    count: call === 'next' ? integer(fields, 'count', 1) : 0,
    invokedNs,
    returnedNs,
    outcome: outcomeOf(fieldsOf(fields['outcome'], 'outcome'), call),
  };
  return call === 'advance' ? { ...operation, to: parseSeq(number(fields, 'to')) } : operation;
}

function uidOrKeyOf(fields: LineFields): { readonly uid: bigint } | { readonly key: string } {
  if (fields['key'] === undefined) return { uid: parseUid(text(fields, 'uid')) };
  if (fields['uid'] !== undefined) throw invalid('an operation must have a uid or a key, got both');
  return { key: parseKey(fields['key']) };
}

function outcomeOf(fields: LineFields, call: AnyOperation['call']): RecordedOutcome {
  const { type } = fields;
  if (type === 'refused' || type === 'unknown') return { type, error: text(fields, 'error') };
  if (type === 'numbers' && call === 'next')
    return { type, first: number(fields, 'first'), last: number(fields, 'last') };
  if (type === 'value' && call !== 'next')
    return { type, seq: number(fields, 'seq'), exact: call === 'current' && boolean(fields, 'exact') };
  throw invalid(
    `outcome.type of ${call} must be ${call === 'next' ? 'numbers' : 'value'}, refused or unknown, got ${show(type)}`,
  );
}

function fieldsOf(value: unknown, name: string): LineFields {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalid(`${name} must be an object, got ${Array.isArray(value) ? 'a list' : show(value)}`);
  return value as LineFields;
}

function text(fields: LineFields, name: string): string {
  const value = fields[name];
  if (typeof value !== 'string') throw invalid(`${name} must be text, got ${show(value)}`);
  return value;
}

function boolean(fields: LineFields, name: string): boolean {
  const value = fields[name];
  if (typeof value !== 'boolean') throw invalid(`${name} must be true or false, got ${show(value)}`);
  return value;
}

function time(fields: LineFields, name: string): number {
  const value = numeric(fields[name]);
  if (typeof value !== 'number' || !Number.isSafeInteger(value))
    throw invalid(`${name} must be a whole number of nanoseconds within 2^53, got ${show(fields[name])}`);
  return value;
}

function integer(fields: LineFields, name: string, min: number): number {
  const value = numeric(fields[name]);
  if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < min)
    throw invalid(`${name} must be a whole number from ${min}, got ${show(fields[name])}`);
  return value;
}

/** Converts digits in a string, because many JSON encoders write every 64-bit integer that way. */
function numeric(value: unknown): unknown {
  return typeof value === 'string' && /^-?\d+$/.test(value) ? Number(value) : value;
}

/** Accepts any integer of up to 20 digits. The checker reports numbers outside the valid range as violations. */
function number(fields: LineFields, name: string): bigint {
  const value = fields[name];
  if (typeof value !== 'string' || !/^-?\d{1,20}$/.test(value))
    throw invalid(`${name} must be a whole number as text of at most 20 digits, got ${show(value)}`);
  return BigInt(value);
}
