// `npm run pack:client [-- FOLDER]`: packs the client alone as seqsvr-client-VERSION.tgz. It holds the built files that
// the client imports, unchanged, and depends on only the packages that those import.
import { spawnSync } from 'node:child_process';
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { cp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, posix, resolve } from 'node:path';
import { root } from './build.ts';
import { npmCommand } from './npm.ts';

const IMPORT = /(?:^(?:import|export)\b[^;'"]*?\bfrom |^import |\bimport\()['"]([^'"]+)['"]/gm;
const README = `# seqsvr-client

The Node client of seqsvr, without the servers: \`import { SeqClient } from 'seqsvr-client'\`.
\`seqsvr-client/mark\` installs the mark in your database, and \`seqsvr-client/device\` syncs a browser.
Its manual is docs/client.md in the package \`seqsvr\`, which also has the test server.
`;

const { version, license, type, engines, main, types, exports, sideEffects, dependencies } = JSON.parse(
  readFileSync(join(root, 'package.json'), 'utf8'),
);
const entries = { '.': exports['.'], './device': exports['./device'], './mark': exports['./mark'] };
const entryFiles = Object.values(entries).flatMap((entry) => Object.values<string>(entry));
const files = new Set(entryFiles.map((file) => posix.normalize(file)));
const packages = new Set<string>();
// A Set also iterates over what is added meanwhile.
for (const file of files) {
  for (const [, target = ''] of readFileSync(join(root, file), 'utf8').matchAll(IMPORT)) {
    if (target.startsWith('.'))
      files.add(posix.join(posix.dirname(file), file.endsWith('.d.ts') ? target.replace(/\.ts$/, '.d.ts') : target));
    else packages.add(target.split('/', target.startsWith('@') ? 2 : 1).join('/'));
  }
}
const manifest = {
  name: 'seqsvr-client',
  description: 'The Node client of seqsvr, a replicated sequence service.',
  version,
  license,
  type,
  engines,
  main,
  types,
  typesVersions: { '*': { device: [entries['./device'].types], mark: [entries['./mark'].types] } },
  exports: { ...entries, './package.json': './package.json' },
  sideEffects,
  dependencies: Object.fromEntries(Object.entries(dependencies).filter(([name]) => packages.has(name))),
};

using temporary = mkdtempDisposableSync(join(tmpdir(), 'seqsvr-client-'));
const folder = temporary.path;
for (const file of [...files, 'LICENSE']) await cp(join(root, file), join(folder, file));
writeFileSync(join(folder, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`);
writeFileSync(join(folder, 'README.md'), README);
const { command, args, options } = npmCommand([
  'pack',
  folder,
  '--loglevel=warn',
  '--pack-destination',
  resolve(process.argv[2] ?? root),
]);
process.exitCode = spawnSync(command, args, { ...options, stdio: 'inherit' }).status ?? 1;
