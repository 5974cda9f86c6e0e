import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.ts';
import { DEBIAN_ROOT } from './debian-root.ts';
import { COMMAND_OPTIONS, Guest } from './guest.ts';
import type { Site } from './site.ts';

/** The settings of a built image, under Docker's names, and the directory with its files. */
export interface Image {
  readonly root: string;
  readonly User: string;
  readonly Env: readonly string[];
  readonly Entrypoint: readonly string[];
  readonly Cmd: readonly string[];
  readonly Healthcheck: { readonly Test: readonly string[] };
}

export interface ContainerOptions {
  /** The last number of its address, from 1 to 9. */
  readonly number: number;
  /** An empty list means the image's default. */
  readonly command: readonly string[];
  /** Pairs of paths, as FROM:TO. */
  readonly binds: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  /** UID or UID:GID. Root keeps the capabilities for files that Docker gives it. */
  readonly user?: string;
}

/**
 * Runs an image as process 1 with its own user, environment and entrypoint, on a read-only root and without
 * capabilities. This is not a container engine: it has no seccomp profile, resource limits or published ports.
 */
export class Container extends Guest {
  readonly #asUser: readonly string[];

  constructor(site: Site, image: Image, { number, command, binds, environment, user = image.User }: ContainerOptions) {
    const [uid, gid = '0'] = user.split(':');
    const rights = `--reuid ${uid} --regid ${gid} --clear-groups --no-new-privs --pdeathsig keep`;
    const capabilities = ['--bounding-set', uid === '0' ? '-all,+chown,+dac_override,+fowner' : '-all'];
    const variables = Object.entries(environment ?? {}).map((pair) => pair.join('='));
    const asUser = ['setpriv', ...rights.split(' '), ...capabilities, 'env', '-i', ...image.Env, ...variables];
    const program = [...asUser, ...image.Entrypoint, ...(command.length > 0 ? command : image.Cmd)];
    super({
      networkPid: site.pid,
      command: ['run-container.sh', image.root, String(number), binds.join(' '), ...program],
      killSignal: 'SIGKILL',
    });
    this.#asUser = asUser;
  }

  /** Like `docker exec`. The words of the command are separated by spaces. */
  exec(command: string): string {
    return this.enter([...this.#asUser, ...command.split(' ')]);
  }

  signal(name: NodeJS.Signals): void {
    process.kill(Number(this.pid), name);
  }
}

/** Builds the Dockerfile, and leaves the image's files below `folder`. */
export function buildImage(folder: string): Image {
  const root = join(folder, 'image');
  return { ...JSON.parse(build({ checkout: projectRoot, target: root })).Docker.config, root };
}

/** Builds a checkout's Dockerfile as the image `seqsvr`, into a .tar file for `docker load`. */
export function buildArchive({ checkout, file }: { readonly checkout: string; readonly file: string }): void {
  build({ checkout, target: file });
}

function build({ checkout, target }: { readonly checkout: string; readonly target: string }): string {
  const args = ['--mount', 'sh', join(projectRoot, 'test/machines/build-image.sh'), DEBIAN_ROOT, target];
  return execFileSync('unshare', args, { ...COMMAND_OPTIONS, cwd: checkout });
}
