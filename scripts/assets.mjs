// Copies the console's static files beside the compiled program. uPlot is a development dependency, so the package and
// the image carry only its minified build and its licence.
import { copyFileSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('..', import.meta.url));
const page = join('src', 'console', 'page');
const sources = {
  ...Object.fromEntries(readdirSync(join(root, page)).map((name) => [name, join(page, name)])),
  'uplot.js': 'node_modules/uplot/dist/uPlot.iife.min.js',
  'uplot.css': 'node_modules/uplot/dist/uPlot.min.css',
  'uplot-license.txt': 'node_modules/uplot/LICENSE',
  // The console shows the runbooks itself, because it makes no request to anywhere else.
  'runbooks.txt': 'docs/runbooks.md',
};

mkdirSync(join(root, 'dist', page), { recursive: true });
for (const [name, source] of Object.entries(sources)) copyFileSync(join(root, source), join(root, 'dist', page, name));
