/**
 * A component's work in flight, by kind: calls, waiters, timers, buffered bytes. All counts are 0 when the component is
 * idle, so a count that stays above 0 is a leak. The counts are computed on demand and cost nothing on the hot path.
 */
export type UnderWay = Readonly<Record<string, number>>;

/** Adds up the counts of several components, by kind. */
export function sumUnderWay(parts: Iterable<UnderWay | undefined>): UnderWay {
  const sums: Record<string, number> = {};
  // There is a part for each section in use, so the arrays of Object.entries() would stall a status request.
  for (const part of parts) for (const kind in part) sums[kind] = (sums[kind] ?? 0) + (part[kind] ?? 0);
  return sums;
}
