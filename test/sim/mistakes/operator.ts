import { atOnce } from '../../../src/base/slices.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { addSet } from '../../../src/cli/set/command.ts';
import { StoreFinder } from '../../../src/admin/store-finder.ts';
import { EXIT, RefusedError } from '../../../src/daemon/exit.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import { restoreInto } from '../../../src/store/snapshot/restore.ts';
import type { StateCopy } from '../../../src/store/snapshot/source.ts';
import { Replica } from '../../../src/store/state/replica.ts';
import type { Deployment } from './deployment.ts';
import type { Site } from './site.ts';

const COMMAND_TIMEOUT_MS = 30_000;
/** A command may fail because a node has just crashed, so the operator repeats it. */
const ATTEMPTS_MAX = 10;
const RETRY_AFTER_MS = 1_000;

export interface Snapshot extends StateCopy {
  /** The id of the snapshot's cluster, followed by the ids of the clusters that it was restored from. */
  readonly clusterIds: readonly string[];
  /** The version of the set map in it; 0 before the first `set add`. */
  readonly mapVersion: number;
}

/** Returns `undefined` while the cluster has no leader. */
export function takeSnapshot({ leader, config }: Deployment): Snapshot | undefined {
  if (leader === undefined) return undefined;
  const { lineage, cluster } = leader.state;
  return {
    ...atOnce(leader.copyState()),
    clusterIds: [config.clusterId, ...lineage],
    mapVersion: cluster?.sets.version ?? 0,
  };
}

interface Restore {
  readonly snapshot: Snapshot;
  readonly into: Deployment;
  readonly bump: bigint;
  readonly isRehearsal: boolean;
  /** The flag --member-of. */
  readonly isMember?: boolean;
}

/** Runs the product's restore onto the empty disks of a cluster that has not started yet. */
export async function restore({ desk }: Site, { snapshot, into, ...options }: Restore): Promise<void> {
  const replica = new Replica(new Map(), () => undefined);
  const records = replica.parseSnapshot(snapshot.data);
  if (records === undefined) throw new Error('a snapshot of the leader cannot be read');
  replica.restore(records);
  const { clusterId } = into.config;
  const targets = into.stores.map(({ disk, nodeId }) => ({
    dataDir: disk.dataDir({ clusterId, nodeId, nodeUuid: desk.random.id128() }),
    disk: disk.mountedBy(desk),
  }));
  const members = into.stores[0]!.members;
  await restoreInto({ ...options, replica, at: snapshot, clusterId, members, wallMs: desk.clock.wallMs() }, targets);
}

interface SetAdd {
  readonly name: string;
  /** The set at --seeds. */
  readonly added: Deployment;
  /** The set at --endpoints. */
  readonly contacted: Deployment;
  readonly replaces?: string | undefined;
}

/** Repeats the product's `seqctl set add` until it exits with 0, and reports a violation if it never does. */
export async function setAdd(site: Site, { name, added, contacted, replaces }: SetAdd): Promise<void> {
  const { clock, random } = site.desk;
  const endpoints = contacted.stores.map(({ address }) => address);
  const seeds = added.stores.map(({ address }) => address).join(',');
  const connection = { endpoints, timeoutMs: COMMAND_TIMEOUT_MS, isTimeoutGiven: false, output: 'json' } as const;
  // No caller of a run has counted keys outside the home set, so --abandon-keys is safe.
  const args = {
    ...connection,
    name,
    seeds,
    replaces,
    home: 'main',
    abandonsKeys: true,
    isDryRun: false,
    isConfirmed: true,
    reason: '',
  };
  let lastOutput = '';
  const write = (text: string): void => void (lastOutput += text.replaceAll(/\s+/g, ' '));
  const streams = {
    output: { out: write, talk: write },
    terminal: { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') },
  };
  for (let attempt = 1; attempt <= ATTEMPTS_MAX; attempt++) {
    lastOutput = '';
    const pool = new ChannelPool({ clock, wire: site.wireOf(site.desk) });
    try {
      if ((await addSet(new StoreFinder({ ...connection, pool, clock, random }), args, streams)) === EXIT.ok) return;
    } catch (error) {
      if (!(error instanceof SeqError || error instanceof RefusedError)) throw error;
      write(error.message);
    } finally {
      pool.close();
      site.log('desk', { type: 'setAdd', name, seeds, output: lastOutput });
    }
    await site.sleep(RETRY_AFTER_MS);
  }
  site.report('stuck', `set add ${name} failed ${ATTEMPTS_MAX} times: ${lastOutput}`);
}
