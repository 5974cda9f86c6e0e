import { parse } from 'yaml';
import { invalid, optional, SeqError } from '../../base/errors.ts';
import { parseConfig, type StoreConfig } from '../../config/config.ts';
import type { TlsFiles } from '../../config/tls.ts';
import { isLoopback } from '../../model/address.ts';
import type { Geometry } from '../../model/geometry.ts';
import type { StoreMember } from '../../rpc/gen/seqsvr/v1/admin.ts';
import {
  annotated,
  callerPortsFor,
  claimAdminAddress,
  DATA_ROOT,
  listenFor,
  type NamedAddress,
  peerAddressFor,
  requireValid,
  TLS_ROOT,
  tlsFilesOf,
} from './configs.ts';

/** The store for which a config is written. Absent values come from the template, the member list or the defaults. */
export interface JoiningStore {
  readonly name: string;
  readonly address?: string | undefined;
  readonly peerAddress?: string | undefined;
  readonly dataDir?: string | undefined;
  /** The config file of any store of the cluster. */
  readonly template?: { readonly file: string; readonly text: string } | undefined;
}

/** What a joining store must know about its cluster. */
export interface JoinedCluster {
  readonly clusterId: string;
  readonly geometry: Geometry;
  readonly members: readonly Pick<StoreMember, 'id' | 'name' | 'address' | 'peerAddress'>[];
  readonly hasTls: boolean;
  /** The stores get their data from a restore, so each is among its own `members`. */
  readonly isRestored?: boolean;
}

/** Renders the config of a joining store and validates it as the store would. Throws INVALID_ARGUMENT. */
export function joiningConfig(store: JoiningStore, cluster: JoinedCluster): string {
  const { name, template } = store;
  const { clusterId, geometry } = cluster;
  const model = template && storeConfigOf(template);
  if (model !== undefined && model.cluster !== clusterId)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--from must be a config of cluster ${clusterId}, got one of ${model.cluster}`,
    );
  const addresses = addressesOf(store, cluster, model?.name === name ? model : undefined);
  const isLocal = isLoopback(addresses.listen) && isLoopback(addresses.peerListen);
  const text = annotated('store', {
    ...(template === undefined ? {} : (parse(template.text, { intAsBigInt: true }) as object)),
    role: 'store',
    name,
    cluster: clusterId,
    nodeId: undefined,
    join: true,
    ...addresses,
    ...(model === undefined ? defaultPaths(name, cluster) : renamedPaths(model, name)),
    ...optional('dataDir', store.dataDir),
    ...(cluster.hasTls || isLocal ? {} : { insecure: true }),
    geometry: {
      firstUid: String(geometry.firstUid),
      lastUid: String(geometry.lastUid),
      uidsPerSection: geometry.uidsPerSection,
    },
    members: cluster.members
      .filter((member) => cluster.isRestored === true || member.name !== name)
      .map((member) => ({
        id: member.id,
        name: member.name,
        peerAddress: member.peerAddress,
        address: member.address,
      })),
  });
  requireValid({ name, text });
  return text;
}

/** Renders the config of a joining machine's AllocSvr from that of another. Throws INVALID_ARGUMENT. */
export function joiningAllocConfig(
  { name, address, template }: NamedAddress & { readonly template: { readonly text: string } },
  { members, hasTls }: JoinedCluster,
): string {
  const model = parse(template.text, { intAsBigInt: true }) as { readonly tls?: object; readonly adminListen?: string };
  const text = annotated('alloc', {
    ...model,
    // Machines can all use the same ports, but nodes on loopback addresses need their own.
    ...(isLoopback(address) ? callerPortsFor(address) : {}),
    name,
    dataDir: `${DATA_ROOT}/${name}`,
    listen: listenFor(address),
    adminListen: model.adminListen && listenFor(claimAdminAddress(address, new Set())),
    advertise: address,
    stores: members.map((member) => member.address),
    // A process with both roles has no workers.
    workers: undefined,
    tls: hasTls ? { ...model.tls, ...tlsFilesOf({ name, role: 'alloc' }, TLS_ROOT) } : undefined,
  });
  requireValid({ name, text });
  return text;
}

export function storeConfigOf({ file, text }: { readonly file: string; readonly text: string }): StoreConfig {
  const config = parseConfig(text, file);
  if (config.role !== 'store')
    throw invalid(
      `${file} must be the config of a store, got that of ${config.role === 'alloc' ? 'an AllocSvr' : 'a gateway'}`,
    );
  return config;
}

type Addresses = Pick<StoreConfig, 'listen' | 'peerListen' | 'advertise' | 'peerAdvertise' | 'adminListen'>;

/**
 * `own` is the store's previous config. A store that has not moved keeps its listen addresses, which may be forwarded.
 */
function addressesOf(store: JoiningStore, { members }: JoinedCluster, own: StoreConfig | undefined): Addresses {
  const before =
    members.find(({ name }) => name === store.name) ??
    (own && { address: own.advertise, peerAddress: own.peerAdvertise });
  const advertise = store.address ?? before?.address;
  if (advertise === undefined)
    throw new SeqError('INVALID_ARGUMENT', `unknown member ${store.name}, so give the new store's ADDR as host:port`);
  const peerAdvertise =
    store.peerAddress ?? (before?.address === advertise ? before.peerAddress : peerAddressFor(advertise));
  if (own?.advertise === advertise && own.peerAdvertise === peerAdvertise)
    return { advertise, peerAdvertise, listen: own.listen, peerListen: own.peerListen, adminListen: own.adminListen };
  const taken = new Set([
    advertise,
    peerAdvertise,
    ...members.flatMap(({ address, peerAddress }) => [address, peerAddress]),
  ]);
  const adminListen = listenFor(claimAdminAddress(advertise, taken));
  return { advertise, peerAdvertise, listen: listenFor(advertise), peerListen: listenFor(peerAdvertise), adminListen };
}

function defaultPaths(name: string, { hasTls }: JoinedCluster): object {
  return { dataDir: `${DATA_ROOT}/${name}`, tls: hasTls ? tlsFilesOf({ name, role: 'store' }, TLS_ROOT) : undefined };
}

/** Returns the template's paths, with the new name for each directory and file that is named after its store. */
function renamedPaths({ name: oldName, dataDir, tls }: StoreConfig, name: string): object {
  const rename = (path: string): string =>
    path
      .split(/([/\\])/)
      .map((part) => (part === oldName || part.startsWith(`${oldName}.`) ? name + part.slice(oldName.length) : part))
      .join('');
  const renameFiles = ({ ca, cert, key }: TlsFiles): TlsFiles => ({
    ca: rename(ca),
    cert: rename(cert),
    key: rename(key),
  });
  return {
    dataDir: rename(dataDir),
    tls: tls && { ...tls, ...renameFiles(tls), peer: tls.peer && renameFiles(tls.peer) },
  };
}
