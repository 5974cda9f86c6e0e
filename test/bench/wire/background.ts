import { every, systemClock } from '../../../src/base/clock.ts';
import { SeqClient } from '../../../src/client/client.ts';
import type { TestCluster } from '../../harness/cluster/cluster.ts';
import { pause } from '../../harness/until.ts';
import { metricOf, moveSection, pin, scrape, UIDS_PER_SECTION } from '../servers/seqsvr.ts';

/** Each round causes a raise in another of these. */
const UNUSED_SECTION_COUNT = 100;
export const LOADED_SECTIONS = Array.from({ length: 10 }, (_, section) => section);
const MOVED_SECTION = 0;
/** Each loaded section uses 1,000 numbers of its window a second. A million random uids alone would hardly use any. */
const RANGE = 100;
const RANGE_EVERY_MS = 100;
/** This range nearly empties a section's first window of 10,000, so that a raise follows at once. */
const RAISING_RANGE = 9_000;

/** What the small cluster does besides answering. The load's sections are on `home`; one moves to `away`. */
export class Background {
  readonly home: string;
  readonly away: string;
  readonly #cluster: TestCluster;
  readonly #client: SeqClient;
  readonly #unusedSections: number[];
  readonly #cancel: () => void;
  #failure: unknown;

  private constructor(
    cluster: TestCluster,
    { client, home, unused }: { readonly client: SeqClient; readonly home: string; readonly unused: number[] },
  ) {
    this.home = home;
    this.away = home === 'alloc-1' ? 'alloc-2' : 'alloc-1';
    this.#cluster = cluster;
    this.#client = client;
    this.#unusedSections = unused;
    this.#cancel = every(systemClock, RANGE_EVERY_MS, () => {
      Promise.all(LOADED_SECTIONS.map((section) => client.nextRange(section * UIDS_PER_SECTION, RANGE))).catch(
        (error: unknown) => {
          this.#failure ??= error;
        },
      );
    });
  }

  static async start(cluster: TestCluster): Promise<Background> {
    const home = await cluster.active();
    await pin(cluster, { firstSection: MOVED_SECTION, sectionCount: 1 });
    const unused = Array.from({ length: UNUSED_SECTION_COUNT }, (_, at) => LOADED_SECTIONS.length + at);
    return new Background(cluster, { client: await SeqClient.connect({ endpoints: cluster.endpoints }), home, unused });
  }

  /**
   * Causes a raise and a scrape, and perhaps a move, within the next `seconds`. Throws unless the servers counted them.
   */
  async disturb(
    { seconds, hasMove }: { readonly seconds: number; readonly hasMove: boolean },
    load: () => Promise<void>,
  ): Promise<void> {
    const at = (share: number, act: () => Promise<unknown>) => pause(seconds * share * 1_000).then(act);
    const names = ['seqsvr_alloc_raises_total', ...(hasMove ? ['seqsvr_alloc_handoffs_total'] : [])];
    const count = () => Promise.all(names.map((name) => metricOf(this.#cluster, name)));
    const before = await count();
    await Promise.all([
      load(),
      at(0.25, () => this.#causeRaise()),
      at(0.4, () => scrape(this.#cluster, this.home)),
      ...(hasMove ? [at(0.6, () => this.moveTo(this.away))] : []),
    ]);
    if (this.#failure !== undefined) throw new Error('a range in the background failed', { cause: this.#failure });
    const unchanged = (await count()).findIndex((value, index) => value === before[index]);
    if (unchanged >= 0) throw new Error(`${names[unchanged]} did not grow during the load`);
  }

  moveTo(alloc: string): Promise<void> {
    return moveSection(this.#cluster, MOVED_SECTION, alloc);
  }

  async stop(): Promise<void> {
    this.#cancel();
    await this.#client.close();
  }

  #causeRaise(): Promise<unknown> {
    const section = this.#unusedSections.pop();
    if (section === undefined) throw new Error(`${this.home} has no unused section left`);
    return this.#client.nextRange(section * UIDS_PER_SECTION, RAISING_RANGE);
  }
}
