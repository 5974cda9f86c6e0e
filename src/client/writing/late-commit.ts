import type { Counter } from '../counter.ts';
import { ErrorAfterCommit } from '../errors.ts';
import { showTarget, type Target } from '../routing/table.ts';

/** Marks a LateCommit in every copy of this package. */
const LATE_COMMIT = Symbol.for('seqsvr.LateCommit');

/**
 * The TIMEOUT of a write or transaction that COMMITTED, but so late that readers may have passed some of its records.
 * Do not repeat it. Give each record in `late` a new number with another write, and go on with `result`.
 */
export class LateCommit extends ErrorAfterCommit {
  /** The counter of each late record, and the number under which it is saved. */
  readonly late: readonly { readonly counter: Counter; readonly seq: bigint }[];
  /** What the work of the transaction or scope resolved with, or what the write would have returned. */
  readonly result: unknown;

  constructor({ late, result }: Pick<LateCommit, 'late' | 'result'>) {
    const [first] = late;
    // The counter may belong to another copy of this package.
    const target = (first?.counter.key ?? first?.counter.uid) as Target;
    super(
      'TIMEOUT',
      `the transaction committed, but so late that readers may miss ${late.length} of its records, starting with ` +
        `${first?.seq} of ${first && showTarget(target)}: renumber those, and do not repeat it`,
    );
    this.late = late;
    this.result = result;
    // A logger must neither fail on a bigint nor print the application's data.
    Object.defineProperties(this, { late: { enumerable: false }, result: { enumerable: false } });
    Object.defineProperty(this, LATE_COMMIT, { value: true });
  }

  /** Unlike `instanceof`, this also recognises the errors of other copies of this package, which bundlers make. */
  static override is(error: unknown): error is LateCommit {
    return typeof error === 'object' && error !== null && LATE_COMMIT in error;
  }
}
