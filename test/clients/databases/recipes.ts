import { cpSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Env } from '../../harness/processes/run.ts';
import { EXAMPLES, filesIn, HERE, installNodePackages, installOnce, WORK } from '../languages/language.ts';
import { compileExamples } from '../stacks/recipes.ts';

export const DATABASES_FOLDER = join(WORK, 'databases');
const RECIPES = join(DATABASES_FOLDER, 'recipes');
const SOURCES = join(EXAMPLES, 'databases');

/** Installs the drivers, and compiles a copy of examples/databases beside them. */
export async function buildDatabaseRecipes(): Promise<void> {
  const pins = join(HERE, 'databases/package.json');
  await installNodePackages(DATABASES_FOLDER, pins);
  await installOnce(RECIPES, [pins, ...filesIn(SOURCES, '.ts')], () => {
    cpSync(SOURCES, RECIPES, { recursive: true });
    return compileExamples(RECIPES);
  });
}

/** Imports one of those files, which reads its settings from the environment. It is evaluated only once. */
export function importRecipe(name: string, env: Env = {}) {
  Object.assign(process.env, env);
  return import(pathToFileURL(join(RECIPES, `${name}.js`)).href);
}

export function loadDriver(name: string) {
  return createRequire(`${DATABASES_FOLDER}/`)(name);
}
