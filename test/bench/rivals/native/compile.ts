import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { projectRoot } from '../../../project-root.js';

/** Compiles one of the C programs beside this file into `folder` and returns its path. */
export function compile(name: string, folder: string): string {
  const program = join(folder, name);
  execFileSync('gcc', ['-O2', '-Wall', '-o', program, join(projectRoot, 'test', 'bench', 'rivals', 'native', `${name}.c`)]);
  return program;
}
