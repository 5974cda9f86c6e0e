// Builds the kinds of job that both the release and the soak have.
import { isAtLeast, PREVIOUS_RELEASE, type Release } from '../harness/releases/released.ts';
import { type Job, script, type ScriptJob } from './stage.ts';

/** The minutes of a job, and the cores that it uses. */
type Cost = readonly [minutes: number, cores: number];
type Waiting = Job & { readonly cores: number };

/** Returns a job for each name, with its minutes. */
export function timed(jobOf: (name: string) => Job, minutesByName: Readonly<Record<string, number>>): Job[] {
  return Object.entries(minutesByName).map(([name, minutes]) => ({ ...jobOf(name), minutes }));
}

export function waiting(jobOf: (name: string) => Job, costByName: Readonly<Record<string, Cost>>): Waiting[] {
  return Object.entries(costByName).map(([name, [minutes, cores]]) => ({ ...jobOf(name), minutes, cores }));
}

export function shards(command: string, count: number, options: Partial<ScriptJob>): ScriptJob[] {
  return Array.from({ length: count }, (_, at) => script(`${command} --shard ${at + 1}/${count}`, options));
}

/** `suite` is its name, which further flags may follow. */
export function clientsJob(suite: string): Job {
  return script(`clients --suite ${suite}`, { paths: [`clients/${suite.split(' ')[0]}.suite.ts`] });
}

export function guardsJob(parts: string): Job {
  return script(`bench --guards --only ${parts}`, { needs: 'wrk' });
}

export function proceduresJob(flags: string): Job {
  return script(`procedures ${flags}`, { paths: ['deploy/procedures.long.ts'] });
}

export const JEPSEN_SEED = { flag: '--seed', offset: 0 };

/** Each of these jobs uses all cores, and takes the seeds after those of the one before. */
export function simulation(
  command: string,
  { jobCount, seedCount, minutes }: Record<'jobCount' | 'seedCount' | 'minutes', number>,
): Job[] {
  return Array.from({ length: jobCount }, (_, at) =>
    script(`${command} --seeds ${seedCount} --part`, {
      name: `${command} --seeds ${seedCount} (${at + 1}/${jobCount})`,
      seed: { flag: '--first', offset: at * seedCount },
      isResumable: true,
      minutes,
    }),
  );
}

/** The files of `node test/compat/main.ts` that open a release's data directories and snapshots. */
export const DATA_FILES = 'data,dev,keys,snapshots';

export function compatJobs(release: Release): { readonly serial: Job[]; readonly waiting: Waiting[] } {
  const jobOf = (names: string): Job =>
    script(`compat --release ${release.version} --files ${names}`, {
      paths: names.split(',').map((name) => `compat/${name}.compat.ts`),
    });
  const isPrevious = release === PREVIOUS_RELEASE;
  return {
    serial: timed(jobOf, {
      [DATA_FILES]: 1.3,
      ...(isPrevious && { 'surface-client,surface-nodes': 1, 'mixed,upgrade': 2 }),
    }),
    waiting: waiting(jobOf, {
      ...(isAtLeast(release, '0.5.0') && { 'hosts,mark': [2.5, 1] }),
      ...(isPrevious && {
        'surface-chart,surface-commands,surface-config': [2, 0.8],
        'across,backup': [1.5, 1],
        application: [1, 1],
        libraries: [5.5, 1],
      }),
    }),
  };
}
