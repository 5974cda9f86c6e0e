import { existsSync, lchownSync, lstatSync, readdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { CountersFile } from '../../alloc/handoff/counters-file.ts';
import { KnownStoresFile } from '../../alloc/known-stores.ts';
import { renameDurably, syncDirectory, syncTree } from '../../base/durable-file.ts';
import { invalid, show } from '../../base/errors.ts';
import { statIfExists } from '../../base/file-stats.ts';
import { systemRandom } from '../../base/random.ts';
import { isLoopback } from '../../model/address.ts';
import { DEFAULT_GEOMETRY, isSameGeometry, showGeometry } from '../../model/geometry.ts';
import { parseAllocId } from '../../model/ids.ts';
import { type RestoreOptions, type RestoreReport, restoreStores } from '../../store/snapshot/restore.ts';
import type { Cluster, StoreState } from '../../store/state/state.ts';
import { requireUnlocked } from '../../store/storage/classic-level.ts';
import { makeFolder, withPathErrors } from '../dev/data-dir.ts';
import { parseHost, peerAddressFor } from '../init/configs.ts';
import { ALLOC, STORE } from '../serve/config.ts';
import { idsOf } from './replaced-data.ts';
import type { RestoreTarget } from './target.ts';

/** The entries of a store's own directory, a dev cluster, and another machine of a cluster. */
const FOREIGN = /^(identity\.json|cluster\.json|store-(?!1$)\d+)$/;

/** The directory of `serve --data`. Throws INVALID_ARGUMENT if `serve` could not run there, or on this snapshot. */
export async function nodeTarget(data: string, state: StoreState, old: Cluster): Promise<RestoreTarget> {
  const folder = resolve(data);
  const names = withPathErrors(data, () => (statIfExists(folder) ? readdirSync(folder) : []), 'serve');
  if (data === '' || names.some((name) => FOREIGN.test(name)))
    throw invalid(`--data must be a new directory or that of 'seqsvr serve', got ${show(data)}`);
  if (!isSameGeometry(old.geometry, DEFAULT_GEOMETRY))
    throw invalid(`serve needs the default geometry, but the snapshot has ${showGeometry(old.geometry)}: use --config`);
  // The node commits its real address when it starts.
  const address = state.members.map((member) => member.address).find(isLoopback) ?? parseHost('127.0.0.1');
  const served = await new KnownStoresFile(join(folder, ALLOC)).read();
  const isLater = !idsOf(state).some((id) => id === served?.clusterId);
  const known = served && { clusterId: served.clusterId, isRelated: !isLater || served.foundingId === old.foundingId };
  // An interrupted restore has already moved the data.
  const setAside = names.filter((name) => /^replaced-\d+$/.test(name)).sort();
  return {
    clusterId: systemRandom.id128(),
    members: [{ id: 1, name: STORE, address, peerAddress: peerAddressFor(address) }],
    successorId: isLater && served?.foundingId === old.foundingId ? served?.clusterId : undefined,
    oldDataDirs: [STORE, ...setAside.slice(-1)].map((name) => join(folder, name)),
    replaced: known,
    savedCounters: new CountersFile(join(folder, ALLOC), parseAllocId(ALLOC)),
    requireUnused: () => requireUnlocked(join(folder, STORE)),
    write: (options) => replaceStore({ ...options, folder, isFolderShared: true, allocs: [parseAllocId(ALLOC)] }),
    nextSteps: [`start the node on ${folder}, with --require-data, and take a new snapshot`],
  };
}

async function replaceStore(options: RestoreOptions): Promise<RestoreReport> {
  const { folder, isRehearsal, wallMs } = options;
  const [store, alloc] = [join(folder, STORE), join(folder, ALLOC)];
  if (isRehearsal && [store, alloc].some(existsSync))
    throw invalid(`a rehearsal needs a new directory, but ${folder} belongs to a node`);
  await requireUnlocked(store);
  // This comes FIRST: `serve` refuses an AllocSvr's directory without a store, so an interruption cannot start it at 1.
  const created = withPathErrors(folder, () => [folder, alloc].flatMap((path) => makeFolder(path).created), 'serve');
  for (const path of created) await syncDirectory(dirname(path));
  const oldData = existsSync(store) ? join(folder, `replaced-${Math.floor(wallMs)}`) : undefined;
  if (oldData !== undefined) await renameDurably(store, oldData);
  const report = await restoreStores(options);
  for (const path of [store, alloc]) {
    if (process.getuid?.() === 0) chownTree(path, statSync(folder));
    await syncTree(path);
  }
  return { ...report, ...(oldData !== undefined && { oldData }) };
}

/** Follows no symbolic link. */
function chownTree(path: string, owner: { readonly uid: number; readonly gid: number }): void {
  if (lstatSync(path).isDirectory()) for (const name of readdirSync(path)) chownTree(join(path, name), owner);
  lchownSync(path, owner.uid, owner.gid);
}
