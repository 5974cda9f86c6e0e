import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { type Clock, systemClock } from '../../base/clock.ts';
import { invalid, show } from '../../base/errors.ts';
import { resolveNodePath } from '../../base/paths.ts';
import { type Random, systemRandom } from '../../base/random.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { splitAddress } from '../../model/address.ts';
import { parseName, parseUid } from '../../model/ids.ts';
import { NODE_DAYS, requireDays } from '../cert/lifetime.ts';
import { defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, DRY_RUN, parseFormat, parseInteger } from '../connect/connection.ts';
import { contextFile, readContexts, writeContexts } from '../connect/contexts.ts';
import type { HostBundle, NewFile } from './host-bundle.ts';
import { ADMIN, initTls } from './certificates.ts';
import {
  allocAddressFor,
  DATA_ROOT,
  filesIn,
  type InitFile,
  initFiles,
  type InitOptions,
  type NamedAddress,
  parseHost,
  TLS_ROOT,
} from './configs.ts';
import { type Format, type Output, print } from '../print/output.ts';
import { ROOTS } from '../cert/roots.ts';

/** The directory of seqsvr-backup.service in DATA_ROOT. */
const BACKUP = 'backup';

/** `seqsvr init` */
export const initCommand = defineNoun({
  options: {
    hosts: {
      type: 'string',
      describe:
        'Comma-separated list of 1, 3 or 5 machines as HOST[:PORT]; each runs a store and an AllocSvr in one process',
      requiresArg: true,
    },
    adopt: {
      type: 'string',
      describe: "Cluster id of a 'serve' node, which becomes the only machine of --hosts and keeps its counters",
      requiresArg: true,
    },
    peers: {
      type: 'string',
      describe: 'Comma-separated list of 1, 3 or 5 stores as NAME=HOST:PORT; the peer port is PORT+10',
      requiresArg: true,
    },
    allocs: {
      type: 'string',
      describe: 'Comma-separated AllocSvrs as NAME=HOST:PORT (default: one per store, at PORT+20)',
      requiresArg: true,
    },
    'caller-ports': {
      type: 'boolean',
      default: false,
      describe: 'With --peers, serve the Redis protocol at PORT-13 and HTTP at PORT-11 of each AllocSvr',
    },
    out: {
      type: 'string',
      demandOption: true,
      describe: 'Directory for the NAME.yaml files; existing files are not overwritten',
      requiresArg: true,
    },
    data: {
      type: 'string',
      default: DATA_ROOT,
      describe: 'Parent of the data directories of the nodes',
      requiresArg: true,
    },
    'new-set': {
      type: 'string',
      describe: "Uids (FIRST..LAST) of an additional set, which 'set add' links later; it serves no keys",
      requiresArg: true,
    },
    tls: {
      type: 'boolean',
      default: false,
      describe: 'Enable TLS on all ports; writes two CAs and the node and admin certificates to tls/ in --out',
    },
    days: {
      type: 'string',
      describe: `With --tls, the validity period of the node and admin certificates in days (default ${NODE_DAYS})`,
      requiresArg: true,
    },
    'tls-dir': {
      type: 'string',
      describe: 'Path of the tls directory on the nodes (default: where it is written; /etc/seqsvr/tls with --release)',
      requiresArg: true,
    },
    release: {
      type: 'string',
      describe:
        'The seqsvr-server-VERSION.tgz to install; writes an installation bundle for each machine to hosts/ in --out',
      requiresArg: true,
    },
    'save-context': {
      type: 'string',
      describe: 'Save the addresses and your credentials as a new context of this name',
      requiresArg: true,
    },
    'use-context': { type: 'boolean', implies: 'save-context', describe: 'Make that context the current one' },
    insecure: { type: 'boolean', default: false, describe: 'Allow non-loopback addresses without TLS' },
    'admin-ports': {
      type: 'boolean',
      default: true,
      describe: 'Serve metrics, probes and the console at PORT+100 of each node',
    },
    'dry-run': DRY_RUN,
    output: CONNECTION_OPTIONS.output,
  },
  examples: {
    '$0 init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --out nodes --tls --release seqsvr-server-0.13.0.tgz':
      'Write bundles for three machines, each with a store and an AllocSvr',
    '$0 init --peers a=127.0.0.1:7071 --out nodes --data ./data':
      'Configure one store and one AllocSvr on this machine',
  },
  seeAlso: ['config check', 'start'],
  run(args, { output }) {
    const options = {
      ...parseLayout(args),
      dataRoot: args.data.replace(/\/+$/, ''),
      newSet: args['new-set'] === undefined ? undefined : parseUidRange(args['new-set']),
      insecure: args.insecure,
      hasAdminPorts: args['admin-ports'],
      hasCallerPorts: args['caller-ports'],
      isTls: args.tls,
      days: args.days === undefined ? undefined : requireDays(parseInteger('--days', args.days)),
      tlsDir: args['tls-dir'],
      release: args.release,
      context: args['save-context'],
      usesContext: args['use-context'],
      out: args.out,
      isDryRun: args['dry-run'],
    };
    return init({ ...options, output: parseFormat(args.output) }, { output, random: systemRandom, clock: systemClock });
  },
});

interface InitArgs extends Omit<InitOptions, 'clusterId' | 'tlsRoot'> {
  readonly out: string;
  /** Also create certificates. */
  readonly isTls: boolean;
  /** Their lifetime. Absent: NODE_DAYS. */
  readonly days?: number | undefined;
  /** The certificate directory on the nodes. `undefined` if it is where the files are written. */
  readonly tlsDir: string | undefined;
  /** The release that the hosts' bundles install. Absent: no bundles. */
  readonly release?: string | undefined;
  /** The name of the context to save. Absent: none. */
  readonly context?: string | undefined;
  /** Whether it becomes current although another one is. */
  readonly usesContext?: boolean | undefined;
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
  if (args.days !== undefined && !args.isTls) throw invalid('--days requires --tls');
  const clusterId = args.adopt ?? random.id128();
  const tlsRoot = tlsRootOf(args);
  const nodes = initFiles({ ...args, clusterId, tlsRoot });
  const pems = args.isTls ? await initTls(nodes, { random, nowMs: clock.wallMs(), days: args.days }) : [];
  const bundles = await bundlesOf({ ...args, clusterId }, nodes, pems);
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
        `${existing.join(', ')} already ${existing.length === 1 ? 'exists' : 'exist'}, and may be in use`,
    );
  const bundled = bundles.flatMap((bundle) => below(folderOfBundle(bundle), bundle.files));
  if (!args.isDryRun) writeNewFiles([...configs, ...certificates, ...bundled]);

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
  return isTls ? resolveNodePath(tlsDir ?? (release === undefined ? join(out, 'tls') : TLS_ROOT)) : undefined;
}

async function bundlesOf(
  args: InitArgs & { readonly clusterId: string },
  nodes: readonly InitFile[],
  pems: readonly NewFile[],
): Promise<HostBundle[]> {
  if (args.release === undefined) return [];
  if (args.dataRoot !== DATA_ROOT)
    throw invalid(
      `with --release, --data must be ${DATA_ROOT}, ` +
        `where the units may write, got ${args.dataRoot}; mount your disk there`,
    );
  if ((tlsRootOf(args) ?? TLS_ROOT) !== TLS_ROOT)
    throw invalid(`with --release, --tls-dir must be ${TLS_ROOT}, got ${args.tlsDir}`);
  if (nodes.some(({ name }) => name === BACKUP))
    throw invalid(`with --release a node must not be named ${BACKUP}: that is the directory of the snapshots`);
  // Loaded on demand, because only --release needs the tar library.
  return (await import('./host-bundle.ts')).hostBundles(args.release, nodes, pems, args);
}

/** Returns a function that saves the operator's context. Throws RefusedError if the name is in use. */
function prepareContext(text: string, { stores, isTls, out, usesContext }: InitArgs): (output: Output) => void {
  const [name, path] = [parseName(text, '--save-context'), contextFile()];
  const { current: earlier = name, contexts } = readContexts(path);
  const current = usesContext === true ? name : earlier;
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

/** Creates the files and their directories. It fails rather than overwrite one. */
export function writeNewFiles(files: readonly NewFile[]): void {
  for (const { path, content, mode } of files) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, content, { flag: 'wx', mode });
  }
}

export function below(folder: string, files: readonly NewFile[]): NewFile[] {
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
  const byHand = args.isCombined
    ? "run 'seqsvr start --combined --config store-N.yaml --config alloc-N.yaml' on ALL machines"
    : "start ALL stores there with 'seqsvr start --config FILE', and the AllocSvrs after them";
  const start =
    args.release === undefined
      ? `put each file on its machine, then ${byHand}`
      : `copy each directory in ${join(args.out, 'hosts')} to its machine, and run its install.sh there as root`;
  const create = "once all stores run, create the cluster with 'seqctl cluster create'";
  return [...lines, start, ...(args.adopt === undefined ? [create] : [])];
}

/** Parses the flags that say which nodes there are. Throws INVALID_ARGUMENT. */
export function parseLayout(
  flags: { readonly [Flag in 'hosts' | 'peers' | 'allocs' | 'adopt']?: string | undefined },
): Pick<InitArgs, 'stores' | 'allocs' | 'isCombined' | 'adopt'> {
  const { hosts, peers, allocs, adopt } = flags;
  const addresses = hosts?.split(',').map((host) => parseHost(host.trim()));
  if (adopt !== undefined && addresses?.length !== 1)
    throw invalid("--adopt needs --hosts with one machine; add the others with 'seqctl host'");
  if (addresses === undefined) {
    if (peers === undefined) throw invalid('init needs --hosts or --peers, got neither');
    return { stores: parseNamed('--peers', peers), allocs: allocs === undefined ? [] : parseNamed('--allocs', allocs) };
  }
  if ((peers ?? allocs) !== undefined) throw invalid('--hosts cannot be used with --peers or --allocs');
  if (![1, 3, 5].includes(addresses.length)) throw invalid(`--hosts must name 1, 3 or 5 machines, got ${show(hosts)}`);
  return {
    stores: addresses.map((address, at) => ({ name: `store-${at + 1}`, address })),
    allocs: addresses.map((address, at) => ({ name: `alloc-${at + 1}`, address: allocAddressFor(address) })),
    isCombined: true,
    adopt,
  };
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
