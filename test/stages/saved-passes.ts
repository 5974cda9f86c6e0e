import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Result } from './result.js';

/** The file is committed, so that another clone or machine can continue a release. No stage depends on it. */
export const SAVED_PASSES_FILE = 'test/stages/passes.json';

/** The sum of a stage whose jobs have all passed. */
export interface SavedPass extends Result {
  /** The pass counts only while the stage's files have this fingerprint. */
  readonly fingerprint: string;
  /** The stage's result in words, such as "passed on attempt 2". */
  readonly summary: string;
}

/** By the name of the stage. */
export type SavedPasses = Readonly<Record<string, SavedPass | undefined>>;

export function readSavedPasses(root: string): SavedPasses {
  const file = join(root, SAVED_PASSES_FILE);
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as SavedPasses) : {};
}

export function writeSavedPasses(root: string, passes: SavedPasses): void {
  writeFileSync(join(root, SAVED_PASSES_FILE), `${JSON.stringify(passes, undefined, 2)}\n`);
}
