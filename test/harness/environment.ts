// Mocha loads this first, so that no test depends on the user's settings, changes them or reaches the user's cluster.
import { mkdtempSync, rmSync } from 'node:fs';
import { enableCompileCache } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

// The cache halves the start of a node or a command, which would otherwise strip the types of every module again.
process.env['NODE_COMPILE_CACHE'] ??= join(projectRoot, 'dist', '.compile-cache');
enableCompileCache();

const configHome = mkdtempSync(join(tmpdir(), 'seqsvr-config-'));
process.env['XDG_CONFIG_HOME'] = configHome;
process.once('exit', () => rmSync(configHome, { recursive: true, force: true }));

delete process.env['NODE_ENV'];
for (const name of ['ENDPOINTS', 'CONTEXT', 'TIMEOUT', 'OUTPUT', 'CA', 'CERT', 'KEY', 'TOKEN', 'TOKEN_FILE'])
  delete process.env[`SEQSVR_${name}`];
