// Prints the runtime dependencies in the lockfile as CycloneDX JSON: `node scripts/sbom.ts > sbom.json`.
// npm's `--omit dev` (11.19) also drops runtime packages that a development tool needs, such as @grpc/grpc-js. This
// script therefore lists everything and removes what the lockfile marks as dev.
import { readFileSync } from 'node:fs';
import { root } from './build.ts';
import { npmOutput } from './npm.ts';

/** A development dependency that ships nevertheless, because the build copies it into the console. */
const COPIED = 'node_modules/uplot';

interface Lockfile {
  readonly name: string;
  readonly packages: Readonly<Record<string, { readonly version: string; readonly dev?: true }>>;
}

interface Component {
  readonly 'bom-ref': string;
  name: string;
  readonly version: string;
}

interface Sbom {
  readonly metadata: { readonly component: Component };
  components: Component[];
  dependencies: { readonly ref: string; readonly dependsOn: string[] }[];
}

const lockfile: Lockfile = JSON.parse(readFileSync(new URL('../package-lock.json', import.meta.url), 'utf8'));
const runtime = Object.entries(lockfile.packages).filter(([path, { dev }]) => path !== '' && dev !== true);

if (import.meta.main) process.stdout.write(await makeSbom());

/** Returns the SBOM as JSON text. */
export async function makeSbom(): Promise<string> {
  const kept = new Set(
    [...runtime, ...Object.entries(lockfile.packages).filter(([path]) => path === COPIED)].map(idOf),
  );
  // NODE_ENV=production and the user's npmrc would omit packages.
  const all = ['--include=dev', '--include=optional', '--include=peer'];
  const bom: Sbom = JSON.parse(
    await npmOutput(['sbom', '--sbom-format', 'cyclonedx', '--package-lock-only', ...all], root),
  );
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
export function requireLockedPackages({ packages }: Lockfile): void {
  const [locked, installed] = [runtime.map(idOf), Object.entries(packages).map(idOf)];
  const faults = [
    ...locked.filter((id) => !installed.includes(id)).map((id) => `${id} is missing`),
    ...installed.filter((id) => !locked.includes(id)).map((id) => `${id} is not in the SBOM`),
  ];
  if (faults.length > 0) throw new Error(`the installed packages differ from the lockfile: ${faults.join(', ')}`);
}

function idOf([path, { version }]: [string, { readonly version: string }]): string {
  return `${path.slice(path.lastIndexOf('node_modules/') + 'node_modules/'.length)}@${version}`;
}
