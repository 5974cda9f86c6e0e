import { type Stats, statSync } from 'node:fs';
import { messageOf, SeqError } from './errors.ts';

/**
 * Returns `undefined` only if the path does not exist, and throws INVALID_ARGUMENT if it cannot be read. `existsSync`
 * would hide a permission error.
 */
export function statIfExists(path: string): Stats | undefined {
  try {
    return statSync(path, { throwIfNoEntry: false });
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `${path} cannot be read: ${messageOf(cause)}`, { cause });
  }
}
