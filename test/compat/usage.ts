import { systemClock } from '../../src/base/clock.ts';
import { systemRandom } from '../../src/base/random.ts';
import type { AllocId, Incarnation } from '../../src/model/ids.ts';
import { type LeaseTerms, waitMsOf } from '../../src/model/lease.ts';
import { ChannelPool } from '../../src/rpc/client/channel-pool.ts';
import { setMapToWire } from '../../src/rpc/codec/model.ts';
import { PlacementServiceService } from '../../src/rpc/gen/seqsvr/v1/placement.ts';
import { StoreClient } from '../../src/store/client/client.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { until } from '../harness/until.ts';
import type { Seqctl } from '../harness/releases/seqctl.ts';

const CALL_LIMIT_MS = 10_000;
const MOVED_LIMIT_MS = 20_000;
/** An AllocSvr that is known, has died and is removed. */
const GHOST = 'alloc-ghost' as AllocId;
/** The set that the cluster is told of lies far from the uids that are called on; nobody asks for it. */
const FAR = {
  name: 'far',
  firstUid: 1_000_000_000n,
  lastUid: 1_000_000_001n,
  seeds: ['127.0.0.1:1'],
  clusterId: 'f'.repeat(32),
};

export interface Operating {
  readonly cluster: TestCluster;
  readonly seqctl: Seqctl;
  /** What `geometry` in the config of its stores says. */
  readonly geometry: { readonly firstUid: number; readonly lastUid: number };
}

/**
 * Whatever a cluster is told besides calls for numbers: sections moved and pinned, an AllocSvr drained and resumed,
 * another one dead and removed, policy, lease and set map changed. With load and a founding its log then has every kind
 * of entry.
 */
export async function operate({ cluster, seqctl, geometry }: Operating): Promise<void> {
  const ok = (line: string): Promise<Record<string, unknown>> => seqctl.ok(line, cluster.storeEndpoints);
  // By another name of the same place; the store itself says the first one again, and the leader believes it.
  const [store = ''] = cluster.storeNames;
  await ok(`member update ${store} --address ${cluster.addressOf(store).replace('127.0.0.1', 'localhost')}`);
  // Shorter again at once: the leader waits one former wait, and then says in an entry of its own that it is over.
  await ok('lease set --lease 3s --yes');
  await ok('lease set --lease 2600ms --yes');
  await ok('policy set --moves 128 --yes --reason quiet');
  await ok('alloc drain alloc-1 --reason maintenance');
  await ok('alloc resume alloc-1');
  const { alloc: owner } = (await ok('section show 0'))['section'] as { readonly alloc: string };
  await ok(`section move 0..1 --to ${cluster.allocNames.find((name) => name !== owner)} --yes --reason by-hand`);
  await ok('section pin 0..1 --reason stays');
  await buryGhost(cluster, ok);
  await tellOfFarSet(cluster, geometry);
  await until('the wait after the shorter lease counts', MOVED_LIMIT_MS, async () => {
    const { waitMs, ...terms } = (await ok('lease show'))['lease'] as LeaseTerms & { readonly waitMs: number };
    return waitMs === waitMsOf(terms) || undefined;
  });
  await until(
    'nothing moves any more',
    MOVED_LIMIT_MS,
    async () => (await ok('arbiter status'))['movingCount'] === 0 || undefined,
  );
}

/** While the arbiter is paused: it would give sections to an AllocSvr that nobody runs. */
async function buryGhost(cluster: TestCluster, ok: (line: string) => Promise<unknown>): Promise<void> {
  await ok('arbiter pause --yes');
  const store = new StoreClient({
    endpoints: cluster.storeEndpoints.split(','),
    clock: systemClock,
    random: systemRandom,
  });
  try {
    const ghost = { allocId: GHOST, incarnation: systemRandom.id128() as Incarnation };
    await store.register(
      { ...ghost, address: '127.0.0.1:1', zone: '', clusterId: cluster.clusterId },
      { timeoutMs: CALL_LIMIT_MS },
    );
    await store.reportDeath({ ...ghost, reason: 'a test' }, { timeoutMs: CALL_LIMIT_MS });
  } finally {
    store.close();
  }
  await ok(`alloc remove ${GHOST} --yes`);
  await ok('arbiter resume');
}

async function tellOfFarSet(cluster: TestCluster, { firstUid, lastUid }: Operating['geometry']): Promise<void> {
  const pool = new ChannelPool({ clock: systemClock });
  const endpoint = cluster.addressOf(await cluster.leader());
  try {
    const { sets: known } = await pool
      .to(endpoint)
      .call(PlacementServiceService.getSets, {}, { timeoutMs: CALL_LIMIT_MS });
    const basedOn = known?.version ?? 0n;
    const own = {
      name: 'own',
      firstUid: BigInt(firstUid),
      lastUid: BigInt(lastUid),
      seeds: [endpoint],
      clusterId: cluster.clusterId,
    };
    const request = {
      basedOn,
      sets: setMapToWire({ version: Number(basedOn) + 1, home: 'own', sets: [own, FAR] }),
      isCopy: false,
      reason: 'a test',
    };
    await pool.to(endpoint).call(PlacementServiceService.setSets, request, { timeoutMs: CALL_LIMIT_MS });
  } finally {
    pool.close();
  }
}
