import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { projectRoot } from '../project-root.ts';

/** Debian installs PostgreSQL's programs outside the PATH, in one folder for each version. */
const POSTGRES_FOLDER = '/usr/lib/postgresql';

/** The path of a program, or undefined when it is not installed. */
export function findProgram(name: string): string | undefined {
  const folders = (process.env['PATH'] ?? '').split(delimiter);
  const versions = existsSync(POSTGRES_FOLDER)
    ? readdirSync(POSTGRES_FOLDER).sort((one, other) => Number(other) - Number(one))
    : [];
  return [...folders, ...versions.map((version) => join(POSTGRES_FOLDER, version, 'bin'))]
    .map((folder) => join(folder, name))
    .find((path) => existsSync(path));
}

/**
 * Returns the path of a program in a folder that `.ci/install` fills, such as `mysql-8.4`, or undefined if it is
 * missing.
 */
export function findInstalled(folder: string, name: string): string | undefined {
  const path = join(projectRoot, 'node_modules', '.cache', folder, 'bin', name);
  return existsSync(path) ? path : undefined;
}
