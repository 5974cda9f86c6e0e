import type { State } from './model.ts';

/**
 * Gives each distinct state a number, so that a configuration has a fixed size. The Map compares whole values, so equal
 * numbers always mean equal states.
 */
export class StateTable<S extends State> {
  readonly #numbers = new Map<S, number>();
  readonly #states: S[] = [];
  /** The estimated memory use, assuming two bytes per character. */
  sizeBytes = 0;

  numberOf(state: S): number {
    const known = this.#numbers.get(state);
    if (known !== undefined) return known;
    const number = this.#states.push(state) - 1;
    this.#numbers.set(state, number);
    this.sizeBytes += ENTRY_BYTES + (typeof state === 'string' ? state.length * 2 : 0);
    return number;
  }

  stateOf(number: number): S {
    return this.#states[number] as S;
  }
}

const ENTRY_BYTES = 64;
