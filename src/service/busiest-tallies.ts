/**
 * Keeps the tallies with the most calls in bounded memory, whenever those calls begin. It is Space-Saving (Metwally,
 * Agrawal and El Abbadi, 2005) with evictions in batches: a key with over 2 / `sizeMax` of all calls is never missing.
 */
export class BusiestTallies<Key, Tally extends { readonly callCount: number }> {
  readonly #sizeMax: number;
  readonly #onDisplaced: ((tally: Tally) => void) | undefined;
  /** `earlierMax` is the most calls that the key can have had before its tally began. */
  readonly #entries = new Map<Key, { readonly tally: Tally; readonly earlierMax: number }>();
  #displacedMax = 0;

  constructor(sizeMax: number, onDisplaced?: (tally: Tally) => void) {
    this.#sizeMax = sizeMax;
    this.#onDisplaced = onDisplaced;
  }

  /** Returns the tally of a key, in which the caller then counts its call. */
  tallyOf(key: Key, newTally: () => Tally): Tally {
    const known = this.#entries.get(key);
    if (known !== undefined) return known.tally;
    if (this.#entries.size >= this.#sizeMax) this.#displaceHalf();
    const tally = newTally();
    this.#entries.set(key, { tally, earlierMax: this.#displacedMax });
    return tally;
  }

  /** Returns all tallies, busiest first. */
  busiest(): [Key, Tally][] {
    const all = [...this.#entries].map(([key, { tally }]): [Key, Tally] => [key, tally]);
    return all.sort(([, one], [, other]) => other.callCount - one.callCount);
  }

  #displaceHalf(): void {
    const ranked = [...this.#entries]
      .map(([key, { tally, earlierMax }]) => ({ key, tally, callsMax: earlierMax + tally.callCount }))
      .sort((one, other) => other.callsMax - one.callsMax);
    for (const { key, tally, callsMax } of ranked.slice(this.#sizeMax / 2)) {
      this.#displacedMax = Math.max(this.#displacedMax, callsMax);
      this.#entries.delete(key);
      this.#onDisplaced?.(tally);
    }
  }
}
