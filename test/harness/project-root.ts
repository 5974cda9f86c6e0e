import { join } from 'node:path';

/** The folder that contains package.json. */
export const projectRoot = join(import.meta.dirname, '..', '..');
