import { existsSync, readdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { systemClock } from '../../base/clock.js';
import { invalid, SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { readTextFile } from '../../base/text-file.js';
import { parseConfig } from '../../config/config.js';
import { EXIT } from '../../daemon/exit.js';
import { isLoopback } from '../../model/address.js';
import { AdminServiceService as Admin } from '../../rpc/gen/seqsvr/v1/admin.js';
import { below, writeNewFiles } from '../commands/init.js';
import type { ConnectionArgs } from '../connection.js';
import { hostBundles, hostOf } from '../host-bundle.js';
import { nodeCertificates, readRoots, ROOTS } from '../init/certificates.js';
import { allocAddressFor, parseHost } from '../init/configs.js';
import { joiningAllocConfig, joiningConfig } from '../init/joining-config.js';
import { fetchJoinedCluster } from '../member/config.js';
import { print } from '../output.js';
import { fetchArbiter, type StoreSession, withSession } from '../session.js';
import { printDryRun, type Streams } from '../terminal.js';

interface HostBundleArgs extends ConnectionArgs {
  readonly host: string;
  readonly out: string;
  readonly release: string;
  readonly roots: string | undefined;
  readonly isDryRun: boolean;
}

/**
 * `seqctl host bundle HOST` writes the bundle of a joining machine, with the settings of the first bundle in `out`. An
 * earlier bundle of that host is renamed. Throws INVALID_ARGUMENT if `out` has no bundle of this cluster.
 */
export function hostBundle(args: HostBundleArgs, streams: Streams): Promise<number> {
  const address = parseHost(args.host);
  const [hosts, allocAddress] = [join(args.out, 'hosts'), allocAddressFor(address)];
  const [stores, allocs] = [bundledConfigs(hosts, 'store'), bundledConfigs(hosts, 'alloc')];
  return withSession(args, streams, async (session) => {
    const { finder } = session;
    await awaitReachableMembers(session, args.endpoints, address);
    const cluster = await fetchJoinedCluster(finder, args);
    const [store, alloc] = [stores, allocs].map((all) => all.find((one) => one.cluster === cluster.clusterId));
    if (store === undefined || alloc === undefined)
      throw invalid(`--out must be where 'init --release' wrote cluster ${cluster.clusterId}, got ${args.out}`);
    const registered = (await fetchArbiter(finder)).allocs.map((one) => ({ ...one, name: one.id }));
    // Bundles that are not installed yet have taken their names too. A known address keeps its name.
    const known = [...cluster.members, ...registered, ...stores, ...allocs];
    const number = 1 + Math.max(...known.map(({ name }) => Number(/-(\d+)$/.exec(name)?.[1] ?? 0)));
    const nodeOf = (role: 'store' | 'alloc', at: string, template: typeof store) => {
      const node = { name: known.find((one) => one.address === at)?.name ?? `${role}-${number}`, address: at };
      const text = (role === 'store' ? joiningConfig : joiningAllocConfig)({ ...node, template }, cluster);
      return { ...node, role, text, tls: parseConfig(text, `${role}.yaml`).tls };
    };
    const nodes = [nodeOf('store', address, store), nodeOf('alloc', allocAddress, alloc)];
    const roots = cluster.hasTls ? readRoots(args.roots ?? join(args.out, 'tls', ROOTS)) : undefined;
    const pems =
      roots && (await nodeCertificates(nodes, { ...roots, random: systemRandom, nowMs: systemClock.wallMs() }));
    const bundles = await hostBundles(args.release, nodes, pems ?? [], { isCombined: true, members: cluster.members });
    const [folder, names] = [join(hosts, hostOf({ address })), nodes.map(({ name }) => name)];
    if (args.isDryRun) return printDryRun(streams, args, { command: 'host bundle', change: `this writes ${folder}` });
    if (existsSync(folder)) renameSync(folder, `${folder}.old-${Math.floor(systemClock.wallMs())}`);
    writeNewFiles(bundles.flatMap(({ files }) => below(folder, files)));
    print(streams.output, args.output, { kind: 'HostBundle', body: { bundle: folder, names }, table: `${folder}\n` });
    streams.output.talk(`copy it to its machine, run its install.sh as root, and then: seqctl host add ${args.host}`);
    return EXIT.ok;
  });
}

/** A single node that begins to grow has just restarted, and commits its new address only once it leads again. */
async function awaitReachableMembers(session: StoreSession, endpoints: readonly string[], from: string): Promise<void> {
  if (endpoints.length === 1) await session.awaitStatus(endpoints.join(), (why) => why);
  await session.finder.callLeader(async (channel, options) => {
    const { members } = await channel.call(Admin.listMembers, { confirm: true }, options);
    if (isLoopback(from) || !members.some(({ address }) => isLoopback(address))) return;
    const why = `${from} cannot reach a store on loopback: install the bundle of 'init --adopt' first`;
    throw new SeqError('UNAVAILABLE', why, { definite: true });
  });
}

/** Reads the configs of one role from all bundles, in the order of the hosts. */
function bundledConfigs(hosts: string, role: 'store' | 'alloc') {
  const files = (existsSync(hosts) ? readdirSync(hosts) : []).map((host) => join(hosts, host, 'etc', `${role}.yaml`));
  return files.filter(existsSync).map((file) => {
    const text = readTextFile(file, 'config file');
    const { name, cluster, advertise } = parseConfig(text, file);
    return { file, text, name, cluster, address: advertise };
  });
}
