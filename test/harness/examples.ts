import { readFileSync } from 'node:fs';
import { join } from 'node:path';
// The examples import the package by its name, which resolves to the build.
import './built-package.ts';
import { projectRoot } from './project-root.ts';

/** Returns the statements of an SQL or CQL file below examples/. No string in it may have a semicolon or `--`. */
export function statementsOf(path: string): string[] {
  const text = readFileSync(join(projectRoot, 'examples', path), 'utf8').replaceAll(/--.*/g, '');
  return text.split(';').flatMap((statement) => statement.trim() || []);
}

/**
 * Imports examples that read their settings from the environment, and then restores the environment for other tests.
 * A module is evaluated only once, so it keeps the settings of its first import.
 */
export async function importWith<Module>(env: Record<string, string>, load: () => Promise<Module>): Promise<Module> {
  const before = { ...process.env };
  Object.assign(process.env, env);
  try {
    return await load();
  } finally {
    for (const name of Object.keys(env)) delete process.env[name];
    Object.assign(process.env, before);
  }
}
