// Writes the files of the package into dist, because Node strips no types under node_modules. It checks no types.
import { execFile } from 'node:child_process';
import { chmodSync, copyFileSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { BORROWED_FILES } from '../src/console/page-files.ts';
import { bundleProgram } from './bundle.ts';

const root = join(import.meta.dirname, '..');
const dist = join(root, 'dist');
const PAGE = join('src', 'console', 'page');

for (const folder of ['src', 'mark']) rmSync(join(dist, folder), { recursive: true, force: true });
const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
await Promise.all([
  promisify(execFile)(process.execPath, [compiler, '-p', join(root, 'tsconfig.package.json')]),
  bundleProgram(root),
]);
chmodSync(join(dist, 'src', 'cli', 'main.js'), 0o755);
for (const folder of [join(dist, PAGE), join(dist, 'bundle', 'chunks', 'page')]) {
  mkdirSync(folder, { recursive: true });
  for (const name of readdirSync(join(root, PAGE))) copyFileSync(join(root, PAGE, name), join(folder, name));
  for (const [name, source] of BORROWED_FILES) copyFileSync(join(root, source), join(folder, name));
}
