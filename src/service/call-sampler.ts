import { type CallSource, describeCaller } from '../base/caller.ts';
import { type Clock, sleep } from '../base/clock.ts';
import { invalid, SeqError } from '../base/errors.ts';
import { KEY_BYTES_MAX } from '../model/keys.ts';
import { costOf, type OperationType } from '../model/operation.ts';
import type { OpsFrame } from '../rpc/codec/exchange.ts';
import type { SampledCaller, SampledCounter } from '../rpc/gen/seqsvr/v1/inspect.ts';
import { operationAt } from './codec.ts';
import { BusiestTallies } from './busiest-tallies.ts';
import { countersOf, type SeqCall } from './handlers.ts';

/** The longest sample. This limit and the next are documented in inspect.proto. */
export const SAMPLE_MAX_MS = 60_000;
const SAMPLES_MAX = 4;
const COUNTERS_SHOWN_MAX = 100;
/** The counters of a sample, and the callers of each. A sample of a single counter has room for more callers. */
const COUNTERS_MAX = 4_096;
const CALLERS_MAX = { ofEach: 32, ofOne: 1_024 };
/** The forwarding nodes for which a counter sums up its other callers. The calls of further ones are left out. */
const FORWARDERS_MAX = 1_024;
/** A sample ends at most this long after its caller has gone. */
const CANCEL_CHECK_EVERY_MS = 100;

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
   * Resolves with the busiest counters after `forMs`, or with just the counter `only`, and earlier once its caller has
   * cancelled. Rejects with INVALID_ARGUMENT unless `forMs` is in [1, 60000], and with RESOURCE_EXHAUSTED while too
   * many samples are running.
   */
  async sample(
    forMs: number,
    { only, isCancelled }: { readonly only?: Name | undefined; readonly isCancelled: () => boolean },
  ): Promise<SampledCounter[]> {
    if (forMs < 1 || forMs > SAMPLE_MAX_MS) throw invalid(`a sample must last 1 to ${SAMPLE_MAX_MS} ms, got ${forMs}`);
    if (this.#samples.size >= SAMPLES_MAX)
      throw new SeqError('RESOURCE_EXHAUSTED', `${SAMPLES_MAX} samples are already running`);
    const sample = new RunningSample(only);
    this.#samples.add(sample);
    this.isActive = true;
    const clock = this.#clock;
    const endMs = clock.nowMs() + forMs;
    while (clock.nowMs() < endMs && !isCancelled())
      await sleep(clock, Math.min(CANCEL_CHECK_EVERY_MS, endMs - clock.nowMs()));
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

interface CallerTally extends Omit<SampledCaller, 'caller'> {
  /** The connection that has made most of the calls, if one has. `undefined` for the sum of the displaced callers. */
  caller: CallSource | undefined;
  /** Its lead in Boyer and Moore's majority vote. */
  lead: number;
}

class RunningSample {
  readonly #only: Name | undefined;
  readonly #counters = new BusiestTallies<Name, CounterTally>(COUNTERS_MAX);

  constructor(only: Name | undefined) {
    this.#only = only;
  }

  add(counter: Name, call: SampledCall, caller: CallSource | undefined): void {
    if (this.#only !== undefined && counter !== this.#only) return;
    const callersMax = this.#only === undefined ? CALLERS_MAX.ofEach : CALLERS_MAX.ofOne;
    this.#counters.tallyOf(counter, () => new CounterTally(callersMax)).add(call, caller);
  }

  result(): SampledCounter[] {
    return this.#counters
      .busiest()
      .slice(0, COUNTERS_SHOWN_MAX)
      .map(([name, tally]) => ({
        counter: typeof name === 'string' ? { $case: 'key', value: name } : { $case: 'uid', value: name },
        callers: tally.callers(),
      }));
  }
}

class CounterTally {
  callCount = 0;
  readonly #callers: BusiestTallies<string, CallerTally>;
  /** Forwarded calls must stay apart even in a sum, or they would count twice. */
  readonly #othersByForwarder = new Map<string, CallerTally>();

  constructor(callersMax: number) {
    this.#callers = new BusiestTallies(callersMax, (displaced) => this.#addToOthers(displaced));
  }

  add(call: SampledCall, caller: CallSource | undefined): void {
    const { forwarder = '', name, clientName, host } = caller ?? {};
    const numberCount = call.type === 'advance' ? 1 : costOf(call).numberCount;
    const isPlain = numberCount > 0 && call.type !== 'reserve';
    // Connections that differ only in their ports count together. Plain numbers may come from another process.
    const group = [forwarder, name, host, isPlain, clientName].join('\n');
    const counts = this.#callers.tallyOf(group, () => noCallsBy(forwarder));
    this.callCount += 1;
    if (counts.lead === 0) counts.caller = caller;
    counts.lead += counts.caller?.port === caller?.port ? 1 : -1;
    counts.callCount += 1;
    counts.numberCount += numberCount;
    if (isPlain) counts.plainCount += numberCount;
    if (call.type === 'settle') counts.settleCount += 1;
  }

  callers(): SampledCaller[] {
    return [...this.#callers.busiest().map(([, counts]) => counts), ...this.#othersByForwarder.values()].map(
      ({ caller, lead: _lead, ...counts }) => ({ caller: caller ? describeCaller(caller) : '', ...counts }),
    );
  }

  #addToOthers(displaced: CallerTally): void {
    const { forwarder } = displaced;
    const others = this.#othersByForwarder.get(forwarder) ?? noCallsBy(forwarder);
    if (this.#othersByForwarder.size < FORWARDERS_MAX) this.#othersByForwarder.set(forwarder, others);
    for (const count of ['callCount', 'numberCount', 'plainCount', 'settleCount'] as const)
      others[count] += displaced[count];
  }
}

function noCallsBy(forwarder: string): CallerTally {
  return { caller: undefined, lead: 0, forwarder, callCount: 0, numberCount: 0, plainCount: 0, settleCount: 0 };
}
