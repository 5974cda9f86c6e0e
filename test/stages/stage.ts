/** A named part of `npm test`, the gate or a release. Its two lists of jobs run side by side. */
export interface Stage {
  readonly name: string;
  /** These jobs have time limits that a busy machine would miss, so they run one at a time. */
  readonly serial?: readonly Job[];
  /** These jobs share the cores, and the slowest should come first. Beside serial jobs they get only spare CPU. */
  readonly parallel?: readonly Job[];
  /**
   * What a release stage depends on besides the product, its build and the harness: files, and folders with a final
   * slash. A folder does not include its README.md. Without this list, the stage depends on every file.
   */
  readonly reads?: readonly string[];
}

export type Job = FileJob | ScriptJob;

/** Runs `*.test.ts` files in one Mocha process. */
export interface FileJob {
  readonly type: 'files';
  readonly name: string;
  /** Files below `test` without `.test.ts`, and folders with a final slash. The longest match gets a file. */
  readonly paths: readonly string[];
}

/** Runs an npm script. */
export interface ScriptJob {
  readonly type: 'script';
  readonly name: string;
  /** The script's name and its arguments. */
  readonly args: readonly [script: string, ...args: string[]];
  /** The end of the names of the test files that the script runs, such as `.compat.ts`. */
  readonly suffix?: string;
  /** A program without which the job is skipped. Most scripts look for their tools themselves. */
  readonly needs?: string;
  /** The script takes `--progress FILE`, and continues from that file after an interruption. */
  readonly isResumable?: boolean;
  /** The time after which the job is stopped and fails, if that is not the runner's usual limit. */
  readonly limitMinutes?: number;
}

export function files(name: string, ...paths: readonly string[]): FileJob {
  return { type: 'files', name, paths: paths.length === 0 ? [name] : paths };
}

export function script(line: string, options: Omit<ScriptJob, 'type' | 'name' | 'args'> = {}): ScriptJob {
  const [name = '', ...args] = line.split(' ');
  return { type: 'script', name: line, args: [name, ...args], ...options };
}

export function jobsOf({ serial = [], parallel = [] }: Stage): readonly Job[] {
  return [...serial, ...parallel];
}

/** Returns the job that runs a test file, which is named by its path below `test`. */
export function jobOf(file: string, stages: readonly Stage[]): Job | undefined {
  const jobs = stages.flatMap(jobsOf);
  if (!file.endsWith('.test.ts'))
    return jobs.find((job) => job.type === 'script' && job.suffix !== undefined && file.endsWith(job.suffix));
  const matches = jobs
    .flatMap((job) => (job.type === 'files' ? job.paths.map((path) => ({ job, path })) : []))
    .filter(({ path }) => isAt(file, path));
  return matches.toSorted((one, other) => other.path.length - one.path.length)[0]?.job;
}

/** Whether one of the `paths` of a job matches a test file. */
export function isAt(file: string, path: string): boolean {
  return path.endsWith('/') ? file.startsWith(path) : file === `${path}.test.ts`;
}
