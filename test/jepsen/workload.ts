import type { Fault } from '../../src/verify/history.ts';

/** The calls of a live run, and the checks of their history. */
export interface Workload {
  /** The clock of the history. */
  nowNs(): number;
  /** Resolves once calls succeed, so that faults can begin. */
  start(): Promise<void>;
  /** Makes the last calls to the healed cluster. Rejects if the cluster does not serve them. */
  finish(): Promise<void>;
  /** Resolves once every call has ended. It may be called again, and after a failed start. */
  stop(): Promise<void>;
  /** Examines the history. Call it once, after stop(). */
  check(): Findings;
  counts(): WorkloadCounts;
  /** Writes the history into the folder `out`. */
  save(out: string, faults: readonly Fault[]): void;
  close(): Promise<void>;
}

export interface Findings {
  readonly violations: readonly string[];
  /** The reasons why the run proves nothing. */
  readonly invalid: readonly string[];
}

export interface WorkloadCounts {
  readonly operations: number;
  readonly answered: number;
  readonly unknown: number;
  /** Further counts, each under the words that follow it in a report. */
  readonly details: Readonly<Record<string, number>>;
}

export function showCounts({ operations, answered, unknown, details }: WorkloadCounts): string {
  const shown = Object.entries(details).map(([what, count]) => `${count} ${what}`);
  return `${operations} operations (${answered} answered, ${unknown} unknown), ${shown.join(', ')}`;
}
