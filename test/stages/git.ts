import { spawnSync } from 'node:child_process';
import { projectRoot } from '../harness/project-root.ts';

/** Returns the output of a Git command in this clone, or `undefined` if it fails, which is how Git answers "no". */
export function git(...args: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync('git', args, { cwd: projectRoot, encoding: 'utf8' });
  return status === 0 ? stdout.trim() : undefined;
}
