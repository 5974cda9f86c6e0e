import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { projectRoot } from './project-root.ts';

/** The environment of a Node process whose date is ahead by `shiftMs`, or behind if that is negative. */
export function withDateShift(shiftMs: number): Record<string, string> {
  const preload = pathToFileURL(join(projectRoot, 'test', 'harness', 'shifted-date.ts'));
  const nodeOptions = `${process.env['NODE_OPTIONS'] ?? ''} --import ${preload.href}`;
  return { NODE_OPTIONS: nodeOptions, SEQSVR_TEST_DATE_SHIFT_MS: String(shiftMs) };
}
