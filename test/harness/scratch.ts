import { mkdirSync, mkdtempSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

/** The statfs(2) types of in-memory file systems, where fsync is free. */
const TMPFS_TYPES = new Set([0x01021994, 0x858458f6]);

/**
 * Creates a folder on the project's disk, because the system's temporary folder is often in memory. `dispose` removes
 * it.
 */
export function makeScratch(name: string): { readonly folder: string; readonly isOnDisk: boolean; dispose(): void } {
  const dist = join(projectRoot, 'dist');
  mkdirSync(dist, { recursive: true });
  const folder = mkdtempSync(join(dist, `${name}-`));
  return {
    folder,
    isOnDisk: !TMPFS_TYPES.has(statfsSync(folder).type),
    dispose: () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }),
  };
}
