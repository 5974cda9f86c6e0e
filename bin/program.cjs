// The launcher behind `seqsvr` and `seqctl`. npm and npx link a program only once, and only if its file exists, so this
// file is committed and loads the built program in the same process. Add no behaviour here: the built program can also
// be started directly. This folder is CommonJS, because Node starts that faster than an ES module.
'use strict';
const { existsSync } = require('node:fs');
const path = require('node:path');
const { bundledProgram } = require('./bundles.cjs');

const root = path.join(__dirname, '../');
const args = process.argv.slice(2);
if (existsSync(path.join(root, 'dist/src/cli/main.js'))) {
  const running = bundledProgram(args)?.runAndExit(args) ?? import('../dist/src/cli/main.js');
  // A program that runs out of work before it has finished must not exit with 0. ES modules get this code from Node.
  process.exitCode = 13;
  void running.then(() => (process.exitCode = undefined));
} else {
  const why = existsSync(path.join(root, 'scripts/boot.mjs'))
    ? `not built yet. Run 'npm run build' in ${root} first`
    : `this package was installed from git without its scripts, so it was never built. Install it again without --ignore-scripts`;
  console.error(`${path.basename(process.argv[1])}: ${why}`);
  process.exitCode = 1;
}
