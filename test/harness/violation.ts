import { showViolations, type Violation } from '../../src/verify/history.js';

/** The release runner looks for this marker in the output of every job. */
export const VIOLATION_MARKER = 'GUARANTEE VIOLATED';

/**
 * Marks the report of a repeated number, a broken order or a missed record. If a job prints it, no rerun of the same
 * code can make that job pass. Use it as the message of an assertion, or in a line that only a failure prints.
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
