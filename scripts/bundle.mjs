// Bundles the built program for `npm start`. It starts seven processes at once, and each of them would otherwise spend
// most of its start on finding and loading hundreds of modules. The package ships the unbundled program.
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';

/** Writes `main.js` and its chunks into `folder`, from the program that is built in `dist`. */
export async function bundleProgram({ dist, folder }) {
  rmSync(folder, { recursive: true, force: true });
  await build({
    entryPoints: [join(dist, 'src', 'cli', 'main.js')],
    outdir: folder,
    // The dev cluster finds the program at `../main.js`, and the console finds its files at `page/`.
    chunkNames: 'chunks/[name]-[hash]',
    bundle: true,
    splitting: true,
    platform: 'node',
    format: 'esm',
    // These packages load files beside them at run time, or are optional.
    external: ['classic-level', 'yargs', 'ioredis', 'csv-parse'],
    banner: { js: "import { createRequire as requireFrom } from 'node:module'; const require = requireFrom(import.meta.url);" },
    logLevel: 'error',
  });
  cpSync(join(dist, 'src', 'console', 'page'), join(folder, 'chunks', 'page'), { recursive: true });
}
