/** Neighbouring sections share one record, so that a raise writes one block and a failover only a few. */
export const SECTIONS_PER_BLOCK = 64;

/** The sections of one block at some moment. They are copied only if the block changes afterwards. */
export class FrozenBlock<Value> {
  #values: readonly Value[];
  #first: number;

  /** The owner of `values` must call detach() BEFORE it changes the block. */
  constructor(values: readonly Value[], block: number) {
    this.#values = values;
    this.#first = block * SECTIONS_PER_BLOCK;
  }

  get sections(): readonly Value[] {
    return this.#values.slice(this.#first, this.#first + SECTIONS_PER_BLOCK);
  }

  detach(): void {
    this.#values = this.sections;
    this.#first = 0;
  }
}
