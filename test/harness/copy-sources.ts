import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

/** Copies the sources and the tests into `root`, where they run once it has a `node_modules`. */
export function copySources(root: string): void {
  for (const path of ['package.json', 'mark', 'src', 'test'])
    cpSync(join(projectRoot, path), join(root, path), { recursive: true });
}
