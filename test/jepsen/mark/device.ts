import type { Counter } from '../../../src/client/client.js';
import { outcomeOf, raise } from '../../harness/processes/mark-database.js';
import type { SqlPool } from '../../harness/processes/sql-pool.js';
import { pause } from '../../harness/until.js';

/** The outcomes of a raise that the README says to retry. MySQL reports a deadlock as 40001. */
const WRITER_IS_OPEN = ['55P03', '1205', '40001'];
const RETRY_AFTER_MS = 1_000;

/** The copy of one inbox, and its cursor. */
export class Device {
  readonly inbox: string;
  /** The body of each message, by id. */
  readonly messages = new Map<unknown, unknown>();
  cursor = 0n;
  readonly #pool: SqlPool;

  constructor(pool: SqlPool, inbox: string) {
    this.#pool = pool;
    this.inbox = inbox;
  }

  /** Reads as the README says, until the signal aborts. */
  async follow(counter: Counter, { hasMark, signal }: { hasMark: boolean; signal: AbortSignal }): Promise<void> {
    for await (const { upTo } of counter.follow(this.cursor, { signal })) {
      if (hasMark && !(await this.#raise(upTo, signal))) return;
      await this.read();
      this.cursor = upTo;
    }
  }

  /** Reads everything above the cursor, and returns the highest number. */
  async read(): Promise<bigint> {
    const sql = 'SELECT id, seq, body FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq';
    const rows = await this.#pool.query(sql, this.inbox, this.cursor);
    for (const { id, body } of rows) this.messages.set(id, body);
    return BigInt((rows.at(-1)?.['seq'] as string | undefined) ?? this.cursor);
  }

  async #raise(upTo: bigint, signal: AbortSignal): Promise<boolean> {
    for (; !signal.aborted; await pause(RETRY_AFTER_MS)) {
      const outcome = await outcomeOf(raise(this.#pool, upTo, { inbox: this.inbox }));
      if (outcome === 'ok') return true;
      if (!WRITER_IS_OPEN.includes(outcome)) throw new Error(`a raise failed with ${outcome}`);
    }
    return false;
  }
}
