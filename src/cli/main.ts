#!/usr/bin/env node
// Loading modules takes most of a short command's time, so scripts/bundle.mjs bundles the commands that scripts call in
// loops. A bundle is only a shortcut: without an up-to-date one, the same code runs from its modules.
import type * as Crypto from 'node:crypto';
import type * as Fs from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { pathOf } from './command-tree.js';
import type * as Program from './program.js';

/** What a bundle was made from. */
interface Manifest {
  /** The bundle and its modules, relative to `dist`. */
  readonly files: readonly string[];
  /** The digest of their contents. File times would not survive packing and copying. */
  readonly sha256: string;
  /** The versions of yargs and of its dependencies in the bundle. */
  readonly packages: Readonly<Record<string, string>>;
}

/** Completion and `version --server` load other commands, and the stack traces of `--debug` must name the modules. */
const NEEDS_MODULES = /^(?:__complete|--server|--debug)/;

const load = createRequire(import.meta.url);
// An import would also load the parts that Node defers, such as WebCrypto and fs.promises.
const { createHash } = load('node:crypto') as typeof Crypto;
const { existsSync, readFileSync } = load('node:fs') as typeof Fs;

const dist = fileURLToPath(new URL('../..', import.meta.url));
const args = process.argv.slice(2);
const { runAndExit } = bundledProgram() ?? (await import('./program.js'));
await runAndExit(args);

function bundledProgram(): typeof Program | undefined {
  const [noun] = pathOf(args);
  // A bundle requires ES modules to lay out help, which Node 21 to 22.11 cannot do.
  if (noun === undefined || !process.features.require_module || args.some((arg) => NEEDS_MODULES.test(arg))) return undefined;
  const bundle = join(dist, 'commands', noun);
  return isUpToDate(`${bundle}.json`) ? (load(`${bundle}.cjs`) as typeof Program) : undefined;
}

function isUpToDate(manifest: string): boolean {
  try {
    const { files, sha256, packages } = JSON.parse(readFileSync(manifest, 'utf8')) as Manifest;
    const hash = createHash('sha256');
    for (const file of files) hash.update(readFileSync(`${dist}${file}`));
    const yargs = createRequire(load.resolve('yargs/package.json'));
    return hash.digest('hex') === sha256 && Object.entries(packages).every(([name, version]) => installedVersion(name, yargs) === version);
  } catch (error) {
    // A file is missing, unreadable or half written. If the modules need it too, loading them reports that.
    if (error instanceof SyntaxError || (error instanceof Error && 'code' in error)) return false;
    throw error;
  }
}

/** Searches the folders itself, because some packages do not export their package.json. */
function installedVersion(name: string, from: NodeJS.Require): string | undefined {
  const file = (from.resolve.paths(name) ?? []).map((folder) => `${folder}/${name}/package.json`).find((path) => existsSync(path));
  return file === undefined ? undefined : (JSON.parse(readFileSync(file, 'utf8')) as { readonly version: string }).version;
}
