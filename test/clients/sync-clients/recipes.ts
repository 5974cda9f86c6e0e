import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Block, blocksOf } from '../../harness/blocks.ts';
import { run } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { HERE, installNodePackages, WORK } from '../languages/language.ts';
import { linkClient } from '../stacks/recipes.ts';

const FOLDER = join(WORK, 'sync-clients');
const RECIPES = join(FOLDER, 'recipes');
const COMPILER_OPTIONS = { target: 'es2023', module: 'nodenext', types: ['node'], strict: true, skipLibCheck: true };
const BLOCKS = blocksIn('sync-clients.md');

export const SCHEMA = BLOCKS.find(({ language }) => language === 'sql')!.text;

export function fetchSyncClients(): Promise<void> {
  return installNodePackages(FOLDER, join(HERE, 'sync-clients/package.json'));
}

export function loadSyncClient(name: string) {
  return createRequire(`${FOLDER}/`)(name);
}

/** Copies the recipes out of the manual, checks their types, compiles them and imports them. */
export async function importRecipes({ endpoint, databaseUrl }: Record<'endpoint' | 'databaseUrl', string>) {
  rmSync(RECIPES, { recursive: true, force: true });
  mkdirSync(RECIPES);
  for (const { language, text } of BLOCKS)
    if (language === 'ts') writeFileSync(join(RECIPES, /^\/\/ (\w+\.ts)\n/.exec(text)![1]!), text);
  const database = blocksIn('readers.md').find(({ text }) => text.includes('function openPool('))!.text;
  writeFileSync(join(RECIPES, 'db.ts'), database.replace('127.0.0.1:7070', endpoint));
  linkClient(RECIPES);
  writeFileSync(join(RECIPES, 'tsconfig.json'), JSON.stringify({ compilerOptions: COMPILER_OPTIONS }));
  await run([join(projectRoot, 'node_modules/.bin/tsc'), '--project', RECIPES]);
  process.env['DATABASE_URL'] = databaseUrl;
  const load = (name: string) => import(pathToFileURL(join(RECIPES, `${name}.js`)).href);
  const [db, notes, rxdb, watermelon] = await Promise.all(['db', 'notes', 'rxdb', 'watermelon'].map(load));
  return { db, notes, rxdb, watermelon };
}

function blocksIn(page: string): Block[] {
  return blocksOf(readFileSync(join(projectRoot, 'docs', page), 'utf8'));
}
