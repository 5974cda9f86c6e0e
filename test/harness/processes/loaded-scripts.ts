import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { temporaryFolder } from '../temporary-folder.ts';

/**
 * Runs a command line without HOME, and also returns the URLs of the files that it loaded. V8's coverage report lists
 * every script of the process, whether it was imported or required.
 */
export async function runListingScripts(program: string, line: string, env: NodeJS.ProcessEnv = {}) {
  const folder = temporaryFolder();
  const child = spawn(process.execPath, [program, ...line.split(' ')], {
    env: { ...env, NODE_V8_COVERAGE: folder, XDG_CONFIG_HOME: folder },
  });
  const [out, talk] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  const { result } = JSON.parse(readFileSync(join(folder, readdirSync(folder)[0]!), 'utf8')) as {
    result: { url: string }[];
  };
  const scripts = result.map(({ url }) => url).filter((url) => url.startsWith('file:'));
  return {
    code: child.exitCode,
    out,
    talk,
    scripts,
    isBundled: scripts.some((url) => url.endsWith('/dist/bundle/main.js')),
  };
}
