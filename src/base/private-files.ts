import { mkdirSync } from 'node:fs';
import { dirname } from 'node:path';

/** The modes of whatever holds a cluster's state, which includes the key secret. */
export const OWNER_ONLY = { file: 0o600, folder: 0o700 } as const;

/**
 * Creates a directory for its owner only, unless it exists. Missing parents get the usual mode, because root may give
 * the directory to another user.
 */
export function makePrivateFolder(path: string): void {
  mkdirSync(dirname(path), { recursive: true });
  mkdirSync(path, { recursive: true, mode: OWNER_ONLY.folder });
}
