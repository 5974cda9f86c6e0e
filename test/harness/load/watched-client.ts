import { systemRandom } from '../../../src/base/random.ts';
import type * as Client from '../../../src/client/client.ts';
import { ATTEMPT_MAX_MS } from '../../../src/client/retry.ts';

/** `seqsvr/client` of any version. */
export type ClientModule = Pick<typeof Client, 'SeqClient' | 'SeqError'>;

/**
 * A client of any version that tells how many attempts of a call can have timed out. The server may have executed such
 * an attempt, so the numbers that it took are a permitted gap.
 */
export class WatchedClient {
  readonly client: Client.SeqClient;
  readonly #module: ClientModule;
  readonly #draws: { count: number };
  #readAtDrawCount = 0;
  #timeoutCount = 0;
  /**
   * How often a server has stopped responding. This is needed because a batch counts each retry under only one reason,
   * which may hide a timeout.
   */
  #silenceCount = 0;
  /** How often a server has refused or closed a stream or connection. */
  #breakCount = 0;

  private constructor(module: ClientModule, client: Client.SeqClient, draws: { count: number }) {
    this.client = client;
    this.#module = module;
    this.#draws = draws;
    client.on('endpoint', ({ error }) => {
      if (error === undefined || error.definite) return;
      if (error.code === 'TIMEOUT') this.#silenceCount += 1;
      else this.#breakCount += 1;
    });
  }

  static async connect(module: ClientModule, options: Client.SeqClientOptions): Promise<WatchedClient> {
    const draws = { count: 0 };
    const below = (bound: number): number => {
      draws.count += 1;
      return systemRandom.below(bound);
    };
    const client = await module.SeqClient.connect({ ...options, random: { ...systemRandom, below } });
    return new WatchedClient(module, client, draws);
  }

  /** Returns whether `error` is a SeqError of this client's version. */
  isSeqError(error: unknown): error is Client.SeqError {
    return error instanceof this.#module.SeqError;
  }

  /**
   * Call this before a call, and call the returned function afterwards to get the number of attempts that may have
   * timed out. The client does not count retries per call, so the result is also capped by how many attempts fit into
   * the call's duration. It is 0 if a stream broke meanwhile, because a later timeout must not explain the numbers lost
   * in the break.
   */
  countTimeouts(): () => number {
    const fromMs = performance.now();
    const before = { timeouts: this.#readTimeoutCount(), silences: this.#silenceCount, breaks: this.#breakCount };
    return () => {
      if (this.#breakCount > before.breaks) return 0;
      const attemptCountMax = Math.ceil((performance.now() - fromMs) / ATTEMPT_MAX_MS);
      const seenCount = Math.max(this.#readTimeoutCount() - before.timeouts, this.#silenceCount - before.silences);
      return Math.min(seenCount, attemptCountMax);
    };
  }

  /**
   * Caches the count, because metrics() costs more than a call. The client draws a random backoff for each retry, so
   * the count can change only after a new draw.
   */
  #readTimeoutCount(): number {
    if (this.#readAtDrawCount !== this.#draws.count) {
      this.#readAtDrawCount = this.#draws.count;
      this.#timeoutCount = this.client.metrics().retries.find(({ reason }) => reason === 'TIMEOUT')?.count ?? 0;
    }
    return this.#timeoutCount;
  }
}
