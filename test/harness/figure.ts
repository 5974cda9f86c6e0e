/**
 * A test stores its measurements in this property, and the reporter of `node test/compat/main.ts` reads them from it.
 */
interface Measured {
  figures?: string[];
}

/**
 * Adds a measurement to the running test's row in the table that `node test/compat/main.ts` prints. For example:
 * `figure(this, '0 of 81,204 calls failed')`.
 */
export function figure(context: Mocha.Context, text: string): void {
  const test: (Mocha.Runnable & Measured) | undefined = context.test;
  if (test === undefined) throw new Error('figures belong to a test: call this while one runs');
  test.figures = [...(test.figures ?? []), text];
}
