import type { Context } from 'mocha';

/** Skips the test, or the whole suite from a `before` hook. The summary table of the CI stages shows the reason. */
export function skip(context: Context, reason: string): never {
  console.log(`      skipped: ${reason}`);
  return context.skip();
}
