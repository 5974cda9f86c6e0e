/** The release runner looks for this marker in the output of every job. */
export const VIOLATION_MARKER = 'GUARANTEE VIOLATED';

/**
 * Marks the report of a repeated number, a broken order or a missed record. If a job prints it, no rerun of the same
 * code can make that job pass. Use it as the message of an assertion, or in a line that only a failure prints.
 */
export function violation(text: string): string {
  return `${VIOLATION_MARKER}: ${text}`;
}
