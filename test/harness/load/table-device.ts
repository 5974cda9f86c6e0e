import { type Counter, type Feed, type Page, resumeAt, SeqError } from '../../../src/client/client.ts';
import { outcomeOf, raise } from '../processes/mark-database.ts';
import type { SqlPool } from '../processes/sql-pool.ts';
import { pause } from '../until.ts';
import type { Message } from './table-feed.ts';

/** The error codes after which the manual says to retry raising a mark. MySQL reports a deadlock as 40001. */
export const WRITER_IS_OPEN = ['55P03', '1205', '40001'];
const RETRY_AFTER_MS = 1_000;
const LONG_POLL_MS = 20_000;

/** A sync client that keeps a copy of one inbox and a cursor. */
export class Device {
  readonly inbox: string;
  /** The body of each message, by id. */
  readonly messages = new Map<unknown, unknown>();
  cursor = 0n;
  #resume = '0';
  readonly #pool: SqlPool;

  constructor(pool: SqlPool, inbox: string) {
    this.#pool = pool;
    this.inbox = inbox;
  }

  /**
   * Follows the counter without a feed until the signal aborts. With `hasMark`, it raises the mark before each read.
   */
  async follow(
    counter: Counter,
    { hasMark, signal, alsoRetries = [] }: { hasMark: boolean; signal: AbortSignal; alsoRetries?: readonly string[] },
  ): Promise<void> {
    for await (const { upTo } of counter.follow(this.cursor, { signal })) {
      if (hasMark && !(await this.#raise(upTo, [...WRITER_IS_OPEN, ...alsoRetries], signal))) return;
      await this.#read();
      this.cursor = upTo;
      this.#resume = resumeAt(upTo);
    }
  }

  async followFeed(feed: Feed<Message>, signal: AbortSignal): Promise<void> {
    for await (const page of feed.follow(this.inbox, this.#resume, { signal })) this.#receive(page);
  }

  async poll(feed: Feed<Message>, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        this.#receive(await feed.sync(this.inbox, this.#resume, { waitMs: LONG_POLL_MS, signal }));
      } catch (error) {
        if (!signal.aborted && !(SeqError.is(error) && error.retryable)) throw error;
      }
    }
  }

  /** Syncs until the feed reports that it has no more pages. */
  async catchUp(feed: Feed<Message>): Promise<void> {
    for (let more = true; more;) {
      const page = await feed.sync(this.inbox, this.#resume);
      this.#receive(page);
      more = page.more;
    }
  }

  #receive({ rows, cursor, resume }: Page<Message>): void {
    for (const { id, body } of rows) this.messages.set(String(id), body);
    this.cursor = BigInt(cursor);
    this.#resume = resume;
  }

  async #read(): Promise<void> {
    const sql = 'SELECT id, seq, body FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq';
    for (const { id, body } of await this.#pool.query(sql, this.inbox, this.cursor)) this.messages.set(id, body);
  }

  async #raise(upTo: bigint, retried: readonly string[], signal: AbortSignal): Promise<boolean> {
    for (; !signal.aborted; await pause(RETRY_AFTER_MS)) {
      const outcome = await outcomeOf(raise(this.#pool, upTo, { inbox: this.inbox }));
      if (outcome === 'ok') return true;
      if (!retried.includes(outcome)) throw new Error(`a raise failed with ${outcome}`);
    }
    return false;
  }
}
