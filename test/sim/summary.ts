import type { Fault } from './fault-kinds.ts';
import type { SimOptions } from './options.ts';
import type { Violation } from './oracles.ts';
import type { SimResult } from './run.ts';

/** The part of a run's result that is needed for statistics and for reporting a failure. */
export interface RunSummary {
  readonly seed: number;
  readonly hash: string;
  readonly simulatedMs: number;
  readonly eventCount: number;
  readonly operationCount: number;
  readonly answeredCount: number;
  readonly situations: readonly (readonly [string, number])[];
  readonly failure: Failure | undefined;
}

export interface Failure {
  readonly violations: readonly Violation[];
  readonly options: SimOptions;
  readonly schedule: readonly Fault[];
  readonly recent: readonly string[];
}

export function summaryOf(result: SimResult): RunSummary {
  const { options, hash, simulatedMs, eventCount, operationCount, answeredCount, violations, schedule, recent } =
    result;
  return {
    seed: options.seed,
    hash,
    simulatedMs,
    eventCount,
    operationCount,
    answeredCount,
    situations: [...result.situations],
    failure: violations.length === 0 ? undefined : { violations, options, schedule, recent },
  };
}
