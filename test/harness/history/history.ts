import { readFileSync, writeFileSync } from 'node:fs';
import { messageOf, SeqError } from '../../../src/base/errors.ts';
import {
  type AnyOperation,
  type Fault,
  type KeyOperation,
  type RecordedOperation,
  operationToLine,
  type RecordedOutcome,
  HistoryParser,
  type RecordedHistory,
} from '../../../src/verify/history.ts';

/** An operation in progress. The caller must call exactly one of these methods, once. */
export interface Pending {
  numbers(first: bigint, last: bigint): void;
  /**
   * Pass `exact` only while no call is being retried. Otherwise a lost attempt may have taken the current number, and
   * no recorded operation would have returned it.
   */
  value(seq: bigint, exact: boolean): void;
  /** Records a failure. Only a definite SeqError counts as a refusal; any other error leaves the outcome unknown. */
  failed(error: unknown): void;
}

type Call = Pick<RecordedOperation, 'client' | 'call' | 'count' | 'to'> &
  ({ readonly uid: bigint } | { readonly key: string });

/** Records the calls of clients. All clients must run in this process, because different clocks cannot be compared. */
export class History {
  readonly #operations: RecordedOperation[] = [];
  readonly #keyOperations: KeyOperation[] = [];
  readonly #originNs = process.hrtime.bigint();
  #begun = 0;

  begin(call: Call): Pending {
    const id = this.#begun++;
    const invokedNs = this.nowNs();
    const end = (outcome: RecordedOutcome): void => {
      const ending = { invokedNs, returnedNs: this.nowNs(), outcome };
      if ('key' in call) this.#keyOperations.push({ id, ...call, ...ending });
      else this.#operations.push({ id, ...call, ...ending });
    };
    return {
      numbers: (first, last) => end({ type: 'numbers', first, last }),
      value: (seq, exact) => end({ type: 'value', seq, exact }),
      failed: (error) => end(outcomeOfError(error)),
    };
  }

  nowNs(): number {
    return Number(process.hrtime.bigint() - this.#originNs);
  }

  /** The calls for uids, in the order in which they ended. */
  get operations(): readonly RecordedOperation[] {
    return this.#operations;
  }

  /** The calls for uids, then those for keys. */
  get all(): readonly AnyOperation[] {
    return [...this.#operations, ...this.#keyOperations];
  }

  /** Calls that began and have not ended: 0 once every worker is done. */
  get openCount(): number {
    return this.#begun - this.#operations.length - this.#keyOperations.length;
  }

  /**
   * Saves the history in the format of docs/history-format.md. `faults` lists the injected faults, timed by `nowNs`.
   */
  save(path: string, faults: readonly Fault[] = []): void {
    writeFileSync(path, [...faults, ...this.all].map((entry) => `${operationToLine(entry)}\n`).join(''));
  }
}

export function loadHistory(path: string): RecordedHistory['operations'] {
  return parseHistory(readFileSync(path, 'utf8'), path).operations;
}

export function parseHistory(text: string, file: string): RecordedHistory {
  const parser = new HistoryParser(file);
  parser.write(text);
  return parser.finish();
}

function outcomeOfError(error: unknown): RecordedOutcome {
  const text = SeqError.is(error) ? `${error.code}: ${error.message}` : messageOf(error);
  return { type: SeqError.is(error) && error.definite ? 'refused' : 'unknown', error: text };
}
