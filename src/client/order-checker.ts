import { toBigInt, isAbove } from '../base/uint64.ts';
import type { AnswerFields, PlainAnswers } from './transport/frame.ts';

/** A sampled uid is evicted after this many consecutive answers for other uids in its bucket. */
export const EVICT_AFTER_MISSES = 10_000;

/** A number and the AllocSvr that allocated it. */
export interface Given {
  /** The first number if the call requested a range. */
  readonly seq: bigint;
  readonly epoch: number;
  /** `host:port` of the AllocSvr. */
  readonly endpoint: string;
}

/**
 * A broken guarantee: either two calls received the same number, or a call received a number that is not above one
 * returned before the call began. Identifies both allocations for logging.
 */
export interface MonotonicityViolation extends Given {
  /** The uid, or the key's slot if `key` is set. */
  readonly uid: bigint;
  /** Set if the counter belongs to a key. It is '' if the call had already timed out. */
  readonly key?: string;
  readonly earlier: Given;
}

/**
 * Checks the ordering guarantee on the client: a uid's number must exceed every number returned for that uid before the
 * call began. Floors let servers reject stale numbers for recently used uids; this class detects what they miss.
 *
 * Only a bounded sample is checked. Each uid hashes to one bucket, and the occupant keeps it while it is in use.
 */
export class OrderChecker {
  readonly #uidCount: number;
  /** The uid in each bucket, as two 32-bit halves. Stored apart because most answers miss and read nothing else. */
  readonly #uids: Uint32Array;
  /** For each bucket, the number of answers for other uids since the last hit. */
  readonly #missCounts: Uint32Array;
  readonly #samples: (SampledUid | undefined)[];
  readonly #onViolation: (violation: MonotonicityViolation) => void;
  #returnCount = 0;
  #forKeys: OrderChecker | undefined;

  /** `uidCount` is in [1, AUDITED_UIDS_MAX]. */
  constructor({
    uidCount,
    onViolation,
  }: { readonly uidCount: number; readonly onViolation: (violation: MonotonicityViolation) => void }) {
    this.#uidCount = uidCount;
    this.#uids = new Uint32Array(uidCount * 2);
    this.#missCounts = new Uint32Array(uidCount);
    this.#samples = Array.from({ length: uidCount }, () => undefined);
    this.#onViolation = onViolation;
  }

  /** The number of answers returned for sampled uids. A frame records it when it is sent, as a logical timestamp. */
  get returnCount(): number {
    return this.#returnCount;
  }

  /** Returns the checker for key slots, which must not be confused with the uids of the same number. */
  forKeys(): OrderChecker {
    this.#forKeys ??= new OrderChecker({ uidCount: this.#uidCount, onViolation: this.#onViolation });
    return this.#forKeys;
  }

  /** Checks an allocation. A rejected answer is checked too, because its numbers were allocated all the same. */
  check(answer: AnswerFields, endpoint: string, isAccepted: boolean): void {
    const sample = this.#sampleOf(answer.idLow, answer.idHigh);
    if (sample === undefined) return;
    const conflict = sample.findConflict(answer);
    if (conflict !== undefined)
      this.#onViolation({ ...counterOf(answer), ...givenBy(answer, endpoint), earlier: conflict.given });
    if (isAccepted) sample.record(answer, endpoint, ++this.#returnCount);
  }

  /** Checks the accepted answers of a whole frame. */
  checkAll({ opCount, uids, answerAt }: PlainAnswers, endpoint: string): void {
    for (let index = 0; index < opCount; index++) {
      if (this.#sampleOf(uids[2 * index] ?? 0, uids[2 * index + 1] ?? 0) !== undefined)
        this.check(answerAt(index), endpoint, true);
    }
  }

  /** Counts a hit or a miss of the uid's bucket. Returns `undefined` if another uid keeps the bucket. */
  #sampleOf(idLow: number, idHigh: number): SampledUid | undefined {
    const bucket = Math.imul(hashUid(idLow, idHigh) >>> 16, this.#uidCount) >>> 16;
    let sample = this.#samples[bucket];
    if (sample === undefined || this.#uids[bucket * 2] !== idLow || this.#uids[bucket * 2 + 1] !== idHigh) {
      const missCount = (this.#missCounts[bucket] ?? 0) + 1;
      this.#missCounts[bucket] = missCount;
      if (sample !== undefined && missCount <= EVICT_AFTER_MISSES) return undefined;
      this.#uids[bucket * 2] = idLow;
      this.#uids[bucket * 2 + 1] = idHigh;
      sample = new SampledUid();
      this.#samples[bucket] = sample;
    }
    this.#missCounts[bucket] = 0;
    return sample;
  }
}

/** The two highest answers for a uid. With concurrent calls, the highest is often too recent to prove a violation. */
class SampledUid {
  #highest = new ReturnedAnswer();
  #second = new ReturnedAnswer();

  /** Returns the earlier answer that this one contradicts, if any. */
  findConflict(answer: AnswerFields): ReturnedAnswer | undefined {
    if (this.#highest.contradicts(answer)) return this.#highest;
    return this.#second.contradicts(answer) ? this.#second : undefined;
  }

  record(answer: AnswerFields, endpoint: string, ordinal: number): void {
    if (!this.#highest.isBelow(answer)) return;
    const highest = this.#second;
    this.#second = this.#highest;
    this.#highest = highest;
    highest.set(answer, endpoint, ordinal);
  }
}

/** An answer that was returned to its caller. */
class ReturnedAnswer {
  /** The position in the order of return, starting at 1; 0 while unset. */
  #ordinal = 0;
  #low = 0;
  #high = 0;
  #lastLow = 0;
  #lastHigh = 0;
  #epoch = 0;
  #endpoint = '';

  get given(): Given {
    return { seq: toBigInt(this.#low, this.#high), epoch: this.#epoch, endpoint: this.#endpoint };
  }

  set(answer: AnswerFields, endpoint: string, ordinal: number): void {
    this.#ordinal = ordinal;
    this.#low = answer.low;
    this.#high = answer.high;
    this.#lastLow = answer.lastLow;
    this.#lastHigh = answer.lastHigh;
    this.#epoch = answer.epoch;
    this.#endpoint = endpoint;
  }

  isBelow({ low, high }: AnswerFields): boolean {
    return isAbove(low, high, this.#lastLow, this.#lastHigh);
  }

  /** Concurrent calls may be answered in any order, but never with the same number. */
  contradicts(answer: AnswerFields): boolean {
    if (this.#ordinal === 0 || this.isBelow(answer)) return false;
    const hadReturned = this.#ordinal <= answer.returnedBefore;
    return hadReturned || !isAbove(this.#low, this.#high, answer.lastLow, answer.lastHigh);
  }
}

function counterOf({ idLow, idHigh, key }: AnswerFields): Pick<MonotonicityViolation, 'uid' | 'key'> {
  return key === undefined ? { uid: toBigInt(idLow, idHigh) } : { uid: BigInt(idLow), key };
}

function givenBy({ low, high, epoch }: AnswerFields, endpoint: string): Given {
  return { seq: toBigInt(low, high), epoch, endpoint };
}

/** Hashes a uid to 32 bits so that similar uids land far apart. The upper bits are the best mixed. */
export function hashUid(idLow: number, idHigh: number): number {
  return Math.imul(idLow ^ Math.imul(idHigh, 0x85eb_ca6b), 0x9e37_79b1);
}
