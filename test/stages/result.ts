import type { Counts, Finding } from '../harness/counts.ts';
import { projectRoot } from '../harness/project-root.ts';
import { VIOLATION_MARKER } from '../harness/violation.ts';

/** The line with which every suite ends. A suite that cannot run at all may print `skipped: REASON` instead. */
const CLOSING_LINE = /^(\d+) passed, (\d+) failed(?:, (\d+) skipped)?/gm;
const SKIPPED_LINE = /^skipped: /m;
/** A report shows only the beginning of a long line. */
const FINDING_LENGTH_MAX = 300;

/** How a job ended. */
export interface Result extends Counts {
  readonly seconds: number;
  /** The CPU time of all of the job's processes. It is 0 on systems other than Linux. */
  readonly cpuSeconds: number;
}

/** What a report shows of a job's output. */
export type Findings = Partial<Record<Finding | 'violation', readonly string[]>>;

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

/** Reads the lines of `printFinding` and the first violation from a job's output, which may be incomplete. */
export function findingsOf(output: string): Findings {
  const shorten = (text: string): string =>
    text.replaceAll(projectRoot, '.').replaceAll(VIOLATION_MARKER, 'violation').slice(0, FINDING_LENGTH_MAX);
  const findings: Findings = {};
  for (const kind of ['failed test', 'skipped', 'not covered'] as const) {
    const lines = [...output.matchAll(new RegExp(`^ *${kind}: (.+)`, 'gm'))].map(([, text = '']) => shorten(text));
    if (lines.length > 0) findings[kind] = [...new Set(lines)];
  }
  const violation = new RegExp(`${VIOLATION_MARKER}:? *(.*)`).exec(output)?.[1];
  return violation === undefined ? findings : { ...findings, violation: [shorten(violation)] };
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
