import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';

/** Debian keeps PostgreSQL's programs away from the PATH, one folder for each version. */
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
