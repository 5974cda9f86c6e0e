import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve, sep } from 'node:path';
import { parse, stringify } from 'yaml';
import { type Clock, systemClock } from '../../base/clock.js';
import { invalid, optional, SeqError, show } from '../../base/errors.js';
import { type Random, systemRandom } from '../../base/random.js';
import { examineConfig, configError, parseConfig, type StoreConfig } from '../../config/config.js';
import { unusableAddresses } from '../../config/warnings.js';
import { type ConfigKey, keysOf } from '../../config/keys.js';
import { CONFIG_SCHEMAS } from '../../config/schema.js';
import type { TlsFiles } from '../../config/tls.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { isLoopback, splitAddress } from '../../model/address.js';
import type { Geometry } from '../../model/geometry.js';
import { parseName, parseUid } from '../../model/ids.js';
import type { StoreMember } from '../../rpc/gen/seqsvr/v1/admin.js';
import type { KeyedCertificate } from '../cert/x509.js';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import { CONNECTION_OPTIONS, DRY_RUN, parseFormat } from '../connection.js';
import { contextFile, readContexts, writeContexts } from '../contexts.js';
import type { HostBundle, NewFile } from '../host-bundle.js';
import { type Format, type Output, print } from '../output.js';
import type { Streams } from '../terminal.js';
import { NODE_DAYS, validityFrom } from './cert.js';

/** The offsets from a store's client port match those in deploy/config. */
const PEER_PORT_OFFSET = 10;
const ALLOC_PORT_OFFSET = 20;
/** The offset of any node's admin port. It leaves room for nodes and workers on consecutive ports. */
const ADMIN_PORT_OFFSET = 100;
const PORT_MAX = 65_535;
/** Where deploy/ puts the data and the certificates of nodes. */
const DATA_ROOT = '/var/lib/seqsvr';
const TLS_ROOT = '/etc/seqsvr/tls';
/** The directory of seqsvr-backup.service in DATA_ROOT. */
const BACKUP = 'backup';
const COMMENT_WIDTH = 116;

const CA_DAYS = 3_650;
/** These directories sit next to those of the nodes, so no node may have their names. */
const ROOTS = 'roots';
const ADMIN = 'admin';
/** The hosts that local hooks and probes use to reach a node. */
const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];

/** `seqsvr init` */
export function initCommand({ output }: Streams, choose: Choose): CliCommand {
  return defineCommand(
    (command) =>
      asLeaf(command)
        .option('peers', {
          type: 'string',
          demandOption: true,
          describe: 'Comma-separated list of 1, 3 or 5 stores as NAME=HOST:PORT; the peer port is PORT+10',
          requiresArg: true,
        })
        .option('allocs', {
          type: 'string',
          describe: 'Comma-separated AllocSvrs as NAME=HOST:PORT (default: one per store, at PORT+20)',
          requiresArg: true,
        })
        .option('out', {
          type: 'string',
          demandOption: true,
          describe: 'Directory for the NAME.yaml files; existing files are not overwritten',
          requiresArg: true,
        })
        .option('data', {
          type: 'string',
          default: DATA_ROOT,
          describe: 'Parent of the data directories of the nodes',
          requiresArg: true,
        })
        .option('new-set', {
          type: 'string',
          describe: "Uids as FIRST..LAST of a set that 'set add' will join to another; it gets no key slots",
          requiresArg: true,
        })
        .option('tls', {
          type: 'boolean',
          default: false,
          describe: 'Enable TLS on all ports; writes two CAs and the node and admin certificates to tls/ in --out',
        })
        .option('tls-dir', {
          type: 'string',
          describe:
            'Path of the tls directory on the nodes (default: where it is written; /etc/seqsvr/tls with --release)',
          requiresArg: true,
        })
        .option('release', {
          type: 'string',
          describe:
            'A seqsvr-server-VERSION.tgz; writes a bundle for each host, ' +
            'which installs it as services, to hosts/ in --out',
          requiresArg: true,
        })
        .option('save-context', {
          type: 'string',
          describe: 'Save the addresses and your credentials as a new context of this name',
          requiresArg: true,
        })
        .option('insecure', { type: 'boolean', default: false, describe: 'Allow non-loopback addresses without TLS' })
        .option('admin-ports', {
          type: 'boolean',
          default: true,
          describe: 'Serve metrics, probes and the console at PORT+100 of each node',
        })
        .options({ 'dry-run': DRY_RUN, output: CONNECTION_OPTIONS.output })
        .example(
          '$0 init --peers a=10.0.0.1:7071,b=10.0.0.2:7071,c=10.0.0.3:7071 ' +
            '--out nodes --tls --release seqsvr-server-0.5.0.tgz',
          'Write bundles for three machines, each with a store and an AllocSvr',
        )
        .example(
          '$0 init --peers a=127.0.0.1:7071 --out nodes --data ./data',
          'Configure one store and one AllocSvr on this machine',
        ),
    (args) =>
      choose(async () => {
        const options = {
          stores: parseNamed('--peers', args.peers),
          allocs: args.allocs === undefined ? [] : parseNamed('--allocs', args.allocs),
          dataRoot: args.data.replace(/\/+$/, ''),
          newSet: args['new-set'] === undefined ? undefined : parseUidRange(args['new-set']),
          insecure: args.insecure,
          hasAdminPorts: args['admin-ports'],
          isTls: args.tls,
          tlsDir: args['tls-dir'],
          release: args.release,
          context: args['save-context'],
          out: args.out,
          isDryRun: args['dry-run'],
        };
        return init(
          { ...options, output: parseFormat(args.output) },
          { output, random: systemRandom, clock: systemClock },
        );
      }),
  );
}

interface InitArgs extends Omit<InitOptions, 'clusterId' | 'tlsRoot'> {
  readonly out: string;
  /** Also create certificates. */
  readonly isTls: boolean;
  /** The certificate directory on the nodes. `undefined` if it is where the files are written. */
  readonly tlsDir: string | undefined;
  /** The release that the hosts' bundles install. Absent: no bundles. */
  readonly release?: string | undefined;
  /** The name of the context to save. Absent: none. */
  readonly context?: string | undefined;
  readonly isDryRun: boolean;
  readonly output: Format;
}

/**
 * `seqsvr init` writes the config files and certificates of a new cluster, and on request a bundle for each host and
 * the operator's context. Throws RefusedError, without writing anything, if one of them exists.
 */
export async function init(
  args: InitArgs,
  { output, random, clock }: { readonly output: Output; readonly random: Random; readonly clock: Clock },
): Promise<number> {
  const clusterId = random.id128();
  const tlsRoot = tlsRootOf(args);
  const nodes = initFiles({ ...args, clusterId, tlsRoot });
  const pems = args.isTls ? await initTls(nodes, { random, nowMs: clock.wallMs() }) : [];
  const bundles = await bundlesOf(args, nodes, pems);
  const saveContext = args.context === undefined ? undefined : prepareContext(args.context, args);

  const configs = nodes.map(({ name, role, text }) => ({
    name,
    role,
    path: join(args.out, `${name}.yaml`),
    content: text,
    mode: 0o640,
  }));
  const certificates = below(join(args.out, 'tls'), pems);
  const folderOfBundle = ({ name }: HostBundle): string => join(args.out, 'hosts', name);
  const listed = [...[...configs, ...certificates].map(({ path }) => path), ...bundles.map(folderOfBundle)];
  const existing = listed.filter((path) => existsSync(path));
  if (existing.length > 0)
    throw new RefusedError(
      'nothing was written: ' +
        `${existing.join(', ')} ${existing.length === 1 ? 'is' : 'are'} there already, and may be in use`,
    );
  const bundled = bundles.flatMap((bundle) => below(folderOfBundle(bundle), bundle.files));
  for (const { path, content, mode } of args.isDryRun ? [] : [...configs, ...certificates, ...bundled]) {
    mkdirSync(dirname(path), { recursive: true });
    // 'wx' also protects a file that was created after the check above.
    writeFileSync(path, content, { flag: 'wx', mode });
  }

  const lines = args.isDryRun
    ? configs.map(({ path, content }) => `--- ${path}\n${content}`)
    : listed.map((path) => `${path}\n`);
  const body = {
    clusterId,
    isWritten: !args.isDryRun,
    files: configs.map(({ name, role, path }) => ({ name, role, file: path })),
    certificates: certificates.map(({ path }) => path),
    ...(args.release === undefined ? {} : { bundles: bundles.map(folderOfBundle) }),
  };
  print(output, args.output, { kind: 'ConfigWritten', body, table: lines.join('') });
  if (args.isDryRun) return EXIT.ok;
  saveContext?.(output);
  for (const line of nextSteps(args, nodes)) output.talk(line);
  return EXIT.ok;
}

/** The certificate directory on the nodes, or `undefined` without TLS. */
function tlsRootOf({ isTls, tlsDir, release, out }: InitArgs): string | undefined {
  if (tlsDir !== undefined && !isTls) throw invalid('--tls-dir requires --tls');
  return isTls ? resolve(tlsDir ?? (release === undefined ? join(out, 'tls') : TLS_ROOT)) : undefined;
}

async function bundlesOf(args: InitArgs, nodes: readonly InitFile[], pems: readonly NewFile[]): Promise<HostBundle[]> {
  if (args.release === undefined) return [];
  if (args.dataRoot !== DATA_ROOT)
    throw invalid(
      `with --release, --data must be ${DATA_ROOT}, ` +
        `where the units may write, got ${args.dataRoot}; mount your disk there`,
    );
  if ((tlsRootOf(args) ?? TLS_ROOT) !== TLS_ROOT)
    throw invalid(`with --release, --tls-dir must be ${TLS_ROOT}, got ${args.tlsDir}`);
  if (nodes.some(({ name }) => name === BACKUP))
    throw invalid(`with --release no node may be called ${BACKUP}: that is the directory of the snapshots`);
  // Loaded on demand, because only --release needs the tar library.
  return (await import('../host-bundle.js')).hostBundles(args.release, nodes, pems);
}

/** Returns a function that saves the operator's context. Throws RefusedError if the name is in use. */
function prepareContext(text: string, { stores, isTls, out }: InitArgs): (output: Output) => void {
  const [name, path] = [parseName(text, '--save-context'), contextFile()];
  const { current = name, contexts } = readContexts(path);
  if (Object.hasOwn(contexts, name))
    throw new RefusedError(
      `nothing was written: the context ${name} exists; ` +
        `choose another name, or run 'seqctl config delete-context ${name}'`,
    );
  const context = {
    endpoints: stores.map(({ address }) => address).join(','),
    ...(isTls ? filesIn(resolve(out, 'tls', ADMIN), ADMIN) : {}),
  };
  return (output) => {
    writeContexts(path, { current, contexts: { ...contexts, [name]: context } });
    output.talk(
      'saved the context ' +
        `${name}${current === name ? '' : `; ${current} stays current until 'seqctl config use-context ${name}'`}`,
    );
  };
}

function below(folder: string, files: readonly NewFile[]): NewFile[] {
  return files.map((file) => ({ ...file, path: join(folder, file.path) }));
}

function nextSteps(args: InitArgs, nodes: readonly InitFile[]): string[] {
  const tlsOut = join(args.out, 'tls');
  const lines: string[] = [];
  if (args.isTls) {
    const copy =
      args.release === undefined ? `copy each node's directory from ${tlsOut} to ${tlsRootOf(args)}/NAME; ` : '';
    lines.push(`${copy}keep ${join(tlsOut, ROOTS)} off the nodes, because its keys can issue any identity`);
    const save =
      args.context === undefined ? "; save them with 'seqctl config set-context' to omit --ca, --cert and --key" : '';
    lines.push(`your credentials are in ${join(tlsOut, ADMIN)}${save}`);
  }
  const admins = nodes.flatMap(({ name, admin }) =>
    admin === undefined ? [] : [`${name} ${args.isTls ? 'https' : 'http'}://${admin}/`],
  );
  if (admins.length > 0) lines.push(`the console and /metrics will be at: ${admins.join(', ')}`);
  const start =
    args.release === undefined
      ? 'put each file on its machine, then start ALL stores there ' +
        "with 'seqsvr start --config FILE', and the AllocSvrs after them"
      : `copy each directory in ${join(args.out, 'hosts')} to its machine, and run its install.sh there as root`;
  return [...lines, start];
}

/** A node as given on the command line, such as `a=10.0.0.1:7071`. */
interface NamedAddress {
  readonly name: string;
  /** The advertised address. */
  readonly address: string;
}

export interface InitOptions {
  readonly stores: readonly NamedAddress[];
  /** If empty, one AllocSvr is placed next to each store. */
  readonly allocs: readonly NamedAddress[];
  /** 32 hex digits. */
  readonly clusterId: string;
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
interface InitFile {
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

/** Parses `a=host:port,b=host:port`. Throws INVALID_ARGUMENT. */
export function parseNamed(flag: string, text: string): NamedAddress[] {
  return text.split(',').map((part) => {
    const [, name = '', address = ''] = /^\s*([^=]*)=(.*?)\s*$/.exec(part) ?? [];
    if (name === '') throw invalid(`${flag} must be a comma-separated list of NAME=HOST:PORT, got '${part}'`);
    if (splitAddress(address).port === 0) throw invalid(`${flag}: others must be able to dial ${name}, got port 0`);
    return { name: parseName(name, `${flag}: a name`), address };
  });
}

/** Parses `FIRST..LAST`. Throws INVALID_ARGUMENT. */
function parseUidRange(text: string): InitOptions['newSet'] {
  const [, first, last] = /^(\d+)\.\.(\d+)$/.exec(text) ?? [];
  if (first === undefined || last === undefined)
    throw invalid(`--new-set must be FIRST..LAST, such as 4294967296..8589934591, got ${show(text)}`);
  return { firstUid: parseUid(first), lastUid: parseUid(last) };
}

/** Generates the config files of a new cluster and validates them as a node would. Throws INVALID_ARGUMENT. */
export function initFiles(options: InitOptions): InitFile[] {
  const { stores } = options;
  if (![1, 3, 5].includes(stores.length)) throw invalid(`--peers must name 1, 3 or 5 stores, got ${stores.length}`);
  const members = stores.map(({ name, address }, at) => ({
    id: at + 1,
    name,
    peerAddress: peerAddressFor(address),
    address,
  }));
  const colocated = stores.map(({ name, address }) => ({
    name: parseName(`alloc-${name}`, 'the name of an AllocSvr'),
    address: withPortOffset(address, ALLOC_PORT_OFFSET),
  }));
  const allocs = options.allocs.length > 0 ? options.allocs : colocated;
  rejectDuplicates(
    'name',
    [...stores, ...allocs].map(({ name }) => name),
  );
  const addresses = [
    ...members.flatMap(({ address, peerAddress }) => [address, peerAddress]),
    ...allocs.map(({ address }) => address),
  ];
  rejectDuplicates('address', addresses);
  requireProtection(addresses, options);
  const { tlsRoot, insecure, hasAdminPorts = true, newSet } = options;
  // Without slots, no restore of an old snapshot can make the set serve keys.
  const joining = newSet && {
    geometry: { firstUid: String(newSet.firstUid), lastUid: String(newSet.lastUid) },
    keySlots: 0,
  };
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
  return [
    ...members.map((member) =>
      fileOf('store', member, { nodeId: member.id, peerListen: listenFor(member.peerAddress), members, ...joining }),
    ),
    ...allocs.map((alloc) =>
      fileOf('alloc', alloc, { advertise: alloc.address, stores: stores.map(({ address }) => address) }),
    ),
  ];
}

/** Throws INVALID_ARGUMENT if `seqsvr config check` would reject the file. */
function requireValid({ name, text }: Pick<InitFile, 'name' | 'text'>): void {
  const { problems, warnings } = examineConfig(text, `${name}.yaml`);
  const errors = [...problems, ...unusableAddresses(warnings)];
  if (errors.length > 0) throw configError(errors);
}

function peerAddressFor(address: string): string {
  return withPortOffset(address, PEER_PORT_OFFSET);
}

/** Picks a node's admin address, PORT+100 or the nearest free port below, and adds it to `taken`. */
function claimAdminAddress(address: string, taken: Set<string>): string {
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
function annotated(role: 'store' | 'alloc', given: Readonly<Record<string, unknown>>): string {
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
function listenFor(address: string): string {
  const { host, port } = splitAddress(address);
  if (isLoopback(address)) return address;
  return host.startsWith('[') ? `[::]:${port}` : `0.0.0.0:${port}`;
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
    throw invalid(`every node needs ${what === 'name' ? 'a name' : 'addresses'} of its own, got ${duplicate} twice`);
}

/** Returns the paths of a node's TLS files under `folder`. */
function tlsFilesOf(
  { name, role }: Pick<InitFile, 'name' | 'role'>,
  folder: string,
): TlsFiles & { readonly peer?: TlsFiles } {
  const own = join(folder, name);
  return role === 'alloc' ? filesIn(own, name) : { ...filesIn(own, name), peer: filesIn(join(own, 'peers'), name) };
}

/**
 * Creates a client CA, a peer CA, and a directory for each node and for one operator. Each directory holds only what
 * its owner needs. Throws INVALID_ARGUMENT if a node has a reserved name.
 */
async function initTls(
  nodes: readonly InitFile[],
  { random, nowMs }: { readonly random: Random; readonly nowMs: number },
): Promise<NewFile[]> {
  const taken = nodes.find(({ name }) => name === ROOTS || name === ADMIN);
  if (taken !== undefined)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `with --tls no node may be called ${ROOTS} or ${ADMIN}: these are folders of certificates; got ${taken.name}`,
    );
  // Loaded on demand, because only --tls needs the X.509 library.
  const { makeCa, issueLeaf } = await import('../cert/x509.js');
  const rootOf = (name: string): Promise<KeyedCertificate> =>
    makeCa({ name: `seqsvr-${name}`, validity: validityFrom(nowMs, CA_DAYS), random });
  const [callers, peers] = [await rootOf('callers'), await rootOf('peers')];
  const files = [...pair(join(ROOTS, 'callers', 'ca'), callers), ...pair(join(ROOTS, 'peers', 'ca'), peers)];
  for (const { name, role, address } of nodes) {
    const hosts = [...new Set([splitAddress(address).host.replace(/^\[(.*)\]$/, '$1'), ...LOCAL_HOSTS])];
    const issue = (ca: KeyedCertificate): Promise<KeyedCertificate> =>
      issueLeaf({
        ca,
        principal: { role, name },
        hosts,
        isServer: true,
        validity: validityFrom(nowMs, NODE_DAYS),
        random,
      });
    files.push(...folderOf(name, name, callers, await issue(callers)));
    if (role === 'store') files.push(...folderOf(join(name, 'peers'), name, peers, await issue(peers)));
  }
  const principal = { role: 'admin', name: ADMIN } as const;
  const admin = await issueLeaf({
    ca: callers,
    principal,
    hosts: [],
    isServer: false,
    validity: validityFrom(nowMs, NODE_DAYS),
    random,
  });
  return [...files, ...folderOf(ADMIN, ADMIN, callers, admin)];
}

function filesIn(folder: string, name: string): TlsFiles {
  return { ca: join(folder, 'ca.crt'), cert: join(folder, `${name}.crt`), key: join(folder, `${name}.key`) };
}

function folderOf(folder: string, name: string, root: KeyedCertificate, own: KeyedCertificate): NewFile[] {
  return [{ path: join(folder, 'ca.crt'), content: root.cert, mode: 0o644 }, ...pair(join(folder, name), own)];
}

function pair(path: string, { cert, key }: KeyedCertificate): NewFile[] {
  return [
    { path: `${path}.crt`, content: cert, mode: 0o644 },
    { path: `${path}.key`, content: key, mode: 0o600 },
  ];
}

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
      .filter((member) => member.name !== name)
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
    throw new SeqError(
      'INVALID_ARGUMENT',
      `no member is called ${store.name}, so give the new store's ADDR as host:port`,
    );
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
      .split(sep)
      .map((part) => (part === oldName || part.startsWith(`${oldName}.`) ? name + part.slice(oldName.length) : part))
      .join(sep);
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
