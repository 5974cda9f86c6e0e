import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../../harness/blocks.ts';
import { type Command, run } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { HERE, installNodePackages, WORK } from '../languages/language.ts';

/** Each is a heading of docs/transactions.md. */
export const STACKS = ['Drizzle', 'Knex', 'Sequelize', 'MikroORM', 'Prisma', 'NestJS', 'MongoDB'] as const;
export type StackName = (typeof STACKS)[number];

export const STACKS_FOLDER = join(WORK, 'stacks');
const RECIPES = join(STACKS_FOLDER, 'recipes');
const SOURCES = join(HERE, 'stacks');
/** The libraries take 400 MB. */
const INSTALL_LIMIT_MS = 600_000;
const COMPILER_OPTIONS = {
  target: 'es2023',
  module: 'nodenext',
  types: ['node'],
  strict: true,
  skipLibCheck: true,
  experimentalDecorators: true,
  emitDecoratorMetadata: true,
};

let building: Promise<void> | undefined;

export function fetchStacks(): Promise<void> {
  return installNodePackages(STACKS_FOLDER, join(SOURCES, 'package.json'), INSTALL_LIMIT_MS);
}

/** Copies the recipes out of the manual, checks their types and compiles them, once in each process. */
export function buildRecipes(): Promise<void> {
  return (building ??= build());
}

/** The program needs DATABASE_URL and SEQSVR_ENDPOINTS. */
export function commandOf(stack: StackName, program: 'driver' | 'server'): Command {
  return [process.execPath, join(projectRoot, `test/clients/stacks/${program}.ts`), join(RECIPES, stack)];
}

async function build(): Promise<void> {
  rmSync(RECIPES, { recursive: true, force: true });
  const sections = readFileSync(join(projectRoot, 'docs/transactions.md'), 'utf8').split(/^## /m);
  const blocksUnder = (heading: string) => blocksOf(sections.find((section) => section.startsWith(`${heading}\n`))!);
  for (const stack of STACKS) {
    cpSync(join(SOURCES, `${stack.toLowerCase()}.mjs`), join(RECIPES, stack, 'stack.mjs'));
    for (const { text } of ['Setup', 'A late commit', stack].flatMap(blocksUnder))
      writeFileSync(join(RECIPES, stack, /^\/\/ (\w+\.ts)\n/.exec(text)![1]!), text);
  }
  linkClient(RECIPES);
  await generatePrismaClient();
  writeFileSync(join(RECIPES, 'tsconfig.json'), JSON.stringify({ compilerOptions: COMPILER_OPTIONS }));
  await run([join(projectRoot, 'node_modules/.bin/tsc'), '--project', RECIPES]);
}

/** Makes `seqsvr/client` resolve to this build. A symbolic link to the project would put a cycle into `dist`. */
export function linkClient(recipes: string): void {
  const folder = join(recipes, 'node_modules/seqsvr');
  mkdirSync(folder, { recursive: true });
  writeFileSync(
    join(folder, 'package.json'),
    JSON.stringify({ type: 'module', exports: { './client': './client.js' } }),
  );
  for (const file of ['client.js', 'client.d.ts'])
    writeFileSync(
      join(folder, file),
      `export * from ${JSON.stringify(join(projectRoot, 'dist/src/client/client.js'))};`,
    );
}

async function generatePrismaClient(): Promise<void> {
  const cwd = join(RECIPES, 'Prisma');
  cpSync(join(SOURCES, 'schema.prisma'), join(cwd, 'schema.prisma'));
  // Otherwise Prisma reports its use, and downloads an engine that only migrations need.
  const env = { CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: '/usr/bin/false' };
  await run([join(STACKS_FOLDER, 'node_modules/.bin/prisma'), 'generate', '--no-hints'], { cwd, env });
}
