// Loading and compiling modules takes most of a short command's time. So scripts/bundle.mjs bundles the commands that
// scripts call in loops, and this file keeps V8's bytecode for them. Both are only shortcuts: without a valid cache the
// bundle is compiled, and without an up-to-date bundle the same code runs from its modules.
'use strict';
const { createHash } = require('node:crypto');
const fs = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');
const { Script } = require('node:vm');

/** The commands that get a bundle of their own. Each adds 50 to 240 kB to the package. */
const BUNDLED_NOUNS = ['seq', 'version'];
/** Completion and `version --server` load other commands, and the stack traces of `--debug` must name the modules. */
const NEEDS_MODULES = /^(?:__complete|--server|--debug)/;
/** A preloaded module, such as a tracing agent, may hook into the loading of packages. */
const PRELOADS = /(?:^|[\s"])(?:-r|--require|--import|--(?:experimental[-_])?loader)\b/;
/** These runs compile too little of a command to be worth caching. */
const ONLY_PRINTS = /^(?:help|--help|--version)$/;
const SEAL_BYTES = 32;
const WRITABLE_BY_OTHERS = 0o022;

const dist = path.join(__dirname, '..', 'dist');
const cacheFolder = path.join(dist, 'code-cache');

module.exports = { BUNDLED_NOUNS, bundledProgram };

/** Returns the exports of src/cli/program.ts from a bundle, or `undefined` if the modules must run these arguments. */
function bundledProgram(args) {
  const noun = args.find((arg) => BUNDLED_NOUNS.includes(arg));
  // A bundle requires ES modules to lay out help, which Node 21 to 22.11 cannot do.
  if (noun === undefined || !process.features.require_module || args.some((arg) => NEEDS_MODULES.test(arg))) return undefined;
  if (PRELOADS.test([...process.execArgv, process.env.NODE_OPTIONS].join(' '))) return undefined;
  const bundle = unlessUnavailable(() => readBundle(noun, args));
  if (bundle === undefined) return undefined;

  const cachedData = unlessUnavailable(() => readCache(bundle));
  const script = new Script(`(function (module, require, __filename) {${bundle.source}\n})`, { filename: bundle.file, cachedData });
  if ((cachedData === undefined || script.cachedDataRejected) && !args.some((arg) => ONLY_PRINTS.test(arg))) {
    // V8 compiles a function at its first call, so the bytecode is complete only AFTER the command has succeeded.
    process.once('exit', (code) => code === 0 && unlessUnavailable(() => writeCache(bundle, script)));
  }
  const loaded = {};
  script.runInThisContext()(loaded, createRequire(bundle.file), bundle.file);
  return loaded.exports;
}

/**
 * Returns the bundle only if every file that went into it is installed unchanged, so an updated, overridden or patched
 * package takes effect. It compares contents, because file times do not survive packing and copying.
 */
function readBundle(noun, args) {
  const { otherNouns, modules, packages, sha256 } = JSON.parse(fs.readFileSync(path.join(dist, 'commands', `${noun}.json`), 'utf8'));
  // The word may belong to another command, as in `cluster version` or `--context seq route show`.
  if (args[0] !== noun && args.some((arg) => otherNouns.includes(arg))) return undefined;
  const file = path.join(dist, 'commands', `${noun}.cjs`);
  const source = fs.readFileSync(file, 'utf8');
  const hash = createHash('sha256').update(source);
  // Node reads text in one native call, and bytes in four.
  for (const name of modules) hash.update(fs.readFileSync(`${dist}/${name}`, 'utf8'));
  const folders = new Map();
  for (const { name, importer, files } of packages) {
    const folder = findPackage(name, folders.get(importer) ?? dist);
    if (folder === undefined) return undefined;
    folders.set(name, folder);
    for (const entry of files) hash.update(fs.readFileSync(`${folder}/${entry}`, 'utf8'));
  }
  if (hash.digest('hex') !== sha256) return undefined;
  return { file, source, sha256, owner: fs.statSync(file).uid, cacheFile: path.join(cacheFolder, noun) };
}

/** Searches the folders itself, because some packages do not export their package.json. */
function findPackage(name, from) {
  const parents = createRequire(`${from}/package.json`).resolve.paths(name);
  const parent = parents.find((folder) => fs.existsSync(`${folder}/${name}`));
  return parent === undefined ? undefined : fs.realpathSync.native(`${parent}/${name}`);
}

/** A cache file holds a seal and then the bytecode. */
function readCache(bundle) {
  if (!isOwnersAlone(cacheFolder, bundle) || !isOwnersAlone(bundle.cacheFile, bundle)) return undefined;
  const bytes = fs.readFileSync(bundle.cacheFile);
  const bytecode = bytes.subarray(SEAL_BYTES);
  return sealOf(bytecode, bundle).equals(bytes.subarray(0, SEAL_BYTES)) ? bytecode : undefined;
}

/** There is no fsync here, because the seal exposes a torn file. */
function writeCache(bundle, script) {
  if (process.geteuid?.() !== bundle.owner) return;
  fs.mkdirSync(cacheFolder, { recursive: true, mode: 0o755 });
  if (!isOwnersAlone(cacheFolder, bundle)) return;
  fs.accessSync(cacheFolder, fs.constants.W_OK);
  const bytecode = script.createCachedData();
  const draft = `${bundle.cacheFile}.${process.pid}`;
  try {
    fs.writeFileSync(draft, Buffer.concat([sealOf(bytecode, bundle), bytecode]), { flag: 'wx', mode: 0o644 });
    fs.renameSync(draft, bundle.cacheFile);
  } finally {
    fs.rmSync(draft, { force: true });
  }
}

/** Whether only the installation's owner can write to `entry`. On Windows the mode does not tell, so it has no cache. */
function isOwnersAlone(entry, { owner }) {
  const stat = fs.lstatSync(entry);
  return process.platform !== 'win32' && !stat.isSymbolicLink() && stat.uid === owner && (stat.mode & WRITABLE_BY_OTHERS) === 0;
}

/**
 * Ties bytecode to its bundle and to this build of Node. V8 checks only its own version, its flags and the length of the
 * source, and would run damaged bytecode. The bytecode holds the bundle's path, which stack traces show.
 */
function sealOf(bytecode, { file, sha256 }) {
  const node = [process.version, process.platform, process.arch, process.execPath, fs.statSync(process.execPath).size];
  const origin = JSON.stringify([file, sha256, node]);
  return createHash('sha256').update(origin).update(bytecode).digest();
}

/** Gives up a shortcut if a file is missing, half written or not accessible. If the modules need it, they report that. */
function unlessUnavailable(work) {
  try {
    return work();
  } catch (error) {
    if (error instanceof SyntaxError || error.code !== undefined) return undefined;
    throw error;
  }
}
