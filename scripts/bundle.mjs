// Bundles the built program, which otherwise spends most of its start on finding and loading hundreds of modules.
import { createHash } from 'node:crypto';
import { cpSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { build } from 'esbuild';

/** The commands that get a bundle of their own. Each adds 50 to 130 kB to the package. */
const BUNDLED_NOUNS = ['seq', 'version'];

/**
 * Writes `main.js` and its chunks into `folder`, from the program that is built in `dist`. This bundle is only for
 * `npm start`, which starts seven processes at once. The package does not ship it.
 */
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
    // These packages load files beside them at run time, or are optional. lazyHelpLayout() requires ES modules.
    external: ['classic-level', 'ioredis', 'csv-parse', ...(process.features.require_module ? [] : ['yargs'])],
    banner: { js: "import { createRequire as requireFrom } from 'node:module'; const require = requireFrom(import.meta.url);" },
    plugins: [lazyHelpLayout()],
    logLevel: 'error',
  });
  cpSync(join(dist, 'src', 'console', 'page'), join(folder, 'chunks', 'page'), { recursive: true });
}

/**
 * Writes `commands/NOUN.cjs` into `dist`, and beside it the manifest by which src/cli/main.ts tells whether the bundle
 * is up to date. The package ships both.
 */
export async function bundleCommands(dist) {
  rmSync(join(dist, 'commands'), { recursive: true, force: true });
  await Promise.all(BUNDLED_NOUNS.map((noun) => bundleCommand({ dist: realpathSync(dist), noun })));
}

async function bundleCommand({ dist, noun }) {
  const bundle = `commands/${noun}.cjs`;
  const contents = new Map();
  const { metafile } = await build({
    absWorkingDir: dist,
    entryPoints: ['src/cli/program.js'],
    outfile: bundle,
    bundle: true,
    platform: 'node',
    // Node loads CommonJS faster, and so the CommonJS builds of the packages that stay outside.
    format: 'cjs',
    minifyWhitespace: true,
    lineLimit: 200,
    define: { 'import.meta.url': 'bundleUrl' },
    banner: { js: "'use strict'; const bundleUrl = require('node:url').pathToFileURL(__filename).href;" },
    plugins: [lazyHelpLayout(), onlyCommand({ dist, noun }), recordContents(contents)],
    metafile: true,
    logLevel: 'error',
  });
  const inputs = Object.keys(metafile.inputs);
  const folders = new Set(inputs.flatMap((input) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(input) ?? []));
  const packages = [...folders].map((folder) => readPackage(resolve(dist, folder)));
  const notices = packages.map(({ name, version, licence }) => `\n/*! This file contains ${name} ${version}.\n\n${licence}\n*/\n`);
  writeFileSync(join(dist, bundle), notices.join(''), { flag: 'a' });

  const modules = inputs.filter((input) => input.startsWith('src/'));
  const hash = createHash('sha256').update(readFileSync(join(dist, bundle)));
  for (const module of modules) hash.update(contents.get(join(dist, module)));
  const versions = Object.fromEntries(packages.map(({ name, version }) => [name, version]));
  const manifest = { files: [bundle, ...modules], sha256: hash.digest('hex'), packages: versions };
  writeFileSync(join(dist, 'commands', `${noun}.json`), JSON.stringify(manifest));
}

/**
 * Makes yargs load the packages that lay out help only when it needs them. Their Unicode tables take twice as long to
 * set up as Node takes to start. yargs finds them, and its messages, from the place where it is installed.
 */
function lazyHelpLayout() {
  const installed = "new URL('lib/platform-shims/esm.mjs', pathToFileURL(createRequire(import.meta.url).resolve('yargs/package.json')))";
  const edits = [
    ['import.meta.url', 'installed'],
    ["import { fileURLToPath } from 'url';", `import { fileURLToPath, pathToFileURL } from 'url'; const installed = ${installed};`],
    ["import cliui from 'cliui'", "const cliui = (options) => require('cliui')(options);"],
    ["import stringWidth from 'string-width';", "const stringWidth = (text) => require('string-width').default(text);"],
  ];
  const load = ({ path }) => {
    let contents = readFileSync(path, 'utf8');
    for (const [text, replacement] of edits) {
      if (!contents.includes(text)) throw new Error(`${path} no longer contains "${text}"; adapt scripts/bundle.mjs to this yargs`);
      contents = contents.replaceAll(text, replacement);
    }
    return { contents };
  };
  return { name: 'lazy-help-layout', setup: (bundler) => bundler.onLoad({ filter: /yargs.lib.platform-shims.esm\.mjs$/ }, load) };
}

/**
 * Leaves out the other commands, and every package but yargs. The packages that read from the network must remain the
 * installed ones, which users audit and update.
 */
function onlyCommand({ dist, noun }) {
  const locate = ({ path, importer, kind }) => {
    if (!importer.startsWith(join(dist, 'src')) || path === 'yargs') return undefined;
    if (!path.startsWith('.')) return { external: true, sideEffects: false };
    const other = /[\\/]cli[\\/]commands[\\/]([\w-]+)\.js$/.exec(resolve(importer, '..', path))?.[1] ?? noun;
    return kind === 'dynamic-import' && other !== noun ? { external: true, path: `../src/cli/commands/${other}.js` } : undefined;
  };
  return { name: 'only-command', setup: (bundler) => bundler.onResolve({ filter: /./ }, locate) };
}

/** Keeps the bytes that went into the bundle, because a compiler may overwrite a file before it is hashed. */
function recordContents(contents) {
  const load = ({ path }) => {
    contents.set(path, readFileSync(path));
    return { contents: contents.get(path) };
  };
  return { name: 'record-contents', setup: (bundler) => bundler.onLoad({ filter: /\.js$/ }, load) };
}

function readPackage(folder) {
  const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
  const file = readdirSync(folder).find((entry) => /^licen[cs]e/i.test(entry));
  if (file === undefined) throw new Error(`${name} cannot be bundled, because it has no licence file`);
  return { name, version, licence: readFileSync(join(folder, file), 'utf8').trim() };
}
