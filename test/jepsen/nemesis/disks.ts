import type { SeededRandom } from '../../harness/seeded-random.ts';
import { pause, until } from '../../harness/until.ts';
import { LEASE_MS, type World } from '../world.ts';
import { BrokenGuarantee, type Nemesis } from './nemesis.ts';

const ENDS_WITHIN_MS = 15_000;
/** The limit that GUARANTEES.md states for an election on slow disks. */
const PROGRESS_WITHIN_MS = 20_000;

/** Fills a store's disk after a few more bytes. The store must exit, and recover once there is space again. */
export const diskFull: Nemesis = {
  name: 'disk-full',
  needs: ['shim'],
  strike: (world, random) => {
    const bytes = random.below(20_000);
    return failing(world, random, {
      what: `disk full after ${bytes} bytes`,
      begin: (store) => world.diskOf(store).fill(bytes),
      proof: (store) =>
        world.diskOf(store).counts.refused > 0 ? `${world.diskOf(store).counts.refused} writes refused` : undefined,
    });
  },
};

/** Makes a store's syncs fail, either once or until the disk is healed. The store must exit. */
export const fsyncError: Nemesis = {
  name: 'fsync-error',
  needs: ['shim'],
  strike: (world, random) => {
    const after = random.below(50);
    const once = random.chance(0.5);
    return failing(world, random, {
      what: `fsync fails after ${after} more, ${once ? 'once' : 'for ever'}`,
      begin: (store) => world.diskOf(store).failSync({ after, once }),
      proof: (store) =>
        world.diskOf(store).counts.failed > 0 ? `${world.diskOf(store).counts.failed} syncs failed` : undefined,
    });
  },
};

/** Makes ONE store's disk report syncs that it did not perform, then cuts the power so that those writes are lost. */
export const lyingFsync: Nemesis = {
  name: 'lying-fsync',
  needs: ['shim'],
  async strike(world, random) {
    const store = await world.anyStore(random);
    const lieMs = 200 + random.below(LEASE_MS * 2);
    return world.holding([store], async () => {
      const disk = world.diskOf(store);
      const before = disk.counts.lied;
      disk.lie();
      await pause(lieMs);
      await world.cluster.kill(store);
      const lost = disk.losePower(random);
      disk.heal();
      await world.revive(store);
      // The store cannot detect the loss from its own disk. Only its peers know which entries it had acknowledged.
      await pause(LEASE_MS);
      if (!world.cluster.isRunning(store)) await world.revive(store);
      const isReplaced = await world.mend(store);
      const lied = disk.counts.lied - before;
      return {
        what:
          `fsync of ${store} lies for ${lieMs} ms, ` +
          `then power is lost${isReplaced ? '; quarantined and replaced' : ''}`,
        proof: lied > 0 ? `${lied} syncs lied, ${lost} bytes lost` : undefined,
      };
    });
  },
};

/** Cuts the power of all stores, or of all nodes, at the same time. Unsynced data is lost. */
export const powerLoss: Nemesis = {
  name: 'power-loss',
  needs: ['shim'],
  async strike(world, random) {
    const victims = random.chance(0.5) ? world.nodes : world.stores;
    const downMs = random.below(LEASE_MS);
    return world.holding(victims, async () => {
      await Promise.all(victims.map((name) => world.cluster.kill(name)));
      const lost = world.stores.map((name) => world.diskOf(name).losePower(random));
      await pause(downMs);
      await Promise.all(victims.map((name) => world.revive(name)));
      const quarantined = await Promise.all(world.stores.map((name) => world.isQuarantined(name)));
      const count = quarantined.filter(Boolean).length;
      if (count > 0)
        throw new BrokenGuarantee(`an honest loss of power quarantined ${count} stores\n${world.cluster.lastWords()}`);
      return {
        what: `${victims.length} nodes lose power at once, down ${downMs} ms`,
        proof: `unsynced bytes lost: ${lost.join(' ')}`,
      };
    });
  },
};

/** Makes each sync of one store take 1 to 30 s. If the other stores form a quorum, they must keep committing. */
export const hungDisk: Nemesis = {
  name: 'hung-disk',
  needs: ['shim'],
  async strike(world, random) {
    const store = await world.anyStore(random);
    const hangMs = 1_000 + random.below(29_000);
    const durationMs = LEASE_MS + random.below(LEASE_MS * 4);
    const disk = world.diskOf(store);
    const before = disk.counts.hung;
    disk.hang(hangMs);
    try {
      await pause(durationMs);
      if (world.stores.length >= 3) await requireProgress(world, `the disk of ${store} hangs`);
    } finally {
      disk.heal();
    }
    const hung = disk.counts.hung - before;
    return {
      what: `syncs of ${store} take ${hangMs} ms, for at least ${durationMs} ms`,
      proof: hung > 0 ? `${hung} syncs hung` : undefined,
    };
  },
};

/** Makes every store's syncs take 0.3 to 1 s, and may kill the leader. The cluster must still make progress. */
export const slowDisks: Nemesis = {
  name: 'slow-disks',
  needs: ['shim'],
  async strike(world, random) {
    const syncMs = 300 + random.below(701);
    const victims = random.chance(0.5) ? [await world.cluster.leader()] : [];
    const what = `syncs of all stores take ${syncMs} ms${victims.map((name) => `, and ${name} is killed`).join('')}`;
    const disks = world.stores.map((store) => world.diskOf(store));
    const slowCount = (): number => disks.reduce((sum, { counts }) => sum + counts.hung, 0);
    const before = slowCount();
    for (const disk of disks) disk.hang(syncMs);
    try {
      await pause(LEASE_MS * 2);
      await world.holding(victims, async () => {
        for (const name of victims) await world.cluster.kill(name);
        await Promise.all([requireProgress(world, what), ...victims.map((name) => world.revive(name))]);
      });
    } finally {
      for (const disk of disks) disk.heal();
    }
    return { what, proof: slowCount() > before ? `${slowCount() - before} syncs were slow` : undefined };
  },
};

/** Waits until one leader has applied further entries of the load, and every AllocSvr has a lease. */
async function requireProgress({ cluster, allocs }: World, fault: string): Promise<void> {
  let first: { readonly term: bigint; readonly appliedIndex: bigint } | undefined;
  await until(`the cluster commits and serves while ${fault}`, PROGRESS_WITHIN_MS, async () => {
    const leader = await cluster.storeStatus(await cluster.leader());
    if (first?.term !== leader.term) first = leader;
    const statuses = await Promise.all(allocs.map((name) => cluster.allocStatus(name)));
    // Require two entries, because a single one could be the no-op of a new leader.
    return (leader.appliedIndex > first.appliedIndex + 1n && statuses.every(({ isServing }) => isServing)) || undefined;
  });
}

/** Injects a disk fault into one store, checks that the store exits, and restarts it once the disk is healed. */
async function failing(
  world: World,
  random: SeededRandom,
  options: {
    readonly what: string;
    readonly begin: (store: string) => void;
    readonly proof: (store: string) => string | undefined;
  },
) {
  const store = await world.anyStore(random);
  const downMs = random.below(LEASE_MS);
  return world.holding([store], async () => {
    const disk = world.diskOf(store);
    const refused = disk.counts.refused + disk.counts.failed;
    options.begin(store);
    // The store's last write may have completed before the fault began, so it fails only at its next write.
    const hasEnded = await until(`${store} ends by itself`, ENDS_WITHIN_MS, () =>
      world.cluster.isRunning(store) ? undefined : true,
    ).catch(() => false);
    const hasFailed = disk.counts.refused + disk.counts.failed > refused;
    if (hasFailed && !hasEnded)
      throw new BrokenGuarantee(`the disk of ${store} failed, and it goes on: ${options.what}`);
    const end = world.cluster.endOf(store);
    await pause(downMs);
    disk.heal();
    if (!world.cluster.isRunning(store)) await world.revive(store);
    const isReplaced = await world.mend(store);
    return {
      what:
        `${options.what} at ${store}; ${end === undefined ? 'it went on' : `it ended with ${end}`}` +
        (isReplaced ? '; quarantined and replaced' : ''),
      proof: hasFailed ? options.proof(store) : undefined,
    };
  });
}
