import { Memo } from './memo.ts';
import type { Call, Model, State } from './model.ts';
import { StateTable } from './state-table.ts';
import { callOf, END, isInvocation, Timeline } from './timeline.ts';

/** The resource limits of a search. If it exceeds either, its verdict is `unknown`, which proves nothing. */
export interface Limits {
  /** The memory limit for the visited configurations and their states, in bytes. */
  readonly bytesMax: number;
  /** The maximum number of calls to the model's `step`. */
  readonly stepsMax: number;
}

export const DEFAULT_LIMITS: Limits = { bytesMax: 512 * 2 ** 20, stepsMax: 200_000_000 };

/** The search calls the model's `isDeadEnd` for this many upcoming returns. */
const LOOK_AHEAD = 16;

export type Verdict =
  | { readonly type: 'ok'; readonly steps: number }
  /**
   * `placed` is the longest legal order that was found, as indexes into the list of calls. `stuckAt` is the remaining
   * call that returned first, which the search could not place.
   */
  | { readonly type: 'illegal'; readonly steps: number; readonly placed: readonly number[]; readonly stuckAt: number }
  | { readonly type: 'unknown'; readonly steps: number; readonly limit: 'steps' | 'bytes'; readonly why: string };

/**
 * Checks linearizability: it searches for an order of the calls that respects real time and in which the model gives
 * the recorded answers (Wing & Gong, JPDC 1993, with the memo of Lowe, "Testing for linearizability", 2016). The search
 * is iterative, because its depth is the number of calls. Its time is exponential in the number of overlapping calls.
 *
 * Two rules prune the search. First, a read-only call that is legal now is placed at once, without trying alternatives,
 * because it could be moved to the front of any order of the remaining calls. Second, a call with an unknown outcome is
 * not placed if it would change nothing, because it need not have happened. A model can prune more with `isDeadEnd`.
 */
export function search<S extends State, Input, Output>(
  model: Model<S, Input, Output>,
  calls: readonly Call<Input, Output>[],
  limits: Limits = DEFAULT_LIMITS,
): Verdict {
  return new Search(model, calls, limits).run();
}

class Search<S extends State, Input, Output> {
  readonly #model: Model<S, Input, Output>;
  readonly #calls: readonly Call<Input, Output>[];
  readonly #limits: Limits;
  readonly #timeline: Timeline;
  readonly #readOnly: Uint8Array;
  readonly #states = new StateTable<S>();
  readonly #memo: Memo;
  /** `#words` is the bit set of the placed calls, and `#hash` is the XOR of their hashes. */
  readonly #words: Uint32Array;
  #hash = 0;
  #state: number;
  /** The order so far. Each item has the call, the state before it, and whether it was placed without alternatives. */
  readonly #order: { readonly call: number; readonly before: number; readonly isForced: boolean }[] = [];
  /**
   * The number of answered calls that are not placed yet. At 0, the remaining calls are assumed never to have happened.
   */
  #left: number;
  #steps = 0;
  #best: { readonly placed: readonly number[]; readonly stuckAt: number } | undefined;

  constructor(model: Model<S, Input, Output>, calls: readonly Call<Input, Output>[], limits: Limits) {
    this.#model = model;
    this.#calls = calls;
    this.#limits = limits;
    this.#timeline = new Timeline(calls);
    this.#readOnly = Uint8Array.from(calls, ({ input, output }) =>
      output !== undefined && model.isReadOnly?.(input, output) === true ? 1 : 0,
    );
    this.#words = new Uint32Array(Math.ceil(calls.length / 32));
    this.#memo = new Memo({ wordCount: this.#words.length, bytesMax: limits.bytesMax });
    this.#state = this.#states.numberOf(model.initial);
    this.#left = calls.filter(({ output }) => output !== undefined).length;
  }

  run(): Verdict {
    let from = this.#settle();
    while (this.#left > 0) {
      if (this.#steps > this.#limits.stepsMax) return this.#unknown('steps', this.#limits.stepsMax);
      const found = this.#isDeadEnd() ? 'none' : this.#choose(from);
      if (found === 'full') return this.#unknown('bytes', this.#limits.bytesMax);
      if (found === 'placed') {
        from = this.#settle();
        continue;
      }
      const undone = this.#goBack();
      if (undone === undefined) return { type: 'illegal', steps: this.#steps, placed: [], stuckAt: 0, ...this.#best };
      from = this.#timeline.after(undone * 2);
    }
    return { type: 'ok', steps: this.#steps };
  }

  /** Places every read-only call that is legal now. Returns the timeline entry at which the search continues. */
  #settle(): number {
    for (let entry = this.#timeline.first; entry !== END && isInvocation(entry);) {
      const call = callOf(entry);
      entry = this.#timeline.after(entry);
      if (this.#readOnly[call] !== 1 || this.#step(call) !== this.#state) continue;
      this.#place(call, this.#state, true);
      // Start over, because `entry` may be the return that was just removed, and more calls may be eligible now.
      entry = this.#timeline.first;
    }
    return this.#timeline.first;
  }

  /** Returns whether the model finds that one of the next calls to return can no longer get its recorded answer. */
  #isDeadEnd(): boolean {
    if (this.#model.isDeadEnd === undefined) return false;
    const state = this.#states.stateOf(this.#state);
    const before: Input[] = [];
    let returnsLeft = LOOK_AHEAD;
    for (let entry = this.#timeline.first; entry !== END && returnsLeft > 0; entry = this.#timeline.after(entry)) {
      const { input, output } = this.#calls[callOf(entry)] as Call<Input, Output>;
      if (isInvocation(entry)) before.push(input);
      else if (output !== undefined) {
        if (this.#model.isDeadEnd(state, { input, output }, before)) return true;
        returnsLeft -= 1;
      }
    }
    return false;
  }

  /** Places the first call, starting at entry `from`, that leads to a configuration that the search has not visited. */
  #choose(from: number): 'placed' | 'none' | 'full' {
    for (let entry = from; entry !== END && isInvocation(entry); entry = this.#timeline.after(entry)) {
      const call = callOf(entry);
      const state = this.#step(call);
      if (state === undefined || (state === this.#state && this.#calls[call]?.output === undefined)) continue;
      const found = this.#remember(call, state);
      if (found === 'full') return 'full';
      if (found === 'known') continue;
      this.#place(call, state, false);
      return 'placed';
    }
    return 'none';
  }

  #remember(call: number, state: number): 'new' | 'known' | 'full' {
    const { sizeBytes } = this.#states;
    if (sizeBytes + this.#memo.sizeBytes > this.#limits.bytesMax) return 'full';
    this.#flip(call);
    const found = this.#memo.add(this.#words, state, (this.#hash ^ hashOf(state ^ STATE_SALT)) >>> 0);
    this.#flip(call);
    return found;
  }

  #step(call: number): number | undefined {
    this.#steps += 1;
    const { input, output } = this.#calls[call] as Call<Input, Output>;
    const state = this.#model.step(this.#states.stateOf(this.#state), input, output);
    return state === undefined ? undefined : this.#states.numberOf(state);
  }

  #place(call: number, state: number, isForced: boolean): void {
    this.#order.push({ call, before: this.#state, isForced });
    this.#state = state;
    this.#flip(call);
    this.#timeline.take(call);
    if (this.#calls[call]?.output !== undefined) this.#left -= 1;
  }

  /**
   * Backtracks through the last call that was placed by choice, and returns that call, or undefined if there is none.
   */
  #goBack(): number | undefined {
    if (this.#best === undefined || this.#order.length > this.#best.placed.length) {
      this.#best = { placed: this.#order.map(({ call }) => call), stuckAt: this.#firstToReturn() };
    }
    for (let last = this.#order.pop(); last !== undefined; last = this.#order.pop()) {
      this.#state = last.before;
      this.#flip(last.call);
      this.#timeline.putBack(last.call);
      if (this.#calls[last.call]?.output !== undefined) this.#left += 1;
      if (!last.isForced) return last.call;
    }
    return undefined;
  }

  #firstToReturn(): number {
    let entry = this.#timeline.first;
    while (entry !== END && isInvocation(entry)) entry = this.#timeline.after(entry);
    return callOf(entry);
  }

  #flip(call: number): void {
    this.#words[call >>> 5] = (this.#words[call >>> 5] as number) ^ (1 << (call & 31));
    this.#hash ^= hashOf(call);
  }

  #unknown(limit: 'steps' | 'bytes', max: number): Verdict {
    return { type: 'unknown', steps: this.#steps, limit, why: `more than ${max} ${limit}` };
  }
}

const STATE_SALT = 0x5bd1e995;

/** Spreads a small number over 32 bits (the finalizer of MurmurHash3). */
function hashOf(number: number): number {
  let bits = Math.imul(number + 1, 0x9e3779b1);
  bits = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return bits ^ (bits >>> 16);
}
