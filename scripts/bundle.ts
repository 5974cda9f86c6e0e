// Bundles the program, which otherwise spends most of a short command on finding and loading hundreds of modules.
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';

/**
 * These packages load files beside them, are optional, or are large and serve few commands. They load from
 * node_modules.
 */
const NOT_BUNDLED = [
  '@grpc/proto-loader',
  '@peculiar/x509',
  'classic-level',
  'csv-parse',
  'ioredis',
  'modern-tar',
  'reflect-metadata',
];

/** Writes the programs, their chunks and the licences of the bundled packages into `dist/bundle`. */
export async function bundleProgram(root: string): Promise<void> {
  const folder = join(root, 'dist', 'bundle');
  rmSync(folder, { recursive: true, force: true });
  const { metafile } = await build({
    entryPoints: ['main', 'report-death', 'check-restore'].map((name) => join(root, 'src', 'cli', `${name}.ts`)),
    outdir: folder,
    // Under `npm start`, the dev cluster finds the program at `../main.js`, and the console finds its files at `page/`.
    chunkNames: 'chunks/[name]-[hash]',
    bundle: true,
    splitting: true,
    platform: 'node',
    format: 'esm',
    external: NOT_BUNDLED,
    minifyWhitespace: true,
    lineLimit: 200,
    banner: {
      js: "import { createRequire as requireFrom } from 'node:module'; const require = requireFrom(import.meta.url);",
    },
    metafile: true,
    logLevel: 'error',
  });
  const notices = [...packagesIn(metafile.inputs)].map(([path, files]) => noticeOf(path, files));
  writeFileSync(join(folder, 'LICENSES.txt'), notices.join('\n'));
}

/** Maps the folder of each bundled package to its bundled files. */
function packagesIn(inputs: object): Map<string, string[]> {
  const packages = new Map<string, string[]>();
  for (const input of Object.keys(inputs)) {
    const [path] = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(input) ?? [];
    if (path !== undefined) packages.getOrInsert(path, []).push(input);
  }
  return packages;
}

/** Joins a package's licence file and the notices at the top of its files, which esbuild removes. */
function noticeOf(path: string, files: readonly string[]): string {
  const { name, version } = JSON.parse(readFileSync(join(path, 'package.json'), 'utf8'));
  const header = /^\/\/ Copyright .*(?:\n\/\/.*)*|(?<=^ \* )Copyright [^*\n]+/gm;
  const headers = files.flatMap((file) => readFileSync(file, 'utf8').match(header) ?? []);
  const licences = readdirSync(path)
    .filter((entry) => /^licen[cs]e/i.test(entry))
    .map((entry) => readFileSync(join(path, entry), 'utf8').trim());
  const text = [...new Set([...headers, ...licences])].join('\n');
  if (!/licen[cs]e|permission/i.test(text)) throw new Error(`${name} cannot be bundled, because it states no licence`);
  return `=== ${name} ${version}, changed by bundling ===\n\n${text}\n`;
}
