import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { renameDurably, syncDirectory, syncTree } from '../../base/durable-file.ts';
import { invalid } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import type { TlsFiles } from '../../config/tls.ts';
import { parseAllocId } from '../../model/ids.ts';
import { restoreStores } from '../../store/snapshot/restore.ts';
import type { Cluster, StoreState } from '../../store/state/state.ts';
import { parseLayout } from '../init/command.ts';
import { hostOf } from '../init/host-bundle.ts';
import { bundledConfigs, type BundleSource, joiningBundles, writeBundle } from '../host/bundle.ts';
import { bundleTokenWarnings } from '../host/tokens.ts';
import { ADMIN } from '../init/certificates.ts';
import { type NamedAddress, peerAddressFor } from '../init/configs.ts';
import { idsOf } from './replaced-data.ts';
import type { RestoreTarget } from './target.ts';

/** Once the cluster has served, the data in a bundle is an old copy. The installer refuses it after this time. */
const INSTALL_WITHIN_HOURS = 24;

/**
 * A joining bundle for each of `hosts`, whose directory `restore-ID` holds the store's `data`, the ids of the clusters
 * that it `replaces`, its `bump`, and the Unix second at which it `expires`. A rehearsal replaces neither the
 * bundles nor the data of the snapshot's cluster and its restores. Throws INVALID_ARGUMENT.
 */
export async function hostsTarget(
  args: BundleSource & { readonly hosts: string; readonly isRehearsal: boolean },
  state: StoreState,
  old: Cluster,
): Promise<RestoreTarget> {
  const [clusterId, layout] = [systemRandom.id128(), parseLayout(args)];
  const earlier = bundledConfigs(args.out);
  const own = earlier.filter(({ cluster }) => cluster === old.clusterId);
  const known = [...state.members, ...state.allocs.map(({ id, address }) => ({ name: id, address })), ...own];
  const nodesOf = (role: 'store' | 'alloc', listed: readonly NamedAddress[]) =>
    keepNames(listed, known).map((node) => {
      const sameHost = earlier.filter(({ address }) => address === node.address);
      const model = [...sameHost, ...own, ...earlier].find((config) => config.role === role);
      if (model?.cluster === undefined) throw invalid(`--out must be where 'init --release' wrote, got ${args.out}`);
      return { ...node, template: { ...model, text: model.text.replaceAll(model.cluster, clusterId) } };
    });
  const [stores, allocs] = [nodesOf('store', layout.stores), nodesOf('alloc', layout.allocs)];
  const members = stores.map(({ name, address }, at) => ({
    id: at + 1,
    name,
    address,
    peerAddress: peerAddressFor(address),
  }));
  const hasTls = stores.some(({ template }) => template.tls !== undefined);
  const cluster = { clusterId, geometry: old.geometry, members, hasTls, isRestored: true };
  const { bundles, tokens } = await joiningBundles([...stores, ...allocs], cluster, args);
  const earlierIds = earlier.flatMap((config) => config.cluster ?? []);
  const successors = earlier.filter((config) => {
    const list = join(config.bundle, `restore-${config.cluster}`, 'replaces');
    return existsSync(list) && readFileSync(list, 'utf8').includes(old.clusterId);
  });
  const spared = args.isRehearsal ? [...idsOf(state), ...successors.map((config) => config.cluster)] : [];
  const replaces = new Set([...idsOf(state), ...earlierIds].filter((id) => !spared.includes(id)));
  const bundleOf = (host: string): string =>
    earlier.some((config) => basename(config.bundle) === host && spared.includes(config.cluster))
      ? `${host}.rehearsal`
      : host;
  const folderOf = (store: NamedAddress): string => resolve(args.out, 'hosts', bundleOf(hostOf(store)));

  const write: RestoreTarget['write'] = async (options) => {
    const folder = resolve(args.out, `.restore-${clusterId}`);
    const report = await restoreStores({ ...options, folder, allocs: allocs.map(({ name }) => parseAllocId(name)) });
    for (const bundle of bundles) writeBundle(args.out, { ...bundle, name: bundleOf(bundle.name) });
    const dataDirs: string[] = [];
    for (const store of stores) {
      const restore = join(folderOf(store), `restore-${clusterId}`);
      mkdirSync(`${restore}.part`);
      writeFileSync(`${restore}.part/replaces`, `${[...replaces].join('\n')}\n`);
      writeFileSync(`${restore}.part/expires`, `${Math.floor(options.wallMs / 1000) + INSTALL_WITHIN_HOURS * 3600}\n`);
      writeFileSync(`${restore}.part/bump`, `${options.bump}\n`);
      await renameDurably(join(folder, store.name), `${restore}.part/data`);
      await syncTree(folderOf(store));
      await renameDurably(`${restore}.part`, restore);
      dataDirs.push(join(restore, 'data'));
    }
    rmdirSync(folder);
    for (const parent of [join(args.out, 'hosts'), args.out]) await syncDirectory(parent);
    return { ...report, dataDirs };
  };
  const [successor] = args.isRehearsal ? [] : successors;
  const nextSteps = [
    `within ${INSTALL_WITHIN_HOURS} hours, copy each bundle to its machine and run its install.sh there as root:`,
    ...stores.map((store) => `  ${folderOf(store)}`),
    args.isRehearsal
      ? 'install.sh refuses a machine of the real cluster; never give applications the addresses of a rehearsal'
      : 'begin with the machines that still have data, where install.sh checks the size of the jump',
    'once the cluster runs, delete restore-*/data in each bundle: installing that data again would repeat numbers',
  ];
  const isRelated = successor !== undefined || earlierIds.some((id) => idsOf(state).includes(id));
  const [replaced] = earlierIds.map((id) => ({ clusterId: id, isRelated }));
  return {
    clusterId,
    members,
    tls: adminFilesIn(args.out),
    warnings: bundleTokenWarnings(tokens, []),
    successorId: successor?.cluster,
    oldDataDirs: successor ? [join(successor.bundle, `restore-${successor.cluster}`, 'data')] : [],
    laterCheck: 'install.sh will compare the jump with the data of each machine',
    replaced,
    write,
    nextSteps,
  };
}

/** The operator's credentials from `init`, if they are still there. */
function adminFilesIn(out: string): TlsFiles | undefined {
  const at = (name: string): string => join(out, 'tls', ADMIN, name);
  const files = { ca: at('ca.crt'), cert: at(`${ADMIN}.crt`), key: at(`${ADMIN}.key`) };
  return Object.values(files).every((file) => existsSync(file)) ? files : undefined;
}

/** A known address keeps its name. Every other takes the first of the listed names that is still free. */
function keepNames(listed: readonly NamedAddress[], known: readonly NamedAddress[]): NamedAddress[] {
  const kept = listed.map(({ address }) => known.find((node) => node.address === address));
  const free = listed.filter(({ name }) => !kept.some((node) => node?.name === name));
  return listed.map((node, at) => ({ ...node, name: (kept[at] ?? free.shift() ?? node).name }));
}
