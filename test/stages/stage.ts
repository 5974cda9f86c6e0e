/** What a job's result depends on. A job's own settings replace those of its stage. */
export interface Inputs {
  /**
   * What the job reads besides the product, its build, the harness, and the files and folders that its code or the
   * product names. Give files, and folders with a final slash. A folder does not include its README.md, or the tests of
   * other jobs. Without this list, the job depends on every file.
   */
  readonly reads?: readonly string[];
  /** The job reads source files or typings as text. Comments, types and other jobs' tests then count too. */
  readonly readsSource?: boolean;
  /** The job starts no other program of the project, so it depends only on the modules that it imports. */
  readonly isOneProcess?: boolean;
  /** The source file with which a script starts. */
  readonly program?: string;
}

/** A named part of `npm test`, the gate or a release. In each list of jobs, the slowest should come first. */
export interface Stage extends Inputs {
  readonly name: string;
  /** These jobs measure latency or keep the cores busy under time limits, so they run one at a time. */
  readonly serial?: readonly Job[];
  /** These jobs have no time limits, and share the cores. Beside serial jobs they get only spare CPU. */
  readonly parallel?: readonly Job[];
  /** These jobs leave cores idle, so they run side by side, after the others. `cores` is what each uses alone. */
  readonly waiting?: readonly (Job & { readonly cores: number })[];
}

export type Job = FileJob | ScriptJob;

/** Runs `*.test.ts` files in one Mocha process. */
export interface FileJob extends Inputs {
  readonly type: 'files';
  readonly name: string;
  /** Files below `test` without `.test.ts`, and folders with a final slash. The longest match gets a file. */
  readonly paths: readonly string[];
}

/** Runs an npm script. */
export interface ScriptJob extends Inputs {
  readonly type: 'script';
  readonly name: string;
  /** The script's name and its arguments. */
  readonly args: readonly [script: string, ...args: string[]];
  /** The test files that the script runs: whole names below `test`, or the `paths` of jobs that it repeats. */
  readonly paths?: readonly string[];
  /** A program without which the job is skipped. Most scripts look for their tools themselves. */
  readonly needs?: string;
  /** The script takes `--progress FILE`, and continues from that file after an interruption. */
  readonly isResumable?: boolean;
}

export function files(name: string, ...paths: readonly string[]): FileJob {
  return { type: 'files', name, paths: paths.length === 0 ? [name] : paths };
}

export function script(line: string, options: Omit<ScriptJob, 'type' | 'name' | 'args'> = {}): ScriptJob {
  const [name = '', ...args] = line.split(' ');
  return { type: 'script', name: line, args: [name, ...args], ...options };
}

export function jobsOf({ serial = [], parallel = [], waiting = [] }: Stage): readonly Job[] {
  return [...serial, ...parallel, ...waiting];
}

/** Returns the first job that runs a test file, which is named by its path below `test`. */
export function jobOf(file: string, stages: readonly Stage[]): Job | undefined {
  const matches = stages
    .flatMap(jobsOf)
    .flatMap((job) => (job.paths ?? []).filter((path) => isAt(file, path)).map((path) => ({ job, path })));
  return matches.toSorted((one, other) => other.path.length - one.path.length)[0]?.job;
}

/** Whether one of the `paths` of a job matches a test file. */
export function isAt(file: string, path: string): boolean {
  if (!file.endsWith('.test.ts')) return file === path;
  return path.endsWith('/') ? file.startsWith(path) : file === `${path}.test.ts`;
}
