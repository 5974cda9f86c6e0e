import type { Context } from 'mocha';

/** Skips the test, or the whole suite from a `before` hook. The table of stages shows the reason. */
export function skip(context: Context, reason: string): never {
  console.log(`      skipped: ${reason}`);
  return context.skip();
}
