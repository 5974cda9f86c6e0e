import { parseArgs, type ParseArgsConfig } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { filterJobs, jobsOf, type Stage } from './stage.ts';

/** The command line is invalid, or asks for something that this clone does not allow. */
export class UsageError extends Error {}

export const FLAG = { type: 'boolean', default: false } as const;
export const TEXT = { type: 'string' } as const;

/** Parses options and the names of stages and jobs. Throws a UsageError for an unknown option. */
export function parseCommand<const Options extends ParseArgsConfig['options']>(
  args: readonly string[],
  options: Options,
): ReturnType<typeof parseArgs<{ args: string[]; options: Options; allowPositionals: true }>> {
  try {
    return parseArgs({ args: [...args], options, allowPositionals: true });
  } catch (cause) {
    throw new UsageError(messageOf(cause), { cause });
  }
}

/**
 * Returns the named stages and jobs, or all stages if there is no name. A job may also be one of `others`. Throws a
 * UsageError for an unknown name.
 */
export function choose(names: readonly string[], stages: readonly Stage[], others: readonly Stage[] = []): Stage[] {
  const all = [...new Set([...stages, ...others])];
  const known = [...stages, ...all.flatMap(jobsOf)].map(({ name }) => name);
  const unknown = names.find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw new UsageError(`unknown stage or job '${unknown}'; --list names those of the release or the soak`);
  const isWhole = (stage: Stage): boolean =>
    stages.includes(stage) && (names.length === 0 || names.includes(stage.name));
  return filterJobs(all, (job, stage) => isWhole(stage) || names.includes(job.name));
}
