// Node's compile cache halves the start of a node or a command, which would otherwise strip the types of every module.
import { enableCompileCache } from 'node:module';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

process.env['NODE_COMPILE_CACHE'] ??= join(projectRoot, 'dist', '.compile-cache');
enableCompileCache();
