import { expect } from 'chai';
import { messageOf } from '../../../src/base/errors.ts';
import * as thisClient from '../../../src/client/client.ts';
import { checkHistory } from '../../../src/verify/check-history.ts';
import { failedOf, type Skip } from '../history/history-figures.ts';
import { History } from '../history/history.ts';
import { scaled } from '../slowdown.ts';
import { pause, until } from '../until.ts';
import { markViolations, violation } from '../violation.ts';
import { CallLoad, EVERY_CLIENT, keysAsUids } from './call-load.ts';
import type { ClientModule } from './watched-client.ts';

/** The last uid and the section size of the default geometry. */
const LAST_UID = 2n ** 32n - 1n;
const UIDS_PER_SECTION = 100_000n;
/** One in this many transactions is rolled back. */
const ROLLBACK_EVERY = 3;
/**
 * This limit is long because a cursor may lag by the write timeout and its margins. The report must show such a lag, so
 * the wait must not time out first.
 */
const CAUGHT_UP_LIMIT_MS = 60_000;
const READER_DELAY_MAX_MS = scaled(1_000);
const SHOWN_MAX = 5;

/** What each client of a load does. It also writes to and follows one key. */
export interface Usage {
  /** The uids and keysAsUids() that a CallLoad takes plain numbers of. */
  readonly calledUids: readonly bigint[];
  readonly followedUids: readonly bigint[];
  /** How long each writer takes to store a record. Every followed counter gets one writer for each entry. */
  readonly saveTimesMs: readonly number[];
  /** The pause between two writes of a writer. */
  readonly paceMs: number;
  /** Whether the client of this build also uses `writeMany`, rollbacks and `early`. */
  readonly usesNewCalls: boolean;
}

/** An application that takes numbers, writes records and follows them, all over the range of uids. */
export function application(lastUid = LAST_UID): Usage {
  const spread = (count: number, slot: bigint): bigint[] =>
    Array.from(
      { length: count },
      (_, at) => ((BigInt(at) * lastUid) / BigInt(count) / UIDS_PER_SECTION) * UIDS_PER_SECTION + slot,
    );
  return {
    calledUids: [...spread(24, 11n), ...keysAsUids(6)],
    followedUids: spread(6, 12n),
    saveTimesMs: [20],
    paceMs: 200,
    usesNewCalls: false,
  };
}

/** Each counter has a fast writer that overtakes a slow one. The slow writer has a write open during most restarts. */
export const OPEN_WRITES: Usage = {
  calledUids: [],
  followedUids: [2n],
  saveTimesMs: [100, 1_500],
  paceMs: 0,
  usesNewCalls: true,
};

/** All inherited options are passed to each client. */
export interface FollowLoadOptions extends thisClient.SeqClientOptions {
  readonly usage: Usage;
  /** The module of each client, by its name. Default: one client of this build. */
  readonly clients?: Readonly<Record<string, ClientModule>>;
}

export interface LoadReport {
  readonly callCount: number;
  readonly recordCount: number;
  readonly rollbackCount: number;
  /** Failed calls, and numbers that repeated or came out of order. */
  readonly failures: readonly string[];
  /** Records that were stored after a follower's cursor had passed them. */
  readonly missed: readonly string[];
  readonly jumps: readonly string[];
  /** The skips that timed-out attempts can explain. */
  readonly gaps: readonly string[];
  /** The longest time from storing a record until a follower read it. */
  readonly readerDelayMs: number;
}

/** The records of one counter, as a database would hold them. */
interface Inbox {
  readonly name: string;
  readonly counterOf: (client: thisClient.SeqClient) => thisClient.Counter;
  /** The id of the record that was stored under each number. A late writer stores its record under a second number. */
  readonly ids: Map<bigint, number>;
  readonly followers: Follower[];
}

interface Follower {
  readonly name: string;
  readonly readIds: Set<number>;
  /**
   * The records that the follower has not read yet, by id, with their current number and the time of their first store.
   */
  readonly unread: Map<number, { readonly seq: bigint; readonly storedMs: number }>;
  cursor: bigint;
}

/** Clients of any version that write records and follow them, beside a CallLoad. */
export class FollowLoad {
  readonly #usage: Usage;
  readonly #history: History;
  readonly #calls: CallLoad;
  readonly #clients: readonly thisClient.SeqClient[];
  readonly #inboxes: readonly Inbox[];
  readonly #closing = new AbortController();
  readonly #writers: Promise<void>[] = [];
  readonly #followers: Promise<void>[] = [];
  readonly #failures: string[] = [];
  #recordCount = 0;
  #rollbackCount = 0;
  #readerDelayMs = 0;
  #isWriting = true;

  private constructor(usage: Usage, history: History, calls: CallLoad, clients: Map<string, thisClient.SeqClient>) {
    this.#usage = usage;
    this.#history = history;
    this.#calls = calls;
    this.#clients = [...clients.values()];
    this.#inboxes = [
      ...usage.followedUids.map((uid) => inboxOf(`uid ${uid}`, (client) => client.uid(uid))),
      inboxOf('key inbox', (client) => client.key('inbox')),
    ];
    for (const [name, client] of clients) this.#startClient(name, client);
  }

  /**
   * Starts the load, and resolves once every follower has read a record. No other client may use the counters while the
   * load runs, but a later load may reuse them.
   */
  static async start({ usage, clients = { this: thisClient }, ...options }: FollowLoadOptions): Promise<FollowLoad> {
    const history = new History();
    const connected = new Map<string, thisClient.SeqClient>();
    for (const [name, module] of Object.entries(clients)) connected.set(name, await module.SeqClient.connect(options));
    const calls = await CallLoad.start({ ...options, pattern: EVERY_CLIENT, uids: usage.calledUids, history, clients });
    const load = new FollowLoad(usage, history, calls, connected);
    try {
      await load.#untilEachFollower('has read a record', ({ readIds }) => readIds.size > 0);
      // A cluster that has just started or recovered may delay its first readers.
      await load.#untilCaughtUp();
    } catch (error) {
      await load.close();
      throw error;
    }
    load.#readerDelayMs = 0;
    return load;
  }

  /** Stops the writers, waits for the followers, and closes the clients. Safe to repeat. */
  async finish(): Promise<LoadReport> {
    this.#isWriting = false;
    await Promise.all(this.#writers);
    try {
      await this.#untilCaughtUp();
    } finally {
      await this.close();
    }
    const { operations } = this.#history;
    const { violations } = checkHistory(operations);
    const { jumps, gaps } = this.#calls.skips();
    return {
      callCount: operations.length,
      recordCount: this.#recordCount,
      rollbackCount: this.#rollbackCount,
      failures: [
        ...(violations.length > 0 ? [markViolations(violations)] : []),
        ...this.#failures,
        ...failedOf(operations).map(({ call, uid, outcome }) => `${call} of ${uid}: ${JSON.stringify(outcome)}`),
      ],
      missed: this.#inboxes.flatMap(missedOf),
      jumps: showSkips(jumps),
      gaps: showSkips(gaps),
      readerDelayMs: Math.round(this.#readerDelayMs),
    };
  }

  /** Ends the load without waiting for its followers. Safe to repeat. */
  async close(): Promise<void> {
    this.#isWriting = false;
    this.#closing.abort();
    await Promise.all([this.#calls.close(), ...this.#writers, ...this.#followers]);
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  #startClient(name: string, client: thisClient.SeqClient): void {
    const usesNewCalls = this.#usage.usesNewCalls && client instanceof thisClient.SeqClient;
    const failed = (what: string) => (error: unknown) => {
      if (!this.#closing.signal.aborted) this.#failures.push(`${name} ${what}: ${messageOf(error)}`);
    };
    // The released client always stores a late record again, and rejects the option.
    const options = client instanceof thisClient.SeqClient ? { repeatable: true } : {};
    for (const inbox of this.#inboxes) {
      const counter = inbox.counterOf(client);
      for (const isEarly of usesNewCalls ? [false, true] : [false])
        this.#followers.push(this.#follow(counter, inbox, { name, isEarly }).catch(failed(`following ${inbox.name}`)));
      for (const saveMs of this.#usage.saveTimesMs)
        this.#writers.push(
          this.#write(counter, inbox, { saveMs, ...options }).catch(failed(`writing to ${inbox.name}`)),
        );
    }
    if (!usesNewCalls) return;
    for (const saveMs of this.#usage.saveTimesMs)
      this.#writers.push(this.#writeMany(client, saveMs).catch(failed('writing to all counters')));
  }

  /**
   * Follows a counter. Even with `early`, only records up to `upTo` count as read, because `upTo` is the saved cursor.
   */
  async #follow(
    counter: thisClient.Counter,
    inbox: Inbox,
    { name, isEarly }: { readonly name: string; readonly isEarly: boolean },
  ): Promise<void> {
    const follower: Follower = {
      name: isEarly ? `${name}, early` : name,
      readIds: new Set(),
      unread: new Map(),
      cursor: 0n,
    };
    inbox.followers.push(follower);
    const { signal } = this.#closing;
    // Older clients reject the option `early`, even if it is false.
    for await (const { after, upTo } of counter.follow(0n, isEarly ? { signal, early: true } : { signal })) {
      for (const [id, { seq, storedMs }] of follower.unread) {
        if (seq <= after || seq > upTo) continue;
        follower.unread.delete(id);
        follower.readIds.add(id);
        this.#readerDelayMs = Math.max(this.#readerDelayMs, performance.now() - storedMs);
      }
      follower.cursor = upTo;
    }
  }

  async #write(
    counter: thisClient.Counter,
    inbox: Inbox,
    { saveMs, ...options }: { readonly saveMs: number; readonly repeatable?: boolean },
  ): Promise<void> {
    while (this.#isWriting) {
      const id = this.#recordCount++;
      await counter.write((seq) => pause(saveMs).then(() => this.#save(inbox, id, seq)), options);
      await pause(this.#usage.paceMs);
    }
  }

  async #writeMany(client: thisClient.SeqClient, saveMs: number): Promise<void> {
    const counters = this.#inboxes.map(({ counterOf }) => counterOf(client));
    const rollback = new Error('the transaction was rolled back');
    for (let count = 1; this.#isWriting; count++) {
      const id = this.#recordCount++;
      try {
        await client.writeMany(
          counters,
          async (seqs) => {
            await pause(saveMs);
            if (count % ROLLBACK_EVERY === 0) throw new thisClient.RolledBack(rollback);
            for (const [at, inbox] of this.#inboxes.entries()) this.#save(inbox, id, seqs[at]!);
          },
          { repeatable: true },
        );
      } catch (error) {
        if (error !== rollback) throw error;
        this.#rollbackCount += 1;
      }
      await pause(this.#usage.paceMs);
    }
  }

  #save({ name, ids, followers }: Inbox, id: number, seq: bigint): void {
    if ((ids.get(seq) ?? id) !== id) this.#failures.push(violation(`two records of ${name} have the number ${seq}`));
    ids.set(seq, id);
    for (const { readIds, unread } of followers)
      if (!readIds.has(id)) unread.set(id, { seq, storedMs: unread.get(id)?.storedMs ?? performance.now() });
  }

  /** Waits until every cursor has passed the records that are stored by now. */
  #untilCaughtUp(): Promise<void> {
    const nowMs = performance.now();
    return this.#untilEachFollower('has caught up', ({ unread, cursor }) =>
      [...unread.values()].every(({ seq, storedMs }) => seq <= cursor || storedMs > nowMs),
    );
  }

  /** A failure also ends the wait, because a failed follower would never finish. The report shows the failure. */
  async #untilEachFollower(what: string, isDone: (follower: Follower) => boolean): Promise<void> {
    const followers = this.#inboxes.flatMap((inbox) => inbox.followers);
    await until(
      `every follower ${what}`,
      CAUGHT_UP_LIMIT_MS,
      () => this.#failures.length > 0 || followers.every(isDone) || undefined,
    );
  }
}

/** Fails unless load flowed, no call failed, no record was missed, no number jumped and no reader waited too long. */
export function assertUndisturbed(report: LoadReport, { readerDelayMaxMs = READER_DELAY_MAX_MS } = {}): void {
  const { callCount, recordCount, failures, missed, jumps, readerDelayMs } = report;
  expect({
    failures: failures.slice(0, SHOWN_MAX),
    missed: missed.slice(0, SHOWN_MAX),
    jumps: jumps.slice(0, SHOWN_MAX),
  }).to.deep.equal({ failures: [], missed: [], jumps: [] });
  expect(Math.min(callCount, recordCount), 'calls and records').to.be.above(0);
  expect(readerDelayMs, "the slowest advance of a reader's cursor").to.be.below(readerDelayMaxMs);
}

export function showReport({
  callCount,
  recordCount,
  failures,
  missed,
  jumps,
  gaps,
  readerDelayMs,
}: LoadReport): string {
  return (
    `${callCount} calls, ${recordCount} records, ${failures.length} failures, ${missed.length} missed, ` +
    `${jumps.length} jumps, ${gaps.length} gaps after timeouts, readers delayed by up to ${readerDelayMs} ms`
  );
}

function inboxOf(name: string, counterOf: Inbox['counterOf']): Inbox {
  return { name, counterOf, ids: new Map(), followers: [] };
}

function missedOf(inbox: Inbox): string[] {
  return inbox.followers.flatMap(({ name, unread, cursor }) =>
    [...unread.values()].map(({ seq }) => {
      const text = `${name} missed ${seq} of ${inbox.name}`;
      // A follower that failed before it reached the record has not passed it.
      return seq <= cursor ? violation(text) : text;
    }),
  );
}

/** Formats the skips. It ignores a skip before a counter's first number, because an earlier load may have caused it. */
function showSkips(skips: readonly Skip[]): string[] {
  return skips.filter(({ from }) => from > 0n).map(({ uid, from, to }) => `${uid} from ${from} to ${to}`);
}
