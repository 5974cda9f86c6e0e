// `node scripts/run.mjs PROGRAM [arguments]` installs and builds if necessary, and then runs the program. It lets the
// npm scripts work in a fresh clone. This file is JavaScript, so that it can tell an old Node which version is needed.
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

// npm only warns about `engines` in package.json.
const [major = 0, minor = 0] = process.versions.node.split('.').map(Number);
if (major < 26 || (major === 26 && minor < 1)) {
  console.error(
    `seqsvr needs Node 26.1 or newer, and this is ${process.versions.node} (${process.execPath}). ` +
      'Get one from https://nodejs.org',
  );
  process.exit(1);
}

const { build } = await import('./build.ts');
await build();

// The program runs in this process, so that Ctrl-C and npm's signals reach the process that has to clean up.
const [, , program, ...args] = process.argv;
if (program !== undefined) {
  process.argv = [process.execPath, resolve(program), ...args];
  await import(pathToFileURL(program).href);
}
