/** A named part of `npm test`, the gate, a release or the soak. */
export interface Stage {
  readonly name: string;
  /** These jobs measure latency or keep the cores busy under time limits, so they run one at a time. */
  readonly serial?: readonly Job[];
  /** These jobs share the cores, and the slowest should come first. Beside serial jobs they get only spare CPU. */
  readonly parallel?: readonly Job[];
  /** These jobs leave cores idle. They run last, side by side with those of the other stages. */
  readonly waiting?: readonly (Job & { readonly cores: number })[];
}

export type Job = FileJob | ScriptJob;

interface JobBase {
  readonly name: string;
  /** About how long it takes alone on two slow cores. It orders the jobs, and picks those that fit into a soak. */
  readonly minutes?: number;
  /** How many cores it uses alone, as the runner prints it. */
  readonly cores?: number;
  /** A job of the soak also runs in a release if one of these paths has changed since the newest release. */
  readonly watches?: readonly string[];
}

/** Runs `*.test.ts` files in one Mocha process. */
export interface FileJob extends JobBase {
  readonly type: 'files';
  /** Files below `test` without `.test.ts`, and folders with a final slash. The longest match gets a file. */
  readonly paths: readonly string[];
  /** Runs only the tests whose titles contain this text. */
  readonly only?: string;
}

/** Runs one of the programs of `programs.ts`. */
export interface ScriptJob extends JobBase {
  readonly type: 'script';
  /** The program's name and its arguments. */
  readonly args: readonly [script: string, ...args: string[]];
  /** The test files that the script runs, by their whole names below `test`. */
  readonly paths?: readonly string[];
  /** A program without which the job is skipped. Most scripts look for their tools themselves. */
  readonly needs?: string;
  /** The script takes `--progress FILE`, and continues from that file after an interruption. */
  readonly isResumable?: boolean;
  /** The script gets this flag with the run's seed plus the offset. */
  readonly seed?: { readonly flag: string; readonly offset: number };
}

export function files(name: string, ...paths: readonly string[]): FileJob {
  return { type: 'files', name, paths: paths.length === 0 ? [name] : paths };
}

/** `line` is split at its spaces, and names the job unless the options do. */
export function script(line: string, options: Partial<Omit<ScriptJob, 'type'>> = {}): ScriptJob {
  const [name = '', ...args] = line.split(' ');
  return { type: 'script', name: line, args: [name, ...args], ...options };
}

export function jobsOf({ serial = [], parallel = [], waiting = [] }: Stage): readonly Job[] {
  return [...serial, ...parallel, ...waiting];
}

/** Returns the stages with only the jobs that are kept, and without those that have none left. */
export function filterJobs(stages: readonly Stage[], isKept: (job: Job, stage: Stage) => boolean): Stage[] {
  return stages
    .map((stage) => {
      const keep = <Each extends Job>(jobs: readonly Each[] = []): Each[] => jobs.filter((job) => isKept(job, stage));
      return { ...stage, serial: keep(stage.serial), parallel: keep(stage.parallel), waiting: keep(stage.waiting) };
    })
    .filter((stage) => jobsOf(stage).length > 0);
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
