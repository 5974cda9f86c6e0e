import type { Span } from '../../base/tracing.js';

/**
 * A frame is shared by many calls, and has room for the context of one trace. The first traced attempt in it lends its own; every other one gets a link to
 * that, so that who looks at any of them finds what the server did. Frames are written one after the other, so one place is enough.
 */
let first: Span | undefined;

/** This attempt goes with the frame that is being written. */
export function boarded(attempt: Span): void {
  if (first === undefined) first = attempt;
  else if (first !== attempt) attempt.link(first);
}

/** What the frame carries; '': nothing in it is traced. */
export function departed(): string {
  if (first === undefined) return '';
  const lent = first.traceparent;
  first = undefined;
  return lent;
}
