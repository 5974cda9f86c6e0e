// `npm run docs:api` generates the client's API reference in dist/api. TypeDoc needs an older TypeScript than ours and
// is rarely used, so npm fetches both just for this command.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { npmCommand } from './npm.mjs';

const PACKAGES = ['typedoc@0.28.20', 'typescript@6.0.3'];
const OUT = join('dist', 'api');
/** The package's entry points (`exports` in package.json). */
const DOORS = ['src/client/client.ts', 'src/client/testing.ts'];
/** Types that the API mentions but callers never need to name. Any other unexported type fails the build. */
const UNNAMED = ['ERRORS', 'Redirect', 'SeenVersion', 'Wire', 'Instant', 'RoutingTable'];

const FLAGS = '--tsconfig tsconfig.json --readme none --excludePrivate --disableSources --treatWarningsAsErrors'.split(
  ' ',
);

/** Must run in the project folder with the dependencies installed. Returns the exit code. */
export function makeApiDocs() {
  const doors = DOORS.flatMap((door) => ['--entryPoints', door]);
  const unnamed = UNNAMED.flatMap((name) => ['--intentionallyNotExported', name]);
  const command = ['typedoc', ...doors, ...unnamed, ...FLAGS, '--out', OUT, '--name', 'seqsvr-client'];
  const npm = npmCommand(['exec', '--yes', ...PACKAGES.map((name) => `--package=${name}`), '--', ...command]);
  const { status } = spawnSync(npm.command, npm.args, { stdio: 'inherit', ...npm.options });
  if (status === 0) console.log(`the pages begin at ${join(OUT, 'index.html')}`);
  return status ?? 1;
}
