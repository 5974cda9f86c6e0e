import { chmodSync, mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.ts';
import { type DevCluster } from '../harness/cluster/dev-cluster.ts';
import { installInto, type Outcome, run, startCluster, strangerProject } from './project.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** What `npm pack` says of the package. */
export interface Packed {
  /** Absolute. */
  readonly file: string;
  readonly sizeBytes: number;
  readonly unpackedBytes: number;
  readonly paths: readonly string[];
}

/**
 * The package as a stranger has it: packed, installed into an empty project outside the repository, its dev cluster
 * running.
 */
export interface Installation extends DevCluster {
  readonly packed: Packed;
  /** The stranger's project. */
  readonly folder: string;
  /** Runs one program in the project, with the installed commands in its PATH. Never throws for an exit code. */
  run(command: string, args: readonly string[], env?: Readonly<Record<string, string>>): Promise<Outcome>;
}

let made: Promise<Installation> | undefined;
let packed: Promise<Packed> | undefined;

/** Made at the first call and shared by all test files of the run; it ends with the run. */
export function installation(): Promise<Installation> {
  made ??= install();
  return made;
}

/**
 * What `npm pack` makes of the build. Made at the first call and shared. Without its scripts: what is tested is what
 * was built.
 */
export function packedPackage(): Promise<Packed> {
  packed ??= pack(temporaryFolder());
  return packed;
}

async function install(): Promise<Installation> {
  const folder = strangerProject('stranger', { type: 'module' });
  const packed = await packedPackage();
  if (!(await installInto(folder, [packed.file], { scripts: false }))) {
    console.log('      no registry answers: the dependencies are those of the repository');
    await link(packed, folder);
  }
  const cluster = await startCluster(folder, { stores: 1, allocs: 2 });
  return { ...cluster, packed, folder, run: (command, args, env) => run(command, args, { folder, env: env ?? {} }) };
}

async function pack(into: string): Promise<Packed> {
  const { code, out, talk } = await run('npm', ['pack', '--ignore-scripts', '--json', '--pack-destination', into], {
    folder: projectRoot,
  });
  if (code !== 0) throw new Error(`npm pack: ${talk}`);
  // npm 11 prints a list, npm 12 an object with one entry a package.
  const [said] = Object.values<{ filename: string; size: number; unpackedSize: number; files: { path: string }[] }>(
    JSON.parse(out),
  );
  return {
    file: join(into, said!.filename),
    sizeBytes: said!.size,
    unpackedBytes: said!.unpackedSize,
    paths: said!.files.map(({ path }) => path),
  };
}

async function link({ file }: Packed, project: string): Promise<void> {
  const modules = join(project, 'node_modules');
  rmSync(modules, { recursive: true, force: true });
  mkdirSync(join(modules, '.bin'), { recursive: true });
  mkdirSync(join(modules, 'seqsvr'));
  const { code, talk } = await run('tar', ['-xzf', file, '--strip-components=1', '-C', join(modules, 'seqsvr')], {
    folder: project,
  });
  if (code !== 0) throw new Error(`tar: ${talk}`);
  for (const name of readdirSync(join(projectRoot, 'node_modules'))) {
    if (!name.startsWith('.')) symlinkSync(join(projectRoot, 'node_modules', name), join(modules, name));
  }
  for (const name of ['seqsvr', 'seqctl']) {
    chmodSync(join(modules, 'seqsvr', 'bin', name), 0o755);
    symlinkSync(`../seqsvr/bin/${name}`, join(modules, '.bin', name));
  }
}
