import { ChainedRing, LINK_WORDS } from './chained-ring.ts';
import type { ReservationName } from './reservation-name.ts';

/** Ids up to this length are kept as bytes. It covers the client's own ids, also behind a UUID as the key. */
const INLINE_ID_BYTES = 64;

export interface Verdict {
  readonly seq: bigint;
  readonly outcome: 'inTime' | 'late';
}

/**
 * Remembers the verdicts of the last `capacity` settled reservations, for repeated calls. It keeps them in typed
 * arrays: as objects they would live just long enough for the garbage collector to copy every one of them.
 */
export class SettledLog {
  readonly #capacity: number;
  readonly #chainMax: number;
  /** The ring has only the links. The other arrays are indexed by an entry's position in it. */
  readonly #ring: ChainedRing;
  readonly #addresses: Float64Array;
  readonly #seqs: BigUint64Array;
  readonly #lateFlags: Uint8Array;
  readonly #idLengths: Uint16Array;
  readonly #idBytes: Buffer;
  /** The ids that are longer than INLINE_ID_BYTES, by their position in the ring. */
  readonly #longIds = new Map<number, string>();

  /** A lookup inspects at most `chainMax` entries. Older ones with the same hash are forgotten. */
  constructor({ capacity, chainCount, chainMax }: Readonly<Record<'capacity' | 'chainCount' | 'chainMax', number>>) {
    this.#capacity = capacity;
    this.#chainMax = chainMax;
    const size = 2 ** Math.ceil(Math.log2(capacity));
    this.#ring = new ChainedRing({ wordsPerEntry: LINK_WORDS, capacity: size, chainCount });
    this.#addresses = new Float64Array(size);
    this.#seqs = new BigUint64Array(size);
    this.#lateFlags = new Uint8Array(size);
    this.#idLengths = new Uint16Array(size);
    this.#idBytes = Buffer.alloc(size * INLINE_ID_BYTES);
  }

  add({ address, id, chain }: ReservationName, { seq, outcome }: Verdict): void {
    const at = this.#ring.add(chain) / LINK_WORDS;
    this.#addresses[at] = address;
    this.#seqs[at] = seq;
    this.#lateFlags[at] = Number(outcome === 'late');
    this.#idLengths[at] = id.length;
    if (id.length > INLINE_ID_BYTES) this.#longIds.set(at, id);
    else
      for (let index = 0; index < id.length; index++)
        this.#idBytes[at * INLINE_ID_BYTES + index] = id.charCodeAt(index);
  }

  find({ address, id, chain }: ReservationName): Verdict | undefined {
    const ring = this.#ring;
    const lastForgotten = Math.max(0, ring.count - this.#capacity);
    let entry = ring.newestInChain(chain);
    for (let step = 0; entry > lastForgotten && step < this.#chainMax; step++) {
      const at = ring.indexOf(entry) / LINK_WORDS;
      if (this.#addresses[at] === address && this.#idAt(at) === id)
        return { seq: this.#seqs[at] ?? 0n, outcome: this.#lateFlags[at] === 1 ? 'late' : 'inTime' };
      entry = ring.previousInChain(entry);
    }
    return undefined;
  }

  #idAt(at: number): string | undefined {
    const length = this.#idLengths[at] ?? 0;
    return length > INLINE_ID_BYTES
      ? this.#longIds.get(at)
      : this.#idBytes.toString('latin1', at * INLINE_ID_BYTES, at * INLINE_ID_BYTES + length);
  }
}
