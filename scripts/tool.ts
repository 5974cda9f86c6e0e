// Runs the tools of tools/package.json (lint, format, coverage, code generation), installing them on first use.
// They live apart because their other-platform packages break `npm ci` of the root.
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { root, stop } from './build.ts';
import { npmCommand } from './npm.ts';

const bin = join(root, 'tools', 'node_modules', '.bin');
const SOURCES = ['src', 'test', 'examples', 'scripts', 'bin'];

const TASKS: Readonly<Record<string, () => void>> = {
  lint,
  format: () => run('biome', ['format', '--write', '.']),
  coverage: () => {
    // V8 reports less precise coverage for code from the compile cache.
    process.env['NODE_DISABLE_COMPILE_CACHE'] = '1';
    run('c8', [process.execPath, 'test/stages/main.ts', 'test', ...process.argv.slice(3)]);
  },
  proto: () => {
    run('buf', ['lint']);
    run('buf', ['generate']);
  },
  // Finds breaking changes against the .proto files in the given folder.
  breaking: () => run('buf', ['breaking', '--against', process.argv[3] ?? '']),
  check: () => {
    run('biome', ['format', '.']);
    checkTypes();
    lint();
    run('buf', ['lint']);
    run('dockerfile-utils', ['lint', 'deploy/docker/Dockerfile']);
    checkManifests();
    checkGenerated();
    checkPackage();
  },
};

const task = TASKS[process.argv[2] ?? ''];
if (task === undefined) stop(`usage: node scripts/tool.ts ${Object.keys(TASKS).join('|')}`);
install();
task();

function install(): void {
  const stamp = join(root, 'tools', 'node_modules', '.stamp');
  const wanted = readFileSync(join(root, 'tools', 'package.json'), 'utf8');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === wanted) return;
  const npm = npmCommand([
    'install',
    '--no-package-lock',
    '--no-audit',
    '--no-fund',
    '--include=optional',
    '--loglevel=error',
  ]);
  const result = spawnSync(npm.command, npm.args, { cwd: join(root, 'tools'), stdio: 'inherit', ...npm.options });
  if (result.status !== 0) stop('the tools could not be installed');
  writeFileSync(stamp, wanted);
}

function lint(): void {
  run('oxlint', ['--type-aware', '--deny-warnings', ...SOURCES]);
}

function checkTypes(): void {
  const result = spawnSync(process.execPath, ['node_modules/typescript/bin/tsc'], { cwd: root, stdio: 'inherit' });
  if (result.status !== 0) stop('the type check failed');
}

function run(tool: string, args: string[]): void {
  const env = { ...process.env, PATH: `${bin}${delimiter}${process.env['PATH']}` };
  const result = spawnSync(join(bin, tool), args, { cwd: root, stdio: 'inherit', env });
  if (result.status !== 0) stop(`${tool} ${args.join(' ')} failed`);
}

/** Runs in a separate process, because it parses YAML with a dependency of the root package. */
function checkManifests(): void {
  const result = spawnSync(process.execPath, ['scripts/manifests.ts'], { cwd: root, stdio: 'inherit' });
  if (result.status !== 0) stop('the manifests of deploy/k8s or deploy/helm are invalid');
}

/** Checks that the committed generated code matches the .proto files. */
function checkGenerated(): void {
  const fresh = mkdtempSync(join(tmpdir(), 'seqsvr-gen-'));
  run('buf', ['generate', '-o', fresh]);
  const committed = join(root, 'src', 'rpc', 'gen');
  const made = join(fresh, 'src', 'rpc', 'gen');
  const names = new Set([...filesBelow(committed), ...filesBelow(made)]);
  const different = [...names].filter((name) => read(join(committed, name)) !== read(join(made, name)));
  rmSync(fresh, { recursive: true });
  if (different.length > 0)
    stop(`src/rpc/gen differs from the .proto files: ${different.join(', ')}; run node scripts/tool.ts proto`);
  console.log(`generated code matches the .proto files (${names.size} files)`);
}

/**
 * Checks the output of `npm pack` with publint and are-the-types-wrong, for every module resolution mode. The rule that
 * CommonJS cannot load an ES module is disabled, because every supported Node version can.
 */
function checkPackage(): void {
  if (!existsSync(join(root, 'dist', 'src', 'client', 'client.d.ts')))
    stop('the package is checked as built: run npm run build first');
  const folder = mkdtempSync(join(tmpdir(), 'seqsvr-pack-'));
  const npm = npmCommand(['pack', '--ignore-scripts', '--silent', '--pack-destination', folder]);
  const packed = spawnSync(npm.command, npm.args, {
    cwd: root,
    stdio: ['ignore', 'ignore', 'inherit'],
    ...npm.options,
  });
  if (packed.status !== 0) stop('npm pack failed');
  const [file = ''] = readdirSync(folder).filter((name) => name.endsWith('.tgz'));
  run('publint', ['run', join(folder, file), '--strict']);
  run('attw', [join(folder, file), '--ignore-rules', 'cjs-resolves-to-esm', '--quiet']);
  rmSync(folder, { recursive: true });
  console.log(`the package is well-formed, and so are its types (${file})`);
}

function filesBelow(folder: string): string[] {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((name) =>
    statSync(join(folder, name)).isFile(),
  );
}

function read(path: string): string | undefined {
  return existsSync(path) ? readFileSync(path, 'utf8') : undefined;
}
