import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { blocksOf } from '../../harness/blocks.ts';
import { type Env, run } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { HERE, installNodePackages, installOnce, WORK } from '../languages/language.ts';
import { linkClient } from '../stacks/recipes.ts';

export const DATABASES_FOLDER = join(WORK, 'databases');
const RECIPES = join(DATABASES_FOLDER, 'recipes');
const PAGE = join(projectRoot, 'docs/stores.md');
const COMPILER_OPTIONS = { target: 'es2023', module: 'nodenext', types: ['node'], strict: true, skipLibCheck: true };

/** Installs the drivers, copies the recipes out of the manual, checks their types and compiles them. */
export async function buildDatabaseRecipes(): Promise<void> {
  const pins = join(HERE, 'databases/package.json');
  await installNodePackages(DATABASES_FOLDER, pins);
  await installOnce(RECIPES, [PAGE, pins], async () => {
    for (const { language, text } of blocksOf(readFileSync(PAGE, 'utf8')))
      if (language === 'ts') writeFileSync(join(RECIPES, /^\/\/ (\w+\.ts)\n/.exec(text)![1]!), text);
    linkClient(RECIPES);
    writeFileSync(join(RECIPES, 'tsconfig.json'), JSON.stringify({ compilerOptions: COMPILER_OPTIONS }));
    await run([join(projectRoot, 'node_modules/.bin/tsc'), '--project', RECIPES]);
  });
}

/** Imports one of the page's files, which reads its settings from the environment. It is evaluated only once. */
export function importRecipe(name: string, env: Env = {}) {
  Object.assign(process.env, env);
  return import(pathToFileURL(join(RECIPES, `${name}.js`)).href);
}

export function loadDriver(name: string) {
  return createRequire(`${DATABASES_FOLDER}/`)(name);
}

/** Returns the statements of the page's schema for Cassandra. */
export function cassandraSchema(): string[] {
  return blocksOf(readFileSync(PAGE, 'utf8')).flatMap(({ language, text }) =>
    language === 'sql' ? text.split('\n') : [],
  );
}
