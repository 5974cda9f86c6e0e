import { SeqError } from '../../src/base/errors.ts';
import { type Counter, SeqClient } from '../../src/client/client.ts';
import { pause, until } from '../harness/until.ts';
import { checkNoneMissed } from '../harness/violation.ts';

export interface InboxLoad {
  readonly inboxCount: number;
  readonly writesPerSecond: number;
  readonly idleReadsPerSecond: number;
  /** Whether a missed latency goal fails the run. Missed records, errors and process exits always fail it. */
  readonly checksLatency: boolean;
}

/** Six nodes and their clients saturate two cores under this load, so its latencies reflect waiting for a CPU. */
export const FULL_LOAD: InboxLoad = {
  inboxCount: 1_000,
  writesPerSecond: 500,
  idleReadsPerSecond: 100,
  checksLatency: false,
};
export const LIGHT_LOAD: InboxLoad = {
  inboxCount: 250,
  writesPerSecond: 40,
  idleReadsPerSecond: 40,
  checksLatency: true,
};

/** Spreads the inboxes of either load over the default range of uids, and so over all AllocSvrs. */
const UID_STEP = 16_000_000;
/** Inbox uids wrap around at this value, and then land one section further than in the previous pass. */
const UID_SPAN = LIGHT_LOAD.inboxCount * UID_STEP - 100_000;
const INSERT_MAX_MS = 30;
const CATCH_UP_LIMIT_MS = 90_000;

/** One committed record, and the times at which the readers received it. */
export interface Delivery {
  readonly inbox: number;
  readonly seq: bigint;
  readonly committedAtMs: number;
  /** When a reader received a stable range that contains the record. */
  readAtMs?: number;
  /** When a reader with `early` could show it. */
  shownAtMs?: number;
}

/**
 * Returns an inbox's counter: a uid for an even index, and a key for an odd one. Each `family` is a separate set of
 * counters, whose uids lie in the same sections.
 */
export function inboxAt(client: SeqClient, index: number, family = 0): Counter {
  return index % 2 === 0 ? client.uid(uidBeside(index, family)) : client.key(`inbox/${family}/${index}`);
}

/** Returns a uid in the section of an inbox. `slot` is below 100,000. */
export function uidBeside(index: number, slot: number): number {
  return ((index * UID_STEP) % UID_SPAN) + slot;
}

/** Calls `act` at a fixed rate until `during` resolves, however long the calls take. Then waits for all calls. */
export async function atRate(
  perSecond: number,
  during: () => Promise<unknown>,
  act: (count: number) => Promise<unknown>,
): Promise<void> {
  const startMs = performance.now();
  const calls: Promise<unknown>[] = [];
  const failed = new AbortController();
  const timer = setInterval(() => {
    while (calls.length < ((performance.now() - startMs) * perSecond) / 1000)
      calls.push(act(calls.length).catch((error: unknown) => failed.abort(error)));
  }, 5);
  await during().finally(() => clearInterval(timer));
  await Promise.all(calls);
  failed.signal.throwIfAborted();
}

/**
 * The inboxes and their three clients: one writes, one watches all inboxes, and one watches them with `early`. All
 * clients use default options.
 */
export class Inboxes {
  readonly load: InboxLoad;
  readonly writing: SeqClient;
  /** The number of records whose write returned, but which a reader's cursor passed without receiving them. */
  missedCount = 0;
  failedCount = 0;
  readonly #readers: readonly Follower[];
  /** The records whose write has returned since the last catchUp(). */
  readonly #written: Delivery[] = [];

  constructor(endpoints: readonly string[], load: InboxLoad) {
    this.load = load;
    this.writing = SeqClient.lazy({ endpoints });
    this.#readers = [new Follower(endpoints, load, 'readAtMs'), new Follower(endpoints, load, 'shownAtMs')];
  }

  /** Makes a record visible to the readers. */
  commit(inbox: number, seq: bigint): Delivery {
    const delivery = { inbox, seq, committedAtMs: performance.now() };
    for (const { unread } of this.#readers) unread[inbox]!.add(delivery);
    return delivery;
  }

  /** Notes that the record's write has returned, so every reader must receive it. */
  expect(delivery: Delivery): void {
    this.#written.push(delivery);
  }

  async send(inbox: number): Promise<void> {
    let delivery: Delivery | undefined;
    try {
      await inboxAt(this.writing, inbox).write(
        async (seq) => {
          await pause(Math.random() * INSERT_MAX_MS);
          delivery = this.commit(inbox, seq);
        },
        { repeatable: true },
      );
      this.expect(delivery!);
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      this.failedCount += 1;
    }
  }

  /** Sends to random inboxes until `during` resolves, and returns the records once the readers have caught up. */
  async sendDuring(during: () => Promise<unknown>): Promise<Delivery[]> {
    const { writesPerSecond, inboxCount } = this.load;
    await atRate(writesPerSecond, during, () => this.send(Math.floor(Math.random() * inboxCount)));
    return this.catchUp();
  }

  /** Waits until the readers have passed every written record, and returns the records since the last call. */
  async catchUp(): Promise<Delivery[]> {
    const written = this.#written.splice(0);
    const isPassed = ({ inbox, seq }: Delivery): boolean =>
      this.#readers.every(({ cursors }) => cursors[inbox]! >= seq);
    await until('every reader catches up', CATCH_UP_LIMIT_MS, () => written.every(isPassed) || undefined);
    const missedCount = written.filter(
      ({ readAtMs, shownAtMs }) => readAtMs === undefined || shownAtMs === undefined,
    ).length;
    if (!checkNoneMissed(missedCount)) this.missedCount += missedCount;
    return written;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.writing.close(), ...this.#readers.map((reader) => reader.close())]);
  }
}

class Follower {
  readonly cursors: bigint[];
  readonly unread: Set<Delivery>[];
  readonly #client: SeqClient;
  readonly #following: Promise<void>;

  constructor(endpoints: readonly string[], { inboxCount }: InboxLoad, field: 'readAtMs' | 'shownAtMs') {
    this.cursors = Array.from({ length: inboxCount }, () => 0n);
    this.unread = this.cursors.map(() => new Set());
    this.#client = SeqClient.lazy({ endpoints });
    this.#following = this.#follow(field);
  }

  async close(): Promise<void> {
    await this.#client.close();
    await this.#following;
  }

  async #follow(field: 'readAtMs' | 'shownAtMs'): Promise<void> {
    const indexes = new Map(this.cursors.map((_, inbox) => [inboxAt(this.#client, inbox), inbox]));
    const counters = [...indexes.keys()].map((counter) => ({ counter, after: 0n }));
    const watch = field === 'shownAtMs' ? this.#client.watch(counters, { early: true }) : this.#client.watch(counters);
    for await (const range of watch) {
      const inbox = indexes.get(range.counter)!;
      const last = 'showUpTo' in range ? (range.showUpTo as bigint) : range.upTo;
      for (const delivery of this.unread[inbox]!) {
        if (delivery.seq <= range.after || delivery.seq > last) continue;
        delivery[field] = performance.now();
        this.unread[inbox]!.delete(delivery);
      }
      this.cursors[inbox] = range.upTo;
    }
  }
}
