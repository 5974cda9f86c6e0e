import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import type { Block } from './blocks.ts';
import { runProgram } from './cluster/cluster.ts';
import { projectRoot } from './project-root.ts';
import './built-package.ts';
import { temporaryFolder } from './temporary-folder.ts';

/** Joins blocks of the manual into one module, replaces its addresses, checks its types, and imports it. */
export async function compileRecipes<Recipes>(
  blocks: readonly Block[],
  addresses: Record<string, string>,
): Promise<Recipes> {
  const scratch = temporaryFolder({ isInProject: true });
  return (await import(await compileInto(scratch, blocks, addresses))) as Recipes;
}

/** Writes that module into a scratch folder, and returns its URL. */
export async function compileInto(
  folder: string,
  blocks: readonly Block[],
  addresses: Record<string, string>,
): Promise<string> {
  let source = blocks.map(({ text }) => text).join('\n');
  for (const [from, to] of Object.entries(addresses)) {
    expect(source).to.include(from);
    source = source.replace(from, to);
  }
  const compilerOptions = { strict: true, skipLibCheck: true, module: 'nodenext', target: 'es2023', types: ['node'] };
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
  writeFileSync(join(folder, 'recipes.ts'), source);
  const tsc = join(projectRoot, 'node_modules', 'typescript', 'bin', 'tsc');
  const { code, stdout } = await runProgram(tsc, ['--project', folder]);
  expect(code, stdout).to.equal(0);
  return pathToFileURL(join(folder, 'recipes.js')).href;
}
