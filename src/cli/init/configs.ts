import { isIPv4, isIPv6 } from 'node:net';
import { stringify } from 'yaml';
import { invalid } from '../../base/errors.ts';
import { joinNodePath } from '../../base/paths.ts';
import { configError, examineConfig } from '../../config/config.ts';
import { unusableAddresses } from '../../config/warnings.ts';
import { type ConfigKey, keysOf } from '../../config/keys.ts';
import { CONFIG_SCHEMAS } from '../../config/schema.ts';
import type { TlsFiles } from '../../config/tls.ts';
import { isLoopback, splitAddress } from '../../model/address.ts';
import type { Geometry } from '../../model/geometry.ts';
import { parseName } from '../../model/ids.ts';
import { parseTarget } from '../connect/connection.ts';

/** The offsets from a store's client port match those in deploy/config. */
const PEER_PORT_OFFSET = 10;
const ALLOC_PORT_OFFSET = 20;
/** With the default store port, callers find the ports of `serve` and `dev`. */
const REDIS_PORT_OFFSET = 7;
const HTTP_PORT_OFFSET = 9;
/** The offset of any node's admin port. It leaves room for nodes and workers on consecutive ports. */
const ADMIN_PORT_OFFSET = 100;
const DEFAULT_STORE_PORT = 7071;
const PORT_MAX = 65_535;
/** Where deploy/ puts the data and the certificates of nodes. */
export const DATA_ROOT = '/var/lib/seqsvr';
export const TLS_ROOT = '/etc/seqsvr/tls';

const COMMENT_WIDTH = 116;

/** A node as given on the command line, such as `a=10.0.0.1:7071`. */
export interface NamedAddress {
  readonly name: string;
  /** The advertised address. */
  readonly address: string;
}

export interface InitOptions {
  readonly stores: readonly NamedAddress[];
  /** If empty, one AllocSvr is placed next to each store. */
  readonly allocs: readonly NamedAddress[];
  /** The layout of --hosts: one process on each machine, ports for Redis and HTTP, and one active AllocSvr. */
  readonly isCombined?: boolean;
  /** Gives the AllocSvrs ports for Redis and HTTP in the other layout too. */
  readonly hasCallerPorts?: boolean;
  /** 32 hex digits. */
  readonly clusterId: string;
  /** The cluster id of the `serve` node that the files are for. Absent: a new cluster. */
  readonly adopt?: string | undefined;
  /** The parent of the data directories, which are named after the nodes. */
  readonly dataRoot: string;
  /** The uids of a set that will join another. Absent: the default uids, with key slots. */
  readonly newSet?: Pick<Geometry, 'firstUid' | 'lastUid'> | undefined;
  /** Allow non-loopback addresses without TLS. */
  readonly insecure: boolean;
  /** Defaults to true. */
  readonly hasAdminPorts?: boolean;
  /** The parent of the nodes' certificate directories. `undefined` if TLS is disabled. */
  readonly tlsRoot?: string | undefined;
}

/** A config file to be written. */
export interface InitFile {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  /** The advertised address. */
  readonly address: string;
  /** The address at which others reach the admin port, if there is one. */
  readonly admin: string | undefined;
  /** The paths of its TLS files on its machine, or `undefined` without TLS. */
  readonly tls: TlsFiles | undefined;
  readonly text: string;
}

/** Generates the config files of a new cluster and validates them as a node would. Throws INVALID_ARGUMENT. */
export function initFiles(options: InitOptions): InitFile[] {
  const { stores, isCombined = false } = options;
  if (![1, 3, 5].includes(stores.length)) throw invalid(`--peers must name 1, 3 or 5 stores, got ${stores.length}`);
  const members = stores.map(({ name, address }, at) => ({
    id: at + 1,
    name,
    peerAddress: peerAddressFor(address),
    address,
  }));
  const colocated = stores.map(({ name, address }) => ({
    name: parseName(`alloc-${name}`, 'the name of an AllocSvr'),
    address: allocAddressFor(address),
  }));
  const allocs = options.allocs.length > 0 ? options.allocs : colocated;
  rejectDuplicates(
    'name',
    [...stores, ...allocs].map(({ name }) => name),
  );
  const hasCallerPorts = isCombined || options.hasCallerPorts === true;
  const addresses = [
    ...members.flatMap(({ address, peerAddress }) => [address, peerAddress]),
    ...allocs.map(({ address }) => address),
    ...(hasCallerPorts ? allocs.flatMap(({ address }) => callerAddressesFor(address)) : []),
  ];
  rejectDuplicates('address', addresses);
  requireProtection(addresses, options);
  const { tlsRoot, insecure, hasAdminPorts = true, newSet } = options;
  // Without slots, no restore of an old snapshot can make the set serve keys.
  const joining = newSet && {
    geometry: { firstUid: String(newSet.firstUid), lastUid: String(newSet.lastUid) },
    keySlots: 0,
  };
  // Without a primary, a machine that has registered but is no standby yet cannot become a second one.
  const shared = { members, ...joining, standbys: isCombined ? allocs.map(({ name }) => name) : undefined };
  const taken = new Set(addresses);
  const fileOf = (role: InitFile['role'], { name, address }: NamedAddress, settings: object): InitFile => {
    const admin = hasAdminPorts ? claimAdminAddress(address, taken) : undefined;
    const tls = tlsRoot === undefined ? undefined : tlsFilesOf({ name, role }, tlsRoot);
    const text = annotated(role, {
      role,
      name,
      cluster: options.clusterId,
      dataDir: `${options.dataRoot}/${name}`,
      listen: listenFor(address),
      adminListen: admin && listenFor(admin),
      ...settings,
      ...(insecure ? { insecure } : {}),
      tls,
    });
    requireValid({ name, text });
    return { name, role, address, admin, tls, text };
  };
  // A config for existing data must never bootstrap, or a missing volume would restart the counters at 1.
  const identityOf = ({ id, address, peerAddress }: (typeof members)[number]): object =>
    options.adopt === undefined ? { nodeId: id } : { join: true, advertise: address, peerAdvertise: peerAddress };
  return [
    ...members.map((member) =>
      fileOf('store', member, { ...identityOf(member), peerListen: listenFor(member.peerAddress), ...shared }),
    ),
    ...allocs.map((alloc) =>
      fileOf('alloc', alloc, {
        advertise: alloc.address,
        stores: stores.map(({ address }) => address),
        ...(hasCallerPorts ? callerPortsFor(alloc.address) : {}),
      }),
    ),
  ];
}

/** Parses a machine's HOST or HOST:PORT, and returns the address of its store. Throws INVALID_ARGUMENT. */
export function parseHost(text: string): string {
  const host = isIPv6(text) ? `[${text}]` : text;
  return parseTarget(/:\d+$/.test(host) ? host : `${host}:${DEFAULT_STORE_PORT}`, 'a machine');
}

export function allocAddressFor(storeAddress: string): string {
  return withPortOffset(storeAddress, ALLOC_PORT_OFFSET);
}

export function callerPortsFor(allocAddress: string): Readonly<Record<'redisListen' | 'httpListen', string>> {
  const [redis, http] = callerAddressesFor(allocAddress);
  return { redisListen: listenFor(redis), httpListen: listenFor(http) };
}

function callerAddressesFor(allocAddress: string): [redis: string, http: string] {
  const addressAt = (offset: number): string => withPortOffset(allocAddress, offset - ALLOC_PORT_OFFSET);
  return [addressAt(REDIS_PORT_OFFSET), addressAt(HTTP_PORT_OFFSET)];
}

/** Throws INVALID_ARGUMENT if `seqsvr config check` would reject the file. */
export function requireValid({ name, text }: Pick<InitFile, 'name' | 'text'>): void {
  const { problems, warnings } = examineConfig(text, `${name}.yaml`);
  const errors = [...problems, ...unusableAddresses(warnings)];
  if (errors.length > 0) throw configError(errors);
}

export function peerAddressFor(address: string): string {
  return withPortOffset(address, PEER_PORT_OFFSET);
}

/** Picks a node's admin address, PORT+100 or the nearest free port below, and adds it to `taken`. */
export function claimAdminAddress(address: string, taken: Set<string>): string {
  const { host, port } = splitAddress(address);
  let adminPort = Math.min(port + ADMIN_PORT_OFFSET, PORT_MAX);
  while (taken.has(`${host}:${adminPort}`)) adminPort -= 1;
  taken.add(`${host}:${adminPort}`);
  return `${host}:${adminPort}`;
}

/** Throws INVALID_ARGUMENT if a non-loopback address has neither --tls nor --insecure, or if both flags are set. */
function requireProtection(addresses: readonly string[], { tlsRoot, insecure }: InitOptions): void {
  const open = addresses.find((address) => !isLoopback(address));
  if (tlsRoot !== undefined && insecure) throw invalid('--tls and --insecure cannot be used together');
  if (open !== undefined && !insecure && tlsRoot === undefined)
    throw invalid(
      `others can reach ${open} without authentication: ` +
        'use --tls, or use --insecure and keep the ports on a private network',
    );
}

/** Renders every key of the role with its description. Keys missing from `given` appear as commented-out defaults. */
export function annotated(role: 'store' | 'alloc', given: Readonly<Record<string, unknown>>): string {
  const parts = keysOf(CONFIG_SCHEMAS[role]).map((key) => {
    const value = given[key.name];
    const head = commented(wrap(`${key.description}${key.range === '' ? '' : ` Value: ${key.type}, ${key.range}.`}`));
    if (value === undefined) return head + commented(exampleOf(key));
    return head + stringify({ [key.name]: value }, { lineWidth: 0 });
  });
  return [
    `# Written by seqsvr; yours from now on. 'seqsvr config check FILE' says what a node would refuse.\n`,
    ...parts,
  ].join('\n');
}

/** Renders the default of a key as YAML lines. */
function exampleOf({ name, below, fallback }: ConfigKey): string[] {
  const value =
    below.length === 0 ? fallback : Object.fromEntries(below.map((key) => [key.name, key.fallback ?? null]));
  if (value === undefined || value === null) return [`${name}:`];
  return stringify({ [name]: value }, { lineWidth: 0 })
    .trimEnd()
    .split('\n');
}

function commented(lines: readonly string[]): string {
  return lines.map((line) => `# ${line}\n`).join('');
}

function wrap(text: string): string[] {
  const lines: string[] = [];
  for (const word of text.split(/\s+/)) {
    const last = lines.at(-1);
    if (last === undefined || last.length + word.length >= COMMENT_WIDTH) lines.push(word);
    else lines[lines.length - 1] = `${last} ${word}`;
  }
  return lines;
}

/** Listens on all interfaces unless the address is loopback, because the advertised host may not be a local address. */
export function listenFor(address: string): string {
  const { host, port } = splitAddress(address);
  if (isLoopback(address)) return address;
  if (isIPv4(host)) return `0.0.0.0:${port}`;
  // A name may have addresses of either family. `*` covers both, and also works on a machine without IPv6.
  return host.startsWith('[') ? `[::]:${port}` : `*:${port}`;
}

function withPortOffset(address: string, by: number): string {
  const { host, port } = splitAddress(address);
  if (port + by > PORT_MAX)
    throw invalid(
      `the ports ${port}, ${port + PEER_PORT_OFFSET} and ${port + ALLOC_PORT_OFFSET} ` +
        `are taken for ${address}, and the last is past 65535`,
    );
  return `${host}:${port + by}`;
}

function rejectDuplicates(what: string, values: readonly string[]): void {
  const duplicate = values.find((value, at) => values.indexOf(value) !== at);
  if (duplicate !== undefined)
    throw invalid(
      `every node must have ${what === 'name' ? 'a unique name' : 'unique addresses'}, got ${duplicate} twice`,
    );
}

/** Returns the paths of a node's TLS files under `folder`. */
export function tlsFilesOf(
  { name, role }: Pick<InitFile, 'name' | 'role'>,
  folder: string,
): TlsFiles & { readonly peer?: TlsFiles } {
  const own = joinNodePath(folder, name);
  return role === 'alloc'
    ? filesIn(own, name)
    : { ...filesIn(own, name), peer: filesIn(joinNodePath(own, 'peers'), name) };
}

export function filesIn(folder: string, name: string): TlsFiles {
  return {
    ca: joinNodePath(folder, 'ca.crt'),
    cert: joinNodePath(folder, `${name}.crt`),
    key: joinNodePath(folder, `${name}.key`),
  };
}
