import type { TlsFiles } from '../../config/tls.js';
import type { RestoreOptions, RestoreReport } from '../../store/snapshot/restore.js';

/** Where a restore goes: to a `serve` node, into host bundles, or to the members of a config file. */
export interface RestoreTarget {
  /** The id of the new cluster. */
  readonly clusterId: string;
  readonly members: RestoreOptions['members'];
  /** The credentials with which to ask whether the old cluster still runs. */
  readonly tls?: TlsFiles | undefined;
  /** A cluster that has continued the snapshot's history already. No estimate covers its numbers. */
  readonly successorId?: string | undefined;
  /** Called after the confirmation. Nothing may be written before. */
  write(options: Omit<RestoreOptions, 'folder'>): Promise<RestoreReport>;
  readonly nextSteps: readonly string[];
}
