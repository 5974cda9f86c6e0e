/** How the tests, seeds or runs of a suite ended. */
export interface Counts {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
}

/** Returns the line with which a suite ends, and from which the gate and the release read its result. */
export function closingLineOf({ passed, failed, skipped }: Counts): string {
  return `${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`;
}

/**
 * What the runner of the stages reads from a job's output, besides its counts. `not covered` names something that the
 * job leaves to the other jobs of its stage. The stage fails if all of them do so.
 */
export type Finding = 'failed test' | 'skipped' | 'not covered';

/** Suites that do not use Mocha's reporter call this as soon as they know, so that an interruption loses nothing. */
export function printFinding(kind: Finding, text: string): void {
  console.log(`${kind}: ${text}`);
}
