// The launcher behind `seqsvr` and `seqctl`. npm and npx link a program only once, and only if its file exists, so this
// file is committed and loads the built program in the same process. Add no other logic here: the built program can
// also be started directly.
import { existsSync } from 'node:fs';
import { basename } from 'node:path';
import { fileURLToPath } from 'node:url';

const built = new URL('../dist/src/cli/main.js', import.meta.url);
if (existsSync(built)) {
  await import(built.href);
} else {
  const isCheckout = existsSync(new URL('../scripts/boot.mjs', import.meta.url));
  const why = isCheckout
    ? `not built yet. Run 'npm run build' in ${fileURLToPath(new URL('..', import.meta.url))} first`
    : `this package was installed from git without its scripts, so it was never built. Install it again without --ignore-scripts`;
  console.error(`${basename(process.argv[1])}: ${why}`);
  process.exitCode = 1;
}
