import type { Slot } from '../../model/ids.ts';
import { type Bucket, LONG_AGO } from './timeline.ts';

/** The parts of a handoff's holds that belong to no track. */
export class Inherited {
  /** The bucket of the install. */
  readonly at: Bucket;
  readonly grant: Bucket;
  anyPlain: Bucket;
  readonly anyRecent: Bucket;
  /** Only the install adds to these lists. */
  readonly plain = new Map<Bucket, Slot[]>();
  /** An index of `plain`. The first reader or writer builds it, so that plain calls do not wait for it after a move. */
  #bucketsBySlot: ReadonlyMap<Slot, Bucket> | undefined;

  constructor({ at, grant, anyPlain, anyRecent }: Pick<Inherited, 'at' | 'grant' | 'anyPlain' | 'anyRecent'>) {
    this.at = at;
    this.grant = grant;
    this.anyPlain = anyPlain;
    this.anyRecent = anyRecent;
  }

  /** Returns the bucket of a counter's last plain number at earlier owners, or a later one. */
  bucketOf(slot: Slot): Bucket {
    this.#bucketsBySlot ??= lastBucketsOf(this.plain);
    return Math.max(this.anyPlain, this.#bucketsBySlot.get(slot) ?? LONG_AGO);
  }
}

function lastBucketsOf(slotsByBucket: ReadonlyMap<Bucket, readonly Slot[]>): Map<Slot, Bucket> {
  const last = new Map<Slot, Bucket>();
  for (const [bucket, slots] of slotsByBucket)
    for (const slot of slots) last.set(slot, Math.max(bucket, last.get(slot) ?? LONG_AGO));
  return last;
}
