// Prints the runtime dependencies in the lockfile as CycloneDX JSON: `npm run --silent sbom > sbom.json`.
// npm's `--omit dev` (11.19) also drops runtime packages that a development tool needs, such as @grpc/grpc-js. This
// script therefore lists everything and removes what the lockfile marks as dev.
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { npmCommand } from './npm.mjs';

/** A development dependency that ships nevertheless, because the build copies it into the console. */
const COPIED = 'node_modules/uplot';

const root = fileURLToPath(new URL('..', import.meta.url));
const npm = npmCommand(['sbom', '--sbom-format', 'cyclonedx', '--package-lock-only']);
const { status, stdout } = spawnSync(npm.command, npm.args, { cwd: root, encoding: 'utf8', maxBuffer: 64 * 2 ** 20, ...npm.options });
if (status !== 0) process.exit(1);

const { name, packages } = JSON.parse(readFileSync(new URL('../package-lock.json', import.meta.url), 'utf8'));
const kept = new Set(
  Object.entries(packages)
    .filter(([path, { dev }]) => path !== '' && (dev !== true || path === COPIED))
    .map(([path, { version }]) => `${path.slice(path.lastIndexOf('node_modules/') + 'node_modules/'.length)}@${version}`),
);
const bom = JSON.parse(stdout);
const own = bom.metadata.component;
// npm would use the folder's name.
own.name = name;
bom.components = bom.components.filter(({ name, version }) => kept.has(`${name}@${version}`));
const refs = new Set([own['bom-ref'], ...bom.components.map((component) => component['bom-ref'])]);
bom.dependencies = bom.dependencies
  .filter(({ ref }) => refs.has(ref))
  .map(({ ref, dependsOn }) => ({ ref, dependsOn: dependsOn.filter((one) => refs.has(one)) }));
console.log(JSON.stringify(bom, null, 2));
