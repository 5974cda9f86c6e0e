import { type ChildProcess, spawn, type StdioOptions } from 'node:child_process';
import { existsSync, mkdirSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type Api, keyOf } from './api.ts';
import { type Link, NODE_ADDRESS } from './network.ts';
import type { Container, Pod, Variable } from './objects.ts';
import type { Volumes } from './volumes.ts';

/** As in deploy/docker/Dockerfile. */
const IMAGE = { entrypoint: ['node', '/opt/seqsvr/dist/src/cli/main.js'], user: 65532, home: '/opt/seqsvr' };
const SYSTEM_FOLDERS = ['/usr', '/bin', '/lib', '/lib64', '/etc/alternatives', '/proc', '/dev'].filter((folder) =>
  existsSync(folder),
);
const ENTER = 'mount --all --fstab "$0.fstab"; echo "$1" > /proc/sys/kernel/hostname; shift; exec chroot "$@"';

export interface Host {
  readonly api: Api;
  readonly volumes: Volumes;
  readonly folder: string;
  /** The built checkout that stands in for an image. */
  readonly checkoutOf: (image: string) => string;
}

/**
 * The surroundings of one container: its pod's network, a read-only root with its mounts, its user and its environment.
 */
export class Sandbox {
  /** The container's own command line. */
  readonly command: readonly string[];
  readonly #prefix: readonly string[];

  constructor(host: Host, pod: Pod, container: Container, link: Link) {
    const { metadata, spec } = pod;
    const root = join(host.folder, `${metadata.uid}-${container.name}`);
    const hostname = spec.hostname ?? metadata.name;
    const searches = [
      `${metadata.namespace}.svc.cluster.local`,
      'svc.cluster.local',
      'cluster.local',
      ...(spec.dnsConfig?.searches ?? []),
    ];
    mkdirSync(join(root, 'etc'), { recursive: true });
    writeFileSync(
      join(root, 'etc/resolv.conf'),
      `nameserver ${NODE_ADDRESS}\nsearch ${searches.join(' ')}\noptions ndots:5\n`,
    );
    const ownName = spec.subdomain === undefined ? '' : `${hostname}.${spec.subdomain}.${searches[0]} `;
    writeFileSync(join(root, 'etc/hosts'), `127.0.0.1 localhost\n${link.address} ${ownName}${hostname}\n`);
    const mounts = [
      ...SYSTEM_FOLDERS.map((folder) => bind(root, { source: folder, target: folder, readOnly: true })),
      bind(root, { source: process.execPath, target: '/opt/node/node', readOnly: true }),
      bind(root, { source: host.checkoutOf(container.image), target: IMAGE.home, readOnly: true }),
      ...(container.volumeMounts ?? []).map(({ name, mountPath, subPath = '', readOnly = false }) => {
        const volume = spec.volumes!.find((each) => each.name === name)!;
        return bind(root, { source: join(host.volumes.folderOf(pod, volume), subPath), target: mountPath, readOnly });
      }),
    ];
    writeFileSync(`${root}.fstab`, mounts.join(''));

    const env = new Map([
      ['PATH', `/opt/node:${IMAGE.home}/bin:/usr/bin:/bin`],
      ['HOME', '/'],
      ['HOSTNAME', hostname],
      ['KUBERNETES_SERVICE_HOST', NODE_ADDRESS],
      ['NODE_ENV', 'production'],
    ]);
    const expand = (text: string): string =>
      text.replaceAll(/\$\$|\$\((\w+)\)/g, (all, name = '') => (all === '$$' ? '$' : (env.get(name) ?? all)));
    for (const variable of container.env ?? [])
      env.set(
        variable.name,
        variable.valueFrom === undefined ? expand(variable.value ?? '') : lookUp(host.api, pod, link, variable),
      );
    this.command = [...(container.command ?? IMAGE.entrypoint), ...(container.args ?? [])].map(expand);

    const {
      runAsUser = IMAGE.user,
      runAsGroup = IMAGE.user,
      fsGroup = runAsGroup,
    } = { ...spec.securityContext, ...container.securityContext };
    const namespaces = [
      `--net=/run/netns/${link.name}`,
      'unshare',
      '--mount',
      '--uts',
      'sh',
      '-ec',
      ENTER,
      root,
      hostname,
    ];
    const identity = [`--userspec=${runAsUser}:${runAsGroup}`, `--groups=${fsGroup}`];
    const variables = [...env].map(([name, value]) => `${name}=${value}`);
    this.#prefix = [
      ...namespaces,
      ...identity,
      root,
      '/usr/bin/env',
      '-i',
      `--chdir=${container.workingDir ?? '/'}`,
      ...variables,
    ];
  }

  /** Starts a process in the container, as the leader of a process group. Its mounts are its own, and end with it. */
  spawn(command: readonly string[], stdio: StdioOptions): ChildProcess {
    return spawn('nsenter', [...this.#prefix, ...command], { stdio, detached: true });
  }
}

/** Creates the mount point, and returns the line for an fstab file. */
function bind(
  root: string,
  { source, target, readOnly }: { source: string; target: string; readOnly: boolean },
): string {
  const point = join(root, target);
  mkdirSync(dirname(point), { recursive: true });
  if (statSync(source).isDirectory()) mkdirSync(point, { recursive: true });
  else writeFileSync(point, '');
  return `${source.replaceAll(' ', String.raw`\040`)} ${point} none rbind${readOnly ? ',ro' : ''} 0 0\n`;
}

function lookUp(api: Api, { metadata, spec }: Pod, link: Link, variable: Variable): string {
  const { fieldRef, configMapKeyRef, secretKeyRef } = variable.valueFrom ?? {};
  const fields = new Map([
    ['metadata.name', metadata.name],
    ['metadata.namespace', metadata.namespace],
    ['spec.nodeName', spec.nodeName],
    ['status.podIP', link.address],
    ...Object.entries(metadata.labels ?? {}).map(([key, value]) => [`metadata.labels['${key}']`, value] as const),
  ]);
  if (fieldRef !== undefined) return fields.get(fieldRef.fieldPath) ?? '';
  const reference = configMapKeyRef ?? secretKeyRef;
  const objects = secretKeyRef === undefined ? api.configMaps : api.secrets;
  const value =
    reference === undefined ? undefined : objects.get(keyOf(metadata.namespace, reference.name))?.data?.[reference.key];
  if (value === undefined) throw new Error(`the kubelet stand-in has no value for ${JSON.stringify(variable)}`);
  return secretKeyRef === undefined ? value : Buffer.from(value, 'base64').toString();
}
