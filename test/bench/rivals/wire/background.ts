import { every, systemClock } from '../../../../src/base/clock.js';
import { SeqClient } from '../../../../src/client/client.js';
import { pause } from '../../../jepsen/until.js';
import { MILLION_UIDS } from '../cells.js';
import type { WireEvents } from '../results.js';
import { type OurCluster, UIDS_PER_SECTION } from '../systems/ours.js';

/** Each loaded section uses 1,000 numbers of its window a second. A million random uids alone would hardly use any. */
const RANGE = 100;
const RANGE_EVERY_MS = 100;
/** This range nearly empties a section's first window of 10,000, so that a raise follows at once. */
const RAISING_RANGE = 9_000;
const LOADED_SECTIONS = Array.from({ length: MILLION_UIDS.sections }, (_, section) => section);
const MOVED_SECTION = 0;
/** With turns of two seconds that is a scrape about every five. */
const ROUNDS_PER_SCRAPE = 3;

/** What a cluster of two AllocSvrs does besides answering. The load's sections are on `home`; one moves to `away`. */
export class Background {
  readonly home: string;
  readonly away: string;
  readonly #ours: OurCluster;
  readonly #client: SeqClient;
  readonly #unusedSections: number[];
  readonly #cancel: () => void;
  #failure: unknown;

  private constructor(ours: OurCluster, { client, home, unused }: { readonly client: SeqClient; readonly home: string; readonly unused: number[] }) {
    this.home = home;
    this.away = home === 'alloc-1' ? 'alloc-2' : 'alloc-1';
    this.#ours = ours;
    this.#client = client;
    this.#unusedSections = unused;
    this.#cancel = every(systemClock, RANGE_EVERY_MS, () => {
      Promise.all(LOADED_SECTIONS.map((section) => client.nextRange(section * UIDS_PER_SECTION, RANGE))).catch((error: unknown) => {
        this.#failure ??= error;
      });
    });
  }

  static async start(ours: OurCluster): Promise<Background> {
    await ours.pinSections();
    const home = (await ours.sectionsOf('alloc-1')).includes(MOVED_SECTION) ? 'alloc-1' : 'alloc-2';
    const owned = await ours.sectionsOf(home);
    for (const section of LOADED_SECTIONS) if (!owned.includes(section)) await ours.move(section, home);
    const unused = owned.filter((section) => !LOADED_SECTIONS.includes(section));
    return new Background(ours, { client: await SeqClient.connect({ endpoints: ours.endpoints }), home, unused });
  }

  /** Runs a load while causing a raise and, in some turns, a scrape or a move. The servers count raises and moves. */
  async during<Value>(
    load: () => Promise<Value>,
    turn: { readonly round: number; readonly seconds: number; readonly hasMove: boolean },
  ): Promise<[Value, WireEvents]> {
    const at = (share: number, act: () => Promise<unknown>) => pause(turn.seconds * share * 1_000).then(act);
    const hasScrape = turn.round % ROUNDS_PER_SCRAPE === 0;
    const before = await this.#counts();
    const work = [
      load(),
      at(0.25, () => this.#causeRaise()),
      hasScrape ? at(0.4, () => this.#ours.scrape(this.home)) : Promise.resolve(),
      turn.hasMove ? at(0.6, () => this.moveTo(this.away)) : Promise.resolve(),
    ] as const;
    await Promise.allSettled(work);
    const [value] = await Promise.all(work);
    const after = await this.#counts();
    if (this.#failure !== undefined) throw new Error('a range in the background failed', { cause: this.#failure });
    return [
      value,
      { scrapes: Number(hasScrape), raises: after.raises - before.raises, moves: after.moves - before.moves, waits: after.waits - before.waits },
    ];
  }

  moveTo(alloc: string): Promise<void> {
    return this.#ours.move(MOVED_SECTION, alloc);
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

  async #counts(): Promise<Omit<WireEvents, 'scrapes'>> {
    const lines = (await Promise.all([this.#ours.scrape(this.home), this.#ours.scrape(this.away)])).join('\n').split('\n');
    const total = (name: string): number => {
      const samples = lines.filter((line) => line.startsWith(name));
      if (samples.length === 0) throw new Error(`no AllocSvr reports ${name}`);
      return samples.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
    };
    return {
      raises: total('seqsvr_alloc_raises_total'),
      moves: total('seqsvr_alloc_handoffs_total'),
      waits: total('seqsvr_alloc_advance_waits_total'),
    };
  }
}
