/** Ids up to this length are kept as bytes. It covers the client's own ids, also behind a UUID as the key. */
const INLINE_ID_BYTES = 64;

/** Identifies a reservation within its set. */
export interface ReservationName {
  /** Identifies the counter; see addressOf(). */
  readonly address: number;
  /** Has one character per byte. */
  readonly id: string;
  /** A hash of the other fields, below the log's `chainCount`. */
  readonly chain: number;
}

export interface Verdict {
  readonly seq: bigint;
  readonly outcome: 'inTime' | 'late';
}

/**
 * Remembers the verdicts of the last `capacity` settled reservations, for repeated calls. It keeps them in typed
 * arrays: as objects they would live just long enough for the garbage collector to copy every one of them.
 *
 * Entries are numbered from 1 and overwrite each other in a ring. Each links to the previous one with the same hash, so
 * nothing is ever deleted: a chain simply ends at the first number that is too old.
 */
export class SettledLog {
  readonly #capacity: number;
  readonly #chainMax: number;
  /** The number of the newest entry of each chain. */
  readonly #heads: Float64Array;
  readonly #previous: Float64Array;
  readonly #addresses: Float64Array;
  readonly #seqs: BigUint64Array;
  readonly #lateFlags: Uint8Array;
  readonly #idLengths: Uint16Array;
  readonly #idBytes: Buffer;
  /** The ids that are longer than INLINE_ID_BYTES, by their position in the ring. */
  readonly #longIds = new Map<number, string>();
  #count = 0;

  /** A lookup inspects at most `chainMax` entries. Older ones with the same hash are forgotten. */
  constructor({ capacity, chainCount, chainMax }: Readonly<Record<'capacity' | 'chainCount' | 'chainMax', number>>) {
    this.#capacity = capacity;
    this.#chainMax = chainMax;
    this.#heads = new Float64Array(chainCount);
    this.#previous = new Float64Array(capacity);
    this.#addresses = new Float64Array(capacity);
    this.#seqs = new BigUint64Array(capacity);
    this.#lateFlags = new Uint8Array(capacity);
    this.#idLengths = new Uint16Array(capacity);
    this.#idBytes = Buffer.alloc(capacity * INLINE_ID_BYTES);
  }

  add({ address, id, chain }: ReservationName, { seq, outcome }: Verdict): void {
    this.#count += 1;
    const at = this.#count % this.#capacity;
    this.#previous[at] = this.#heads[chain] ?? 0;
    this.#heads[chain] = this.#count;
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
    const lastForgotten = Math.max(0, this.#count - this.#capacity);
    let number = this.#heads[chain] ?? 0;
    for (let step = 0; number > lastForgotten && step < this.#chainMax; step++) {
      const at = number % this.#capacity;
      if (this.#addresses[at] === address && this.#idAt(at) === id)
        return { seq: this.#seqs[at] ?? 0n, outcome: this.#lateFlags[at] === 1 ? 'late' : 'inTime' };
      number = this.#previous[at] ?? 0;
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
