import { sleep } from '../../src/base/clock.js';
import { SeqError } from '../../src/base/errors.js';
import type { Counter } from '../../src/client/client.js';
import type { App } from './app-host.js';
import { counterAt, type CounterId } from './counter-id.js';
import type { SyncOptions } from './options.js';
import type { HeldNumber } from './reading-check.js';

/** The longest ordinary insert. */
const INSERT_MS = 30;
/** An import lifts a counter by this much, which reservations do not reach meanwhile. */
const IMPORT_COUNT = 5_003n;

/** The application's database did not answer, and may still commit. */
class UnknownOutcome extends Error {}

/** Starts writes at random moments until the process dies. Writes overlap, as those of a server do. */
export async function runWriter(app: App, counters: readonly CounterId[], sync: SyncOptions): Promise<never> {
  const { clock, random } = app.process;
  for (;;) {
    await sleep(clock, random.below(2_000 / sync.writesPerSecond));
    const write = new Write(app, random.pick(counters), sync);
    if (random.chance(sync.plainShare)) watchOver(app, random.chance(0.8) ? write.withNext() : write.withAdvance());
    else watchOver(app, random.chance(0.7) ? write.withWrite() : write.withReserve());
  }
}

function watchOver({ cluster, process }: App, write: Promise<void>): void {
  write.catch((error: unknown) => {
    if (error instanceof UnknownOutcome) cluster.reached('writer.unknownOutcome');
    else if (error instanceof SeqError && error.code !== 'PROTOCOL') cluster.reached(`writer.failed.${error.code}`);
    else cluster.onBug(process.name, error);
  });
}

/** One record on its way into the application's database, in each of the ways that the client offers. */
class Write {
  readonly #app: App;
  readonly #id: CounterId;
  readonly #counter: Counter;
  readonly #sync: SyncOptions;
  /** A lower bound of the write timeout that comes with the number. */
  readonly #timeoutMs: number;
  /** A moment at or before the request for the current number. */
  #askedMs: number;
  #askedNs: number;

  constructor(app: App, id: CounterId, sync: SyncOptions) {
    this.#app = app;
    this.#id = id;
    this.#counter = counterAt(app.client, id);
    this.#sync = sync;
    this.#timeoutMs = app.cluster.lowestWriteTimeoutMs;
    this.#askedMs = app.cluster.world.nowMs;
    this.#askedNs = app.cluster.recorder.stamp();
  }

  async withWrite(): Promise<void> {
    const { cluster } = this.#app;
    const stored: HeldNumber[] = [];
    const result = await this.#counter.write(async (seq) => {
      this.#record(seq);
      const held = this.#hold(seq);
      await this.#insert(held);
      stored.push(held);
      this.#askedMs = cluster.world.nowMs;
      this.#askedNs = cluster.recorder.stamp();
    });
    const last = stored.at(-1);
    if (last?.seq !== result) throw new Error(`write() returned ${result}, but the record was last stored under ${last?.seq}`);
    cluster.reading.acknowledge(last);
    cluster.reached(stored.length > 1 ? 'writer.storedAgain' : 'writer.storedOnce');
  }

  /** Acts like a caller of the HTTP gateway, whose request a proxy sometimes repeats, perhaps to another owner. */
  async withReserve(): Promise<void> {
    const { cluster, process } = this.#app;
    const { id, seq, lastsMs } = await this.#counter.reserve();
    this.#record(seq);
    if (lastsMs > cluster.firstWriteTimeoutMs) cluster.reached('writer.gotRaisedTimeout');
    this.#askedMs = cluster.world.nowMs;
    const held = this.#hold(seq, lastsMs);
    if (this.#sync.troubleShare > 0 && process.random.chance(0.3)) {
      await sleep(process.clock, process.random.below(this.#timeoutMs * 1.5));
      const repeat = await this.#counter.reserve({ id });
      cluster.reached(repeat.seq === seq ? 'writer.repeatGotSameNumber' : 'writer.repeatGotOtherNumber');
      if (repeat.seq === seq) cluster.reading.prolong(held, cluster.world.nowMs + repeat.lastsMs / process.machine.rate);
    }
    await this.#insert(held);
    const outcome = await this.#counter.settle(id, { seq });
    if (outcome === 'inTime') cluster.reading.acknowledge(held);
    cluster.reached(`writer.settled.${outcome}`);
  }

  /** Nothing tells the owner of the commit, so the number must stay open for the whole write timeout. */
  async withNext(): Promise<void> {
    const { cluster } = this.#app;
    cluster.recorder.mayHaveHappened(this.#askedMs, this.#id, { call: 'next', count: 1 });
    const seq = await this.#counter.next();
    this.#record(seq);
    this.#hold(seq);
    cluster.reached('writer.plainNext');
  }

  /** Acts like an import, which lifts the counter and then stores records under the numbers that it skipped. */
  async withAdvance(): Promise<void> {
    const { cluster } = this.#app;
    const to = (await this.#counter.current()).seq + IMPORT_COUNT;
    cluster.recorder.mayHaveHappened(this.#askedMs, this.#id, { call: 'advance', count: 0, to });
    if ((await this.#counter.advance(to)) !== to) return;
    this.#hold(to);
    cluster.reached('writer.advanced');
  }

  /** Usually quick. In trouble it is slow, ends near or after its deadline, fails, or the process dies. */
  async #insert(held: HeldNumber): Promise<void> {
    const { cluster, process } = this.#app;
    const { random, clock, world } = process;
    const trouble = random.chance(this.#sync.troubleShare) ? random.pick(['slow', 'slow', 'close', 'close', 'late', 'unknown', 'death']) : 'none';
    if (trouble === 'unknown') throw new UnknownOutcome();
    if (trouble === 'death' && random.chance(0.3)) {
      cluster.reached('writer.died');
      world.after(0, `${process.name} dies`, () => process.kill());
    }
    const share = { slow: random.below(900), close: 950 + random.below(250), late: 1_200 + random.below(1_300) }[trouble] ?? 0;
    await sleep(clock, 1 + random.below(INSERT_MS) + (this.#timeoutMs * share) / 1_000);
    cluster.reading.commit(held);
  }

  #hold(seq: bigint, lastsMs = this.#timeoutMs): HeldNumber {
    const { cluster, process } = this.#app;
    return cluster.reading.hold({ counter: this.#id, seq, writer: process.name, dueMs: this.#askedMs + lastsMs / process.machine.rate });
  }

  /** A reserved number is unique and in order like any other. */
  #record(seq: bigint): void {
    const { recorder } = this.#app.cluster;
    const call = { client: this.#app.process.name, call: 'next', count: 1, invokedNs: this.#askedNs } as const;
    recorder.record(this.#id, { ...call, outcome: { type: 'numbers', first: seq, last: seq } }, recorder.stamp());
  }
}
