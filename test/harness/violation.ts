import { showViolations, type Violation } from '../../src/verify/history.ts';

/** The CI stage runner looks for this marker in the output of every job. */
export const VIOLATION_MARKER = 'GUARANTEE VIOLATED';

/**
 * Marks the report of a repeated number, a broken order, a missed record or a lost write. If a job prints the marker,
 * the stage runner writes a file that fails every run until the commit with the fix deletes it. Use the result as the
 * message of an assertion, or in a line that only a failure prints.
 */
export function violation(text: string): string {
  return `${VIOLATION_MARKER}: ${text}`;
}

/** Returns the history checker's findings with the marker, or an empty text if there are none. */
export function markViolations(violations: readonly Violation[]): string {
  return violations.length === 0 ? '' : violation(showViolations(violations));
}

/** Prints a violation if readers missed records, and returns whether they missed none. */
export function checkNoneMissed(missedCount: number): boolean {
  if (missedCount > 0) console.log(violation(`readers missed ${missedCount} records`));
  return missedCount === 0;
}

/** Prints a violation for the first counter whose later number is not above its earlier one. */
export function reportRepeat({ earlier, later }: Record<'earlier' | 'later', BigInt64Array>): void {
  const at = later.findIndex((seq, index) => seq <= (earlier[index] ?? 0n));
  if (at >= 0) console.log(violation(`a counter got ${later[at]} after ${earlier[at]}`));
}

/** Runs a check against a deliberate fault. Unlike `expect().to.throw`, it cannot leak the marker into a job's log. */
export function outcomeOfCheck(check: () => void): 'passed' | 'failed' | 'violated' {
  try {
    check();
    return 'passed';
  } catch (error) {
    return String(error).includes(VIOLATION_MARKER) ? 'violated' : 'failed';
  }
}
