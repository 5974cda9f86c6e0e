import { messageOf } from '../../../src/base/errors.js';
import { type Counter, RolledBack, SeqClient } from '../../../src/client/client.js';
import { pause, until } from '../until.js';
import type { ClientModule } from './upgrade-load.js';

/**
 * How long the writers of one client take to store a record. The slow one is overtaken, and is open during most
 * restarts.
 */
const STORE_TIMES_MS = [100, 1_500];
/** Every so many transactions over both counters, one is rolled back. */
const ROLLBACK_EVERY = 3;
/** After a move, a cursor may trail by the write timeout and its margins. */
const CAUGHT_UP_LIMIT_MS = 60_000;

/** The records of one counter, as a database would hold them, and what each follower has read of them. */
interface Inbox {
  readonly name: string;
  /** The current number of each record, by its id. A late writer stores its record again under a new number. */
  readonly records: Map<number, bigint>;
  readonly followers: { readonly name: string; readonly read: Set<number>; cursor: bigint }[];
}

export interface ReaderReport {
  readonly recordCount: number;
  readonly rollbackCount: number;
  readonly errors: readonly string[];
  readonly missed: readonly string[];
}

/**
 * Clients of several versions write to one uid and one key, and follow both. The current one also uses writeMany,
 * rollbacks and `early`.
 */
export class ReaderLoad {
  readonly #clients: readonly SeqClient[];
  readonly #inboxes: Inbox[] = [];
  readonly #errors: string[] = [];
  readonly #writers: Promise<void>[] = [];
  readonly #followers: Promise<void>[] = [];
  readonly #closing = new AbortController();
  #recordCount = 0;
  #rollbackCount = 0;
  #isWriting = true;

  private constructor(clients: ReadonlyMap<string, SeqClient>) {
    this.#clients = [...clients.values()];
    const counters = {
      'uid 2': (client: SeqClient) => client.uid(2n),
      'key inbox': (client: SeqClient) => client.key('inbox'),
    };
    for (const [name, counterOf] of Object.entries(counters)) {
      const inbox: Inbox = { name, records: new Map(), followers: [] };
      this.#inboxes.push(inbox);
      for (const [version, client] of clients) {
        this.#writers.push(...STORE_TIMES_MS.map((storeMs) => this.#write(counterOf(client), inbox, storeMs)));
        this.#followers.push(this.#follow(counterOf(client), inbox, { name: version, isEarly: false }));
        if (client instanceof SeqClient)
          this.#followers.push(this.#follow(counterOf(client), inbox, { name: `${version}, early`, isEarly: true }));
      }
    }
    for (const client of this.#clients.filter((each) => each instanceof SeqClient)) {
      const both = Object.values(counters).map((counterOf) => counterOf(client));
      this.#writers.push(...STORE_TIMES_MS.map((storeMs) => this.#writeMany(client, both, storeMs)));
    }
  }

  /** `modules` has the client of each version, by name. */
  static async start(options: {
    readonly modules: Readonly<Record<string, ClientModule>>;
    readonly endpoints: readonly string[];
  }): Promise<ReaderLoad> {
    const clients = new Map<string, SeqClient>();
    for (const [name, module] of Object.entries(options.modules))
      clients.set(name, await module.SeqClient.connect({ endpoints: options.endpoints }));
    return new ReaderLoad(clients);
  }

  /** Stops the writers, and waits until every follower has passed the last record. */
  async finish(): Promise<ReaderReport> {
    this.#isWriting = false;
    await Promise.all(this.#writers);
    const hasCaughtUp = ({ records, followers }: Inbox): boolean =>
      followers.every(({ cursor }) => [...records.values()].every((seq) => seq <= cursor));
    await until(
      'every follower has passed the last record',
      CAUGHT_UP_LIMIT_MS,
      () => this.#errors.length > 0 || this.#inboxes.every(hasCaughtUp) || undefined,
    );
    const missed = this.#inboxes.flatMap(({ name, records, followers }) =>
      followers.flatMap((follower) =>
        [...records]
          .filter(([id]) => !follower.read.has(id))
          .map(([, seq]) => `${follower.name} missed ${seq} of ${name}`),
      ),
    );
    return { recordCount: this.#recordCount, rollbackCount: this.#rollbackCount, errors: this.#errors, missed };
  }

  async close(): Promise<void> {
    this.#isWriting = false;
    this.#closing.abort();
    await Promise.all([...this.#writers, ...this.#followers]);
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  async #write(counter: Counter, { name, records }: Inbox, storeMs: number): Promise<void> {
    try {
      while (this.#isWriting) {
        const id = this.#recordCount++;
        await counter.write((seq) => pause(storeMs).then(() => records.set(id, seq)));
      }
    } catch (error) {
      this.#errors.push(`a write to ${name}: ${messageOf(error)}`);
    }
  }

  /** `counters` are in the order of the inboxes. */
  async #writeMany(client: SeqClient, counters: readonly Counter[], storeMs: number): Promise<void> {
    const rollback = new Error('the transaction was rolled back');
    for (let count = 1; this.#isWriting; count++) {
      const id = this.#recordCount++;
      const store = async (seqs: readonly bigint[]): Promise<void> => {
        await pause(storeMs);
        if (count % ROLLBACK_EVERY === 0) throw new RolledBack(rollback);
        for (const [at, { records }] of this.#inboxes.entries()) records.set(id, seqs[at]!);
      };
      try {
        await client.writeMany(counters, store);
      } catch (error) {
        if (error !== rollback) return void this.#errors.push(`a write to both counters: ${messageOf(error)}`);
        this.#rollbackCount += 1;
      }
    }
  }

  /** An early follower is also judged by what it read up to `upTo`, since that is what it saves. */
  async #follow(
    counter: Counter,
    inbox: Inbox,
    { name, isEarly }: { readonly name: string; readonly isEarly: boolean },
  ): Promise<void> {
    const follower = { name, read: new Set<number>(), cursor: 0n };
    inbox.followers.push(follower);
    try {
      const { signal } = this.#closing;
      for await (const { after, upTo } of isEarly
        ? counter.follow(0n, { signal, early: true })
        : counter.follow(0n, { signal })) {
        for (const [id, seq] of inbox.records) if (seq > after && seq <= upTo) follower.read.add(id);
        follower.cursor = upTo;
      }
    } catch (error) {
      if (!this.#closing.signal.aborted) this.#errors.push(`${name} following ${inbox.name}: ${messageOf(error)}`);
    }
  }
}
