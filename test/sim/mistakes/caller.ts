import { SeqError } from '../../../src/base/errors.ts';
import type { SeqClient } from '../../../src/client/client.ts';
import type { RecordedOutcome } from '../../../src/verify/history.ts';
import type { Recorder } from '../client-host.ts';
import { counterAt, type CounterId } from '../counter-id.ts';
import type { SimProcess } from '../process.ts';
import type { Site } from './site.ts';

const RETRY_AFTER_MS = 200;

interface CallerOptions {
  readonly name: string;
  readonly site: Site;
  readonly recorder: Recorder;
  /** The name of the set that `endpoints` belong to. */
  readonly set: string;
  readonly config: { readonly endpoints: readonly string[]; readonly cluster?: string };
  readonly pickCounter: (random: SimProcess['random']) => CounterId;
}

/** An application of production: it calls `next` through the real client, and records every outcome. */
export class Caller {
  readonly name: string;
  readonly set: string;
  /** The counters that are still to be served in serve(). */
  readonly missing = new Set<CounterId>();
  lastError: SeqError | undefined;
  readonly #options: CallerOptions;
  readonly #process: SimProcess;
  readonly #client: SeqClient;

  constructor(options: CallerOptions) {
    const { name, site, set, config } = options;
    this.name = name;
    this.set = set;
    this.#options = options;
    this.#process = site.newProcess(name);
    this.#client = site.newClient(this.#process, config);
    site.log(name, { type: 'clientStarted', ...config });
    this.#process.clock.after(0, () => this.#callOnSchedule());
  }

  stop(): void {
    this.#process.kill();
  }

  /** Calls for each counter until it gets a number. */
  serve(counters: readonly CounterId[]): void {
    for (const counter of counters) {
      this.missing.add(counter);
      this.#retry(counter);
    }
  }

  /** Resolves with the error, or `undefined` on success. Never resolves once the caller is stopped. */
  async next(counter: CounterId, count = 1): Promise<SeqError | undefined> {
    const { recorder, site } = this.#options;
    const strict = this.#process.random.chance(site.options.strictShare);
    const invokedNs = recorder.stamp();
    const record = (outcome: RecordedOutcome): void =>
      recorder.record(counter, { client: this.name, call: 'next', count, invokedNs, outcome }, recorder.stamp());
    try {
      const { first, last } = await this.#take(counter, { count, strict });
      record({ type: 'numbers', first, last });
      return undefined;
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      record({ type: error.definite ? 'refused' : 'unknown', error: error.code });
      this.lastError = error;
      return error;
    }
  }

  /** Uses every method that returns numbers, because they take different paths through the client. */
  async #take(
    id: CounterId,
    { count, strict }: { readonly count: number; readonly strict: boolean },
  ): Promise<{ first: bigint; last: bigint }> {
    const counter = counterAt(this.#client, id);
    if (count > 1 || strict) return counter.nextRange(count, { strict });
    const isBatch = this.#process.random.chance(0.2);
    const [seq] = isBatch
      ? await (typeof id === 'string' ? this.#client.nextManyKeys([id]) : this.#client.nextMany([id]))
      : [await counter.next()];
    if (typeof seq !== 'bigint') throw seq;
    return { first: seq, last: seq };
  }

  /** Does not wait for replies, so that calls are in flight at every moment of a server's start. */
  #callOnSchedule(): void {
    const { random, clock } = this.#process;
    const { site, pickCounter } = this.#options;
    this.next(pickCounter(random)).catch((error: unknown) => site.onBug(this.name, error));
    clock.after(random.below(2_000 / site.options.callsPerSecond), () => this.#callOnSchedule());
  }

  #retry(counter: CounterId): void {
    this.next(counter).then(
      (error) =>
        error === undefined
          ? this.missing.delete(counter)
          : this.#process.clock.after(RETRY_AFTER_MS, () => this.#retry(counter)),
      (error: unknown) => this.#options.site.onBug(this.name, error),
    );
  }
}
