import type { CountersFile } from '../../alloc/handoff/counters-file.ts';
import type { TlsFiles } from '../../config/tls.ts';
import type { RestoreOptions, RestoreReport } from '../../store/snapshot/restore.ts';

/** Where a restore goes: to a `serve` node, into host bundles, or to the members of a config file. */
export interface RestoreTarget {
  /** The id of the new cluster. */
  readonly clusterId: string;
  readonly members: RestoreOptions['members'];
  /** The credentials with which to ask whether the old cluster still runs. */
  readonly tls?: TlsFiles | undefined;
  /** A cluster that has continued the snapshot's history already. No estimate covers its numbers. */
  readonly successorId?: string | undefined;
  /** The directories on this machine that may hold data which the restore replaces, the current one first. */
  readonly oldDataDirs: readonly string[];
  /** Tells the operator of a comparison that happens after the restore. */
  readonly laterCheck?: string;
  /** What is known about the replaced cluster without its data. */
  readonly replaced?: ReplacedCluster | undefined;
  /** Where its AllocSvr has saved the counters, if it stopped cleanly. */
  readonly savedCounters?: CountersFile;
  /** Throws INVALID_ARGUMENT if a node still changes that data. */
  requireUnused?(): Promise<void>;
  /** Called after the confirmation. Nothing may be written before. */
  write(options: Omit<RestoreOptions, 'folder'>): Promise<RestoreReport>;
  /** Shown before the confirmation. */
  readonly warnings?: readonly string[];
  readonly nextSteps: readonly string[];
}

/** The cluster whose data a restore replaces. */
export interface ReplacedCluster {
  readonly clusterId: string;
  /** Whether it shares its history with the snapshot. */
  readonly isRelated: boolean;
  /** The least bump that repeats none of its numbers. Absent unless its data is intact. */
  readonly neededBump?: bigint;
  readonly generation?: number;
}
