/** An item of at most one Bag, which owns these fields. */
export interface BagItem {
  bag: Pick<Bag<BagItem>, 'delete'> | undefined;
  bagIndex: number;
}

/**
 * An unordered set whose items know their place in it. With many thousands of items, each change of a Set misses the
 * CPU's caches several times, which costs more than all other work on a watch.
 */
export class Bag<Item extends BagItem> {
  readonly #items: Item[] = [];
  /** Each deletion changes the order. */
  readonly items: readonly Item[] = this.#items;

  get size(): number {
    return this.#items.length;
  }

  /** Takes the item out of its previous bag. */
  add(item: Item): void {
    if (item.bag === this) return;
    item.bag?.delete(item);
    item.bag = this;
    item.bagIndex = this.#items.push(item) - 1;
  }

  delete(item: Item): void {
    if (item.bag !== this) return;
    item.bag = undefined;
    const last = this.#items.pop();
    if (last === undefined || last === item) return;
    this.#items[item.bagIndex] = last;
    last.bagIndex = item.bagIndex;
  }

  /** Removes and returns any item. */
  take(): Item | undefined {
    const item = this.#items.pop();
    if (item !== undefined) item.bag = undefined;
    return item;
  }
}
