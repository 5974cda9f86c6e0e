export interface BusyWorkload {
  readonly inboxCount: number;
  readonly groupSize: number;
  readonly sendCount: number;
  /** The time between the starts of two sends. */
  readonly everyMs: number;
  /** How long a transaction stays open after its insert. The sends cycle through these values. */
  readonly workMs: readonly number[];
}

/** Workloads whose writers are correct, but hold the mark's locks for much of the time. */
export const BUSY_WORKLOADS: Readonly<Record<string, BusyWorkload>> = {
  'ten transactions of 400 ms a second': { inboxCount: 1, groupSize: 1, sendCount: 100, everyMs: 100, workMs: [400] },
  '30 group messages a second': { inboxCount: 40, groupSize: 20, sendCount: 300, everyMs: 1_000 / 30, workMs: [30] },
  'one writer of 600 ms': { inboxCount: 1, groupSize: 1, sendCount: 2, everyMs: 100, workMs: [200, 600] },
};
