import { existsSync, readdirSync, renameSync } from 'node:fs';
import { join, relative } from 'node:path';
import { systemClock } from '../../base/clock.ts';
import { invalid, SeqError } from '../../base/errors.ts';
import { statIfExists } from '../../base/file-stats.ts';
import { systemRandom } from '../../base/random.ts';
import { readTextFile } from '../../base/text-file.ts';
import { parseConfig } from '../../config/config.ts';
import { EXIT } from '../../daemon/exit.ts';
import { isLoopback } from '../../model/address.ts';
import { AdminServiceService as Admin } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { daysOf } from '../cert/lifetime.ts';
import { below, writeNewFiles } from '../init/command.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { type HostBundle, hostBundles, hostOf, type NewFile } from '../init/host-bundle.ts';
import { nodeCertificates, readRoots } from '../init/certificates.ts';
import { allocAddressFor, type NamedAddress, parseHost, TLS_ROOT } from '../init/configs.ts';
import { type JoinedCluster, joiningAllocConfig, joiningConfig } from '../init/joining-config.ts';
import { fetchJoinedCluster } from '../member/config.ts';
import { print } from '../print/output.ts';
import { fetchArbiter, type ClusterSession, withSession } from '../connect/session.ts';
import { printDryRun, type Streams } from '../print/terminal.ts';
import { type BundledTokens, bundleTokenWarnings, fetchTokens } from './tokens.ts';
import { ROOTS } from '../cert/roots.ts';

/** The directory that `init` wrote, the release, and the two CAs if they were moved. */
export interface BundleSource {
  readonly out: string;
  readonly release: string;
  readonly roots: string | undefined;
}

interface HostBundleArgs extends ConnectionArgs, BundleSource {
  readonly host: string;
  readonly isDryRun: boolean;
}

type BundledConfig = ReturnType<typeof bundledConfigs>[number];

/**
 * `seqctl host bundle HOST` writes the bundle of a joining machine, with the settings of the first bundle in `out`. An
 * earlier bundle of that host is renamed. Throws INVALID_ARGUMENT if `out` has no bundle of this cluster.
 */
export function hostBundle(args: HostBundleArgs, streams: Streams): Promise<number> {
  const address = parseHost(args.host);
  const configs = bundledConfigs(args.out);
  return withSession(args, async (session) => {
    const { finder } = session;
    await awaitReachableMembers(session, args.endpoints, address);
    const cluster = await fetchJoinedCluster(finder, args);
    const own = configs.filter((config) => config.cluster === cluster.clusterId);
    const [store, alloc] = ['store', 'alloc'].map((role) => own.find((config) => config.role === role));
    if (store === undefined || alloc === undefined)
      throw invalid(`--out must be where 'init --release' wrote cluster ${cluster.clusterId}, got ${args.out}`);
    const registered = (await fetchArbiter(finder)).allocs.map((one) => ({ ...one, name: one.id }));
    // Bundles that are not installed yet have taken their names too. A known address keeps its name.
    const known = [...cluster.members, ...registered, ...own];
    const number = 1 + Math.max(...known.map(({ name }) => Number(/-(\d+)$/.exec(name)?.[1] ?? 0)));
    const nodeOf = (at: string, template: BundledConfig) => {
      const name = known.find((one) => one.address === at)?.name ?? `${template.role}-${number}`;
      return { name, address: at, template };
    };
    const nodes = [nodeOf(address, store), nodeOf(allocAddressFor(address), alloc)];
    const { bundles, tokens } = await joiningBundles(nodes, cluster, args);
    for (const warning of bundleTokenWarnings(tokens, await fetchTokens(args)))
      streams.output.talk(`warning: ${warning}`);
    const [folder, names] = [join(args.out, 'hosts', hostOf({ address })), nodes.map(({ name }) => name)];
    if (args.isDryRun) return printDryRun(streams, args, { command: 'host bundle', change: `this writes ${folder}` });
    for (const bundle of bundles) writeBundle(args.out, bundle);
    print(streams.output, args.output, { kind: 'HostBundle', body: { bundle: folder, names }, table: `${folder}\n` });
    streams.output.talk(
      `copy it to its machine, run its install.sh as root, and then: seqctl host add ${args.host} ` +
        '(with --replaces OLD if it replaces a machine)',
    );
    return EXIT.ok;
  });
}

/** Builds bundles whose stores never bootstrap, with new certificates. Throws INVALID_ARGUMENT. */
export async function joiningBundles(
  wanted: readonly (NamedAddress & { readonly template: BundledConfig })[],
  cluster: JoinedCluster,
  source: BundleSource,
): Promise<{ readonly bundles: HostBundle[]; readonly tokens: BundledTokens[] }> {
  const nodes = wanted.map((node) => {
    const { role } = node.template;
    const text = (role === 'store' ? joiningConfig : joiningAllocConfig)(node, cluster);
    const { tls } = parseConfig(text, `${role}.yaml`);
    return { ...node, role, text, tls, tokens: bundledTokens(node.template, tls?.tokens) };
  });
  const roots = cluster.hasTls ? readRoots(source.roots ?? join(source.out, 'tls', ROOTS)) : undefined;
  // New certificates get the lifetime that `init` or the last renewal chose.
  const models = wanted.map(({ template: { bundle, name } }) => join(bundle, 'etc', 'tls', name, `${name}.crt`));
  const [days] = models.filter((file) => existsSync(file)).map(daysOf);
  const pems =
    roots && (await nodeCertificates(nodes, { ...roots, random: systemRandom, nowMs: systemClock.wallMs(), days }));
  const bundles = await hostBundles(source.release, nodes, pems ?? [], { ...cluster, isCombined: true });
  return { bundles, tokens: nodes.flatMap(({ tokens }) => tokens) };
}

/** The token file at `installedPath`, if the operator has put it into the template's bundle. */
function bundledTokens(template: BundledConfig, installedPath: string | undefined): (NewFile & BundledTokens)[] {
  if (installedPath?.startsWith(`${TLS_ROOT}/`) !== true) return [];
  const path = join('etc', 'tls', relative(TLS_ROOT, installedPath));
  const file = join(template.bundle, path);
  return statIfExists(file) ? [{ path, content: readTextFile(file, 'token file'), mode: 0o600, source: file }] : [];
}

/** Renames an earlier bundle of the same host. */
export function writeBundle(out: string, { name, files }: HostBundle): void {
  const folder = join(out, 'hosts', name);
  if (existsSync(folder)) renameSync(folder, `${folder}.old-${Math.floor(systemClock.wallMs())}`);
  writeNewFiles(below(folder, files));
}

/** A single node that begins to grow has just restarted, and commits its new address only once it leads again. */
async function awaitReachableMembers(
  session: ClusterSession,
  endpoints: readonly string[],
  from: string,
): Promise<void> {
  if (endpoints.length === 1) await session.awaitStatus(endpoints.join(), (why) => why);
  await session.finder.callLeader(async (channel, options) => {
    const { members } = await channel.call(Admin.listMembers, { confirm: true }, options);
    if (isLoopback(from) || !members.some(({ address }) => isLoopback(address))) return;
    const why = `${from} cannot reach a store on loopback: install the bundle of 'init --adopt' first`;
    throw new SeqError('UNAVAILABLE', why, { definite: true });
  });
}

/** Reads the configs of all bundles, in the order of the hosts. A host's current bundle precedes its earlier ones. */
export function bundledConfigs(out: string) {
  const hosts = join(out, 'hosts');
  const bundles = (statIfExists(hosts) ? readdirSync(hosts) : []).map((host) => join(hosts, host));
  return bundles.flatMap((bundle) =>
    (['store', 'alloc'] as const).flatMap((role) => {
      const file = join(bundle, 'etc', `${role}.yaml`);
      if (statIfExists(file) === undefined) return [];
      const text = readTextFile(file, 'config file');
      const { name, cluster, advertise = '', tls } = parseConfig(text, file);
      return [{ bundle, file, text, role, name, cluster, address: advertise, tls }];
    }),
  );
}
