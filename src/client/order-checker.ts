import { bigOf, isAbove } from '../base/uint64.js';
import { spreadOf } from './routing/watermarks.js';
import type { Answer } from './transport/frame.js';

/** Calls for other uids after which a watched one that is not called any more gives its place away. */
export const STRANGERS_MAX = 10_000;

/** A number and who gave it. */
export interface Given {
  /** The first of them, when the call asked for several. */
  readonly seq: bigint;
  readonly epoch: number;
  /** `host:port` of the AllocSvr. */
  readonly endpoint: string;
}

/**
 * What must never be: a number at or below one whose call had returned before its own call began, or a number for two calls. Both with
 * who gave them, for the log.
 */
export interface MonotonicityViolation extends Given {
  readonly uid: bigint;
  readonly earlier: Given;
}

/**
 * Watches the promise from where it is felt: every number handed out for a uid is greater than every number for that uid whose call had
 * returned before this call began. It looks at a bounded sample of uids, chosen by their hash: each has one place, and whoever has it keeps it while it
 * is called. Floors protect the uids that were called lately, and a server refuses what is below them; this sees what nobody refused.
 */
export class Auditor {
  readonly #uidCount: number;
  /** By place: the uid that has it, low and high half. Apart from the rest, for nearly every answer is of another uid and reads no more. */
  readonly #uids: Uint32Array;
  /** By place: calls of others since it was called last. */
  readonly #strangerCounts: Uint32Array;
  readonly #watched: (Watched | undefined)[];
  readonly #onViolation: (violation: MonotonicityViolation) => void;
  #returnCount = 0;

  /** `uidCount`: 1 to AUDITED_UIDS_MAX. */
  constructor({ uidCount, onViolation }: { readonly uidCount: number; readonly onViolation: (violation: MonotonicityViolation) => void }) {
    this.#uidCount = uidCount;
    this.#uids = new Uint32Array(uidCount * 2);
    this.#strangerCounts = new Uint32Array(uidCount);
    this.#watched = Array.from({ length: uidCount }, () => undefined);
    this.#onViolation = onViolation;
  }

  /** How many numbers of watched uids have returned so far. A frame notes it when it leaves: what returned by then, returned before its calls began. */
  get returnCount(): number {
    return this.#returnCount;
  }

  /** An answer that hands numbers out, and whether its caller gets it: one that is not believed was handed out all the same. */
  saw(answer: Answer, endpoint: string, isBelieved: boolean): void {
    const { uidLow, uidHigh } = answer;
    const place = ((spreadOf(uidLow, uidHigh) >>> 16) * this.#uidCount) >>> 16;
    let watched = this.#watched[place];
    if (watched === undefined || this.#uids[place * 2] !== uidLow || this.#uids[place * 2 + 1] !== uidHigh) {
      const strangerCount = (this.#strangerCounts[place] ?? 0) + 1;
      this.#strangerCounts[place] = strangerCount;
      if (watched !== undefined && strangerCount <= STRANGERS_MAX) return;
      this.#uids[place * 2] = uidLow;
      this.#uids[place * 2 + 1] = uidHigh;
      watched = new Watched();
      this.#watched[place] = watched;
    }
    this.#strangerCounts[place] = 0;
    const wrong = watched.wrongBy(answer);
    if (wrong !== undefined) this.#onViolation({ uid: bigOf(uidLow, uidHigh), ...givenBy(answer, endpoint), earlier: wrong.given });
    if (isBelieved) watched.returned(answer, endpoint, ++this.#returnCount);
  }
}

/** The two highest answers of a uid: with several calls under way, the highest alone is often too young to tell. */
class Watched {
  #highest = new Returned();
  #second = new Returned();

  /** The earlier answer that this one contradicts. */
  wrongBy(answer: Answer): Returned | undefined {
    if (this.#highest.contradicts(answer)) return this.#highest;
    return this.#second.contradicts(answer) ? this.#second : undefined;
  }

  returned(answer: Answer, endpoint: string, place: number): void {
    if (!this.#highest.isBelow(answer)) return;
    const highest = this.#second;
    this.#second = this.#highest;
    this.#highest = highest;
    highest.set(answer, endpoint, place);
  }
}

/** An answer that went to its caller. */
class Returned {
  /** Among all that returned, from 1; 0: there is none. */
  #place = 0;
  #low = 0;
  #high = 0;
  #lastLow = 0;
  #lastHigh = 0;
  #epoch = 0;
  #endpoint = '';

  get given(): Given {
    return { seq: bigOf(this.#low, this.#high), epoch: this.#epoch, endpoint: this.#endpoint };
  }

  set(answer: Answer, endpoint: string, place: number): void {
    this.#place = place;
    this.#low = answer.low;
    this.#high = answer.high;
    this.#lastLow = answer.lastLow;
    this.#lastHigh = answer.lastHigh;
    this.#epoch = answer.epoch;
    this.#endpoint = endpoint;
  }

  isBelow({ low, high }: Answer): boolean {
    return isAbove(low, high, this.#lastLow, this.#lastHigh);
  }

  /** Calls that overlap may come in any order; one number for two of them is wrong in every order. */
  contradicts(answer: Answer): boolean {
    if (this.#place === 0 || this.isBelow(answer)) return false;
    const hadReturned = this.#place <= answer.returnedBefore;
    return hadReturned || !isAbove(this.#low, this.#high, answer.lastLow, answer.lastHigh);
  }
}

function givenBy({ low, high, epoch }: Answer, endpoint: string): Given {
  return { seq: bigOf(low, high), epoch, endpoint };
}
