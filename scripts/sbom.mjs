// Prints the runtime dependencies in the lockfile as CycloneDX JSON: `npm run --silent sbom > sbom.json`.
// npm's `--omit dev` (11.19) also drops runtime packages that a development tool needs, such as @grpc/grpc-js. This
// script therefore lists everything and removes what the lockfile marks as dev.
import { readFileSync, realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { npmOutput } from './npm.mjs';

/** A development dependency that ships nevertheless, because the build copies it into the console. */
const COPIED = 'node_modules/uplot';

const root = fileURLToPath(new URL('..', import.meta.url));
const lockfile = JSON.parse(readFileSync(new URL('../package-lock.json', import.meta.url), 'utf8'));
const runtime = Object.entries(lockfile.packages).filter(([path, { dev }]) => path !== '' && dev !== true);

if (realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) process.stdout.write(await makeSbom());

/** Returns the SBOM as JSON text. */
export async function makeSbom() {
  const kept = new Set([...runtime, [COPIED, lockfile.packages[COPIED]]].map(idOf));
  // NODE_ENV=production and the user's npmrc would omit packages.
  const all = ['--include=dev', '--include=optional', '--include=peer'];
  const bom = JSON.parse(await npmOutput(['sbom', '--sbom-format', 'cyclonedx', '--package-lock-only', ...all], root));
  const own = bom.metadata.component;
  // npm would use the folder's name.
  own.name = lockfile.name;
  bom.components = bom.components.filter(({ name, version }) => kept.has(`${name}@${version}`));
  const refs = new Set([own['bom-ref'], ...bom.components.map((component) => component['bom-ref'])]);
  bom.dependencies = bom.dependencies
    .filter(({ ref }) => refs.has(ref))
    .map(({ ref, dependsOn }) => ({ ref, dependsOn: dependsOn.filter((one) => refs.has(one)) }));
  return `${JSON.stringify(bom, null, 2)}\n`;
}

/**
 * Throws unless an installation, given by its node_modules/.package-lock.json, has exactly the packages of the SBOM.
 */
export function requireLockedPackages({ packages }) {
  const [locked, installed] = [runtime.map(idOf), Object.entries(packages).map(idOf)];
  const faults = [
    ...locked.filter((id) => !installed.includes(id)).map((id) => `${id} is missing`),
    ...installed.filter((id) => !locked.includes(id)).map((id) => `${id} is not in the SBOM`),
  ];
  if (faults.length > 0) throw new Error(`the installed packages differ from the lockfile: ${faults.join(', ')}`);
}

function idOf([path, { version }]) {
  return `${path.slice(path.lastIndexOf('node_modules/') + 'node_modules/'.length)}@${version}`;
}
