import { sleep } from '../../src/base/clock.ts';
import { SeqError } from '../../src/base/errors.ts';
import { type Counter, RolledBack, type SeqClient } from '../../src/client/client.ts';
import { reserveWithId, settleTicket } from '../../src/gateway/redis/record-commands.ts';
import { parseUid } from '../../src/model/ids.ts';
import { longestMs } from '../../src/model/lease.ts';
import type { App } from './app-host.ts';
import { counterAt, type CounterId, showCounter } from './counter-id.ts';
import type { SyncOptions } from './options.ts';
import type { HeldNumber } from './reading-check.ts';

/** The longest ordinary insert. */
const INSERT_MS = 30;
/** An import advances a counter by this much, which is more than concurrent reservations can use up. */
const IMPORT_COUNT = 5_003n;
/**
 * The share of writes that are rolled back. The same share have their request aborted, and the same share their client
 * closed. None of them may stall a reader.
 */
const EVERYDAY_SHARE = 0.1;

/** The application's database did not answer, and may still commit. */
class UnknownOutcome extends Error {}

/** The application's transaction was refused and rolled back. */
class Refused extends Error {}

/** Starts writes at random moments until the process dies. Writes overlap, as those of a server do. */
export async function runWriter(app: App, counters: readonly CounterId[], sync: SyncOptions): Promise<never> {
  const { clock, random } = app.process;
  for (;;) {
    await sleep(clock, random.below(2_000 / sync.writesPerSecond));
    const write = new Write(app, random.pick(counters), sync);
    if (random.chance(sync.plainShare)) watchOver(app, random.chance(0.8) ? write.withNext() : write.withAdvance());
    else if (random.chance(0.4)) watchOver(app, write.withWrite([]));
    else if (random.chance(0.5))
      watchOver(app, write.withWrite([random.pick(counters), random.pick(counters), random.pick(app.cluster.uids)]));
    else if (sync.troubleShare === 0 || !random.chance(0.4)) watchOver(app, write.withReserve());
    else watchOver(app, random.chance(0.7) ? write.withTwins() : write.withTickets(random.pick(counters)));
  }
}

function watchOver({ cluster, process }: App, write: Promise<void>): void {
  write.catch((error: unknown) => {
    if (error instanceof UnknownOutcome) cluster.reached('writer.unknownOutcome');
    else if (error instanceof Refused) cluster.reached('writer.rolledBack');
    else if (error instanceof SeqError && error.code !== 'PROTOCOL') cluster.reached(`writer.failed.${error.code}`);
    else cluster.onBug(process.name, error);
  });
}

/** Writes one record to the application's database, in any of the ways that the client offers. */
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

  /**
   * Calls write(), or writeMany() if there are other counters. Sometimes its request is aborted or its client closed.
   */
  async withWrite(others: readonly CounterId[]): Promise<void> {
    const { cluster, process } = this.#app;
    const { random, clock } = process;
    const event = random.chance(EVERYDAY_SHARE * 2) ? random.pick(['abort', 'close']) : 'none';
    const client = event === 'close' ? cluster.newClient(process) : this.#app.client;
    const request = new AbortController();
    if (event !== 'none')
      clock.after(random.below(random.pick([3, INSERT_MS, 3 * INSERT_MS])), () =>
        event === 'abort' ? request.abort() : void client.close(),
      );
    await this.#transact(client, [this.#id, ...others], request.signal);
    if (event !== 'none') cluster.reached(`writer.storedDespite.${event}`);
  }

  async #transact(client: SeqClient, ids: readonly CounterId[], signal: AbortSignal): Promise<void> {
    const { cluster, process } = this.#app;
    /** The committed record of each counter. */
    const rows = new Map<CounterId, HeldNumber>();
    let commitCount = 0;
    const store = async (seqs: readonly bigint[]): Promise<void> => {
      const given = new Map(ids.map((id, at) => [id, seqs[at]!]));
      if (ids.some((id, at) => given.get(id) !== seqs[at]))
        throw new Error(`a counter that is listed twice got two numbers: ${seqs.join()}`);
      const changed = [...given].filter(([id, seq]) => rows.get(id)?.seq !== seq);
      if (changed.length < given.size) cluster.reached('writer.storedSomeAgain');
      for (const [id, seq] of changed) this.#record(seq, id);
      const held = changed.map(([id, seq]) => this.#hold(seq, this.#timeoutMs, id));
      if (process.random.chance(EVERYDAY_SHARE)) await this.#rollBack(held);
      await this.#insert(...held);
      for (const row of held) rows.set(row.counter, row);
      commitCount += 1;
      this.#askedMs = cluster.world.nowMs;
      this.#askedNs = cluster.recorder.stamp();
    };
    const counters = ids.map((id) => counterAt(client, id));
    try {
      const seqs =
        ids.length > 1
          ? await client.writeMany(counters, store, { signal })
          : [await counters[0]!.write((seq) => store([seq]), { signal })];
      const stored = ids.map((id) => rows.get(id)?.seq);
      if (String(stored) !== String(seqs))
        throw new Error(`a write returned ${seqs.join()}, but its records were last stored under ${stored.join()}`);
    } catch (error) {
      const claimsNothingStored = error instanceof Refused || (error instanceof SeqError && error.definite);
      if (commitCount > 0 && claimsNothingStored)
        throw new Error('a write that had committed failed as if nothing were stored', { cause: error });
      if (error instanceof SeqError && error.cause instanceof Refused) cluster.reached('writer.rolledBackAfterCommit');
      throw error;
    }
    for (const row of rows.values()) cluster.reading.acknowledge(row);
    cluster.reached(commitCount > 1 ? 'writer.storedAgain' : 'writer.storedOnce');
    if (rows.size > 1) cluster.reached('writer.storedMany');
  }

  /**
   * Acts like a job that a queue delivers twice under one id. The second attempt may be aborted, and the first may
   * settle last.
   */
  async withTwins(): Promise<void> {
    const { cluster, process } = this.#app;
    const { random, clock, world } = process;
    const id = random.id128();
    const records = new Map<bigint, { readonly held: HeldNumber; stored?: Promise<void> }>();
    const attempt = async (options: { readonly signal?: AbortSignal }, beforeSettle: () => unknown): Promise<void> => {
      const { seq, lastsMs } = await this.#counter.reserve({ id, ...options });
      if (lastsMs === 0) return;
      if (!records.has(seq)) {
        this.#record(seq);
        this.#askedMs = world.nowMs;
        records.set(seq, { held: this.#hold(seq, lastsMs) });
        if (records.size > 1) cluster.reached('writer.twinGotOtherNumber');
        if (records.size > 1) secondReserved.abort();
      }
      const record = records.get(seq)!;
      // Both attempts upsert one row, so the second waits for the lock of the first.
      await (record.stored ??= this.#insert(record.held));
      await beforeSettle();
      if ((await this.#counter.settle(id, { seq })) === 'inTime') cluster.reading.acknowledge(record.held);
    };
    const [secondReserved, secondRequest] = [new AbortController(), new AbortController()];
    const delayMs = random.below(random.pick([INSERT_MS, 4 * this.#timeoutMs]));
    if (random.chance(0.4)) clock.after(delayMs + random.below(3), () => secondRequest.abort());
    const isFirstSlow = random.chance(0.5);
    watchOver(
      this.#app,
      attempt({}, () => isFirstSlow && sleep(clock, delayMs + this.#timeoutMs, secondReserved.signal)),
    );
    await sleep(clock, delayMs);
    await attempt({ signal: secondRequest.signal }, () => undefined);
  }

  /**
   * Acts like a Redis client that loses the reply to SEQ.RESERVE ID, and resends it to another gateway while the first
   * may still be at work. A careless writer then uses the id for a second record.
   */
  async withTickets(other: CounterId): Promise<void> {
    const { cluster, process } = this.#app;
    const { random, clock, world } = process;
    const id = random.id128();
    const counters = [this.#id, other].map((counter) => (typeof counter === 'string' ? counter : parseUid(counter)));
    const call = { holder: { name: 'writer' }, timeoutMs: 4_500, strict: false, signal: undefined };
    const [first, second] = [cluster.newGateway(process), cluster.newGateway(process)];
    const recorded = new Set<string>();
    const write = async (): Promise<void> => {
      const askedAt = clock.now();
      this.#askedMs = world.nowMs;
      const ticket = await reserveWithId(second, counters, { id, call });
      const held = new Map<unknown, HeldNumber>();
      for (const [target, seq] of ticket.seqs) {
        const name = `${showCounter(target)} ${seq}`;
        if (!recorded.has(name)) this.#record(seq, target);
        recorded.add(name);
        held.set(target, this.#hold(seq, ticket.lastsMs, target));
      }
      await this.#insert(...held.values());
      const late = await settleTicket(second, ticket, { elapsedMs: longestMs(askedAt, clock.now()), call });
      for (const target of late) held.delete(target);
      for (const record of held.values()) cluster.reading.acknowledge(record);
      cluster.reached(ticket.lastsMs === 0 ? 'writer.ticketHadNoTime' : 'writer.ticketResent');
    };
    // The first gateway may time out on a counter that the second one reserves.
    const hasty = { ...call, timeoutMs: random.pick([5, INSERT_MS, call.timeoutMs]) };
    watchOver(
      this.#app,
      reserveWithId(first, counters, { id, call: hasty }).then(() => undefined),
    );
    try {
      await sleep(clock, random.below(INSERT_MS));
      await write();
      await sleep(clock, random.below(10 * INSERT_MS));
      if (random.chance(0.5)) await write();
    } finally {
      await Promise.all([first.close(), second.close()]);
    }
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
      if (repeat.seq === seq)
        cluster.reading.prolong(held, cluster.world.nowMs + repeat.lastsMs / process.machine.rate);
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

  /** Acts like an import, which advances the counter and then stores records under the numbers that it skipped. */
  async withAdvance(): Promise<void> {
    const { cluster } = this.#app;
    const to = (await this.#counter.current()).seq + IMPORT_COUNT;
    cluster.recorder.mayHaveHappened(this.#askedMs, this.#id, { call: 'advance', count: 0, to });
    if ((await this.#counter.advance(to)) !== to) return;
    this.#hold(to);
    cluster.reached('writer.advanced');
  }

  /**
   * Simulates an insert, which is usually quick. With probability `troubleShare` it is slow, ends near or after its
   * deadline, has an unknown outcome, or may kill the process.
   */
  async #insert(...held: readonly HeldNumber[]): Promise<void> {
    const { cluster, process } = this.#app;
    const { random, clock, world } = process;
    const trouble = random.chance(this.#sync.troubleShare)
      ? random.pick(['slow', 'slow', 'close', 'close', 'late', 'unknown', 'death'])
      : 'none';
    if (trouble === 'unknown') throw new UnknownOutcome();
    if (trouble === 'death' && random.chance(0.3)) {
      cluster.reached('writer.died');
      world.after(0, `${process.name} dies`, () => process.kill());
    }
    const share =
      { slow: random.below(900), close: 950 + random.below(250), late: 1_200 + random.below(1_300) }[trouble] ?? 0;
    await sleep(clock, 1 + random.below(INSERT_MS) + (this.#timeoutMs * share) / 1_000);
    for (const record of held) cluster.reading.commit(record);
  }

  /** Rolls the transaction back. Once that is done, readers may pass its numbers. */
  async #rollBack(held: readonly HeldNumber[]): Promise<never> {
    const { random, clock, world } = this.#app.process;
    await sleep(clock, 1 + random.below(INSERT_MS));
    for (const record of held) record.dueMs = Math.min(record.dueMs, world.nowMs);
    throw new RolledBack(new Refused());
  }

  #hold(seq: bigint, lastsMs = this.#timeoutMs, counter = this.#id): HeldNumber {
    const { cluster, process } = this.#app;
    return cluster.reading.hold({
      counter,
      seq,
      writer: process.name,
      dueMs: this.#askedMs + lastsMs / process.machine.rate,
    });
  }

  /** Adds a reserved number to the history, because it must be unique and in order like any other number. */
  #record(seq: bigint, counter = this.#id): void {
    const { recorder } = this.#app.cluster;
    const call = { client: this.#app.process.name, call: 'next', count: 1, invokedNs: this.#askedNs } as const;
    recorder.record(counter, { ...call, outcome: { type: 'numbers', first: seq, last: seq } }, recorder.stamp());
  }
}
