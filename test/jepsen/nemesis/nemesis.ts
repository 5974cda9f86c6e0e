import type { SeededRandom } from '../../harness/seeded-random.ts';
import type { Need, World } from '../world.ts';

/** The result of a strike, which is one injection of a fault. */
export interface Strike {
  /** A description for the report: which fault hit which nodes, and for how long. */
  readonly what: string;
  /** Evidence that the fault took effect, or undefined if it did not. */
  readonly proof: string | undefined;
}

/** A strike throws this error when a guarantee is violated. Any other error only makes the run invalid. */
export class BrokenGuarantee extends Error {
  override readonly name = 'BrokenGuarantee';
}

/** A nemesis injects one kind of fault. */
export interface Nemesis {
  readonly name: string;
  readonly needs: readonly Need[];
  /** Injects the fault once, waits, and undoes it. Every choice comes from `random`, so that a seed can be replayed. */
  strike(world: World, random: SeededRandom): Promise<Strike>;
}
