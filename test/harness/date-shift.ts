import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { projectRoot } from './project-root.ts';

/**
 * The environment of a Node process whose date is ahead by `shiftMs`, or behind if that is negative. Creating the file
 * `untilFile` corrects the date at once.
 */
export function withDateShift(shiftMs: number, untilFile?: string): Record<string, string> {
  const preload = pathToFileURL(join(projectRoot, 'test', 'harness', 'shifted-date.ts'));
  const nodeOptions = `${process.env['NODE_OPTIONS'] ?? ''} --import ${preload.href}`;
  const until = untilFile === undefined ? {} : { SEQSVR_TEST_DATE_SET_FILE: untilFile };
  return { NODE_OPTIONS: nodeOptions, SEQSVR_TEST_DATE_SHIFT_MS: String(shiftMs), ...until };
}
