import { existsSync } from 'node:fs';
import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { hasCode, messageOf } from '../../base/errors.js';
import { RefusedError } from '../../daemon/exit.js';
import { ceilingOf, slotsOf } from '../../model/ceilings.js';
import { applyAll } from '../../store/snapshot/recover.js';
import type { StoreState } from '../../store/state/state.js';
import { dataDirOf, findIdentity } from '../../store/storage/data-dir.js';
import { DiskStorage } from '../../store/storage/raft-storage.js';
import type { ReplacedCluster } from './target.js';

/**
 * Compares a store's data with the state that will replace it. Resolves to `undefined` if the data is missing or
 * damaged. Throws RefusedError if there is no room to read it.
 */
export async function inspectReplaced(dataDir: string, snapshot: StoreState): Promise<ReplacedCluster | undefined> {
  if (!existsSync(dataDir)) return undefined;
  const state = await readCopy(dataDir)
    // The store's own disk may be full or read-only.
    .catch(() => readCopy(dataDir, join(tmpdir(), 'seqsvr')))
    .catch((error: unknown) => {
      // Damage of any kind is the usual reason for a restore, and must not prevent it.
      if (!hasCode(error, 'ENOSPC', 'EDQUOT')) return undefined;
      throw new RefusedError(
        `cannot check the bump against ${dataDir}: ${messageOf(error)}; free space, or set TMPDIR`,
      );
    });
  if (state?.cluster === undefined) return undefined;
  const { clusterId, foundingId } = state.cluster;
  const isRelated =
    foundingId !== undefined && snapshot.cluster?.foundingId !== undefined
      ? foundingId === snapshot.cluster.foundingId
      : idsOf(state).some((id) => idsOf(snapshot).includes(id));
  let neededBump = 0n;
  for (const [at, section] of state.sections.entries())
    for (const slot of slotsOf(section)) {
      // Another founding puts each key into another slot, so only the bump itself is certain.
      const saved = isRelated ? snapshot.sections[at] : undefined;
      const needed = ceilingOf(section, slot) - (saved === undefined ? 0n : ceilingOf(saved, slot));
      if (needed > neededBump) neededBump = needed;
    }
  return { clusterId, isRelated, neededBump, generation: state.version.generation };
}

/** The id of a cluster, and those of the clusters that it was restored from. */
export function idsOf({ cluster, lineage }: StoreState): readonly string[] {
  return cluster === undefined ? [] : [cluster.clusterId, ...lineage];
}

/** Opening a database rewrites its files, and the original must stay as it is. */
export async function readCopy(dataDir: string, beside = dataDir): Promise<StoreState | undefined> {
  const identity = await findIdentity(dataDir);
  if (identity === undefined) return undefined;
  const copy = await mkdtemp(`${beside}.probe-`);
  try {
    await cp(dataDir, copy, { recursive: true, dereference: true });
    const opened = await DiskStorage.open(dataDirOf(copy, identity, undefined), { type: 'joining' }, () => undefined);
    try {
      return applyAll(opened).state;
    } finally {
      await opened.storage.close();
    }
  } finally {
    await rm(copy, { recursive: true });
  }
}
