import { UNSPREAD_WATCHES_MAX } from '../../src/alloc/api/watchers.ts';
import type { AllocEvent } from '../../src/alloc/events.ts';
import { optional, SeqError } from '../../src/base/errors.ts';
import type { ClientCoreOptions } from '../../src/client/options.ts';
import { Backend, sharedCore } from '../../src/gateway/backend.ts';
import { SeqClient } from '../../src/client/client.ts';
import { parseAllocId } from '../../src/model/ids.ts';
import { DEFAULT_WRITE_TIMEOUT_MS, writeTimeoutMsOf } from '../../src/model/stable.ts';
import { StoreClient } from '../../src/store/client/client.ts';
import type { StoreEvent } from '../../src/store/events.ts';
import type { StoreNode } from '../../src/store/node.ts';
import type { AnyOperation } from '../../src/verify/history.ts';
import { AllocHost } from './alloc-host.ts';
import { AppHost } from './app-host.ts';
import { ClientHost, Recorder } from './client-host.ts';
import { type CounterId, KEYS, keySlotsOf } from './counter-id.ts';
import { SimNet } from './net.ts';
import type { SimOptions, SyncOptions } from './options.ts';
import { MachineClock, SimProcess } from './process.ts';
import { runReader } from './reader.ts';
import { ReadingCheck } from './reading-check.ts';
import { SECOND_SET_UID, SecondSet } from './second-set.ts';
import { CLUSTER_ID, FOREIGN_CLUSTER_ID, StoreHost, type StoreSettings, type Witness } from './store-host.ts';
import { type Listeners, simWire } from './wire.ts';
import { World } from './world.ts';
import { runWriter } from './writer.ts';

/** The timeout of one client call. */
const CALL_TIMEOUT_MS = 5_000;
const WRITERS = ['w1', 'w2'];
/** How long the supervisor takes to restart a process. */
const RESTART_MS = 200;
/** How often an operator looks for stores to replace, in ms. */
const OPERATOR_EVERY_MS = 5_000;
/** The number of spare stores that may join the cluster later. */
const SPARE_STORES = 2;

export interface ClusterListener {
  onBug(name: string, error: unknown): void;
  onOperation(operation: AnyOperation): void;
  /** Reports a violation of guarantee R: a reader missed a record that became visible in time. */
  onMissed(why: string): void;
  /** Receives each event that a store or an AllocSvr emits. */
  onEvent(name: string, event: StoreEvent | AllocEvent): void;
  /** Counts a named situation, so that reports can show which cases a run has covered. */
  onSituation(name: string): void;
}

/** A whole simulated deployment: real StoreSvrs, AllocSvrs and clients on simulated machines that share one World. */
export class SimCluster implements Witness {
  readonly world: World;
  readonly net: SimNet;
  readonly options: SimOptions;
  readonly stores: StoreHost[];
  readonly allocs: readonly AllocHost[];
  readonly clients: ClientHost[] = [];
  /** The writers, followed by the readers. */
  readonly apps: AppHost[] = [];
  readonly reading: ReadingCheck;
  readonly secondSet: SecondSet | undefined;
  readonly allocObservers: ((host: AllocHost, event: AllocEvent) => void)[] = [];
  readonly recorder: Recorder;
  readonly uids: readonly bigint[];
  /**
   * An unrelated cluster of one store and one AllocSvr, which may take over this cluster's addresses. It is undefined
   * unless the run has the foreignAddress fault.
   */
  readonly foreign: { readonly store: StoreHost; readonly alloc: AllocHost } | undefined;
  /** The process from which operators send their commands. */
  readonly desk: SimProcess;
  readonly #listeners: Listeners = new Map();
  readonly #listener: ClusterListener;
  /** The counters that must be served before the run continues. Clients give them priority. */
  readonly wanted = new Set<CounterId>();
  /**
   * True while a fault has paused the arbiter on purpose. Otherwise the simulated operator resumes a paused arbiter.
   */
  mayPauseArbiter = false;
  /** The hosts that the supervisor must not restart. */
  readonly keptDown = new Set<string>();

  constructor(options: SimOptions, listener: ClusterListener) {
    this.options = options;
    this.#listener = listener;
    this.world = new World(options.seed);
    this.net = new SimNet(this.world);
    this.recorder = new Recorder(this.world, (operation) => listener.onOperation(operation));
    this.net.onUnheard = (sentMs, path, request) => this.recorder.unheard(sentMs, path, request);
    this.reading = new ReadingCheck({
      nowMs: () => this.world.nowMs,
      report: (why) => listener.onMissed(why),
      reached: (situation) => this.reached(situation),
      holdsReading: !options.isBeyondDrift,
    });
    this.stores = Array.from({ length: options.storeCount + SPARE_STORES }, (_, place) => this.#makeStore(place + 1));
    this.allocs = this.#makeAllocs();
    this.foreign = options.faults.includes('foreignAddress')
      ? this.newSmallCluster('f', { clusterId: FOREIGN_CLUSTER_ID })
      : undefined;
    this.secondSet = options.faults.includes('seedsChange') ? new SecondSet(this) : undefined;
    this.uids = [...uidsOf(options), ...(this.secondSet === undefined ? [] : [SECOND_SET_UID])];
    const machine = new MachineClock(this.world, { rate: 1, wallOffMs: 0 });
    this.desk = new SimProcess({ name: 'desk', host: 'desk', world: this.world, machine });
  }

  /** The stores that bootstrap the cluster, and are voters from the start. */
  get founders(): readonly StoreHost[] {
    return this.stores.slice(0, this.options.storeCount);
  }

  /** Starts everything except the clients. */
  start(): void {
    for (const store of this.founders) store.start();
    for (const alloc of this.allocs) alloc.start();
    this.foreign?.store.start();
    this.foreign?.alloc.start();
    this.secondSet?.run();
    this.#keepRunning();
    this.#operate();
  }

  startClients(): void {
    const { clientCount, sync } = this.options;
    for (let number = 1; number <= clientCount; number++) this.clients.push(new ClientHost(`c${number}`, this));
    if (sync !== undefined) this.#addApps(sync);
  }

  newClient(process: SimProcess): SeqClient {
    const { name } = process;
    const client = SeqClient.lazy(this.#clientOptionsOf(process));
    // The client's order checker must never report a violation, unless clocks drift beyond their bound.
    if (!this.options.isBeyondDrift)
      client.on('monotonicityViolation', ({ uid, seq, earlier }) =>
        this.onBug(name, new Error(`the client's order checker: uid ${uid} got ${seq} after ${earlier.seq}`)),
      );
    return client;
  }

  /** Creates the backend that a gateway's ports call. It runs in the caller's process, and dies with it. */
  newGateway(process: SimProcess): Backend {
    const core = sharedCore(this.#clientOptionsOf(process));
    const unlimited = { table: () => undefined, charge: () => undefined, isCutOff: () => false };
    return new Backend({ core, clock: process.clock, ...unlimited });
  }

  #clientOptionsOf(process: SimProcess): ClientCoreOptions {
    return {
      endpoints: [...this.allocs, ...this.#configuredStores].map(({ address }) => address),
      clock: process.clock,
      random: process.random,
      wire: simWire(process, this.net, this.#listeners, { isUpgraded: false }),
      timeoutMs: CALL_TIMEOUT_MS,
      // A client whose first address belongs to another cluster has no other way to notice.
      ...optional('cluster', this.foreign && CLUSTER_ID),
    };
  }

  /** Starts a joiner at an address that no config names. */
  addStore(): StoreHost {
    const host = this.#makeStore(this.stores.length + 1);
    this.stores.push(host);
    host.joins = true;
    host.start();
    return host;
  }

  /** Whether every AllocSvr is running and has been sent the store's address. */
  isInAllTables(store: StoreHost): boolean {
    return this.allocs.every(
      ({ node }) => node?.table?.stores.some(({ address }) => address === store.address) === true,
    );
  }

  /** The counters of writers and readers. The other clients seldom call the last uid, and never the key `feed`. */
  get syncedCounters(): readonly CounterId[] {
    const { keys, seed } = this.options;
    const key = seed % 2 === 0 ? KEYS[1] : 'feed';
    return [...new Set([this.#settings().geometry.lastUid, keys === undefined ? 0n : key])];
  }

  get hasKeySlots(): boolean {
    return this.stores.some(({ node }) => node?.state.cluster?.keySlots !== undefined);
  }

  /** The write timeout at bootstrap. */
  get firstWriteTimeoutMs(): number {
    return this.options.sync?.writeTimeoutMs ?? DEFAULT_WRITE_TIMEOUT_MS;
  }

  /** No AllocSvr will hand out a number with a shorter write timeout. */
  get lowestWriteTimeoutMs(): number {
    if (this.options.sync?.faults.includes('writeTimeoutLower') === true) return this.firstWriteTimeoutMs;
    return Math.min(
      ...this.allocs.map(({ node }) =>
        node?.table === undefined ? this.firstWriteTimeoutMs : writeTimeoutMsOf(node.table),
      ),
    );
  }

  /** The store that is the leader and is not paused, if any. If several claim to lead, the highest term wins. */
  get leader(): StoreNode | undefined {
    let found: StoreNode | undefined;
    for (const { node, process } of this.stores) {
      if (
        node?.isLeading === true &&
        process?.isPaused === false &&
        (found === undefined || node.raft.term > found.raft.term)
      )
        found = node;
    }
    return found;
  }

  /** Sends an operator's request to the current leader. A rejected or unanswered request is not retried. */
  ask(what: string, act: (leader: StoreNode) => Promise<unknown>): void {
    const { leader } = this;
    if (leader === undefined) return;
    this.world.note(`ask ${what}`);
    act(leader).catch((error: unknown) => {
      if (!(error instanceof SeqError)) this.onBug('desk', error);
    });
  }

  /** Reports an AllocSvr's death to the stores, as a supervisor does when its child process exits. */
  reportDeath({ name, incarnation }: AllocHost): void {
    if (incarnation === undefined) return;
    const { clock, random } = this.desk;
    const wire = simWire(this.desk, this.net, this.#listeners, { isUpgraded: false });
    const store = new StoreClient({ endpoints: this.stores.map(({ address }) => address), clock, random, wire });
    store.reportDeath({ allocId: parseAllocId(name), incarnation, reason: 'simulated' }, { timeoutMs: 10_000 }).then(
      () => store.close(),
      (error: unknown) => {
        store.close();
        if (!(error instanceof SeqError)) this.onBug('desk', error);
      },
    );
  }

  /**
   * Discards the data of quarantined stores and lets them rejoin as new members, as an operator does with `seqctl
   * member replace`.
   */
  replaceDamaged(): void {
    for (const host of this.stores) {
      if (host.disk.quarantine !== undefined && !this.keptDown.has(host.name)) {
        host.kill();
        host.disk.wipe('put aside');
        host.joins = true;
      }
      const { identity } = host.disk;
      const member = this.leader?.state.members.find(({ name }) => name === host.name);
      if (!host.joins || identity === undefined || !host.isUp || host.node === undefined) continue;
      const isMember = this.leader?.state.members.some(({ nodeUuid }) => nodeUuid === identity.nodeUuid) === true;
      if (isMember || (member === undefined && host.isRemoved)) continue;
      const { name, peerAddress, address } = host;
      const joiner = {
        id: identity.nodeId,
        name,
        nodeUuid: identity.nodeUuid,
        peerAddress,
        address,
        isLearner: false,
        replacesId: member?.id,
      };
      this.ask(`add ${name}`, (leader) => leader.members.add(joiner));
    }
  }

  /**
   * Stops a host by calling `end`, and keeps the supervisor from restarting it for `forMs`. Returns false if it is
   * already down.
   */
  down(host: StoreHost | AllocHost | AppHost, forMs: number, end: () => void): boolean {
    const { keptDown, world } = this;
    if (!host.isUp || keptDown.has(host.name)) return false;
    keptDown.add(host.name);
    world.after(forMs, `${host.name} may start again`, () => keptDown.delete(host.name));
    end();
    return true;
  }

  setArbiterPaused(isPaused: boolean): void {
    const policy = this.leader?.state.cluster?.policy;
    if (policy === undefined || policy.isPaused === isPaused) return;
    this.ask('policy', (leader) =>
      leader.propose({ type: 'setPolicy', policy: { ...policy, isPaused }, reason: 'operator', atMs: 0 }),
    );
  }

  reached(situation: string): void {
    this.#listener.onSituation(situation);
  }

  onServed(counter: CounterId): void {
    this.wanted.delete(counter);
    if (counter === SECOND_SET_UID && this.secondSet?.hasMoved === true) this.reached('sets.servedAtNewSeed');
    if (typeof counter === 'string' && this.options.keys?.enableAtMs !== undefined)
      this.reached('keys.servedAfterEnabling');
  }

  onStoreEvent(host: StoreHost, event: StoreEvent): void {
    this.#listener.onEvent(host.name, event);
    this.#listener.onSituation(`store.${event.type}`);
  }

  onAllocEvent(host: AllocHost, event: AllocEvent): void {
    this.#listener.onEvent(host.name, event);
    this.#listener.onSituation(`alloc.${event.type}`);
    if (event.type === 'registered' && this.#configuredStores.every(({ isRemoved, isUp }) => isRemoved && !isUp))
      this.reached('stores.foundBySavedAddress');
    for (const observe of this.allocObservers) observe(host, event);
  }

  onEnded(name: string, error: unknown): void {
    this.world.note(`${name} ended`);
    const what = error instanceof SeqError ? error.code : error instanceof Error ? error.name : 'unknown';
    this.#listener.onSituation(`ended.${name.startsWith('s') ? 'store' : 'alloc'}.${what}`);
  }

  onBug(name: string, error: unknown): void {
    this.#listener.onBug(name, error);
  }

  /** Acts as the supervisor: periodically restarts every host that is down, unless it is kept down or was removed. */
  #keepRunning(): void {
    this.world.after(RESTART_MS, 'supervisor', () => {
      const members = this.stores.filter((host, place) => place < this.options.storeCount || host.joins);
      for (const host of [...members, ...this.allocs, ...this.apps]) {
        if (!host.isUp && !this.keptDown.has(host.name) && !('isRemoved' in host && host.isRemoved)) host.start();
      }
      this.#keepRunning();
    });
  }

  #operate(): void {
    this.world.after(OPERATOR_EVERY_MS, 'operator', () => {
      this.replaceDamaged();
      this.#enableKeys();
      if (this.allocs.some(({ node }) => (node?.stabilityStats.droppedCount ?? 0) > 0))
        this.reached('owner.droppedAtLimit');
      if (!this.mayPauseArbiter) this.setArbiterPaused(false);
      for (const host of this.stores)
        if (host.isSuspect && !host.disk.isLying && this.#isSound(host)) host.isSuspect = false;
      this.#operate();
    });
  }

  /** Enables keys when they are due. That is possible only after the cluster level has risen above 0. */
  #enableKeys(): void {
    const keySlots = keySlotsOf(this.options);
    if (
      keySlots === undefined ||
      this.hasKeySlots ||
      this.world.nowMs < (this.options.keys?.enableAtMs ?? 0) ||
      this.leader?.state.level === 0
    )
      return;
    this.ask('enable keys', (leader) =>
      leader.propose({ type: 'enableKeys', keySlots, bump: 0n, reason: 'operator', atMs: 0 }),
    );
  }

  /** Creates the hosts of the writers and readers. The supervisor starts them later. */
  #addApps(sync: SyncOptions): void {
    const counters = this.syncedCounters;
    for (const name of WRITERS) this.apps.push(new AppHost(name, this, (app) => runWriter(app, counters, sync)));
    for (const [place, style] of sync.readers.entries()) {
      const name = `r${place + 1}`;
      const cursors = counters.map((counter) => this.reading.addCursor(`${name} (${style})`, counter));
      this.apps.push(new AppHost(name, this, (app) => runReader(app, style, cursors)));
    }
    // With large sections no client calls uid 1, so only takeovers move it.
    if (sync.hasCrowd !== true || this.options.uidsPerSection < 100) return;
    const crowd = Array.from({ length: UNSPREAD_WATCHES_MAX + 10 }, () => this.reading.addCursor('crowd', 1n));
    this.apps.push(new AppHost('crowd', this, (app) => runReader(app, 'follow', crowd)));
  }

  get #configuredStores(): readonly StoreHost[] {
    return this.options.learnsStores === true ? this.founders : this.stores;
  }

  /** Returns whether the store is a voter that has applied the leader's committed entries, except perhaps the last. */
  #isSound({ node, disk }: StoreHost): boolean {
    const { leader } = this;
    if (node === undefined || leader === undefined || disk.quarantine !== undefined) return false;
    const isVoter = leader.raft.confState.voters.includes(node.identity.nodeId);
    return (
      isVoter && node.raft.term === leader.raft.term && node.raft.log.appliedIndex >= leader.raft.log.commitIndex - 1
    );
  }

  #settings(): StoreSettings {
    const { options } = this;
    const {
      sectionCount,
      uidsPerSection,
      leaseMs,
      driftPpm,
      marginMs,
      raiseBy,
      heartbeatMs,
      electionMinMs,
      keepLogEntries,
    } = options;
    return {
      geometry: { firstUid: 0n, lastUid: BigInt(sectionCount) * BigInt(uidsPerSection) - 1n, uidsPerSection },
      lease: { leaseMs, driftPpm, marginMs },
      raiseBy: BigInt(raiseBy),
      heartbeatMs,
      electionMinMs,
      keepLogEntries,
      keySlots: options.keys?.enableAtMs === undefined ? keySlotsOf(options) : undefined,
      writeTimeoutMs: options.sync?.writeTimeoutMs,
      clusterId: CLUSTER_ID,
      isFoundedByOlder: options.isFoundedByOlder === true,
    };
  }

  /** Makes another cluster of one store and one AllocSvr, whose events are not observed. */
  newSmallCluster(
    prefix: string,
    settings: Partial<StoreSettings>,
  ): { readonly store: StoreHost; readonly alloc: AllocHost } {
    const { world, net, options } = this;
    const silent = {
      onStoreEvent: () => undefined,
      onAllocEvent: () => undefined,
      onEnded: () => undefined,
      reached: () => undefined,
    };
    const witness = { ...silent, onBug: (name: string, error: unknown) => this.onBug(name, error) };
    const shared = { world, net, listeners: this.#listeners, witness };
    const name = `${prefix}1`;
    const members = [{ id: 1, name, peerAddress: `${name}:2`, address: `${name}:1` }];
    const store = new StoreHost({
      name,
      nodeId: 1,
      machine: this.newMachine(),
      settings: { ...this.#settings(), ...settings },
      members,
      ...shared,
    });
    const { renewEveryMs, raiseAheadMs } = options;
    const alloc = new AllocHost(`${prefix}a1`, this.newMachine(), {
      zone: 'north',
      stores: [store.address],
      renewEveryMs,
      raiseAheadMs,
      ...shared,
    });
    return { store, alloc };
  }

  #makeStore(nodeId: number): StoreHost {
    const { options, world, net } = this;
    const { storeCount } = options;
    // Even seeds have only standbys, as after `init --hosts`. Odd seeds have one primary.
    const names = Array.from({ length: options.allocCount }, (_, place) => `a${place + 1}`);
    const standbys = names.slice(names.length > 1 ? options.seed % 2 : 0);
    const settings = { ...this.#settings(), standbys: options.isPrimaryStandby ? standbys : undefined };
    const members = Array.from({ length: storeCount }, (_, place) => ({
      id: place + 1,
      name: `s${place + 1}`,
      peerAddress: `s${place + 1}:2`,
      address: `s${place + 1}:1`,
    }));
    const machine = this.newMachine();
    const host = new StoreHost({
      name: `s${nodeId}`,
      nodeId,
      machine,
      world,
      net,
      listeners: this.#listeners,
      settings,
      members,
      witness: this,
    });
    host.disk.pace = { minMs: 0.05, meanMs: options.diskMs };
    return host;
  }

  #makeAllocs(): AllocHost[] {
    const { allocCount, renewEveryMs, raiseAheadMs } = this.options;
    const stores = this.#configuredStores.map(({ address }) => address);
    return Array.from({ length: allocCount }, (_, place) => {
      const zone = place % 2 === 0 ? 'north' : 'south';
      const clusterId = this.options.faults.includes('foreignAddress') ? CLUSTER_ID : undefined;
      const parts = {
        zone,
        clusterId,
        stores,
        stabilityLimits: this.options.sync?.limits,
        savesStores: this.options.learnsStores === true,
        renewEveryMs,
        raiseAheadMs,
        world: this.world,
        net: this.net,
        listeners: this.#listeners,
        witness: this,
      };
      return new AllocHost(`a${place + 1}`, this.newMachine(), parts);
    });
  }

  /** Creates a machine clock with a random rate within the run's skew, and a date that is off by up to five minutes. */
  newMachine(): MachineClock {
    const random = this.world.fork();
    const ppm = random.below(2 * this.options.skewPpm + 1) - this.options.skewPpm;
    return new MachineClock(this.world, { rate: 1 + ppm / 1e6, wallOffMs: random.below(600_000) - 300_000 });
  }
}

function uidsOf({ uidCount, sectionCount, uidsPerSection }: SimOptions): readonly bigint[] {
  const all = sectionCount * uidsPerSection;
  return Array.from({ length: uidCount }, (_, place) => BigInt(Math.floor((place * all) / uidCount)));
}
