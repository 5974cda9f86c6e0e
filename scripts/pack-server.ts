// `npm run pack:server [-- FOLDER]`: packs the release for servers as seqsvr-server-VERSION.tgz, with its checksum and
// its SBOM. It holds the files of the npm package and the dependencies of the lockfile, so a server needs no registry.
import { createHash } from 'node:crypto';
import { copyFileSync, mkdirSync, mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import { gzipSync } from 'node:zlib';
import { packTar } from 'modern-tar';
import { root } from './build.ts';
import { npmOutput } from './npm.ts';
import { makeSbom, requireLockedPackages } from './sbom.ts';

interface PackedFile {
  readonly path: string;
  readonly body: Buffer;
  readonly mode: number;
}

const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
const name = `seqsvr-server-${version}`;
const out = resolve(process.argv[2] ?? root);

const [packaged, dependencies, sbom] = await Promise.all([packageFiles(), dependencyFiles(), makeSbom()]);
const files = [...packaged, ...dependencies, { path: 'sbom.cdx.json', body: Buffer.from(sbom), mode: 0o644 }];
files.push({ path: 'SHA256SUMS', body: Buffer.from(files.map(checksumLine).join('')), mode: 0o644 });
const entries = files.map(({ path, body, mode }) => ({
  header: { name: `${name}/${path}`, size: body.length, mode },
  body,
}));
const archive = gzipSync(await packTar(entries));

const written = {
  [`${name}.tgz`]: archive,
  [`${name}.tgz.sha256`]: checksumLine({ path: `${name}.tgz`, body: archive }),
  [`${name}.cdx.json`]: sbom,
};
mkdirSync(out, { recursive: true });
for (const [file, body] of Object.entries(written)) {
  writeFileSync(join(out, file), body);
  console.log(join(out, file));
}

async function packageFiles(): Promise<PackedFile[]> {
  // npm 11 prints a list, npm 12 an object with one entry a package.
  const packs = Object.values<{ files: { path: string }[] }>(
    JSON.parse(await npmOutput(['pack', '--dry-run', '--ignore-scripts', '--json'], root)),
  );
  return packs.flatMap(({ files }) => files).map(({ path }) => fileIn(root, path));
}

/** Installs afresh, so that npm checks each package against the hash in the lockfile. No install script runs. */
async function dependencyFiles(): Promise<PackedFile[]> {
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'seqsvr-server-'));
  const folder = temporary.path;
  for (const file of ['package.json', 'package-lock.json']) copyFileSync(join(root, file), join(folder, file));
  const flags = [
    '--omit=dev',
    '--include=optional',
    '--ignore-scripts',
    '--no-bin-links',
    '--prefer-offline',
    '--no-audit',
    '--no-fund',
  ];
  await npmOutput(['ci', '--prefix', folder, ...flags], folder);
  requireLockedPackages(JSON.parse(readFileSync(join(folder, 'node_modules', '.package-lock.json'), 'utf8')));
  return readdirSync(join(folder, 'node_modules'), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name !== '.package-lock.json')
    .map((entry) => fileIn(folder, relative(folder, join(entry.parentPath, entry.name))));
}

function fileIn(folder: string, path: string): PackedFile {
  const body = readFileSync(join(folder, path));
  // A checkout on Windows has no modes, so the first line tells whether a file is a program.
  return { path: path.replaceAll('\\', '/'), body, mode: body.toString('latin1', 0, 2) === '#!' ? 0o755 : 0o644 };
}

/** One line in the format of sha256sum. */
function checksumLine({ path, body }: Pick<PackedFile, 'path' | 'body'>): string {
  return `${createHash('sha256').update(body).digest('hex')}  ${path}\n`;
}
