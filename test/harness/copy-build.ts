import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

/** The rest of `dist` belongs to other tests, which may delete their files during the copy. */
const BUILT_FOLDERS = ['dist/bundle', 'dist/examples', 'dist/src', 'dist/test'];
const TEST_SETUP_FILES = ['package.json', 'test/harness/environment.mjs', 'test/harness/calibration.mjs'];
/** Types, source maps and the compiler's own files, which no run needs. */
const LEFT_OUT = /\.d\.ts$|\.map$|[\\/]\.[^\\/]+$/;

/** Copies the build into `root`, with the files that its tests need to start. */
export function copyBuild(root: string): void {
  for (const path of [...BUILT_FOLDERS, ...TEST_SETUP_FILES]) copyRunnable(path, root);
}

/** Copies a path of the project to the same place below `root`, without the files that no run needs. */
export function copyRunnable(path: string, root: string): void {
  cpSync(join(projectRoot, path), join(root, path), { recursive: true, filter: (file) => !LEFT_OUT.test(file) });
}
