import { RecentNumbers } from '../../../../src/alloc/readers/recent-numbers.ts';
import { LONG_AGO, Timeline } from '../../../../src/alloc/readers/timeline.ts';
import { every } from '../../../../src/base/clock.ts';
import type { Counter } from '../../../../src/client/client.ts';
import type { SectionId, Slot } from '../../../../src/model/ids.ts';
import { parseKey } from '../../../../src/model/keys.ts';
import type { RecentRange } from '../../../../src/model/recent.ts';
import { RESULT_KIND } from '../../../../src/rpc/codec/exchange.ts';
import type { WatchedCounter } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { openNodeFeed } from '../../../harness/feed/node-feed.ts';
import { counterNameOf, Scene } from '../../../harness/feed/scene.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const TELL_EVERY_MS = 25;
const STEP_MS = 50;
const RUN_LIMIT_MS = 900_000;
const SECTION = 0 as SectionId;

/** The owner of a real client's counters in virtual time. Its reservations never expire. */
export class VirtualOwner extends ScriptedCluster {
  readonly #uids = new Map<unknown, number>();
  readonly #counters: { latest: bigint; token: bigint; readonly open: Set<bigint> }[] = [];
  readonly #toldTokens = new WeakMap<WatchedCounter, bigint>();
  readonly #timeline = new Timeline();
  readonly #recent = new RecentNumbers(this.#timeline, 2 ** 16);
  readonly #stopTelling = every(this.clock, TELL_EVERY_MS, () => this.#tell());

  readonly warnings: string[];
  /** A test sets this to alter the recent numbers of an answer. */
  onRecent = (recent: RecentRange[], _latest: bigint): RecentRange[] | undefined => recent;

  constructor() {
    const warnings: string[] = [];
    super({ onWarning: (message) => warnings.push(message) });
    this.warnings = warnings;
    this.table = tableOf(1, Array<string>(10).fill('a:1'));
    this.#timeline.adopt({}, [], this.clock.now());
    this.answer = ({ frame, at }) => {
      const { latest, stable, token, recent } = this.#stabilityOf(Number(frame.uids[at]));
      return { kind: RESULT_KIND.stable, seq: latest, stable, token, recent: recent?.ranges, durationMs: RUN_LIMIT_MS };
    };
  }

  /** Only uids have a table here, but an id must be a valid key all the same. */
  readonly counterOf = (id: unknown): Counter =>
    this.client.uid(this.#uidOf(typeof id === 'string' ? parseKey(id) : id));

  newScene({ isBatched = false } = {}): Scene {
    return new Scene({
      clock: this.clock,
      awaitsSlowReads: false,
      commandCount: async () => new Set(this.ops.map(({ frame }) => frame)).size,
      open: async (table, settings) => {
        // This owner answers only questions about the stable number.
        const write = () => this.counterOf('other').stable({ after: 0n });
        const { warnings, counterOf: counter } = this;
        return openNodeFeed(this.client, table, { ...settings, isBatched, counter, warnings, write });
      },
      reserve: async (id) => {
        const slot = this.#uidOf(id) as Slot;
        const counter = this.#counters[slot]!;
        const seq = ++counter.latest;
        counter.open.add(seq);
        this.#recent.noteReserved(SECTION, slot, seq, this.clock.now());
        const settle = async () => counter.open.delete(seq) && counter.token++;
        const cancel = () => (this.#recent.noteCancelled(SECTION, slot, seq, this.clock.now()), settle());
        return { seq, settle, cancel };
      },
    });
  }

  /** Lets time pass until the work has ended. Then it closes the client, which must leave nothing behind. */
  async run(work: Promise<unknown>): Promise<void> {
    for (let ms = 0; (await this.after(work, STEP_MS)) === 'pending'; ms += STEP_MS)
      if (ms > RUN_LIMIT_MS) throw new Error(`the work did not end within ${RUN_LIMIT_MS} ms`);
    await work;
    this.#stopTelling();
    await expectIdle(() => this.client.close(), this.client, this.clock);
  }

  #uidOf(given: unknown): number {
    const id = typeof given === 'string' ? counterNameOf(given) : given;
    const latest = String(id).startsWith('large/') ? 2n ** 53n : 0n;
    if (!this.#uids.has(id)) this.#uids.set(id, this.#counters.push({ latest, token: 1n, open: new Set() }) - 1);
    return this.#uids.get(id)!;
  }

  #stabilityOf(uid: number) {
    const { latest, token, open } = this.#counters[uid]!;
    const [firstOpen = latest + 1n] = open;
    const terms = { latest, unknown: LONG_AGO, now: this.clock.now() };
    const ranges = this.onRecent(this.#recent.of(SECTION, uid as Slot, terms), latest);
    return {
      latest,
      token,
      recent: ranges && { ranges },
      stable: firstOpen - 1n,
      latestStableInMs: RUN_LIMIT_MS,
      epoch: 1n,
    };
  }

  #tell(): void {
    this.#timeline.tick(this.clock.now());
    if (this.watches.length === 0 || this.watch.isCancelled) return;
    const events = [...this.watch.watched].flatMap(([watchId, watched]) => {
      const stability = this.#stabilityOf(Number(watched.counter?.value));
      if (this.#toldTokens.get(watched) === stability.token) return [];
      this.#toldTokens.set(watched, stability.token);
      return [{ watchId, ...stability }];
    });
    this.watch.emit('data', { events });
  }
}
