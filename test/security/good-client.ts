import { Canceller } from '../../src/base/cancellation.ts';
import { systemClock } from '../../src/base/clock.ts';
import { systemRandom } from '../../src/base/random.ts';
import { LoadStats, NextCalls, runLoad } from '../../src/cli/bench/load.ts';
import { BenchOrderChecker } from '../../src/cli/bench/order-checker.ts';
import { SeqClient } from '../../src/client/client.ts';

const UID_COUNT = 1_000;
const FIRST_UID = 1n;
/** Few enough that this process sleeps between them, and shares the machine with those it measures. */
const RATE_PER_SECOND = 400;
/** As many as come due in a second and a half: what waits longer shows as late. */
const CONCURRENCY = 600;

/** What somebody got who did nothing wrong. */
export interface GoodFigures {
  readonly figures: LoadStats;
  /** Numbers that went back, or came twice. */
  readonly wrongCount: number;
}

/** Somebody who takes numbers at a steady rate, each latency from the moment at which its call was due. */
export class GoodClient {
  readonly #client: SeqClient;

  private constructor(client: SeqClient) {
    this.#client = client;
  }

  static async connect(endpoints: readonly string[]): Promise<GoodClient> {
    return new GoodClient(await SeqClient.connect({ endpoints: [...endpoints] }));
  }

  async take(durationMs: number): Promise<GoodFigures> {
    const orderChecker = new BenchOrderChecker({ firstUid: FIRST_UID, uidCount: UID_COUNT });
    const shared = {
      firstUid: FIRST_UID,
      uidCount: UID_COUNT,
      orderChecker,
      random: systemRandom,
      concurrency: CONCURRENCY,
    };
    const calls = new NextCalls({ clientOf: () => this.#client, ...shared });
    const figures = new LoadStats();
    const load = {
      clock: systemClock,
      calls,
      ratePerSecond: RATE_PER_SECOND,
      concurrency: CONCURRENCY,
      durationMs,
      stop: new Canceller(),
    };
    await runLoad(load, figures);
    return { figures, wrongCount: orderChecker.violationCount };
  }

  close(): Promise<void> {
    return this.#client.close();
  }
}

/** How long somebody new takes to its first number, in ms. */
export async function firstNumberMs(endpoints: readonly string[]): Promise<number> {
  const startMs = performance.now();
  const client = await SeqClient.connect({ endpoints: [...endpoints] });
  try {
    await client.next(FIRST_UID + BigInt(UID_COUNT));
    return performance.now() - startMs;
  } finally {
    await client.close();
  }
}
