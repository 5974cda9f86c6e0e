import type { Clock } from './clock.ts';

/** How long a chore runs before calls get their turn. */
export const SLICE_MS = 0.4;

/** A long computation that yields wherever it may be interrupted. A step should take far less than SLICE_MS. */
export type Steps<Result> = Generator<undefined, Result>;

/** Runs all steps now. It is for tools, and for a node that does not serve yet. */
export function atOnce<Result>(steps: Steps<Result>): Result {
  let step = steps.next();
  while (step.done !== true) step = steps.next();
  return step.value;
}

/**
 * Runs steps for SLICE_MS in each turn of the event loop, starting now, and passes their result to `done`. Returns a
 * function that cancels.
 */
export function inSlices<Result>(
  steps: Steps<Result>,
  clock: Pick<Clock, 'nowMs' | 'defer'>,
  done: (result: Result) => void = () => undefined,
): () => void {
  let isCancelled = false;
  const runSlice = (): void => {
    if (isCancelled) return;
    const endMs = clock.nowMs() + SLICE_MS;
    let step = steps.next();
    while (step.done !== true && clock.nowMs() < endMs) step = steps.next();
    if (step.done === true) done(step.value);
    else clock.defer(runSlice);
  };
  runSlice();
  return () => {
    isCancelled = true;
  };
}
