import { encodeKey, keySlotOf, type KeySlots } from '../../src/model/keys.js';
import { type AnyOperation, counterOf } from '../../src/verify/history.js';
import { type CounterId, showCounter } from './counter-id.js';

/**
 * What can be told of each answer as it comes: a number is above all that had returned before its call began. The exact
 * check of the whole history comes at the end; this one stops a run near the event that broke it.
 */
export class OnlineCheck {
  /** By counter, the largest number that returned, after each operation that raised it. */
  readonly #returned = new Map<CounterId, { readonly ns: number; readonly seq: bigint }[]>();
  readonly #taken = new Map<CounterId, Set<bigint>>();
  readonly #report: (kind: 'uniqueness' | 'order', why: string) => void;
  readonly #holdsOrder: (operation: AnyOperation) => boolean;
  readonly #keySlots: KeySlots | undefined;
  readonly #reached: ((situation: string) => void) | undefined;
  /** The key that each slot last answered for. */
  readonly #lastKeys = new Map<number, string>();

  /** `holdsOrder`: whether this call promises order under the clocks of this run. */
  constructor(options: {
    readonly report: (kind: 'uniqueness' | 'order', why: string) => void;
    readonly holdsOrder: (operation: AnyOperation) => boolean;
    readonly keySlots?: KeySlots | undefined;
    readonly reached?: (situation: string) => void;
  }) {
    this.#keySlots = options.keySlots;
    this.#reached = options.reached;
    this.#report = options.report;
    this.#holdsOrder = options.holdsOrder;
  }

  /** In the order of their returns. */
  check(operation: AnyOperation): void {
    const { outcome, client } = operation;
    if (outcome.type === 'refused' || outcome.type === 'unknown') return;
    const counter = this.#sharedCounterOf(operation);
    if (outcome.type === 'value' && operation.call === 'advance') return this.#return(counter, operation, outcome.seq);
    if (outcome.type !== 'numbers') return;
    const taken = this.#taken.get(counter) ?? new Set();
    this.#taken.set(counter, taken);
    for (let seq = outcome.first; seq <= outcome.last; seq++) {
      if (taken.has(seq))
        this.#report(
          'uniqueness',
          `${showCounter(counterOf(operation))}: ${seq} was handed out twice, the second time to ${client}`,
        );
      taken.add(seq);
    }
    const before = this.#before(counter, operation.invokedNs);
    if (outcome.first <= before && this.#holdsOrder(operation))
      this.#report(
        'order',
        `${showCounter(counterOf(operation))}: ${client} got ${outcome.first} after ${before} had been returned`,
      );
    this.#return(counter, operation, outcome.last);
  }

  /** The keys of one slot are checked as one counter, which also shows that every owner hashes them alike. */
  #sharedCounterOf(operation: AnyOperation): CounterId {
    const { key } = operation;
    if (key === undefined || this.#keySlots === undefined) return counterOf(operation);
    const bytes = encodeKey(key);
    const slot = keySlotOf(this.#keySlots, bytes, 0, bytes.length);
    if ((this.#lastKeys.get(slot) ?? key) !== key) this.#reached?.('keys.sharedSlot');
    this.#lastKeys.set(slot, key);
    return `slot ${slot}`;
  }

  /** From here on every number of the counter is to be above `seq`. */
  #return(counter: CounterId, { returnedNs }: AnyOperation, seq: bigint): void {
    const returned = this.#returned.get(counter) ?? [];
    if (seq > (returned.at(-1)?.seq ?? 0n)) returned.push({ ns: returnedNs, seq });
    this.#returned.set(counter, returned);
  }

  #before(counter: CounterId, ns: number): bigint {
    const returned = this.#returned.get(counter) ?? [];
    for (let at = returned.length - 1; at >= 0; at--) {
      const one = returned[at];
      if (one !== undefined && one.ns < ns) return one.seq;
    }
    return 0n;
  }
}
