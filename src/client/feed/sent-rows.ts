/** The numbers from `first` to `last`, inclusive. */
export interface NumberRange {
  readonly first: bigint;
  readonly last: bigint;
}

/** The early rows that a device has. Numbers are kept as ranges, because a short resume can name thousands. */
export class SentRows {
  /** Ascending, with a gap between any two. */
  #ranges: NumberRange[] = [];
  /** For each number that several rows share, the count of those beyond the first. */
  readonly #extraCounts = new Map<bigint, number>();

  /** The ranges must not overlap. */
  constructor(ranges: readonly NumberRange[]) {
    for (const range of ranges) this.#insert(range);
  }

  get ranges(): readonly NumberRange[] {
    return this.#ranges;
  }

  has(seq: bigint): boolean {
    return this.endOfRange(seq) >= seq;
  }

  /** Returns the end of the last range that begins at or below the number, or 0. */
  endOfRange(seq: bigint): bigint {
    return this.#ranges[this.#placeAbove(seq) - 1]?.last ?? 0n;
  }

  /** Notes that the device has at least this many rows with the number. */
  add(seq: bigint, rowCount: number): void {
    if (!this.has(seq)) this.#insert({ first: seq, last: seq });
    if (rowCount - 1 > (this.#extraCounts.get(seq) ?? 0)) this.#extraCounts.set(seq, rowCount - 1);
  }

  countAbove(seq: bigint): number {
    let count = 0;
    for (const { first, last } of this.#ranges)
      if (last > seq) count += Number(last - (first > seq ? first - 1n : seq));
    for (const [shared, extraCount] of this.#extraCounts) if (shared > seq) count += extraCount;
    return count;
  }

  dropUpTo(cursor: bigint): void {
    this.#ranges = this.#ranges
      .filter(({ last }) => last > cursor)
      .map((range) => (range.first > cursor ? range : { first: cursor + 1n, last: range.last }));
    for (const seq of this.#extraCounts.keys()) if (seq <= cursor) this.#extraCounts.delete(seq);
  }

  #insert({ first, last }: NumberRange): void {
    const at = this.#placeAbove(first);
    const below = this.#ranges[at - 1]?.last === first - 1n ? this.#ranges[at - 1] : undefined;
    const above = this.#ranges[at]?.first === last + 1n ? this.#ranges[at] : undefined;
    const joined = { first: below?.first ?? first, last: above?.last ?? last };
    this.#ranges.splice(below ? at - 1 : at, (below ? 1 : 0) + (above ? 1 : 0), joined);
  }

  /** Returns the index of the first range that begins above the number. */
  #placeAbove(seq: bigint): number {
    let [low, high] = [0, this.#ranges.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#ranges[middle]?.first ?? 0n) > seq) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}
