import { expect } from 'chai';
import { messageOf } from '../../../src/base/errors.js';
import { type Counter, SeqClient } from '../../../src/client/client.js';
import { checkHistory, showViolations } from '../../../src/verify/check-history.js';
import { jumpsOf, keysAsUids, UpgradeLoad } from './upgrade-load.js';
import { History } from '../history/history.js';
import { pause, until } from '../until.js';

/** The last uid and the section size of the default geometry. */
const LAST_UID = 2n ** 32n - 1n;
const UIDS_PER_SECTION = 100_000n;
const CALLED_UID_COUNT = 24;
const CALLED_KEY_COUNT = 6;
const FOLLOWED_UID_COUNT = 6;
const STORE_MS = 20;
const WRITE_EVERY_MS = 200;
/** A cursor may trail by the write timeout and its margins, which the report must show instead of a timeout. */
const CAUGHT_UP_LIMIT_MS = 60_000;
const READER_DELAY_MAX_MS = 1_000;
const SHOWN_MAX = 5;

type ClientOptions = Parameters<typeof SeqClient.connect>[0];

export interface LoadReport {
  readonly callCount: number;
  readonly recordCount: number;
  /** Failed calls, and numbers that repeated or came out of order. */
  readonly failures: readonly string[];
  readonly jumps: readonly string[];
  /** The longest time from storing a record until a follower's cursor passed it. */
  readonly readerDelayMs: number;
}

/**
 * An application with default settings: it takes numbers, writes records and follows them, all over the range of uids.
 */
export class SteadyLoad {
  readonly #history: History;
  readonly #calls: UpgradeLoad;
  readonly #client: SeqClient;
  readonly #closing = new AbortController();
  readonly #writers: Promise<void>[] = [];
  readonly #followers: Promise<void>[] = [];
  /** For each followed counter, when each record that its follower has not passed was stored. */
  readonly #unread: Map<bigint, number>[] = [];
  readonly #failures: string[] = [];
  #recordCount = 0;
  #readerDelayMs = 0;
  #isWriting = true;

  private constructor(history: History, calls: UpgradeLoad, client: SeqClient) {
    this.#history = history;
    this.#calls = calls;
    this.#client = client;
  }

  /**
   * Resolves once every follower has read a record. Nobody else may use the cluster's counters, but one load may follow
   * another. The options besides `lastUid` are those of the client.
   */
  static async start({
    lastUid = LAST_UID,
    ...options
  }: ClientOptions & { readonly lastUid?: bigint }): Promise<SteadyLoad> {
    const spread = (count: number, slot: bigint): bigint[] =>
      Array.from(
        { length: count },
        (_, at) => ((BigInt(at) * lastUid) / BigInt(count) / UIDS_PER_SECTION) * UIDS_PER_SECTION + slot,
      );
    const history = new History();
    const client = await SeqClient.connect(options);
    const uids = [...spread(CALLED_UID_COUNT, 11n), ...keysAsUids(CALLED_KEY_COUNT)];
    const load = new SteadyLoad(
      history,
      await UpgradeLoad.start({ ...options, modules: { steady: { SeqClient } }, uids, history }),
      client,
    );
    const counters = [...spread(FOLLOWED_UID_COUNT, 12n).map((uid) => client.uid(uid)), client.key('steady-inbox')];
    const firstReads = counters.map((counter) => load.#startInbox(counter));
    await until(
      'every follower has read a record',
      CAUGHT_UP_LIMIT_MS,
      () => firstReads.every((hasRead) => hasRead()) || undefined,
    ).catch(async (error: unknown) => {
      await load.#close();
      throw error;
    });
    // A cluster that has just started or recovered may delay its first readers.
    await load.#untilCaughtUp();
    load.#readerDelayMs = 0;
    return load;
  }

  /** Stops the writers, waits for the followers, and closes the clients. Safe to repeat. */
  async stop(): Promise<LoadReport> {
    this.#isWriting = false;
    await Promise.all(this.#writers);
    try {
      await this.#untilCaughtUp();
    } finally {
      await this.#close();
    }
    const { operations } = this.#history;
    const { violations } = checkHistory(operations);
    const failed = operations.filter(({ outcome }) => outcome.type === 'refused' || outcome.type === 'unknown');
    return {
      callCount: operations.length,
      recordCount: this.#recordCount,
      failures: [
        ...(violations.length > 0 ? [showViolations(violations)] : []),
        ...this.#failures,
        ...failed.map(({ call, uid, outcome }) => `${call} of ${uid}: ${JSON.stringify(outcome)}`),
      ],
      // The first number of a counter may follow those of an earlier load.
      jumps: jumpsOf(operations).flatMap(({ uid, from, to }) => (from === 0n ? [] : [`${uid} from ${from} to ${to}`])),
      readerDelayMs: Math.round(this.#readerDelayMs),
    };
  }

  /** Returns a function that tells whether the follower has read a record. */
  #startInbox(counter: Counter): () => boolean {
    const unread = new Map<bigint, number>();
    let hasRead = false;
    const write = async (): Promise<void> => {
      while (this.#isWriting) {
        await counter.write((seq) => pause(STORE_MS).then(() => unread.set(seq, performance.now())));
        this.#recordCount += 1;
        await pause(WRITE_EVERY_MS);
      }
    };
    const follow = async (): Promise<void> => {
      for await (const { upTo } of counter.follow(0n, { signal: this.#closing.signal })) {
        for (const [seq, storedMs] of unread) {
          if (seq > upTo) continue;
          unread.delete(seq);
          hasRead = true;
          this.#readerDelayMs = Math.max(this.#readerDelayMs, performance.now() - storedMs);
        }
      }
    };
    const failed = (what: string) => (error: unknown) => {
      if (!this.#closing.signal.aborted) this.#failures.push(`${what}: ${messageOf(error)}`);
    };
    this.#unread.push(unread);
    this.#writers.push(write().catch(failed('a writer')));
    this.#followers.push(follow().catch(failed('a follower')));
    return () => hasRead;
  }

  /** Waits until the followers have passed every record that is stored by now. */
  async #untilCaughtUp(): Promise<void> {
    const nowMs = performance.now();
    const isRead = (unread: Map<bigint, number>): boolean => [...unread.values()].every((storedMs) => storedMs > nowMs);
    await until(
      'the followers catch up',
      CAUGHT_UP_LIMIT_MS,
      () => this.#failures.length > 0 || this.#unread.every(isRead) || undefined,
    );
  }

  async #close(): Promise<void> {
    this.#isWriting = false;
    this.#closing.abort();
    await Promise.all([this.#calls.stop(), ...this.#writers, ...this.#followers]);
    await this.#client.close();
  }
}

/** Fails unless load flowed, no call failed, no number jumped, and no reader was delayed by a second. */
export function assertUndisturbed(report: LoadReport, { readerDelayMaxMs = READER_DELAY_MAX_MS } = {}): void {
  const { callCount, recordCount, failures, jumps, readerDelayMs } = report;
  expect({ failures: failures.slice(0, SHOWN_MAX), jumps: jumps.slice(0, SHOWN_MAX) }).to.deep.equal({
    failures: [],
    jumps: [],
  });
  expect(Math.min(callCount, recordCount), 'calls and records').to.be.above(0);
  expect(readerDelayMs, "the longest delay of a reader's cursor, in ms").to.be.below(readerDelayMaxMs);
}

export function showReport({ callCount, recordCount, failures, jumps, readerDelayMs }: LoadReport): string {
  return (
    `${callCount} calls, ${recordCount} records, ${failures.length} failures, ` +
    `${jumps.length} jumps, readers delayed by up to ${readerDelayMs} ms`
  );
}
