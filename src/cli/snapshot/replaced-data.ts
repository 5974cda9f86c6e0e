import { existsSync } from 'node:fs';
import { cp, mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { CountersFile } from '../../alloc/handoff/counters-file.ts';
import { hasCode, messageOf } from '../../base/errors.ts';
import { RefusedError } from '../../daemon/exit.ts';
import { type Ceilings, ceilingOf, highestOf, slotsOf } from '../../model/ceilings.ts';
import { counterCountOf } from '../../model/keys.ts';
import { applyAll } from '../../store/snapshot/recover.ts';
import { BUMP_MAX } from '../../model/jump.ts';
import { type Salvage, salvage } from '../../store/snapshot/salvage.ts';
import type { StoreState } from '../../store/state/state.ts';
import { dataDirOf, findIdentity } from '../../store/storage/data-dir.ts';
import { DiskStorage } from '../../store/storage/raft-storage.ts';
import type { ReplacedCluster } from './target.ts';

/** What can go wrong if a bump is not compared with the whole of the old data. */
export const UNCHECKED_RISK =
  'numbers repeat if an import, an advance or a restore since the snapshot exceeds the jump; if so, pass --bump N';

/** What a data directory has told about the bump. */
export interface DataComparison {
  /** Absent unless the data is intact. */
  readonly cluster?: ReplacedCluster;
  /** The least bump for what damaged data still shows. */
  readonly leastBump?: bigint;
  /** A line for the operator. */
  readonly report: string;
}

/**
 * Compares a store's data with the state that will replace it. Resolves to `undefined` if there is no data. Throws
 * RefusedError if there is no room to read it.
 */
export async function inspectReplaced(dataDir: string, snapshot: StoreState): Promise<DataComparison | undefined> {
  if (!existsSync(dataDir)) return undefined;
  const state = await withRoom(dataDir, (beside) => readCopy(dataDir, beside));
  if (state instanceof Error || (state === undefined && existsSync(join(dataDir, 'db'))))
    return inspectDamaged(dataDir, snapshot);
  if (state?.cluster === undefined) return undefined;
  const isRelated = areRelated(state, snapshot);
  const neededBump = highest(needsOf(state.sections.entries(), isRelated ? snapshot : undefined));
  return {
    cluster: { clusterId: state.cluster.clusterId, isRelated, neededBump, generation: state.version.generation },
    report: `compared with the data in ${dataDir}, which needs a jump of at least ${neededBump}`,
  };
}

async function inspectDamaged(dataDir: string, snapshot: StoreState): Promise<DataComparison> {
  const found = await withRoom(dataDir, (beside) =>
    onCopy(dataDir, beside, (copy) => salvage(join(copy, 'db'), snapshot)),
  );
  const needs = found instanceof Error ? [] : salvagedNeeds(found, snapshot);
  if (needs.length === 0) {
    const reason = found instanceof Error ? messageOf(found) : 'no counter is left';
    return { report: `warning: could not read the data in ${dataDir} (${reason}), so ${UNCHECKED_RISK}` };
  }
  // The records of the state have no checksum, so damage can make a ceiling absurd.
  const leastBump = highest(needs.filter((needed) => needed <= BUMP_MAX));
  const leftOut =
    highest(needs) > BUMP_MAX ? `, apart from counters that need more than the maximum of ${BUMP_MAX}` : '';
  const shown = leastBump > 0n ? `needs a jump of at least ${leastBump}` : 'has nothing newer than the snapshot';
  const report =
    `warning: the data in ${dataDir} is damaged, and what could still be read ${shown}${leftOut}; ` +
    `the rest is unknown, so ${UNCHECKED_RISK}`;
  return { leastBump, report };
}

/** Compares the counters that an AllocSvr has saved at a clean stop. Resolves to `undefined` if it can read none. */
export async function inspectSaved(
  file: CountersFile,
  { clusterId, isRelated }: ReplacedCluster,
  { cluster, sections }: StoreState,
): Promise<DataComparison | undefined> {
  const saved = cluster && (await file.load({ clusterId, uidCountOf: (at) => counterCountOf(cluster, at) }));
  if (saved === undefined || 'refused' in saved || saved.length === 0) return undefined;
  const needs = saved.map(({ section, trueMax }) => {
    const known = isRelated ? sections[section] : undefined;
    return trueMax - (known === undefined ? 0n : highestOf(known.maxSeq, known.ceilings));
  });
  const leastBump = highest(needs.filter((needed) => needed <= BUMP_MAX));
  return {
    leastBump,
    report: `the counters that the node saved at its last stop need a jump of at least ${leastBump}`,
  };
}

function salvagedNeeds({ state, raises }: Salvage, snapshot: StoreState): bigint[] {
  const granted = [...state.sections.entries()].filter(([, { epoch }]) => epoch > 0);
  return needsOf([...granted, ...raises], areRelated(state, snapshot) ? snapshot : undefined);
}

/** Returns the bump for each ceiling. Another founding puts each key into another slot, so it has no `snapshot`. */
function needsOf(sections: Iterable<readonly [number, Ceilings]>, snapshot: StoreState | undefined): bigint[] {
  return [...sections].flatMap(([at, section]) => {
    const saved = snapshot?.sections[at];
    return slotsOf(section).map(
      (slot) => ceilingOf(section, slot) - (saved === undefined ? 0n : ceilingOf(saved, slot)),
    );
  });
}

function highest(bumps: readonly bigint[]): bigint {
  return bumps.reduce((most, bump) => (bump > most ? bump : most), 0n);
}

function areRelated(state: StoreState, snapshot: StoreState): boolean {
  const [own, saved] = [state.cluster?.foundingId, snapshot.cluster?.foundingId];
  return own !== undefined && saved !== undefined
    ? own === saved
    : idsOf(state).some((id) => idsOf(snapshot).includes(id));
}

/** The id of a cluster, and those of the clusters that it was restored from. */
export function idsOf({ cluster, lineage }: StoreState): readonly string[] {
  return cluster === undefined ? [] : [cluster.clusterId, ...lineage];
}

/** Resolves to any failure but a lack of room, because damage is the usual reason for a restore. */
function withRoom<Value>(dataDir: string, read: (beside: string) => Promise<Value>): Promise<Value | Error> {
  return (
    read(dataDir)
      // The store's own disk may be full or read-only.
      .catch(() => read(join(tmpdir(), 'seqsvr')))
      .catch((error: unknown) => {
        if (!hasCode(error, 'ENOSPC', 'EDQUOT')) return new Error(messageOf(error));
        throw new RefusedError(
          `cannot check the jump against ${dataDir}: ${messageOf(error)}; free space, or set TMPDIR`,
        );
      })
  );
}

/** Resolves to `undefined` if the directory has no identity. */
export async function readCopy(dataDir: string, beside = dataDir): Promise<StoreState | undefined> {
  const identity = await findIdentity(dataDir);
  if (identity === undefined) return undefined;
  return onCopy(dataDir, beside, async (copy) => {
    const opened = await DiskStorage.open(dataDirOf(copy, identity, undefined), { type: 'joining' }, () => undefined);
    try {
      return applyAll(opened).state;
    } finally {
      await opened.storage.close();
    }
  });
}

/** Opening a database rewrites its files, and the original must stay as it is. */
async function onCopy<Value>(dataDir: string, beside: string, read: (copy: string) => Promise<Value>): Promise<Value> {
  await using copy = await mkdtempDisposable(`${beside}.probe-`);
  await cp(dataDir, copy.path, { recursive: true, dereference: true });
  return await read(copy.path);
}
