/** How the tests, seeds or runs of a suite ended. */
export interface Counts {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
}

/** Returns the summary line that a suite prints last. The CI gate and the release script read the result from it. */
export function closingLineOf({ passed, failed, skipped }: Counts): string {
  return `${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`;
}

/**
 * The kinds of line that the CI stage runner reads from a job's output, besides its counts. `not covered` names
 * something that the job leaves to the other jobs of its stage. The stage fails if all of its jobs report it.
 */
export type Finding = 'failed test' | 'skipped' | 'not covered';

/**
 * Suites without Mocha's reporter print each finding at once with this, so that an interrupted run does not lose it.
 */
export function printFinding(kind: Finding, text: string): void {
  console.log(`${kind}: ${text}`);
}
