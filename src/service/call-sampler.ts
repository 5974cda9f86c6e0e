import { type CallSource, describeCaller } from '../base/caller.js';
import { type Clock, sleep } from '../base/clock.js';
import { invalid, SeqError } from '../base/errors.js';
import { KEY_BYTES_MAX } from '../model/keys.js';
import { costOf, type OperationType } from '../model/operation.js';
import type { OpsFrame } from '../rpc/codec/exchange.js';
import type { SampledCaller, SampledCounter } from '../rpc/gen/seqsvr/v1/inspect.js';
import { operationAt } from './codec.js';
import { countersOf, type SeqCall } from './handlers.js';

/** The longest sample. This limit and the next are documented in inspect.proto. */
export const SAMPLE_MAX_MS = 60_000;
const SAMPLES_MAX = 4;
const COUNTERS_SHOWN_MAX = 100;
/** When a sample has this many counters, it forgets the half with fewer calls. */
const COUNTERS_MAX = 4_096;
/** Further callers of a counter count as one. A sample of a single counter has room for more. */
const CALLERS_MAX = { ofEach: 16, ofOne: 1_024 };

/** A uid or a key. */
type Name = bigint | string;

/** An operation, apart from its counter. `count` is that of a `next`. */
interface SampledCall {
  readonly type: OperationType;
  readonly count?: number | undefined;
}

const NAMES = {
  locate: (name: bigint | Buffer): Name => (typeof name === 'bigint' ? name : name.toString('utf8', 0, KEY_BYTES_MAX)),
};

/**
 * Counts the calls of one process by counter and caller, but only while somebody asks. Each port checks `isActive`
 * before it prepares anything for note().
 */
export class CallSampler {
  isActive = false;
  /** Identifies this process in the samples of the nodes to which it forwards calls. */
  readonly node: string;
  readonly #clock: Clock;
  readonly #samples = new Set<RunningSample>();

  constructor({ clock, node }: { readonly clock: Clock; readonly node: string }) {
    this.#clock = clock;
    this.node = node;
  }

  /**
   * Resolves with the busiest counters after `forMs`, or with just the counter `only`. Rejects with INVALID_ARGUMENT
   * unless `forMs` is in [1, 60000], and with RESOURCE_EXHAUSTED while too many samples are running.
   */
  async sample(forMs: number, only: Name | undefined): Promise<SampledCounter[]> {
    if (forMs < 1 || forMs > SAMPLE_MAX_MS) throw invalid(`a sample must last 1 to ${SAMPLE_MAX_MS} ms, got ${forMs}`);
    if (this.#samples.size >= SAMPLES_MAX)
      throw new SeqError('RESOURCE_EXHAUSTED', `${SAMPLES_MAX} samples are already running`);
    const sample = new RunningSample(only);
    this.#samples.add(sample);
    this.isActive = true;
    await sleep(this.#clock, forMs);
    this.#samples.delete(sample);
    this.isActive = this.#samples.size > 0;
    return sample.result();
  }

  /** Counts one such call for each of the counters. */
  note(counters: Iterable<Name>, call: SampledCall, caller?: CallSource): void {
    for (const counter of counters) for (const sample of this.#samples) sample.add(counter, call, caller);
  }

  /** Counts a unary call of SeqService. */
  noteCall(call: SeqCall): void {
    const { type, cost, context } = call;
    const counters = countersOf(call).filter((name) => typeof name === 'bigint' || name.length <= KEY_BYTES_MAX);
    this.note(counters, { type, count: cost.numberCount / cost.opCount }, context.caller);
  }

  /** Counts the valid operations of a frame. */
  noteFrame(frame: OpsFrame, caller: CallSource): void {
    for (let index = 0; index < frame.opCount; index++) {
      const operation = operationAt(NAMES, frame, index);
      if (!(operation instanceof SeqError)) this.note([operation.counter], operation, caller);
    }
  }
}

/** `caller` is `undefined` for the callers beyond the limit of a counter. */
type CallerTally = Omit<SampledCaller, 'caller'> & { caller: CallSource | undefined };

interface CounterTally {
  callCount: number;
  readonly callers: Map<string, CallerTally>;
}

class RunningSample {
  readonly #only: Name | undefined;
  #counters = new Map<Name, CounterTally>();

  constructor(only: Name | undefined) {
    this.#only = only;
  }

  add(counter: Name, call: SampledCall, caller: CallSource | undefined): void {
    if (this.#only !== undefined && counter !== this.#only) return;
    const tally = this.#tallyOf(counter);
    const counts = this.#countsOf(tally, caller);
    const numberCount = call.type === 'advance' ? 1 : costOf(call).numberCount;
    tally.callCount += 1;
    counts.callCount += 1;
    counts.numberCount += numberCount;
    if (call.type !== 'reserve') counts.plainCount += numberCount;
    if (call.type === 'settle') counts.settleCount += 1;
  }

  result(): SampledCounter[] {
    return this.#busiest(COUNTERS_SHOWN_MAX).map(([name, { callers }]) => ({
      counter: typeof name === 'string' ? { $case: 'key', value: name } : { $case: 'uid', value: name },
      callers: [...callers.values()].map(({ caller, ...counts }) => ({
        caller: caller ? describeCaller(caller) : '',
        ...counts,
      })),
    }));
  }

  #tallyOf(counter: Name): CounterTally {
    let tally = this.#counters.get(counter);
    if (tally === undefined) {
      if (this.#counters.size >= COUNTERS_MAX) this.#counters = new Map(this.#busiest(COUNTERS_MAX / 2));
      tally = { callCount: 0, callers: new Map() };
      this.#counters.set(counter, tally);
    }
    return tally;
  }

  /** The connections of one caller differ only in their ports, so they count together and show the latest. */
  #countsOf({ callers }: CounterTally, caller: CallSource | undefined): CallerTally {
    const { forwarder = '', name, clientName, host } = caller ?? {};
    const group = [forwarder, name, host, clientName].join('\n');
    const isFull = !callers.has(group) && callers.size >= CALLERS_MAX[this.#only === undefined ? 'ofEach' : 'ofOne'];
    // Forwarded calls must stay apart even then, or they would count twice.
    const key = isFull ? forwarder : group;
    let counts = callers.get(key);
    if (counts === undefined) {
      counts = { caller: undefined, forwarder, callCount: 0, numberCount: 0, plainCount: 0, settleCount: 0 };
      if (callers.size >= 2 * CALLERS_MAX.ofOne) return counts;
      callers.set(key, counts);
    }
    if (!isFull) counts.caller = caller;
    return counts;
  }

  #busiest(countMax: number): [Name, CounterTally][] {
    return [...this.#counters].sort(([, one], [, other]) => other.callCount - one.callCount).slice(0, countMax);
  }
}
