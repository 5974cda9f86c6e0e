import { InvariantError } from '../../src/base/assert.ts';
import { totalSectionCountOf } from '../../src/model/keys.ts';
import { stableAfterMsOf } from '../../src/model/stable.ts';
import { checkHistory, showViolations } from '../../src/verify/check-history.ts';
import type { AnyOperation } from '../../src/verify/history.ts';
import { SimCluster } from './cluster.ts';
import { type CounterId, KEYS, keySlotsOf, showCounter } from './counter-id.ts';
import type { Fault } from './fault-kinds.ts';
import { FaultInjector } from './faults.ts';
import { MistakeRun } from './mistakes/run.ts';
import { OnlineCheck } from './online-check.ts';
import type { SimOptions } from './options.ts';
import { Oracles, type Violation, type ViolationKind } from './oracles.ts';
import { drawSchedule } from './schedule.ts';
import { SlowSpell } from './slow-spell.ts';
import { TimeStandsStill } from './world.ts';

/**
 * How long a cluster without faults gets to serve every counter, at the start and after healing, before it counts as
 * stuck.
 */
const START_LIMIT_MS = 120_000;
const LIVENESS_LIMIT_MS = 180_000;
/** Every call ends within this time, in ms. */
const QUIET_MS = 6_000;
/** What a reader may need beyond the write timeout: a call that times out, a long poll and the pauses after them. */
const READER_SLACK_MS = 10_000;
/** A run records at most this many violations. */
const VIOLATIONS_MAX = 5;

export interface SimResult {
  readonly options: SimOptions;
  readonly schedule: readonly Fault[];
  readonly violations: readonly Violation[];
  /** A hash of all events of the run. The same seed always gives the same hash. */
  readonly hash: string;
  readonly simulatedMs: number;
  readonly eventCount: number;
  readonly operationCount: number;
  readonly answeredCount: number;
  /** How often each situation was reached. */
  readonly situations: ReadonlyMap<string, number>;
  readonly recent: readonly string[];
  readonly operations: readonly AnyOperation[];
  /** The longest time for which a reader trailed a number, from the first fault until the cluster was healed. */
  readonly readerLagMs: number;
}

/**
 * Runs one simulation: a warm-up, faults, healing, and then a check that every counter is served again. The options
 * determine the whole run. `onLine` receives each event that the product emits.
 */
export async function simulate(
  options: SimOptions,
  schedule: readonly Fault[] = drawSchedule(options),
  onLine?: (line: string) => void,
): Promise<SimResult> {
  const run =
    options.mistakes === undefined ? new Run(options, schedule, onLine) : new MistakeRun(options, schedule, onLine);
  await run.play();
  return run.result();
}

class Run {
  readonly #options: SimOptions;
  readonly #schedule: readonly Fault[];
  readonly #cluster: SimCluster;
  readonly #oracles: Oracles;
  readonly #online: OnlineCheck;
  readonly #injector: FaultInjector;
  readonly #violations: Violation[] = [];
  readonly #situations = new Map<string, number>();
  #readerLagMs = 0;

  constructor(options: SimOptions, schedule: readonly Fault[], onLine: ((line: string) => void) | undefined) {
    this.#options = options;
    this.#schedule = schedule;
    const report = (kind: ViolationKind, why: string): void => this.#report(kind, why);
    const reached = (name: string): void => this.#reached(name);
    this.#cluster = new SimCluster(options, {
      onBug: (name, error) =>
        this.#report('bug', `${name}: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`),
      onOperation: (operation) => this.#online.check(operation),
      onMissed: (why) => report('reading', why),
      onSituation: reached,
      onEvent: (name, event) =>
        onLine?.(`${this.#cluster.world.nowMs.toFixed(1)} ${name} ${JSON.stringify(event, withBigints)}`),
    });
    this.#oracles = new Oracles({
      stores: () => this.#cluster.stores,
      allocs: () => this.#cluster.allocs,
      report,
      reached,
      holdsLeases: !options.isBeyondDrift,
    });
    this.#online = new OnlineCheck({
      report,
      reached,
      keySlots: keySlotsOf(options),
      holdsOrder: (operation) => this.#holdsOrder(operation),
    });
    this.#injector = new FaultInjector(this.#cluster, (kind) => this.#reached(`fault.${kind}`));
  }

  async play(): Promise<void> {
    const { world, net } = this.#cluster;
    this.#cluster.start();
    this.#cluster.startClients();
    if (!(await this.#untilServed(START_LIMIT_MS))) {
      if (this.#violations.length === 0)
        this.#report('stuck', `not every uid was served within ${START_LIMIT_MS} ms of the start`);
      return;
    }
    const { minMs, meanMs, loss, duplicate, replay } = this.#options.net;
    net.rates = { minMs, meanMs, loss, duplicate, replay };
    this.#cluster.reading.lagSinceMs = world.nowMs + (this.#schedule[0]?.atMs ?? 0);
    for (const fault of this.#schedule) world.after(fault.atMs, 'fault', () => this.#injector.inject(fault));
    if (this.#options.slow !== undefined)
      await new SlowSpell(this.#cluster, this.#options.slow, {
        go: (forMs, isDone) => this.#go(forMs, isDone),
        reportStuck: (why) => this.#report('stuck', `${why}: ${this.#showNodes()}`),
      }).play();
    await this.#go(this.#options.safetyMs);
    if (this.#violations.length > 0) return;
    this.#readerLagMs = this.#cluster.reading.longestLagMs;
    this.#injector.healAll(this.#core());
    const healedMs = world.nowMs;
    if (this.#injector.isReplacingStores) await this.#go(LIVENESS_LIMIT_MS, () => !this.#injector.isReplacingStores);
    if (this.#injector.isReplacingStores)
      return this.#report('stuck', `the stores could not be replaced: ${this.#showNodes()}`);
    if (!(await this.#untilServed(LIVENESS_LIMIT_MS, this.#cluster.reading.countersBehind))) {
      if (this.#violations.length === 0) this.#report('stuck', this.#whatIsMissing());
      return;
    }
    const { clients, apps } = this.#cluster;
    for (const client of clients) client.stop();
    await this.#untilRead(healedMs);
    if (this.#options.isPrimaryStandby) await this.#untilTogether();
    await this.#go(QUIET_MS, () => clients.every(({ isCalling }) => !isCalling));
    // A stream that ends reports its unanswered operations to the history.
    for (const { process } of [...clients, ...apps]) process?.kill();
    if (this.#violations.length > 0) return;
    this.#checkWhole();
  }

  result(): SimResult {
    const { world, recorder } = this.#cluster;
    const { operations } = recorder;
    return {
      options: this.#options,
      schedule: this.#schedule,
      violations: this.#violations,
      hash: world.hash,
      simulatedMs: world.nowMs,
      eventCount: world.eventCount,
      operationCount: operations.length,
      answeredCount: operations.filter(({ outcome }) => outcome.type === 'numbers' || outcome.type === 'value').length,
      situations: this.#situations,
      recent: world.recent.map(({ atMs, kind }) => `${atMs.toFixed(3)} ${kind}`),
      operations,
      readerLagMs: this.#readerLagMs,
    };
  }

  async #go(forMs: number, isDone: () => boolean = () => false): Promise<void> {
    try {
      await this.#cluster.world.run(forMs, () => {
        this.#guarded(() => this.#oracles.check(this.#cluster.world.touched));
        return this.#violations.length > 0 || isDone();
      });
    } catch (error) {
      if (!(error instanceof TimeStandsStill)) throw error;
      this.#report('stuck', error.message);
    }
  }

  /**
   * Runs until a new `next` call has succeeded for each uid, each key and each of `others`. Returns false if the limit
   * expires first, or if a violation is found.
   */
  async #untilServed(limitMs: number, others: readonly CounterId[] = []): Promise<boolean> {
    const { uids, wanted, hasKeySlots } = this.#cluster;
    for (const counter of [...uids, ...KEYS, ...others])
      if (hasKeySlots || typeof counter === 'bigint') wanted.add(counter);
    await this.#go(limitMs, () => wanted.size === 0);
    return this.#violations.length === 0 && wanted.size === 0;
  }

  /** While the writers go on, every reader must pass all numbers that were handed out by `atMs`. */
  async #untilRead(atMs: number): Promise<void> {
    const { reading, apps, allocs } = this.#cluster;
    if (apps.length === 0) return;
    const stableAfterMs = Math.max(
      ...allocs.map(({ node }) => (node?.table === undefined ? 0 : stableAfterMsOf(node.table))),
    );
    // A backward step of the date may restart a wait once.
    const limitMs = (2 * stableAfterMs + READER_SLACK_MS) / (1 - this.#options.skewPpm / 1e6);
    await this.#go(limitMs, () => reading.cursorBehind(atMs) === undefined);
    const cursor = reading.cursorBehind(atMs);
    if (cursor === undefined || this.#violations.length > 0) return;
    const { reader, counter, after, unread } = cursor;
    this.#report(
      'stuck',
      `${showCounter(counter)}: ${reader} stands at ${after}, ` +
        `below ${unread[0]?.seq}, after ${limitMs.toFixed(0)} ms of service`,
    );
  }

  /** Without an operator, the sections must gather on one AllocSvr, and only that one may report itself active. */
  async #untilTogether(): Promise<void> {
    const isTogether = (): boolean => {
      const nodes = this.#cluster.allocs.flatMap(({ node }) => node ?? []);
      const [active, ...others] = nodes.filter(({ isActive }) => isActive);
      if (active?.table === undefined || others.length > 0) return false;
      return active.sectionCount === totalSectionCountOf(active.table);
    };
    await this.#go(LIVENESS_LIMIT_MS, isTogether);
    if (this.#violations.length === 0 && !isTogether())
      this.#report('stuck', `the sections are not together on one active AllocSvr: ${this.#showNodes()}`);
  }

  #whatIsMissing(): string {
    const counters = [...this.#cluster.wanted].slice(0, 5).map(showCounter);
    return `${LIVENESS_LIMIT_MS} ms after healing, ${counters.join(', ')} are not served: ${this.#showNodes()}`;
  }

  #showNodes(): string {
    const { stores, allocs, leader } = this.#cluster;
    const storeWords = stores.map(({ name, node, disk, isUp }) =>
      node === undefined
        ? `${name} ${isUp ? 'starting' : 'down'}${disk.quarantine === undefined ? '' : ' quarantined'}`
        : `${name} ${node.raft.role} term ${node.raft.term} applied ${node.raft.log.appliedIndex}`,
    );
    const allocWords = allocs.map(({ name, node, isUp }) =>
      node === undefined ? `${name} ${isUp ? 'starting' : 'down'}` : `${name} ${node.sectionCount} sections`,
    );
    const leaderWord = leader === undefined ? 'no leader' : `leader ${leader.identity.nodeId}`;
    return `${leaderWord}; ${[...storeWords, ...allocWords].join('; ')}`;
  }

  /**
   * Chooses the hosts to heal: a majority of the stores and half of the AllocSvrs. Returns undefined to heal all hosts.
   */
  #core(): ReadonlySet<string> | undefined {
    const { healsCoreOnly } = this.#options;
    const { stores, allocs, founders, net } = this.#cluster;
    if (!healsCoreOnly) return undefined;
    const nodes = stores.flatMap(({ node }) => (node === undefined ? [] : [node]));
    const newest = nodes.sort((one, other) => other.raft.log.appliedIndex - one.raft.log.appliedIndex)[0];
    // The set of voters must be known for certain, or the chosen stores might not be a majority of it.
    const isFounding = stores.every(({ joins, isRemoved, isSuspect }) => !joins && !isRemoved && !isSuspect);
    if (newest === undefined || !isFounding || this.#injector.mayBeChangingMembers) return undefined;
    const shuffled = [...founders].sort(() => net.random.below(3) - 1);
    const majority = shuffled.slice(0, Math.floor(founders.length / 2) + 1).map(({ name }) => name);
    // At least half of the AllocSvrs must be healed, because the arbiter reassigns nothing if more than half are
    // silent.
    const serving = [...allocs].sort(() => net.random.below(3) - 1).slice(0, Math.ceil(allocs.length / 2));
    return new Set([...majority, ...serving.map(({ name }) => name)]);
  }

  /** A call's order is promised when the clocks are within their bound, and always when it is STRICT. */
  #holdsOrder({ client }: AnyOperation): boolean {
    return !this.#options.isBeyondDrift || client.endsWith('!');
  }

  #checkWhole(): void {
    const { isBeyondDrift } = this.#options;
    const { violations } = checkHistory(this.#cluster.recorder.operations);
    const counted = isBeyondDrift
      ? violations.filter(({ kind }) => kind === 'uniqueness' || kind === 'shape')
      : violations;
    for (const violation of counted.slice(0, VIOLATIONS_MAX)) {
      const kind = violation.kind === 'shape' ? 'uniqueness' : violation.kind;
      this.#report(kind, showViolations([violation]));
    }
    this.#guarded(() => this.#oracles.checkAllocs());
  }

  #guarded(check: () => void): void {
    try {
      check();
    } catch (error) {
      if (!(error instanceof InvariantError)) throw error;
      this.#report('bug', String(error.stack));
    }
  }

  #reached(name: string): void {
    this.#situations.set(name, (this.#situations.get(name) ?? 0) + 1);
  }

  #report(kind: ViolationKind, why: string): void {
    if (this.#violations.length < VIOLATIONS_MAX) this.#violations.push({ kind, why, atMs: this.#cluster.world.nowMs });
  }
}

function withBigints(_key: string, value: unknown): unknown {
  return typeof value === 'bigint' ? value.toString() : value;
}
