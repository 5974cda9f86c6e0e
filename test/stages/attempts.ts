import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Findings, findingsOf, type Result, verdictOf } from './result.ts';
import type { Job } from './stage.ts';

/** What an attempt counts as if it was interrupted after one of its tests had failed. */
const CUT_SHORT: Result = { passed: 0, failed: 1, skipped: 0, seconds: 0, cpuSeconds: 0 };

/** One run of a job. */
export interface Attempt {
  readonly job: string;
  readonly seed: number;
  readonly logFile: string;
  readonly startedAtMs: number;
  readonly result: Result;
  readonly findings: Findings;
}

export type Begun = Omit<Attempt, 'result' | 'findings'>;

/** The attempts of one run, with their logs in its folder. A run that opens the folder again continues them. */
export class Attempts {
  readonly folder: string;
  readonly #file: string;
  #state: { ended: Attempt[]; running: Begun[]; count: number };

  constructor(folder: string) {
    this.folder = folder;
    this.#file = join(folder, 'attempts.json');
    mkdirSync(folder, { recursive: true });
    this.#state = existsSync(this.#file)
      ? JSON.parse(readFileSync(this.#file, 'utf8'))
      : { ended: [], running: [], count: 0 };
  }

  /** Returns the attempts of a job, oldest first. */
  of({ name }: Job): Attempt[] {
    return this.#state.ended.filter(({ job }) => job === name);
  }

  /** Call it BEFORE the job starts, so that its log is still read after the runner was killed. */
  begin({ name }: Job, seed: number): Begun {
    const logFile = join(this.folder, `${++this.#state.count}-${fileNameOf(name)}.log`);
    const begun = { job: name, seed, logFile, startedAtMs: Date.now() };
    writeFileSync(logFile, '');
    this.#state.running.push(begun);
    this.#save();
    return begun;
  }

  /** Without a result, the job was interrupted. That counts as an attempt only if its log already shows a failure. */
  end(begun: Begun, result: Result | undefined): Attempt | undefined {
    const findings = findingsOf(readFileSync(begun.logFile, 'utf8'));
    const isKept = result !== undefined || findings['failed test'] !== undefined || findings.violation !== undefined;
    const attempt = isKept ? { ...begun, result: result ?? CUT_SHORT, findings } : undefined;
    if (attempt !== undefined) this.#state.ended.push(attempt);
    if (isPass(attempt)) rmSync(this.progressFileOf(begun), { force: true });
    this.#state.running = this.#state.running.filter((each) => each !== begun);
    this.#save();
    return attempt;
  }

  /** Ends the attempts that a killed runner has left, and returns those that count. */
  endAbandoned(): Attempt[] {
    return this.#state.running.flatMap((begun) => this.end(begun, undefined) ?? []);
  }

  /** Makes the jobs run again from their start. Their failures stay listed. */
  forgetPasses(jobs: readonly Job[], seed: number): void {
    const names = jobs.map(({ name }) => name);
    this.#state.ended = this.#state.ended.filter((each) => isFailure(each) || !names.includes(each.job));
    for (const job of names) rmSync(this.progressFileOf({ job, seed }), { force: true });
    this.#save();
  }

  progressFileOf({ job, seed }: Pick<Attempt, 'job' | 'seed'>): string {
    return join(this.folder, `${fileNameOf(job)}.${seed}.progress`);
  }

  /** The file appears whole or not at all, so an interruption leaves nothing that cannot be read. */
  #save(): void {
    writeFileSync(`${this.#file}.part`, JSON.stringify(this.#state));
    renameSync(`${this.#file}.part`, this.#file);
  }
}

/** Whether every test ran and passed. */
export function isPass(attempt: Attempt | undefined): boolean {
  return attempt !== undefined && !isFailure(attempt) && verdictOf(attempt.result) === 'passed';
}

export function isFailure({ result, findings }: Attempt): boolean {
  return result.failed > 0 || findings.violation !== undefined;
}

export function fileNameOf(jobName: string): string {
  return (jobName.match(/[\w.]+/g) ?? []).join('-');
}
