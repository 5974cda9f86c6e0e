import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../project-root.ts';

/** Returns the variables that a systemd unit sets. `unit` is its path from the root of the project. */
export function environmentOfUnit(unit: string): Record<string, string> {
  const lines = readFileSync(join(projectRoot, unit), 'utf8').matchAll(/^Environment=(\w+)=(.*)$/gm);
  return Object.fromEntries([...lines].map(([, name = '', value = '']) => [name, value]));
}
