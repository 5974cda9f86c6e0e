import { SeqError } from '../../../src/base/errors.ts';
import type { SeededRandom } from '../../harness/seeded-random.ts';
import { counterAt, type CounterId, showCounter } from '../counter-id.ts';
import type { MistakeKind } from '../fault-kinds.ts';
import type { Caller } from './caller.ts';
import { Deployment } from './deployment.ts';
import { restore, setAdd } from './operator.ts';
import { KEYS, type Production, type ProductionSet, SERVICE_LIMIT_MS } from './production.ts';
import type { Site } from './site.ts';

/** Every number of a rehearsal is above this, and every number of production below. */
export const REHEARSAL_BUMP = 2n ** 47n;
/**
 * The bump of a set's first restore, far above what a run hands out. Each further one is twice as large, to cover the
 * earlier bumps.
 */
const RESTORE_BUMP = 10n ** 9n;
/** How long a mistake stays unnoticed. */
const UNNOTICED_MS = 5_000;
const NEW_CALLER_EVERY_MS = 700;

interface Context {
  readonly site: Site;
  readonly production: Production;
  readonly random: SeededRandom;
  /** The set that the mistake happens to. */
  readonly set: ProductionSet;
}

/** Each function makes the mistake, lets callers run into it, and repairs it as the manual says. */
export const MISTAKE_STEPS: Record<MistakeKind, (context: Context) => Promise<void>> = {
  strangerAtAddresses: (context) => takeOverAddresses(context, { isRehearsal: false }),
  rehearsalAtAddresses: (context) => takeOverAddresses(context, { isRehearsal: true }),
  setsSwapAddresses: swapAddresses,
  emptyStores,
  emptyServers,
  restore: restoreSet,
  rehearsal: rehearse,
  setAdd: addSetUnderLoad,
};

/**
 * Another cluster with the same uids and node names starts at the addresses of the set's AllocSvrs, its stores, or
 * both.
 */
async function takeOverAddresses(context: Context, { isRehearsal }: { readonly isRehearsal: boolean }): Promise<void> {
  const { site, random, set } = context;
  const ours = set.deployment;
  const taken = random.pick(['all', 'all', 'allocs', 'stores'] as const);
  const stranger = new Deployment(site, {
    ...ours.config,
    clusterId: random.id128(),
    pinsAllocs: random.chance(0.5),
    ...(taken === 'allocs' && { storePrefix: newPrefix(context) }),
    ...(taken === 'stores' && { allocPrefix: newPrefix(context) }),
  });
  if (isRehearsal)
    await restore(site, { snapshot: random.pick(set.snapshots), into: stranger, bump: REHEARSAL_BUMP, isRehearsal });
  if (random.chance(0.3)) {
    site.reached('stranger.ofRelease020');
    for (const alloc of stranger.allocs) alloc.acceptsAnyClusterAtStart = true;
  }
  const displaced = taken === 'all' ? ours.hosts : ours[taken];
  site.log('desk', { type: 'addressesTaken', taken, by: stranger.config.clusterId });
  ours.stop(displaced);
  stranger.start(random);
  await startCallersMeanwhile(context);
  if (stranger.allocs.some(({ node }) => (node?.sectionCount ?? 0) > 0)) site.reached('stranger.served');
  stranger.stop();
  ours.start(random, displaced);
}

/** Two sets restart, and each one's addresses lead to the other's nodes. */
async function swapAddresses(context: Context): Promise<void> {
  const { site, production, random, set } = context;
  const others = production.sets.filter((each) => each !== set);
  if (others.length === 0) return;
  const pair = [set.deployment, random.pick(others).deployment] as const;
  const role = random.pick(['hosts', 'allocs', 'stores'] as const);
  const swapped = pair[0][role].map(({ address }, at) => [address, pair[1][role][at]!.address] as const);
  const routes = swapped.flatMap(([one, other]) => [[one, other] as const, [other, one] as const]);
  for (const [from, to] of routes) site.net.lead(from, to);
  for (const deployment of pair) {
    deployment.stop(deployment[role]);
    deployment.start(random, deployment[role]);
  }
  await startCallersMeanwhile(context);
  for (const [from] of routes) site.net.lead(from, undefined);
}

/**
 * All stores start without their volumes and bootstrap again under the old id. The AllocSvrs still have their
 * directories.
 */
async function emptyStores(context: Context): Promise<void> {
  const { site, production, random, set } = context;
  const ours = set.deployment;
  const allocs = random.pick(['running', 'killed', 'drained'] as const);
  site.log('desk', { type: 'storesEmptied', allocs });
  if (allocs === 'drained') await ours.drain();
  ours.stop(allocs === 'running' ? ours.stores : ours.hosts);
  const empty = new Deployment(site, ours.config);
  empty.start(random, empty.stores);
  ours.start(random, ours.allocs);
  const started = await startCallersMeanwhile(context);
  empty.stop();
  // These callers may know only the wrong bootstrap, so they must be restarted.
  production.stopCallers((caller) => started.includes(caller));
  ours.start(random, ours.stores);
}

/**
 * Starts every server of the set without its volume. Only running callers remember the old cluster, so no new caller is
 * started: it could not detect the mistake.
 */
async function emptyServers({ site, random, set }: Context): Promise<void> {
  const ours = set.deployment;
  const empty = new Deployment(site, ours.config);
  ours.stop();
  empty.start(random);
  await site.until(SERVICE_LIMIT_MS, () => empty.isReady);
  await site.sleep(UNNOTICED_MS);
  empty.stop();
  ours.start(random);
}

/**
 * The set is lost, and is restored from any of its snapshots. It runs for a while before the operator links it again.
 */
async function restoreSet(context: Context): Promise<void> {
  const { site, production, random, set } = context;
  const lost = set.deployment;
  const others = production.sets.filter((each) => each !== set);
  const isHome = set === production.home;
  const snapshot = random.chance(0.4) ? set.snapshots[0]! : random.pick(set.snapshots);
  const prefix = random.chance(0.5) ? newPrefix(context) : undefined;
  const isMember = !isHome && random.chance(0.3);
  const config = {
    ...lost.config,
    clusterId: random.id128(),
    ...(prefix !== undefined && { storePrefix: prefix, allocPrefix: prefix }),
  };
  // A snapshot from before an earlier restore does not prove that it continues the lost cluster.
  const replaces = snapshot.clusterIds.includes(lost.config.clusterId) ? undefined : lost.config.clusterId;
  site.reached(isHome ? 'restore.home' : 'restore.member');
  if (prefix !== undefined) site.reached('restore.atNewAddresses');
  if (snapshot.mapVersion < set.snapshots.at(-1)!.mapVersion)
    site.reached(snapshot.mapVersion === 0 ? 'restore.fromBeforeSetAdd' : 'restore.withOutdatedMap');
  if (set.restoreCount > 0)
    site.reached(replaces === undefined ? 'restore.ofRestoredCluster' : 'restore.withoutLineage');
  site.log('desk', { type: 'restore', mapVersion: snapshot.mapVersion, isMember, replaces, ...config });

  lost.stop();
  const restored = new Deployment(site, config, prefix === undefined ? lost.allocs : undefined);
  await restore(site, {
    snapshot,
    into: restored,
    bump: RESTORE_BUMP << BigInt(set.restoreCount++),
    isRehearsal: false,
    isMember,
  });
  set.deployment = restored;
  set.clusterIds = [config.clusterId, ...snapshot.clusterIds];
  const earlierCallers = production.callers.filter((caller) => caller.set === set.name);
  restored.start(random);
  // A member that is restored from before its `set add` serves keys to a new caller that starts there. Nothing can
  // prevent that.
  const mayServeKeys = !isHome && !isMember && snapshot.mapVersion === 0 && config.hasKeySlots;
  await startCallersMeanwhile(context, mayServeKeys ? others : production.sets);
  await production.backUp(set);
  if (others.length > 0)
    await setAdd(site, { name: set.name, added: restored, contacted: random.pick(others).deployment, replaces });
  // Only another set can tell a caller of new addresses, and nothing can replace the cluster at its own endpoints.
  if (replaces !== undefined || (prefix !== undefined && others.length === 0))
    production.stopCallers((caller) => earlierCallers.includes(caller));
}

/** A restore is rehearsed at other addresses. Whatever a client asks the rehearsal for, production must not answer. */
async function rehearse(context: Context): Promise<void> {
  const { site, production, random, set } = context;
  const prefix = newPrefix(context);
  const rehearsal = new Deployment(site, {
    ...set.deployment.config,
    clusterId: random.id128(),
    storePrefix: prefix,
    allocPrefix: prefix,
  });
  await restore(site, {
    snapshot: random.pick(set.snapshots),
    into: rehearsal,
    bump: REHEARSAL_BUMP,
    isRehearsal: true,
  });
  rehearsal.start(random);
  await site.until(SERVICE_LIMIT_MS, () => rehearsal.isReady);
  const process = site.newProcess(`${prefix}-client`);
  const client = site.newClient(process, { endpoints: rehearsal.addresses });
  const counters: CounterId[] = [KEYS[0], ...production.sets.map(({ uids }) => random.pick(uids))];
  for (const counter of counters) {
    try {
      const seq = await counterAt(client, counter).next();
      if (seq > REHEARSAL_BUMP) site.reached('rehearsal.served');
      else
        site.report(
          'stranger',
          `${showCounter(counter)}: a client of the rehearsal of ${set.name} got ${seq} from production`,
        );
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
    }
  }
  process.kill();
  rehearsal.stop();
}

/**
 * A set is added, and running callers then use it all at once. A call may time out, but none may be rejected as
 * invalid.
 */
async function addSetUnderLoad({ site, production, random }: Context): Promise<void> {
  if (!production.canGrow) return;
  const { callers } = production;
  const set = await production.addSet(random);
  const calls = callers.flatMap((caller) =>
    set.uids.map(async (uid) => {
      const error = await caller.next(uid);
      if (error?.code === 'INVALID_ARGUMENT')
        site.report('rejected', `uid ${uid}: ${caller.name} was rejected after set add: ${error.message}`);
    }),
  );
  await Promise.all(calls);
  await production.takeFirstNumbers(set, random);
}

/** Lets the mistake last, while new callers start that are pinned to their cluster. Returns those callers. */
async function startCallersMeanwhile({ site, production, random }: Context, sets = production.sets): Promise<Caller[]> {
  const started: Caller[] = [];
  for (
    const endMs = site.world.nowMs + UNNOTICED_MS;
    site.world.nowMs < endMs;
    await site.sleep(random.below(2 * NEW_CALLER_EVERY_MS))
  )
    started.push(production.startCaller(random, { set: random.pick(sets), isPinned: true }));
  return started;
}

/** Returns a prefix for addresses that were never used. */
function newPrefix({ set, random }: Context): string {
  return `${set.name}${random.id128().slice(0, 6)}`;
}
