import { messageOf } from '../../src/base/errors.ts';
import type { SeqClient, SeqError } from '../../src/client/client.ts';
import type { WatchedClient } from '../harness/load/watched-client.ts';
import { pause } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';

/** Counters in one `nextMany`. */
const BATCH = 1_000;
/** Batches in flight during a full sweep. */
const LANES = 3;

/** What went wrong on some counters, and how many calls were made on them. */
export class Tally {
  calls = 0;
  failed = 0;
  jumps = 0;
  /** Skips that attempts which timed out account for. They are permitted. */
  gaps = 0;
  /** Numbers that were handed out twice. In a population: any number at or below the counter's previous one. */
  repeats = 0;
  /** Violations of order and of `current` that the history checker found. */
  disorders = 0;
  longestMs = 0;
  /** The first finding of each kind. */
  readonly examples = new Map<string, string>();

  count(kind: 'failed' | 'jumps' | 'repeats' | 'disorders', example: () => string): void {
    this[kind] += 1;
    if (this.examples.has(kind)) return;
    this.examples.set(kind, example());
    // Printed immediately, because the step may fail for another reason before its tally is read.
    if (kind === 'repeats' || kind === 'disorders') console.log(violation(example()));
  }
}

export interface PopulationOptions<Id> {
  readonly size: number;
  /** The uid or key at an index. Different indexes give different ones. */
  readonly idAt: (index: number) => Id;
  readonly nextMany: (ids: readonly Id[]) => ReturnType<SeqClient['nextMany']>;
  /** The client that `nextMany` calls. */
  readonly watched: Pick<WatchedClient, 'countTimeouts'>;
  /** Whether the key at an index shares its slot with another key. Its numbers then have gaps without any jump. */
  readonly isShared?: (index: number) => boolean;
}

/**
 * Millions of counters that nobody else calls, each with at most one call in flight. A history of them would not fit in
 * memory, and need not: each answer is compared with the counter's previous one.
 */
export class Population<Id extends bigint | string> {
  readonly #options: PopulationOptions<Id>;
  readonly #last: BigUint64Array;
  /** How many numbers each counter's attempts that timed out can have taken without showing as a skip yet. */
  readonly #unmatchedCounts: Uint8Array;
  /** Where the background load continues. */
  #cursor = 0;

  constructor(options: PopulationOptions<Id>) {
    this.#options = options;
    this.#last = new BigUint64Array(options.size);
    this.#unmatchedCounts = new Uint8Array(options.size);
  }

  /** Takes one number from each of the first `share` of the counters, as fast as the cluster answers. */
  async sweep(tally: Tally, share = 1): Promise<void> {
    const end = Math.ceil(this.#options.size * share);
    let next = 0;
    const lane = async (): Promise<void> => {
      while (next < end) {
        const from = next;
        next = Math.min(end, from + BATCH);
        await this.#call(from, next, tally);
      }
    };
    await Promise.all(Array.from({ length: LANES }, lane));
  }

  /** Takes up to `perSecond` numbers a second, from one counter after another, until `signal` aborts. */
  async load(
    tally: Tally,
    { perSecond, signal }: { readonly perSecond: number; readonly signal: AbortSignal },
  ): Promise<void> {
    while (!signal.aborted) {
      const [from, to] = [this.#cursor, Math.min(this.#options.size, this.#cursor + BATCH)];
      this.#cursor = to % this.#options.size;
      await Promise.all([this.#call(from, to, tally), pause(((to - from) / perSecond) * 1_000)]);
    }
  }

  async #call(from: number, to: number, tally: Tally): Promise<void> {
    const { idAt, nextMany, watched, isShared } = this.#options;
    const ids = Array.from({ length: to - from }, (_, at) => idAt(from + at));
    const startMs = performance.now();
    const countTimeouts = watched.countTimeouts();
    const answers = await nextMany(ids).catch((error: SeqError) => ids.map(() => error));
    const timeoutCount = countTimeouts();
    tally.longestMs = Math.max(tally.longestMs, performance.now() - startMs);
    tally.calls += ids.length;
    for (const [at, answer] of answers.entries()) {
      const index = from + at;
      const lostCountMax = this.#unmatchedCounts[index]! + timeoutCount;
      if (typeof answer !== 'bigint') {
        this.#unmatchedCounts[index] = lostCountMax;
        tally.count('failed', () => `${ids[at]}: ${messageOf(answer)}`);
        continue;
      }
      const last = this.#last[index]!;
      if (answer <= last) {
        tally.count('repeats', () => `${ids[at]} got ${answer} after ${last}`);
        continue;
      }
      const skippedCount = isShared?.(index) === true ? 0 : Number(answer - last - 1n);
      if (skippedCount > lostCountMax) tally.count('jumps', () => `${ids[at]} went from ${last} to ${answer}`);
      else if (skippedCount > 0) tally.gaps += 1;
      // The server may execute an abandoned attempt after its retry. Only the counter's next answer may show that.
      this.#unmatchedCounts[index] = Math.max(0, Math.min(timeoutCount, lostCountMax - skippedCount));
      this.#last[index] = answer;
    }
  }
}

/**
 * A permutation of the numbers below 2^`bits`, after the finaliser of MurmurHash3. Uids thus look random and never
 * coincide.
 */
export function scatter(index: number, bits: number): number {
  const mix = (value: number, factor: number): number =>
    (Math.imul(value ^ (value >>> (bits >> 1)), factor) >>> 0) % 2 ** bits;
  return mix(mix(mix(index, 0x85ebca6b), 0xc2b2ae35), 1);
}
