import { execFile } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { type DevCluster, startDevCluster } from '../harness/cluster/dev-cluster.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** One command may take so long: an installation from a registry that is slow. */
const COMMAND_LIMIT_MS = 120_000;
/** npm's own words for a registry that cannot be reached. */
const NO_REGISTRY = /ENOTFOUND|EAI_AGAIN|ETIMEDOUT|ECONNREFUSED|ECONNRESET|ENETUNREACH|ENOTCACHED/;

export interface Outcome {
  readonly code: number;
  readonly out: string;
  readonly talk: string;
}

const endings: (() => Promise<void> | void)[] = [];

after(async function () {
  // Each may remove a whole installation.
  this.timeout((1 + endings.length) * COMMAND_LIMIT_MS);
  for (const end of endings.reverse()) await end();
});

/** Does this after all tests, and before what was asked for earlier. */
export function atEnd(end: () => Promise<void> | void): void {
  endings.push(end);
}

/** A temporary folder with a package.json, as `npm init` leaves it. */
export function strangerProject(name: string, { type }: { readonly type: 'module' | 'commonjs' }): string {
  const folder = temporaryFolder();
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ name, private: true, type }));
  return folder;
}

/**
 * `npm install` of these packages, from the registry that this machine's npm has. False: none answers. Throws for every
 * other failure. Without install scripts unless `scripts` says so.
 */
export async function installInto(
  folder: string,
  packages: readonly string[],
  { scripts }: { readonly scripts: boolean },
): Promise<boolean> {
  const flags = ['--prefer-offline', '--no-audit', '--no-fund', '--loglevel=error', '--fetch-retries=1'];
  // npm 12 takes no git address without --allow-git.
  const args = ['install', ...flags, '--allow-git=root', ...(scripts ? [] : ['--ignore-scripts']), ...packages];
  const { code, out, talk } = await run('npm', args, { folder });
  if (code === 0) return true;
  if (!NO_REGISTRY.test(talk + out)) throw new Error(`npm install: ${talk}${out}`);
  return false;
}

/** Runs one program in a project, with the installed commands in its PATH. Never throws for an exit code. */
export function run(
  command: string,
  args: readonly string[],
  at: { readonly folder: string; readonly env?: Readonly<Record<string, string>> },
): Promise<Outcome> {
  const options = {
    cwd: at.folder,
    env: { ...environment(at.folder), ...at.env },
    timeout: COMMAND_LIMIT_MS,
    maxBuffer: 16 * 2 ** 20,
  };
  return new Promise((done) => {
    const child = execFile(command, args, options, (error, out, talk) =>
      done({
        code: child.exitCode ?? -1,
        out,
        talk: child.exitCode === null ? `${talk}${error?.message ?? ''}` : talk,
      }),
    );
    child.stdin?.end();
  });
}

/** Without what an `npm test` tells its children of this repository. */
export function environment(project: string): Record<string, string> {
  const own = Object.entries(process.env).filter(
    ([name]) => !/^npm_(package|lifecycle)_|^npm_config_local_prefix$|^SEQSVR_/.test(name),
  );
  const bin = join(project, 'node_modules', '.bin');
  const path = existsSync(bin) ? `${bin}${delimiter}${process.env['PATH']}` : `${process.env['PATH']}`;
  return { ...(Object.fromEntries(own) as Record<string, string>), PATH: path };
}

/** Runs `npx seqsvr dev` in the project, as README says it, until the end of the run. */
export async function startCluster(
  project: string,
  { stores, allocs }: { readonly stores: number; readonly allocs: number },
  command: readonly [string, ...string[]] = ['npx', 'seqsvr', 'dev'],
): Promise<DevCluster> {
  const cluster = await startDevCluster({
    launcher: { command, cwd: project, env: environment(project) },
    folder: 'data',
    flags: ['--stores', String(stores), '--allocs', String(allocs)],
  });
  atEnd(() => cluster.stop());
  return cluster;
}
