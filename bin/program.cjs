// The launcher behind `seqsvr` and `seqctl`. npm and npx link a program only once, and only if its file exists, so this
// file is committed and loads the built program in the same process. Add no behaviour here: the built program can also
// be started directly.
'use strict';
const { existsSync } = require('node:fs');
const path = require('node:path');

/**
 * Services run from modules, so that updated dependencies reach them. The stack traces of `--debug` must name modules.
 */
const NEEDS_MODULES = /^(?:start|serve|dev|schedule|--debug(?:=.*)?)$/;
/** A preloaded module, such as a tracing agent, may hook into the loading of packages. */
const PRELOADS = /(?:^|[\s"])(?:-r|--require|--import|--(?:experimental[-_])?loader)\b/;

const root = path.join(__dirname, '../');
if (existsSync(path.join(root, 'dist/src/cli/main.js'))) {
  // A program that runs out of work before it has finished must not exit with 0. ES modules get this code from Node.
  process.exitCode = 13;
  void import(mayUseBundle() ? '../dist/bundle/main.js' : '../dist/src/cli/main.js').then(
    () => (process.exitCode = undefined),
  );
} else {
  const why = existsSync(path.join(root, 'scripts/run.mjs'))
    ? `not built yet. Run 'npm run build' in ${root} first`
    : 'this package was installed from git without its scripts, so it was never built. ' +
      'Install it again without --ignore-scripts';
  console.error(`${path.basename(process.argv[1])}: ${why}`);
  process.exitCode = 1;
}

/** The bundle holds the same program as the modules, and loads faster. */
function mayUseBundle() {
  if (process.argv.slice(2).some((arg) => NEEDS_MODULES.test(arg))) return false;
  if (PRELOADS.test([...process.execArgv, process.env.NODE_OPTIONS].join(' '))) return false;
  return existsSync(path.join(root, 'dist/bundle/main.js'));
}
