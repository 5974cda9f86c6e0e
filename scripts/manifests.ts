// Part of `npm run check`. Renders the kustomize overlays and the Helm chart as TypeScript literals and checks them
// against the Kubernetes API types, which finds unknown, misplaced and mistyped fields. Prints a notice if a tool is
// missing.
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempDisposableSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { root, stop } from './build.ts';

interface Manifest {
  readonly folder: string;
  readonly object: { readonly apiVersion: string; readonly kind: string; readonly metadata: { readonly name: string } };
}

const FOLDERS = ['base', 'overlays/dev', 'overlays/prod', 'overlays/tls', 'overlays/tls-backup'];
/** Together these render every branch of the chart. */
const CHART_VALUES = {
  full:
    'gateway.replicas=2,redis.enabled=true,tls.tokensSecret=tokens,store.spread=required,' +
    'seqctl.mountBackups=true,image.pullPolicy=Always',
  maintenance:
    'tls.mode=secret,store.maintenance=true,store.storage.className=fast,' +
    'store.nodeSelector.disk=ssd,image.pullSecrets[0].name=login',
};
/** Third-party API groups for which the package has no types. */
const FOREIGN = ['monitoring.coreos.com/v1', 'cert-manager.io/v1'];

const objects = [
  ...FOLDERS.map((folder) => ({ folder, tool: 'kubectl', args: ['kustomize', `deploy/k8s/${folder}`] })),
  ...Object.entries(CHART_VALUES).map(([name, values]) => ({
    folder: `helm/${name}`,
    tool: 'helm',
    args: ['template', 'seqsvr', 'deploy/helm/seqsvr', '--set', `clusterId=${'ad'.repeat(16)},${values}`],
  })),
].flatMap(render);
const typed = objects.filter(({ object }) => !FOREIGN.includes(object.apiVersion));
if (typed.length > 0) {
  const refused = compile(typed);
  if (refused !== '') stop(`the types of the Kubernetes API refuse a manifest:\n${refused}`);
  console.log(
    `the manifests match the types of the Kubernetes API (${typed.length} objects; ` +
      `not checked: ${objects.length - typed.length})`,
  );
}

function render({ folder, tool, args }: { folder: string; tool: string; args: string[] }): Manifest[] {
  const { status, stdout, stderr, error } = spawnSync(tool, args, { cwd: root, encoding: 'utf8' });
  if ((error as NodeJS.ErrnoException | undefined)?.code === 'ENOENT') {
    console.log(`${tool} is not installed here, so ${folder} is not checked against the types of the Kubernetes API`);
    return [];
  }
  if (status !== 0) stop(`${tool} ${args.join(' ')} failed: ${stderr}`);
  // In a manifest, null removes a field.
  const reviver = (_key: unknown, value: unknown) => value ?? undefined;
  return parseAllDocuments(stdout).map((document) => ({ folder, object: document.toJS({ reviver }) }));
}

/** Returns the compiler's diagnostics, which are empty on success. */
function compile(objects: readonly Manifest[]): string {
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'seqsvr-manifests-'));
  const work = temporary.path;
  mkdirSync(join(work, 'node_modules'));
  symlinkSync(join(root, 'tools', 'node_modules', 'kubernetes-types'), join(work, 'node_modules', 'kubernetes-types'));
  for (const [at, { folder, object }] of objects.entries()) {
    const path = object.apiVersion.includes('/')
      ? object.apiVersion.replace('.k8s.io', '')
      : `core/${object.apiVersion}`;
    const name = `${folder.replaceAll('/', '-')}-${object.kind}-${object.metadata.name}-${at}.ts`;
    const source =
      `import type { ${object.kind} } from 'kubernetes-types/${path}';\n` +
      `export const manifest: ${object.kind} = ${JSON.stringify(object, null, 2)};\n`;
    writeFileSync(join(work, name), source);
  }
  const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
  const options = {
    noEmit: true,
    strict: true,
    skipLibCheck: true,
    module: 'esnext',
    moduleResolution: 'bundler',
    types: [],
  };
  writeFileSync(join(work, 'tsconfig.json'), JSON.stringify({ compilerOptions: options, include: ['*.ts'] }));
  return spawnSync(process.execPath, [compiler, '-p', work], { encoding: 'utf8' }).stdout;
}
