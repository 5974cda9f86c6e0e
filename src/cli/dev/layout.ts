import { stringify } from 'yaml';
import { invalid, SeqError, show } from '../../base/errors.ts';
import type { NodeSpec } from '../../daemon/supervisor.ts';
import { DEFAULT_GEOMETRY } from '../../model/geometry.ts';

/** The listener name of the proxy in front of the HTTP ports. */
export const HTTP_PROXY = 'http';
/** How far the HTTP port lies above the cluster's port. */
export const HTTP_PROXY_OFFSET = 10;
/** The listener name of the supervisor's console. */
export const CONSOLE = 'console';
export const CONSOLE_OFFSET = 9;
/** The listener name of the supervisor's gateway for Redis' protocol. */
export const REDIS = 'redis';
/** How far the Redis port lies above the cluster's port. */
export const REDIS_OFFSET = 8;
export const DEFAULT_STORES = 3;
export const DEFAULT_ALLOCS = 3;
const ALLOCS_MAX = 16;
/** How many further ports to scan if neither the previous nor the default port is free. */
const PORTS_TRIED_MAX = 500;
/** The start of the kernel's ephemeral range. A client that dials such a port could connect to itself. */
const EPHEMERAL_PORTS_FROM = 32_768;
const HOST = '127.0.0.1';

/** The content of cluster.json in the data directory. */
export interface ClusterRecord {
  readonly version: 1;
  /** 32 hex digits. */
  readonly clusterId: string;
  readonly stores: number;
  readonly geometry: { readonly firstUid: string; readonly lastUid: string; readonly uidsPerSection: number };
  /** The ports used at the last start, by listener name. */
  readonly ports: Readonly<Record<string, number>>;
}

/** A listener and its candidate ports, in order of preference. */
export interface PortCandidates {
  readonly listener: string;
  readonly candidates: readonly number[];
}

/** Returns the record of a new cluster. Throws INVALID_ARGUMENT unless `stores` is 1, 3 or 5. */
export function newRecord(options: { readonly clusterId: string; readonly stores: number }): ClusterRecord {
  if (![1, 3, 5].includes(options.stores)) throw invalid(`--stores must be 1, 3 or 5, got ${show(options.stores)}`);
  const { firstUid, lastUid, uidsPerSection } = DEFAULT_GEOMETRY;
  return {
    version: 1,
    clusterId: options.clusterId,
    stores: options.stores,
    geometry: { firstUid: firstUid.toString(), lastUid: lastUid.toString(), uidsPerSection },
    ports: {},
  };
}

/** Parses cluster.json. Throws INVALID_ARGUMENT if the file is corrupt or has another format. */
export function parseRecord(text: string, file: string): ClusterRecord {
  let record: Partial<ClusterRecord> | null;
  try {
    record = JSON.parse(text) as Partial<ClusterRecord> | null;
  } catch (cause) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${file} is damaged: it is not JSON; move the data folder away, or restore the file`,
      { cause },
    );
  }
  const isValid =
    record?.version === 1 &&
    /^[0-9a-f]{32}$/.test(record.clusterId ?? '') &&
    record.stores !== undefined &&
    record.geometry !== undefined;
  if (!isValid) throw invalid(`${file} is not the cluster.json of a seqsvr dev cluster of this version`);
  return { ...(record as ClusterRecord), ports: record?.ports ?? {} };
}

/** Throws INVALID_ARGUMENT if the cluster was created with a different number of stores than requested. */
export function checkStores(record: ClusterRecord, requested: number | undefined): void {
  if (requested === undefined || requested === record.stores) return;
  throw invalid(
    `this data was made with --stores ${record.stores} and a restart ` +
      `cannot change the Raft membership, got --stores ${requested}; ` +
      `start with --stores ${record.stores}, or use another folder (--data DIR)`,
  );
}

/** Throws INVALID_ARGUMENT unless `port` is in [0, 65535]. */
export function checkPort(port: number): void {
  if (!Number.isInteger(port) || port < 0 || port > 65_535)
    throw invalid(`--port must be a whole number in [0, 65535], got ${show(port)}`);
}

/** Lists the processes of the cluster, stores first. Throws INVALID_ARGUMENT if `allocs` is out of range. */
export function layOut(options: { readonly stores: number; readonly allocs: number }): readonly NodeSpec[] {
  const { stores, allocs } = options;
  if (!Number.isInteger(allocs) || allocs < 1 || allocs > ALLOCS_MAX) {
    throw invalid(`--allocs must be a whole number in [1, ${ALLOCS_MAX}], got ${show(allocs)}`);
  }
  return [...nodesOf('store', stores), ...nodesOf('alloc', allocs)];
}

/** Lists the candidates of each listener: its previous port, its default offset from `basePort`, then any port. */
export function portCandidatesOf(
  nodes: readonly NodeSpec[],
  options: { readonly ports: ClusterRecord['ports']; readonly basePort: number },
): PortCandidates[] {
  const own = [
    { listener: HTTP_PROXY, offset: HTTP_PROXY_OFFSET },
    { listener: CONSOLE, offset: CONSOLE_OFFSET },
    { listener: REDIS, offset: REDIS_OFFSET },
  ];
  return [...nodes.flatMap(listenersOf), ...own].map(({ listener, offset }) => {
    const previous = options.ports[listener];
    const scanned = Array.from({ length: PORTS_TRIED_MAX }, (_, index) => options.basePort + 100 + index);
    const defaults = [options.basePort + offset, ...scanned].filter((port) => port < EPHEMERAL_PORTS_FROM);
    // Port 0, which lets the kernel choose, is the last resort.
    return { listener, candidates: [...(previous === undefined ? [] : [previous]), ...defaults, 0] };
  });
}

/** Returns the config file of one node as YAML. `ports` must include every listener of `nodes`. */
export function configOf(
  node: NodeSpec,
  cluster: {
    readonly record: ClusterRecord;
    readonly nodes: readonly NodeSpec[];
    readonly ports: ClusterRecord['ports'];
    readonly dataDir: string;
  },
): string {
  const addressOf = (listener: string): string => `${HOST}:${cluster.ports[listener]}`;
  const stores = cluster.nodes.filter(({ role }) => role === 'store');
  const listen = addressOf(node.name);
  // Any port will do, because nodes report their admin ports to the console and to seqctl.
  const adminListen = `${HOST}:0`;
  const config =
    node.role === 'alloc'
      ? {
          role: 'alloc',
          name: node.name,
          listen,
          adminListen,
          httpListen: addressOf(httpListenerOf(node.name)),
          dataDir: cluster.dataDir,
          stores: stores.map(({ name }) => addressOf(name)),
        }
      : {
          role: 'store',
          name: node.name,
          cluster: cluster.record.clusterId,
          nodeId: node.id,
          dataDir: cluster.dataDir,
          listen,
          adminListen,
          peerListen: addressOf(peerListenerOf(node)),
          members: stores.map((store) => ({
            id: store.id,
            name: store.name,
            peerAddress: addressOf(peerListenerOf(store)),
            address: addressOf(store.name),
          })),
          geometry: cluster.record.geometry,
          jumpRate: 0,
          awaitAllocs: cluster.nodes.length - stores.length,
        };
  return `# Written by seqsvr dev at each start; edits are overwritten.\n${stringify(config)}`;
}

function nodesOf(role: NodeSpec['role'], count: number): NodeSpec[] {
  return Array.from({ length: count }, (_, index) => ({ name: `${role}-${index + 1}`, role, id: index + 1 }));
}

/**
 * Port offsets from the gRPC proxy start at 1 for stores, 11 for peers, 21 for AllocSvrs and 41 for their HTTP ports.
 */
function listenersOf(node: NodeSpec): { readonly listener: string; readonly offset: number }[] {
  if (node.role === 'alloc') {
    return [
      { listener: node.name, offset: 20 + node.id },
      { listener: httpListenerOf(node.name), offset: 40 + node.id },
    ];
  }
  return [
    { listener: node.name, offset: node.id },
    { listener: peerListenerOf(node), offset: 10 + node.id },
  ];
}

export function httpListenerOf(alloc: string): string {
  return `${alloc}-http`;
}

function peerListenerOf(node: NodeSpec): string {
  return `${node.name}-peer`;
}
