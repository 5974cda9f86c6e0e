// Tests run the sources. Those whose subject is the package import this file, which brings its build up to date.
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

execFileSync(process.execPath, [join(projectRoot, 'scripts', 'run.mjs')], { stdio: ['ignore', 'inherit', 'inherit'] });

/** The program as the units and the image start it. */
export const PACKAGED_PROGRAM = join(projectRoot, 'dist', 'src', 'cli', 'main.js');
