import { type Stats, statSync } from 'node:fs';
import { hasCode, messageOf, SeqError } from './errors.js';

/**
 * Returns `undefined` only if the path does not exist, and throws INVALID_ARGUMENT if it cannot be read. `existsSync`
 * would hide a permission error, and so would `throwIfNoEntry: false` on Node 20.
 */
export function statIfExists(path: string): Stats | undefined {
  try {
    return statSync(path);
  } catch (cause) {
    if (hasCode(cause, 'ENOENT', 'ENOTDIR')) return undefined;
    throw new SeqError('INVALID_ARGUMENT', `${path} cannot be read: ${messageOf(cause)}`, { cause });
  }
}
