import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Context } from 'mocha';
import { need } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';

/** All clones share it. It is outside the project because a root has devices and absolute links. */
const CACHE = '/var/cache/seqsvr-tests';
const TOOLS = 'debootstrap micromamba systemd-nspawn ssh curl ip unshare nsenter setpriv'.split(' ');

/** The files of an empty machine, which are also the base of the image. */
export const DEBIAN_ROOT = folderOf('make-root.sh');

/** Creates DEBIAN_ROOT on first use, which takes minutes. Skips the tests if this host cannot run machines. */
export function needDebianRoot(context: Context): void {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) skip(context, 'machines need root on Linux');
  for (const tool of TOOLS) need(context, tool);
  const trial = spawnSync('unshare', ['--mount', '--net', 'findmnt', '--types', 'cgroup2', '--options', 'rw']);
  if (trial.status !== 0) skip(context, 'machines need cgroup v2 and the right to create namespaces');
  makeOnce('make-root.sh');
}

/** Lets a script of this folder fill its directory in the cache, and returns that directory. */
export function makeOnce(script: string): string {
  mkdirSync(CACHE, { recursive: true, mode: 0o700 });
  execFileSync('flock', [CACHE, 'unshare', '--mount', 'sh', pathOf(script), folderOf(script)], { stdio: 'pipe' });
  return folderOf(script);
}

function folderOf(script: string): string {
  const text = readFileSync(pathOf(script));
  return join(CACHE, createHash('sha256').update(text).digest('hex').slice(0, 12));
}

function pathOf(script: string): string {
  return join(projectRoot, 'test/machines', script);
}
