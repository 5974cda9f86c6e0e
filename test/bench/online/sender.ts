import type { SeqClient } from '../../../src/client/client.ts';
import { scaled } from '../../harness/slowdown.ts';
import { pause } from '../../harness/until.ts';
import { violation } from '../../harness/violation.ts';
import type { Figures } from '../results.ts';
import type { Inboxes } from './inboxes.ts';

/** The application reports only every so many inboxes, which get the timed messages. A prime covers all clients. */
export const TIMED_STRIDE = 101;
const SEND_EVERY_MS = 100;
const SENDS_PER_PLAIN_NUMBER = 10;
/** A cursor that passes an open record has this much time to show it. */
const COMMIT_MS = 20;
const GROUP_SIZE = 500;
/** A record that no range has covered by then counts as missed. */
const DELIVERY_LIMIT_MS = scaled(90_000);

/** Writes messages. Each method ends when all devices have read them, and throws if one has missed any. */
export class Sender {
  readonly #client: SeqClient;
  readonly #inboxes: Inboxes;
  readonly #inboxCount: number;
  #sentCount = 0;

  constructor(client: SeqClient, inboxes: Inboxes, inboxCount: number) {
    this.#client = client;
    this.#inboxes = inboxes;
    this.#inboxCount = inboxCount;
  }

  async sendToAll(): Promise<void> {
    for (let first = 0; first < this.#inboxCount; first += GROUP_SIZE) {
      const length = Math.min(GROUP_SIZE, this.#inboxCount - first);
      const counters = Array.from({ length }, (_, at) => this.#client.key(`inbox/${first + at}`));
      await this.#client.writeMany(
        counters,
        (seqs) => {
          for (const [at, seq] of seqs.entries()) this.#inboxes.store(first + at, seq);
        },
        { repeatable: true },
      );
    }
    await this.#untilRead();
  }

  /** Sends ten messages a second, and takes one plain number a second from an unrelated counter. */
  async sendUntil(end: Promise<unknown>): Promise<Figures> {
    const [sends, others]: [Promise<number>[], Promise<unknown>[]] = [[], []];
    this.#inboxes.longestDeliveryMs = 0;
    let timer: NodeJS.Timeout | undefined;
    const failure = new Promise((_, fail) => {
      timer = setInterval(() => {
        const send = this.#sendOne();
        others.push(send.catch(fail));
        if (sends.push(send) % SENDS_PER_PLAIN_NUMBER === 0) others.push(this.#client.key('orders').next().catch(fail));
      }, SEND_EVERY_MS);
    });
    await Promise.race([end, failure]).finally(() => clearInterval(timer));
    await Promise.race([Promise.all(others), failure]);
    await this.#untilRead();
    return { writeMs: Math.max(...(await Promise.all(sends))), deliveryMs: this.#inboxes.longestDeliveryMs };
  }

  /** Returns the time that the write took, without its commit. */
  async #sendOne(): Promise<number> {
    // The prime spreads successive messages over the clients' lists of devices.
    const inbox = (this.#sentCount++ * 37 * TIMED_STRIDE) % (this.#inboxCount - (this.#inboxCount % TIMED_STRIDE));
    const startMs = performance.now();
    let record = { writtenAtMs: 0 };
    await this.#client.key(`inbox/${inbox}`).write(
      async (seq) => {
        await pause(COMMIT_MS);
        record = this.#inboxes.store(inbox, seq);
      },
      { repeatable: true },
    );
    record.writtenAtMs = performance.now();
    return record.writtenAtMs - startMs - COMMIT_MS;
  }

  async #untilRead(): Promise<void> {
    const endMs = performance.now() + DELIVERY_LIMIT_MS;
    while (this.#inboxes.unreadCount > 0) {
      if (performance.now() > endMs) throw new Error(violation(`devices missed ${this.#inboxes.unreadCount} records`));
      await pause(SEND_EVERY_MS);
    }
  }
}
