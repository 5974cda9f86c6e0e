// Bundles the built program, which otherwise spends most of its start on finding and loading hundreds of modules.
import { createHash } from 'node:crypto';
import { cpSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'esbuild';
import { BUNDLED_NOUNS } from '../bin/bundles.cjs';

/** These packages and their dependencies are bundled. A bundle does not run if a user installs other versions of them. */
const BUNDLED_PACKAGES = { seq: ['yargs', '@bufbuild/protobuf/wire', '@grpc/grpc-js', '@opentelemetry/api'], version: ['yargs'] };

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
 * Writes `commands/NOUN.cjs` into `dist`, and beside it the manifest by which bin/bundles.cjs tells whether the bundle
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
    // Take the files that Node would load, not a package's build for bundlers.
    conditions: [],
    // A script from a code cache cannot call import().
    supported: { 'dynamic-import': false },
    minifyWhitespace: true,
    lineLimit: 200,
    define: { 'import.meta.url': 'bundleUrl' },
    banner: { js: "'use strict'; const bundleUrl = require('node:url').pathToFileURL(__filename).href;" },
    plugins: [lazyHelpLayout(), installedProtos(), onlyCommand({ dist, noun }), recordContents(contents)],
    metafile: true,
    logLevel: 'error',
  });
  const packages = packagesIn(metafile.inputs, dist);
  const notices = packages.map(noticeOf);
  writeFileSync(join(dist, bundle), notices.join(''), { flag: 'a' });

  const modules = Object.keys(metafile.inputs).filter((input) => input.startsWith('src/'));
  const hash = createHash('sha256').update(readFileSync(join(dist, bundle)));
  for (const module of modules) hash.update(contents.get(join(dist, module)));
  for (const { folder, files } of packages) for (const file of files) hash.update(readFileSync(join(folder, file), 'utf8'));
  const { NOUNS } = await import(pathToFileURL(join(dist, 'src', 'cli', 'command-tree.js')).href);
  const manifest = {
    otherNouns: Object.keys(NOUNS).filter((other) => other !== noun),
    modules,
    packages: packages.map(({ name, importer, files }) => ({ name, importer, files: [...files] })),
    sha256: hash.digest('hex'),
  };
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
  return editing({ name: 'lazy-help-layout', filter: /yargs.lib.platform-shims.esm\.mjs$/, edits });
}

/** Makes grpc-js find its .proto files and their loader, which it rarely needs, from the place where it is installed. */
function installedProtos() {
  const installed = "require('node:module').createRequire(__filename).resolve('@grpc/grpc-js')";
  const edits = [
    ['__dirname', `require('node:path').dirname(${installed})`],
    ["require('@grpc/proto-loader')", `require('node:module').createRequire(${installed})('@grpc/proto-loader')`],
  ];
  return editing({ name: 'installed-protos', filter: /grpc-js.build.src.(channelz|orca)\.js$/, edits });
}

function editing({ name, filter, edits }) {
  const load = ({ path }) => {
    let contents = readFileSync(path, 'utf8');
    for (const [text, replacement] of edits) {
      if (!contents.includes(text)) throw new Error(`${path} no longer contains "${text}"; adapt scripts/bundle.mjs to this version`);
      contents = contents.replaceAll(text, replacement);
    }
    return { contents };
  };
  return { name, setup: (bundler) => bundler.onLoad({ filter }, load) };
}

/** Leaves out the other commands, and every package but BUNDLED_PACKAGES. */
function onlyCommand({ dist, noun }) {
  const locate = ({ path, importer, kind }) => {
    if (!importer.startsWith(join(dist, 'src')) || BUNDLED_PACKAGES[noun].includes(path)) return undefined;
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

/** Lists the bundled packages with their files. Each comes after its `importer`, which is absent if our code imports it. */
function packagesIn(inputs, dist) {
  const packages = new Map();
  const importers = new Map([['src/cli/program.js', undefined]]);
  for (const [input, importer] of importers) {
    const [, path, file] = /^(.*node_modules\/(?:@[^/]+\/)?[^/]+)\/(.+)/.exec(input) ?? [];
    if (path !== undefined && !packages.has(path)) {
      const folder = resolve(dist, path);
      packages.set(path, { ...readPackage(folder), folder, importer, files: new Set(['package.json']) });
    }
    const owner = packages.get(path);
    owner?.files.add(file);
    for (const imported of inputs[input].imports) {
      if (!imported.external && !importers.has(imported.path)) importers.set(imported.path, owner?.name);
    }
  }
  return [...packages.values()];
}

/** Joins a package's licence file and the notices at the top of its files, which esbuild removes. */
function noticeOf({ name, version, licence, folder, files }) {
  const header = /^\/\/ Copyright .*(?:\n\/\/.*)*|(?<=^ \* )Copyright [^*\n]+/gm;
  const texts = new Set([...files].flatMap((file) => readFileSync(join(folder, file), 'utf8').match(header) ?? []));
  if (licence !== undefined) texts.add(licence);
  const text = [...texts].join('\n');
  if (!/licen[cs]e|permission/i.test(text)) throw new Error(`${name} cannot be bundled, because it states no licence`);
  return `\n/*! This file contains ${name} ${version}, changed by bundling.\n\n${text}\n*/\n`;
}

function readPackage(folder) {
  const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
  const file = readdirSync(folder).find((entry) => /^licen[cs]e/i.test(entry));
  return { name, version, licence: file === undefined ? undefined : readFileSync(join(folder, file), 'utf8').trim() };
}
