// Mocha loads this first, so that no test depends on the user's settings, changes them or reaches the user's cluster.
import './compile-cache.ts';
import { temporaryFolder } from './temporary-folder.ts';

process.env['XDG_CONFIG_HOME'] = temporaryFolder();
delete process.env['NODE_ENV'];
for (const name of ['ENDPOINTS', 'CONTEXT', 'TIMEOUT', 'OUTPUT', 'CA', 'CERT', 'KEY', 'TOKEN', 'TOKEN_FILE'])
  delete process.env[`SEQSVR_${name}`];
