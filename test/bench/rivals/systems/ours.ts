import { systemClock } from '../../../../src/base/clock.js';
import { ChannelPool } from '../../../../src/rpc/client/channel-pool.js';
import { PlacementServiceService } from '../../../../src/rpc/gen/seqsvr/v1/placement.js';
import { type ExtraPort, TestCluster } from '../../../jepsen/cluster.js';
import { portOf } from '../../../jepsen/ports.js';
import { pause, until } from '../../../jepsen/until.js';
import { metricOf } from '../../metric.js';
import type { RivalSystem, Server, Target } from '../system.js';

/** The article's section. */
export const UIDS_PER_SECTION = 100_000;
/** As many as the widest load touches; those that nobody asks for cost nothing. */
export const SECTIONS = 10_000;
/** A move is over after this time. Polling earlier would disturb it. */
const MOVE_MS = 1_000;
const EVEN_SHARE = 0.8;
const SPREAD_LIMIT_MS = 90_000;
const ADMIN_LIMIT_MS = 10_000;

export interface OurOptions {
  /** Where its folder is made. */
  readonly folder: string;
  readonly stores: number;
  /** Default 1. */
  readonly allocs?: number;
  /** Default 0. */
  readonly gateways?: number;
  /** Opened beside the admin port. */
  readonly extraPorts?: readonly ExtraPort[];
  /** Default SECTIONS. */
  readonly sections?: number;
  /** Added to the environment of each AllocSvr. */
  readonly allocEnv?: Readonly<Record<string, string>>;
}

/** The real cluster: StoreSvrs on disk and AllocSvrs, each a process of the program as it ships. */
export class OurCluster {
  readonly #cluster: TestCluster;
  readonly #pool = new ChannelPool({ clock: systemClock });
  readonly #sectionCount: number;
  #isStopped = false;

  private constructor(cluster: TestCluster, sectionCount: number) {
    this.#cluster = cluster;
    this.#sectionCount = sectionCount;
  }

  static async start(options: OurOptions): Promise<OurCluster> {
    const { folder, stores, allocs = 1, gateways = 0, extraPorts = [], sections = SECTIONS, allocEnv = {} } = options;
    const cluster = await TestCluster.prepare({
      stores,
      allocs,
      gateways,
      extraPorts: ['adminListen', ...extraPorts],
      storeConfig: { geometry: { firstUid: 0, lastUid: sections * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION }, keySlots: 2 ** 26 },
      parentFolder: folder,
      placeOf: (name) => ({ host: '127.0.0.1', env: name.startsWith('alloc') ? allocEnv : {} }),
    });
    const ours = new OurCluster(cluster, sections);
    try {
      await cluster.startAll();
      return ours;
    } catch (error) {
      console.error(cluster.lastWords());
      await cluster.dispose();
      throw error;
    }
  }

  /** As one of the systems, reached in one of its ways. */
  as(name: string, target: Target): RivalSystem {
    return { name, target, pids: this.pids, isShared: false, stop: () => this.stop() };
  }

  /** A port of a node. Its processes leave out the gateways that a request to it does not pass. */
  serverOf(node: string, port: ExtraPort): Server {
    const unused = this.#cluster.gatewayNames.filter((name) => name !== node).map((name) => this.#cluster.pidOf(name));
    return { port: portOf(this.#cluster.addressOf(node, port)), pids: this.pids.filter((pid) => !unused.includes(pid)) };
  }

  get endpoints(): readonly string[] {
    return this.#cluster.endpoints;
  }

  get pids(): readonly number[] {
    return [...this.#cluster.pids.keys()];
  }

  get allocPids(): readonly number[] {
    return this.#cluster.allocNames.map((name) => this.#cluster.pidOf(name));
  }

  get allocPid(): number {
    return this.#cluster.pidOf('alloc-1');
  }

  /** One sample of the AllocSvr's page of metrics, which is made anew for it. */
  metric(name: string): Promise<number> {
    return metricOf(this.#metricsUrlOf('alloc-1'), name);
  }

  async scrape(alloc: string): Promise<string> {
    return (await fetch(this.#metricsUrlOf(alloc))).text();
  }

  addressOf(alloc: string): string {
    return this.#cluster.addressOf(alloc);
  }

  /** Leaves out the sections of keys. */
  async sectionsOf(alloc: string): Promise<number[]> {
    return (await this.#cluster.sectionsOf(alloc, alloc)).filter((section) => section < this.#sectionCount);
  }

  /** Waits until the AllocSvrs have about equal shares, then keeps the balancer from moving sections. */
  async pinSections(): Promise<void> {
    const { allocNames } = this.#cluster;
    await until('the sections are spread evenly', SPREAD_LIMIT_MS, async () => {
      const shares = await Promise.all(allocNames.map((name) => this.sectionsOf(name)));
      return shares.every(({ length }) => length >= (EVEN_SHARE * this.#sectionCount) / allocNames.length) || undefined;
    });
    const request = { firstSection: 0, sectionCount: this.#sectionCount, isOver: false, reason: 'benchmark' };
    await (await this.#leader()).call(PlacementServiceService.pinSections, request, { timeoutMs: ADMIN_LIMIT_MS });
  }

  /** Waits until the AllocSvrs own about equal shares of the sections of keys. */
  async untilKeysSpread(): Promise<void> {
    const { allocNames } = this.#cluster;
    await until('the keys are spread evenly', SPREAD_LIMIT_MS, async () => {
      const owned = await Promise.all(allocNames.map((name) => this.#cluster.sectionsOf(name, name)));
      const shares = owned.map((sections) => sections.filter((section) => section >= this.#sectionCount).length);
      return Math.min(...shares) >= EVEN_SHARE * Math.max(...shares, 1) || undefined;
    });
  }

  /** Plans a move and waits until the successor owns the section. */
  async move(section: number, toAllocId: string): Promise<void> {
    const leader = await this.#leader();
    const request = { firstSection: section, sectionCount: 1, toAllocId, isDryRun: false, reason: 'benchmark' };
    await leader.call(PlacementServiceService.moveSections, request, { timeoutMs: ADMIN_LIMIT_MS });
    await pause(MOVE_MS);
    await until(
      `section ${section} moves to ${toAllocId}`,
      ADMIN_LIMIT_MS,
      async () => (await this.sectionsOf(toAllocId)).includes(section) || undefined,
    );
  }

  /** Entries of the StoreSvrs' log that are committed. */
  async committedEntries(): Promise<number> {
    return Number((await this.#cluster.storeStatus(await this.#cluster.leader())).commitIndex);
  }

  async stop(): Promise<void> {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.#pool.close();
    // Cleanly, for a profile is written at the end of its process.
    if (this.endpoints.length === 1 && this.#cluster.isRunning('alloc-1')) await this.#cluster.stop('alloc-1');
    await this.#cluster.dispose();
  }

  async #leader() {
    return this.#pool.to(this.#cluster.addressOf(await this.#cluster.leader()));
  }

  #metricsUrlOf(alloc: string): string {
    return `http://${this.#cluster.addressOf(alloc, 'adminListen')}/metrics`;
  }
}
