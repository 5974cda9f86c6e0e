import { optional } from '../../../src/base/errors.ts';
import type { SeededRandom } from '../../harness/seeded-random.ts';
import type { Recorder } from '../client-host.ts';
import { type CounterId, showCounter } from '../counter-id.ts';
import { Caller } from './caller.ts';
import { Deployment } from './deployment.ts';
import { setAdd, type Snapshot, takeSnapshot } from './operator.ts';
import type { Site } from './site.ts';

const SET_NAMES = ['main', 'west', 'east', 'north'] as const;
export const KEYS = ['invoice', 'order', 'inbox/ada', 'inbox/bob'] as const;
const UIDS_BETWEEN_SETS = 2n ** 32n;
/** Every counter starts with this many numbers taken, so a cluster that starts at 1 repeats them. */
const FIRST_RANGE = 500;
/** After this long without service a cluster counts as stuck. */
export const SERVICE_LIMIT_MS = 90_000;

/** One set of the production deployment. The object stays the same when the set is restored. */
export interface ProductionSet {
  readonly name: string;
  readonly uids: readonly bigint[];
  /**
   * The id of the set's cluster, followed by the ids of the clusters that it was restored from. A caller's config may
   * name any of them.
   */
  clusterIds: readonly string[];
  restoreCount: number;
  deployment: Deployment;
  /** The set's snapshots, oldest first, including the ones taken before a restore. */
  readonly snapshots: Snapshot[];
}

/** The sets that applications rely on, and those applications. */
export class Production {
  /** The home set comes first. */
  readonly sets: ProductionSet[] = [];
  callers: Caller[] = [];
  readonly #site: Site;
  readonly #recorder: Recorder;
  #callerCount = 0;

  constructor(site: Site, recorder: Recorder) {
    this.#site = site;
    this.#recorder = recorder;
  }

  get home(): ProductionSet {
    return this.sets[0]!;
  }

  get canGrow(): boolean {
    return this.sets.length < SET_NAMES.length;
  }

  /** Creates a set, takes a snapshot of it, and only then adds it to the set map. */
  async addSet(random: SeededRandom): Promise<ProductionSet> {
    const site = this.#site;
    const { sectionCount, uidsPerSection, uidCount, mistakes } = site.options;
    const name = SET_NAMES[this.sets.length]!;
    const isHome = this.sets.length === 0;
    const firstUid = BigInt(this.sets.length) * UIDS_BETWEEN_SETS;
    const size = sectionCount * uidsPerSection;
    const deployment = new Deployment(site, {
      clusterId: random.id128(),
      geometry: { firstUid, lastUid: firstUid + BigInt(size - 1), uidsPerSection },
      hasKeySlots: isHome || mistakes?.membersHaveKeySlots === true,
      storePrefix: name,
      allocPrefix: name,
      pinsAllocs: random.chance(0.5),
    });
    const uids = Array.from({ length: uidCount }, (_, at) => firstUid + BigInt(Math.floor((at * size) / uidCount)));
    const set: ProductionSet = {
      name,
      uids,
      clusterIds: [deployment.config.clusterId],
      restoreCount: 0,
      deployment,
      snapshots: [],
    };
    deployment.start(random);
    await this.backUp(set);
    if (!isHome) await setAdd(site, { name, added: deployment, contacted: this.home.deployment });
    this.sets.push(set);
    return set;
  }

  /** Takes the first numbers through a caller that then exits, so that no other client remembers them as floors. */
  async takeFirstNumbers(set: ProductionSet, random: SeededRandom): Promise<void> {
    const caller = this.startCaller(random, { set: this.home, isPinned: true });
    await Promise.all(
      [...set.uids, ...(set === this.home ? KEYS : [])].map((counter) => caller.next(counter, FIRST_RANGE)),
    );
    this.stopCallers((each) => each === caller);
  }

  /** Waits until the set is ready, and takes a snapshot of it. */
  async backUp(set: ProductionSet): Promise<void> {
    await this.#site.until(SERVICE_LIMIT_MS, () => set.deployment.isReady);
    const snapshot = set.deployment.isReady ? takeSnapshot(set.deployment) : undefined;
    if (snapshot === undefined) this.#site.report('stuck', `set ${set.name} is not ready after ${SERVICE_LIMIT_MS} ms`);
    else set.snapshots.push(snapshot);
  }

  /** Starts a caller whose endpoints are the nodes of `set`. */
  startCaller(
    random: SeededRandom,
    { set, isPinned }: { readonly set: ProductionSet; readonly isPinned: boolean },
  ): Caller {
    const caller = new Caller({
      name: `c${++this.#callerCount}`,
      site: this.#site,
      recorder: this.#recorder,
      set: set.name,
      config: {
        endpoints: set.deployment.addresses,
        ...optional('cluster', isPinned ? random.pick(set.clusterIds) : undefined),
      },
      pickCounter: (own) => (own.chance(0.3) ? own.pick(KEYS) : own.pick(own.pick(this.sets).uids)),
    });
    this.callers.push(caller);
    return caller;
  }

  stopCallers(matches: (caller: Caller) => boolean): void {
    for (const caller of this.callers.filter(matches)) caller.stop();
    this.callers = this.callers.filter((caller) => !matches(caller));
  }

  /**
   * Requires that every caller, running or new, gets a key's number and a number from every set. Afterwards every
   * caller has seen every set, which the mistakes rely on.
   */
  async requireService(random: SeededRandom): Promise<void> {
    const site = this.#site;
    for (const set of this.sets) await this.backUp(set);
    for (const set of this.sets) this.startCaller(random, { set, isPinned: random.chance(0.5) });
    while (this.callers.length < site.options.clientCount)
      this.startCaller(random, { set: random.pick(this.sets), isPinned: random.chance(0.5) });
    const counters: CounterId[] = [KEYS[0], ...this.sets.map(({ uids }) => random.pick(uids))];
    for (const caller of this.callers) caller.serve(counters);
    await site.until(SERVICE_LIMIT_MS, () => this.callers.every(({ missing }) => missing.size === 0));
    for (const { name, set, missing, lastError } of this.callers.filter((caller) => caller.missing.size > 0))
      site.report(
        'stuck',
        `${name}, with the endpoints of ${set}, ` +
          `gets no number for ${[...missing].map(showCounter).join(', ')}: ${lastError?.message}`,
      );
    while (this.callers.length > site.options.clientCount) {
      const surplus = random.pick(this.callers);
      this.stopCallers((caller) => caller === surplus);
    }
  }
}
