import { createHash } from 'node:crypto';
import { join, sep } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { unpackTar } from 'modern-tar';
import { messageOf, SeqError } from '../../base/errors.ts';
import { readSmallFile } from '../../base/text-file.ts';
import type { TlsFiles } from '../../config/tls.ts';
import { splitAddress } from '../../model/address.ts';

/** Where a release keeps its units and install scripts. */
const SYSTEMD = 'deploy/systemd/';
/** A release unpacks to a tenth of this. */
const UNPACKED_BYTES_MAX = 512 * 2 ** 20;
const ARCHIVE_BYTES_MAX = 128 * 2 ** 20;

/** A file to be written. Its path is relative to a directory that the context names. */
export interface NewFile {
  readonly path: string;
  readonly content: string | Uint8Array;
  readonly mode: number;
}

export interface BundledNode {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  /** The advertised address. */
  readonly address: string;
  /** The config file. */
  readonly text: string;
  /** The paths of its TLS files on its machine, or `undefined` without TLS. */
  readonly tls: TlsFiles | undefined;
  /** Its token file, if the bundle supplies one. */
  readonly tokens?: readonly NewFile[];
}

/** Everything that one machine needs. deploy/systemd/install-bundle.sh installs it. */
export interface HostBundle {
  /** The host, in a form that scp accepts as the name of a directory. */
  readonly name: string;
  readonly files: readonly NewFile[];
}

interface BundleOptions {
  /** One service runs both nodes of a host. */
  readonly isCombined?: boolean;
  /** The cluster id of a `serve` node. The bundle then installs only over that node's data. */
  readonly adopt?: string | undefined;
  /** The cluster of the nodes. Their backups accept no other, whoever gets the address of a replaced store. */
  readonly clusterId?: string;
  /** The stores of the cluster that the nodes join. */
  readonly members?: readonly { readonly address: string }[];
  /** The installer must be able to place restored data. */
  readonly isRestored?: boolean;
}

/**
 * Groups the nodes by host, and gives each host the release, its configs, its units and the directories of
 * `certificates` that are named after its nodes. Throws INVALID_ARGUMENT if `releaseFile` is no release, or if a host
 * has two nodes of one role.
 */
export async function hostBundles(
  releaseFile: string,
  nodes: readonly BundledNode[],
  certificates: readonly NewFile[],
  { isCombined = false, adopt, clusterId, members = [], isRestored = false }: BundleOptions,
): Promise<HostBundle[]> {
  const { archive, systemdFile } = await readRelease(releaseFile);
  if (isRestored && !Buffer.from(systemdFile('install-bundle.sh')).includes('restore-'))
    throw new SeqError('INVALID_ARGUMENT', `--release must have an installer that can restore, got '${releaseFile}'`);
  const shared = [
    { path: 'install.sh', content: systemdFile('install-bundle.sh'), mode: 0o755 },
    { path: 'release.tgz', content: archive, mode: 0o644 },
    {
      path: 'release.tgz.sha256',
      content: `${createHash('sha256').update(archive).digest('hex')}  release.tgz\n`,
      mode: 0o644,
    },
    ...(adopt === undefined ? [] : [{ path: 'adopt', content: `${adopt}\n`, mode: 0o644 }]),
  ];
  const stores = [...nodes.filter(({ role }) => role === 'store'), ...members].map(({ address }) => address);
  return [...new Set(nodes.map(hostOf))].map((host) => {
    const own = nodes.filter((node) => hostOf(node) === host);
    requireOnePerRole(host, own);
    const store = own.find(({ role }) => role === 'store');
    const units = isCombined ? ['seqsvr.service'] : own.map(({ role }) => `seqsvr-${role}.service`);
    if (store !== undefined) units.push('seqsvr-backup.service');
    const ownCertificates = certificates.filter(({ path }) => own.some(({ name }) => path.startsWith(name + sep)));
    const files = [
      ...shared,
      ...own.map(({ role, text }) => ({ path: join('etc', `${role}.yaml`), content: text, mode: 0o640 })),
      ...(store === undefined
        ? []
        : [
            { path: join('etc', 'environment'), content: backupEnvironment(store, { stores, clusterId }), mode: 0o644 },
          ]),
      ...ownCertificates.map((file) => ({ ...file, path: join('etc', 'tls', file.path) })),
      ...new Map(own.flatMap(({ tokens = [] }) => tokens).map((file) => [file.path, file])).values(),
      ...units.map((unit) => ({ path: join('units', unit), content: systemdFile(unit), mode: 0o644 })),
    ];
    return { name: host, files };
  });
}

/** The units and the script come from the release itself, so that they fit its version. */
async function readRelease(
  file: string,
): Promise<{ readonly archive: Uint8Array; readonly systemdFile: (name: string) => Uint8Array }> {
  const notARelease = (why: string, cause?: unknown): SeqError =>
    new SeqError(
      'INVALID_ARGUMENT',
      `--release must be a seqsvr-server-VERSION.tgz (docs/operations/services.md), got '${file}': ${why}`,
      { cause },
    );
  let archive: Uint8Array;
  let entries: Awaited<ReturnType<typeof unpackTar>>;
  try {
    archive = readSmallFile(file, ARCHIVE_BYTES_MAX);
    const filter = ({ name }: { readonly name: string }): boolean => name === 'SHA256SUMS' || name.startsWith(SYSTEMD);
    entries = await unpackTar(gunzipSync(archive, { maxOutputLength: UNPACKED_BYTES_MAX }), { strip: 1, filter });
  } catch (cause) {
    throw notARelease(messageOf(cause), cause);
  }
  const contentOf = (path: string): Uint8Array => {
    const content = entries.find(({ header }) => header.name === path)?.data;
    if (content === undefined) throw notARelease(`it has no ${path}`);
    return content;
  };
  // The npm package has the units too, but no dependencies and no checksums.
  contentOf('SHA256SUMS');
  return { archive, systemdFile: (name) => contentOf(SYSTEMD + name) };
}

/** The name of the bundle that holds a node. */
export function hostOf({ address }: Pick<BundledNode, 'address'>): string {
  const { host } = splitAddress(address);
  return host.toLowerCase().replaceAll(/[[\]]/g, '').replaceAll(':', '_');
}

function requireOnePerRole(host: string, nodes: readonly BundledNode[]): void {
  if (new Set(nodes.map(({ role }) => role)).size === nodes.length) return;
  const names = nodes.map(({ name }) => name).join(', ');
  throw new SeqError(
    'INVALID_ARGUMENT',
    'with --release a host must run at most one store and one AllocSvr, ' +
      `but ${host} has ${names}; an AllocSvr uses more cores with 'workers'`,
  );
}

/** The backups use the store's certificate, so that no machine holds an admin key. */
function backupEnvironment(
  { tls }: BundledNode,
  { stores, clusterId }: { readonly stores: readonly string[]; readonly clusterId: string | undefined },
): string {
  const credentials =
    tls === undefined ? [] : [`SEQSVR_CA=${tls.ca}`, `SEQSVR_CERT=${tls.cert}`, `SEQSVR_KEY=${tls.key}`];
  return [
    '# How seqsvr-backup.service reaches the stores.',
    `SEQSVR_ENDPOINTS=${[...new Set(stores)].join(',')}`,
    ...(clusterId === undefined ? [] : [`SEQSVR_CLUSTER_ID=${clusterId}`]),
    ...credentials,
    '',
  ].join('\n');
}
