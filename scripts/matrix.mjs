// `npm run test:matrix [-- MAJOR... FILE...]` runs the unit tests on every supported Node version.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { dist, exitCodeOf } from './build.mjs';
import { nodeOf, spawnOn } from './node-version.mjs';

const MAJORS = [20, 22, 24, 26];
/** These options select the units that read pages and source text, or all the others. */
const PLANS = new Map([
  ['--text', 'textUnits'],
  ['--no-text', 'otherUnits'],
]);
const MAJOR = /^\d+$/;

/**
 * Must run in the project folder after a build. Resolves to the exit code, which is 0 if all tests pass on all
 * versions.
 */
export async function testMatrix(args) {
  const given = args.filter((arg) => MAJOR.test(arg)).map(Number);
  const plan = PLANS.get(args.find((arg) => PLANS.has(arg))) ?? 'units';
  const files = args.filter((arg) => !MAJOR.test(arg) && !PLANS.has(arg));
  process.once('SIGINT', () => process.exit(130)).once('SIGTERM', () => process.exit(143));
  const rows = [];
  for (const major of given.length > 0 ? given : MAJORS) {
    const node = nodeOf(major);
    const version = spawnSync(node, ['--version'], { encoding: 'utf8' }).stdout.trim();
    console.log(`\n=== Node ${version}`);
    rows.push({ version, code: await run(node, [plan, ...files]) });
  }
  console.log('');
  for (const { version, code } of rows) console.log(`Node ${version}: exit code ${code}`);
  return rows.every(({ code }) => code === 0) ? 0 : 1;
}

function run(node, args) {
  const child = spawnOn(node, [join(dist, 'test', 'stages', 'main.js'), ...args]);
  process.once('exit', () => child.kill('SIGTERM'));
  return exitCodeOf(child);
}
