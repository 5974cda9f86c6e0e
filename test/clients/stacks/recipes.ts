import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Command, run } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { EXAMPLES, HERE, installNodePackages, WORK } from '../languages/language.ts';

/** Each has a file in examples/orms, and one in this folder that adds what the tests need. */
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
  rewriteRelativeImportExtensions: true,
  experimentalDecorators: true,
  emitDecoratorMetadata: true,
};

let building: Promise<void> | undefined;

export function fetchStacks(): Promise<void> {
  return installNodePackages(STACKS_FOLDER, join(SOURCES, 'package.json'), INSTALL_LIMIT_MS);
}

/** Compiles a copy of examples/orms for each library, once in each process. */
export function buildRecipes(): Promise<void> {
  return (building ??= build());
}

/** The program needs DATABASE_URL and SEQSVR_ENDPOINTS. */
export function commandOf(stack: StackName, program: 'driver' | 'server'): Command {
  return [process.execPath, join(projectRoot, `test/clients/stacks/${program}.ts`), join(RECIPES, stack)];
}

async function build(): Promise<void> {
  rmSync(RECIPES, { recursive: true, force: true });
  for (const stack of STACKS) {
    const [name, folder] = [stack.toLowerCase(), join(RECIPES, stack)];
    const copy = (file: string) => cpSync(join(EXAMPLES, 'orms', file), join(folder, file));
    for (const file of ['seq.ts', 'queries.ts', 'late-commit.ts', `${name}.ts`]) copy(file);
    cpSync(join(SOURCES, `${name}.mjs`), join(folder, 'stack.mjs'));
    if (stack !== 'MongoDB') continue;
    copy('mongodb-queries.ts');
    writeFileSync(join(folder, 'queries.ts'), "export * from './mongodb-queries.ts';");
  }
  await generatePrismaClient();
  await compileExamples(RECIPES);
}

/**
 * Checks the types of copied examples, and compiles them. `npm run check` cannot check these examples, because the
 * project does not install the libraries that they import.
 */
export async function compileExamples(folder: string): Promise<void> {
  linkClient(folder);
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions: COMPILER_OPTIONS }));
  await run([join(projectRoot, 'node_modules/.bin/tsc'), '--project', folder]);
}

/** Makes `seqsvr/client` resolve to this build. A symbolic link to the project would put a cycle into `dist`. */
function linkClient(recipes: string): void {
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
