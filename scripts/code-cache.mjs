// Runs each bundled command once, which writes its code cache. The image needs this, because its user cannot write there.
// Usage: node scripts/code-cache.mjs INSTALLATION
import { execFile } from 'node:child_process';
import { accessSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

const root = process.argv[2];
const { MemorySeqServer } = await import(pathToFileURL(resolve(root, 'dist/src/client/testing.js')).href);
const server = await MemorySeqServer.start();
try {
  for (const args of [['version'], ['seq', 'next', '1', '--endpoints', server.address]]) {
    // The builder's variables, such as a proxy, must not reach the command.
    await promisify(execFile)(process.execPath, [resolve(root, 'bin/seqctl'), ...args], { env: {} });
    if (process.features.require_module) accessSync(resolve(root, 'dist/code-cache', args[0]));
  }
} finally {
  await server.close();
}
