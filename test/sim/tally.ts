import type { RunSummary } from './summary.ts';
import { SITUATIONS } from './situations.ts';

/** Adds up the results of many runs. */
export class Tally {
  readonly situations = new Map<string, number>();
  runCount = 0;
  failureCount = 0;
  #simulatedMs = 0;
  #eventCount = 0;
  #operationCount = 0;
  #answeredCount = 0;

  add({ simulatedMs, eventCount, operationCount, answeredCount, situations, failure }: RunSummary): void {
    this.runCount += 1;
    if (failure !== undefined) this.failureCount += 1;
    this.#simulatedMs += simulatedMs;
    this.#eventCount += eventCount;
    this.#operationCount += operationCount;
    this.#answeredCount += answeredCount;
    for (const [name, count] of situations) this.situations.set(name, (this.situations.get(name) ?? 0) + count);
  }

  rate(cpuMinutes: number): string {
    const hours = this.#simulatedMs / 3_600_000;
    const eventsPerSecond = this.#eventCount / (this.#simulatedMs / 1_000);
    return (
      `${hours.toFixed(2)} simulated hours in ${cpuMinutes.toFixed(2)} CPU-minutes: ` +
      `${(hours / cpuMinutes).toFixed(2)} simulated hours per CPU-minute, ` +
      `${eventsPerSecond.toFixed(0)} events in a simulated second`
    );
  }

  /** Formats the totals as a readable report. `cpuMinutes` is the CPU time of all runs together. */
  show(cpuMinutes: number): string {
    const hours = this.#simulatedMs / 3_600_000;
    const names = [...this.situations].sort(([one], [other]) => (one < other ? -1 : 1));
    return [
      ...names.map(([name, count]) => `  ${name} ${count}`),
      `${this.runCount} seeds, ${this.failureCount} failed: ` +
        `${hours.toFixed(1)} simulated hours, ${this.#eventCount} events, ` +
        `${this.#operationCount} operations (${this.#answeredCount} answered) checked`,
      this.rate(cpuMinutes),
    ].join('\n');
  }
}

/**
 * Returns the expected situations that no run reached. A nightly run must reach all, or its faults have become too
 * mild.
 */
export function neverReached(reached: ReadonlyMap<string, number>, expected = SITUATIONS): readonly string[] {
  return expected.filter((name) => !reached.has(name));
}
