import type { Room } from './room-claim.ts';

/** Who holds a part of something that callers share. */
export interface Holder {
  /** The name in the caller's certificate or token, or else its address. */
  readonly name: string;
  /** Identifies the connection of a caller without a name, because a balancer's address is everyone's. */
  readonly connection?: string | undefined;
}

/** A name, an address and a connection each leave this much free for every unit that they hold. */
const LEFT_PER_HELD = 1 / 4;
/** This part of the total is kept for small holders. */
const KEPT_PART = 1 / 16;
/** A holder may use the kept part while this many times its holding stays free. */
const SMALL_HOLDERS = 64;

/**
 * Divides a total among holders, so that the one which holds the most is the first to get no more. The more a holder
 * has, the more it must leave free (dynamic thresholds: Choudhury and Hahne, 1998). Alone, a named caller can hold 3/4
 * of the total, and a connection without a name 5/8.
 */
export class Shares {
  readonly max: number;
  /** By name and by connection. An entry exists only while it holds something. */
  readonly #held = new Map<string, number>();
  #total = 0;

  constructor(max: number) {
    this.max = max;
  }

  get total(): number {
    return this.#total;
  }

  /** Whether the holder may have `amount` more. */
  allows({ name, connection }: Holder, amount: number): boolean {
    const ofName = (this.#held.get(name) ?? 0) + amount;
    const ofConnection = connection === undefined ? 0 : (this.#held.get(connection) ?? 0) + amount;
    const own = connection === undefined ? ofName : ofConnection;
    const kept = Math.min(own * SMALL_HOLDERS, this.max * KEPT_PART);
    return this.max - this.#total - amount >= Math.floor((ofName + ofConnection) * LEFT_PER_HELD + kept);
  }

  /** Records what a holder has taken or, with a negative amount, given back. It checks no limit. */
  add({ name, connection }: Holder, amount: number): void {
    this.#total += amount;
    this.#addTo(name, amount);
    if (connection !== undefined) this.#addTo(connection, amount);
  }

  roomOf(holder: Holder): Room {
    return { allows: (amount) => this.allows(holder, amount), add: (amount) => this.add(holder, amount) };
  }

  #addTo(key: string, amount: number): void {
    const held = (this.#held.get(key) ?? 0) + amount;
    if (held === 0) this.#held.delete(key);
    else this.#held.set(key, held);
  }
}
