import { encodeKey, keySlotOf, type KeySlots } from '../../src/model/keys.ts';
import { type AnyOperation, counterOf } from '../../src/verify/history.ts';
import { type CounterId, showCounter } from './counter-id.ts';

/**
 * Checks each reply as it arrives: its number must be unique, and above every number that was returned before the call
 * began. The exact check of the whole history runs at the end, but this one stops a run close to the faulty event.
 */
export class OnlineCheck {
  /** For each counter, every new highest number and the time at which it was returned. */
  readonly #returned = new Map<CounterId, { readonly ns: number; readonly seq: bigint }[]>();
  readonly #taken = new Map<CounterId, Set<bigint>>();
  readonly #report: (kind: 'uniqueness' | 'order', why: string) => void;
  readonly #holdsOrder: (operation: AnyOperation) => boolean;
  readonly #keySlots: KeySlots | undefined;
  readonly #reached: ((situation: string) => void) | undefined;
  /** The key of the most recent successful call in each slot. */
  readonly #lastKeys = new Map<number, string>();

  /** `holdsOrder` says whether a call's order is guaranteed, given the clock drift of this run. */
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

  /** Checks one operation. Callers must pass operations in the order in which they returned. */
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

  /** Records that every later call on the counter must get a number above `seq`. */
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
