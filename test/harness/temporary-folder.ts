import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

const folders: string[] = [];
process.once('exit', () => {
  for (const folder of folders) rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
});

/**
 * Creates an empty folder, which is removed when this process exits. A folder in the project is on a real disk, whereas
 * the system's temporary folder is often in memory, and a module there can import the project's packages.
 */
export function temporaryFolder({ isInProject = false } = {}): string {
  const parent = isInProject ? join(projectRoot, 'dist') : tmpdir();
  mkdirSync(parent, { recursive: true });
  const folder = mkdtempSync(join(parent, 'seqsvr-'));
  folders.push(folder);
  return folder;
}
