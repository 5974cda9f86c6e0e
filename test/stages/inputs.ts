import { createHash } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { join, posix } from 'node:path';
import { codeOf, MODULE } from './code.js';
import type { Git } from './git.js';
import { type Fingerprint, RECORD_FILE } from './ledger.js';
import type { Inputs, Job, Stage } from './stage.js';
import { PLANS } from './table.js';
import { TEST_FILE, testFilesOf } from './test-files.js';

/**
 * The files that only some jobs read. Every job depends on all other files, so a new kind of file invalidates results
 * until it is listed here.
 */
const OPTIONAL = /^(?:test\/(?!harness\/)|(?:clients|deploy|docs|examples|tools|\.ci|\.github)\/)|\.md$|\.test\.ts$/;
export const PAGE = /^docs\/|\.md$/;
/** A whole string, or the end of a template, that may be a file's path. Imports are such strings too. */
const PATH = /(?<=["'`}])[\w./-]*\.\w+(?=["'`#])/g;
const TOP_FOLDER = '(?:clients|deploy|docs|examples|test|tools)';
/** The ways in which code names a file or a folder by its path from the project's folder. */
const LOCATIONS = [
  // "deploy/systemd", or the fixed part of `${root}/deploy/systemd/${name}`
  new RegExp(String.raw`(?<=["\`/])${TOP_FOLDER}(?:/[\w.-]+)+(?=["\`/])`, 'g'),
  // join(root, "deploy", "systemd")
  new RegExp(String.raw`(?<=")${TOP_FOLDER}(?:","[\w./-]+)+(?=")`, 'g'),
  // join(projectRoot, "deploy")
  new RegExp(String.raw`(?<=projectRoot,")${TOP_FOLDER}(?="\))`, 'g'),
];
/** Code that may run a module without naming it. */
const UNNAMED_MODULE = /\bimport\((?!"[^"]+"\))|\bexecPath\b|\bcreateRequire\([^)]*\)(?!\.resolve\(|\("[^"]+"\))/;
const HASH_LENGTH = 12;

interface Contents {
  readonly hash: string;
  readonly code: string;
  readonly codeHash: string;
  readonly paths: readonly string[];
  readonly locations: readonly string[];
}

/** By a file's path and hash. A release looks at the tree around every job. */
const parsed = new Map<string, Contents>();

/** The working tree of a Git clone at one moment. Uncommitted and untracked files count too. */
export class Tree {
  readonly #files: ReadonlyMap<string, Contents>;
  readonly #pages: readonly string[];
  /** What the product may read at run time. It names pages only to link to them. */
  readonly #productReads: readonly string[];

  constructor(git: Git) {
    const files = git.files().filter((file) => file !== RECORD_FILE);
    this.#files = new Map(files.map((file) => [file, contentsOf(join(git.root, file))]));
    this.#pages = files.filter((file) => PAGE.test(file));
    const product = files.filter((file) => /^(?:bin|src)\//.test(file));
    this.#productReads = this.#readsOf(product).filter((path) => !PAGE.test(path));
  }

  fingerprintOf(stage: Stage, job: Job): Fingerprint {
    const { readsSource } = { ...stage, ...job };
    // The gate runs on any version of Node, and the release shows its results.
    const nodeMajor = PLANS.gate.includes(stage) ? 'any' : Number.parseInt(process.versions.node, 10);
    const command = JSON.stringify([nodeMajor, job.type === 'script' && job.args, testFilesOf(job)]);
    const [code, all] = [createHash('sha256'), createHash('sha256').update(command)];
    const isInput = this.inputsOf(stage, job);
    for (const [file, { hash, codeHash }] of this.#files) {
      if (!isInput(file)) continue;
      all.update(`${file}\0${readsSource ? hash : codeHash}`);
      if (!PAGE.test(file)) code.update(`${file}\0${codeHash}`);
    }
    return { code: code.digest('hex').slice(0, HASH_LENGTH), all: all.digest('hex').slice(0, HASH_LENGTH) };
  }

  /** Returns a function that says whether the job depends on a file, named by its path from the project's folder. */
  inputsOf(stage: Stage, job: Job): (file: string) => boolean {
    const { reads, readsSource, isOneProcess }: Inputs = { ...stage, ...job };
    if (reads === undefined) return () => true;
    const named = this.namedBy(stage, job);
    const knowsModules =
      isOneProcess && named.size > 0 && ![...named.values()].some((code) => UNNAMED_MODULE.test(code));
    const allReads = [...reads, ...this.#readsOf([...named.keys()]), ...(knowsModules ? [] : this.#productReads)];
    return (file) => {
      if (named.has(file) || allReads.includes(file)) return true;
      if (knowsModules && /^(?:src|test)\//.test(file) && MODULE.test(file)) return false;
      if (!OPTIONAL.test(file)) return true;
      if (file.endsWith('/README.md') || (TEST_FILE.test(file) && !readsSource)) return false;
      return allReads.some((folder) => file.startsWith(folder));
    };
  }

  /** Returns the job's program and tests, and every file that they import or name at any depth, each with its code. */
  namedBy(stage: Stage, job: Job): ReadonlyMap<string, string> {
    const found = new Map<string, string>();
    const candidates = new Set([job.program ?? stage.program ?? '', ...testFilesOf(job)]);
    for (const file of candidates) {
      const contents = this.#files.get(file);
      if (contents === undefined) continue;
      found.set(file, contents.code);
      for (const path of contents.paths) for (const target of this.#meaningsOf(path, { file })) candidates.add(target);
    }
    return found;
  }

  /** Returns the files and folders that these modules name, in the form of a job's `reads`. */
  #readsOf(modules: readonly string[]): string[] {
    const locations = new Set(modules.flatMap((file) => this.#files.get(file)?.locations ?? []));
    return [...locations].map((path) => (this.#files.has(path) ? path : posix.join(path, '/')));
  }

  /** Tests compose a page's path from parts, so a string may mean any page that ends with it. `.md` means all. */
  #meaningsOf(path: string, { file }: { readonly file: string }): string[] {
    const exact = [posix.join(posix.dirname(file), path), path.replace(/^\/?(?:dist\/)?/, '')];
    const pages = this.#pages.filter((page) => path.endsWith('.md') && `/${page}`.endsWith(path));
    return [...exact, ...exact.map((each) => each.replace(/\.js$/, '.ts')), ...pages];
  }
}

function contentsOf(file: string): Contents {
  const bytes = readFileSync(file);
  const mode = statSync(file).mode & 0o100 ? 'executable' : 'plain';
  const hashOf = (data: Buffer | string): string => createHash('sha256').update(mode).update(data).digest('hex');
  const hash = hashOf(bytes);
  if (!MODULE.test(file)) return { hash, codeHash: hash, code: '', paths: [], locations: [] };
  const known = parsed.get(file + hash);
  if (known !== undefined) return known;
  const code = codeOf(file, bytes.toString());
  const locations = LOCATIONS.flatMap((pattern) => code.match(pattern) ?? []).map((it) => it.replaceAll('","', '/'));
  const contents = { hash, codeHash: hashOf(code), code, paths: [...new Set(code.match(PATH))], locations };
  parsed.set(file + hash, contents);
  return contents;
}
