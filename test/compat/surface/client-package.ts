import { execFile } from 'node:child_process';
import { globSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);

/** The fields of a package.json that its users depend on. */
export interface Manifest {
  readonly name: string;
  readonly version: string;
  readonly type: string;
  readonly main: string;
  readonly types: string;
  readonly exports: Readonly<Record<string, string | Readonly<Record<string, string>>>>;
  readonly dependencies: Readonly<Record<string, string>>;
}

export function manifestOf(root: string): Manifest {
  return JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as Manifest;
}

/**
 * Packs `seqsvr-client` in the checkout at `root` and unpacks it into the new folder `into`. It gets only the
 * dependencies that it declares, as links into that checkout.
 */
export async function installClientPackage(root: string, into: string): Promise<void> {
  mkdirSync(into);
  // The npm script of a release would build it again.
  const [script = ''] = globSync(join(root, 'scripts', 'pack-client.*'));
  await run(process.execPath, [script, into]);
  const archive = join(into, `seqsvr-client-${manifestOf(root).version}.tgz`);
  await run('tar', ['-xzf', archive, '--strip-components=1', '-C', into]);
  rmSync(archive);
  for (const name of Object.keys(manifestOf(into).dependencies)) {
    const link = join(into, 'node_modules', name);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(join(root, 'node_modules', name), link);
  }
}
