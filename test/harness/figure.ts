/** Where the reporter of `npm run compat` finds the figures of a test. */
interface Measured {
  figures?: string[];
}

/**
 * Adds a figure to the row that the running test has in the table of `npm run compat`: figure(this, '0 of 81,204 calls
 * failed').
 */
export function figure(context: Mocha.Context, text: string): void {
  const test: (Mocha.Runnable & Measured) | undefined = context.test;
  if (test === undefined) throw new Error('figures belong to a test: call this while one runs');
  test.figures = [...(test.figures ?? []), text];
}
