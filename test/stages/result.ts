import type { Counts } from '../harness/counts.js';

/** The line with which every suite ends. A suite that cannot run at all may print `skipped: REASON` instead. */
const CLOSING_LINE = /^(\d+) passed, (\d+) failed(?:, (\d+) skipped)?/gm;
const SKIPPED_LINE = /^skipped: /m;
/** A skipped test prints the same line, indented. */
const SKIP_REASON = /(?<=^ *skipped: ).+/gm;

/** How a job ended. */
export interface Result extends Counts {
  readonly seconds: number;
}

export type Verdict = 'passed' | 'FAILED' | 'skipped';

/** Reads the counts from a job's output. A job without a closing line counts as one test. */
export function countsOf(output: string, { isSuccess }: { readonly isSuccess: boolean }): Counts {
  const line = [...output.matchAll(CLOSING_LINE)].at(-1);
  const isSkipped = SKIPPED_LINE.test(output);
  const [passed, failed, skipped] = [1, 2, 3].map((group) => Number(line?.[group] ?? 0));
  return {
    passed: line === undefined && isSuccess && !isSkipped ? 1 : (passed ?? 0),
    // A process can fail after its closing line, for example by leaving a socket open.
    failed: Math.max(failed ?? 0, isSuccess ? 0 : 1),
    skipped: Math.max(skipped ?? 0, isSkipped ? 1 : 0),
  };
}

export function skipReasonsOf(output: string): string[] {
  return output.match(SKIP_REASON) ?? [];
}

/** The word for people. Tests that passed are reported as passed, even if others were skipped. */
export function outcomeOf({ passed, failed }: Counts): Verdict {
  if (failed > 0) return 'FAILED';
  return passed === 0 ? 'skipped' : 'passed';
}

/** The verdict for a release. One skipped test denies a pass, because what it checks is not shown. */
export function verdictOf(counts: Counts): Verdict {
  return counts.failed === 0 && counts.skipped > 0 ? 'skipped' : outcomeOf(counts);
}

export function sumOf(all: readonly Counts[]): Counts {
  const sum = (name: keyof Counts): number => all.reduce((total, counts) => total + counts[name], 0);
  return { passed: sum('passed'), failed: sum('failed'), skipped: sum('skipped') };
}
