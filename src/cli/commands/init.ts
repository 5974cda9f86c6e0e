import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { stringify } from 'yaml';
import type { Argv } from 'yargs';
import { type Clock, systemClock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { type Random, systemRandom } from '../../base/random.js';
import { examineConfig, refusalOf } from '../../config/config.js';
import { type ConfigKey, keysOf } from '../../config/keys.js';
import { CONFIG_SCHEMAS } from '../../config/schema.js';
import type { TlsFiles } from '../../config/tls.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { isLoopback, splitAddress } from '../../model/address.js';
import { parseName } from '../../model/ids.js';
import type { KeyedCertificate } from '../cert/x509.js';
import { asLeaf, type Choose } from '../command-tree.js';
import { CONNECTION_OPTIONS, DRY_RUN, parseFormat } from '../connection.js';
import { type Format, type Output, print } from '../output.js';
import type { Voices } from '../terminal.js';
import { validityFrom } from './cert.js';

/** `seqsvr init` */
export function addInit(program: Argv, { output }: Voices, choose: Choose): void {
  program.command(
    'init',
    'write the config files of a new cluster, every key explained',
    (command) =>
      asLeaf(command)
        .option('peers', {
          type: 'string',
          demandOption: true,
          describe: 'the stores: NAME=HOST:PORT, 1, 3 or 5 with commas; the port after the next nine is for other stores',
          requiresArg: true,
        })
        .option('allocs', { type: 'string', describe: 'the AllocSvrs, likewise (default: one beside each store, 20 ports up)', requiresArg: true })
        .option('out', { type: 'string', demandOption: true, describe: 'the folder for NAME.yaml files; none is overwritten', requiresArg: true })
        .option('data', {
          type: 'string',
          default: '/var/lib/seqsvr',
          describe: 'where nodes keep their data, each in a folder of its own',
          requiresArg: true,
        })
        .option('tls', {
          type: 'boolean',
          default: false,
          describe: 'TLS on every port: makes two roots, the certificates of all nodes, and yours as an operator, below tls in --out',
        })
        .option('tls-dir', { type: 'string', describe: 'where nodes find the folders of tls (default: where they are written)', requiresArg: true })
        .option('insecure', { type: 'boolean', default: false, describe: 'ports that others can reach may be without protection' })
        .options({ 'dry-run': DRY_RUN, output: CONNECTION_OPTIONS.output })
        .example(
          '$0 init --peers a=10.0.0.1:7071,b=10.0.0.2:7071,c=10.0.0.3:7071 --out nodes --tls --tls-dir /etc/seqsvr/tls',
          'three machines, a store and an AllocSvr each',
        )
        .example('$0 init --peers a=127.0.0.1:7071 --out nodes --data ./data', 'one store and one AllocSvr on this machine'),
    (args) =>
      choose(async () => {
        const options = {
          stores: parseNamed('--peers', args.peers),
          allocs: args.allocs === undefined ? [] : parseNamed('--allocs', args.allocs),
          dataRoot: args.data.replace(/\/+$/, ''),
          insecure: args.insecure,
          isTls: args.tls,
          tlsDir: args['tls-dir'],
          out: args.out,
          isDryRun: args['dry-run'],
        };
        return init({ ...options, output: parseFormat(args.output) }, { output, random: systemRandom, clock: systemClock });
      }),
  );
}

export interface InitArgs extends Omit<InitOptions, 'clusterId' | 'tlsRoot'> {
  readonly out: string;
  /** Makes certificates, too. */
  readonly isTls: boolean;
  /** Where nodes find them. Undefined: where they are written. */
  readonly tlsDir: string | undefined;
  readonly isDryRun: boolean;
  readonly output: Format;
}

/** `seqsvr init`: the config files of a new cluster, and its certificates. Throws RefusedError, and writes nothing, when one of them is there already. */
export async function init(
  args: InitArgs,
  { output, random, clock }: { readonly output: Output; readonly random: Random; readonly clock: Clock },
): Promise<number> {
  const clusterId = random.id128();
  const tlsOut = join(args.out, 'tls');
  if (args.tlsDir !== undefined && !args.isTls)
    throw new SeqError('INVALID_ARGUMENT', '--tls-dir says where the certificates of --tls are, and needs it');
  const tlsRoot = args.isTls ? resolve(args.tlsDir ?? tlsOut) : undefined;
  const nodes = initFiles({ ...args, clusterId, tlsRoot });
  const files = nodes.map((file) => ({ ...file, file: join(args.out, `${file.name}.yaml`) }));
  const made = args.isTls ? await initTls(nodes, { random, nowMs: clock.wallMs() }) : [];
  const certificates = made.map((pem) => ({ ...pem, file: join(tlsOut, pem.path) }));
  const there = [...files, ...certificates].filter(({ file }) => existsSync(file)).map(({ file }) => file);
  if (there.length > 0)
    throw new RefusedError(`nothing was written: ${there.join(', ')} ${there.length === 1 ? 'is' : 'are'} there already, and may be in use`);
  const written = files.map(({ name, role, file }) => ({ name, role, file }));
  if (!args.isDryRun) {
    mkdirSync(args.out, { recursive: true });
    // 'wx': what came into being since it was looked for is not overwritten either.
    for (const { file, text } of files) writeFileSync(file, text, { flag: 'wx', mode: 0o640 });
    for (const { file, text, isKey } of certificates) {
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, text, { flag: 'wx', mode: isKey ? 0o600 : 0o644 });
    }
  }
  const table = args.isDryRun
    ? files.map(({ file, text }) => `--- ${file}\n${text}`).join('')
    : [...written, ...certificates].map(({ file }) => `${file}\n`).join('');
  const body = { clusterId, isWritten: !args.isDryRun, files: written, certificates: certificates.map(({ file }) => file) };
  print(output, args.output, { kind: 'ConfigWritten', body, table });
  if (args.isDryRun) return EXIT.ok;
  if (tlsRoot !== undefined) {
    output.talk(
      `give each node its folder of ${tlsOut}, as ${tlsRoot}/NAME; keep ${join(tlsOut, 'roots')} away from all of them: who has it can be anybody`,
    );
    output.talk(`you are ${join(tlsOut, 'admin')}: 'seqctl config set-context' keeps its files, so that no command needs --ca, --cert and --key`);
  }
  output.talk("put each file on its machine, then start ALL stores there with 'seqsvr start --config FILE', and the AllocSvrs after them");
  return EXIT.ok;
}

/** A node as a command line names it: `a=10.0.0.1:7071`. */
export interface NamedAddress {
  readonly name: string;
  /** What others dial. */
  readonly address: string;
}

export interface InitOptions {
  readonly stores: readonly NamedAddress[];
  /** Empty: one beside each store. */
  readonly allocs: readonly NamedAddress[];
  /** 32 hex digits. */
  readonly clusterId: string;
  /** Where each node has a folder of its own, by its name. */
  readonly dataRoot: string;
  /** Ports that others reach may be without protection. */
  readonly insecure: boolean;
  /** Where nodes find their certificates, each in a folder of its own. Undefined: they speak plain. */
  readonly tlsRoot?: string | undefined;
}

/** A config file to be written. */
export interface InitFile {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  /** What others dial. */
  readonly address: string;
  readonly text: string;
}

/** From a store's port for clients to its port for other stores, and to the port of the AllocSvr beside it: as in deploy/config. */
const PEER_PORT_OFFSET = 10;
const ALLOC_PORT_OFFSET = 20;
const COMMENT_WIDTH = 116;

/** `a=host:port,b=host:port`. Throws INVALID_ARGUMENT with the flag, the value and the rule. */
export function parseNamed(flag: string, text: string): NamedAddress[] {
  return text.split(',').map((part) => {
    const [, name = '', address = ''] = /^\s*([^=]*)=(.*?)\s*$/.exec(part) ?? [];
    if (name === '') throw invalid(`${flag} is NAME=HOST:PORT, several with commas, got '${part}'`);
    if (splitAddress(address).port === 0) throw invalid(`${flag}: others must be able to dial ${name}, got port 0`);
    return { name: parseName(name, `${flag}: a name`), address };
  });
}

/** The config files of a new cluster, each one checked as a node would. Throws INVALID_ARGUMENT with what is wrong. Pure. */
export function initFiles(options: InitOptions): InitFile[] {
  const { stores } = options;
  if (![1, 3, 5].includes(stores.length)) throw invalid(`--peers must name 1, 3 or 5 stores, got ${stores.length}`);
  const members = stores.map(({ name, address }, at) => ({ id: at + 1, name, peerAddress: moved(address, PEER_PORT_OFFSET), address }));
  const beside = stores.map(({ name, address }) => ({
    name: parseName(`alloc-${name}`, 'the name of an AllocSvr'),
    address: moved(address, ALLOC_PORT_OFFSET),
  }));
  const allocs = options.allocs.length > 0 ? options.allocs : beside;
  refuseTwice(
    'name',
    [...stores, ...allocs].map(({ name }) => name),
  );
  const addresses = [...members.flatMap(({ address, peerAddress }) => [address, peerAddress]), ...allocs.map(({ address }) => address)];
  refuseTwice('address', addresses);
  const open = addresses.find((address) => !isLoopback(address));
  const { tlsRoot, insecure } = options;
  if (tlsRoot !== undefined && insecure)
    throw invalid('--tls protects every port of these files, and --insecure is for ports without protection: give one');
  if (open !== undefined && !insecure && tlsRoot === undefined)
    throw invalid(
      `others can reach ${open} and these files protect nothing: give --tls, or --insecure to mean it, and keep the ports inside a network that only your services reach`,
    );
  const commonOf = (node: Pick<InitFile, 'name' | 'role'>): object => ({
    ...(insecure ? { insecure } : {}),
    ...(tlsRoot === undefined ? {} : { tls: tlsFilesOf(node, tlsRoot) }),
  });
  const files: InitFile[] = members.map((member) => ({
    name: member.name,
    role: 'store',
    address: member.address,
    text: annotated('store', {
      role: 'store',
      name: member.name,
      cluster: options.clusterId,
      nodeId: member.id,
      dataDir: `${options.dataRoot}/${member.name}`,
      listen: listenFor(member.address),
      peerListen: listenFor(member.peerAddress),
      members,
      ...commonOf({ name: member.name, role: 'store' }),
    }),
  }));
  for (const { name, address } of allocs) {
    const text = annotated('alloc', {
      role: 'alloc',
      name,
      cluster: options.clusterId,
      listen: listenFor(address),
      advertise: address,
      stores: stores.map((store) => store.address),
      dataDir: `${options.dataRoot}/${name}`,
      ...commonOf({ name, role: 'alloc' }),
    });
    files.push({ name, role: 'alloc', address, text });
  }
  for (const { name, text } of files) {
    const { problems, doubts } = examineConfig(text, `${name}.yaml`);
    if (problems.length + doubts.length > 0) throw refusalOf([...problems, ...doubts]);
  }
  return files;
}

/** Every key of the role with what it is for; those that are not `given` are there as comments, with their defaults. */
function annotated(role: 'store' | 'alloc', given: Readonly<Record<string, unknown>>): string {
  const parts = keysOf(CONFIG_SCHEMAS[role]).map((key) => {
    const value = given[key.name];
    const head = commented(wrap(`${key.description}${key.range === '' ? '' : ` Value: ${key.type}, ${key.range}.`}`));
    return `${head}${value === undefined ? commented(exampleOf(key)) : stringify({ [key.name]: value }, { lineWidth: 0 })}`;
  });
  return [`# Written by seqsvr init; yours from now on. 'seqsvr config check FILE' says what a node would refuse.\n`, ...parts].join('\n');
}

/** What a key that is left out is taken to be, as the file would say it. */
function exampleOf({ name, below, fallback }: ConfigKey): string[] {
  const value = below.length === 0 ? fallback : Object.fromEntries(below.map((key) => [key.name, key.fallback ?? null]));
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

/** On loopback only there; elsewhere on every interface, for the name that others dial need not be one of this machine. */
function listenFor(address: string): string {
  const { host, port } = splitAddress(address);
  if (isLoopback(address)) return address;
  return host.startsWith('[') ? `[::]:${port}` : `0.0.0.0:${port}`;
}

function moved(address: string, by: number): string {
  const { host, port } = splitAddress(address);
  if (port + by > 65_535)
    throw invalid(
      `the ports ${port}, ${port + PEER_PORT_OFFSET} and ${port + ALLOC_PORT_OFFSET} are taken for ${address}, and the last is past 65535`,
    );
  return `${host}:${port + by}`;
}

function refuseTwice(what: string, values: readonly string[]): void {
  const twice = values.find((value, at) => values.indexOf(value) !== at);
  if (twice !== undefined) throw invalid(`every node needs ${what === 'name' ? 'a name' : 'addresses'} of its own, got ${twice} twice`);
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}

const ROOT_DAYS = 3_650;
const NODE_DAYS = 365;
const ADMIN_DAYS = 90;
/** Folders beside those of the nodes, so no node is called so. */
const ROOTS = 'roots';
const ADMIN = 'admin';
/** Where hooks and probes of a node's own machine dial it. */
const OWN_HOSTS = ['localhost', '127.0.0.1', '::1'];

/** A file of PEM, below the folder for them. */
export interface PemFile {
  readonly path: string;
  readonly text: string;
  /** A private key: for its owner's eyes alone. */
  readonly isKey: boolean;
}

/** Where a node finds its files, in a folder of its own below `folder`. */
export function tlsFilesOf({ name, role }: Pick<InitFile, 'name' | 'role'>, folder: string): TlsFiles & { readonly peer?: TlsFiles } {
  const own = join(folder, name);
  return role === 'alloc' ? filesIn(own, name) : { ...filesIn(own, name), peer: filesIn(join(own, 'peers'), name) };
}

/**
 * All that a new cluster needs for TLS: a root for whoever calls and one for the ports between stores, and a folder for each node and for one operator,
 * which has what its owner needs and nothing else. Throws INVALID_ARGUMENT for a node whose folder would be another's.
 */
export async function initTls(
  nodes: readonly InitFile[],
  { random, nowMs }: { readonly random: Random; readonly nowMs: number },
): Promise<PemFile[]> {
  const taken = nodes.find(({ name }) => name === ROOTS || name === ADMIN);
  if (taken !== undefined)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `with --tls no node may be called ${ROOTS} or ${ADMIN}: these are folders of certificates; got ${taken.name}`,
    );
  // Loaded late: without --tls nobody needs the library behind it.
  const { makeCa, makeLeaf } = await import('../cert/x509.js');
  const rootOf = (name: string): Promise<KeyedCertificate> => makeCa({ name: `seqsvr-${name}`, validity: validityFrom(nowMs, ROOT_DAYS), random });
  const [callers, peers] = [await rootOf('callers'), await rootOf('peers')];
  const files = [...pair(join(ROOTS, 'callers', 'ca'), callers), ...pair(join(ROOTS, 'peers', 'ca'), peers)];
  for (const { name, role, address } of nodes) {
    const hosts = [...new Set([splitAddress(address).host.replace(/^\[(.*)\]$/, '$1'), ...OWN_HOSTS])];
    const issue = (ca: KeyedCertificate): Promise<KeyedCertificate> =>
      makeLeaf({ ca, principal: { role, name }, hosts, isServer: true, validity: validityFrom(nowMs, NODE_DAYS), random });
    files.push(...folderOf(name, name, callers, await issue(callers)));
    if (role === 'store') files.push(...folderOf(join(name, 'peers'), name, peers, await issue(peers)));
  }
  const principal = { role: 'admin', name: ADMIN } as const;
  const admin = await makeLeaf({ ca: callers, principal, hosts: [], isServer: false, validity: validityFrom(nowMs, ADMIN_DAYS), random });
  return [...files, ...folderOf(ADMIN, ADMIN, callers, admin)];
}

function filesIn(folder: string, name: string): TlsFiles {
  return { ca: join(folder, 'ca.crt'), cert: join(folder, `${name}.crt`), key: join(folder, `${name}.key`) };
}

function folderOf(folder: string, name: string, root: KeyedCertificate, own: KeyedCertificate): PemFile[] {
  return [{ path: join(folder, 'ca.crt'), text: root.cert, isKey: false }, ...pair(join(folder, name), own)];
}

function pair(path: string, { cert, key }: KeyedCertificate): PemFile[] {
  return [
    { path: `${path}.crt`, text: cert, isKey: false },
    { path: `${path}.key`, text: key, isKey: true },
  ];
}
