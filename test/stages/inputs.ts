import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { SAVED_PASSES_FILE } from './saved-passes.js';
import type { Stage } from './stage.js';

/**
 * The files that only some stages read. Every stage depends on all other files, so a new kind of file invalidates
 * results until it is listed here.
 */
const OPTIONAL = /^(?:test\/(?!harness\/)|(?:clients|deploy|docs|examples|tools|\.ci|\.github)\/)|\.md$/;
const PAGE = /^docs\/|\.md$/;
const HASH_LENGTH = 12;

/** Identifies the contents of the files that a stage depends on. */
export interface Fingerprint {
  /** Covers all but the pages. A failure stays on record while this is unchanged. */
  readonly code: string;
  /** Also covers the pages and the stage's definition. A pass stays valid while this is unchanged. */
  readonly all: string;
}

/** Reads the working tree of a Git clone, so uncommitted and untracked files count too. */
export function fingerprintOf(stage: Stage, root: string): Fingerprint {
  const [code, all] = [createHash('sha256'), createHash('sha256').update(JSON.stringify(stage))];
  for (const file of projectFiles(root).filter((each) => dependsOn(stage, each))) {
    const bytes = readFileSync(join(root, file));
    for (const hash of PAGE.test(file) ? [all] : [all, code]) hash.update(`${file}\0${bytes.length}\0`).update(bytes);
  }
  return { code: code.digest('hex').slice(0, HASH_LENGTH), all: all.digest('hex').slice(0, HASH_LENGTH) };
}

/** Whether a change of the file, named by its path from the project's folder, invalidates the stage's result. */
export function dependsOn({ reads }: Stage, file: string): boolean {
  if (file === SAVED_PASSES_FILE) return false;
  if (reads === undefined || !OPTIONAL.test(file)) return true;
  return reads.some((path) => file === path || (file.startsWith(path) && !file.endsWith('/README.md')));
}

/** Whether the file is code or data that the stage depends on, rather than a page. */
export function isCodeOf(stage: Stage, file: string): boolean {
  return dependsOn(stage, file) && !PAGE.test(file);
}

/** Returns the files of the working tree that Git does not ignore. */
export function projectFiles(root: string): string[] {
  const args = ['ls-files', '-z', '--cached', '--others', '--exclude-standard'];
  return execFileSync('git', args, { cwd: root, encoding: 'utf8' })
    .split('\0')
    .filter((file) => statSync(join(root, file), { throwIfNoEntry: false })?.isFile())
    .sort();
}
